//! Deterministic simulation of complete servers, on one thread and in simulated time.
//!
//! It covers brokers, metadata, group coordinators, HTTP and the Kafka protocol. One seed
//! determines all disk and network faults. The clients and the history checker are those of the
//! fault injection harness.
//!
//! ```text
//!   cluster ── runs the nodes, injects and repairs faults, checks recovery
//!     ├── member ── a node: the server on a machine
//!     ├── operation ── lost disks, brokers that join and leave, upgrades
//!     ├── drill ─── guarantees that histories cannot show
//!     ├── placement ── the rack spread, and a repair that does not fit
//!     ├── stalls ── a leader whose disk stalls
//!     ├── transaction_drill ── rare interleavings of transactions
//!     ├── queue_drill ── failures while a record of a queue is in a particular state
//!     ├── schedules ── the delay of a scheduled job under a new leader
//!     ├── late_calls ── changes of offsets that a stalled link delivers late
//!     ├── tiering ─ faults of the bucket, evictions and sweeps
//!     ├── tier_drill ── failures between the upload of a record and its download
//!     ├── crossings ── every rewrite of a log with every way of catching up
//!     ├── comparison ── compares the replicas
//!     ├── disasters ── a clone on the same bucket, and the loss of all disks
//!     ├── bucket ── the object store of tiered storage
//!     ├── history ─ checks what the clients saw
//!     ├── outside ─ how clients and attackers reach the nodes
//!     ├── sasl ──── clients that authenticate with a password
//!     ├── membership ── invariants of Raft group membership
//!     ├── round ─── a topic, clients, faults, and the history that is checked
//!     └── the crate `simulation` ── machines, network, time; a process for each seed
//!   corruption ── the corruption matrix, operations after damage, and power cuts
//! ```
//!
//! See `cargo test --workspace --test cluster -- --help` for usage, and
//! `docs/internals/simulation.md` for coverage.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::large_futures,
    missing_docs,
    unreachable_pub,
    reason = "a test fails by panicking"
)]

mod bucket;
mod cluster;
mod copies;
mod corruption;
mod faults;
mod history;
#[path = "../../../../tests/it/corruption/matrix/mod.rs"]
mod matrix;
mod member;
mod membership;
mod outside;
mod round;
mod sasl;
#[path = "../../../../tests/it/combined/crossings/scenario.rs"]
mod scenario;

use cluster::{
    Cluster, Drill, QueueDrill, TierDrill, TransactionDrill, is_tiered, runs_late_calls,
    runs_schedules,
};
use faults::State;
use futures::FutureExt;
use raft::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use round::Round;
use simulation::{Run, Simulation, Summary};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

fn main() -> ExitCode {
    if std::env::args().any(|argument| argument == corruption::FLAG) {
        return corruption::main();
    }
    let simulation = Simulation {
        package: "cluster",
        minutes: 5,
        repeated: (1, 1),
        states: &State::NAMES,
        simulate: |run| simulate(run).boxed_local(),
    };
    simulation.main()
}

async fn simulate(run: Run) -> Summary {
    let seed = run.seed;
    let time = run.time;
    let trace = Arc::clone(&run.trace);
    jepsen::timeouts::simulate_time();
    if let Ok(parts) = std::env::var(member::CORRUPTION_VARIABLE) {
        return corruption::simulate(run, &parts).await;
    }
    if let Ok(operation) = std::env::var(member::AFTERMATH_VARIABLE) {
        return corruption::aftermath::simulate(run, &operation).await;
    }
    if let Ok(mode) = std::env::var(member::POWER_CUT_VARIABLE) {
        return corruption::power_cuts::simulate(run, &mode).await;
    }
    if member::runs_crossings() {
        return simulate_crossings(run).await;
    }
    let mut rng = StdRng::seed_from_u64(seed);
    let nodes: Vec<NodeId> = (1..=[3, 3, 4, 5][rng.random_range(0..4)]).map(NodeId).collect();
    let mut cluster = Cluster::new(rng.random(), nodes, &run);
    cluster.start_all().await;
    cluster.settle().await;
    let mut totals = round::Totals::default();
    let drills = TransactionDrill::selected();
    let general_drills = Drill::selected();
    let queue_drills = QueueDrill::selected();
    let tier_drills = TierDrill::selected();
    while trace.seconds() < time.as_secs_f64() {
        if runs_late_calls() {
            cluster.late_call_drill(totals.rounds).await;
            totals.rounds += 1;
        } else if runs_schedules() {
            cluster.schedule_drill(totals.rounds).await;
            totals.rounds += 1;
        } else if !general_drills.is_empty() {
            for drill in &general_drills {
                cluster.drill(*drill, totals.rounds).await;
                totals.rounds += 1;
            }
            // Advance the clock, because a drill that does not apply to this cluster takes no time.
            tokio::time::sleep(Duration::from_secs(1)).await;
        } else if drills.is_empty() && queue_drills.is_empty() && tier_drills.is_empty() {
            Round::random(&mut rng, totals.rounds).run(&mut cluster, &mut totals).await;
        }
        for drill in &drills {
            cluster.transaction_drill(*drill, totals.rounds).await;
            totals.rounds += 1;
        }
        for drill in &queue_drills {
            cluster.queue_drill(*drill, totals.rounds).await;
            totals.rounds += 1;
        }
        for drill in &tier_drills {
            cluster.tier_drill(*drill, totals.rounds).await;
            totals.rounds += 1;
        }
    }
    let mut figures = totals.figures();
    if is_tiered() {
        figures.extend(cluster.finish_tiering().await);
    }
    Summary { nodes: cluster.nodes().len(), figures, coverage: cluster.coverage }
}

async fn simulate_crossings(run: Run) -> Summary {
    let mut cluster = Cluster::new(run.seed, scenario::NODES.map(NodeId).into(), &run);
    cluster.start_all().await;
    cluster.settle().await;
    let pairs = scenario::run(&mut cluster).await as u64;
    cluster.compare_replicas().await;
    Summary {
        nodes: cluster.nodes().len(),
        figures: vec![("pairs", pairs)],
        coverage: cluster.coverage,
    }
}
