//! The storage layer: durable logs and the small state that accompanies them. This is the lowest
//! layer. It is synchronous and does not depend on openraft, tokio or HTTP.
//!
//! ```text
//!   Store ── one per node: opens everything, owns the commit threads
//!     ├── Log ── one per Raft group: positions, offsets, tail cache, segment catalogue
//!     ├── commit ── a pool of threads: write → barrier → votes → callbacks, in order per log
//!     ├── engine ── stores the frames: `segment` (files) or `sled`
//!     ├── State ── sled and a second copy: votes, purge points, checkpoints, catalogue, identity
//!     ├── finding ── damage in the files that all logs share
//!     ├── salvage ── reads what is left of a damaged log
//!     ├── shrink ── rewrites a state store that is mostly empty
//!     ├── space ── tracks free disk space and keeps a reserve
//!     └── disk ── the file system abstraction, with a seeded faulty disk for tests
//!   damage ── finds the holes of a log, and fills them
//!   private ── creates files that other users cannot read
//!   progress ── evidence that the disk still completes its work
//!   waiting ── keeps the threads of an async runtime from waiting for the disk
//!   pack ── entries that hold the remaining records of a compacted prefix
//!   durations ── histograms of durations
//!   codec ── the only module that uses bincode
//!   sabotage ── a re-export of the `planted` crate: bugs for builds that verify the test harness
//! ```

mod bit_flip;
mod clock;
pub mod codec;
mod commit;
mod counters;
pub mod damage;
mod database;
mod directory;
pub mod disk;
mod durations;
pub mod engine;
mod entry;
pub mod fault;
mod finding;
mod flush;
#[cfg(fuzzing)]
pub mod fuzzing;
mod hole;
mod ids;
mod log;
mod memory;
mod numbers;
pub mod pack;
pub mod private;
mod progress;
mod restart;
mod roll;
mod salvage;
mod seal;
mod shrink;
mod sled_file;
mod space;
mod state;
mod store;
mod tables;
mod waiting;

pub use clock::Clock;
pub use commit::CommitStep;
pub use counters::Counters;
pub use durations::{DURATION_BOUNDS_US, DurationCounts, Durations};
pub use engine::batches::{BATCH_OVERHEAD_BYTES, CACHED_READ_BYTES_MAX, ExactPart, ReadPlan};
pub use entry::{Entry, EntryKind, Header, Marker, StoredEntry};
pub use fault::Fault;
pub use finding::Finding;
pub use flush::FlushPolicy;
pub use ids::{GroupId, Index, Offset, Position, Term};
pub use log::Remains;
pub use log::{CompletionCallback, Log, LogState, SealedEnd};
pub use log::{Note, surplus_checkpoints};
pub use memory::MemoryPart;
pub use memory::StoreMemory;
pub use planted::{self as sabotage, planted};
pub use progress::CommitProgress;
pub use protocol::batch;
pub use roll::Roll;
pub use salvage::Salvage;
pub use space::{DiskSpace, DiskState, SpaceOptions};
pub use state::{Change, State, Table};
pub use store::{CommitCycles, EngineKind, Store, StoreOptions};
pub use waiting::{set_disk_wait_hook, wait_for_disk};
