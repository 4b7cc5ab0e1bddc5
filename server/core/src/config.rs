//! Node configuration: structs whose fields are flags, environment variables and configuration file
//! keys.
//!
//! In order of precedence, a value comes from a flag, an `OTTLA_*` variable, the `--config` file or
//! the default.

mod explain;
mod explicit;
mod file;
mod invalid_flag;
mod listener;
mod live;
mod plain_value;
mod sample;
pub mod share_defaults;
mod shared;
mod topic_settings;
mod trace_url;
pub mod units;
mod web;

use clap::{Args as _, Command, FromArgMatches as _};
use protocol::TopicName;
use raft::NodeId;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;
use tracing_subscriber::filter::{LevelFilter, Targets};

pub use explain::{ExplainedSetting, explain, setting_names};
pub use explicit::ExplicitSettings;
pub use file::SettingsFile;
pub use invalid_flag::InvalidFlag;
pub use listener::KafkaListener;
pub use live::{ClusterSettings, LIVE, LiveConfig, check_live};
pub use plain_value::plain_value;
pub use protocol::levels::FEATURE_LEVEL;
pub use sample::sample;
pub use topic_settings::TopicSettings;
pub use trace_url::TraceUrl;
pub use web::{ConsoleAccess, ConsoleColour, HostName, WebOrigin};

/// The storage engine for log entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Engine {
    /// Segment files, 64 MiB each by default.
    #[default]
    Segment,
    /// The sled embedded database.
    Sled,
}

/// The format of log output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum LogFormat {
    /// Plain text lines.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// An initial member of a cluster, written as `id=host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    /// The id of the node.
    pub id: u64,
    /// The node's peer address.
    pub peer: String,
}

/// How a node finds its cluster on first start. Later starts use the state in the data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Bootstrap {
    /// Bootstraps a cluster of these nodes, which include this one. An empty list means a
    /// single-node cluster.
    Found(Vec<InitialMember>),
    /// Joins an existing cluster through one of these peer addresses.
    Join(Vec<String>),
}

/// The settings of one node. Each field defines a flag with its help and default, an `OTTLA_*`
/// environment variable, and a key of the `--config` file.
#[derive(Debug, Clone, PartialEq, Eq, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub struct Config {
    // This comes first, because the other fields remove their values from the matches.
    #[command(flatten)]
    pub explicit: ExplicitSettings,
    /// Unique node id, starting at 1; never reuse it with another data directory
    #[arg(long, env = "OTTLA_NODE_ID", value_name = "N", default_value = "1")]
    pub node_id: u64,
    /// Directory for this node's data
    #[arg(long, env = "OTTLA_DATA", value_name = "DIR", default_value = "ottla-data")]
    pub data: PathBuf,
    /// Address of the HTTP listener
    #[arg(long, env = "OTTLA_HTTP", value_name = "HOST:PORT", default_value = "127.0.0.1:8080")]
    pub http: String,
    /// HTTP address to advertise to clients [default: the bound address]
    #[arg(long, env = "OTTLA_ADVERTISE_HTTP", value_name = "HOST:PORT")]
    pub advertise_http: Option<String>,
    /// Additional host name to accept in HTTP requests, or *.NAME for all subdomains; repeatable
    #[arg(long = "http-host", env = "OTTLA_HTTP_HOST", value_name = "NAME", value_delimiter = ',')]
    pub http_hosts: Vec<HostName>,
    /// Web origin allowed to make cross-origin HTTP requests; repeatable [default: none]
    #[arg(long = "cors-origin", env = "OTTLA_CORS_ORIGIN", value_name = "ORIGIN")]
    #[arg(value_delimiter = ',')]
    pub cors_origins: Vec<WebOrigin>,
    /// Access mode of the web console, served at / on the HTTP address
    #[arg(long, env = "OTTLA_CONSOLE", value_enum, default_value = "on")]
    pub console: ConsoleAccess,
    /// Cluster name shown in the console, such as production
    #[arg(long, env = "OTTLA_CONSOLE_NAME", value_name = "NAME", hide_short_help = true)]
    pub console_name: Option<String>,
    /// Colour of the cluster name in the console
    #[arg(long, env = "OTTLA_CONSOLE_COLOUR", value_enum, default_value = "teal")]
    #[arg(hide_short_help = true)]
    pub console_colour: ConsoleColour,
    /// Address of the Kafka listener, or none; for several listeners, use NAME=HOST:PORT
    #[arg(long, env = "OTTLA_KAFKA", value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    #[arg(value_delimiter = ',')]
    pub kafka: Vec<KafkaListener>,
    /// Address to advertise to Kafka clients, per listener name [default: the bound address]
    #[arg(long, env = "OTTLA_ADVERTISE_KAFKA", value_name = "HOST:PORT", value_delimiter = ',')]
    pub advertise_kafka: Vec<KafkaListener>,
    /// Create missing topics when Kafka clients request them
    #[arg(long, env = "OTTLA_AUTO_CREATE_TOPICS", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL")]
    pub auto_create_topics: bool,
    /// Default number of partitions for new topics
    #[arg(long, env = "OTTLA_NEW_TOPIC_PARTITIONS", value_name = "N", default_value_t = 1)]
    #[arg(hide_short_help = true, value_parser = clap::value_parser!(u32).range(1..))]
    pub new_topic_partitions: u32,
    /// Default settings for new topics, as NAME=VALUE,… (for example retention.ms=1d)
    #[arg(long, env = "OTTLA_NEW_TOPIC_SETTINGS", value_name = "SETTINGS", default_value = "")]
    #[arg(hide_short_help = true)]
    pub new_topic_settings: TopicSettings,
    /// Address of the listener for other nodes
    #[arg(long, env = "OTTLA_PEER", value_name = "HOST:PORT", default_value = "127.0.0.1:7001")]
    pub peer: String,
    /// Address to advertise to other nodes [default: the bound address]
    #[arg(long, env = "OTTLA_ADVERTISE_PEER", value_name = "HOST:PORT")]
    pub advertise_peer: Option<String>,
    /// Allow access from other machines without authentication; every client is an administrator
    #[arg(long, env = "OTTLA_INSECURE", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL")]
    pub insecure: bool,
    /// Require TLS and authentication, using this node's directory from `ottla security init`
    #[arg(long, env = "OTTLA_SECURE", value_name = "DIR")]
    pub secure: Option<PathBuf>,
    /// With --secure: also accept plaintext connections, with full permissions, while migrating a
    /// cluster to TLS
    #[arg(long, env = "OTTLA_ALLOW_PLAINTEXT", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL", hide_short_help = true)]
    pub allow_plaintext: bool,
    /// With --secure: reject clients that present no certificate
    #[arg(long, env = "OTTLA_REQUIRE_CLIENT_CERTIFICATES", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL", hide_short_help = true)]
    pub require_client_certificates: bool,
    /// With --secure: serve /metrics without authentication; metrics reveal topic and consumer
    /// group names
    #[arg(long, env = "OTTLA_PUBLIC_METRICS", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL", hide_short_help = true)]
    pub public_metrics: bool,
    /// With --secure: rules that map certificates from other CAs to user names, as in Kafka's
    /// ssl.principal.mapping.rules
    #[arg(long, env = "OTTLA_CERTIFICATE_NAMES", value_name = "RULES", hide_short_help = true)]
    #[arg(default_value = "DEFAULT")]
    pub certificate_names: String,
    /// With --secure: also accept tokens (JWT) signed by this identity provider
    #[arg(long, env = "OTTLA_OIDC_ISSUER", value_name = "URL", hide_short_help = true)]
    pub oidc_issuer: Option<String>,
    /// Required audience (aud claim) of the identity provider's tokens
    #[arg(long, env = "OTTLA_OIDC_AUDIENCE", value_name = "NAME", default_value = "ottla")]
    #[arg(hide_short_help = true)]
    pub oidc_audience: String,
    /// Token claim that contains the user name
    #[arg(long, env = "OTTLA_OIDC_USER_CLAIM", value_name = "CLAIM", default_value = "sub")]
    #[arg(hide_short_help = true)]
    pub oidc_user_claim: String,
    /// Prefix for the identity provider's user names, which keeps them apart from local users; if
    /// it is empty, they share their ACLs [default: sso:]
    #[arg(long, env = "OTTLA_OIDC_USER_PREFIX", value_name = "PREFIX", hide_short_help = true)]
    pub oidc_user_prefix: Option<String>,
    /// Identity provider user to treat as an administrator, with its prefix; repeatable
    /// [default: none]
    #[arg(long = "oidc-admin", env = "OTTLA_OIDC_ADMIN", value_name = "USER")]
    #[arg(value_delimiter = ',', hide_short_help = true)]
    pub oidc_admins: Vec<String>,
    /// File for the audit log of changes and denied requests, with user and source address, as JSON
    /// lines
    #[arg(long, env = "OTTLA_AUDIT_FILE", value_name = "PATH", hide_short_help = true)]
    pub audit_file: Option<PathBuf>,
    /// Topic for the audit log, such as `__audit`; created if it does not exist
    #[arg(long, env = "OTTLA_AUDIT_TOPIC", value_name = "TOPIC", hide_short_help = true)]
    #[arg(value_parser = |name: &str| TopicName::new(name).map_err(|invalid| invalid.message))]
    pub audit_topic: Option<TopicName>,
    /// File with the secret shared by all nodes of the cluster [default: one for each user and
    /// machine]
    #[arg(long, env = "OTTLA_CLUSTER_SECRET_FILE", value_name = "PATH")]
    pub cluster_secret_file: Option<PathBuf>,
    /// Time after which the replicas of an unreachable node are reassigned, in milliseconds; 0
    /// disables repair
    #[arg(long = "repair-after-ms", env = "OTTLA_REPAIR_AFTER_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "900000", hide_short_help = true)]
    pub repair_after: Duration,
    /// Period in which every segment is read once to detect corruption, and compared with the other
    /// replicas, in milliseconds; 0 disables scrubbing and background comparisons
    #[arg(long = "scrub-every-ms", env = "OTTLA_SCRUB_EVERY_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "604800000", hide_short_help = true)]
    pub scrub_every: Duration,
    /// Interval between replica balance checks, in milliseconds; 0 disables them
    #[arg(long = "balance-every-ms", env = "OTTLA_BALANCE_EVERY_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "60000", hide_short_help = true)]
    pub balance_every: Duration,
    /// Rate limit for sending and for receiving data of new replicas, in bytes per second; 0 means
    /// unlimited
    #[arg(long, env = "OTTLA_MOVE_BYTES_PER_SECOND", value_name = "BYTES", hide_short_help = true)]
    #[arg(default_value = "67108864")]
    #[arg(value_parser = units::bytes::<u64>)]
    pub move_bytes_per_second: u64,
    /// Time to keep serving after SIGTERM while /readyz returns 503 to load balancers, in
    /// milliseconds
    #[arg(long = "drain-ms", env = "OTTLA_DRAIN_MS", value_name = "MS", default_value = "0")]
    #[arg(value_parser = milliseconds, hide_short_help = true)]
    pub drain: Duration,
    /// Maximum time to wait after SIGTERM until every partition has a quorum without this node, in
    /// milliseconds
    #[arg(long = "safe-stop-wait-ms", env = "OTTLA_SAFE_STOP_WAIT_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "0", hide_short_help = true)]
    pub safe_stop_wait: Duration,
    /// Rack of this node; the replicas of a partition are spread across racks
    #[arg(long, env = "OTTLA_RACK")]
    pub rack: Option<String>,
    /// Bootstrap a cluster from these node ids and peer addresses, including this node
    #[arg(long, env = "OTTLA_INITIAL", value_name = "ID=HOST:PORT", value_delimiter = ',')]
    pub initial: Vec<InitialMember>,
    /// Join an existing cluster through any of these peer addresses
    #[arg(long, env = "OTTLA_JOIN", value_name = "HOST:PORT", value_delimiter = ',')]
    pub join: Vec<String>,
    /// Write the bound addresses to this file as JSON; useful with port 0
    #[arg(long, env = "OTTLA_ADDRESSES_FILE", value_name = "PATH")]
    pub addresses_file: Option<PathBuf>,
    /// Storage engine for partition logs
    #[arg(long, env = "OTTLA_ENGINE", value_enum, default_value = "segment")]
    pub engine: Engine,
    /// Format of log output
    #[arg(long, env = "OTTLA_LOG_FORMAT", value_enum, default_value = "text")]
    pub log_format: LogFormat,
    /// Log level: error, warn, info, debug, or a filter such as raft=debug,info
    #[arg(long, env = "OTTLA_LOG_LEVEL", value_name = "FILTER", default_value = "info")]
    pub log_level: String,
    /// Log requests slower than this, with a breakdown of their time, in milliseconds; 0 disables
    /// it
    #[arg(long = "slow-request-ms", env = "OTTLA_SLOW_REQUEST_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "1000", hide_short_help = true)]
    pub slow_request: Duration,
    /// OpenTelemetry endpoint for request traces (OTLP over HTTP), or none
    #[arg(long, env = "OTTLA_TRACE_URL", value_name = "URL", default_value = "none")]
    #[arg(hide_short_help = true)]
    pub trace_url: TraceUrl,
    /// Trace one in N requests that have no traceparent; 0 disables sampling
    #[arg(long, env = "OTTLA_TRACE_EVERY", value_name = "N", default_value = "1000")]
    #[arg(hide_short_help = true)]
    pub trace_every: u32,
    /// URL of a Confluent-compatible schema registry, to show Avro, Protobuf and JSON Schema
    /// records as JSON
    #[arg(long, env = "OTTLA_SCHEMA_REGISTRY", value_name = "URL", hide_env_values = true)]
    pub schema_registry: Option<String>,
    /// File with USER:PASSWORD for the schema registry
    #[arg(long, env = "OTTLA_SCHEMA_REGISTRY_CREDENTIALS", value_name = "PATH")]
    #[arg(hide_short_help = true)]
    pub schema_registry_credentials: Option<PathBuf>,
    /// PEM file with the CA certificates of the schema registry [default: the system's]
    #[arg(long, env = "OTTLA_SCHEMA_REGISTRY_CA", value_name = "PATH", hide_short_help = true)]
    pub schema_registry_ca: Option<PathBuf>,
    /// Size at which a segment is sealed, in bytes
    #[arg(long, env = "OTTLA_SEGMENT_BYTES", value_name = "BYTES", default_value = "67108864")]
    #[arg(hide_short_help = true)]
    #[arg(value_parser = units::bytes::<u64>)]
    pub segment_bytes: u64,
    /// Interval between retention checks, and between comparisons of the replicas' state, in
    /// milliseconds
    #[arg(long = "retention-check-ms", env = "OTTLA_RETENTION_CHECK_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "300000", hide_short_help = true)]
    pub retention_check: Duration,
    /// Number of group coordinators to create when the first consumer group is used, 1 to 256
    #[arg(long, env = "OTTLA_COORDINATORS", value_name = "COUNT", default_value = "16")]
    #[arg(hide_short_help = true)]
    pub coordinators: u32,
    /// Time a consumer group waits for further changes before it rebalances, in milliseconds
    #[arg(long = "rebalance-delay-ms", env = "OTTLA_REBALANCE_DELAY_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "50", hide_short_help = true)]
    pub rebalance_delay: Duration,
    /// Time a consumer group retains committed offsets of topics it no longer reads, in
    /// milliseconds; 0 keeps them until the group or topic is deleted
    #[arg(long = "offset-retention-ms", env = "OTTLA_OFFSET_RETENTION_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "0", hide_short_help = true)]
    pub offset_retention: Duration,
    /// Longest transaction timeout that a producer may request, in milliseconds
    #[arg(
        long = "transaction-timeout-max-ms",
        env = "OTTLA_TRANSACTION_TIMEOUT_MAX_MS",
        value_name = "MS"
    )]
    #[arg(value_parser = milliseconds, default_value = "3600000", hide_short_help = true)]
    pub transaction_timeout_max: Duration,
    /// Time an unused transactional id is retained, in milliseconds
    #[arg(
        long = "transactional-id-expiration-ms",
        env = "OTTLA_TRANSACTIONAL_ID_EXPIRATION_MS",
        value_name = "MS"
    )]
    #[arg(value_parser = milliseconds, default_value = "604800000", hide_short_help = true)]
    pub transactional_id_expiration: Duration,
    /// Highest feature level to support; lower it only to test upgrades
    #[arg(long, env = "OTTLA_FEATURE_LEVEL", value_name = "LEVEL", hide = true)]
    #[arg(default_value_t = FEATURE_LEVEL)]
    #[arg(value_parser = clap::value_parser!(u32).range(i64::from(protocol::levels::FLOOR_LEVEL)..))]
    pub feature_level: u32,
    /// Size of the cache of recent entries, shared by all logs, in bytes
    #[arg(long, env = "OTTLA_TAIL_CACHE_BYTES", value_name = "BYTES", default_value = "67108864")]
    #[arg(hide_short_help = true)]
    #[arg(value_parser = units::bytes::<usize>)]
    pub tail_cache_bytes: usize,
    /// Free disk space below which the disk is reported as low, in bytes [default: 5 %, at most
    /// 10 GiB]
    #[arg(long, env = "OTTLA_DISK_LOW_BYTES", value_name = "BYTES", hide_short_help = true)]
    #[arg(value_parser = units::bytes::<u64>)]
    pub disk_low_bytes: Option<u64>,
    /// Free disk space below which records are rejected, in bytes [default: 2 %, at most 1 GiB]
    #[arg(long, env = "OTTLA_DISK_FULL_BYTES", value_name = "BYTES", hide_short_help = true)]
    #[arg(value_parser = units::bytes::<u64>)]
    pub disk_full_bytes: Option<u64>,
    /// Disk space reserved for trimming and starting on a full disk, in bytes [default: 1 %, 4 to
    /// 16 MiB]
    #[arg(long, env = "OTTLA_DISK_RESERVE_BYTES", value_name = "BYTES", hide_short_help = true)]
    #[arg(value_parser = units::bytes::<u64>)]
    pub disk_reserve_bytes: Option<u64>,
    /// Interval between heartbeat rounds, which the node's partitions share in rotation, in
    /// milliseconds
    #[arg(long = "heartbeat-ms", env = "OTTLA_HEARTBEAT_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "150", hide_short_help = true)]
    pub heartbeat: Duration,
    /// Minimum election timeout, in milliseconds
    #[arg(long = "election-min-ms", env = "OTTLA_ELECTION_MIN_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "600", hide_short_help = true)]
    pub election_min: Duration,
    /// Maximum election timeout, in milliseconds
    #[arg(long = "election-max-ms", env = "OTTLA_ELECTION_MAX_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "1000", hide_short_help = true)]
    pub election_max: Duration,
    /// Maximum replicas per broker, which bounds their memory use; set the same value on all nodes
    #[arg(long, env = "OTTLA_REPLICAS_MAX", value_name = "N", default_value = "4000")]
    #[arg(hide_short_help = true)]
    pub replicas_max: usize,
    /// Maximum payload bytes waiting to be committed
    #[arg(long, env = "OTTLA_PROPOSAL_BYTES_MAX", value_name = "BYTES", hide_short_help = true)]
    #[arg(default_value = "134217728")]
    #[arg(value_parser = units::bytes::<usize>)]
    pub proposal_bytes_max: usize,
    /// Maximum bytes of in-flight produce requests
    #[arg(long, env = "OTTLA_PRODUCE_BYTES_MAX", value_name = "BYTES", hide_short_help = true)]
    #[arg(default_value = "134217728")]
    #[arg(value_parser = units::bytes::<usize>)]
    pub produce_bytes_max: usize,
    /// Maximum number of in-flight fetches, including those waiting for records
    #[arg(long, env = "OTTLA_FETCHES_MAX", value_name = "N", default_value = "4096")]
    #[arg(hide_short_help = true)]
    pub fetches_max: usize,
    /// Maximum size of an HTTP request body, in bytes
    #[arg(long, env = "OTTLA_HTTP_BODY_BYTES_MAX", value_name = "BYTES", hide_short_help = true)]
    #[arg(default_value = "67108864")]
    #[arg(value_parser = units::bytes::<usize>)]
    pub http_body_bytes_max: usize,
    /// Maximum number of in-flight HTTP requests
    #[arg(long, env = "OTTLA_HTTP_REQUESTS_MAX", value_name = "N", default_value = "4096")]
    #[arg(hide_short_help = true)]
    pub http_requests_max: usize,
    /// Maximum number of Kafka client connections
    #[arg(long, env = "OTTLA_KAFKA_CONNECTIONS_MAX", value_name = "N", default_value = "8192")]
    #[arg(hide_short_help = true)]
    pub kafka_connections_max: usize,
    /// Maximum number of HTTP connections
    #[arg(long, env = "OTTLA_HTTP_CONNECTIONS_MAX", value_name = "N", default_value = "8192")]
    #[arg(hide_short_help = true)]
    pub http_connections_max: usize,
    /// Location for the old records of tiered topics: `s3://BUCKET/PREFIX`, or a directory that all
    /// nodes share
    #[arg(long, env = "OTTLA_TIER_LOCATION", value_name = "LOCATION")]
    pub tier_location: Option<String>,
    /// Memory that this node may use, in bytes; it sizes all caches and buffers, and lowers the
    /// defaults of their settings [default: the limit of the container, or the machine's memory]
    #[arg(long, env = "OTTLA_MEMORY_LIMIT_BYTES", value_name = "BYTES")]
    #[arg(value_parser = units::bytes::<usize>)]
    pub memory_limit_bytes: Option<usize>,
    /// Memory for the records being read; lower it only to test reads that wait for memory
    #[arg(long, env = "OTTLA_READ_MEMORY_BYTES", value_name = "BYTES", hide = true)]
    #[arg(value_parser = units::bytes::<usize>)]
    pub read_memory_bytes: Option<usize>,
}

impl Config {
    /// Returns the prefix of the names of the identity provider's users.
    pub fn oidc_prefix(&self) -> &str {
        self.oidc_user_prefix.as_deref().unwrap_or("sso:")
    }
}

impl Default for Config {
    fn default() -> Self {
        let matches = flags().get_matches_from([NAME]);
        Self::from_arg_matches(&matches).expect("every default is valid for its flag")
    }
}

/// The command name that clap requires. It is not part of the errors that users see.
const NAME: &str = "ottla";

/// Returns a command with the node's flags.
fn flags_with_variables() -> Command {
    Config::augment_args(Command::new(NAME))
}

/// Returns a command with the node's flags that ignores environment variables.
fn flags() -> Command {
    flags_with_variables().mut_args(|flag| flag.env(None::<&'static str>))
}

fn milliseconds(text: &str) -> Result<Duration, units::InvalidQuantity> {
    units::milliseconds(text).map(Duration::from_millis)
}

/// The maximum decompressed size of a stored batch when the node reads its records.
pub const DECOMPRESSED_BATCH_BYTES_MAX: usize = 128 << 20;

/// The minimum segment size, in bytes.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// The maximum number of group coordinators. Each is a Raft group on up to three nodes.
pub const COORDINATORS_MAX: u32 = 256;
/// The maximum rebalance delay. The members of a group wait for the whole delay.
const REBALANCE_DELAY_MAX: Duration = Duration::from_mins(1);
/// The maximum time that a node keeps serving after it is asked to stop.
const DRAIN_MAX: Duration = Duration::from_mins(10);
/// The maximum time that a node waits until it is safe to stop.
const SAFE_STOP_WAIT_MAX: Duration = Duration::from_hours(1);
/// The minimum interval between retention checks, each of which examines every segment of the node.
const RETENTION_CHECK_MIN: Duration = Duration::from_millis(10);
/// The minimum time after which offsets, transactions and transactional ids expire. Zero is
/// rejected because it means "never" in other settings.
const EXPIRATION_MIN: Duration = Duration::from_secs(1);

/// An invalid configuration that prevents a node from starting. The message names the settings
/// involved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

impl Config {
    /// Returns how the node finds its cluster on first start.
    pub fn bootstrap(&self) -> Bootstrap {
        if self.join.is_empty() {
            Bootstrap::Found(self.initial.clone())
        } else {
            Bootstrap::Join(self.join.clone())
        }
    }

    fn check_expiration_times(&self) -> Result<(), ConfigError> {
        let offset_retention = Some(self.offset_retention).filter(|time| !time.is_zero());
        let times = [
            ("offset-retention-ms", offset_retention.unwrap_or(Duration::MAX)),
            ("transaction-timeout-max-ms", self.transaction_timeout_max),
            ("transactional-id-expiration-ms", self.transactional_id_expiration),
        ];
        times.into_iter().find(|(_, time)| *time < EXPIRATION_MIN).map_or(Ok(()), |(name, time)| {
            Err(ConfigError(format!(
                "{name} {} is below {}",
                time.as_millis(),
                EXPIRATION_MIN.as_millis()
            )))
        })
    }

    /// Validates the configuration. The error names the invalid or conflicting settings.
    pub fn check(&self) -> Result<(), ConfigError> {
        let invalid = |message: String| Err(ConfigError(message));
        if self.node_id == 0 {
            return invalid("node-id is 0: ids begin at 1".into());
        }
        if self.node_id > NodeId::MAX.0 {
            return invalid(format!("node-id is {}: the maximum is {}", self.node_id, NodeId::MAX));
        }
        if self.heartbeat.is_zero() || self.heartbeat * 2 > self.election_min {
            return invalid(format!(
                "heartbeat-ms {} and election-min-ms {}: the election timeout must cover at least two \
                 heartbeats",
                self.heartbeat.as_millis(),
                self.election_min.as_millis()
            ));
        }
        if self.election_min >= self.election_max {
            return invalid(format!(
                "election-min-ms {} is not below election-max-ms {}",
                self.election_min.as_millis(),
                self.election_max.as_millis()
            ));
        }
        if self.segment_bytes < SEGMENT_BYTES_MIN {
            return invalid(format!(
                "segment-bytes {} is below {SEGMENT_BYTES_MIN}",
                self.segment_bytes
            ));
        }
        if self.retention_check < RETENTION_CHECK_MIN {
            return invalid(format!(
                "retention-check-ms {} is below {}",
                self.retention_check.as_millis(),
                RETENTION_CHECK_MIN.as_millis()
            ));
        }
        self.check_expiration_times()?;
        if self.drain > DRAIN_MAX {
            let drain = self.drain.as_millis();
            let max = DRAIN_MAX.as_millis();
            return invalid(format!("drain-ms {drain} is above {max}"));
        }
        if self.coordinators == 0 || self.coordinators > COORDINATORS_MAX {
            let count = self.coordinators;
            return invalid(format!(
                "coordinators is {count}: 1 to {COORDINATORS_MAX} are allowed"
            ));
        }
        if self.rebalance_delay > REBALANCE_DELAY_MAX {
            return invalid(format!(
                "rebalance-delay-ms {} is above {}",
                self.rebalance_delay.as_millis(),
                REBALANCE_DELAY_MAX.as_millis()
            ));
        }
        self.check_limits()?;
        listener::check(&self.kafka, &self.advertise_kafka)?;
        self.check_log_level()?;
        self.check_schema_registry()?;
        self.check_bootstrap()
    }

    fn check_limits(&self) -> Result<(), ConfigError> {
        if self.safe_stop_wait > SAFE_STOP_WAIT_MAX {
            let wait = self.safe_stop_wait.as_millis();
            let max = SAFE_STOP_WAIT_MAX.as_millis();
            return Err(ConfigError(format!("safe-stop-wait-ms {wait} is above {max}")));
        }
        for (name, limit) in [
            ("replicas-max", self.replicas_max),
            ("fetches-max", self.fetches_max),
            ("produce-bytes-max", self.produce_bytes_max),
            ("proposal-bytes-max", self.proposal_bytes_max),
            ("http-body-bytes-max", self.http_body_bytes_max),
            ("http-requests-max", self.http_requests_max),
            ("http-connections-max", self.http_connections_max),
            ("kafka-connections-max", self.kafka_connections_max),
        ] {
            if limit == 0 || limit > LIMIT_MAX {
                return Err(ConfigError(format!("{name} is {limit}: 1 to {LIMIT_MAX} is allowed")));
            }
        }
        Ok(())
    }

    fn check_schema_registry(&self) -> Result<(), ConfigError> {
        if let Some(url) = &self.schema_registry {
            return schema::check_url(url)
                .map_err(|error| ConfigError(format!("schema-registry: {error}")));
        }
        if self.schema_registry_credentials.is_some() || self.schema_registry_ca.is_some() {
            let message =
                "schema-registry-credentials and schema-registry-ca require schema-registry";
            return Err(ConfigError(message.into()));
        }
        Ok(())
    }

    fn check_log_level(&self) -> Result<(), ConfigError> {
        // A bare word that is not a level would be parsed as a module name and enable all of that
        // module's output.
        let is_level = |part: &str| {
            let level = part.split_once('=').map_or(part, |(_, level)| level).trim();
            !level.is_empty() && level.parse::<LevelFilter>().is_ok()
        };
        if self.log_level.split(',').all(is_level) && self.log_level.parse::<Targets>().is_ok() {
            return Ok(());
        }
        Err(ConfigError(format!(
            "log-level {:?}: expected off, error, warn, info, debug or trace, or a filter such as \
             raft=debug,info",
            self.log_level
        )))
    }

    fn check_bootstrap(&self) -> Result<(), ConfigError> {
        let invalid = |message: String| Err(ConfigError(message));
        if self.allow_plaintext && self.secure.is_none() {
            return invalid(
                "allow-plaintext requires secure; an unsecured node accepts only plaintext".into(),
            );
        }
        if self.require_client_certificates && (self.secure.is_none() || self.allow_plaintext) {
            return invalid(
                "require-client-certificates requires secure and excludes allow-plaintext".into(),
            );
        }
        if self.oidc_issuer.is_some() && self.secure.is_none() {
            return invalid(
                "oidc-issuer requires secure: an unsecured node does not authenticate".into(),
            );
        }
        if self.oidc_issuer.is_none()
            && (self.oidc_user_prefix.is_some() || !self.oidc_admins.is_empty())
        {
            return invalid("oidc-admin and oidc-user-prefix require oidc-issuer".into());
        }
        let prefix = self.oidc_prefix();
        if let Some(admin) = self.oidc_admins.iter().find(|admin| !admin.starts_with(prefix)) {
            return invalid(format!(
                "oidc-admin {admin:?} matches no user, because oidc-user-prefix is {prefix:?}: \
                 specify {prefix}{admin}"
            ));
        }
        if !self.initial.is_empty() && !self.join.is_empty() {
            let message = "initial and join are mutually exclusive: a node either bootstraps a cluster or joins one";
            return invalid(message.into());
        }
        if let Some(address) = self.join.iter().find(|peer| !is_host_port(peer)) {
            return invalid(format!("join: {address:?} is not HOST:PORT"));
        }
        let mut ids: Vec<u64> = self.initial.iter().map(|member| member.id).collect();
        ids.sort_unstable();
        if ids.array_windows().any(|[a, b]| a == b) {
            return invalid("initial names a node twice".into());
        }
        let mut addresses: Vec<&str> = self.initial.iter().map(|member| &*member.peer).collect();
        addresses.sort_unstable();
        if let Some([address, _]) = addresses.array_windows().find(|[a, b]| a == b) {
            return invalid(format!("initial lists two nodes with the address {address}"));
        }
        if !ids.is_empty() && !ids.contains(&self.node_id) {
            return invalid(format!(
                "initial lists nodes {ids:?}, but node-id is {}: the list must include this node",
                self.node_id
            ));
        }
        Ok(())
    }
}

/// Returns whether `address` has the form `HOST:PORT` with a nonzero port.
fn is_host_port(address: &str) -> bool {
    let is_port = |is_port: &str| is_port.parse::<u16>().is_ok_and(|is_port| is_port > 0);
    address.rsplit_once(':').is_some_and(|(host, suffix)| !host.is_empty() && is_port(suffix))
}

/// The upper bound of every limit, so that it fits a semaphore's permits and a 32-bit byte count.
const LIMIT_MAX: usize = 1 << 31;

impl FromStr for InitialMember {
    type Err = InvalidFlag;
    fn from_str(text: &str) -> Result<Self, InvalidFlag> {
        let member = || text.to_owned();
        let (id, peer) = text.split_once('=').ok_or_else(|| InvalidFlag::Member(member()))?;
        let id = id.parse().map_err(|cause| InvalidFlag::MemberId {
            member: member(),
            id: id.to_owned(),
            cause,
        })?;
        if id == 0 {
            return Err(InvalidFlag::MemberZero(member()));
        }
        if !is_host_port(peer) {
            return Err(InvalidFlag::MemberAddress { member: member(), peer: peer.to_owned() });
        }
        Ok(Self { id, peer: peer.to_owned() })
    }
}

impl fmt::Display for InitialMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.id, self.peer)
    }
}

/// Returns the candidate that is most similar to `name`, if any is similar enough.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    /// The similarity score that a candidate must exceed.
    const SIMILARITY_MIN: f64 = 0.7;
    candidates
        .map(|candidate| (strsim::jaro_winkler(name, candidate), candidate))
        .filter(|(score, _)| *score > SIMILARITY_MIN)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::builder::Str;

    fn parse(args: &[&str]) -> Config {
        let matches = flags().get_matches_from([&[NAME], args].concat());
        Config::from_arg_matches(&matches).unwrap()
    }

    fn check_error(args: &[&str]) -> String {
        parse(args).check().unwrap_err().0
    }

    #[test]
    fn the_default_configuration_is_valid() {
        assert_eq!(Config::default().check(), Ok(()));
    }

    #[test]
    fn an_administrator_of_the_identity_provider_must_have_its_prefix() {
        for (flags, is_valid) in [
            ("--oidc-admin=sso:ops", true),
            ("--oidc-admin=ops", false),
            ("--oidc-admin=ops --oidc-user-prefix=", true),
            ("--oidc-admin=id:ops,sso:ops --oidc-user-prefix=id:", false),
        ] {
            let line = format!("--secure=dir --oidc-issuer=https://id.example {flags}");
            let args: Vec<&str> = line.split(' ').collect();
            assert_eq!(parse(&args).check().is_ok(), is_valid, "{flags}");
        }
    }

    #[test]
    fn every_flag_has_an_environment_variable() {
        for flag in flags_with_variables().get_arguments() {
            let variable = flag.get_long().unwrap().to_uppercase().replace('-', "_");
            assert_eq!(flag.get_env().unwrap().to_str(), Some(&*format!("OTTLA_{variable}")));
        }
    }

    #[test]
    fn every_duration_and_size_accepts_units() {
        for flag in flags().get_arguments() {
            let name = flag.get_long().unwrap();
            let value_name = flag.get_value_names().and_then(<[_]>::first).map(Str::as_str);
            let (with_unit, plain) = match value_name {
                Some("MS") => ("2s", "2000"),
                Some("BYTES") => ("2MB", "2000000"),
                _ => continue,
            };
            let flag = format!("--{name}");
            assert_eq!(parse(&[&flag, with_unit]), parse(&[&flag, plain]), "{name}");
            assert_eq!(plain_value(name, with_unit), plain, "{name}");
        }
    }

    #[test]
    fn the_error_for_conflicting_settings_names_both() {
        for (args, names) in [
            (["--heartbeat-ms", "500"].as_slice(), ["heartbeat-ms", "election-min-ms"]),
            (&["--election-min-ms", "2000"], ["election-min-ms", "election-max-ms"]),
            (&["--initial", "1=a:1", "--join", "b:1"], ["initial", "join"]),
            (&["--node-id", "4", "--initial", "1=a:1,2=b:1"], ["node-id", "initial"]),
        ] {
            let error = check_error(args);
            assert!(names.iter().all(|name| error.contains(name)), "{error}");
        }
    }

    #[test]
    fn initial_members_are_parsed_and_must_be_distinct() {
        let config = parse(&["--initial", "1=a:7001,2=b:7001"]);
        let member = |id, peer: &str| InitialMember { id, peer: peer.into() };
        let expected = Bootstrap::Found(vec![member(1, "a:7001"), member(2, "b:7001")]);
        assert_eq!((config.check(), config.bootstrap()), (Ok(()), expected));
        assert!(check_error(&["--initial", "1=a:1,1=b:1"]).contains("twice"));
        assert!(
            check_error(&["--initial", "1=a:1,2=a:1"]).contains("two nodes with the address a:1")
        );
        assert!(check_error(&["--join", "a:1,b"]).contains("\"b\" is not HOST:PORT"));
        for bad in ["a:1", "0=a:1", "x=a:1", "1=a", "1=a:", "1=:1", "1=a:0", "1=a:70000", "1=a:b"] {
            assert!(bad.parse::<InitialMember>().is_err(), "{bad}");
        }
    }
}
