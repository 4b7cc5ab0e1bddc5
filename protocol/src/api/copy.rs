//! The documents that backups, restores and mirrors exchange with a cluster.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The minimum difference between the leader epochs before and after a recovery from a lost
/// majority.
///
/// A recovery adds twice this number to the survivor's epoch, because the lost replicas may have
/// been ahead of it.
pub const RECOVERY_EPOCH_STEP: u64 = 1 << 16;
/// The maximum number of leader epochs that an origin records for one partition.
pub const ORIGIN_EPOCHS_MAX: usize = 8;
/// The maximum number of topics in one [`MirrorReport`].
pub const REPORT_TOPICS_MAX: usize = 2000;
/// The maximum number of offsets in one [`OffsetsImport`].
pub const IMPORT_OFFSETS_MAX: usize = 1000;

/// The first offset of a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: u64,
    /// The offset of its first record, or the first offset that the log still knows.
    pub start_offset: u64,
}

/// The extent of a compaction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CompactionMark {
    /// Below this offset, each key has one record.
    pub compacted_below: u64,
    /// Below this offset, tombstones are removed.
    pub tombstones_removed_below: u64,
}

/// The identity and the history of a partition's log, read linearizably.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PartitionHistory {
    /// The id of the topic.
    pub topic_id: Uuid,
    /// The offsets and the current epoch.
    pub ends: PartitionEnds,
    /// The first offset of the oldest open transaction, or the high watermark if none is open. A
    /// copy ends here.
    pub last_stable_offset: u64,
    /// The epochs that have committed records in the log, oldest first.
    pub epochs: Vec<EpochStart>,
    /// The compaction that the partition has decided on.
    pub compaction_decided: CompactionMark,
    /// The compaction that the leader has finished.
    pub compaction_applied: CompactionMark,
}

/// The offsets of a partition according to its leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PartitionEnds {
    /// The first offset that can be read.
    pub log_start_offset: u64,
    /// The offset after the last committed record.
    pub high_watermark: u64,
    /// The current leader epoch.
    pub leader_epoch: u64,
}

/// The command that writes a copy. Stored in the metadata: add variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CopyKind {
    /// `ottla mirror`.
    Mirror,
    /// `ottla backup restore`.
    Restore,
}

/// Who may write to a copy. Stored in the metadata: add variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// A session writes the copy. Other writers are refused for as long as it sends heartbeats.
    Claimed,
    /// The session has ended, and no other client has written since.
    Released,
    /// Another writer was admitted, so the topic may have records of its own.
    Written,
    /// An operator has failed over to the topic.
    Promoted,
}

/// The source of a topic that is a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OriginView {
    /// The command that claimed the topic last.
    pub kind: CopyKind,
    /// Who may write to the topic.
    pub state: CopyState,
    /// The id of the source cluster.
    pub source_cluster_id: Uuid,
    /// The id of the source topic.
    pub source_topic_id: Uuid,
    /// By partition, the source's leader epochs around the end of the copy.
    pub epochs: BTreeMap<u32, Vec<EpochStart>>,
}

/// A topic in an [`Inventory`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InventoryTopic {
    /// The name of the topic.
    pub name: String,
    /// The id of the topic.
    pub id: Uuid,
    /// The number of replicas of each partition.
    pub replication_factor: u32,
    /// The settings that are set on the topic; null without `DescribeConfigs`.
    pub config: Option<BTreeMap<String, String>>,
    /// The source of the topic, if it is a copy.
    pub origin: Option<OriginView>,
    /// The offsets of each partition; null for a partition without a leader.
    pub partitions: Vec<Option<PartitionEnds>>,
}

/// All topics that the caller may describe, in one response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Inventory {
    /// The id of the cluster.
    pub cluster_id: Uuid,
    /// The feature level of the cluster.
    pub feature_level: u32,
    /// The number of brokers.
    pub brokers: u32,
    /// The name of the caller; null if the cluster has no access control.
    pub user: Option<String>,
    /// The operations on the cluster that the caller is denied, out of `alter` and `alter-configs`.
    pub denied: Vec<String>,
    /// The number of topics that the caller may not describe; null without `Describe` on the
    /// cluster.
    pub hidden_topics: Option<u64>,
    /// The number of queues that the caller may not describe; null without `Describe` on the
    /// cluster.
    pub hidden_queues: Option<u64>,
    /// The topics, by name.
    pub topics: Vec<InventoryTopic>,
    /// The names of those topics whose replication factor is 1 only because the cluster was too
    /// small.
    #[serde(default)]
    pub unchosen_factors: Vec<String>,
}

/// The shape of a topic that a claim creates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CopyShape {
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas of each partition.
    pub replication_factor: u32,
    /// The settings. The cluster's `new-topic-settings` do not apply.
    pub config: BTreeMap<String, String>,
}

/// The topic that a claim is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ClaimTarget {
    /// A topic that does not exist yet.
    Create(CopyShape),
    /// The topic with this id, unless it was promoted.
    Existing(Uuid),
    /// The topic with this id, even if it was promoted.
    Adopt(Uuid),
}

/// A request to record a topic's source and to become its only writer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Claim {
    /// A random id that the caller uses for all its claims and heartbeats.
    pub session: Uuid,
    /// The time without a heartbeat after which other writers are admitted: 1,000 to 60,000.
    pub session_timeout_ms: u32,
    /// The command that writes the copy.
    pub kind: CopyKind,
    /// The id of the source cluster.
    pub source_cluster_id: Uuid,
    /// The id of the source topic.
    pub source_topic_id: Uuid,
    /// By partition, the source's leader epochs around the end of the copy.
    #[serde(default)]
    pub epochs: BTreeMap<u32, Vec<EpochStart>>,
    /// The topic to claim.
    pub target: ClaimTarget,
    /// Further operations on the topic that the caller will need, such as `delete`. The claim is
    /// refused without them.
    #[serde(default)]
    pub requires: Vec<String>,
    /// Checks the request and changes nothing.
    #[serde(default)]
    pub validate_only: bool,
}

/// A request to record newer leader epochs of a copy's source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct EpochsUpdate {
    /// The session that has claimed the topic.
    pub session: Uuid,
    /// The epochs by partition. Other partitions keep theirs.
    pub epochs: BTreeMap<u32, Vec<EpochStart>>,
}

/// A topic that lags, has missed records or has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TopicReport {
    /// The name of the topic.
    pub topic: String,
    /// The records that the source has and the copy lacks.
    pub lag_records: u64,
    /// The time since the copy last had everything that the source had.
    pub lag_ms: u64,
    /// The offsets that the source removed before this session could copy them.
    pub missed_records: u64,
    /// The reason why the topic is not being copied.
    pub error: Option<String>,
}

/// The progress of a mirror, sent with each heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MirrorReport {
    /// The lag of the claimed topics that `topics` does not list.
    pub lag_ms: u64,
    /// The time since group offsets were last in sync.
    pub offsets_lag_ms: u64,
    /// A failure that affects all topics.
    pub error: Option<String>,
    /// The topics that are not in sync.
    pub topics: Vec<TopicReport>,
}

/// The heartbeat of a copy session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct CopyHeartbeat {
    /// The progress, if the session is a mirror.
    pub report: Option<MirrorReport>,
}

/// The status of a mirrored topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MirrorView {
    /// The name of the topic.
    pub topic: String,
    /// `mirroring`, `failing`, `stopped`, `written` or `promoted`.
    pub state: String,
    /// The id of the source cluster; null if the topic is not a copy.
    pub source_cluster_id: Option<Uuid>,
    /// The number of records that the copy lacked when the source last responded; null if unknown.
    pub lag_records: Option<u64>,
    /// The time since the copy last had everything that the source had; null if unknown.
    pub lag_seconds: Option<f64>,
    /// The time since group offsets were last in sync; null if unknown.
    pub offsets_lag_seconds: Option<f64>,
    /// The offsets that the source removed before the mirror could copy them, since the mirror
    /// started.
    pub missed_records: u64,
    /// The reason why the topic is not being copied.
    pub error: Option<String>,
}

/// A committed offset of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GroupOffset {
    /// The name of the group.
    pub group: String,
    /// The id of the topic.
    pub topic_id: Uuid,
    /// The number of the partition.
    pub partition: u32,
    /// The next offset to read.
    pub offset: u64,
    /// The metadata of the commit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}

/// The committed offsets of the groups of one coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OffsetsPage {
    /// The offsets whose group and topic the caller may describe.
    pub offsets: Vec<GroupOffset>,
    /// The number of groups with offsets that the caller may not describe; null without `Describe`
    /// on the cluster.
    pub hidden_groups: Option<u64>,
    /// The number of pages.
    pub pages: u32,
}

/// A request to commit offsets of many groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct OffsetsImport {
    /// The offsets, at most 1,000.
    pub offsets: Vec<GroupOffset>,
    /// How to treat the offsets that the groups have already committed.
    #[serde(default)]
    pub mode: ImportMode,
}

/// How an [`OffsetsImport`] treats the offsets that groups have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ImportMode {
    /// A group keeps an offset that is larger than the imported one.
    #[default]
    Forward,
    /// The imported offsets replace those of the group.
    Replace,
    /// Only the names of the groups and the permissions on them are checked.
    Validate,
}

/// A group whose offsets were not imported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RefusedGroup {
    /// The name of the group.
    pub group: String,
    /// The code that a commit of this group alone would have returned.
    pub error_code: u32,
    /// The reason.
    pub message: String,
}

/// The response to an [`OffsetsImport`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OffsetsImported {
    /// The groups whose offsets were not stored.
    pub refused: Vec<RefusedGroup>,
}

/// The stored form of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TokenCredential {
    /// The name of the token.
    pub name: String,
    /// The SHA-256 of the token, in Base64.
    pub sha256: String,
    /// The last second in which the token is valid, since the Unix epoch.
    #[serde(default)]
    pub expires: Option<i64>,
}

/// A user with the stored forms of its password and tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct UserCredentials {
    /// Whether the user is an administrator.
    pub admin: bool,
    /// The roles of the user.
    pub roles: Vec<String>,
    /// The SCRAM verifiers in the form of RFC 5803:
    /// `MECHANISM$ITERATIONS:SALT$STOREDKEY:SERVERKEY`.
    pub verifiers: Vec<String>,
    /// The tokens of the user.
    pub tokens: Vec<TokenCredential>,
}
