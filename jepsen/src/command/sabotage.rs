//! `jepsen sabotage`: enables planted bugs one at a time, and fails unless every one is detected.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use jepsen::doctor::{Findings, Prerequisite};
use jepsen::environment;
use jepsen::fault::Kind;
use jepsen::sabotage::{BugSearch, SearchResult, TRIALS, Table, Trial, TrialSetup};
use jepsen::workload::Workload;
use rand::RngExt;

use super::check::Format;
use super::run::parse_seconds;
use super::{build_server, print_line, profile, report_failure};

/// The target directory for the server with planted bugs, so that it never overwrites the regular
/// build.
const TARGET_DIR: &str = "target/sabotage";

/// The name that selects the control runs in `--only`.
const CONTROL: &str = "control";

/// The arguments of `jepsen sabotage`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Comma-separated bugs to test, with `control` for the control runs; by default all bugs and
    /// the control runs
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// The time limit for each bug, in seconds; a run in progress is completed
    #[arg(long, default_value = "120", value_parser = parse_seconds)]
    time: Duration,
    /// The output format
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
    /// The server binary, built with the `sabotage` feature; by default it is built with cargo
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// The directory for histories and logs
    #[arg(long, value_name = "DIR", default_value = "target/jepsen/sabotage")]
    dir: PathBuf,
    /// The first seed; random by default
    #[arg(long)]
    seed: Option<u64>,
    /// List each bug with the faults that expose it and its expected symptoms, then exit
    #[arg(long)]
    list: bool,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    if arguments.list {
        for trial in TRIALS {
            print_line(trial);
        }
        return ExitCode::SUCCESS;
    }
    match run_trials(arguments) {
        Ok(table) => {
            match arguments.format {
                Format::Text => print_line(&table),
                Format::Json => match serde_json::to_string_pretty(&table) {
                    Ok(text) => print_line(text),
                    Err(error) => return report_failure(error),
                },
            }
            if table.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => report_failure(error),
    }
}

fn run_trials(arguments: &Arguments) -> io::Result<Table> {
    let trials = selected_trials(&arguments.only)?;
    let (environment, possible) = supported_faults()?;
    let binary = match &arguments.binary {
        Some(binary) => binary.clone(),
        None => build()?,
    };
    if !binary.is_file() {
        return Err(io::Error::other(format!("--binary: no such file: {}", binary.display())));
    }
    let setup = TrialSetup {
        environment,
        possible,
        binary: std::path::absolute(binary)?,
        janitor: std::env::current_exe()?,
        dir: std::path::absolute(&arguments.dir)?,
        engine: "segment".to_owned(),
        seed: arguments.seed.unwrap_or_else(|| u64::from(rand::rng().random::<u32>())),
    };
    let all: Vec<&Trial> = TRIALS.iter().collect();
    let workloads = [
        Workload::Log,
        Workload::Idempotent,
        Workload::Group,
        Workload::Transactions,
        Workload::Queues,
        Workload::Schemas,
        Workload::Keys,
    ];
    let controls = workloads.into_iter().map(|workload| BugSearch::Control(workload, &all));
    let bugs = trials.into_iter().map(BugSearch::Bug);
    let with_controls = arguments.only.is_empty() || arguments.only.iter().any(|it| it == CONTROL);
    let mut table = Table::default();
    for search in controls.filter(|_| with_controls).chain(bugs) {
        let result = search.search(&setup, arguments.time);
        print_result(&result);
        table.catches.push(result);
    }
    Ok(table)
}

/// Prints a result as soon as it is available. Uses standard error, because the final table goes to
/// standard output.
fn print_result(result: &SearchResult) {
    use io::Write;
    drop(writeln!(io::stderr(), "{result}\n    seed {}: {}", result.seed, result.words));
}

/// Returns the most capable environment available, and the faults that it supports with three
/// nodes.
fn supported_faults() -> io::Result<(environment::Kind, Vec<Kind>)> {
    let dir = std::env::temp_dir().join(format!("jepsen-doctor-{}", std::process::id()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let findings = runtime.block_on(Findings::gather(&std::env::current_exe()?, &dir));
    std::fs::remove_dir_all(&dir)?;
    let findings = findings?;
    let best = findings.best();
    let is_missing = |need: Prerequisite| match need {
        Prerequisite::FiveNodes => true,
        // Each trial selects the engine, workload, security mode and storage that its faults need.
        Prerequisite::Segments
        | Prerequisite::Groups
        | Prerequisite::Closed
        | Prerequisite::Open
        | Prerequisite::Tiering => false,
        Prerequisite::Packets | Prerequisite::Volumes if best == environment::Kind::Loopback => {
            true
        }
        machine @ (Prerequisite::Packets
        | Prerequisite::Volumes
        | Prerequisite::Tampering
        | Prerequisite::Clock) => findings.missing(machine).is_some(),
    };
    let kinds = Kind::ALL.iter().copied();
    Ok((best, kinds.filter(|kind| !kind.needs().iter().copied().any(is_missing)).collect()))
}

fn selected_trials(names: &[String]) -> io::Result<Vec<&'static Trial>> {
    if names.is_empty() {
        return Ok(TRIALS.iter().collect());
    }
    let trial = |name: &String| {
        let trial = Trial::of(name);
        trial.ok_or_else(|| io::Error::other(format!("no planted bug {name:?}; see --list")))
    };
    names.iter().filter(|name| *name != CONTROL).map(trial).collect()
}

/// Builds the server with all planted bugs compiled in but disabled, in a separate target
/// directory, so that it never replaces the ordinary binary. Intermediate artifacts are shared, so
/// the dependencies are not compiled again.
fn build() -> io::Result<PathBuf> {
    let shared = std::env::var("CARGO_TARGET_DIR").unwrap_or_else(|_| "target".to_owned());
    let build_dir = format!("build.build-dir={shared:?}");
    build_server(&["--features", "sabotage", "--target-dir", TARGET_DIR, "--config", &build_dir])?;
    let dir = if profile() == "dev" { "debug" } else { profile() };
    Ok(PathBuf::from(TARGET_DIR).join(dir).join("ottla"))
}
