//! Floor 0: durable logs, and the small state beside them. Synchronous; knows no openraft, no tokio,
//! no HTTP.
//!
//! ```text
//!   Store ── one per node: opens everything, owns the commit thread
//!     ├── Log ── one per Raft group: positions, offsets, tail cache, segments' catalogue
//!     ├── commit ── one thread: drain → write → one barrier → votes → every callback
//!     ├── engine ── where frames live: `segment` (files) or `sled`
//!     ├── State ── sled: votes, committed, purge points, checkpoints, catalogue, identity
//!     ├── space ── how full the disk is, and what is kept in reserve
//!     └── disk ── the seam to the file system; a seeded faulty one for tests
//!   durations ── how long things took, in buckets
//!   codec ── the one place that speaks bincode
//!   sabotage ── planted bugs, in builds that prove the harness
//! ```

mod backing;
mod clock;
pub mod codec;
mod commit;
mod counters;
mod database;
mod directory;
pub mod disk;
mod durations;
pub mod engine;
mod entry;
pub mod fault;
mod flush;
#[cfg(fuzzing)]
pub mod fuzzing;
mod ids;
mod log;
mod memory;
mod roll;
pub mod sabotage;
mod space;
mod state;
mod store;

pub use clock::Clock;
pub use counters::Counters;
pub use durations::{DURATION_BOUNDS_US, DurationCounts, Durations};
pub use entry::{Entry, EntryKind, Header, Marker, StoredEntry};
pub use fault::Fault;
pub use flush::FlushPolicy;
pub use ids::{GroupId, Index, Offset, Position, Term};
pub use log::{Done, Log, LogState, SealedEnd};
pub use memory::MemoryPart;
pub use protocol::batch;
pub use roll::Roll;
pub use space::{DiskSpace, DiskState, SpaceOptions};
pub use state::{Change, State, Table};
pub use store::{CommitCycles, EngineKind, Store, StoreOptions};
