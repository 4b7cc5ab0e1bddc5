//! The commit thread, of which each node has one. It is the only writer of all logs. In a
//! simulation, the caller runs its cycles instead (see `stepped`).
//!
//! Each cycle drains the queue and performs these steps for all groups together:
//!
//! ```text
//!   writes, in order per log                (rolls and truncations in between are synced separately)
//!   purge points, one state flush, removals (before any later write to the same logs)
//!   callbacks of logs that need no barrier
//!   one barrier over every segment that needs it
//!   votes, one state flush                  (so a vote is never durable before its log)
//!   all other callbacks, in queue order
//!   a short pause, if there are many small writes and no core is idle (`delay`)
//! ```
//!
//! Invariants: each callback is called exactly once, and never reports success for a write that the
//! disk rejected. An error fails the log permanently. A failed `fsync` is never retried, because
//! the retry would report success for pages that the first call lost.

mod cycle;
mod delay;
mod pending_writes;
mod stepped;
mod thread;

pub(crate) use stepped::ManualCommitDriver;
pub(crate) use thread::CommitThread;
