//! Runs the [corruption matrix](crate::matrix), with a process for each case.

pub mod aftermath;
mod nodes;
pub mod power_cuts;

use crate::matrix;
use crate::matrix::case::{Case, Subject};
use crate::member::CORRUPTION_VARIABLE;
use nodes::Nodes;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::Value;
use simulation::{Coverage, Options, Run, Summary};
use std::process::{Command, ExitCode, Stdio};
use std::thread::available_parallelism;

/// The argument that selects [`main`].
pub const FLAG: &str = "--matrix";

/// Runs one of the cases whose names contain all comma-separated `parts`.
pub async fn simulate(run: Run, parts: &str) -> Summary {
    let cases = Case::matching(&parts.split(',').collect::<Vec<_>>());
    let case = *cases.choose(&mut StdRng::seed_from_u64(run.seed)).expect("no case matches");
    let has_tier = case.subject == Subject::Tiered;
    let mut nodes = Nodes::of(case.spread.nodes(), case.engine, has_tier, &run).await;
    let commands = matrix::run(&mut nodes, case, run.seed).await;
    Summary {
        nodes: case.spread.nodes().try_into().unwrap(),
        figures: commands.into_iter().map(|command| (command, 1)).collect(),
        coverage: Coverage::default(),
    }
}

/// Runs the cases that the arguments select, and prints a line for each.
#[expect(clippy::print_stdout, reason = "the results are the output")]
pub fn main() -> ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(message) => {
            println!("{message}");
            return ExitCode::from(2);
        }
    };
    let seed = options.seed.unwrap_or(0);
    let mut cases = Case::matching(&options.filters);
    if let Some(runs) = options.runs {
        cases.shuffle(&mut StdRng::seed_from_u64(seed));
        cases.truncate(runs.try_into().unwrap());
    }
    if std::env::args().any(|it| it == "--list") {
        for case in cases {
            println!("{case}");
        }
        return ExitCode::SUCCESS;
    }
    if !entropy::IS_SUPPORTED {
        println!("the simulator runs only on Linux");
        return ExitCode::SUCCESS;
    }
    let waiting = Mutex::new(cases.iter());
    let work = || {
        let results = std::iter::from_fn(|| waiting.lock().next()).map(|case| {
            // Derive the seed from the case's name, so that it does not depend on which cases are
            // selected.
            let seed = seed.wrapping_add(crc32c::crc32c(case.to_string().as_bytes()).into());
            let result = run_in_subprocess(*case, seed, &options);
            let stop = case.stop(seed).name();
            match &result {
                Ok(outcome) => println!("ok     {case} ({stop}): {outcome}"),
                Err(reason) => println!("FAILED {case} ({stop}): {reason}"),
            }
            result
        });
        results.filter(Result::is_err).count()
    };
    let jobs = options.jobs.unwrap_or(available_parallelism().map_or(1, |it| it.get() as u64));
    let failed: usize = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join().unwrap()).sum()
    });
    println!("{failed} of {} cases failed", cases.len());
    if failed > 0 {
        let command = "cargo test --workspace --test cluster --";
        println!("to reproduce: {command} {FLAG} CASE --seed {seed} --log info");
    }
    if failed == 0 && !cases.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_in_subprocess(case: Case, seed: u64, options: &Options) -> Result<String, String> {
    let output = Command::new(std::env::current_exe().unwrap())
        .env(CORRUPTION_VARIABLE, case.to_string())
        .args(["--format=json", &format!("--seed={seed}")])
        .args(options.log.map(|level| format!("--log={level}")))
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    let Ok(report) = serde_json::from_slice::<Value>(&output.stdout) else {
        return Err(format!("the process exited without a report: {}", output.status));
    };
    let Some(commands) = report["figures"].as_object() else {
        let text = |field: &str| report[field].as_str().unwrap().replace('\n', " ");
        return Err(format!("{} ({}, at {} s)", text("why"), text("check"), report["seconds"]));
    };
    let commands: Vec<&str> = commands.keys().map(String::as_str).collect();
    Ok(if commands.is_empty() { "healed".to_owned() } else { commands.join(", ") })
}
