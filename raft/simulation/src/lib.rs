//! What simulated clusters run on: one thread, simulated time, and machines whose disks and links fail as a seed says.
//!
//! ```text
//!   campaign ── a process for each seed; shrink: the few faults that a failure needs; report, timeline: what came of it
//!   runner ──── one seed, in one thread
//!     └── a simulation: the Raft groups (`raft/tests/simulation`), or whole servers (`jepsen/tests/simulation`)
//!           ├── machine ── a disk, and the store of the process that runs on it for a while
//!           ├── wires ──── the network
//!           ├── breakage ─ what happens to links and disks, and how it is mended
//!           ├── schedule ─ when faults come, whom they strike, and when what they broke is mended
//!           ├── fault_table, coverage ─ which faults come how often, and which states they met
//!           └── trace ──── every event, hashed
//! ```
//!
//! The same seed gives the same run, event by event: `entropy` stands in for the random numbers and the time of the operating
//! system.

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
mod report;
mod runner;
mod schedule;
mod shrink;
mod timeline;
mod trace;
mod wires;

pub use breakage::{Breakage, Mending, links_of};
pub use coverage::Coverage;
pub use entropy::set_time_of_day;
pub use fault_table::draw_weighted;
pub use machine::{CYCLE_MS_MAX, End, Life, Machine, StoreSizes};
pub use options::{Format, Options};
pub use runner::{Run, Simulation, Summary};
pub use schedule::{Due, Repair, Schedule, Strike};
pub use trace::Trace;
pub use wires::{PEER_PORT, Place, Wires, address_of};
