//! `jepsen simulate`: builds a simulation and runs it. The simulations are programs of their own, since they have the server in
//! them and stand in for the clock and the random numbers of the C library.

use std::process::ExitCode;

use super::check::Format;
use super::{cargo, failed};

/// What is simulated.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Scope {
    /// Whole servers, with the clients and the checker of the harness
    Servers,
    /// Raft groups and their logs alone, which is faster
    Raft,
}

/// What `simulate` takes.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// What is simulated
    #[arg(long, value_enum, default_value = "servers")]
    scope: Scope,
    /// The first seed; drawn if missing
    #[arg(long)]
    seed: Option<u64>,
    /// So many seeds, until one fails; that one is shrunk [default: 1; 30 for each planted bug]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    /// Simulated hours of each seed
    #[arg(long, value_name = "N", conflicts_with = "minutes")]
    hours: Option<u32>,
    /// Simulated minutes of each seed
    #[arg(long, value_name = "N", default_value_t = 5)]
    minutes: u32,
    /// What keeps the logs [default: sled for one seed in four]
    #[arg(long, value_parser = ["segment", "sled"])]
    engine: Option<String>,
    /// Plant each of these bugs, with commas, and fail unless it is found; `sabotage --list` names them
    #[arg(long, value_name = "NAME")]
    plant: Option<String>,
    /// What to print
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    match cargo("test").args(arguments.for_cargo()).status() {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(status) if status.code() == Some(1) => ExitCode::FAILURE,
        Ok(status) => failed(format!("cargo test ended with {status}")),
        Err(error) => failed(format!("cargo, which builds the simulation: {error}")),
    }
}

impl Arguments {
    fn for_cargo(&self) -> Vec<String> {
        let Self { scope, seed, runs, hours, minutes, engine, plant, format } = self;
        let package = match scope {
            Scope::Servers => "jepsen",
            Scope::Raft => "raft",
        };
        let words = [
            Some(format!("--package={package}")),
            Some("--test=simulation".to_owned()),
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
        words.into_iter().flatten().collect()
    }
}
