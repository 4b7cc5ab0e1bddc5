//! The result of a run, as text or JSON. It depends only on the seed and contains no wall-clock
//! time.

use crate::coverage::Coverage;
use crate::options::Format;
use crate::timeline::{self, TimelineEvent};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage::EngineKind;

/// The maximum number of faults and repairs shown in a timeline; the most recent ones are kept.
const TIMELINE_EVENTS_MAX: usize = 60;

/// The inputs that fully determine a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    /// The name of the storage engine, or `None` to derive it from the seed.
    pub(crate) engine: Option<String>,
    /// The minimum duration of the run, in simulated minutes.
    pub(crate) minutes: u64,
    /// The names of the faults to inject, or `None` for all.
    pub(crate) only_faults: Option<Vec<String>>,
    /// The name of the planted bug, if any.
    pub(crate) planted: Option<String>,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub(crate) case: Case,
    /// The duration of the run, in simulated seconds.
    pub(crate) seconds: u64,
    #[serde(flatten)]
    pub(crate) verdict: Verdict,
}

/// Whether all checks passed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "verdict", rename_all = "lowercase")]
pub(crate) enum Verdict {
    Passed {
        nodes: usize,
        hash: String,
        events: u64,
        figures: BTreeMap<String, u64>,
        faults: Coverage,
    },
    Failed {
        why: String,
        /// The check that failed, by file and line.
        check: String,
        timeline: Vec<TimelineEvent>,
    },
}

impl Case {
    /// Returns the storage engine. Unless one is specified, one seed in four uses `sled`.
    pub(crate) fn engine(&self) -> EngineKind {
        let is_sled = self.engine.as_ref().map_or(self.seed % 4 == 3, |name| name == "sled");
        if is_sled { EngineKind::Sled } else { EngineKind::Segment }
    }

    /// Returns the arguments that reproduce this case, except for the planted bug.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let faults = self.only_faults.as_ref().map(|only| format!("--faults={}", only.join(",")));
        let required = [format!("--seed={}", self.seed), format!("--minutes={}", self.minutes)];
        let engine = self.engine.as_ref().map(|name| format!("--engine={name}"));
        required.into_iter().chain(engine).chain(faults).collect()
    }

    /// Returns the shell command that reproduces this case.
    fn command(&self, target: &str) -> String {
        let cargo = self.planted.as_ref().map_or_else(
            || "cargo test".to_owned(),
            |bug| format!("{}={bug} cargo test --features sabotage", storage::sabotage::VARIABLE),
        );
        format!("{cargo} --workspace --test {target} -- {}", self.arguments().join(" "))
    }
}

impl Report {
    /// Returns the failed check and the names of the faults injected before it, or `None` if the
    /// run passed.
    pub(crate) fn failure(&self) -> Option<(&str, Vec<String>)> {
        let Verdict::Failed { check, timeline, .. } = &self.verdict else { return None };
        Some((check, timeline.iter().filter_map(|event| event.fault.clone()).collect()))
    }

    pub(crate) fn print(&self, target: &str, format: Format) {
        let Self { case: case @ Case { seed, .. }, seconds, verdict } = self;
        match (format, verdict) {
            (Format::Json, _) => println!("{}", serde_json::to_string(self).unwrap()),
            (Format::Text, Verdict::Passed { nodes, hash, events, figures, .. }) => {
                let figures = figures.iter().map(|(name, count)| format!("{name} {count}"));
                let figures = figures.collect::<Vec<_>>().join(", ");
                let engine = case.engine();
                println!(
                    "seed {seed}: {seconds} simulated seconds of {nodes} nodes on {engine}, history {hash} of {events} events; {figures}"
                );
            }
            (Format::Text, Verdict::Failed { why: reason, check, timeline }) => {
                println!(
                    "seed {seed} failed after {seconds} simulated seconds: {reason} ({check})"
                );
                print!(
                    "{}",
                    timeline::render(
                        &timeline[timeline.len().saturating_sub(TIMELINE_EVENTS_MAX)..]
                    )
                );
                println!("to reproduce: {}", case.command(target));
            }
        }
    }
}
