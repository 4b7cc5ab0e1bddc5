//! The constants that decide whether the state machine of the groups accepts a command.
//!
//! They are part of the replication protocol: replicas with different values would apply the same
//! entry differently. **A change needs a new feature level** and a new command, because stored
//! entries must still be applied with the old value. The same holds for the `encoded_bytes_max`
//! methods that add up these sizes.

use crate::history::rules::{SMALL_GROUPS_MAX, SMALL_OFFSETS_MAX};

/// The maximum number of members per group.
pub const MEMBERS_MAX: usize = 1000;
/// The maximum encoded size in bytes of a coordinator's state. The checkpoint and its framing must
/// fit into one codec value.
pub const STATE_BYTES_MAX: usize = 12 << 20;
/// The maximum length in bytes of a group name, member id, instance id or client id.
pub const NAME_BYTES_MAX: usize = 255;
/// The number of a group's resets whose order is kept. Resets are not counted: the bounds below
/// have room for all but 13 bytes per group, and those fit into the margin of a checkpoint.
pub(super) const RECENT_RESETS_MAX: usize = 8;

/// The limits under which an entry is applied. Each entry selects them by its encoding, so a replay
/// decides as the first apply did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// The maximum number of groups.
    pub groups: usize,
    /// The maximum number of committed and pending offsets.
    pub offsets: usize,
}

impl Capacity {
    /// The limits of entries from below feature level 6.
    pub const SMALL: Self = Self { groups: SMALL_GROUPS_MAX, offsets: SMALL_OFFSETS_MAX };
    /// The current limits. The default 16 coordinators hold 100,000 groups without a warning.
    pub const LARGE: Self = Self { groups: 10_000, offsets: 100_000 };
}

/// An upper bound on the size of a length prefix. The codec's size limit counts an integer at the
/// full width of its type, even if it encodes to fewer bytes. All bounds in the coordinator hold
/// for both measures.
pub(super) const LENGTH_BYTES_MAX: usize = 9;
/// An upper bound on the encoded size of a partition number.
pub(super) const PARTITION_BYTES_MAX: usize = 5;
/// An upper bound on the encoded size of a topic, excluding its name.
pub(super) const SHAPE_BYTES_MAX: usize = 48;
/// An upper bound on the encoded size of a group, excluding its members and topics.
pub(super) const GROUP_BYTES_MAX: usize = 96;
/// An upper bound on the encoded size of a member's integers, UUIDs and length prefixes.
pub(super) const MEMBER_BYTES_MAX: usize = 192;
/// The encoded size of a new member in addition to its `MemberSpec`: its id as a map key, and the
/// member that it fenced.
pub(super) const JOIN_BYTES_MAX: usize = 2 * NAME_BYTES_MAX + 4 * LENGTH_BYTES_MAX;
/// An upper bound on the encoded size of a classic group's integers and length prefixes.
pub(super) const CLASSIC_GROUP_BYTES_MAX: usize = 64;
/// An upper bound on the encoded size of a classic member's integers and length prefixes.
pub(super) const CLASSIC_MEMBER_BYTES_MAX: usize = 96;
/// An upper bound on the encoded size of a group's offsets, excluding their rows.
pub(super) const OFFSETS_BYTES_MAX: usize = 32;
/// An upper bound on the encoded size of a committed offset's ids, integers and length prefixes.
pub(super) const ROW_BYTES_MAX: usize = 96;
/// An upper bound on the encoded size of a pending offset or its transaction, excluding names and
/// metadata. It is also enough for the committed offset that a pending one becomes.
pub(super) const PENDING_BYTES_MAX: usize = 128;

#[cfg(test)]
#[path = "apply_limits_tests.rs"]
mod tests;
