//! Settings from flags, environment variables or a TOML file, each of which may be absent.

use super::{Bootstrap, Config, ConfigError, Engine, InitialMember, LogFormat, SettingsFile};
use clap::{Args as _, Command, FromArgMatches as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Defines [`Overrides`] from its fields. The types stay tokens, because clap recognizes `Vec` by
/// its spelling.
macro_rules! overrides {
    ($($(#[$attribute:meta])* $name:ident: $type:ident $(<$item:ident>)? = $variable:literal,)*) => {
        /// Optional values for the fields of [`Config`], named as the flags of `ottla server`.
        #[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
        pub struct Overrides {
            $(
                #[doc = concat!("Overrides the setting `", stringify!($name), "`")]
                #[arg(long, env = $variable)]
                $(#[$attribute])*
                pub $name: Option<$type $(<$item>)?>,
            )*
        }

        impl Overrides {
            /// Fills the values that are absent here from `other`.
            #[must_use]
            pub fn or(self, other: Self) -> Self {
                Self { $($name: self.$name.or(other.$name),)* }
            }
        }
    };
}

overrides! {
    node_id: u64 = "OTTLA_NODE_ID",
    data: PathBuf = "OTTLA_DATA",
    http: String = "OTTLA_HTTP",
    advertise_http: String = "OTTLA_ADVERTISE_HTTP",
    peer: String = "OTTLA_PEER",
    advertise_peer: String = "OTTLA_ADVERTISE_PEER",
    rack: String = "OTTLA_RACK",
    #[arg(value_delimiter = ',')]
    initial: Vec<InitialMember> = "OTTLA_INITIAL",
    #[arg(value_delimiter = ',')]
    join: Vec<String> = "OTTLA_JOIN",
    addresses_file: PathBuf = "OTTLA_ADDRESSES_FILE",
    engine: Engine = "OTTLA_ENGINE",
    log_format: LogFormat = "OTTLA_LOG_FORMAT",
    log_level: String = "OTTLA_LOG_LEVEL",
    segment_bytes: u64 = "OTTLA_SEGMENT_BYTES",
    retention_check_ms: u64 = "OTTLA_RETENTION_CHECK_MS",
    coordinators: u32 = "OTTLA_COORDINATORS",
    rebalance_delay_ms: u64 = "OTTLA_REBALANCE_DELAY_MS",
    tail_cache_bytes: usize = "OTTLA_TAIL_CACHE_BYTES",
    heartbeat_ms: u64 = "OTTLA_HEARTBEAT_MS",
    election_min_ms: u64 = "OTTLA_ELECTION_MIN_MS",
    election_max_ms: u64 = "OTTLA_ELECTION_MAX_MS",
    proposal_bytes_max: usize = "OTTLA_PROPOSAL_BYTES_MAX",
    produce_bytes_max: usize = "OTTLA_PRODUCE_BYTES_MAX",
    fetches_max: usize = "OTTLA_FETCHES_MAX",
    http_body_bytes_max: usize = "OTTLA_HTTP_BODY_BYTES_MAX",
    http_requests_max: usize = "OTTLA_HTTP_REQUESTS_MAX",
    http_connections_max: usize = "OTTLA_HTTP_CONNECTIONS_MAX",
}

impl Overrides {
    /// Parses the text of a configuration file. Errors name the key.
    pub fn from_toml(path: &Path, text: &str) -> Result<Self, ConfigError> {
        let file = SettingsFile::read(path, text)?;
        let invalid =
            |error: &dyn std::fmt::Display| ConfigError(format!("{}: {error}", path.display()));
        let flags = Self::augment_args(Command::new("overrides"))
            .mut_args(|flag| flag.env(None::<&'static str>));
        // The file is valid for `ottla server`, but a setting that has no field here must not be
        // dropped silently.
        let table: toml::Table = toml::from_str(text).map_err(|error| invalid(&error))?;
        let has_field = |key: &str| flags.get_arguments().any(|flag| flag.get_long() == Some(key));
        if let Some(key) = table.keys().find(|key| !has_field(key)) {
            return Err(invalid(&format!("unknown key {key:?}")));
        }
        let matches = file.apply_defaults(flags).try_get_matches_from(["overrides"]);
        matches
            .and_then(|matches| Self::from_arg_matches(&matches))
            .map_err(|error| invalid(&error))
    }

    /// Applies the defaults to the absent values, and checks the result.
    pub fn resolve(self) -> Result<Config, ConfigError> {
        let bootstrap = match (self.initial, self.join) {
            (Some(_), Some(_)) => {
                return Err(ConfigError("initial and join are mutually exclusive".to_owned()));
            }
            (None, Some(join)) => Bootstrap::Join(join),
            (initial, None) => Bootstrap::Found(initial.unwrap_or_default()),
        };
        let default = Config::default();
        let ms = |value: Option<u64>, default| value.map_or(default, Duration::from_millis);
        let config = Config {
            node_id: self.node_id.unwrap_or(default.node_id),
            data: self.data.unwrap_or(default.data),
            http: self.http.unwrap_or(default.http),
            advertise_http: self.advertise_http,
            peer: self.peer.unwrap_or(default.peer),
            advertise_peer: self.advertise_peer,
            rack: self.rack,
            bootstrap,
            addresses_file: self.addresses_file,
            engine: self.engine.unwrap_or(default.engine),
            log_format: self.log_format.unwrap_or(default.log_format),
            log_level: self.log_level.unwrap_or(default.log_level),
            segment_bytes: self.segment_bytes.unwrap_or(default.segment_bytes),
            retention_check: ms(self.retention_check_ms, default.retention_check),
            coordinators: self.coordinators.unwrap_or(default.coordinators),
            rebalance_delay: ms(self.rebalance_delay_ms, default.rebalance_delay),
            tail_cache_bytes: self.tail_cache_bytes.unwrap_or(default.tail_cache_bytes),
            heartbeat: ms(self.heartbeat_ms, default.heartbeat),
            election_min: ms(self.election_min_ms, default.election_min),
            election_max: ms(self.election_max_ms, default.election_max),
            proposal_bytes_max: self.proposal_bytes_max.unwrap_or(default.proposal_bytes_max),
            produce_bytes_max: self.produce_bytes_max.unwrap_or(default.produce_bytes_max),
            fetches_max: self.fetches_max.unwrap_or(default.fetches_max),
            http_body_bytes_max: self.http_body_bytes_max.unwrap_or(default.http_body_bytes_max),
            http_requests_max: self.http_requests_max.unwrap_or(default.http_requests_max),
            http_connections_max: self.http_connections_max.unwrap_or(default.http_connections_max),
        };
        config.check()?;
        Ok(config)
    }
}
