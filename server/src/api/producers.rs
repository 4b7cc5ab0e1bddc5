//! The per-partition state of idempotent producers, which ensures that a retried batch is not
//! appended twice.

pub use server_core::producers::{
    Claim, ClaimResult, GapWait, KEY_BYTES_MAX, NAME_BYTES_MAX, ProducerChange, ProducerCheckpoint,
    ProducerId, ProducerMemoryUsage, ProducerStateManager, ProducerSummary, RETAINED_BATCHES,
    SequenceRejection, Table,
};
