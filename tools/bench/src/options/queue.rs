//! The options of `ottla bench queue`.

use super::{DurationArgs, Flush, Load, LoadArgs, RECORD_BYTES, WritePath};
use crate::nodes::BenchSecureFlag;
use crate::round_trip::RoundTripFlag;
use clap::Args;
use cli::acks::AcksArg;
use cli::failure::Failure;
use protocol::batch::Compression;

/// Options of `queue`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
The workers use all nodes over HTTP, and acknowledge their records with the next receive.
The measurement ends early if they finish the backlog.")]
pub(crate) struct QueueBenchArgs {
    /// Start three nodes in a temporary directory (required, because the benchmark inspects their
    /// processes)
    #[arg(long, required = true)]
    demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(crate) engine: Option<String>,
    #[command(flatten)]
    pub(crate) closed: BenchSecureFlag,
    #[command(flatten)]
    pub(crate) network: RoundTripFlag,
    /// Number of workers, each with one request in flight (1 to 1024)
    #[arg(long, value_name = "N", default_value_t = 64)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) workers: u16,
    /// Maximum number of records per receive (1 to 1000)
    #[arg(long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) per_receive: u16,
    /// Number of records in the backlog, rounded up to whole batches in each partition (1
    /// to 1000000000)
    #[arg(long, value_name = "N", default_value_t = 3_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub(crate) records: u64,
    /// Number of partitions (1 to 256)
    #[arg(long, short, value_name = "N", default_value_t = 6)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=256))]
    partitions: u32,
    /// Size of each record's value in bytes (32 to 1048576)
    #[arg(long, value_name = "BYTES", default_value_t = RECORD_BYTES)]
    #[arg(value_parser = cli::size::parse_bytes::<usize>)]
    record_size: usize,
    /// When a replica confirms a record, a lock or an acknowledgement (the topic's `flush.policy`)
    #[arg(long, value_enum, default_value = "always")]
    flush: Flush,
    /// Also measure the memory that the backlog adds; another topic first fills the nodes' tail
    /// caches
    #[arg(long)]
    pub(crate) memory: bool,
    #[command(flatten)]
    pub(crate) span: DurationArgs,
}

impl QueueBenchArgs {
    /// Validates the options and returns the load that writes the backlog.
    pub(crate) fn check(&self) -> Result<Load, Failure> {
        self.span.check()?;
        let args = LoadArgs {
            record_size: self.record_size,
            batch: None,
            partitions: vec![self.partitions],
            replication_factor: None,
            producers: self.partitions,
            acks: AcksArg::Quorum,
            flush: self.flush,
            compression: Compression::None,
            rate: None,
            path: WritePath::Raw,
        };
        args.check()
    }
}
