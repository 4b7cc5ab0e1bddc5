//! The indexed operations on groups, topics and settings.

use super::OpId;
use crate::history::Key;

/// A group request and its response.
#[derive(Clone, Debug)]
pub struct GroupOp {
    /// The operation that made the request.
    pub op: OpId,
    /// The interned name of the group.
    pub group: u32,
    /// The interned member ID, or `None` for a caller outside the group.
    pub member: Option<u32>,
    /// The generation that the request specified.
    pub said: Option<u64>,
    /// What the operation did.
    pub body: GroupBody,
}

/// The kind and contents of a group operation.
#[derive(Clone, Debug)]
pub enum GroupBody {
    /// A join or heartbeat, with the assignment in its response.
    Hold {
        /// The generation in the response.
        generation: Option<u64>,
        /// The partitions assigned to the member.
        assigned: Vec<Key>,
    },
    /// A member left its group.
    Leave,
    /// The coordinator's view.
    View {
        /// The generation in the response.
        generation: Option<u64>,
        /// Whether every member has taken over its target assignment.
        stable: bool,
        /// The target assignment of each member.
        members: Vec<(u32, Vec<Key>)>,
        /// The partitions that the members subscribe to.
        subscribed: Vec<Key>,
    },
    /// A commit of offsets.
    Commit {
        /// The next offset to read, per partition.
        offsets: Vec<(Key, u64)>,
        /// Whether this is a reset, which may lower the offsets.
        reset: bool,
    },
    /// The response to an offset fetch.
    Committed {
        /// The committed offset of each partition.
        offsets: Vec<(Key, Option<u64>)>,
    },
}

/// An operation on a topic, a setting or a log start offset.
#[derive(Clone, Debug)]
pub struct MetadataOp {
    /// The operation that made the request.
    pub op: OpId,
    /// What the operation did.
    pub body: MetadataBody,
}

/// The kind and contents of a metadata operation.
#[derive(Clone, Debug)]
pub enum MetadataBody {
    /// A topic was created or deleted.
    Exists {
        /// The topic that was created or deleted.
        topic: u32,
        /// Whether it exists from then on.
        exists: bool,
    },
    /// A topic was described.
    Described {
        /// The topic that was looked up.
        topic: u32,
        /// Whether the topic existed, or `None` if the response does not indicate it.
        exists: Option<bool>,
    },
    /// A setting was written.
    Set {
        /// The interned name `topic:setting`.
        setting: u32,
        /// The value of the setting.
        value: Option<u64>,
    },
    /// A setting was read.
    Got {
        /// The interned name `topic:setting`.
        setting: u32,
        /// The value of the setting.
        value: Option<u64>,
    },
    /// A log was trimmed.
    Trimmed {
        /// The partition that was trimmed.
        key: Key,
        /// The offset below which records are deleted.
        offset: u64,
    },
}
