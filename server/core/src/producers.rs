//! The per-partition state of idempotent producers, which ensures that a retried batch is not
//! appended twice.
//!
//! ```text
//!   id        ── producer ids: allocated, named, or one-shot for an Idempotency-Key
//!   stamp     ── the content and the partition count of a request with such a key
//!   table     ── the bounded, replicated state derived from committed batches
//!   archived  ── the batches that are remembered after they have left the table
//!   sequencer ── the table plus this leader's uncommitted proposals; decides which batch is
//!                proposed next
//! ```
//!
//! The rules follow Kafka (`ProducerAppendInfo`, KIP-98, KIP-360), extended with one-shot
//! producers. Sequence numbers count records, from 0, and wrap from `i32::MAX` to 0.

mod apply_limits;
mod archived;
mod id;
mod sequencer;
mod stamp;
mod table;

pub use apply_limits::RETAINED_BATCHES;
pub use archived::ArchivedBatch;
pub use id::{KEY_BYTES_MAX, NAME_BYTES_MAX, ProducerId};
pub use sequencer::{
    ArchiveWork, Claim, ClaimResult, EarlierAttempt, GapWait, ProducerChange, ProducerStateManager,
};
pub use stamp::{IdempotencyClaim, Stamp};
pub use table::{
    ProducerCheckpoint, ProducerMemoryUsage, ProducerSummary, SequenceRejection, Table,
};
