//! The settings of an embedded node that serves HTTP only. [`server::config::Config`] has all
//! settings.

mod overrides;

pub use overrides::Overrides;
pub use server::config::*;

use std::path::PathBuf;
use std::time::Duration;

/// The settings of a node without a Kafka listener. Settings that are not listed here keep their
/// defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The id of the node, from 1.
    pub node_id: u64,
    /// The data directory.
    pub data: PathBuf,
    /// The address that HTTP listens on.
    pub http: String,
    /// The HTTP address for clients; by default the bound address.
    pub advertise_http: Option<String>,
    /// The address that the node listens on for peers.
    pub peer: String,
    /// The address for peers; by default the bound address.
    pub advertise_peer: Option<String>,
    /// The rack of the node.
    pub rack: Option<String>,
    /// How the node finds its cluster at its first start.
    pub bootstrap: Bootstrap,
    /// A file to which the bound addresses are written.
    pub addresses_file: Option<PathBuf>,
    /// The storage engine.
    pub engine: Engine,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The filter for log lines.
    pub log_level: String,
    /// The size at which a segment is sealed.
    pub segment_bytes: u64,
    /// The interval between retention checks.
    pub retention_check: Duration,
    /// The number of group coordinators to create.
    pub coordinators: u32,
    /// How long a changed group waits for more changes before it rebalances.
    pub rebalance_delay: Duration,
    /// The memory for recent entries of all logs.
    pub tail_cache_bytes: usize,
    /// The interval between Raft heartbeats.
    pub heartbeat: Duration,
    /// The minimum election timeout.
    pub election_min: Duration,
    /// The maximum election timeout.
    pub election_max: Duration,
    /// The maximum payload bytes that wait to be committed.
    pub proposal_bytes_max: usize,
    /// The maximum bytes of produce requests in progress.
    pub produce_bytes_max: usize,
    /// The maximum number of fetches in progress.
    pub fetches_max: usize,
    /// The maximum size of an HTTP request body.
    pub http_body_bytes_max: usize,
    /// The maximum number of HTTP requests in progress.
    pub http_requests_max: usize,
    /// The maximum number of HTTP connections.
    pub http_connections_max: usize,
}

impl Config {
    /// Checks the settings, and names the fields that conflict.
    pub fn check(&self) -> Result<(), ConfigError> {
        server::config::Config::from(self.clone()).check()
    }
}

impl Default for Config {
    fn default() -> Self {
        let default = server::config::Config::default();
        Self {
            bootstrap: default.bootstrap(),
            node_id: default.node_id,
            data: default.data,
            http: default.http,
            advertise_http: default.advertise_http,
            peer: default.peer,
            advertise_peer: default.advertise_peer,
            rack: default.rack,
            addresses_file: default.addresses_file,
            engine: default.engine,
            log_format: default.log_format,
            log_level: default.log_level,
            segment_bytes: default.segment_bytes,
            retention_check: default.retention_check,
            coordinators: default.coordinators,
            rebalance_delay: default.rebalance_delay,
            tail_cache_bytes: default.tail_cache_bytes,
            heartbeat: default.heartbeat,
            election_min: default.election_min,
            election_max: default.election_max,
            proposal_bytes_max: default.proposal_bytes_max,
            produce_bytes_max: default.produce_bytes_max,
            fetches_max: default.fetches_max,
            http_body_bytes_max: default.http_body_bytes_max,
            http_requests_max: default.http_requests_max,
            http_connections_max: default.http_connections_max,
        }
    }
}

impl From<Config> for server::config::Config {
    fn from(config: Config) -> Self {
        let (initial, join) = match config.bootstrap {
            Bootstrap::Found(initial) => (initial, Vec::new()),
            Bootstrap::Join(join) => (Vec::new(), join),
        };
        Self {
            initial,
            join,
            kafka: vec![KafkaListener::new("none")],
            node_id: config.node_id,
            data: config.data,
            http: config.http,
            advertise_http: config.advertise_http,
            peer: config.peer,
            advertise_peer: config.advertise_peer,
            rack: config.rack,
            addresses_file: config.addresses_file,
            engine: config.engine,
            log_format: config.log_format,
            log_level: config.log_level,
            segment_bytes: config.segment_bytes,
            retention_check: config.retention_check,
            coordinators: config.coordinators,
            rebalance_delay: config.rebalance_delay,
            tail_cache_bytes: config.tail_cache_bytes,
            heartbeat: config.heartbeat,
            election_min: config.election_min,
            election_max: config.election_max,
            proposal_bytes_max: config.proposal_bytes_max,
            produce_bytes_max: config.produce_bytes_max,
            fetches_max: config.fetches_max,
            http_body_bytes_max: config.http_body_bytes_max,
            http_requests_max: config.http_requests_max,
            http_connections_max: config.http_connections_max,
            ..Self::default()
        }
    }
}
