//! The `jepsen` command: parses the command line and dispatches to a subcommand.

mod command;

use std::process::ExitCode;

use clap::Parser;

use command::{check, clients, doctor, janitor, run, sabotage, simulate, soak};

/// Inject faults into Ottla clusters and check the resulting histories.
#[derive(Debug, Parser)]
#[command(name = "jepsen", version, max_term_width = 100)]
enum Command {
    /// Show which environment and faults this machine supports, and what is missing
    Doctor(doctor::Arguments),
    /// Inject faults into a cluster under load, then check the recorded history
    Run(Box<run::RunArguments>),
    /// Repeat the fault schedule of an earlier run
    Replay(Box<run::ReplayArguments>),
    /// Run a fixed fault schedule of a kind that has broken other systems
    Scenario(Box<run::ScenarioArguments>),
    /// Run real Kafka clients under faults; exit code 0 is valid, 1 invalid, 2 unknown
    Clients(clients::Arguments),
    /// Repeat runs until thousands of faults were injected; resumes where it was stopped
    Soak(soak::Arguments),
    /// Run clusters deterministically on one thread in simulated time; the same seed gives the same
    /// run
    Simulate(simulate::Arguments),
    /// Check a history; exit code 0 is valid, 1 invalid, 2 unknown
    Check(check::Arguments),
    /// Generate a synthetic history from a correct model
    Imagine(check::ImagineArguments),
    /// Enable planted bugs in the server, and fail unless every one is detected
    Sabotage(sabotage::Arguments),
    /// Clean up the resources of a run when standard input closes
    #[command(hide = true)]
    Janitor,
}

fn main() -> ExitCode {
    let command = Command::parse();
    if !cfg!(target_os = "linux") && !matches!(command, Command::Check(_) | Command::Imagine(_)) {
        return command::report_failure(
            "this command needs Linux; only `check` and `imagine` run here",
        );
    }
    match command {
        Command::Doctor(arguments) => doctor::run(&arguments),
        Command::Run(arguments) => run::run_command(*arguments),
        Command::Replay(arguments) => run::replay(*arguments),
        Command::Scenario(arguments) => run::scenario(*arguments),
        Command::Clients(arguments) => clients::run(arguments),
        Command::Soak(arguments) => soak::run(&arguments),
        Command::Simulate(arguments) => simulate::run(&arguments),
        Command::Check(arguments) => check::run(&arguments),
        Command::Imagine(arguments) => check::imagine(&arguments),
        Command::Sabotage(arguments) => sabotage::run(&arguments),
        Command::Janitor => janitor::run(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The documented commands take hours, so this only parses them. `.ci/nightly` runs the most
    /// important ones.
    #[test]
    fn documented_commands_parse() {
        let lines = include_str!("../../docs/internals/fault-tests.md").lines();
        let commands = lines.filter_map(|line| {
            line.strip_prefix("cargo ")
                .filter(|it| it.starts_with("jepsen "))
                .or_else(|| Some(line.split_once(" -p jepsen ")?.1))
        });
        let parsed = commands.map(|command| {
            // `jepsen` or `--` takes the position of the program name.
            let args = command.split_whitespace().take_while(|arg| *arg != "#");
            Command::try_parse_from(args).unwrap_or_else(|error| panic!("{command}: {error}"))
        });
        assert!(parsed.collect::<Vec<_>>().len() > 5);
    }
}
