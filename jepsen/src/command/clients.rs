//! `jepsen clients`: real Kafka clients under faults.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use jepsen::clients::{self, ClientProgram, Report};
use jepsen::environment::Kind as EnvironmentKind;
use jepsen::run::Profile;

use super::run::{CommonArguments, parse_environment};
use super::{EXIT_UNKNOWN, print_line, report_failure};

/// The arguments of `jepsen clients`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// A client program; tests/clients/kafka/stalls has one each for Java, librdkafka and franz-go
    #[arg(required = true, value_name = "NAME=COMMAND")]
    programs: Vec<ClientProgram>,
    /// The faults to inject, as far as this machine allows them: 8 for ci, 54 for nightly
    #[arg(long, value_enum, default_value = "ci", hide_possible_values = true)]
    profile: Profile,
    /// The seed that determines the order and the targets of the faults
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Where the cluster runs: `namespaces` or `loopback` [default: namespaces, if possible]
    #[arg(long, value_parser = parse_environment)]
    environment: Option<EnvironmentKind>,
    /// The server binary [default: built with cargo]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// The directory for the logs of the nodes and the clients
    #[arg(long, value_name = "DIR", default_value = "target/jepsen/clients")]
    dir: PathBuf,
}

pub(crate) fn run(arguments: Arguments) -> ExitCode {
    let dir = arguments.dir.clone();
    let report = match run_clients(arguments) {
        Ok(report) => report,
        Err(error) => return report_failure(error),
    };
    report.summary.iter().for_each(print_line);
    report
        .violations
        .iter()
        .for_each(|violation| print_line(format_args!("violation: {violation}")));
    report.ineffective.iter().for_each(|fault| print_line(format_args!("no effect: {fault}")));
    let (verdict, code) = match (report.violations.is_empty(), report.ineffective.is_empty()) {
        (false, _) => ("invalid", ExitCode::FAILURE),
        (true, false) => ("unknown", ExitCode::from(EXIT_UNKNOWN)),
        (true, true) => ("valid", ExitCode::SUCCESS),
    };
    print_line(format_args!("{verdict}; logs: {}", dir.display()));
    code
}

fn run_clients(arguments: Arguments) -> io::Result<Report> {
    let Arguments { programs, profile, seed, environment, binary, dir } = arguments;
    let common = CommonArguments::for_clients(environment, binary, dir);
    let supported = common.supported_faults()?;
    supported.report_left_out(jepsen::fault::Kind::ALL);
    let schedule = clients::schedule(profile, seed, &supported.kinds);
    print_line(format_args!(
        "seed {seed}, {} faults on {}",
        schedule.strikes.len(),
        supported.environment
    ));
    clients::run(
        &common.settings(supported.environment, seed, Duration::ZERO, schedule)?,
        &programs,
    )
}
