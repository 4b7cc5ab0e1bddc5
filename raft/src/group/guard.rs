//! Validation of a peer's message before it reaches a group's Raft core. openraft trusts its peers:
//! an overflowing term, a decreasing commit index or a malformed batch would stop the group,
//! permanently once it is on disk. A message that no correct member could have sent therefore
//! closes the connection on which it arrived.
//!
//! | part of the message | requirement |
//! |---|---|
//! | sender | is a member of the group or its current leader, and is the node named in the message's vote |
//! | term | is at most [`TERM_JUMP_MAX`] ahead of the local term |
//! | entries, previous entry, commit index | terms do not decrease, and none exceeds the vote's term |
//! | those positions, compared with the local commit | do not conflict with any committed entry |
//! | payloads | record batches have a valid checksum; trims are eight bytes long |
//!
//! A message with a term older than the local one passes: openraft rejects it, and the sender
//! learns the newer term. One from a non-member is rejected before these checks, and keeps the
//! connection open. So does a conflict with a committed entry, which a correct leader sends if a
//! majority has lost that entry.

use super::state::Inner;
use crate::adapter::codec::SnapshotMarker;
use crate::adapter::config::{Entry, LogId, Types, Vote};
use crate::transport::ProtocolViolation;
use crate::{Member, NodeId, Role};
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, Instant as _};
use protocol::batch::RecordBatch;
use std::time::Duration;
use storage::pack::{self, PackIndex};
use storage::{EntryKind, planted};

/// The maximum by which a message's term may exceed the local term. No real cluster holds that many
/// elections, and it takes 2^32 such jumps to exhaust the term range.
const TERM_JUMP_MAX: u64 = 1 << 32;
/// After this long without contact with its group, a replica may have missed a membership change.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(10);
/// The payload size of a trim entry.
const TRIM_BYTES: usize = 8;

/// The replica state against which an incoming message is validated.
pub(crate) struct MessageValidator {
    from: NodeId,
    is_member: bool,
    vote: Vote,
    committed: Option<LogId>,
}

impl MessageValidator {
    /// Captures the replica's state. `may_replicate` asks the upper layer whether a sender that
    /// this replica's log does not list may still be a member.
    pub(crate) fn new(group: &Inner, from: NodeId, may_replicate: impl Fn() -> bool) -> Self {
        let (is_listed, is_new, vote, committed) = {
            let metrics = group.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let is_listed =
                membership.nodes().any(|(id, _)| Member::from_raft_id(*id).node == from);
            let is_new = membership.nodes().next().is_none();
            (is_listed, is_new, metrics.vote, metrics.local_committed)
        };
        // A new replica knows no members before its first entry, and an old one may have missed a
        // membership change while it was out of contact. A replica in contact with its group knows
        // the current members.
        let is_member = is_listed || (may_replicate() && (is_new || !is_in_contact(group)));
        Self { from, is_member, vote, committed }
    }

    pub(crate) fn local_vote(&self) -> Vote {
        self.vote
    }

    /// Returns whether the sender is neither a member nor the current leader. That is no violation:
    /// it may have missed its removal, or this node may have missed its addition.
    pub(crate) fn is_from_non_member(&self, vote: &Vote) -> bool {
        if planted!(StrangerHeard) {
            return false;
        }
        !self.is_member && !self.is_current_leader(vote)
    }

    /// Returns whether `vote` belongs to the leader that this replica follows. A removed leader
    /// keeps leading until its removal is committed (Raft thesis, section 4.2.2).
    pub(crate) fn is_current_leader(&self, vote: &Vote) -> bool {
        self.vote.is_committed() && self.vote.leader_id() == vote.leader_id()
    }

    /// Checks that the sender is a member of the group or its current leader.
    fn check_sender(&self, vote: &Vote) -> Result<(), ProtocolViolation> {
        if self.is_from_non_member(vote) {
            return violation(format!("node {} is not a member of the group", self.from));
        }
        Ok(())
    }

    /// Validates the sender and the vote, which every message carries.
    pub(crate) fn check_vote(&self, vote: &Vote) -> Result<(), ProtocolViolation> {
        self.check_sender(vote)?;
        let from = self.from;
        let leader = vote.leader_id();
        let vote_node = Member::from_raft_id(leader.voted_for).node;
        if vote_node != from {
            return violation(format!("node {from} sent a message on behalf of node {vote_node}"));
        }
        let local_term = self.vote.leader_id().term;
        if leader.term > local_term.saturating_add(TERM_JUMP_MAX) {
            return violation(format!(
                "term {} is too far ahead of local term {local_term}",
                leader.term
            ));
        }
        Ok(())
    }

    pub(crate) fn check_append(
        &self,
        append: &AppendEntriesRequest<Types>,
    ) -> Result<(), ProtocolViolation> {
        self.check_leader(&append.vote)?;
        if append.vote.leader_id().term < self.vote.leader_id().term {
            return Ok(());
        }
        let mut last = append.prev_log_id;
        self.check_position(&append.vote, last.as_ref())?;
        self.check_position(&append.vote, append.leader_commit.as_ref())?;
        for entry in &append.entries {
            let log_id = entry.log_id();
            if last.is_some_and(|last| last.leader_id.term > log_id.leader_id.term) {
                return violation(format!("entry {log_id} follows an entry of a later term"));
            }
            self.check_position(&append.vote, Some(&log_id))?;
            check_payload(entry)?;
            last = Some(log_id);
        }
        Ok(())
    }

    pub(crate) fn check_marker(&self, marker: &SnapshotMarker) -> Result<(), ProtocolViolation> {
        self.check_leader(&marker.vote)?;
        if marker.vote.leader_id().term < self.vote.leader_id().term {
            return Ok(());
        }
        let checkpoint = &marker.checkpoint;
        if checkpoint.at.is_none() || checkpoint.log_start > checkpoint.next_offset {
            return violation("snapshot marker has no position or invalid offsets".to_owned());
        }
        self.check_position(
            &marker.vote,
            checkpoint.at.map(crate::adapter::config::log_id).as_ref(),
        )
    }

    fn check_leader(&self, vote: &Vote) -> Result<(), ProtocolViolation> {
        self.check_vote(vote)?;
        if vote.is_committed() { Ok(()) } else { violation("entries from a candidate".to_owned()) }
    }

    /// Checks that the log of a leader elected with `vote` could contain the entry `log_id`.
    fn check_position(&self, vote: &Vote, log_id: Option<&LogId>) -> Result<(), ProtocolViolation> {
        let Some(log_id) = log_id else { return Ok(()) };
        if log_id.leader_id.term > vote.leader_id().term {
            return violation(format!("entry {log_id} has a later term than its leader"));
        }
        match self.contradicted_by(log_id) {
            Some(committed) => {
                violation(format!("entry {log_id} conflicts with committed entry {committed}"))
            }
            None => Ok(()),
        }
    }

    /// Returns the local commit position if a valid leader's log, which has the entries `log_ids`,
    /// cannot contain it.
    pub(crate) fn divergence(
        &self,
        vote: &Vote,
        log_ids: impl IntoIterator<Item = LogId>,
    ) -> Option<LogId> {
        self.check_leader(vote).ok()?;
        // Only a leader of a later term counts, because the leader of the entry's own term has that
        // entry.
        let term = vote.leader_id().term;
        let committed = log_ids.into_iter().find_map(|log_id| self.contradicted_by(&log_id))?;
        (committed.leader_id.term < term).then_some(committed)
    }

    /// Returns the local commit position if no log can contain both it and `log_id`.
    fn contradicted_by(&self, log_id: &LogId) -> Option<LogId> {
        let committed = self.committed?;
        let by_term = log_id.leader_id.term.cmp(&committed.leader_id.term);
        let by_index = log_id.index.cmp(&committed.index);
        // Terms never decrease along a log, and each index has exactly one term.
        (by_term.is_ne() && by_term != by_index).then_some(committed)
    }
}

/// Returns whether the replica recently had contact with its leader or, if it is the leader, with a
/// quorum.
fn is_in_contact(group: &Inner) -> bool {
    let is_leader = matches!(*group.role.borrow(), Role::Leading { .. } | Role::Taking { .. });
    if is_leader {
        let acked = group.raft.metrics().borrow_watched().last_quorum_acked;
        acked.is_some_and(|at| at.elapsed() < CONTACT_TIMEOUT)
            || group.liveness.quiescence.is_confirmed_within(CONTACT_TIMEOUT)
    } else {
        group.liveness.heartbeat.has_contact_within(CONTACT_TIMEOUT)
    }
}

fn check_payload(entry: &Entry) -> Result<(), ProtocolViolation> {
    let EntryPayload::Normal(data) = &entry.payload else { return Ok(()) };
    let log_id = entry.log_id();
    if planted!(FollowerDiffers) && data.kind == EntryKind::Data {
        return Ok(());
    }
    match data.kind {
        EntryKind::Data => match RecordBatch::split_stored(data.payload.clone()) {
            Ok(batches) if batches.len() == 1 => Ok(()),
            Ok(batches) => {
                violation(format!("entry {log_id} has {} record batches, not 1", batches.len()))
            }
            Err(error) => violation(format!("entry {log_id}: {error}")),
        },
        EntryKind::Trim if pack::is_pack(data.kind, &data.payload) => pack::decode(&data.payload)
            .map(drop)
            .or_else(|error| violation(format!("entry {log_id}: {error}"))),
        EntryKind::Trim if pack::is_index(data.kind, &data.payload) => {
            PackIndex::decode(&data.payload)
                .map(drop)
                .or_else(|error| violation(format!("entry {log_id}: {error}")))
        }
        EntryKind::Trim if data.payload.len() != TRIM_BYTES => violation(format!(
            "entry {log_id}: invalid trim payload of {} bytes",
            data.payload.len()
        )),
        EntryKind::Trim | EntryKind::Command | EntryKind::Blank | EntryKind::Membership => Ok(()),
    }
}

fn violation<T>(reason: String) -> Result<T, ProtocolViolation> {
    Err(ProtocolViolation(reason))
}

#[cfg(test)]
#[path = "guard_tests.rs"]
mod tests;
