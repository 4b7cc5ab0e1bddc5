//! The runtime for simulated clusters: one thread, simulated time, and machines whose disk and
//! network faults are determined by a seed.
//!
//! ```text
//!   campaign ── one process per seed; shrink: minimizes the faults of a failure; report, timeline:
//!               the results; symptoms: the failures that each planted bug causes
//!   runner ──── runs one seed on one thread
//!     └── a simulation: the Raft groups (`tests/raft`), or whole servers (`tests/cluster`)
//!           ├── machine ── a disk, and the store of the process that currently runs on it
//!           ├── wires ──── the network; propagation: the data in flight on a long link
//!           ├── breakage ─ network and disk faults, and their repairs
//!           ├── schedule ─ when and on which node faults are injected, and when they are repaired
//!           ├── fault_table, coverage ─ fault weights, and the cluster states in which faults occurred
//!           └── trace ──── a hash of all events
//! ```
//!
//! The same seed produces the same sequence of events, because `entropy` replaces the operating
//! system's random numbers and clocks. That works only on Linux, so a simulation is skipped on
//! other systems.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::exit,
    reason = "it is part of tests, which fail by panicking"
)]

mod breakage;
mod campaign;
mod coverage;
mod fault_table;
mod machine;
mod options;
mod process;
mod propagation;
mod report;
mod runner;
mod schedule;
mod shrink;
mod symptoms;
mod timeline;
mod trace;
mod wires;

pub use breakage::{InfraFault, RepairAction, links_of};
pub use coverage::Coverage;
pub use entropy::set_wall_clock_offset;
pub use fault_table::draw_weighted;
pub use machine::{CYCLE_MS_MAX, DiskCopy, Machine, ProcessResources, StoreSizes, Termination};
pub use options::{Format, Options};
pub use propagation::{DisturbedMessages, Propagation};
pub use runner::{Run, Simulation, Summary};
pub use schedule::{Repair, Schedule, ScheduledEvent, ScheduledFault};
pub use trace::Trace;
pub use wires::{PEER_PORT, SimEndpoint, SimNetwork, address_of};
