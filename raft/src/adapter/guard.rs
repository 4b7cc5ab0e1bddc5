//! Validation of a peer's message before it reaches a group's core. openraft trusts its peers: a term that
//! overflows, a commit index that falls or a malformed batch would stop the group, for good once it is on
//! disk. So a message that no sound member can have sent ends the connection that it came by.
//!
//! | of a message | must hold |
//! |---|---|
//! | sender | a member of the group or its present leader, and the node that the message's vote names |
//! | term | at most [`TERM_LEAP_MAX`] beyond ours |
//! | entries, the one before them, commit index | in the order of terms, none later than the vote |
//! | the same against what is committed here | no other entry where one is committed, none before it |
//! | payloads | record batches with a right checksum, trims of eight bytes |
//!
//! A message of an older term than ours is let through: openraft refuses it, and its sender learns why.

use crate::adapter::codec::Marker;
use crate::adapter::config::{Entry, LogId, Types, Vote};
use crate::group::Inner;
use crate::transport::Breach;
use crate::{Member, NodeId, Role};
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, Instant as _};
use protocol::batch::RecordBatch;
use std::time::Duration;
use storage::{EntryKind, planted};

/// So far a term may lead ours: no cluster has held that many elections, and 2^32 such leaps are needed to
/// reach the last term.
const TERM_LEAP_MAX: u64 = 1 << 32;
/// So long after a replica has worked with its group it may have missed a change of the members.
const MISSED_AFTER: Duration = Duration::from_secs(10);
/// The payload of a trim.
const TRIM_BYTES: usize = 8;

/// Who a message is from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sender {
    /// A member of the group.
    Member,
    /// It was one, and may not know yet that it is no more.
    Removed,
    /// It never was one.
    Stranger,
}

/// What a replica knows when a message comes.
pub(crate) struct Guard {
    from: NodeId,
    sender: Sender,
    vote: Vote,
    committed: Option<LogId>,
}

impl Guard {
    /// `may_replicate` is the word of the floor above on members that this replica's log does not name.
    pub(crate) fn new(group: &Inner, from: NodeId, may_replicate: impl Fn() -> bool) -> Self {
        let (named, is_new, vote, committed) = {
            let metrics = group.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let named = membership.nodes().any(|(id, _)| Member::of(*id).node == from);
            let is_new = membership.nodes().next().is_none();
            (named, is_new, metrics.vote, metrics.local_committed)
        };
        // A new replica knows no member before its first entry, and members may have changed while an old one
        // slept. One that works with its group knows them.
        let sender = if named {
            Sender::Member
        } else if !may_replicate() {
            Sender::Stranger
        } else if is_new || !works(group) {
            Sender::Member
        } else {
            Sender::Removed
        };
        Self { from, sender, vote, committed }
    }

    /// Refuses who is and was no member.
    pub(crate) fn check_known(&self) -> Result<(), Breach> {
        if self.sender == Sender::Stranger {
            return breach(format!("node {} is no member of the group", self.from));
        }
        Ok(())
    }

    /// Whether the sender was removed from the group and does not know it: its message is refused, and it learns from
    /// the metadata why.
    pub(crate) fn is_from_removed(&self, vote: &Vote) -> bool {
        self.sender == Sender::Removed && !self.is_followed(vote)
    }

    /// Whether the vote is that of the leader that this replica follows. One that was removed leads on until its removal
    /// is committed (Raft thesis, section 4.2.2).
    fn is_followed(&self, vote: &Vote) -> bool {
        self.vote.is_committed() && self.vote.leader_id() == vote.leader_id()
    }

    /// Checks what every message has.
    pub(crate) fn check_vote(&self, vote: &Vote) -> Result<(), Breach> {
        let (from, leader) = (self.from, vote.leader_id());
        if self.sender != Sender::Member && !self.is_followed(vote) && !planted!(StrangerHeard) {
            return breach(format!("node {from} is no member of the group"));
        }
        let speaker = Member::of(leader.voted_for).node;
        if speaker != from {
            return breach(format!("node {from} speaks for node {speaker}"));
        }
        let ours = self.vote.leader_id().term;
        if leader.term > ours.saturating_add(TERM_LEAP_MAX) {
            return breach(format!("term {} where ours is {ours}", leader.term));
        }
        Ok(())
    }

    pub(crate) fn check_append(&self, append: &AppendEntriesRequest<Types>) -> Result<(), Breach> {
        self.check_leader(&append.vote)?;
        if append.vote.leader_id().term < self.vote.leader_id().term {
            return Ok(());
        }
        let mut last = append.prev_log_id;
        self.check_position(&append.vote, last.as_ref())?;
        self.check_position(&append.vote, append.leader_commit.as_ref())?;
        for entry in &append.entries {
            let at = entry.log_id();
            if last.is_some_and(|last| last.leader_id.term > at.leader_id.term) {
                return breach(format!("entry {at} after one of a later term"));
            }
            self.check_position(&append.vote, Some(&at))?;
            check_payload(entry)?;
            last = Some(at);
        }
        Ok(())
    }

    pub(crate) fn check_marker(&self, marker: &Marker) -> Result<(), Breach> {
        self.check_leader(&marker.vote)?;
        if marker.vote.leader_id().term < self.vote.leader_id().term {
            return Ok(());
        }
        let checkpoint = &marker.checkpoint;
        if checkpoint.at.is_none() || checkpoint.log_start > checkpoint.next_offset {
            return breach("a marker that stands for nothing".to_owned());
        }
        self.check_position(
            &marker.vote,
            checkpoint.at.map(crate::adapter::config::log_id).as_ref(),
        )
    }

    fn check_leader(&self, vote: &Vote) -> Result<(), Breach> {
        self.check_vote(vote)?;
        if vote.is_committed() { Ok(()) } else { breach("entries of a candidate".to_owned()) }
    }

    /// Whether a log that a quorum chose for this vote can have an entry there.
    fn check_position(&self, vote: &Vote, at: Option<&LogId>) -> Result<(), Breach> {
        let Some(at) = at else { return Ok(()) };
        if at.leader_id.term > vote.leader_id().term {
            return breach(format!("entry {at} of a later term than its leader's"));
        }
        let Some(committed) = &self.committed else { return Ok(()) };
        let by_term = at.leader_id.term.cmp(&committed.leader_id.term);
        let by_index = at.index.cmp(&committed.index);
        // Terms never fall along a log, and one index has one term.
        if by_term.is_eq() || by_term == by_index {
            Ok(())
        } else {
            breach(format!("entry {at} where {committed} is committed"))
        }
    }
}

/// Whether the replica has heard a leader lately, or leads and was heard.
fn works(group: &Inner) -> bool {
    let leads = matches!(*group.role.borrow(), Role::Leading { .. } | Role::Taking { .. });
    if leads {
        let acked = group.raft.metrics().borrow_watched().last_quorum_acked;
        acked.is_some_and(|at| at.elapsed() < MISSED_AFTER)
            || group.quiescence.is_confirmed_within(MISSED_AFTER)
    } else {
        group.heartbeat.heard_within(MISSED_AFTER)
    }
}

fn check_payload(entry: &Entry) -> Result<(), Breach> {
    let EntryPayload::Normal(data) = &entry.payload else { return Ok(()) };
    let at = entry.log_id();
    match data.kind {
        EntryKind::Data if planted!(FollowerDiffers) => Ok(()),
        EntryKind::Data => match RecordBatch::split_stored(data.payload.clone()) {
            Ok(batches) if batches.len() == 1 => Ok(()),
            Ok(batches) => breach(format!("entry {at} with {} record batches", batches.len())),
            Err(error) => breach(format!("entry {at}: {error}")),
        },
        EntryKind::Trim if data.payload.len() != TRIM_BYTES => {
            breach(format!("entry {at}: a trim of {} bytes", data.payload.len()))
        }
        EntryKind::Trim | EntryKind::Command | EntryKind::Blank | EntryKind::Membership => Ok(()),
    }
}

fn breach<T>(why: String) -> Result<T, Breach> {
    Err(Breach(why))
}

#[cfg(test)]
#[path = "guard_tests.rs"]
mod tests;
