//! The phases of a run: wait for traffic, inject faults, heal, let the program catch up, stop it,
//! and judge.

use super::args::ChaosArgs;
use super::final_state::FinalState;
use super::history::{FaultKind, History};
use super::outage::Outage;
use super::program::Program;
use super::proxy::NODES;
use super::recorder::Recorder;
use super::schedule::{self, Step};
use super::verdict::{self, Ending, Verdict, mistakes};
use super::workload;
use cli::exit::Exit;
use cli::failure::Failure;
use client::Client;
use commands::demo::{Action, TemporaryCluster};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time without faults before the program is stopped, unless it is still retrying.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// How long the proxies may take to notice that the connections of a dead program are closed.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The part of the recovery from each outage that counts toward `--for`.
const USUAL_HEAL_TIME: Duration = Duration::from_secs(2);
/// How long the cluster may take to become healthy after an outage, even on a slow machine.
const HEAL_TIMEOUT: Duration = Duration::from_mins(3);

/// A run whose program has been started.
pub(super) struct Run<'a> {
    pub(super) args: &'a ChaosArgs,
    pub(super) seed: u64,
    pub(super) cluster: &'a mut TemporaryCluster,
    /// A client that bypasses the proxies.
    pub(super) client: &'a Client,
    pub(super) recorder: &'a Arc<Recorder>,
    pub(super) program: &'a mut Program,
}

/// The reason why a phase ended early.
enum Interrupt {
    /// The program has exited, or has filled the history.
    Program,
    /// A node has crashed, or the cluster does not recover.
    Cluster(Failure),
    /// The test cannot control the program or a node.
    Test(Failure),
}

impl Run<'_> {
    pub(super) async fn execute(mut self) -> Result<(History, Verdict), Failure> {
        let mut feeds = JoinSet::new();
        for topic in &self.args.feeds {
            feeds.spawn(workload::feed(
                self.client.clone(),
                topic.name.clone(),
                Arc::clone(self.recorder),
            ));
        }
        let mut result = self.inject_faults().await;
        self.recorder.disarm();
        let feed_failure = feeds.try_join_next().and_then(Result::ok);
        feeds.shutdown().await;
        if result.is_ok() {
            result = self.wait_for_retries().await;
        }
        let ending = self.stop_program().await?;
        if matches!(result, Ok(()) | Err(Interrupt::Program)) {
            result = heal(self.cluster, self.client, self.recorder).await;
        }
        if let Err(Interrupt::Test(failure)) = result {
            return Err(failure);
        }

        let history = self.recorder.take_history();
        let mut verdict = Verdict::default();
        if let Err(Interrupt::Cluster(failure)) = result {
            verdict.report(mistakes::CLUSTER_FAILED, 1, failure.message, None);
        } else if history.is_truncated {
            verdict.unchecked.push(verdict::too_much_traffic());
        } else {
            match FinalState::read(&history, self.client).await {
                Ok(state) => {
                    verdict = verdict::judge(&history, &state, ending, self.args.stall_after);
                    verdict::note_missing_faults(&history, &self.args.fault_kinds(), &mut verdict);
                    verdict::excuse_overload(&history, self.args.outage, &mut verdict);
                }
                Err(failure) => {
                    verdict.unchecked.push(format!("The final read failed: {}", failure.message));
                }
            }
        }
        verdict.unchecked.extend(feed_failure.map(|failure| failure.message));
        Ok((history, verdict))
    }

    async fn inject_faults(&mut self) -> Result<(), Interrupt> {
        let Self { args, recorder, .. } = *self;
        let first_request = timeout(args.start_within, until(|| recorder.usage().has_started));
        if while_running(self.program, recorder, first_request).await?.is_err() {
            return Ok(());
        }
        let mut deadline = Instant::now() + args.duration;
        let mut restart_time = Duration::ZERO;
        for step in schedule::steps(self.seed, &args.fault_kinds()) {
            let pause = sleep_until(deadline.min(Instant::now() + step.pause));
            while_running(self.program, recorder, pause).await?;
            if Instant::now() >= deadline {
                break;
            }
            if step.kind.is_message_loss() {
                recorder.arm(step.kind);
            } else if step.kind == FaultKind::KillProgram {
                // Extend the deadline by each restart, so that slow starts leave time for other
                // faults. Cap the total, so that they cannot multiply the run's duration.
                if restart_time < args.duration {
                    let killed = Instant::now();
                    self.restart_program().await?;
                    restart_time += killed.elapsed();
                    deadline += killed.elapsed();
                }
            } else {
                // Extend the deadline if healing takes unusually long, so that a slow machine
                // injects the same faults as a fast one.
                let expected_end = Instant::now() + args.outage + USUAL_HEAL_TIME;
                Box::pin(self.inject_outage(step)).await?;
                deadline += expected_end.elapsed();
            }
        }
        Ok(())
    }

    async fn inject_outage(&mut self, step: Step) -> Result<(), Interrupt> {
        let Self { args, recorder, client, .. } = *self;
        if let Some(crash) = self.cluster.unexpected_exit() {
            return Err(Interrupt::Cluster(crash));
        }
        // The program's exit must not cancel this, because a node that has been killed but not yet
        // collected looks like one that has crashed.
        let outage =
            Outage::begin(step, self.cluster, client, recorder).await.map_err(Interrupt::Test)?;
        while_running(self.program, recorder, outage.last(args.outage, recorder)).await?;
        while_running(self.program, recorder, heal(self.cluster, client, recorder)).await?
    }

    /// Kills the program and starts it again. The fault lasts until the program writes or reads,
    /// so that its startup does not count as a stall.
    async fn restart_program(&mut self) -> Result<(), Interrupt> {
        let recorder = self.recorder;
        recorder.add_fault(
            FaultKind::KillProgram,
            None,
            "killed and restarted the program; the faults continue when it writes or reads".into(),
        );
        self.program.kill().await.map_err(Interrupt::Test)?;
        self.wait_for_disconnect().await;
        recorder.expect_restart();
        self.program.restart().map_err(Interrupt::Test)?;
        let first_request = timeout(self.args.start_within, until(|| recorder.usage().has_started));
        while_running(self.program, recorder, first_request).await?.ok();
        recorder.end_faults();
        Ok(())
    }

    /// Gives the program the time to retry its failed requests against the healthy cluster.
    async fn wait_for_retries(&mut self) -> Result<(), Interrupt> {
        let recorder = self.recorder;
        let stall_after = self.args.stall_after;
        let retries = async {
            sleep(QUIET_TIME).await;
            timeout(stall_after, until(|| !recorder.has_open_failures())).await.ok();
        };
        while_running(self.program, recorder, retries).await
    }

    async fn stop_program(&mut self) -> Result<Ending, Failure> {
        let at = self.recorder.now();
        let was_stopped = self.program.is_running()?;
        self.program.terminate();
        let code = timeout(self.args.stop_within, self.program.wait()).await.ok().transpose()?;
        self.program.kill().await?;
        self.wait_for_disconnect().await;
        Ok(Ending { at, code, was_stopped })
    }

    /// Waits until the requests of the dead program are recorded. Another client, such as an open
    /// console, may keep requests in flight.
    async fn wait_for_disconnect(&self) {
        timeout(DISCONNECT_TIMEOUT, until(|| self.recorder.is_idle())).await.ok();
    }
}

/// Ends any outage, and waits until the cluster is healthy.
async fn heal(
    cluster: &mut TemporaryCluster,
    client: &Client,
    recorder: &Recorder,
) -> Result<(), Interrupt> {
    // Healing would restart a node that has crashed, and so hide the crash.
    if let Some(crash) = cluster.unexpected_exit() {
        return Err(Interrupt::Cluster(crash));
    }
    for node in NODES {
        cluster.apply(node, Action::Heal).await.map_err(Interrupt::Test)?;
    }
    recorder.dead_node.send_replace(None);
    let health = timeout(HEAL_TIMEOUT, cluster.wait_until_healthy(client)).await;
    let health = health.unwrap_or_else(|_elapsed| {
        let message = format!("not healthy {} s after a fault", HEAL_TIMEOUT.as_secs());
        Err(Failure::new(Exit::Unhealthy, message))
    });
    if let Some(failure) = cluster.unexpected_exit().or(health.err()) {
        return Err(Interrupt::Cluster(failure));
    }
    recorder.end_faults();
    Ok(())
}

/// Awaits `work` unless the program ends the run first.
async fn while_running<T>(
    program: &mut Program,
    recorder: &Recorder,
    work: impl Future<Output = T>,
) -> Result<T, Interrupt> {
    tokio::select! {
        result = work => Ok(result),
        exit = program.wait() => Err(exit.map_or_else(Interrupt::Test, |_code| Interrupt::Program)),
        () = until(|| recorder.is_full()) => Err(Interrupt::Program),
    }
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}
