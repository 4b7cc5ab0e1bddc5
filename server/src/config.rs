//! The settings of a node: one struct, whose fields are flags, variables and keys of a file.
//!
//! A value comes from the first of: flag, `OTTLA_*` environment, the file of `--config`, the defaults.

mod explain;
mod file;
mod listener;
mod live;
mod sample;
mod topic_settings;
mod trace_url;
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
pub use file::SettingsFile;
pub use listener::KafkaListener;
pub use live::{ClusterSettings, LIVE, LiveConfig, check_live};
pub use sample::sample;
pub use topic_settings::TopicSettings;
pub use trace_url::TraceUrl;
pub use web::{ConsoleAccess, ConsoleColour, HostName, WebOrigin};

/// Which engine keeps the frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Engine {
    /// Segment files, each of 64 MiB.
    #[default]
    Segment,
    /// Entries in sled.
    Sled,
}

/// How the log lines look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum LogFormat {
    /// Lines of text.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// A founding node: `id=host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Founder {
    /// The id of the node.
    pub id: u64,
    /// Where peers reach it.
    pub peer: String,
}

/// How a node finds its cluster at its first start. Afterwards its data directory knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Bootstrap {
    /// It founds a cluster with these nodes (itself among them); alone, if there are none.
    Found(Vec<Founder>),
    /// It asks one of these peer addresses to take it in.
    Join(Vec<String>),
}

/// The settings of one node. This is the one table of them: a field is a flag, with its help and its default, an `OTTLA_*`
/// variable, and a key of the file of `--config`.
#[derive(Debug, Clone, PartialEq, Eq, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub struct Config {
    /// This node's id, from 1; never given to another disk
    #[arg(long, env = "OTTLA_NODE_ID", value_name = "N", default_value = "1")]
    pub node_id: u64,
    /// Directory for this node's data
    #[arg(long, env = "OTTLA_DATA", value_name = "DIR", default_value = "ottla-data")]
    pub data: PathBuf,
    /// Where HTTP listens
    #[arg(long, env = "OTTLA_HTTP", value_name = "HOST:PORT", default_value = "127.0.0.1:8080")]
    pub http: String,
    /// Where others are told to reach HTTP [default: the bound address]
    #[arg(long, env = "OTTLA_ADVERTISE_HTTP", value_name = "HOST:PORT")]
    pub advertise_http: Option<String>,
    /// Also serves HTTP under this host name, or *.NAME for all below it; repeatable
    #[arg(long = "http-host", env = "OTTLA_HTTP_HOST", value_name = "NAME", value_delimiter = ',')]
    pub http_hosts: Vec<HostName>,
    /// Lets pages of this origin use HTTP, written as browsers do; repeatable [default: none]
    #[arg(long = "cors-origin", env = "OTTLA_CORS_ORIGIN", value_name = "ORIGIN")]
    #[arg(value_delimiter = ',')]
    pub cors_origins: Vec<WebOrigin>,
    /// The console, which a browser gets at / of the HTTP address
    #[arg(long, env = "OTTLA_CONSOLE", value_enum, default_value = "on")]
    pub console: ConsoleAccess,
    /// What the console calls the cluster, such as production
    #[arg(long, env = "OTTLA_CONSOLE_NAME", value_name = "NAME", hide_short_help = true)]
    pub console_name: Option<String>,
    /// The colour that goes with that name
    #[arg(long, env = "OTTLA_CONSOLE_COLOUR", value_enum, default_value = "teal")]
    #[arg(hide_short_help = true)]
    pub console_colour: ConsoleColour,
    /// Where clients of Kafka's protocol are listened to, or none; several listeners have names: NAME=HOST:PORT
    #[arg(long, env = "OTTLA_KAFKA", value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    #[arg(value_delimiter = ',')]
    pub kafka: Vec<KafkaListener>,
    /// Where they are told to reach the listener of that name [default: the bound address]
    #[arg(long, env = "OTTLA_ADVERTISE_KAFKA", value_name = "HOST:PORT", value_delimiter = ',')]
    pub advertise_kafka: Vec<KafkaListener>,
    /// Makes topics that clients of Kafka's protocol ask for and that are not there
    #[arg(long, env = "OTTLA_AUTO_CREATE_TOPICS", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL")]
    pub auto_create_topics: bool,
    /// Partitions of a new topic that says none
    #[arg(long, env = "OTTLA_NEW_TOPIC_PARTITIONS", value_name = "N", default_value_t = 1)]
    #[arg(hide_short_help = true, value_parser = clap::value_parser!(u32).range(1..))]
    pub new_topic_partitions: u32,
    /// Settings of new topics that are made without these, as NAME=VALUE,…: retention.ms=86400000
    #[arg(long, env = "OTTLA_NEW_TOPIC_SETTINGS", value_name = "SETTINGS", default_value = "")]
    #[arg(hide_short_help = true)]
    pub new_topic_settings: TopicSettings,
    /// Where peers are listened to
    #[arg(long, env = "OTTLA_PEER", value_name = "HOST:PORT", default_value = "127.0.0.1:7001")]
    pub peer: String,
    /// Where peers are told to reach this node [default: the bound address]
    #[arg(long, env = "OTTLA_ADVERTISE_PEER", value_name = "HOST:PORT")]
    pub advertise_peer: Option<String>,
    /// Lets it be reached from other machines, where anybody who reaches it is administrator
    #[arg(long, env = "OTTLA_INSECURE", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL")]
    pub insecure: bool,
    /// Encrypts all connections and has everybody log in, with the files of this node that `ottla security init` made
    #[arg(long, env = "OTTLA_SECURE", value_name = "DIR")]
    pub secure: Option<PathBuf>,
    /// With secure: also takes connections without TLS, whose callers may do everything, while a cluster changes over
    #[arg(long, env = "OTTLA_ALLOW_PLAINTEXT", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL", hide_short_help = true)]
    pub allow_plaintext: bool,
    /// With secure: takes no client that shows no certificate
    #[arg(long, env = "OTTLA_REQUIRE_CLIENT_CERTIFICATES", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL", hide_short_help = true)]
    pub require_client_certificates: bool,
    /// With secure: serves /metrics without a login; they name topics and consumer groups
    #[arg(long, env = "OTTLA_PUBLIC_METRICS", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", default_value = "false", hide_default_value = true)]
    #[arg(action = clap::ArgAction::Set, value_name = "BOOL", hide_short_help = true)]
    pub public_metrics: bool,
    /// With secure: rules that name users by certificates of other authorities, as Kafka's ssl.principal.mapping.rules
    #[arg(long, env = "OTTLA_CERTIFICATE_NAMES", value_name = "RULES", hide_short_help = true)]
    #[arg(default_value = "DEFAULT")]
    pub certificate_names: String,
    /// With secure: also takes tokens (JWT) that this identity provider signed
    #[arg(long, env = "OTTLA_OIDC_ISSUER", value_name = "URL", hide_short_help = true)]
    pub oidc_issuer: Option<String>,
    /// For whom such tokens have to be: their claim aud
    #[arg(long, env = "OTTLA_OIDC_AUDIENCE", value_name = "NAME", default_value = "ottla")]
    #[arg(hide_short_help = true)]
    pub oidc_audience: String,
    /// Their claim that names the user
    #[arg(long, env = "OTTLA_OIDC_USER_CLAIM", value_name = "CLAIM", default_value = "sub")]
    #[arg(hide_short_help = true)]
    pub oidc_user_claim: String,
    /// Prefix for the identity provider's user names, such as sso:, to keep them apart from local users
    #[arg(long, env = "OTTLA_OIDC_USER_PREFIX", value_name = "PREFIX", hide_short_help = true)]
    pub oidc_user_prefix: Option<String>,
    /// A user of the identity provider that is an administrator; repeatable [default: none]
    #[arg(long = "oidc-admin", env = "OTTLA_OIDC_ADMIN", value_name = "USER")]
    #[arg(value_delimiter = ',', hide_short_help = true)]
    pub oidc_admins: Vec<String>,
    /// Writes who changed what, who was refused, and from where, to this file: a JSON object a line
    #[arg(long, env = "OTTLA_AUDIT_FILE", value_name = "PATH", hide_short_help = true)]
    pub audit_file: Option<PathBuf>,
    /// Writes the same lines to this topic, such as `__audit`, which is made if it is missing
    #[arg(long, env = "OTTLA_AUDIT_TOPIC", value_name = "TOPIC", hide_short_help = true)]
    #[arg(value_parser = |name: &str| TopicName::new(name).map_err(|invalid| invalid.message))]
    pub audit_topic: Option<TopicName>,
    /// File with the secret that all nodes of a cluster share [default: one for each user and machine]
    #[arg(long, env = "OTTLA_CLUSTER_SECRET_FILE", value_name = "PATH")]
    pub cluster_secret_file: Option<PathBuf>,
    /// Milliseconds after which other nodes get the replicas of one that does not answer, or 0 for never
    #[arg(long = "repair-after-ms", env = "OTTLA_REPAIR_AFTER_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "900000", hide_short_help = true)]
    pub repair_after: Duration,
    /// Milliseconds in which every segment is read once to find damage, or 0 for never
    #[arg(long = "scrub-every-ms", env = "OTTLA_SCRUB_EVERY_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "604800000", hide_short_help = true)]
    pub scrub_every: Duration,
    /// Milliseconds between looks whether some nodes have much more than others, or 0 for never
    #[arg(long = "balance-every-ms", env = "OTTLA_BALANCE_EVERY_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "60000", hide_short_help = true)]
    pub balance_every: Duration,
    /// Bytes a second that new replicas are sent, and are received, or 0 for no limit
    #[arg(long, env = "OTTLA_MOVE_BYTES_PER_SECOND", value_name = "BYTES", hide_short_help = true)]
    #[arg(default_value = "67108864")]
    pub move_bytes_per_second: u64,
    /// Milliseconds it goes on to serve after SIGTERM, while load balancers see that /readyz says 503
    #[arg(long = "drain-ms", env = "OTTLA_DRAIN_MS", value_name = "MS", default_value = "0")]
    #[arg(value_parser = milliseconds, hide_short_help = true)]
    pub drain: Duration,
    /// Rack; replicas spread over racks
    #[arg(long, env = "OTTLA_RACK")]
    pub rack: Option<String>,
    /// Founds a cluster of these nodes and their peer addresses, this one among them
    #[arg(long, env = "OTTLA_INITIAL", value_name = "ID=HOST:PORT", value_delimiter = ',')]
    pub initial: Vec<Founder>,
    /// Joins the cluster of any of these peer addresses
    #[arg(long, env = "OTTLA_JOIN", value_name = "HOST:PORT", value_delimiter = ',')]
    pub join: Vec<String>,
    /// Writes the bound addresses to this file as JSON, for ports given as 0
    #[arg(long, env = "OTTLA_ADDRESSES_FILE", value_name = "PATH")]
    pub addresses_file: Option<PathBuf>,
    /// Storage engine that keeps the logs
    #[arg(long, env = "OTTLA_ENGINE", value_enum, default_value = "segment")]
    pub engine: Engine,
    /// Form of the log lines
    #[arg(long, env = "OTTLA_LOG_FORMAT", value_enum, default_value = "text")]
    pub log_format: LogFormat,
    /// Which log lines: error, warn, info, debug, or a filter such as raft=debug,info
    #[arg(long, env = "OTTLA_LOG_LEVEL", value_name = "FILTER", default_value = "info")]
    pub log_level: String,
    /// Milliseconds after which the log tells of a request, and what it waited for, or 0 for never
    #[arg(long = "slow-request-ms", env = "OTTLA_SLOW_REQUEST_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "1000", hide_short_help = true)]
    pub slow_request: Duration,
    /// Receiver of OpenTelemetry that traces of requests are sent to (OTLP over HTTP), or none
    #[arg(long, env = "OTTLA_TRACE_URL", value_name = "URL", default_value = "none")]
    #[arg(hide_short_help = true)]
    pub trace_url: TraceUrl,
    /// One of so many requests is traced whose caller names no trace, or 0 for none
    #[arg(long, env = "OTTLA_TRACE_EVERY", value_name = "N", default_value = "1000")]
    #[arg(hide_short_help = true)]
    pub trace_every: u32,
    /// Bytes after which a segment is sealed
    #[arg(long, env = "OTTLA_SEGMENT_BYTES", value_name = "BYTES", default_value = "67108864")]
    #[arg(hide_short_help = true)]
    pub segment_bytes: u64,
    /// Milliseconds between looks at what retention removes
    #[arg(long = "retention-check-ms", env = "OTTLA_RETENTION_CHECK_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "300000", hide_short_help = true)]
    pub retention_check: Duration,
    /// Coordinators of consumer groups that are made when the first group comes, 1 to 256
    #[arg(long, env = "OTTLA_COORDINATORS", value_name = "COUNT", default_value = "16")]
    #[arg(hide_short_help = true)]
    pub coordinators: u32,
    /// Milliseconds that a changed consumer group waits for more changes
    #[arg(long = "rebalance-delay-ms", env = "OTTLA_REBALANCE_DELAY_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "50", hide_short_help = true)]
    pub rebalance_delay: Duration,
    /// Milliseconds that a consumer group keeps the committed offsets of topics it no longer reads
    #[arg(long = "offset-retention-ms", env = "OTTLA_OFFSET_RETENTION_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "604800000", hide_short_help = true)]
    pub offset_retention: Duration,
    /// The highest feature level to support: that of this version, but for tests of upgrades
    #[arg(long, env = "OTTLA_FEATURE_LEVEL", value_name = "LEVEL", hide = true)]
    #[arg(default_value_t = FEATURE_LEVEL)]
    pub feature_level: u32,
    /// Memory for recent entries over all logs
    #[arg(long, env = "OTTLA_TAIL_CACHE_BYTES", value_name = "BYTES", default_value = "67108864")]
    #[arg(hide_short_help = true)]
    pub tail_cache_bytes: usize,
    /// Free bytes of the disk below which it is told as low [default: 5 %, at most 10 GiB]
    #[arg(long, env = "OTTLA_DISK_LOW_BYTES", value_name = "BYTES", hide_short_help = true)]
    pub disk_low_bytes: Option<u64>,
    /// Free bytes of the disk below which no records are taken [default: 2 %, at most 1 GiB]
    #[arg(long, env = "OTTLA_DISK_FULL_BYTES", value_name = "BYTES", hide_short_help = true)]
    pub disk_full_bytes: Option<u64>,
    /// Bytes of the disk held in reserve for trims and starts on a full disk [default: 1 %, 4 to 16 MiB]
    #[arg(long, env = "OTTLA_DISK_RESERVE_BYTES", value_name = "BYTES", hide_short_help = true)]
    pub disk_reserve_bytes: Option<u64>,
    /// Milliseconds between rounds of heartbeats, in which the partitions of a node take turns
    #[arg(long = "heartbeat-ms", env = "OTTLA_HEARTBEAT_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "150", hide_short_help = true)]
    pub heartbeat: Duration,
    /// Shortest silence before an election, in milliseconds
    #[arg(long = "election-min-ms", env = "OTTLA_ELECTION_MIN_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "600", hide_short_help = true)]
    pub election_min: Duration,
    /// Longest silence before an election, in milliseconds
    #[arg(long = "election-max-ms", env = "OTTLA_ELECTION_MAX_MS", value_name = "MS")]
    #[arg(value_parser = milliseconds, default_value = "1000", hide_short_help = true)]
    pub election_max: Duration,
    /// Most replicas that a broker is given, the same on all nodes; each takes up to 2 MB of memory
    #[arg(long, env = "OTTLA_REPLICAS_MAX", value_name = "N", default_value = "4000")]
    #[arg(hide_short_help = true)]
    pub replicas_max: usize,
    /// Most payload bytes that wait to be committed
    #[arg(long, env = "OTTLA_PROPOSAL_BYTES_MAX", value_name = "BYTES", hide_short_help = true)]
    #[arg(default_value = "134217728")]
    pub proposal_bytes_max: usize,
    /// Most bytes of produce requests being worked on
    #[arg(long, env = "OTTLA_PRODUCE_BYTES_MAX", value_name = "BYTES", hide_short_help = true)]
    #[arg(default_value = "134217728")]
    pub produce_bytes_max: usize,
    /// Most fetches being answered or waiting
    #[arg(long, env = "OTTLA_FETCHES_MAX", value_name = "N", default_value = "4096")]
    #[arg(hide_short_help = true)]
    pub fetches_max: usize,
    /// Most bytes of an HTTP request body
    #[arg(long, env = "OTTLA_HTTP_BODY_BYTES_MAX", value_name = "BYTES", hide_short_help = true)]
    #[arg(default_value = "67108864")]
    pub http_body_bytes_max: usize,
    /// Most HTTP requests being answered
    #[arg(long, env = "OTTLA_HTTP_REQUESTS_MAX", value_name = "N", default_value = "4096")]
    #[arg(hide_short_help = true)]
    pub http_requests_max: usize,
    /// Most connections of clients of Kafka's protocol
    #[arg(long, env = "OTTLA_KAFKA_CONNECTIONS_MAX", value_name = "N", default_value = "8192")]
    #[arg(hide_short_help = true)]
    pub kafka_connections_max: usize,
    /// Most HTTP connections
    #[arg(long, env = "OTTLA_HTTP_CONNECTIONS_MAX", value_name = "N", default_value = "8192")]
    #[arg(hide_short_help = true)]
    pub http_connections_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        let matches = flags().get_matches_from([NAME]);
        Self::from_arg_matches(&matches).expect("the defaults are values of their flags")
    }
}

/// How errors of clap would call the command; they are shown without it.
const NAME: &str = "ottla";

/// The flags alone, without the environment.
fn flags() -> Command {
    Config::augment_args(Command::new(NAME)).mut_args(|flag| flag.env(None::<&'static str>))
}

fn milliseconds(text: &str) -> Result<Duration, std::num::ParseIntError> {
    text.parse().map(Duration::from_millis)
}

/// The highest feature level that this build supports. It is raised with the first replicated command, format or value
/// that the previous release cannot read.
pub const FEATURE_LEVEL: u32 = 2;
/// The most bytes that a batch of our own log inflates to when its records are looked at.
pub const INFLATED_BATCH_BYTES_MAX: usize = 128 << 20;

/// The least bytes of a segment: a batch of the largest size fits twice.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;

/// The most coordinators of consumer groups: each is a Raft group on up to three nodes.
pub const COORDINATORS_MAX: u32 = 256;
/// The longest a changed consumer group waits for more changes: its members wait too.
const REBALANCE_DELAY_MAX: Duration = Duration::from_mins(1);
/// The longest time that a node serves after it was told to stop.
const DRAIN_MAX: Duration = Duration::from_mins(10);
/// The least time between two looks at retention: each looks at every segment of the node.
const RETENTION_CHECK_MIN: Duration = Duration::from_millis(10);
/// The shortest offset retention. Zero is refused because other settings use it for "never".
const OFFSET_RETENTION_MIN: Duration = Duration::from_secs(1);

/// Why a node does not start. Names the fields.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

impl Config {
    /// How the node finds its cluster at its first start.
    pub fn bootstrap(&self) -> Bootstrap {
        if self.join.is_empty() {
            Bootstrap::Found(self.initial.clone())
        } else {
            Bootstrap::Join(self.join.clone())
        }
    }

    /// Refuses what cannot work, naming the fields in conflict.
    pub fn check(&self) -> Result<(), ConfigError> {
        let refuse = |why: String| Err(ConfigError(why));
        if self.node_id == 0 {
            return refuse("node-id is 0: ids begin at 1".into());
        }
        if self.node_id > NodeId::MAX.0 {
            return refuse(format!("node-id is {}: the highest is {}", self.node_id, NodeId::MAX));
        }
        if self.heartbeat.is_zero() || self.heartbeat * 2 > self.election_min {
            return refuse(format!(
                "heartbeat-ms {} and election-min-ms {}: an election timeout covers at least two \
                 heartbeats",
                self.heartbeat.as_millis(),
                self.election_min.as_millis()
            ));
        }
        if self.election_min >= self.election_max {
            return refuse(format!(
                "election-min-ms {} is not below election-max-ms {}",
                self.election_min.as_millis(),
                self.election_max.as_millis()
            ));
        }
        if self.segment_bytes < SEGMENT_BYTES_MIN {
            return refuse(format!(
                "segment-bytes {} is below {SEGMENT_BYTES_MIN}",
                self.segment_bytes
            ));
        }
        if self.retention_check < RETENTION_CHECK_MIN {
            return refuse(format!(
                "retention-check-ms {} is below {}",
                self.retention_check.as_millis(),
                RETENTION_CHECK_MIN.as_millis()
            ));
        }
        if self.offset_retention < OFFSET_RETENTION_MIN {
            let (set, least) =
                (self.offset_retention.as_millis(), OFFSET_RETENTION_MIN.as_millis());
            return refuse(format!("offset-retention-ms {set} is below {least}"));
        }
        if self.drain > DRAIN_MAX {
            let (drain, most) = (self.drain.as_millis(), DRAIN_MAX.as_millis());
            return refuse(format!("drain-ms {drain} is above {most}"));
        }
        if self.coordinators == 0 || self.coordinators > COORDINATORS_MAX {
            let count = self.coordinators;
            return refuse(format!("coordinators is {count}: 1 to {COORDINATORS_MAX} are allowed"));
        }
        if self.rebalance_delay > REBALANCE_DELAY_MAX {
            return refuse(format!(
                "rebalance-delay-ms {} is above {}",
                self.rebalance_delay.as_millis(),
                REBALANCE_DELAY_MAX.as_millis()
            ));
        }
        self.check_limits()?;
        listener::check(&self.kafka, &self.advertise_kafka)?;
        self.check_log_level()?;
        self.check_bootstrap()
    }

    fn check_limits(&self) -> Result<(), ConfigError> {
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

    fn check_log_level(&self) -> Result<(), ConfigError> {
        // A word alone would be taken for the name of a module, of which everything is then told.
        let is_level = |part: &str| {
            let level = part.split_once('=').map_or(part, |(_, level)| level).trim();
            !level.is_empty() && level.parse::<LevelFilter>().is_ok()
        };
        if self.log_level.split(',').all(is_level) && self.log_level.parse::<Targets>().is_ok() {
            return Ok(());
        }
        Err(ConfigError(format!(
            "log-level {:?}: give off, error, warn, info, debug or trace, or a filter such as \
             raft=debug,info",
            self.log_level
        )))
    }

    fn check_bootstrap(&self) -> Result<(), ConfigError> {
        let refuse = |why: String| Err(ConfigError(why));
        if self.allow_plaintext && self.secure.is_none() {
            return refuse(
                "allow-plaintext is for nodes that have secure; others take nothing else".into(),
            );
        }
        if self.require_client_certificates && (self.secure.is_none() || self.allow_plaintext) {
            return refuse(
                "require-client-certificates needs secure, without allow-plaintext".into(),
            );
        }
        if self.oidc_issuer.is_some() && self.secure.is_none() {
            return refuse("oidc-issuer is for nodes that have secure: others ask nobody".into());
        }
        if self.oidc_issuer.is_none()
            && (self.oidc_user_prefix.is_some() || !self.oidc_admins.is_empty())
        {
            return refuse("oidc-admin and oidc-user-prefix require oidc-issuer".into());
        }
        if !self.initial.is_empty() && !self.join.is_empty() {
            let why = "initial and join exclude each other: a node founds a cluster or joins one";
            return refuse(why.into());
        }
        if let Some(address) = self.join.iter().find(|at| !is_host_port(at)) {
            return refuse(format!("join: {address:?} is not HOST:PORT"));
        }
        let mut ids: Vec<u64> = self.initial.iter().map(|founder| founder.id).collect();
        ids.sort_unstable();
        if ids.array_windows().any(|[a, b]| a == b) {
            return refuse("initial names a node twice".into());
        }
        let mut addresses: Vec<&str> = self.initial.iter().map(|one| &*one.peer).collect();
        addresses.sort_unstable();
        if let Some([address, _]) = addresses.array_windows().find(|[a, b]| a == b) {
            return refuse(format!("initial says of two nodes that they are at {address}"));
        }
        if !ids.is_empty() && !ids.contains(&self.node_id) {
            return refuse(format!(
                "initial names nodes {ids:?}, but node-id is {}: a founder names itself too",
                self.node_id
            ));
        }
        Ok(())
    }
}

/// Whether somebody can be dialled there.
fn is_host_port(address: &str) -> bool {
    let port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    address.rsplit_once(':').is_some_and(|(host, after)| !host.is_empty() && port(after))
}

/// What every limit stays below: the permits of a semaphore, and the bytes of a 32-bit count.
const LIMIT_MAX: usize = 1 << 31;

impl FromStr for Founder {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (id, peer) =
            text.split_once('=').ok_or_else(|| format!("{text:?} is not ID=HOST:PORT"))?;
        let id = id.parse().map_err(|error| format!("{text:?}: id {id:?}: {error}"))?;
        if id == 0 {
            return Err(format!("{text:?}: ids begin at 1"));
        }
        if !is_host_port(peer) {
            return Err(format!("{text:?}: {peer:?} is not HOST:PORT"));
        }
        Ok(Self { id, peer: peer.to_owned() })
    }
}

impl fmt::Display for Founder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.id, self.peer)
    }
}

/// The candidate that `name` most probably means, if any is near.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    /// Below this two names have little in common.
    const NEAR: f64 = 0.7;
    candidates
        .map(|candidate| (strsim::jaro_winkler(name, candidate), candidate))
        .filter(|(score, _)| *score > NEAR)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &[&str]) -> Config {
        let matches = flags().get_matches_from([&[NAME], words].concat());
        Config::from_arg_matches(&matches).unwrap()
    }

    fn refusal(words: &[&str]) -> String {
        read(words).check().unwrap_err().0
    }

    #[test]
    fn the_defaults_are_a_configuration() {
        assert_eq!(Config::default().check(), Ok(()));
    }

    #[test]
    fn every_flag_is_a_variable() {
        for flag in Config::augment_args(Command::new(NAME)).get_arguments() {
            let variable = flag.get_long().unwrap().to_uppercase().replace('-', "_");
            assert_eq!(flag.get_env().unwrap().to_str(), Some(&*format!("OTTLA_{variable}")));
        }
    }

    #[test]
    fn fields_in_conflict_are_both_named() {
        for (words, names) in [
            (["--heartbeat-ms", "500"].as_slice(), ["heartbeat-ms", "election-min-ms"]),
            (&["--election-min-ms", "2000"], ["election-min-ms", "election-max-ms"]),
            (&["--initial", "1=a:1", "--join", "b:1"], ["initial", "join"]),
            (&["--node-id", "4", "--initial", "1=a:1,2=b:1"], ["node-id", "initial"]),
        ] {
            let error = refusal(words);
            assert!(names.iter().all(|name| error.contains(name)), "{error}");
        }
    }

    #[test]
    fn founders_are_read_and_distinct() {
        let config = read(&["--initial", "1=a:7001,2=b:7001"]);
        let founder = |id, peer: &str| Founder { id, peer: peer.into() };
        let expected = Bootstrap::Found(vec![founder(1, "a:7001"), founder(2, "b:7001")]);
        assert_eq!((config.check(), config.bootstrap()), (Ok(()), expected));
        assert!(refusal(&["--initial", "1=a:1,1=b:1"]).contains("twice"));
        assert!(refusal(&["--initial", "1=a:1,2=a:1"]).contains("two nodes that they are at a:1"));
        assert!(refusal(&["--join", "a:1,b"]).contains("\"b\" is not HOST:PORT"));
        for bad in ["a:1", "0=a:1", "x=a:1", "1=a", "1=a:", "1=:1", "1=a:0", "1=a:70000", "1=a:b"] {
            assert!(bad.parse::<Founder>().is_err(), "{bad}");
        }
    }
}
