//! Log compaction, which keeps the latest record of each key.

pub use server_core::compaction::{
    Compact, CompactionLag, CompactionPolicy, CompactionResult, Compactions, Goal, KEYS_BYTES_MAX,
    KEYS_MAX, LatestKeys, Pass,
};
