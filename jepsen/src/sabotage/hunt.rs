//! Repeats a trial with new seeds until its bug is detected or the time limit is reached.

use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::trial::{LOAD_SECONDS, Symptom, Trial, VARIABLE};
use crate::check::{Summary, Verdict, check};
use crate::cluster::TIER_LOCATION;
use crate::environment::Kind;
use crate::fault;
use crate::history::Reader;
use crate::index::Index;
use crate::run::{Schedule, Settings, UNATTENDED, run, run_unattended};
use crate::workload::Workload;

/// The number of clients per run.
const CLIENTS: u32 = 8;
/// The maximum number of operations that the clients start per second.
const RATE: u32 = 250;

/// The settings shared by all trials.
#[derive(Clone, Debug)]
pub struct TrialSetup {
    /// The kind of environment.
    pub environment: Kind,
    /// The faults that the environment supports.
    pub possible: Vec<fault::Kind>,
    /// The server binary, built with the planted bugs.
    pub binary: PathBuf,
    /// This crate's binary, which runs the janitor.
    pub janitor: PathBuf,
    /// The directory for histories and logs.
    pub dir: PathBuf,
    /// The storage engine.
    pub engine: String,
    /// The first seed, which is incremented for each further run.
    pub seed: u64,
}

/// A search for one planted bug, or a control run.
#[derive(Clone, Copy, Debug)]
pub enum BugSearch<'a> {
    /// A search for the bug of a trial.
    Bug(&'a Trial),
    /// A control run: all faults from the trials of a workload, with no bug enabled.
    Control(Workload, &'a [&'a Trial]),
}

/// The result of a search for a bug, or of a control run.
#[derive(Clone, Debug, serde::Serialize)]
pub struct SearchResult {
    /// The name of the bug or of the control run.
    pub name: String,
    /// Whether the result is as expected: the bug showed an expected symptom, or the control run
    /// was valid.
    pub good: bool,
    /// The distinct faults that were scheduled.
    pub faults: Vec<&'static str>,
    /// The distinct symptoms of the last run, with a bug's expected symptoms first.
    pub signs: Vec<String>,
    /// A description of the first symptom, or the reason why there is none.
    pub words: String,
    /// The number of runs executed.
    pub runs: u32,
    /// The total time of all runs in seconds, including cluster setup and the final reads.
    pub seconds: f64,
    /// The seed of the last run.
    pub seed: u64,
}

/// The checker's result for one run.
struct RunFindings {
    verdict: Verdict,
    symptoms: Vec<(Symptom, String)>,
    reasons: Vec<String>,
}

impl BugSearch<'_> {
    /// Returns the name of the bug or of the control run.
    pub fn name(&self) -> String {
        match self {
            Self::Bug(trial) => trial.bug.to_owned(),
            Self::Control(workload, _) => format!("control ({workload})"),
        }
    }

    fn unattended_failure(&self) -> Option<&'static str> {
        match self {
            Self::Bug(trial) => trial.unattended_failure(),
            Self::Control(..) => None,
        }
    }

    fn schedule(&self, seed: u64) -> Schedule {
        match self {
            Self::Bug(trial) => trial.schedule(seed),
            Self::Control(workload, trials) => Trial::control(*workload, trials, seed),
        }
    }

    /// Executes runs until the result is as expected or `time` has elapsed. A run in progress is
    /// completed.
    pub fn search(&self, setup: &TrialSetup, time: Duration) -> SearchResult {
        let started = Instant::now();
        let kinds = self.schedule(0).kinds();
        let mut last = SearchResult {
            name: self.name(),
            good: false,
            faults: kinds.iter().map(|kind| kind.name()).collect(),
            signs: Vec::new(),
            words: String::new(),
            runs: 0,
            seconds: 0.0,
            seed: setup.seed,
        };
        last.faults.extend(self.unattended_failure().map(|_| UNATTENDED));
        if let Some(unsupported) = kinds.iter().find(|kind| !setup.possible.contains(kind)) {
            last.words = format!("{unsupported} is not supported in this environment");
            return last;
        }
        loop {
            last.runs += 1;
            let findings = self.run(setup, last.seed);
            last.seconds = started.elapsed().as_secs_f64();
            self.record(findings, &mut last);
            // A control run is never retried: a correct server must pass the first time.
            let is_over = started.elapsed() >= time || matches!(self, Self::Control(..));
            if last.good || is_over {
                return last;
            }
            last.seed = last.seed.wrapping_add(1);
        }
    }

    fn record(&self, findings: io::Result<RunFindings>, last: &mut SearchResult) {
        let findings = match findings {
            Ok(findings) => findings,
            Err(error) => {
                last.words = format!("the harness failed: {error}");
                return;
            }
        };
        let mut symptoms = findings.symptoms;
        last.good = match self {
            Self::Bug(trial) => {
                symptoms.sort_by_key(|(symptom, _)| !trial.signs.contains(symptom));
                symptoms.first().is_some_and(|(symptom, _)| trial.signs.contains(symptom))
            }
            Self::Control(..) => symptoms.is_empty() && findings.verdict == Verdict::Valid,
        };
        last.signs = symptoms.iter().map(|(symptom, _)| symptom.to_string()).collect();
        last.words = match symptoms.into_iter().next() {
            Some((_, description)) => description,
            None => format!("{}: {}", findings.verdict, findings.reasons.join("; ")),
        };
    }

    fn run(&self, setup: &TrialSetup, seed: u64) -> io::Result<RunFindings> {
        let no_flags: &[&str] = &[];
        let (workload, partitions, flags, mut variables, load) = match self {
            Self::Bug(trial) => {
                let planted = (VARIABLE.to_owned(), trial.bug.to_owned());
                // A trial tests the checker, so the nodes must not hide a wrong replica from it.
                let uncompared = ("OTTLA_SCRUB_EVERY_MS".to_owned(), "0".to_owned());
                (
                    trial.workload,
                    trial.partitions,
                    trial.flags,
                    vec![planted, uncompared],
                    trial.load,
                )
            }
            Self::Control(workload, trials) => {
                // Use the longest load of the trials, because a shorter run could end while a
                // client stalls on purpose, and prove nothing.
                let loads = trials.iter().filter(|it| it.workload == *workload).map(|it| it.load);
                (*workload, 4, no_flags, Vec::new(), loads.max().unwrap_or(LOAD_SECONDS))
            }
        };
        let schedule = self.schedule(seed);
        if schedule.kinds().contains(&fault::Kind::BucketOutage) {
            variables.push((TIER_LOCATION.to_owned(), setup.dir.display().to_string()));
        }
        let dir_name = format!("{}-{seed}", self.name().replace([' ', '(', ')'], ""));
        let expected = self.unattended_failure();
        let execute = if expected.is_some() { run_unattended } else { run };
        let outcome = execute(&Settings {
            is_closed: schedule.kinds().contains(&fault::Kind::Trespass),
            seed,
            time: Duration::from_secs(load),
            workload,
            nodes: 3,
            environment: setup.environment,
            engine: setup.engine.clone(),
            binary: setup.binary.clone(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            variables,
            janitor: setup.janitor.clone(),
            dir: setup.dir.join(dir_name),
            partitions,
            clients: CLIENTS,
            rate: RATE,
            required: schedule.kinds(),
            schedule,
        })?;
        let mut summary = check_history(&outcome.history)?;
        let is_symptom = |reason: &String| expected.is_none_or(|part| reason.contains(part));
        let (lasting, unrelated): (Vec<_>, Vec<_>) =
            outcome.lasting.into_iter().partition(is_symptom);
        summary.reasons.extend(unrelated);
        let failures = lasting.into_iter().map(|reason| (Symptom::DoesNotHeal, reason));
        let anomalies = summary.anomalies.keys().map(|name| {
            let first = summary.shown.iter().find(|anomaly| anomaly.name == *name);
            let description = first.map_or_else(String::new, |anomaly| anomaly.what.clone());
            (Symptom::Anomaly(*name), description)
        });
        let symptoms = anomalies.chain(failures.take(1)).collect();
        Ok(RunFindings { verdict: summary.verdict, symptoms, reasons: summary.reasons })
    }
}

fn check_history(history: &Path) -> io::Result<Summary> {
    let reader = Reader::open(BufReader::new(File::open(history)?)).map_err(io::Error::other)?;
    Ok(check(&Index::read(reader).map_err(io::Error::other)?))
}
