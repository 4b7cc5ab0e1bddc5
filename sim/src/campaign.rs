//! Campaigns of many runs, each in its own process: running a batch of seeds, shrinking a failure, and detecting
//! planted bugs.

use crate::coverage::Coverage;
use crate::options::{Format, Options, Task};
use crate::process::{in_a_process, seed_after_seed};
use crate::report::{Case, Report, Verdict};
use crate::runner::Simulation;
use crate::shrink::shrink;
use rand::RngExt;
use serde_json::json;
use std::process::ExitCode;
use std::time::Instant;
use storage::sabotage::{Bug, VARIABLE};

/// The number of times a planted bug is detected to compute the median simulated time to detection.
const CATCHES: usize = 3;
/// The number of seeds tried per planted bug, unless `--runs` is given.
const HUNTED_SEEDS: u64 = 30;

impl Simulation {
    /// Runs the task selected by the test binary's command-line arguments.
    pub fn main(&self) -> ExitCode {
        let options = match Options::parse(std::env::args().skip(1)) {
            Ok(options) => options,
            Err(why) => {
                eprintln!("{why}");
                return ExitCode::from(2);
            }
        };
        let case = Case {
            // Short enough to be typed.
            seed: options.seed.unwrap_or_else(|| rand::rng().random_range(0..1_000_000_000)),
            minutes: options.minutes.unwrap_or(self.minutes),
            engine: options.engine.clone(),
            only_faults: options.faults.clone(),
            planted: std::env::var(VARIABLE).ok(),
        };
        let format = options.format;
        let is_well = match (&options.task, options.seed, options.runs) {
            (Task::List, ..) => {
                println!("simulation: test");
                true
            }
            _ if !options.is_wanted() => true,
            (Task::Hunt(bugs), _, runs) => {
                let hunted =
                    |bug: &&Bug| hunt(**bug, &case, runs.unwrap_or(HUNTED_SEEDS), &options);
                bugs.iter().filter(hunted).count() == bugs.len()
            }
            (_, Some(_), None) => return self.run(case, &options),
            (_, None, None) if options.minutes.is_none() => self.twice(&case, format),
            (_, _, runs) => match self.batch(&case, runs.unwrap_or(1), &options) {
                Some(failed) => {
                    shrunk(failed).print(self.package, format);
                    false
                }
                None => true,
            },
        };
        if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// Runs one seed twice and checks that both runs pass and are identical. This is the default under `cargo test`.
    fn twice(&self, case: &Case, format: Format) -> bool {
        let (seed, minutes) = self.repeated;
        let [one, other] = [(); 2].map(|()| in_a_process(Case { seed, minutes, ..case.clone() }));
        one.print(self.package, format);
        other.print(self.package, format);
        if one != other {
            eprintln!("seed {seed} produced two different histories");
        }
        one == other && one.failure().is_none()
    }

    /// Runs seeds until one fails and returns its report. If all pass, prints how often each fault occurred in each
    /// cluster state.
    fn batch(&self, first: &Case, runs: u64, options: &Options) -> Option<Report> {
        let format = options.format;
        let (mut met, mut seconds, began) = (Coverage::default(), 0, Instant::now());
        for report in seed_after_seed(first.clone(), runs, options.jobs) {
            report.print(self.package, format);
            let Verdict::Passed { faults, .. } = &report.verdict else { return Some(report) };
            met.add(faults);
            seconds += report.seconds;
        }
        if format == Format::Text {
            met.print(self.states);
        }
        eprintln!("{seconds} simulated seconds in {:.1?}", began.elapsed());
        None
    }
}

/// Returns the run with the fewest faults found that still fails the same check.
fn shrunk(failed: Report) -> Report {
    let Some((check, faults)) = failed.failure() else { return failed };
    let (count, mut smallest) = (faults.len(), failed.clone());
    let minutes = failed.case.minutes.min(failed.seconds.div_ceil(60) + 1);
    let left = shrink(faults, |faults| {
        eprintln!("shrinking: a run with {} of {count} faults", faults.len());
        let only_faults = Some(faults.to_vec());
        let report = in_a_process(Case { minutes, only_faults, ..failed.case.clone() });
        let (_, came) = report.failure().filter(|(its, _)| *its == check)?;
        smallest =
            Report { case: Case { only_faults: Some(came.clone()), ..report.case }, ..report };
        Some(came)
    });
    eprintln!("the failure reproduces with {} of {count} faults", left.len());
    smallest
}

/// Runs successive seeds with `bug` planted and prints the simulated time to detection. Returns whether the bug was
/// detected.
fn hunt(bug: Bug, first: &Case, runs: u64, options: &Options) -> bool {
    let (name, mut catches, mut seconds) = (bug.name(), Vec::new(), 0);
    let first = Case { planted: Some(name.to_owned()), ..first.clone() };
    for report in seed_after_seed(first, runs, options.jobs) {
        seconds += report.seconds;
        if let Verdict::Failed { why, .. } = report.verdict {
            catches.push((std::mem::take(&mut seconds), report.case.seed, why));
        }
        if catches.len() == CATCHES {
            break;
        }
    }
    catches.sort();
    let (count, median) = (catches.len(), catches.get(catches.len() / 2));
    match (options.format, median) {
        (Format::Json, None) => {
            println!("{}", json!({ "bug": name, "catches": 0, "seconds": seconds }));
        }
        (Format::Json, Some((seconds, seed, why))) => {
            let row = json!({ "bug": name, "catches": count, "seconds": seconds, "seed": seed, "why": why });
            println!("{row}");
        }
        (Format::Text, None) => println!("{name:<22} NOT FOUND in {seconds} simulated seconds"),
        (Format::Text, Some((seconds, seed, why))) => {
            let why: String = why.lines().next().unwrap_or_default().chars().take(120).collect();
            println!("{name:<22} found {count} times, median {seconds} s; seed {seed}: {why}");
        }
    }
    median.is_some()
}
