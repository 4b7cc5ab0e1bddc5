//! Repairs a damaged log with the entries of other replicas.
//!
//! This follows "Protocol-Aware Recovery for Consensus-Based Storage" (Alagappan et al., 2018).
//!
//! Invariants:
//! - A hole receives only the entry that it had, as proven by terms and indexes. Raft therefore
//!   never notices a repair, which needs neither a leader nor a quorum.
//! - A replica that is known to differ from the right ones is no source for those records.
//! - No intact record is deleted, because it may be the copy that another replica needs.
//! - Entries are reported as lost only after every other replica has confirmed that it lacks them.

mod calls;
mod doubt;
mod rules;

pub(crate) use calls::serve;
pub(crate) use doubt::Doubt;

use crate::Member;
use crate::adapter::differences::Differences;
use crate::adapter::log_store::blocking;
use crate::offline::stored_vote;
use crate::transport::{NodeId, Transport};
use calls::{Peer, REQUEST_ENTRIES_MAX};
use futures::future::join_all;
pub use rules::Cut;
use rules::{Report, TailPlan, has_purged};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use storage::damage::{Damage, Hole, Outline, Patch};
use storage::{GroupId, Index, Position, Store, StoredEntry, Term, planted};

/// The state of a log after an attempt to heal it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// No damage is known.
    Intact,
    /// Another replica may still have the damaged entries.
    Waiting {
        /// The remaining damage.
        damage: Damage,
        /// The replicas that did not respond, or whose entries cannot be used.
        silent: Vec<NodeId>,
        /// Whether all of those have purged the entries, so that none will provide them.
        is_purged: bool,
    },
    /// No replica has the damaged entries.
    Lost(Damage),
}

/// An attempt to heal the local replica of a group.
pub(crate) struct Healing<'a> {
    store: &'a Store,
    transport: &'a Transport,
    group: GroupId,
    member: Member,
    own: Outline,
    peers: &'a [Member],
    /// The report of each of the peers.
    reports: Vec<(NodeId, Option<Report>)>,
    /// The newest differences that any replica knows of.
    differences: Differences,
    /// The replicas that may have an entry which they did not provide.
    uncertain: BTreeSet<NodeId>,
    /// The holes at the end of the log.
    end: Option<Hole>,
    /// Whether another replica has stand-ins that do not [fit](rules::fits_end) those holes.
    is_end_replaced: bool,
}

impl<'a> Healing<'a> {
    pub(crate) fn new(
        store: &'a Store,
        transport: &'a Transport,
        group: GroupId,
        member: Member,
    ) -> Self {
        Self {
            store,
            transport,
            group,
            member,
            own: Outline::default(),
            peers: &[],
            reports: Vec::new(),
            differences: Differences::default(),
            uncertain: BTreeSet::new(),
            end: None,
            is_end_replaced: false,
        }
    }

    /// Heals the log from `peers`.
    pub(crate) async fn run(mut self, peers: &'a [Member], cut: Cut) -> io::Result<Verdict> {
        let found = self.on_disk(Store::damage).await?;
        if found.is_empty() {
            return Ok(Verdict::Intact);
        }
        self.own = self.on_disk(Store::outline).await?;
        self.end = found.at_end(&self.own);
        self.peers = peers;
        self.differences = self.on_disk(Differences::load).await?;
        self.gather_reports().await;
        for holes in found.holes.chunk_by(|a, b| a.segment == b.segment) {
            self.fill_segment(holes).await?;
        }

        let voted = self.on_disk(stored_vote).await?.map_or(Term::ZERO, |vote| vote.term);
        let mut damage = self.on_disk(Store::damage).await?;
        // The outline is read again, because the entries that were just filled in must stay too.
        let end = damage.at_end(&self.on_disk(Store::outline).await?).map(|end| end.entries.start);
        let replaced_end = end.filter(|_| self.is_end_replaced);
        if let Some(hole) = damage.holes.iter().find(|hole| cut.is_allowed(hole.entries.start, end))
            && let Some((from, floor)) = self.cut_at(hole, voted, replaced_end).await
        {
            self.on_disk(move |store, group| store.cut_damaged(group, from, floor)).await?;
            damage = self.on_disk(Store::damage).await?;
        } else if let Some(tail) = damage.tail {
            self.resolve_tail(replaced_end.unwrap_or(tail.from), voted).await?;
            damage = self.on_disk(Store::damage).await?;
        }
        Ok(self.verdict(&found, damage))
    }

    async fn gather_reports(&mut self) {
        let peers: Vec<Peer<'_>> = self.peers.iter().map(|peer| self.peer(peer.node)).collect();
        for (peer, reply) in peers.iter().zip(join_all(peers.iter().map(Peer::report)).await) {
            let (report, differences) = reply.unzip();
            self.reports.push((peer.node, report));
            if let Some(newer) = differences.filter(|it| it.revision > self.differences.revision) {
                self.differences = newer;
            }
        }
    }

    fn verdict(mut self, searched: &Damage, damage: Damage) -> Verdict {
        let was_searched = |hole: &Hole| {
            let earlier = searched.holes.partition_point(|it| it.entries.end <= hole.entries.start);
            searched.holes.get(earlier).is_some_and(|it| it.entries.start <= hole.entries.start)
        };
        // A read may have found further holes during this attempt.
        if !damage.holes.iter().all(was_searched) {
            self.uncertain.extend(self.reports.iter().map(|(node, _)| *node));
        }
        if damage.is_empty() {
            Verdict::Intact
        } else if self.uncertain.is_empty() {
            Verdict::Lost(damage)
        } else {
            let silent: Vec<NodeId> = self.uncertain.into_iter().collect();
            let is_purged = rules::is_purged_on(&silent, &damage, &self.reports);
            Verdict::Waiting { damage, silent, is_purged }
        }
    }

    /// Returns the start of `hole` and a floor, if the leader has purged or replaced its entries.
    async fn cut_at(
        &self,
        hole: &Hole,
        voted: Term,
        replaced_end: Option<Index>,
    ) -> Option<(Index, Position)> {
        let (node, leader) = rules::leader_since(voted, &self.reports)?;
        let from = hole.entries.start;
        let common_end = rules::common_end(&self.own, leader);
        if !has_purged(leader, from) && from < common_end && replaced_end != Some(from) {
            return None;
        }
        // The cut deletes intact entries, so the leader's copies of them are verified first.
        let mut next = leader.purged.map_or(from, |purged| purged.index.next().max(from));
        while next < common_end {
            let entries = self.peer(node).read(next..common_end).await?;
            entries.first().filter(|first| first.header.position.index == next)?;
            next = entries.last()?.header.position.index.next();
        }
        Some((from, leader.last()?))
    }

    async fn resolve_tail(&mut self, from: Index, voted: Term) -> io::Result<()> {
        match rules::plan_tail(&self.own, voted, &self.reports) {
            TailPlan::Drop { floor } => {
                self.on_disk(move |store, group| store.cut_damaged(group, from, floor)).await
            }
            TailPlan::Wait(_) if planted!(VotesBelowFloor) => {
                let floor = Position::new(Term::ZERO, Index::ZERO);
                self.on_disk(move |store, group| store.cut_damaged(group, from, floor)).await
            }
            TailPlan::Wait(nodes) => {
                self.uncertain.extend(nodes);
                Ok(())
            }
            // Once this loss is accepted, this log then covers the tails of the others.
            TailPlan::Lost { durable } => {
                self.on_disk(move |store, group| store.extend_lost_tail(group, durable)).await
            }
        }
    }

    /// Fills the holes of one segment, which is rewritten only if some replica has an entry for it.
    async fn fill_segment(&mut self, holes: &[Hole]) -> io::Result<()> {
        let mut begun: Option<Patch> = None;
        for hole in holes {
            let segment = hole.segment;
            let mut next = hole.entries.start;
            while next < hole.entries.end {
                let end = hole.entries.end.min(next.plus(REQUEST_ENTRIES_MAX));
                let entries = self.fetch(next..end).await?;
                next = entries.last().map_or(end, |last| last.header.position.index.next());
                if entries.is_empty() {
                    continue;
                }
                let mut patch = match begun.take() {
                    Some(patch) => patch,
                    None => self.on_disk(move |store, group| store.patch(group, segment)).await?,
                };
                begun = Some(blocking(move || patch.add(entries).map(|()| patch)).await?);
            }
        }
        blocking(move || begun.map_or(Ok(()), Patch::finish)).await
    }

    /// Returns the first consecutive entries of `range` that any replica has.
    async fn fetch(&mut self, range: Range<Index>) -> io::Result<Vec<StoredEntry>> {
        let start_of = |entries: &[StoredEntry]| {
            entries.first().map_or(range.end, |it| it.header.position.index)
        };
        // The local cache may still have them.
        let mut best = calls::read_local(self.store, self.group, range.clone()).await?;
        let mut uncertain = Vec::new();
        for (source, (node, report)) in self.peers.iter().zip(&self.reports) {
            if start_of(&best) == range.start {
                break;
            }
            let read = match report {
                Some(_) => self.peer(*node).read(range.clone()).await,
                None => None,
            };
            let (Some(Report { outline, .. }), Some(mut entries)) = (report, read) else {
                uncertain.push(*node);
                continue;
            };
            let offered = entries.len();
            if !planted!(HealedFromOtherHistory) {
                entries.retain(|it| rules::is_same_entry(&self.own, outline, it.header.position));
            }
            entries.retain(|entry| {
                !self.differences.forbids_copy(*source, self.member, &rules::record_offsets(entry))
            });
            let is_misfit = |entry: &StoredEntry| {
                self.end.as_ref().is_some_and(|end| !rules::fits_end(end, &entry.header))
            };
            if let Some(misfit) = entries.iter().position(is_misfit) {
                entries.truncate(misfit);
                self.is_end_replaced = true;
            }
            if entries.len() < offered || has_purged(outline, range.start) {
                uncertain.push(*node);
            }
            if start_of(&entries) < start_of(&best) {
                best = entries;
            }
        }
        let start = start_of(&best);
        if start > range.start {
            self.uncertain.extend(uncertain);
        }
        let numbered = best.into_iter().zip(start.get()..);
        let consecutive =
            numbered.take_while(|(entry, index)| entry.header.position.index.get() == *index);
        Ok(consecutive.map(|(entry, _)| entry).collect())
    }

    fn peer(&self, node: NodeId) -> Peer<'a> {
        Peer { transport: self.transport, node, group: self.group }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store, GroupId) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (store, group) = (self.store.clone(), self.group);
        blocking(move || work(&store, group)).await
    }
}
