//! Campaigns of many runs, each in its own process: running a batch of seeds, shrinking a failure,
//! and detecting planted bugs.

use crate::coverage::Coverage;
use crate::options::{Format, Options, Task};
use crate::process::{run_in_subprocess, run_seeds};
use crate::report::{Case, Report, Verdict};
use crate::runner::Simulation;
use crate::shrink::shrink;
use crate::symptoms::{is_symptom, symptoms_of};
use rand::RngExt;
use serde_json::json;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Instant;
use storage::sabotage::{Bug, VARIABLE};

/// The number of times a planted bug is detected to compute the median simulated time to detection.
const DETECTIONS: usize = 3;
/// The variable that ends the search for a planted bug at its first detection.
const FIRST_DETECTION: &str = "SIM_FIRST_DETECTION";
/// The number of seeds tried per planted bug, unless `--runs` is given.
const SEEDS_PER_BUG: u64 = 30;

impl Simulation {
    /// Runs the task selected by the test binary's command-line arguments.
    pub fn main(&self) -> ExitCode {
        let options = match Options::parse(std::env::args().skip(1)) {
            Ok(options) => options,
            Err(message) => {
                eprintln!("{message}");
                return ExitCode::from(2);
            }
        };
        let case = Case {
            // Keep a random seed short enough to type.
            seed: options.seed.unwrap_or_else(|| rand::rng().random_range(0..1_000_000_000)),
            minutes: options.minutes.unwrap_or(self.minutes),
            engine: options.engine.clone(),
            only_faults: options.faults.clone(),
            planted: std::env::var(VARIABLE).ok(),
        };
        let format = options.format;
        let succeeded = match (&options.task, options.seed, options.runs) {
            (Task::List, ..) => {
                println!("simulation: test");
                true
            }
            _ if !options.is_selected() => true,
            _ if !entropy::IS_SUPPORTED => {
                println!("test simulation ... ignored, the simulator runs only on Linux");
                true
            }
            (Task::Hunt(bugs), _, runs) => {
                let runs = runs.unwrap_or(SEEDS_PER_BUG);
                let mut controls = Controls::default();
                let is_detected =
                    |bug: &&Bug| detect_bug(**bug, &case, runs, &options, &mut controls);
                bugs.iter().filter(is_detected).count() == bugs.len()
            }
            (_, Some(_), None) => return self.run(case, &options),
            (_, None, None) if options.minutes.is_none() => self.check_determinism(&case, format),
            (_, _, runs) => match self.run_batch(&case, runs.unwrap_or(1), &options) {
                Some(failed) => {
                    shrink_failure(failed).print(self.package, format);
                    false
                }
                None => true,
            },
        };
        if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// Runs one seed twice and checks that both runs pass and are identical. This is the default
    /// under `cargo test`.
    fn check_determinism(&self, case: &Case, format: Format) -> bool {
        let (seed, minutes) = self.repeated;
        let [first, second] =
            [(); 2].map(|()| run_in_subprocess(Case { seed, minutes, ..case.clone() }));
        first.print(self.package, format);
        second.print(self.package, format);
        if first != second {
            eprintln!("seed {seed} produced two different histories");
        }
        first == second && first.failure().is_none()
    }

    /// Runs seeds until one fails and returns its report. If all pass, prints how often each fault
    /// occurred in each cluster state.
    fn run_batch(&self, first: &Case, runs: u64, options: &Options) -> Option<Report> {
        let format = options.format;
        let mut coverage = Coverage::default();
        let mut seconds = 0;
        let started = Instant::now();
        for report in run_seeds(first.clone(), runs, options.jobs) {
            report.print(self.package, format);
            let Verdict::Passed { faults, .. } = &report.verdict else { return Some(report) };
            coverage.add(faults);
            seconds += report.seconds;
        }
        if format == Format::Text {
            coverage.print(self.states);
        }
        eprintln!("{seconds} simulated seconds in {:.1?}", started.elapsed());
        None
    }
}

/// Returns the run with the fewest faults found that still fails the same check.
fn shrink_failure(failed: Report) -> Report {
    let Some((check, faults)) = failed.failure() else { return failed };
    let count = faults.len();
    let mut smallest = failed.clone();
    let minutes = failed.case.minutes.min(failed.seconds.div_ceil(60) + 1);
    let remaining = shrink(faults, |faults| {
        eprintln!("shrinking: a run with {} of {count} faults", faults.len());
        let only_faults = Some(faults.to_vec());
        let report = run_in_subprocess(Case { minutes, only_faults, ..failed.case.clone() });
        let (_, injected) = report.failure().filter(|(failed_check, _)| *failed_check == check)?;
        smallest =
            Report { case: Case { only_faults: Some(injected.clone()), ..report.case }, ..report };
        Some(injected)
    });
    eprintln!("the failure reproduces with {} of {count} faults", remaining.len());
    smallest
}

/// Whether each seed passes without a planted bug, by the seed and the minutes of the run.
#[derive(Default)]
struct Controls(BTreeMap<(u64, u64), bool>);

impl Controls {
    /// Repeats a failed run without its bug, to beyond the time of the failure.
    fn passes(&mut self, failed: &Report) -> bool {
        let minutes = failed.case.minutes.min(failed.seconds / 60 + 1);
        *self.0.entry((failed.case.seed, minutes)).or_insert_with(|| {
            run_in_subprocess(Case { minutes, planted: None, ..failed.case.clone() })
                .failure()
                .is_none()
        })
    }
}

/// Runs successive seeds with `bug` planted and prints the simulated time to detection. Returns
/// whether a seed has failed with a symptom of the bug, and passes without the bug.
fn detect_bug(
    bug: Bug,
    first: &Case,
    runs: u64,
    options: &Options,
    controls: &mut Controls,
) -> bool {
    let name = bug.name();
    if symptoms_of(bug).is_empty() {
        eprintln!("{name} has no symptom in jepsen/sim/src/symptoms.rs, so no failure will count");
    }
    let wanted = if std::env::var_os(FIRST_DETECTION).is_some() { 1 } else { DETECTIONS };
    let mut detections = Vec::new();
    let mut seconds = 0;
    let first = Case { planted: Some(name.to_owned()), ..first.clone() };
    for report in run_seeds(first, runs, options.jobs) {
        seconds += report.seconds;
        let Verdict::Failed { why: reason, check, .. } = &report.verdict else { continue };
        let seed = report.case.seed;
        if !is_symptom(bug, reason) {
            let line = reason.lines().next().unwrap_or_default();
            eprintln!("{name}: seed {seed} fails without a symptom of the bug: {line} ({check})");
        } else if controls.passes(&report) {
            detections.push((std::mem::take(&mut seconds), seed, reason.clone()));
        } else {
            eprintln!("{name}: seed {seed} also fails without the bug");
        }
        if detections.len() == wanted {
            break;
        }
    }
    detections.sort();
    let count = detections.len();
    let median = detections.get(detections.len() / 2);
    match (options.format, median) {
        (Format::Json, None) => {
            println!("{}", json!({ "bug": name, "catches": 0, "seconds": seconds }));
        }
        (Format::Json, Some((seconds, seed, reason))) => {
            let row = json!({ "bug": name, "catches": count, "seconds": seconds, "seed": seed, "why": reason });
            println!("{row}");
        }
        (Format::Text, None) => println!("{name:<22} NOT FOUND in {seconds} simulated seconds"),
        (Format::Text, Some((seconds, seed, reason))) => {
            let reason: String =
                reason.lines().next().unwrap_or_default().chars().take(120).collect();
            println!("{name:<22} found {count} times, median {seconds} s; seed {seed}: {reason}");
        }
    }
    median.is_some()
}
