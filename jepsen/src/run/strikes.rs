//! Carries out the schedule, and repeats the kinds of harm that did nothing until they did.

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
use crate::fault::{FaultContext, Kind, Strike, Trouble};
use crate::patience::Patience;
use crate::workload::dice;

/// How long strikes that go on at the end may take: each is bounded by itself.
const STRIKES_PATIENCE: Duration = Duration::from_mins(5);
/// How long a kind of harm may find no target, or do nothing measurable, before the run goes on without it.
const EFFECT_PATIENCE: Duration = Duration::from_mins(3);
/// The stream of the run's seed that repeated strikes draw from.
const REPEATED_STREAM: u64 = 3_000_000;

/// The harm of a run.
pub(super) struct Strikes<'a> {
    settings: &'a Settings,
    arena: Arc<FaultContext>,
    /// The number of the last strike.
    number: u64,
    /// Kinds that measurably did something.
    effective: BTreeSet<Kind>,
    /// Kinds that cannot be done in this run.
    impossible: BTreeSet<Kind>,
    /// What did not heal.
    lasting: Vec<String>,
}

/// How a strike ended.
pub(crate) struct Ended {
    kind: Kind,
    /// Whether the fault had a measurable effect.
    pub(crate) outcome: Result<bool, Trouble>,
}

impl<'a> Strikes<'a> {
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

    /// Does everything; returns no sooner than the time of the run is over, unless something did not heal, which
    /// is what it returns.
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
        // On this task, not on tasks of their own: they end when the run does.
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

    /// Of strikes that overlap some find no target, and some hit what has nothing to do just then.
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

    fn note(&mut self, ended: Ended) -> io::Result<()> {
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

/// One strike; whether it measurably did something.
pub(crate) async fn strike(kind: Kind, mut stage: Strike) -> Ended {
    let recorder = Arc::clone(stage.recorder());
    let began = Instant::now();
    let outcome = kind.strike(&mut stage).await;
    stage.ends(&outcome);
    let took = began.elapsed().as_secs_f32();
    match &outcome {
        Ok(effect) => {
            let amounts: Vec<String> =
                effect.amounts().iter().map(|(name, amount)| format!("{amount} {name}")).collect();
            say(&recorder, format_args!("{kind} ({took:.1} s): {}", amounts.join(", ")));
        }
        Err(Trouble::Skipped(why) | Trouble::Impossible(why)) => {
            say(&recorder, format_args!("{kind}: skipped: {why}"));
        }
        Err(other) => say(&recorder, format_args!("{kind} ({took:.1} s): {other}")),
    }
    Ended { kind, outcome: outcome.map(|effect| effect.is_any()) }
}
