//! Executes the fault schedule, then repeats each kind of fault that had no effect until it has
//! one.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rand::rngs::ChaCha8Rng;
use tokio::time::{Instant, sleep_until};

use super::Settings;
use super::progress::print_progress;
use super::schedule::PlannedFault;
use crate::fault::{FaultContext, FaultInjection, InjectionError, Kind, describe_counter};
use crate::timeouts::ScaledDeadline;
use crate::workload::seeded_rng;

/// How long to wait for faults that are still active at the end of the schedule. Each also has its
/// own timeouts.
const DRAIN_TIMEOUT: Duration = Duration::from_mins(5);
/// How long to repeat a fault that finds no target or has no effect, before the run continues
/// without it.
const EFFECT_TIMEOUT: Duration = Duration::from_mins(3);
/// The random number stream for repeated faults, derived from the run's seed.
const REPEATED_STREAM: u64 = 3_000_000;

/// The executor of a run's faults.
pub(super) struct FaultExecutor<'a> {
    settings: &'a Settings,
    context: Arc<FaultContext>,
    /// The id of the most recent fault.
    last_id: u64,
    /// The kinds of fault that have had a measurable effect.
    effective: BTreeSet<Kind>,
    /// The kinds of fault that cannot be injected in this run.
    impossible: BTreeSet<Kind>,
    /// The ways in which the cluster failed to recover.
    failures: Vec<String>,
}

/// The outcome of one fault injection.
pub(crate) struct InjectionOutcome {
    kind: Kind,
    /// Whether the fault had a measurable effect.
    pub(crate) outcome: Result<bool, InjectionError>,
}

impl<'a> FaultExecutor<'a> {
    pub(super) fn new(settings: &'a Settings, context: Arc<FaultContext>) -> Self {
        Self {
            settings,
            context,
            last_id: 0,
            effective: BTreeSet::new(),
            impossible: BTreeSet::new(),
            failures: Vec::new(),
        }
    }

    /// Injects all faults and waits for the run's minimum duration. If the cluster fails to
    /// recover, returns early with the reasons.
    pub(super) async fn run(mut self) -> io::Result<Vec<String>> {
        let started = Instant::now();
        self.follow_schedule(started).await?;
        self.repeat_ineffective().await?;
        if self.failures.is_empty() {
            sleep_until(started + self.settings.time).await;
        }
        Ok(self.failures)
    }

    async fn follow_schedule(&mut self, started: Instant) -> io::Result<()> {
        // Poll the faults on this task instead of spawning them, so that they are cancelled with
        // the run.
        let mut running = FuturesUnordered::new();
        let settings = self.settings;
        for planned in &settings.schedule.strikes {
            let due = sleep_until(started + Duration::from_millis(planned.at_ms));
            tokio::pin!(due);
            loop {
                tokio::select! {
                    () = &mut due => break,
                    Some(outcome) = running.next() => self.record(outcome)?,
                }
            }
            running.push(Box::pin(inject(planned.kind, self.next_injection(planned))));
            if settings.schedule.one_by_one
                && let Some(outcome) = running.next().await
            {
                self.record(outcome)?;
            }
            if !self.failures.is_empty() {
                break;
            }
        }
        let mut deadline = ScaledDeadline::after(DRAIN_TIMEOUT);
        while let Some(Some(outcome)) = deadline.within(running.next()).await {
            self.record(outcome)?;
        }
        Ok(())
    }

    /// Repeats the faults that had no effect. Overlapping faults may find no target, or hit one
    /// that is idle at the time.
    async fn repeat_ineffective(&mut self) -> io::Result<()> {
        let mut rng: ChaCha8Rng = seeded_rng(self.settings.seed, REPEATED_STREAM);
        let settings = self.settings;
        let kinds: BTreeSet<Kind> = settings
            .schedule
            .kinds()
            .into_iter()
            .chain(settings.required.iter().copied())
            .collect();
        for kind in kinds {
            let mut deadline = ScaledDeadline::after(EFFECT_TIMEOUT);
            while self.failures.is_empty() && self.needs_repeat(kind) && !deadline.is_expired() {
                let mut retry = PlannedFault::random(Duration::ZERO, kind, &mut rng);
                let scheduled =
                    settings.schedule.strikes.iter().find(|planned| planned.kind == kind);
                retry.hold_ms = scheduled.map_or(retry.hold_ms, |planned| planned.hold_ms);
                let outcome = inject(kind, self.next_injection(&retry)).await;
                self.record(outcome)?;
            }
        }
        Ok(())
    }

    fn needs_repeat(&self, kind: Kind) -> bool {
        !self.effective.contains(&kind) && !self.impossible.contains(&kind)
    }

    fn next_injection(&mut self, planned: &PlannedFault) -> FaultInjection {
        self.last_id += 1;
        let context = Arc::clone(&self.context);
        let hold = Duration::from_millis(planned.hold_ms);
        FaultInjection::new(context, self.last_id, planned.kind, hold, seeded_rng(planned.seed, 0))
    }

    fn record(&mut self, injection: InjectionOutcome) -> io::Result<()> {
        match injection.outcome {
            Ok(true) => {
                self.effective.insert(injection.kind);
            }
            Ok(false) | Err(InjectionError::Skipped(_)) => {}
            Err(InjectionError::Impossible(_)) => {
                self.impossible.insert(injection.kind);
            }
            Err(InjectionError::Harness(error)) => return Err(error),
            Err(InjectionError::Lasting(reason)) => self.failures.push(reason),
        }
        Ok(())
    }
}

/// Injects one fault, records and prints its outcome, and returns whether it had a measurable
/// effect.
pub(crate) async fn inject(kind: Kind, mut fault: FaultInjection) -> InjectionOutcome {
    let recorder = Arc::clone(fault.recorder());
    let started = Instant::now();
    let outcome = kind.inject(&mut fault).await;
    fault.record_end(&outcome);
    let seconds = started.elapsed().as_secs_f32();
    match &outcome {
        Ok(effect) => {
            let amounts: Vec<String> = effect
                .amounts()
                .iter()
                .map(|(name, amount)| describe_counter(name, *amount))
                .collect();
            print_progress(
                &recorder,
                format_args!("{kind} ({seconds:.1} s): {}", amounts.join(", ")),
            );
        }
        Err(InjectionError::Skipped(reason) | InjectionError::Impossible(reason)) => {
            print_progress(&recorder, format_args!("{kind}: skipped: {reason}"));
        }
        Err(other) => print_progress(&recorder, format_args!("{kind} ({seconds:.1} s): {other}")),
    }
    InjectionOutcome { kind, outcome: outcome.map(|effect| effect.is_nonzero()) }
}
