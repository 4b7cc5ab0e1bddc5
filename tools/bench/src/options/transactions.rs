//! The options of `ottla bench transactions`.

use super::batch::RequestSize;
use super::{DurationArgs, Flush, Load, LoadArgs, RECORD_BYTES, WritePath};
use crate::nodes::BenchSecureFlag;
use crate::round_trip::RoundTripFlag;
use clap::Args;
use cli::acks::AcksArg;
use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use protocol::batch::Compression;
use std::time::Duration;

const COMMIT_INTERVAL_MAX: Duration = Duration::from_mins(1);
/// The maximum size of the values that one producer has in flight. They may all be in one request.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// Options of `transactions`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Three loads run in sequence over the Kafka protocol:
  idempotent      each producer writes one batch to every partition, waits for the responses, and repeats
  transactional   the same, with a commit every --commit-interval
  small           transactions of one record in each of three partitions, and one group offset")]
pub(crate) struct TransactionsArgs {
    /// Start three nodes in a temporary directory (required, because transactional ids cannot be
    /// deleted afterwards)
    #[arg(long, required = true)]
    demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(crate) engine: Option<String>,
    #[command(flatten)]
    pub(crate) closed: BenchSecureFlag,
    #[command(flatten)]
    pub(crate) network: RoundTripFlag,
    /// How long each transaction of the transactional load writes before it commits (1ms to 1m)
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = duration::parse)]
    pub(crate) commit_interval: Duration,
    /// Number of producers, each with its own transactional id (1 to 128)
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=128))]
    producers: u32,
    /// Number of partitions (3 to 1000)
    #[arg(long, short, value_name = "N", default_value_t = 6)]
    #[arg(value_parser = clap::value_parser!(u32).range(3..=1000))]
    partitions: u32,
    /// Size of each record's value in bytes (32 to 1048576)
    #[arg(long, value_name = "BYTES", default_value_t = RECORD_BYTES)]
    #[arg(value_parser = cli::size::parse_bytes::<usize>)]
    record_size: usize,
    /// Size of each partition's batch, as a record count (1000) or in bytes (64KiB)
    #[arg(long, value_name = "RECORDS|SIZE", default_value = "16KiB")]
    batch: RequestSize,
    /// When a replica acknowledges a write (the topic's `flush.policy`)
    #[arg(long, value_enum, default_value = "always")]
    flush: Flush,
    #[command(flatten)]
    pub(crate) span: DurationArgs,
}

impl TransactionsArgs {
    /// Validates the options and returns the load. An error names the option and its bounds.
    pub(crate) fn check(&self) -> Result<Load, Failure> {
        self.span.check()?;
        if !(Duration::from_millis(1)..=COMMIT_INTERVAL_MAX).contains(&self.commit_interval) {
            return Err(Failure::new(Exit::Usage, "--commit-interval must be 1ms to 1m"));
        }
        let args = LoadArgs {
            record_size: self.record_size,
            batch: Some(self.batch),
            partitions: vec![self.partitions],
            replication_factor: None,
            producers: self.producers,
            acks: AcksArg::Quorum,
            flush: self.flush,
            compression: Compression::None,
            rate: None,
            path: WritePath::Kafka,
        };
        let load = args.check()?;
        let batch = self.batch;
        let partitions = self.partitions;
        let bytes = load.request_bytes() * usize::try_from(partitions).expect("at most 1000");
        if bytes > IN_FLIGHT_BYTES_MAX {
            let message = format!(
                "--batch {batch} × --partitions {partitions} is {bytes} B: must be at most {IN_FLIGHT_BYTES_MAX}"
            );
            return Err(Failure::new(Exit::Usage, message));
        }
        Ok(load)
    }
}
