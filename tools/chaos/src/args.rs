//! The flags of `ottla chaos`.

use super::history::FaultKind;
use super::verdict::FindingKind;
use clap::{Args, ValueEnum};
use cli::duration;
use commands::initial_topic::{InitialTopic, parse_topic};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;
use testbed::CAN_ISOLATE;

/// The maximum of each time on the command line.
const TIME_MAX: Duration = Duration::from_hours(24);

/// Flags of `ottla chaos`.
#[derive(Debug, Args)]
#[command(after_help = "\
The program finds the cluster in these variables, or through the placeholders in its arguments:
  OTTLA_URL                {url}    one HTTP address that survives any node, like a load balancer
  OTTLA_URLS               {urls}   the HTTP addresses of the three nodes, separated by commas
  KAFKA_BOOTSTRAP_SERVERS  {kafka}  their Kafka addresses

The test exits with 0 if it passed, 1 if the program made a mistake, 6 if it was inconclusive, and 7
if Ottla broke a guarantee.

Examples:
  ottla chaos
  ottla chaos --topic orders -- python3 shop.py
  ottla chaos --feed orders --for 2m --seed 7 -- ./billing --brokers '{kafka}'")]
pub struct ChaosArgs {
    /// How long to inject faults, from the program's first write or read
    #[arg(long = "for", alias = "duration", value_name = "TIME", default_value = "60s")]
    #[arg(value_parser = parse_time)]
    pub(super) duration: Duration,
    /// Seed that fixes the schedule of the faults, but not the program's timing [default: random]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// Create this topic, with 3 partitions by default, before the program starts; repeatable
    #[arg(long = "topic", short, value_name = "NAME[:PARTITIONS]", value_delimiter = ',')]
    #[arg(value_parser = parse_topic)]
    pub(super) topics: Vec<InitialTopic>,
    /// Create this topic and write 20 records per second to it, for a consumer; repeatable
    #[arg(long = "feed", value_name = "NAME[:PARTITIONS]", value_delimiter = ',')]
    #[arg(value_parser = parse_topic)]
    pub(super) feeds: Vec<InitialTopic>,
    /// Inject only these faults [default: all]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub(super) faults: Vec<FaultKind>,
    /// How long a node stays dead, paused or isolated
    #[arg(long, value_name = "TIME", default_value = "4s", value_parser = parse_time)]
    pub(super) outage: Duration,
    /// Also kill the program and start it again
    #[arg(long, requires = "program")]
    pub(super) kill_program: bool,
    /// Shell command that checks the program's results at the end, while the cluster still runs
    #[arg(long, value_name = "COMMAND")]
    pub(super) check: Option<OsString>,
    /// Report these findings without failing the test
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub(super) allow: Vec<FindingKind>,
    /// How long the program may need to recover from a fault while the cluster is healthy
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = parse_time)]
    pub(super) stall_after: Duration,
    /// How long to wait for the program's first write or read
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_time)]
    pub(super) start_within: Duration,
    /// How long the program may take to exit after SIGTERM, before it is killed
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = parse_time)]
    pub(super) stop_within: Duration,
    /// Listen on the default ports of `ottla demo`, for a program with fixed addresses
    #[arg(long)]
    pub(super) demo_ports: bool,
    /// Storage engine of the nodes [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(super) engine: Option<String>,
    /// Directory for the report and the logs
    #[arg(long, value_name = "DIR", default_value = "ottla-chaos")]
    pub(super) report: PathBuf,
    /// Internal: supervise the program for the test with this process id
    #[arg(long, hide = true, value_name = "PID", requires = "program")]
    pub(super) supervise_for: Option<i32>,
    /// Internal: run the built-in workload against these addresses
    #[arg(long, hide = true, value_name = "URLS", value_delimiter = ',')]
    pub(super) workload_at: Vec<String>,
    /// The program to test, with its arguments [default: a built-in producer and consumer]
    #[arg(value_name = "PROGRAM", trailing_var_arg = true)]
    pub(super) program: Vec<OsString>,
}

impl ChaosArgs {
    /// Returns the kinds of faults to inject, which are never none.
    pub(super) fn fault_kinds(&self) -> Vec<FaultKind> {
        let mut kinds = self.faults.clone();
        if kinds.is_empty() {
            kinds.extend(FaultKind::value_variants());
            kinds.retain(|kind| CAN_ISOLATE || *kind != FaultKind::Isolate);
        }
        kinds.extend(self.kill_program.then_some(FaultKind::KillProgram));
        kinds
    }
}

fn parse_time(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text)?;
    if time.is_zero() || time > TIME_MAX {
        return Err("the time must be above zero and at most 24 hours".to_owned());
    }
    Ok(time)
}
