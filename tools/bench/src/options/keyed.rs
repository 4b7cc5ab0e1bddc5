//! The options of `ottla bench keyed`.

use super::batch::RequestSize;
use super::rate::Rate;
use super::{DurationArgs, Flush, Load, LoadArgs, RECORD_BYTES, WritePath, partition_count};
use crate::round_trip::RoundTripFlag;
use clap::Args;
use cli::acks::AcksArg;
use cli::failure::Failure;
use protocol::batch::Compression;

/// The maximum number of records that one producer has unacknowledged.
const IN_FLIGHT_RECORDS_MAX: usize = 512;

/// Options of `keyed`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Each producer is idempotent and uses the Kafka protocol. It lingers for 5 ms, partitions up to 512 records of 100 bytes by their
keys, sends one request to each leader, and waits for the responses.")]
pub(crate) struct KeyedArgs {
    /// Start three nodes in a temporary directory (required)
    #[arg(long, required = true)]
    demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(crate) engine: Option<String>,
    #[command(flatten)]
    pub(crate) network: RoundTripFlag,
    /// Number of producers (1 to 128)
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=128))]
    producers: u32,
    /// Partition counts (1 to 4000), each measured in a separate run
    #[arg(long, short, value_name = "N", value_delimiter = ',', default_value = "6,48,288")]
    #[arg(value_parser = partition_count())]
    pub(crate) partitions: Vec<u32>,
    /// Records per second across all producers; latency is measured from the scheduled time
    /// [default: the maximum]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    rate: Option<u64>,
    /// Also read the records in a consumer group, with the Rust client, and measure their
    /// end-to-end latency
    #[arg(long)]
    pub(crate) group: bool,
    /// When a replica acknowledges a write (the topic's `flush.policy`)
    #[arg(long, value_enum, default_value = "always")]
    flush: Flush,
    #[command(flatten)]
    pub(crate) span: DurationArgs,
}

impl KeyedArgs {
    /// Validates the options and returns the load of the first run.
    pub(crate) fn check(&self) -> Result<Load, Failure> {
        self.span.check()?;
        let args = LoadArgs {
            record_size: RECORD_BYTES,
            batch: Some(RequestSize::Records(IN_FLIGHT_RECORDS_MAX)),
            partitions: self.partitions.clone(),
            replication_factor: None,
            producers: self.producers,
            acks: AcksArg::Quorum,
            flush: self.flush,
            compression: Compression::None,
            rate: self.rate.map(Rate::Records),
            path: WritePath::Kafka,
        };
        args.check()
    }
}
