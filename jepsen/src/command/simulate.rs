//! `jepsen simulate`: builds and runs a simulation. Simulations are separate programs, because they
//! link the server and replace the C library's clock and random number functions.

use std::process::ExitCode;

use super::check::Format;
use super::{cargo, report_failure};

/// The part of the system to simulate.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Scope {
    /// Complete servers, with the harness's clients and checker
    Servers,
    /// Only Raft groups and their logs, which is faster
    Raft,
}

/// The arguments of `jepsen simulate`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The part of the system to simulate
    #[arg(long, value_enum, default_value = "servers")]
    scope: Scope,
    /// The first seed; random by default
    #[arg(long)]
    seed: Option<u64>,
    /// Run up to N seeds; the first that fails is minimized [default: 1; 30 for each planted bug]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    /// Simulated hours per seed
    #[arg(long, value_name = "N", conflicts_with = "minutes")]
    hours: Option<u32>,
    /// Simulated minutes per seed
    #[arg(long, value_name = "N", default_value_t = 5)]
    minutes: u32,
    /// The storage engine [default: sled for one seed in four]
    #[arg(long, value_parser = ["segment", "sled"])]
    engine: Option<String>,
    /// Enable each of these comma-separated planted bugs, and fail unless it is detected; see
    /// `sabotage --list`
    #[arg(long, value_name = "NAME")]
    plant: Option<String>,
    /// The output format
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    match cargo("test").args(arguments.cargo_args()).status() {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(status) if status.code() == Some(1) => ExitCode::FAILURE,
        Ok(status) => report_failure(format!("cargo test exited with {status}")),
        Err(error) => report_failure(format!("cannot run cargo to build the simulation: {error}")),
    }
}

impl Arguments {
    fn cargo_args(&self) -> Vec<String> {
        let Self { scope, seed, runs, hours, minutes, engine, plant, format } = self;
        let target = match scope {
            Scope::Servers => "cluster",
            Scope::Raft => "raft",
        };
        let args = [
            // Selecting every package gives the dependencies the features that
            // `cargo test --workspace` builds.
            Some("--workspace".to_owned()),
            Some(format!("--test={target}")),
            plant.as_ref().map(|_| "--features=sabotage".to_owned()),
            Some("--".to_owned()),
            seed.map(|seed| format!("--seed={seed}")),
            engine.as_ref().map(|name| format!("--engine={name}")),
            runs.map(|runs| format!("--runs={runs}")),
            Some(format!("--minutes={}", hours.map_or(*minutes, |it| it.saturating_mul(60)))),
            plant.as_ref().map(|bugs| format!("--plant={bugs}")),
            (runs.is_none() && plant.is_none()).then(|| "--runs=1".to_owned()),
            matches!(format, Format::Json).then(|| "--format=json".to_owned()),
        ];
        args.into_iter().flatten().collect()
    }
}
