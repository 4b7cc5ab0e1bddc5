//! The command-line options of the benchmarks, and their validation.

pub(super) mod batch;
pub(super) mod keyed;
pub(super) mod queue;
pub(super) mod rate;
pub(super) mod transactions;

use super::nodes::{BenchSecureFlag, NodesArgs};
use super::round_trip::RoundTripFlag;
use batch::RequestSize;
use clap::{Args, ValueEnum};
use cli::acks::AcksArg;
use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use client::Acks;
use protocol::batch::Compression;
use rate::Rate;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;

/// A fault to inject into the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fault {
    /// SIGKILL, as with kill -9
    Kill,
    /// SIGTERM: the node transfers leadership, flushes and exits
    #[value(alias = "term")]
    Terminate,
    /// SIGSTOP: the node hangs and is resumed later
    Pause,
    /// Planned leadership transfer back to a node restarted after SIGTERM (the gap of the SIGTERM
    /// is not counted); also measured after every other fault
    Transfer,
}

/// The minimum value size. A value starts with 28 digits that encode its number and its scheduled
/// send time.
pub(super) const RECORD_BYTES_MIN: usize = 32;
/// The default size of a record value.
pub(super) const RECORD_BYTES: usize = 100;
const RECORD_BYTES_MAX: usize = 1 << 20;
/// The maximum size of the values in one batch. A raw batch must fit within the 8 MiB that a topic
/// can be configured to accept.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// The memory limit for the encoded requests of all producers.
const REQUESTS_BYTES_MAX: usize = 512 << 20;
/// The default size of the values in one request.
const DEFAULT_BATCH_BYTES: usize = 64 << 10;
/// The maximum duration of a run, 24 hours. It bounds the timeline, which has one point per second.
const SECONDS_MAX: u64 = 24 * 3600;
/// The batch size above which the topic needs a higher `max.message.bytes`, whose default is
/// slightly above 1 MiB.
const LARGE_BATCH_BYTES: usize = 900 << 10;

/// Returns the parser of a topic's partition count.
fn partition_count() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(protocol::PARTITIONS_MAX))
}

/// The options that define the write load.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Load")]
pub(super) struct LoadArgs {
    /// Size of each record's value in bytes (32 to 1048576)
    #[arg(long, value_name = "BYTES", default_value_t = 100)]
    #[arg(value_parser = cli::size::parse_bytes::<usize>)]
    record_size: usize,
    /// Size of each request, as a record count (1000) or in bytes (64KiB)
    /// [default: 64KiB; with --path single: 1]
    #[arg(long, value_name = "RECORDS|SIZE")]
    batch: Option<RequestSize>,
    /// Number of partitions (1 to 4000); with a list (1,16,256), each count is measured in a
    /// separate run
    #[arg(long, short, value_name = "N", value_delimiter = ',', default_value = "16")]
    #[arg(value_parser = partition_count())]
    pub(super) partitions: Vec<u32>,
    /// Number of replicas per partition: 1, 3 or 5. The default is 3, or fewer on a smaller cluster
    #[arg(long, value_name = "N")]
    pub(super) replication_factor: Option<u32>,
    /// Number of producers, each with one request in flight (1 to 1024)
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) producers: u32,
    /// Acknowledgement level that each request waits for
    #[arg(long, value_enum, default_value = "quorum")]
    acks: AcksArg,
    /// When a replica acknowledges a write (the topic's `flush.policy`)
    #[arg(long, value_enum, default_value = "always")]
    pub(super) flush: Flush,
    /// Compression codec: none, gzip, snappy, lz4 or zstd; applied by the client with --path raw or
    /// kafka, otherwise by the broker
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "none")]
    compression: Compression,
    /// Target records per second across all producers, sent on a fixed schedule; latency is
    /// measured from the scheduled time. 50% means half the maximum throughput, which is measured
    /// first. By default, each request is sent as soon as the previous response arrives
    #[arg(long, value_name = "N|N%")]
    pub(super) rate: Option<Rate>,
    /// Request format and route used to write records
    #[arg(long, value_enum, default_value = "raw")]
    pub(super) path: WritePath,
}

/// The options that set the length of a run.
#[derive(Debug, Clone, Copy, Args)]
#[command(next_help_heading = "Run")]
pub(super) struct DurationArgs {
    /// Length of the measurement (1s to 24h)
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    pub(super) duration: Duration,
    /// Length of the unmeasured warm-up before the measurement
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration::parse)]
    pub(super) warm_up: Duration,
}

/// The options that control the report.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Result")]
pub(super) struct ResultArgs {
    /// Also write the result as an HTML page with plots
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Skip the disk and HTTP baseline measurements of this machine (up to 5 seconds)
    #[arg(long, alias = "no-roof")]
    pub(super) no_baseline: bool,
}

/// Options of `produce`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    pub(super) write: WriteArgs,
    /// For long runs: verify records while writing, and trim verified records except for the last
    /// SIZE bytes of the topic (such as 4GiB). The disk needs up to twice that size, plus one
    /// segment per partition. By default, all records are kept and verified afterwards
    #[arg(long, value_name = "SIZE", value_parser = batch::size, help_heading = "Run")]
    pub(super) keep: Option<u64>,
}

/// Options of every benchmark that writes a configurable load.
#[derive(Debug, Clone, Args)]
pub(crate) struct WriteArgs {
    #[command(flatten)]
    pub(super) nodes: NodesArgs,
    #[command(flatten)]
    pub(super) load: LoadArgs,
    #[command(flatten)]
    pub(super) span: DurationArgs,
    #[command(flatten)]
    pub(super) result: ResultArgs,
}

/// Options of the benchmarks that both write and read.
#[derive(Debug, Clone, Args)]
pub(crate) struct ReadArgs {
    #[command(flatten)]
    pub(super) write: WriteArgs,
    /// Number of consumers, which share the partitions (1 to 1024)
    #[arg(long, value_name = "N", default_value_t = 4, help_heading = "Load")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) consumers: u32,
}

/// Options of `e2e`.
#[derive(Debug, Clone, Args)]
pub(crate) struct EndToEndArgs {
    #[command(flatten)]
    pub(super) read: ReadArgs,
    /// Use N subscribers instead of consumers; each receives every record of the topic as
    /// server-sent events from any broker (1 to 1024)
    #[arg(
        long,
        value_name = "N",
        help_heading = "Load",
        requires = "rate",
        conflicts_with = "consumers"
    )]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(super) subscribers: Option<u32>,
}

/// Options of `consume` and `mixed`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ScanArgs {
    #[command(flatten)]
    pub(super) read: ReadArgs,
    /// Number of records to preload and then read repeatedly (1 to 1000000000)
    #[arg(long, value_name = "N", default_value_t = 1_000_000, help_heading = "Load")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub(super) records: u64,
}

/// Options of `suite`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SuiteArgs {
    #[command(flatten)]
    pub(super) nodes: NodesArgs,
    /// Length of the measurement of each load (1s to 24h)
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration::parse)]
    pub(super) duration: Duration,
}

/// Options of `work`.
#[derive(Debug, Clone, Args)]
pub(crate) struct WorkArgs {
    /// Start three nodes in a temporary directory (required, because the benchmark inspects their
    /// processes)
    #[arg(long, required = true)]
    demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(super) engine: Option<String>,
}

/// Options of `failover`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
After each fault the leader recovers, and the cluster transfers leadership of the partition back to it.
The gap of this planned transfer is measured too.")]
pub(crate) struct FailoverArgs {
    /// Start three nodes in a temporary directory (required, because the benchmark kills leaders)
    #[arg(long, required = true)]
    demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(super) engine: Option<String>,
    #[command(flatten)]
    pub(super) network: RoundTripFlag,
    /// Number of times to inject each fault (1 to 1000)
    #[arg(long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) times: u32,
    /// Faults to inject into the leader
    #[arg(
        long,
        visible_alias = "how",
        value_enum,
        value_delimiter = ',',
        default_value = "kill,terminate,pause"
    )]
    pub(super) fault: Vec<Fault>,
    /// Also write the result as an HTML page with plots
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
}

/// Options of `idle`.
#[derive(Debug, Clone, Args)]
pub(crate) struct IdleArgs {
    /// Start three nodes in a temporary directory (required, because the benchmark inspects their
    /// processes)
    #[arg(long, required = true)]
    demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(super) engine: Option<String>,
    /// Number of partitions, each with three replicas (1 to 10000; at most 4000 per topic)
    #[arg(long, short, value_name = "N", default_value_t = 300)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(super) partitions: u32,
    /// How long to measure the idle nodes
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration::parse)]
    pub(super) duration: Duration,
}

/// The state of the node when it is decommissioned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum DecommissionedNodeState {
    /// The node is running; it transfers its leaderships and deletes its files
    Alive,
    /// The node is killed first, as if its disk were lost
    Dead,
}

/// Options of `decommission`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DecommissionArgs {
    /// Start four nodes in a temporary directory (required, because one of them is removed
    /// permanently)
    #[arg(long, required = true)]
    demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(super) engine: Option<String>,
    #[command(flatten)]
    pub(super) network: RoundTripFlag,
    /// State of the node when it is decommissioned
    #[arg(long, value_enum, default_value_t = DecommissionedNodeState::Alive)]
    pub(super) node: DecommissionedNodeState,
    /// Amount of data on the node; the disk needs three times as much, and some more during the
    /// move
    #[arg(long, value_name = "SIZE", default_value = "1GiB", value_parser = batch::size)]
    pub(super) size: u64,
    /// Number of partitions that hold the data (1 to 4000)
    #[arg(long, short, value_name = "N", default_value_t = 32)]
    #[arg(value_parser = partition_count())]
    pub(super) partitions: u32,
    /// Throttle for replica moves, in bytes per second (`move-bytes-per-second`)
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = batch::size)]
    pub(super) limit: u64,
    /// Records per second written concurrently, one per request
    #[arg(long, value_name = "N", default_value_t = 500)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(super) rate: u64,
    /// How long to measure these writes before the decommission starts
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration::parse)]
    pub(super) duration: Duration,
}

/// Options of `churn`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ChurnArgs {
    /// Start three nodes in a temporary directory (required, because the benchmark inspects their
    /// processes)
    #[arg(long, required = true)]
    demo: bool,
    /// Storage engine of these nodes: segment or sled [default: segment]
    #[arg(long, value_name = "ENGINE", value_parser = ["segment", "sled"])]
    pub(super) engine: Option<String>,
    /// How long to create and delete topics, groups and producers
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration::parse)]
    pub(super) duration: Duration,
}

/// How much of the TLS handshake the clients of a connection storm perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Handshakes {
    /// Complete the handshake, which costs the client more than the broker
    Whole,
    /// Stop once the broker has done the key exchange and signature, as an attacker would; this
    /// costs the client little
    Begun,
}

/// Options of `connections`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConnectionsArgs {
    /// Start three nodes in a temporary directory (required, because the benchmark inspects their
    /// processes)
    #[arg(long, required = true)]
    demo: bool,
    #[command(flatten)]
    pub(super) closed: BenchSecureFlag,
    /// Number of idle connections to open to one node (1 to 6000)
    #[arg(long, value_name = "N", default_value_t = 2000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=6000))]
    pub(super) idle: u32,
    /// New connections per second, each closed immediately (1 to 100000)
    #[arg(long, value_name = "N", default_value_t = 2000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) rate: u32,
    /// How much of the TLS handshake the new connections perform
    #[arg(long, value_enum, default_value_t = Handshakes::Whole)]
    pub(super) handshakes: Handshakes,
    /// Records per second written concurrently, one per request (1 to 100000)
    #[arg(long, value_name = "N", default_value_t = 500)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(super) records: u64,
    /// Length of each of the six measurements: three without and three with new connections
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    pub(super) duration: Duration,
}

/// The flush policy, which determines when a replica acknowledges a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Flush {
    /// After the write is flushed to disk
    Always,
    /// After the write reaches the operating system; it is flushed within a second
    Interval,
    /// After the write reaches the operating system, which decides when to flush
    Os,
}

/// The request format and route used to write records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum WritePath {
    /// An encoded `RecordBatch` over HTTP, sent to the partition's leader
    Raw,
    /// An encoded `RecordBatch` over the Kafka protocol, sent to the partition's leader
    Kafka,
    /// A JSON body `{"records":[…]}` sent to the topic through any broker
    Json,
    /// Newline-delimited JSON, one record per line, sent to the topic through any broker
    Ndjson,
    /// One JSON record per request, sent to the partitions in round-robin order through any broker
    Single,
    /// One JSON record per request, sent to the topic; the broker chooses the partition
    Keyless,
}

/// A validated write load.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Load {
    pub(super) path: WritePath,
    pub(super) record_bytes: usize,
    pub(super) records_per_request: usize,
    pub(super) partitions: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replication_factor: Option<u32>,
    pub(super) producers: u32,
    #[serde(serialize_with = "acks_name")]
    pub(super) acks: Acks,
    pub(super) flush: Flush,
    #[serde(serialize_with = "codec_name")]
    pub(super) compression: Compression,
    /// The target rate, or `None` to send each request as soon as the previous response arrives.
    pub(super) records_per_second: Option<u64>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn acks_name<S: serde::Serializer>(acks: &Acks, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(acks.as_str())
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn codec_name<S: serde::Serializer>(codec: &Compression, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(codec.name())
}

impl LoadArgs {
    /// Validates the options and returns the load for the first partition count, ignoring a
    /// percentage `--rate`. An error names the option and its bounds.
    pub(super) fn check(&self) -> Result<Load, Failure> {
        let reject = |message: String| Err(Failure::new(Exit::Usage, message));
        let size = self.record_size;
        if !(RECORD_BYTES_MIN..=RECORD_BYTES_MAX).contains(&size) {
            return reject(format!(
                "--record-size {size}: must be {RECORD_BYTES_MIN} to {RECORD_BYTES_MAX}"
            ));
        }
        let batch = match (self.path, self.batch) {
            (WritePath::Single | WritePath::Keyless, None) => RequestSize::Records(1),
            (WritePath::Single | WritePath::Keyless, Some(batch)) if batch.records(size) != 1 => {
                let path = self.path.name();
                return reject(format!(
                    "--batch {batch}: --path {path} sends one record per request"
                ));
            }
            (_, Some(batch)) => batch,
            (WritePath::Raw | WritePath::Kafka | WritePath::Json | WritePath::Ndjson, None) => {
                RequestSize::Bytes(DEFAULT_BATCH_BYTES)
            }
        };
        let records = batch.records(size);
        let bytes = records.saturating_mul(size);
        if bytes > BATCH_BYTES_MAX {
            return reject(format!(
                "--batch {batch} × --record-size {size} is {bytes} B: must be at most {BATCH_BYTES_MAX}"
            ));
        }
        let producers = usize::try_from(self.producers).expect("at most 1024");
        if bytes * producers > REQUESTS_BYTES_MAX {
            return reject(format!(
                "--producers {producers} × {bytes} B per request: must be at most {REQUESTS_BYTES_MAX} B in total"
            ));
        }
        if self.path == WritePath::Kafka && self.acks.acks() == Acks::None {
            return reject(
                "--acks none: there are no responses to measure with --path kafka".into(),
            );
        }
        if let Some(replicas @ (0 | 2 | 4 | 6..)) = self.replication_factor {
            return reject(format!("--replication-factor {replicas}: must be 1, 3 or 5"));
        }
        Ok(Load {
            path: self.path,
            record_bytes: size,
            records_per_request: records,
            partitions: self.partitions.first().copied().unwrap_or(1),
            replication_factor: self.replication_factor,
            producers: self.producers,
            acks: self.acks.acks(),
            flush: self.flush,
            compression: self.compression,
            records_per_second: match self.rate {
                Some(Rate::Records(records)) => Some(records),
                Some(Rate::Percent(_)) | None => None,
            },
        })
    }
}

impl Load {
    /// Returns a load of one producer that writes one record at a time to one partition.
    pub(super) fn one_record() -> Self {
        Self {
            path: WritePath::Raw,
            record_bytes: RECORD_BYTES,
            records_per_request: 1,
            partitions: 1,
            replication_factor: None,
            producers: 1,
            acks: Acks::Quorum,
            flush: Flush::Always,
            compression: Compression::None,
            records_per_second: None,
        }
    }

    /// Returns a load of single-record JSON requests at a fixed rate.
    pub(super) fn single(records_per_second: u64) -> Self {
        Self {
            path: WritePath::Single,
            partitions: 16,
            producers: 16,
            records_per_second: Some(records_per_second),
            ..Self::one_record()
        }
    }

    /// Returns the total size of the values in one request.
    pub(super) fn request_bytes(&self) -> usize {
        self.record_bytes * self.records_per_request
    }

    /// Returns the topic settings that this load needs.
    pub(super) fn settings(&self) -> Vec<(&'static str, String)> {
        let mut settings = vec![("flush.policy", self.flush.name().to_owned())];
        if self.path == WritePath::Kafka && self.acks == Acks::Leader {
            settings.push(("acks.one.policy", "leader".to_owned()));
        }
        let broker_compresses = !matches!(self.path, WritePath::Raw | WritePath::Kafka);
        if self.compression != Compression::None && broker_compresses {
            settings.push(("compression.type", self.compression.name().to_owned()));
        }
        if self.request_bytes() > LARGE_BATCH_BYTES {
            settings.push(("max.message.bytes", (8 << 20).to_string()));
        }
        settings
    }
}

impl DurationArgs {
    /// Rejects a duration or warm-up that is out of bounds.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let seconds = self.duration.as_secs();
        if !(1..=SECONDS_MAX).contains(&seconds) || self.warm_up.as_secs() > SECONDS_MAX {
            let message = "--duration must be 1s to 24h, and --warm-up 0s to 24h";
            return Err(Failure::new(Exit::Usage, message));
        }
        Ok(())
    }
}

impl Flush {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Interval => "interval",
            Self::Os => "os",
        }
    }
}

impl WritePath {
    /// Returns the value of `--path` that selects this variant.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Kafka => "kafka",
            Self::Json => "json",
            Self::Ndjson => "ndjson",
            Self::Single => "single",
            Self::Keyless => "keyless",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        load: LoadArgs,
    }

    fn check(line: &str) -> Result<Load, Failure> {
        let args = ["bench"].into_iter().chain(line.split_whitespace());
        CommandLine::try_parse_from(args).unwrap().load.check()
    }

    #[test]
    fn records_per_request_follows_the_batch_options() {
        for (line, records) in [
            ("", 655),
            ("--path single", 1),
            ("--batch 1000", 1000),
            ("--batch 1MiB --record-size 1024", 1024),
            ("--batch 10B", 1),
        ] {
            assert_eq!(check(line).unwrap().records_per_request, records, "{line}");
        }
    }

    #[test]
    fn a_validation_error_names_the_option_and_its_bounds() {
        for (line, expected) in [
            ("--record-size 31", "--record-size 31: must be 32 to 1048576"),
            ("--path single --batch 2", "--batch 2: --path single sends one record per request"),
            ("--batch 5MiB", "at most 4194304"),
            ("--batch 4MiB --record-size 1024 --producers 129", "at most 536870912 B in total"),
            ("--replication-factor 2", "--replication-factor 2: must be 1, 3 or 5"),
            ("--path kafka --acks none", "--acks none: there are no responses"),
        ] {
            let failure = check(line).unwrap_err();
            assert_eq!(failure.exit, Exit::Usage);
            assert!(failure.message.contains(expected), "{line}: {}", failure.message);
        }
    }
}
