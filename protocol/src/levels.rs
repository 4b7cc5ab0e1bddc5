//! The table of feature levels: the lowest level at which a cluster may use each feature.
//!
//! A feature needs a level if an older node could not read its commands, formats or calls, or would
//! apply an entry differently. A released level never changes, so a new feature takes the next one.

/// The highest feature level that this build supports.
pub const FEATURE_LEVEL: u32 = 8;

/// Transactions, pending group offsets, and reads that stop at the last stable offset.
pub const TRANSACTIONS_LEVEL: u32 = 2;
/// Topic origins, partition histories, and the bulk requests of backups and mirrors.
pub const COPIES_LEVEL: u32 = 2;
/// Reads from followers.
pub const FOLLOWER_READS_LEVEL: u32 = 2;
/// The call that checks whether a broker is up.
pub const PROBE_LEVEL: u32 = 2;
/// The call that asks a leader only for its in-sync replicas.
pub const IN_SYNC_REPORTS_LEVEL: u32 = 2;
/// The time at which a user was deleted, which invalidates the user's earlier certificates.
pub const DELETED_USERS_LEVEL: u32 = 2;
/// Users that Kafka clients create on an unsecured cluster.
pub const UNSECURED_USERS_LEVEL: u32 = 2;
/// Manual replica assignments.
pub const MANUAL_ASSIGNMENT_LEVEL: u32 = 2;
/// The topic settings and values that release 0.2.0 rejects.
pub const EXTENDED_SETTINGS_LEVEL: u32 = 2;
/// Subscriptions whose pattern follows the member's ACLs, or is combined with topic names.
pub const PATTERN_SUBSCRIPTIONS_LEVEL: u32 = 2;
/// The coordinator command `ReplaceClassic`.
pub const REPLACE_CLASSIC_LEVEL: u32 = 2;
/// The expiry of offsets in topics that a group no longer subscribes to.
pub const UNSUBSCRIBED_EXPIRY_LEVEL: u32 = 2;

/// Queues and share groups.
pub const QUEUES_LEVEL: u32 = 3;

/// Scheduled delivery, the causes of dead records, and copies of a queue's whole progress.
pub const QUEUE_EXTENSIONS_LEVEL: u32 = 4;
/// The boundaries of copied transactions.
pub const COPIED_TRANSACTIONS_LEVEL: u32 = 4;
/// Packs in repacked logs.
pub const PACKS_LEVEL: u32 = 4;
/// The calls that count records.
pub const COUNTS_LEVEL: u32 = 4;
/// The call that lists the partitions that an open transaction blocks.
pub const BLOCKERS_LEVEL: u32 = 4;
/// Calls that a third broker relays.
pub const RELAY_LEVEL: u32 = 4;
/// The fencing of commits from a replaced static member.
pub const FENCING_LEVEL: u32 = 4;

/// The built-in schema registry and its topic settings.
pub const REGISTRY_LEVEL: u32 = 5;
/// Tiered storage and its topic settings.
pub const TIERING_LEVEL: u32 = 5;
/// Topics with more than 1,000 partitions.
pub const LARGE_TOPICS_LEVEL: u32 = 5;

/// Coordinators with more than 1,000 groups or 50,000 offsets.
pub const LARGE_COORDINATORS_LEVEL: u32 = 6;
/// Move state that forgets removed brokers, and repairs beyond the size limit of the metadata.
pub const BOUNDED_MOVES_LEVEL: u32 = 6;
/// The generations, manifests and list pages in the tier's location, and recorded deletions.
pub const TIER_MANIFESTS_LEVEL: u32 = 6;
/// The GUIDs that Confluent's registry computes, for the schemas that it has stored.
pub const COMPUTED_GUIDS_LEVEL: u32 = 6;
/// Cancelled and hastened jobs, the order of a key's scheduled jobs, and the calls that list them.
pub const JOB_CONTROL_LEVEL: u32 = 6;

/// The permits that keep a call between brokers from taking effect late.
pub const PERMITS_LEVEL: u32 = 7;
/// The calls that report a broker's free space and the planner's obstacles.
pub const DISK_SIZES_LEVEL: u32 = 7;
/// Idempotency keys that are bound to a user, a content and a partition count.
pub const REQUEST_KEYS_LEVEL: u32 = 7;
/// Topic ids in event ids and responses, which clients send back to any node.
pub const TOPIC_IDS_LEVEL: u32 = 7;
/// The recorded resets of groups, which overrule the event ids of streams.
pub const RESET_MARKS_LEVEL: u32 = 7;
/// The record that `_schemas` was deleted. At this level, all brokers skip the ids of lost schemas.
pub const LOST_SCHEMAS_LEVEL: u32 = 7;
/// The call that reports whether a broker has a stalled disk or lacks CPU time.
pub const CONDITIONS_LEVEL: u32 = 7;
/// The call that reports the topics that fill a low disk.
pub const DISK_TOPICS_LEVEL: u32 = 7;
/// Recorded recoveries of the metadata, recreated coordinators, and the inspection of replicas.
pub const RECOVERY_LEVEL: u32 = 7;
/// The discard of damaged log entries, and reads from a follower for a damaged leader.
pub const LOSSES_LEVEL: u32 = 7;
/// The calls that report which groups and queues have passed a record.
pub const RECORD_CONSUMERS_LEVEL: u32 = 7;
/// The calls that return a broker's stored events and traffic samples.
pub const HISTORY_LEVEL: u32 = 7;
/// Stream tickets, which every node must accept.
pub const TICKETS_LEVEL: u32 = 7;
/// The `cluster_id` parameter in the URL of a redirect.
pub const REDIRECT_CLUSTER_LEVEL: u32 = 7;

/// The topic setting `acks.one.policy`. An older version could neither restore a topic that has it,
/// nor create any topic while it is among the defaults.
pub const ACKS_ONE_LEVEL: u32 = 8;
/// The details that follow an error in the reply to a call between brokers.
pub const ERROR_DETAILS_LEVEL: u32 = 8;
