//! What came of a run, for people and as JSON. It depends on the seed alone: no real time stands in it.

use crate::coverage::Coverage;
use crate::options::Format;
use crate::timeline::{self, Moment};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage::EngineKind;

/// The most faults and repairs that are drawn: the last ones.
const DRAWN_MAX: usize = 60;

/// All that decides a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    /// The name of the engine, unless the seed decides.
    pub(crate) engine: Option<String>,
    /// Simulated minutes that it lasts at least.
    pub(crate) minutes: u64,
    /// The names of the faults that happen, if not all do.
    pub(crate) only_faults: Option<Vec<String>>,
    /// The bug that is planted.
    pub(crate) planted: Option<String>,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub(crate) case: Case,
    /// Simulated seconds that it lasted.
    pub(crate) seconds: u64,
    #[serde(flatten)]
    pub(crate) verdict: Verdict,
}

/// Whether everything held.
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
        timeline: Vec<Moment>,
    },
}

impl Case {
    /// Its engine. One seed in four has `sled`, unless it is said.
    pub(crate) fn engine(&self) -> EngineKind {
        let is_sled = self.engine.as_ref().map_or(self.seed % 4 == 3, |name| name == "sled");
        if is_sled { EngineKind::Sled } else { EngineKind::Segment }
    }

    /// The arguments that run it, but for its planted bug.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let faults = self.only_faults.as_ref().map(|only| format!("--faults={}", only.join(",")));
        let always = [format!("--seed={}", self.seed), format!("--minutes={}", self.minutes)];
        let engine = self.engine.as_ref().map(|name| format!("--engine={name}"));
        always.into_iter().chain(engine).chain(faults).collect()
    }

    /// The command that runs it.
    fn command(&self, package: &str) -> String {
        let cargo = self.planted.as_ref().map_or_else(
            || "cargo test".to_owned(),
            |bug| format!("{}={bug} cargo test --features sabotage", storage::sabotage::VARIABLE),
        );
        format!("{cargo} -p {package} --test simulation -- {}", self.arguments().join(" "))
    }
}

impl Report {
    /// The check that failed and the names of the faults before it, if the run failed.
    pub(crate) fn failure(&self) -> Option<(&str, Vec<String>)> {
        let Verdict::Failed { check, timeline, .. } = &self.verdict else { return None };
        Some((check, timeline.iter().filter_map(|moment| moment.fault.clone()).collect()))
    }

    pub(crate) fn print(&self, package: &str, format: Format) {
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
            (Format::Text, Verdict::Failed { why, check, timeline }) => {
                println!("seed {seed} failed after {seconds} simulated seconds: {why} ({check})");
                print!("{}", timeline::draw(&timeline[timeline.len().saturating_sub(DRAWN_MAX)..]));
                println!("again: {}", case.command(package));
            }
        }
    }
}
