//! Executes the fault schedule, then repeats each kind of fault that had no effect until it has one.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rand::rngs::ChaCha8Rng;
use tokio::time::{Instant, sleep_until};

use super::Settings;
use super::progress::say;
use super::schedule::Planned;
use crate::fault::{FaultContext, Kind, Strike, Trouble, describe_counter};
use crate::timeouts::Patience;
use crate::workload::dice;

/// How long to wait for faults that are still active at the end of the schedule. Each also has its own timeouts.
const STRIKES_PATIENCE: Duration = Duration::from_mins(5);
/// How long to repeat a fault that finds no target or has no effect, before the run continues without it.
const EFFECT_PATIENCE: Duration = Duration::from_mins(3);
/// The random number stream for repeated faults, derived from the run's seed.
const REPEATED_STREAM: u64 = 3_000_000;

/// The executor of a run's faults.
pub(super) struct FaultExecutor<'a> {
    settings: &'a Settings,
    arena: Arc<FaultContext>,
    /// The id of the most recent fault.
    number: u64,
    /// The kinds of fault that have had a measurable effect.
    effective: BTreeSet<Kind>,
    /// The kinds of fault that cannot be injected in this run.
    impossible: BTreeSet<Kind>,
    /// The ways in which the cluster failed to recover.
    lasting: Vec<String>,
}

/// The outcome of one fault injection.
pub(crate) struct InjectionOutcome {
    kind: Kind,
    /// Whether the fault had a measurable effect.
    pub(crate) outcome: Result<bool, Trouble>,
}

impl<'a> FaultExecutor<'a> {
    pub(super) fn new(settings: &'a Settings, arena: Arc<FaultContext>) -> Self {
        Self {
            settings,
            arena,
            number: 0,
            effective: BTreeSet::new(),
            impossible: BTreeSet::new(),
            lasting: Vec::new(),
        }
    }

    /// Injects all faults and waits for the run's minimum duration. If the cluster fails to recover, returns early with
    /// the reasons.
    pub(super) async fn carry_out(mut self) -> io::Result<Vec<String>> {
        let began = Instant::now();
        self.follow_schedule(began).await?;
        self.repeat().await?;
        if self.lasting.is_empty() {
            sleep_until(began + self.settings.time).await;
        }
        Ok(self.lasting)
    }

    async fn follow_schedule(&mut self, began: Instant) -> io::Result<()> {
        // Poll the faults on this task instead of spawning them, so that they are cancelled with the run.
        let mut running = FuturesUnordered::new();
        let settings = self.settings;
        for planned in &settings.schedule.strikes {
            let at = sleep_until(began + Duration::from_millis(planned.at_ms));
            tokio::pin!(at);
            loop {
                tokio::select! {
                    () = &mut at => break,
                    Some(ended) = running.next() => self.note(ended)?,
                }
            }
            running.push(Box::pin(strike(planned.kind, self.stage(planned))));
            if settings.schedule.one_by_one
                && let Some(ended) = running.next().await
            {
                self.note(ended)?;
            }
            if !self.lasting.is_empty() {
                break;
            }
        }
        let mut patience = Patience::of(STRIKES_PATIENCE);
        while let Some(Some(ended)) = patience.within(running.next()).await {
            self.note(ended)?;
        }
        Ok(())
    }

    /// Repeats the faults that had no effect. Overlapping faults may find no target, or hit one that is idle at the
    /// time.
    async fn repeat(&mut self) -> io::Result<()> {
        let mut dice: ChaCha8Rng = dice(self.settings.seed, REPEATED_STREAM);
        let settings = self.settings;
        let kinds: BTreeSet<Kind> = settings
            .schedule
            .kinds()
            .into_iter()
            .chain(settings.required.iter().copied())
            .collect();
        for kind in kinds {
            let mut patience = Patience::of(EFFECT_PATIENCE);
            while self.lasting.is_empty() && self.lacks(kind) && !patience.is_over() {
                let mut again = Planned::draw(Duration::ZERO, kind, &mut dice);
                let scheduled = settings.schedule.strikes.iter().find(|one| one.kind == kind);
                again.hold_ms = scheduled.map_or(again.hold_ms, |one| one.hold_ms);
                let ended = strike(kind, self.stage(&again)).await;
                self.note(ended)?;
            }
        }
        Ok(())
    }

    fn lacks(&self, kind: Kind) -> bool {
        !self.effective.contains(&kind) && !self.impossible.contains(&kind)
    }

    fn stage(&mut self, planned: &Planned) -> Strike {
        self.number += 1;
        let (arena, hold) = (Arc::clone(&self.arena), Duration::from_millis(planned.hold_ms));
        Strike::new(arena, self.number, planned.kind, hold, dice(planned.seed, 0))
    }

    fn note(&mut self, ended: InjectionOutcome) -> io::Result<()> {
        match ended.outcome {
            Ok(true) => {
                self.effective.insert(ended.kind);
            }
            Ok(false) | Err(Trouble::Skipped(_)) => {}
            Err(Trouble::Impossible(_)) => {
                self.impossible.insert(ended.kind);
            }
            Err(Trouble::Harness(error)) => return Err(error),
            Err(Trouble::Lasting(why)) => self.lasting.push(why),
        }
        Ok(())
    }
}

/// Injects one fault, records and prints its outcome, and returns whether it had a measurable effect.
pub(crate) async fn strike(kind: Kind, mut stage: Strike) -> InjectionOutcome {
    let recorder = Arc::clone(stage.recorder());
    let began = Instant::now();
    let outcome = kind.strike(&mut stage).await;
    stage.ends(&outcome);
    let took = began.elapsed().as_secs_f32();
    match &outcome {
        Ok(effect) => {
            let amounts: Vec<String> = effect
                .amounts()
                .iter()
                .map(|(name, amount)| describe_counter(name, *amount))
                .collect();
            say(&recorder, format_args!("{kind} ({took:.1} s): {}", amounts.join(", ")));
        }
        Err(Trouble::Skipped(why) | Trouble::Impossible(why)) => {
            say(&recorder, format_args!("{kind}: skipped: {why}"));
        }
        Err(other) => say(&recorder, format_args!("{kind} ({took:.1} s): {other}")),
    }
    InjectionOutcome { kind, outcome: outcome.map(|effect| effect.is_any()) }
}
