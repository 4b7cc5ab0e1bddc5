//! A moment of a cluster: the ends of all partitions at which every transaction is whole or absent.

use super::copy::GroupOffset;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The maximum number of groups in a [`MirrorRound`].
pub const DIVERGED_GROUPS_MAX: usize = 100;

/// The state of a cluster while no transaction was committing. A transaction has its commit markers
/// below the end of all its partitions or of none, and its group offsets are included likewise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Moment {
    /// The time, in milliseconds since the Unix epoch.
    pub taken_at_ms: i64,
    /// The topics that the caller may describe.
    pub topics: Vec<MomentTopic>,
    /// The committed offsets that the caller may describe.
    pub offsets: Vec<GroupOffset>,
    /// The number of other groups, if the caller may describe the cluster.
    pub hidden_groups: Option<u64>,
}

/// A topic at a [`Moment`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MomentTopic {
    /// The name of the topic.
    pub name: String,
    /// The id of the topic.
    pub id: Uuid,
    /// The partitions by number. One whose leader did not respond is null.
    pub partitions: Vec<Option<MomentEnds>>,
}

/// A partition at a [`Moment`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MomentEnds {
    /// The offset after the last record.
    pub high_watermark: u64,
    /// The offset below which all transactions had ended.
    pub last_stable_offset: u64,
    /// The offset after the last commit marker. It can be higher than necessary.
    pub commits_end: u64,
    /// The leader epoch. A record of a later one below the high watermark has replaced a lost one.
    pub leader_epoch: u64,
}

/// How the transactions in the copies of a mirror relate to a [`Moment`] of its source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RoundState {
    /// A transaction may be in only some of its partitions.
    #[default]
    Unknown,
    /// The mirror is writing the transactions of the next moment.
    Writing,
    /// The copies have exactly the transactions and the group offsets of a moment.
    Whole,
}

/// What a mirror reports to its target before and after it writes the transactions of a moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MirrorRound {
    /// Whether the copies are at a moment.
    pub state: RoundState,
    /// The time of that moment, in milliseconds since the Unix epoch.
    pub moment_ms: Option<i64>,
    /// Up to 100 groups without members that have later offsets in the copies than in the source,
    /// or offsets only there, and whose offsets the mirror does not know to be its own. Null if it
    /// has not compared them.
    pub diverged_groups: Option<Vec<String>>,
}
