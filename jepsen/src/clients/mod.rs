//! Runs real Kafka clients with their default settings against a cluster under faults.
//!
//! The other workloads use the harness's own client, which treats every error as an outcome to
//! record. Real clients decide by the error code whether to retry or to give up, so only they show
//! whether a stall is fatal to an application.
//!
//! Faults come one at a time, and the clients catch up after each. No outage therefore lasts as
//! long as a delivery timeout, and a run is valid only if no send fails at all.

mod checker;
mod event;
mod plan;
mod program;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use plan::schedule;
pub use program::ClientProgram;

use crate::cluster::Cluster;
use crate::environment::Environment;
use crate::fault::{Budget, FaultContext, FaultInjection, InjectionError};
use crate::recorder::Recorder;
use crate::run::{Settings, header, in_environment, inject, print_progress, server_under_test};
use crate::timeouts::ScaledDeadline;
use crate::workload::seeded_rng;
use checker::Tally;
use program::RunningClient;

/// The time limit for the cluster to form.
const STARTUP_TIMEOUT: Duration = Duration::from_mins(1);
/// The time limit for the clients to catch up after a fault. It covers a request timeout and a
/// session timeout.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(100);
/// How often a fault is injected before the run reports that it had no effect.
const ATTEMPTS_MAX: u64 = 5;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// A line for each producer and consumer group, and for each kind of recoverable error that a
    /// client reported.
    pub summary: Vec<String>,
    /// The violations. The run is valid if there are none.
    pub violations: Vec<String>,
    /// The faults that had no measurable effect, so that the run proves nothing about them.
    pub ineffective: Vec<String>,
}

/// Runs `programs` under the faults of `settings.schedule`, and returns after everything has been
/// cleaned up.
pub fn run(settings: &Settings, programs: &[ClientProgram]) -> io::Result<Report> {
    in_environment(settings, async |environment| {
        tokio::select! {
            report = run_in(environment, settings, programs) => report,
            _ = tokio::signal::ctrl_c() => Err(io::ErrorKind::Interrupted.into()),
        }
    })
}

async fn run_in(
    mut environment: Environment,
    settings: &Settings,
    programs: &[ClientProgram],
) -> io::Result<Report> {
    let _proxies = environment.start_proxies()?;
    let cluster = Arc::new(Cluster::prepare(&mut environment, server_under_test(settings))?);
    cluster.bootstrap(STARTUP_TIMEOUT).await?;
    let header = header(settings, &environment, &cluster);
    let recorder = Arc::new(Recorder::begin(&settings.dir.join("faults.ndjson"), &header)?);

    let tally = Arc::new(Mutex::new(Tally::new(programs.len())));
    let start = |program| RunningClient::start(program, &cluster, &settings.dir, &tally);
    let mut clients = programs.iter().map(start).collect::<io::Result<Vec<_>>>()?;
    let context = Arc::new(FaultContext {
        budget: Budget::new(cluster.minority()),
        cluster,
        recorder: Arc::clone(&recorder),
        dir: settings.dir.clone(),
    });

    let mut ineffective = Vec::new();
    let mut is_valid = catch_up(&tally, "the start").await;
    let mut faults: VecDeque<_> = settings.schedule.strikes.iter().map(|it| (it, 1)).collect();
    for id in 1.. {
        let Some((planned, attempt)) = faults.pop_front().filter(|_| is_valid) else { break };
        let hold = Duration::from_millis(planned.hold_ms);
        let name = format!("fault {id} ({}, {} ms)", planned.kind, planned.hold_ms);
        let rng = seeded_rng(planned.seed, attempt);
        let fault = FaultInjection::new(Arc::clone(&context), id, planned.kind, hold, rng);
        match inject(planned.kind, fault).await.outcome {
            Ok(true) => {}
            Ok(false) | Err(InjectionError::Skipped(_)) if attempt < ATTEMPTS_MAX => {
                faults.push_back((planned, attempt + 1));
            }
            Ok(false) | Err(InjectionError::Skipped(_) | InjectionError::Impossible(_)) => {
                ineffective.push(name.clone());
            }
            Err(InjectionError::Lasting(reason)) => tally.lock().add_violation(reason),
            Err(InjectionError::Harness(error)) => return Err(error),
        }
        let healed = Instant::now();
        is_valid = catch_up(&tally, &name).await;
        let seconds = healed.elapsed().as_secs_f32();
        print_progress(
            &recorder,
            format_args!("waited {seconds:.1} s for the clients after {name}"),
        );
    }
    if is_valid {
        for client in &mut clients {
            client.stop_producing().await?;
        }
        wait_until(&tally, "the end", Tally::check_drained).await;
    }
    for client in clients {
        client.close().await?;
    }
    recorder.finish()?;
    let mut tally = tally.lock();
    for failure in context.cluster.logs.failed_checks()? {
        tally.add_violation(failure);
    }
    Ok(Report { summary: tally.summary(), violations: tally.violations(), ineffective })
}

/// Waits until every record sent so far is acknowledged and every consumer has read a later one.
/// Returns whether the run is still valid.
async fn catch_up(tally: &Mutex<Tally>, after: &str) -> bool {
    let mark = tally.lock().snapshot();
    wait_until(tally, after, |tally| tally.check_caught_up(&mark)).await
}

/// Waits until `check` passes or a client fails, and records a timeout as a violation. Returns
/// whether the run is still valid.
async fn wait_until(
    tally: &Mutex<Tally>,
    after: &str,
    check: impl Fn(&Tally) -> Result<(), String>,
) -> bool {
    let mut deadline = ScaledDeadline::after(CATCH_UP_TIMEOUT);
    let wait = deadline.until(async || {
        let tally = tally.lock();
        if tally.is_valid() { check(&tally) } else { Ok(()) }
    });
    if let Err(reason) = wait.await {
        tally.lock().add_violation(format!("after {after}: {reason}"));
    }
    tally.lock().is_valid()
}
