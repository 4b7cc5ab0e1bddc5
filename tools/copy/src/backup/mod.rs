//! Stores the records of a cluster in a directory or a bucket, and restores them with their
//! offsets.
//!
//! ```text
//!   snapshot      the manifest of one backup
//!   checksum      detects damage to a manifest
//!   prefix        finds backups under a percent-encoded prefix
//!   create        plans and runs a backup
//!   writer        writes the files of one partition
//!   merge         joins the short files of frequent backups
//!   prune         removes old backups
//!   reader        reads the files of one partition
//!   tier_catalog  reads the manifests in a tier location
//!   tier_source   presents the topics in a tier location as a backup
//!   tier_moments  the moment to which a restore from a tier location goes back
//!   verify        lists and checks backups
//!   ends          where a restore ends each partition
//!   earlier       the moment to which a restore goes back
//!   safe_offsets  the group offsets that are not ahead of the restored output
//!   diverged      the groups and queues that a restore must not move unasked
//!   lost_schemas  the schemas that restored records lack
//!   restore       plans and runs a restore
//!   restore_guards its decisions about what would be missing
//! ```
//!
//! Record files are immutable, and their names include a checksum of their content. A snapshot is
//! marked complete only after all its files are written, so an interrupted command leaves the
//! earlier backups intact.

mod checksum;
mod create;
mod diverged;
mod earlier;
mod ends;
mod gap;
mod holes;
mod lost_schemas;
mod merge;
mod prefix;
mod prune;
mod queues;
mod reader;
mod restore;
mod restore_guards;
mod revoked;
mod safe_offsets;
mod snapshot;
mod tier_catalog;
mod tier_merge;
mod tier_moments;
mod tier_source;
mod trimmed;
mod verify;
mod writer;

pub use create::{BackupOptions, BackupSummary, create};
pub use ends::StoredEnd;
pub use gap::Gap;
pub use prefix::locate;
pub use restore::{RestoreDryRun, RestoreOptions, RestoreOutcome, RestoreSummary, restore};
pub use verify::{BackupListEntry, TieredTopicEntry, VerifySummary, list, verify};
