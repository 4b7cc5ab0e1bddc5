//! Many runs, each in a process of its own: a batch of seeds, the shrinking of one that fails, the hunt for planted bugs.

use crate::coverage::Coverage;
use crate::options::{Format, Options, Task};
use crate::report::{Case, Report, Verdict};
use crate::runner::{Simulation, dir_of};
use crate::shrink::shrink;
use rand::Rng;
use serde_json::json;
use std::process::{Command, ExitCode, Stdio};
use std::time::Instant;
use storage::sabotage::{Bug, VARIABLE};

/// How often a planted bug is found, for the median of the simulated time that it takes.
const CATCHES: usize = 3;
/// Seeds that are tried for a planted bug, unless `--runs` says it.
const HUNTED_SEEDS: u64 = 30;

impl Simulation {
    /// Does what the arguments of the test program ask for.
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
                let hunted = |bug: &&Bug| hunt(**bug, &case, runs.unwrap_or(HUNTED_SEEDS), format);
                bugs.iter().filter(hunted).count() == bugs.len()
            }
            (_, Some(_), None) => return self.run(case, &options),
            (_, None, None) if options.minutes.is_none() => self.twice(&case, format),
            (_, _, runs) => match self.batch(&case, runs.unwrap_or(1), format) {
                Some(failed) => {
                    shrunk(failed).print(self.package, format);
                    false
                }
                None => true,
            },
        };
        if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// What `cargo test` runs: one seed twice.
    fn twice(&self, case: &Case, format: Format) -> bool {
        let (seed, minutes) = self.repeated;
        let [one, other] = [(); 2].map(|()| in_a_process(Case { seed, minutes, ..case.clone() }));
        one.print(self.package, format);
        other.print(self.package, format);
        if one != other {
            eprintln!("seed {seed} gave two histories");
        }
        one == other && one.failure().is_none()
    }

    /// Runs seeds until one fails, and returns that run. If none does, it prints how often each fault met each state.
    fn batch(&self, first: &Case, runs: u64, format: Format) -> Option<Report> {
        let (mut met, mut seconds, began) = (Coverage::default(), 0, Instant::now());
        for seed in (0..runs).map(|run| first.seed.wrapping_add(run)) {
            let report = in_a_process(Case { seed, ..first.clone() });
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

/// The run with the fewest faults that was found to fail the same check.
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
    eprintln!("it fails with {} of {count} faults", left.len());
    smallest
}

/// Plants a bug in seed after seed, and prints after how much simulated time it is found; returns whether it is.
fn hunt(bug: Bug, first: &Case, runs: u64, format: Format) -> bool {
    let (name, mut catches, mut seconds) = (bug.name(), Vec::new(), 0);
    for seed in (0..runs).map(|run| first.seed.wrapping_add(run)) {
        let report = in_a_process(Case { seed, planted: Some(name.to_owned()), ..first.clone() });
        seconds += report.seconds;
        if let Verdict::Failed { why, .. } = report.verdict {
            catches.push((std::mem::take(&mut seconds), seed, why));
        }
        if catches.len() == CATCHES {
            break;
        }
    }
    catches.sort();
    let (count, median) = (catches.len(), catches.get(catches.len() / 2));
    match (format, median) {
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
            println!(
                "{name:<22} {count} times, after {seconds} s in the median; seed {seed}: {why}"
            );
        }
    }
    median.is_some()
}

/// Runs a case in a process of its own, so that nothing is left of the one before it.
fn in_a_process(case: Case) -> Report {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(case.arguments()).arg("--format=json");
    command.envs(case.planted.iter().map(|bug| (VARIABLE, bug)));
    let running = command.stdout(Stdio::piped()).spawn().unwrap();
    let dir = dir_of(running.id());
    let output = running.wait_with_output().unwrap();
    // It removes its files itself, unless it was killed.
    drop(std::fs::remove_dir_all(dir));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().last().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_else(|| {
        let (why, check) = ("it ended without a result".to_owned(), output.status.to_string());
        Report { case, seconds: 0, verdict: Verdict::Failed { why, check, timeline: Vec::new() } }
    })
}
