//! The commands that fence the earlier processes of a group member.
//!
//! A leader checks a request before it proposes a command, but the proposal may wait while another
//! process replaces the member. Only a check in the state machine is ordered against that
//! replacement.

use super::classic::ClassicGroup;
use super::name::{GroupName, MemberId};
use super::offsets::{Committer, OffsetCommit};
use super::pending::PendingCommit;
use crate::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};

/// The version that distinguishes them in the log from a [`Command`](super::Command), whose
/// variants are public.
pub(super) const COMMAND_VERSION: u8 = 2;

/// A change to a group. Logs store the variant index, so new variants must be added at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FencingCommand {
    /// Starts a new generation that only a member's newest process knows, after that process has
    /// taken over its id.
    Fence { group: GroupName, member: MemberId },
    /// Stores the offsets of a Kafka consumer.
    Commit {
        group: GroupName,
        member: KafkaMember,
        offsets: Vec<OffsetCommit>,
        metadata_revision: u64,
        at_ms: i64,
    },
    /// Stores the offsets of a Kafka consumer, which take effect if their transaction commits.
    CommitPending { commit: PendingCommit, member: KafkaMember, at_ms: i64 },
}

/// The member that a Kafka client names with its offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KafkaMember {
    /// A member of a classic group. A restarted static member has a new id in the same generation.
    Classic { id: String, instance: Option<String>, generation: i32 },
    /// A member whose assignment the coordinator computes (KIP-848). As in Kafka, it may commit a
    /// partition without an owner.
    Consumer { id: MemberId, generation: Option<u32> },
}

impl KafkaMember {
    /// Returns the committer that the member stands for.
    pub fn committer(&self) -> Committer {
        match self {
            Self::Classic { generation, .. } => Committer::Classic { generation: *generation },
            Self::Consumer { id, generation } => {
                Committer::Member { id: id.clone(), generation: *generation }
            }
        }
    }
}

impl FencingCommand {
    /// Returns the group that the command applies to.
    pub(super) fn group(&self) -> &GroupName {
        match self {
            Self::Fence { group, .. } | Self::Commit { group, .. } => group,
            Self::CommitPending { commit, .. } => &commit.group,
        }
    }

    /// Encodes the command as a log entry.
    pub fn encode(&self) -> Vec<u8> {
        storage::codec::encode_versioned(COMMAND_VERSION, self)
    }
}

/// Checks that a member is in the stored state of a classic group, and has not been replaced there.
pub(super) fn check_classic_member(
    group: &ClassicGroup,
    id: &str,
    instance: Option<&str>,
) -> Result<(), Error> {
    if group.members.contains_key(id) {
        return Ok(());
    }
    let has_successor =
        |instance: &&str| group.members.values().any(|it| it.instance.as_deref() == Some(instance));
    Err(match instance.filter(has_successor) {
        Some(instance) => Error::new(
            ErrorKind::FencedInstance,
            format!("member {id} was fenced by a newer member with instance id {instance}"),
        ),
        None => Error::new(ErrorKind::UnknownMember, format!("no member {id}")),
    })
}
