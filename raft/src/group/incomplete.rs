//! The rules for a replica with a [gap](crate::adapter::gap) at the start of its log.
//!
//! | replica | rule |
//! |---|---|
//! | any | fails reads of the missing offsets, and still reports the group's log start |
//! | a follower that lacks more than its leader | is not in sync, so it gets no leadership and completes no move |
//! | a leader | hands over to an in-sync voter that lacks less |
//! | a leader, while another voter may lack less | removes no voter, and sends no snapshot to that voter or to a new replica |
//!
//! An incomplete replica still votes and stores entries, because its Raft log is intact. A leader
//! that a comparison has [distrusted](crate::adapter::differences) hands over in the same way.

use super::finding::MissingRecords;
use super::handle::Group;
use super::state::Inner;
use crate::adapter::codec::RpcKind;
use crate::adapter::config::{LogId, Vote};
use crate::adapter::gap::GapReport;
use crate::transport::{ConnectionClass, HandlerResult, ProtocolViolation};
use crate::{Flaw, Member, NodeId, ReplicaProgress, Role, Standing, Successor};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage::{Index, Offset, Term};
use tokio::time::{Instant, sleep};

/// The interval at which an incomplete leader looks for a successor.
const HAND_OVER_INTERVAL: Duration = Duration::from_millis(100);

impl MissingRecords {
    /// Selects the holders and the successor, given each follower and the end of its gap.
    fn on_leader(offsets: Range<Offset>, followers: &[(ReplicaProgress, Option<Offset>)]) -> Self {
        let holders = followers
            .iter()
            .filter(|(follower, gap_end)| follower.voter && *gap_end < Some(offsets.end));
        let in_sync = holders.clone().filter(|(follower, _)| follower.in_sync);
        let successor = in_sync.min_by_key(|(_, gap_end)| *gap_end);
        let successor = successor.map(|(follower, _)| follower.member.node);
        let holders = Some(holders.map(|(follower, _)| follower.member.node).collect());
        Self { offsets, holders, successor }
    }

    /// Returns whether every voter is known to lack the records.
    pub fn is_lost_everywhere(&self) -> bool {
        self.holders.as_ref().is_some_and(Vec::is_empty)
    }
}

impl Group {
    /// Returns whether this replica has every record from the group's log start offset on. After a
    /// snapshot it lacks earlier records, until it has applied the trim or the packs that replace
    /// them.
    pub fn has_log_start(&self) -> bool {
        self.inner.replica.gap.end().is_none()
    }

    /// Returns the records that this replica lacks, unless it [has all](Self::has_log_start).
    pub fn missing_records(&self) -> Option<MissingRecords> {
        let replica = &self.inner.replica;
        let offsets = replica.gap.offsets()?;
        let is_leading = matches!(self.role(), Role::Leading { .. });
        let Some(followers) = self.replicas().filter(|_| is_leading) else {
            return Some(MissingRecords { offsets, holders: None, successor: None });
        };
        let with_gap = |follower: ReplicaProgress| {
            let gap_end = replica.follower_gaps.end_of(follower.member);
            // Only a follower that may lead is a candidate for the succession.
            (ReplicaProgress { in_sync: self.may_succeed(&follower), ..follower }, gap_end)
        };
        let followers: Vec<_> = followers.into_iter().map(with_gap).collect();
        Some(MissingRecords::on_leader(offsets, &followers))
    }

    /// Returns the missing records if catching up will not bring them.
    pub fn lasting_gap(&self) -> Option<MissingRecords> {
        let missing = self.missing_records()?;
        (missing.holders.is_some() || self.inner.replica.gap.is_lasting()).then_some(missing)
    }

    /// Returns the lasting gap, unless records are offloaded to other storage. Only the machine's
    /// owner can then determine whether the missing records are lost.
    pub(super) fn reported_gap(&self) -> Option<MissingRecords> {
        self.lasting_gap().filter(|_| !self.inner.replica.gap.is_offloading())
    }

    /// Returns what this replica may do, given all its flaws.
    pub fn standing(&self) -> Standing {
        let Inner { replica, divergence, member, log, .. } = &*self.inner;
        let flaws = [
            (Flaw::Outvoted, self.inner.differences().is_distrusted(*member)),
            (Flaw::Incomplete, !self.has_log_start()),
            (Flaw::Damaged, log.corruption().is_some()),
            (Flaw::Diverged, divergence.exists()),
        ];
        let present = flaws.into_iter().filter(|(_, is_present)| *is_present).map(|(flaw, _)| flaw);
        Standing::of(present.chain(replica.unreached_floor().map(Flaw::BelowFloor)))
    }

    /// Returns whether this leader should hand over to a successor that Raft can choose.
    fn seeks_successor(&self) -> bool {
        matches!(self.standing().successor(), Some(Successor::InSync | Successor::MoreComplete))
    }

    fn choose_successor(&self) -> Option<NodeId> {
        match self.standing().successor()? {
            Successor::InSync => {
                let mut followers = self.replicas()?.into_iter();
                Some(followers.find(|follower| self.may_succeed(follower))?.member.node)
            }
            Successor::MoreComplete => self.missing_records()?.successor,
            Successor::Healthy => None,
        }
    }
}

/// Gives up the leadership whenever this replica is incomplete or distrusted. Never returns.
pub(super) async fn hand_over_continually(inner: &Arc<Inner>) {
    let group = Group { inner: Arc::clone(inner) };
    let mut roles = group.watch_role();
    let mut differences = inner.replica.differences.subscribe();
    loop {
        let role = *roles.borrow_and_update();
        if matches!(role, Role::Leading { .. }) && group.seeks_successor() {
            Box::pin(hand_over(&group, role)).await;
        }
        let changed = tokio::select! {
            biased;
            changed = roles.changed() => changed,
            changed = differences.changed() => changed,
        };
        changed.expect("the group owns the senders");
    }
}

async fn hand_over(group: &Group, role: Role) {
    if let Some(missing) = group.reported_gap() {
        tracing::error!(group = %group.id(), "{}: {missing}", group.name());
    }
    while group.role() == role && group.seeks_successor() {
        if let Some(successor) = group.choose_successor() {
            // Ignore a failure, because the next iteration repeats the transfer.
            drop(group.transfer_leader(successor).await);
        }
        sleep(HAND_OVER_INTERVAL).await;
    }
}

/// Reports this follower's gap to the leader with `vote`, if a report is due.
pub(super) async fn report_gap(group: &Inner, vote: Vote, leader_commit: Option<LogId>) {
    let gap = &group.replica.gap;
    let _reporting = gap.reporting.lock().await;
    let leader = vote.leader_id();
    let leader_commit = leader_commit.filter(|commit| commit.leader_id.term == leader.term);
    let leader_commit = leader_commit.map(|commit| Index::new(commit.index));
    let applied = group.replica.watermark.borrow().applied;
    let was_lasting = gap.is_lasting();
    let now = Instant::now();
    if !gap.begin_report(Term::new(leader.term), leader_commit, applied, now) {
        return;
    }
    if let Some(offsets) = gap.offsets().filter(|_| gap.is_lasting() && !was_lasting) {
        let missing = MissingRecords { offsets, holders: None, successor: None };
        tracing::error!(group = %group.id, "{}: {missing}", group.name);
    }
    let report = GapReport { incarnation: group.member.incarnation, gap_end: gap.end() };
    let body = vec![storage::codec::encode(&report).into()];
    let to = Member::from_raft_id(leader.voted_for).node;
    // Allow half a lease, because the heartbeat that waits for this report times out after a lease.
    let deadline = now + group.timing.lease() / 2;
    let class = ConnectionClass::Control;
    // If the call fails, the leader counts this replica as in sync. This replica still hands over
    // any leadership that it gets.
    drop(group.transport.call(to, class, RpcKind::GAP_REPORT, group.id, body, deadline).await);
}

/// Records the report of a follower.
pub(crate) fn receive_gap_report(group: Option<Group>, from: NodeId, body: &[u8]) -> HandlerResult {
    let GapReport { incarnation, gap_end } = storage::codec::decode(body)
        .map_err(|error| ProtocolViolation(format!("gap report: {error}")))?;
    if let Some(group) = group {
        let follower = Member { node: from, incarnation };
        group.inner.replica.follower_gaps.record(follower, gap_end, Instant::now());
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_hands_over_to_the_in_sync_voter_that_lacks_least() {
        // The leader lacks the offsets below 40. Each follower is (voter, in sync, end of its gap).
        for (followers, holders, successor) in [
            (vec![], vec![], None),
            (vec![(true, true, Some(20)), (true, true, None)], vec![1, 2], Some(2)),
            (vec![(true, true, Some(20)), (true, false, None)], vec![1, 2], Some(1)),
            (vec![(true, true, Some(40)), (true, false, None)], vec![2], None),
            (vec![(true, true, Some(40)), (true, false, Some(60))], vec![], None),
            (vec![(false, true, None)], vec![], None),
        ] {
            let follower = |((voter, in_sync, gap_end), node): ((bool, bool, Option<u64>), u64)| {
                let member = Member::initial(NodeId(node));
                let progress =
                    ReplicaProgress { member, voter, matching: None, alive: true, in_sync };
                (progress, gap_end.map(Offset::new))
            };
            let followers: Vec<_> = followers.into_iter().zip(1..).map(follower).collect();
            let missing = MissingRecords::on_leader(Offset::ZERO..Offset::new(40), &followers);
            assert_eq!(missing.holders, Some(holders.into_iter().map(NodeId).collect()));
            assert_eq!(missing.successor, successor.map(NodeId), "{followers:?}");
        }
    }
}
