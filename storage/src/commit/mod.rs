//! Commits the operations of all logs. No single thread sees every byte: a pool of threads runs the
//! tasks that [the queue](crate::log::Queue) forms, and in a simulation the caller runs them.
//!
//! ```text
//!   write   executes operations, in order per log; a roll, truncation or purge syncs by itself
//!           then completes them, unless one of them needs a barrier
//!   sync    one barrier over the writes that ended before it began
//!           then the votes, with one state flush, so a vote is never durable before its log
//!           then completes the operations of those writes, in order
//! ```
//!
//! Invariants: each callback is called exactly once, in the order of its log, and never reports
//! success for a write that the disk rejected. An error fails the log permanently. A failed `fsync`
//! is never retried, because the retry would report success for pages that the first call lost.

mod committer;
mod delay;
mod stepped;
mod sync;
mod threads;
mod write;

pub use stepped::CommitStep;
pub(crate) use stepped::ManualCommitDriver;
pub(crate) use threads::CommitThreads;
