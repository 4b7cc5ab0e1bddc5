//! Deterministic simulation of whole clusters on one thread with simulated time. It runs this
//! workspace's Raft groups, logs and transport on disks and a network whose faults are determined
//! by a seed. The same seed produces the same run.
//!
//! ```text
//!   cluster ── faults and repairs; finally repairs everything and compares all replicas
//!     ├── clients ─ ledger ── proposal outcomes, and the value read at each offset
//!     ├── member ── a node: the process on a machine
//!     └── the crate `simulation` ── machines, network, time; a process for each seed
//! ```
//!
//! For usage, run `cargo test --workspace --test raft -- --help`. See
//! `docs/internals/simulation.md` for coverage.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::exit,
    missing_docs,
    unreachable_pub,
    reason = "a test fails by panicking"
)]

mod clients;
mod cluster;
mod faults;
mod ledger;
mod member;
mod placement;

use clients::{ClientContext, OperationCounts};
use cluster::Cluster;
use faults::State;
use futures::FutureExt;
use ledger::ClientHistory;
use member::Environment;
use raft::{NodeId, Role};
use raft_testkit::invariants::History;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use simulation::{Run, Schedule, SimNetwork, Simulation, Summary};
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::task::TaskTracker;

fn main() -> ExitCode {
    let simulation = Simulation {
        package: "raft",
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
    let mut rng = StdRng::seed_from_u64(seed);
    // With more nodes than voters replicas can move.
    let (count, voters) = [(3, 3), (3, 3), (4, 3), (5, 3), (5, 5)][rng.random_range(0..5)];
    let is_spread_drill = std::env::var("SIM_DRILL").is_ok_and(|drill| drill == "spread");
    let (count, voters, group_count) =
        if is_spread_drill { (3, 3, 30) } else { (count, voters, rng.random_range(1..=4)) };
    let nodes: Vec<NodeId> = (1..=count).map(NodeId).collect();
    let groups = cluster::groups(&nodes, group_count, voters);
    let env = Environment {
        wires: SimNetwork::new(rng.random(), &nodes, Arc::clone(&trace)),
        trace: Arc::clone(&trace),
        history: History::default(),
        tasks: TaskTracker::new(),
        engine: run.engine,
        nodes,
    };
    let context = Arc::new(ClientContext {
        nodes: Mutex::default(),
        ledgers: groups
            .iter()
            .map(|group| (group.id(), Mutex::new(ClientHistory::default())))
            .collect(),
        trims: rng.random_range(0..3) > 0,
        counts: Mutex::default(),
        trace: Arc::clone(&trace),
    });
    let schedule = Schedule::new(&run, &env.nodes);
    let mut cluster =
        Cluster::new(rng.random(), groups, Arc::clone(&context), env.clone(), schedule);
    cluster.start_all().await;
    if is_spread_drill {
        cluster.check_leader_spread().await;
    } else {
        let mut round = 0;
        while trace.seconds() < time.as_secs_f64() {
            round += 1;
            cluster.run_round(round, Duration::from_secs(rng.random_range(10..60))).await;
        }
        cluster.check_idle().await;
        cluster.check_prompt_commits().await;
    }
    let is_leader = |role: &Role| matches!(role, Role::Leading { .. });
    let leaders = env.history.roles().iter().filter(|(.., role)| is_leader(role)).count();
    let OperationCounts { appended, refused: rejected, unknown, read, linearized, trimmed } =
        *context.counts.lock().unwrap();
    Summary {
        nodes: env.nodes.len(),
        figures: vec![
            ("appended", appended),
            ("refused", rejected),
            ("unknown", unknown),
            ("reads", read),
            ("linearized", linearized),
            ("trims", trimmed),
            ("leaders", leaders.try_into().unwrap()),
            ("pipelined", cluster.pipeline_total(|counters| counters.pipelined_appends)),
            ("full-windows", cluster.pipeline_total(|counters| counters.full_windows)),
            ("reordered", cluster.pipeline_total(|counters| counters.reordered_appends)),
            ("late-messages", env.wires.disturbed_messages().late),
            ("lost-messages", env.wires.disturbed_messages().lost),
        ],
        coverage: cluster.coverage,
    }
}
