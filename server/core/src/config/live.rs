//! Dynamic node settings, which can be changed for all nodes of a cluster without a restart.
//!
//! Each node has a local value for each setting, from its flags, environment or configuration file.
//! A cluster-wide value overrides the local one.

use super::invalid_flag::first_line;
use super::{Config, ConfigError, NAME, flags, nearest, share_defaults};
use clap::FromArgMatches as _;
use parking_lot::Mutex;
use protocol::api::SettingView;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

macro_rules! live {
    ($($name:literal $field:ident $show:expr;)*) => {
        /// The flag names of the dynamic settings.
        pub const LIVE: &[&str] = &[$($name),*];

        /// Copies the dynamic setting `name` from one configuration to another.
        fn take(to: &mut Config, name: &str, from: &Config) {
            match name {
                $($name => to.$field = from.$field.clone(),)*
                // Ignore settings that a later version introduced.
                _ => {}
            }
        }

        /// Returns the value of the dynamic setting `name` in the syntax of its flag.
        fn shown(config: &Config, name: &str) -> String {
            match name {
                $($name => $show(&config.$field),)*
                _ => String::new(),
            }
        }
    };
}

live! {
    "balance-every-ms" balance_every milliseconds;
    "log-level" log_level ToString::to_string;
    "move-bytes-per-second" move_bytes_per_second ToString::to_string;
    "new-topic-partitions" new_topic_partitions ToString::to_string;
    "new-topic-settings" new_topic_settings ToString::to_string;
    "offset-retention-ms" offset_retention milliseconds;
    "repair-after-ms" repair_after milliseconds;
    "retention-check-ms" retention_check milliseconds;
    "scrub-every-ms" scrub_every milliseconds;
    "slow-request-ms" slow_request milliseconds;
    "trace-every" trace_every ToString::to_string;
    "trace-url" trace_url ToString::to_string;
    "transaction-timeout-max-ms" transaction_timeout_max milliseconds;
    "transactional-id-expiration-ms" transactional_id_expiration milliseconds;
}

fn milliseconds(time: &Duration) -> String {
    time.as_millis().to_string()
}

/// The cluster-wide setting values, by name.
pub type ClusterSettings = BTreeMap<String, String>;

/// The effective configuration of a running node. Clones share the same state.
#[derive(Debug, Clone)]
pub struct LiveConfig(Arc<Layers>);

#[derive(Debug)]
struct Layers {
    /// The node's local configuration and the cluster-wide settings.
    sources: Mutex<(Config, ClusterSettings)>,
    /// The local configuration with the cluster-wide settings applied.
    effective: watch::Sender<Arc<Config>>,
}

impl LiveConfig {
    /// Creates the configuration of a node that has not loaded any cluster-wide settings yet.
    pub fn new(local: Config) -> Self {
        let effective = watch::Sender::new(Arc::new(local.clone()));
        let sources = Mutex::new((local, ClusterSettings::new()));
        Self(Arc::new(Layers { sources, effective }))
    }

    /// Returns the effective configuration, in which cluster-wide values override local ones.
    pub fn current(&self) -> Arc<Config> {
        Arc::clone(&self.0.effective.borrow())
    }

    /// Returns a receiver for the effective configuration and its updates.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Config>> {
        self.0.effective.subscribe()
    }

    /// Replaces the cluster-wide settings.
    pub fn set_cluster(&self, settings: &ClusterSettings) {
        self.change(|_, cluster| cluster.clone_from(settings));
    }

    /// Returns the configuration that this node has under these cluster-wide settings.
    pub fn with_cluster(&self, settings: &ClusterSettings) -> Config {
        layered(&self.0.sources.lock().0, settings)
    }

    /// Updates the node's local values of the dynamic settings from `next`.
    pub fn reload(&self, next: &Config) {
        self.change(|local, _| LIVE.iter().for_each(|name| take(local, name, next)));
    }

    fn change(&self, change: impl FnOnce(&mut Config, &mut ClusterSettings)) {
        let mut sources = self.0.sources.lock();
        let (local, cluster) = &mut *sources;
        change(local, cluster);
        let effective = layered(local, cluster);
        // The lock on the sources keeps concurrent changes in order.
        if *self.current() != effective {
            self.0.effective.send_replace(Arc::new(effective));
        }
    }

    /// Sleeps for the duration that `select` takes from the configuration, adjusting if the setting
    /// changes meanwhile.
    pub async fn pause(&self, select: impl Fn(&Config) -> Duration) {
        let mut changes = self.subscribe();
        let started_at = Instant::now();
        loop {
            let wait = select(&changes.borrow_and_update());
            tokio::select! {
                () = sleep(wait.saturating_sub(started_at.elapsed())) => return,
                // The channel stays open while `self` exists.
                _ = changes.changed() => {}
            }
        }
    }

    /// Returns each dynamic setting with its effective value and help text. The node's local value
    /// is shown as the default.
    pub fn views(&self) -> Vec<SettingView> {
        let command = flags();
        let effective = self.current();
        let sources = self.0.sources.lock();
        let (local, cluster) = &*sources;
        let view = |name: &&str| {
            let flag = command.get_arguments().find(|flag| flag.get_long() == Some(name));
            let help = flag.and_then(clap::Arg::get_help).map(ToString::to_string);
            SettingView {
                name: (*name).to_owned(),
                value: shown(&effective, name),
                default: shown(local, name),
                is_default: !cluster.contains_key(*name),
                documentation: help.unwrap_or_default(),
            }
        };
        let mut views: Vec<SettingView> = LIVE.iter().map(view).collect();
        views.push(share_defaults::view(cluster));
        views.sort_by(|a, b| a.name.cmp(&b.name));
        views
    }
}

fn layered(local: &Config, cluster: &ClusterSettings) -> Config {
    let mut effective = local.clone();
    for (name, value) in cluster {
        // The value was validated when it was set, but possibly by a different version.
        if let Ok(parsed) = parse_setting(name, value) {
            take(&mut effective, name, &parsed);
        }
    }
    effective
}

/// Validates a change to a cluster-wide setting, and returns the default configuration with that
/// value applied.
pub fn check_live(name: &str, value: Option<&str>) -> Result<Config, ConfigError> {
    if name == share_defaults::NAME {
        let parsed = share_defaults::parse(value.unwrap_or_default());
        parsed.map_err(|reason| ConfigError(format!("{name}: {reason}")))?;
        return Ok(Config::default());
    }
    if !LIVE.contains(&name) {
        let is_node_setting = flags().get_arguments().any(|flag| flag.get_long() == Some(name));
        let message = if is_node_setting {
            format!("{name} is a per-node setting: change the node's flag or file, and restart it")
        } else {
            let suggestion = nearest(name, LIVE.iter().copied().chain([share_defaults::NAME]));
            let suggestion =
                suggestion.map_or_default(|suggestion| format!("; did you mean {suggestion}?"));
            format!("there is no setting {name}{suggestion}")
        };
        return Err(ConfigError(message));
    }
    let Some(value) = value else { return Ok(Config::default()) };
    let invalid = |error| ConfigError(format!("{name} {value:?}: {}", first_line(&error)));
    let config = parse_setting(name, value).map_err(invalid)?;
    config.check()?;
    Ok(config)
}

/// Returns the default configuration with `name` set to `value`.
pub(super) fn parse_setting(name: &str, value: &str) -> Result<Config, clap::Error> {
    let matches = flags().try_get_matches_from([NAME.to_owned(), format!("--{name}={value}")]);
    Config::from_arg_matches(&matches?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(name: &str, value: &str) -> ClusterSettings {
        ClusterSettings::from([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn cluster_settings_override_node_settings() {
        let local = Config { log_level: "warn".to_owned(), ..Config::default() };
        let live = LiveConfig::new(local.clone());
        assert_eq!(*live.current(), local);
        live.set_cluster(&cluster("log-level", "raft=debug,info"));
        assert_eq!(live.current().log_level, "raft=debug,info");
        let view = live.views().into_iter().find(|view| view.name == "log-level").unwrap();
        assert_eq!((view.default.as_str(), view.is_default), ("warn", false));
        // A reloaded file ranks below the cluster-wide settings, and changes only dynamic settings.
        let next = Config { node_id: 7, repair_after: Duration::from_secs(5), ..local };
        live.reload(&next);
        let effective = live.current();
        assert_eq!((effective.node_id, effective.repair_after.as_secs()), (1, 5));
        assert_eq!(effective.log_level, "raft=debug,info");
        live.set_cluster(&ClusterSettings::new());
        assert_eq!(live.current().log_level, "warn");
    }

    #[test]
    fn every_dynamic_setting_accepts_its_default_value() {
        let live = LiveConfig::new(Config::default());
        for view in live.views() {
            check_live(&view.name, Some(&view.value)).unwrap();
            assert!(view.is_default && !view.documentation.is_empty(), "{view:?}");
        }
    }

    #[test]
    fn an_invalid_dynamic_setting_is_rejected_with_its_name() {
        for (name, value, expected) in [
            ("repair-after", "5", "did you mean repair-after-ms"),
            ("segment-bytes", "100000", "restart"),
            ("repair-after-ms", "soon", "repair-after-ms"),
            ("retention-check-ms", "0", "retention-check-ms"),
            ("log-level", "raft=loud", "log-level"),
            ("log-level", "inof", "error, warn, info"),
            ("log-level", "", "log-level"),
        ] {
            let error = check_live(name, Some(value)).unwrap_err().0;
            assert!(error.contains(expected), "{error}");
        }
        check_live("log-level", None).unwrap();
    }

    #[tokio::test]
    async fn shortening_an_interval_wakes_a_waiting_task_earlier() {
        let live = LiveConfig::new(Config::default());
        let pause = live.pause(|config| config.retention_check);
        let mut pause = std::pin::pin!(pause);
        assert!(futures::poll!(&mut pause).is_pending());
        live.set_cluster(&cluster("retention-check-ms", "10"));
        pause.await;
    }
}
