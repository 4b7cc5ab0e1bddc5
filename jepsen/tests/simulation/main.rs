//! Whole servers in one thread, by simulated time, all from one seed: their brokers, their metadata, the coordinators of
//! consumer groups, HTTP and Kafka's protocol, on disks and a network that fail as the seed says. The clients are those of the
//! harness, and so is the judgement of what they saw.
//!
//! ```text
//!   cluster ── nodes that run or do not, faults and repairs; what has to hold once everything is mended
//!     ├── member ── a node: the server on a machine
//!     ├── operation ── lost disks, brokers that come and go, upgrades
//!     ├── drill ─── promises that histories do not show
//!     ├── outside ─ how clients and attackers reach the nodes
//!     ├── sasl ──── clients that log in with a password
//!     ├── membership ── what holds of the members of groups at any time
//!     ├── round ─── a topic, clients, faults, and the history that is judged
//!     └── the crate `simulation` ── machines, network, time; a process for each seed
//! ```
//!
//! `cargo test -p jepsen --test simulation -- --help` says how to run it; `docs/faults.md` says what it covers.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::large_futures,
    missing_docs,
    unreachable_pub,
    reason = "a test fails by panicking"
)]

mod cluster;
mod copies;
mod faults;
mod member;
mod membership;
mod outside;
mod round;
mod sasl;

use cluster::Cluster;
use faults::State;
use futures::FutureExt;
use raft::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use round::Round;
use simulation::{Run, Simulation, Summary};
use std::process::ExitCode;
use std::sync::Arc;

fn main() -> ExitCode {
    let simulation = Simulation {
        package: "jepsen",
        minutes: 5,
        repeated: (1, 1),
        states: &State::NAMES,
        simulate: |run| simulate(run).boxed_local(),
    };
    simulation.main()
}

async fn simulate(run: Run) -> Summary {
    let (seed, time, trace) = (run.seed, run.time, Arc::clone(&run.trace));
    jepsen::patience::simulate_time();
    let mut chance = StdRng::seed_from_u64(seed);
    let nodes: Vec<NodeId> = (1..=[3, 3, 4, 5][chance.random_range(0..4)]).map(NodeId).collect();
    let mut cluster = Cluster::new(chance.random(), nodes, &run);
    cluster.start_all().await;
    cluster.settle().await;
    let mut totals = round::Totals::default();
    while trace.seconds() < time.as_secs_f64() {
        Round::draw(&mut chance, totals.rounds).play(&mut cluster, &mut totals).await;
    }
    Summary { nodes: cluster.nodes().len(), figures: totals.figures(), coverage: cluster.coverage }
}
