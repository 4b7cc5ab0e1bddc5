//! Carries out the steps of the [plan](crate::repair::plan) that need only the other replicas.

use crate::repair::on_disk;
use crate::repair::plan::{Cut, Facts, Step, check_invariants, has_purged, plan};
use crate::repair::sources::{fits_end, is_same_entry, is_source, record_offsets};
use futures::future::join_all;
use raft::peer_log::{REQUEST_ENTRIES_MAX, Report, read_local};
use raft::{Differences, Member, Node, NodeId};
use server_core::tasks::blocking;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use storage::damage::{Hole, Patch};
use storage::{EntryKind, GroupId, Index, Position, Store, StoredEntry, Term, planted};
use tokio::sync::OwnedMutexGuard;

/// The most steps in a row. Each cut can turn one more hole into a lost tail.
const STEPS_MAX: usize = 16;

/// An attempt to heal the local replica of a group.
pub(super) struct Attempt<'a> {
    pub(super) node: &'a Node,
    pub(super) store: &'a Store,
    pub(super) group: GroupId,
    pub(super) own: Member,
    pub(super) peers: Vec<Member>,
    pub(super) facts: Facts,
    /// Whether another replica has provided empty batches, as a discard writes them.
    pub(super) has_stand_ins: bool,
}

impl Attempt<'_> {
    /// Follows the plan, and returns the first step that needs more than the other replicas.
    pub(super) async fn advance(&mut self) -> io::Result<Step> {
        let group = self.group;
        let mut stopped: Option<OwnedMutexGuard<()>> = None;
        for _ in 0..STEPS_MAX {
            self.examine().await?;
            let step = plan(&self.facts);
            debug_assert_eq!(check_invariants(&self.facts, &step), Ok(()), "{:?}", self.facts);
            match step {
                Step::CopyFromReplicas => self.copy().await?,
                // Take the lock only for a cut, because it delays opening and removing the replica.
                // Gather the facts again, because the replica may have run before it was locked.
                Step::Cut { .. } if stopped.is_none() => {
                    stopped = self.node.lock_stopped(group).await;
                    match stopped {
                        Some(_) => self.facts.holders = None,
                        None => self.facts.cut = Cut::Never,
                    }
                }
                Step::Cut { from, floor, kept } => self.cut(from, floor, kept).await?,
                Step::ExtendTail(end) => {
                    on_disk(self.store, move |store| store.extend_lost_tail(group, end)).await?;
                }
                Step::Done | Step::CopyFromTier | Step::AskController | Step::Wait(_) => {
                    return Ok(step);
                }
            }
        }
        Err(io::Error::other("the damage keeps changing"))
    }

    async fn examine(&mut self) -> io::Result<()> {
        let (group, facts) = (self.group, &mut self.facts);
        let read = move |store: &Store| {
            Ok((store.damage(group)?, store.outline(group)?, raft::stored_vote(store, group)?))
        };
        let (damage, own, vote) = on_disk(self.store, read).await?;
        let was_searched = |hole: &Hole| {
            let known = &facts.damage.holes;
            let same = known.get(known.partition_point(|it| it.entries.end <= hole.entries.start));
            same.is_some_and(|it| it.entries.start <= hole.entries.start)
        };
        // Search the replicas again if a read has found further holes in the meantime.
        if !damage.holes.iter().all(was_searched) {
            facts.holders = None;
        }
        (facts.damage, facts.own, facts.voted) =
            (damage, own, vote.map_or(Term::ZERO, |it| it.term));
        Ok(())
    }

    async fn copy(&mut self) -> io::Result<()> {
        let group = self.group;
        let mut differences =
            on_disk(self.store, move |store| Differences::load(store, group)).await?;
        let logs: Vec<_> = self.peers.iter().map(|it| self.node.peer_log(group, it.node)).collect();
        self.facts.reports.clear();
        for (peer, reply) in
            self.peers.iter().zip(join_all(logs.iter().map(raft::PeerLog::report)).await)
        {
            let (report, known) = reply.unzip();
            self.facts.reports.push((peer.node, report));
            differences = differences.newer(known.unwrap_or_default());
        }
        self.facts.holders = Some(BTreeSet::new());
        for holes in self.facts.damage.holes.clone().chunk_by(|a, b| a.segment == b.segment) {
            // Begin the patch lazily, so that a segment is rewritten only if some replica has an
            // entry for it.
            let mut begun: Option<Patch> = None;
            for Hole { segment, entries, .. } in holes.iter().cloned() {
                let mut next = entries.start;
                while next < entries.end {
                    let end = entries.end.min(next.plus(REQUEST_ENTRIES_MAX));
                    let found = self.fetch(next..end, &differences).await?;
                    next = found.last().map_or(end, |last| last.header.position.index.next());
                    if !found.is_empty() {
                        self.has_stand_ins |= found.iter().any(is_stand_in);
                        let add = move |store: &Store| {
                            let mut patch =
                                begun.map_or_else(|| store.patch(group, segment), Ok)?;
                            patch.add(found).map(|()| Some(patch))
                        };
                        begun = on_disk(self.store, add).await?;
                    }
                }
            }
            blocking(move || begun.map_or(Ok(()), Patch::finish)).await??;
        }
        Ok(())
    }

    /// Returns the first consecutive entries of `range` that any source has.
    async fn fetch(
        &mut self,
        range: Range<Index>,
        differences: &Differences,
    ) -> io::Result<Vec<StoredEntry>> {
        let Facts { damage, own, reports, holders, is_end_replaced, .. } = &mut self.facts;
        let start_of = |entries: &[StoredEntry]| {
            entries.first().map_or(range.end, |entry| entry.header.position.index)
        };
        let end = damage.at_end(own);
        // Try the local log first, because its cache may still have the entries.
        let mut best = read_local(self.store, self.group, range.clone()).await?;
        let mut uncertain = Vec::new();
        for (source, (node, report)) in self.peers.iter().zip(reports) {
            if start_of(&best) == range.start {
                break;
            }
            let log = self.node.peer_log(self.group, *node);
            let read = if report.is_some() { log.read(range.clone()).await } else { None };
            let (Some(Report { outline, .. }), Some(mut entries)) = (report, read) else {
                uncertain.push(*node);
                continue;
            };
            let offered = entries.len();
            if !planted!(HealedFromOtherHistory) {
                entries.retain(|it| is_same_entry(own, outline, it.header.position));
            }
            entries.retain(|it| is_source(differences, (*source, self.own), &record_offsets(it)));
            let is_misfit =
                |it: &StoredEntry| end.as_ref().is_some_and(|end| !fits_end(end, &it.header));
            if let Some(misfit) = entries.iter().position(is_misfit) {
                entries.truncate(misfit);
                *is_end_replaced = true;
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
            holders.get_or_insert_default().extend(uncertain);
        }
        let numbered = best.into_iter().zip(start.get()..);
        let consecutive =
            numbered.take_while(|(it, index)| it.header.position.index.get() == *index);
        Ok(consecutive.map(|(entry, _)| entry).collect())
    }

    async fn cut(
        &mut self,
        from: Index,
        floor: Position,
        kept: Option<(NodeId, Range<Index>)>,
    ) -> io::Result<()> {
        let group = self.group;
        let resets_commit = kept.is_some() && self.facts.cut == Cut::AtEnd;
        if let Some((leader, mut entries)) = kept {
            self.facts.cut = Cut::Never;
            while !entries.is_empty() {
                let read = self.node.peer_log(group, leader).read(entries.clone()).await;
                let indexes = read.iter().flatten().map(|entry| entry.header.position.index);
                let intact = indexes.zip(entries.start.get()..).take_while(|(a, b)| a.get() == *b);
                let Some((last, _)) = intact.last() else { return Ok(()) };
                entries.start = last.next();
            }
        }
        let cut = move |store: &Store| {
            store.cut_damaged(group, from, floor)?;
            // Lower the saved commit position, because one within the cut would report the accepted
            // loss again, as replaced entries. The vote floor protects the entries until the leader
            // has sent them.
            match resets_commit.then(|| store.log(group)) {
                Some(Ok(log)) => log.save_committed(log.committed()?),
                Some(Err(_)) | None => Ok(()),
            }
        };
        on_disk(self.store, cut).await
    }
}

fn is_stand_in(StoredEntry { header, payload }: &StoredEntry) -> bool {
    let is_empty = payload.len() == protocol::batch::HEADER_BYTES;
    header.kind == EntryKind::Data && header.max_timestamp == -1 && is_empty
}
