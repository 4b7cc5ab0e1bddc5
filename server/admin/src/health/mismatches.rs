//! Reports the settings that must agree between brokers, but do not.
//!
//! Every rolling change of a setting passes through a mismatch, so none affects readiness or
//! `safe-to-stop`. A broker that is down, or whose version does not report a setting, is left out.

use super::Health;
use protocol::api::{HealthProblemKind, HealthReport};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::cluster::listeners::{configured, counterpart};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::fan_out::join_all;
use server_core::metadata::{Listeners, METADATA_GROUP};
use server_core::tasks::boxed;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time a broker has to respond to [`GetSharedSettings`].
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The first pause between the comparisons for the log. It is short, because a restart is what
/// usually causes a mismatch, and doubles up to [`LOG_PAUSE_MAX`].
const LOG_PAUSE_MIN: Duration = Duration::from_secs(1);
const LOG_PAUSE_MAX: Duration = Duration::from_mins(1);
/// The number of characters of a value that a message shows.
const VALUE_CHARS_MAX: usize = 300;

/// Requests the settings of a broker that must agree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetSharedSettings;

/// The values by flag name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SharedSettings(BTreeMap<String, String>);

declare_call!(GetSharedSettings => SharedSettings, 172, Safe);

plain_messages!(GetSharedSettings, SharedSettings);

impl Serve<GetSharedSettings> for Health {
    async fn serve(
        &self,
        _: &Target,
        _: GetSharedSettings,
        _: Instant,
    ) -> Result<SharedSettings, NotServed> {
        Ok(self.shared_settings())
    }
}

impl Health {
    /// Returns a warning for each setting that differs between the live brokers. Queries them all.
    #[boxed]
    pub async fn setting_warnings(&self, shows_values: bool) -> Vec<String> {
        let mut peers: Vec<NodeId> =
            self.router.image().brokers().map(|broker| broker.id).collect();
        peers.retain(|id| *id != self.cluster.node() && self.liveness.is_alive(*id));
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let queries = peers.into_iter().map(|id| async move {
            let reply = self.router.call_broker(id, METADATA_GROUP, GetSharedSettings, deadline);
            Some((id, reply.await.ok()?.ok()?))
        });
        let replies = join_all(queries).await.into_iter().flatten();
        differences(replies.chain([(self.cluster.node(), self.shared_settings())]), shows_values)
    }

    fn shared_settings(&self) -> SharedSettings {
        // A starting node may not know the cluster-wide values that override its own.
        if self.cluster.check_caught_up().is_err() {
            return SharedSettings::default();
        }
        SharedSettings(self.cluster.config().shared_settings())
    }

    /// Reports Kafka listeners whose names differ between the live brokers.
    pub(crate) fn add_listener_mismatches(&self, health: &mut HealthReport) {
        let image = self.router.image();
        let live = image.brokers().map(|broker| broker.id).filter(|id| self.liveness.is_alive(*id));
        let brokers: Vec<_> = live.filter_map(|id| Some((id, image.listeners_of(id)?))).collect();
        compare_listeners(health, &brokers, |id| image.replica_count(id) > 0);
    }

    /// Logs each mismatch when it appears. Runs for the lifetime of the broker.
    pub(crate) async fn log_mismatches(self: Arc<Self>) {
        let mut logged = Vec::new();
        let mut pause = LOG_PAUSE_MIN;
        loop {
            sleep(pause).await;
            if self.cluster.check_caught_up().is_err() {
                continue;
            }
            pause = (pause * 2).min(LOG_PAUSE_MAX);
            let settings = self.setting_warnings(true).await;
            let mut listeners = HealthReport::new(None);
            self.add_listener_mismatches(&mut listeners);
            let found = [listeners.reasons, listeners.warnings, settings].concat();
            for mismatch in found.iter().filter(|it| !logged.contains(*it)) {
                tracing::warn!("{mismatch}");
            }
            if found.is_empty() && !logged.is_empty() {
                tracing::info!("the settings of the reachable brokers agree again");
            }
            logged = found;
        }
    }
}

/// Warns of differing names. It is a problem if clients get no address for a broker that may lead.
fn compare_listeners(
    health: &mut HealthReport,
    brokers: &[(NodeId, &Listeners)],
    may_lead: impl Fn(NodeId) -> bool,
) {
    let mut names = BrokersByText::new();
    let mut missing = BrokersByText::new();
    for &(id, registered) in brokers {
        let own = configured(registered);
        for (name, address) in &own {
            for &(other, theirs) in brokers {
                if counterpart(name, Some((registered, address)), theirs).is_none()
                    && may_lead(other)
                {
                    missing.entry(name.clone()).or_default().insert(other);
                }
            }
        }
        names.entry(own.into_keys().collect::<Vec<_>>().join(",")).or_default().insert(id);
    }
    if names.len() > 1 {
        let names = describe_values(&names, true);
        health
            .warnings
            .push(format!("the listener names of --kafka differ between brokers: {names}"));
    }
    for (name, lacking) in missing {
        let message = format!(
            "the Kafka listener {name:?} is missing on {}, so its clients cannot reach the leaders \
             there; finish the rolling restart, or give --kafka the same names on all brokers",
            describe_brokers(&lacking)
        );
        health.add_problem(HealthProblemKind::Settings, message);
    }
}

type BrokersByText = BTreeMap<String, BTreeSet<NodeId>>;

/// Describes each setting for which the brokers report more than one value.
fn differences(
    reports: impl Iterator<Item = (NodeId, SharedSettings)>,
    shows_values: bool,
) -> Vec<String> {
    let mut settings: BTreeMap<String, BrokersByText> = BTreeMap::new();
    for (broker, SharedSettings(report)) in reports {
        for (name, value) in report {
            settings.entry(name).or_default().entry(value).or_default().insert(broker);
        }
    }
    settings.retain(|_, values| values.len() > 1);
    let describe = |(name, values)| {
        format!("--{name} differs between brokers: {}", describe_values(values, shows_values))
    };
    settings.iter().map(describe).collect()
}

fn describe_values(values: &BrokersByText, shows_values: bool) -> String {
    let mut groups: Vec<_> = values.iter().collect();
    groups.sort_by_key(|(_, brokers)| *brokers);
    let groups = groups.into_iter().map(|(value, brokers)| {
        let start: String = value.chars().take(VALUE_CHARS_MAX).collect();
        let shown = if !shows_values {
            "one value".to_owned()
        } else if value.is_empty() {
            "none".to_owned()
        } else {
            format!("{start:?}{}", if start == *value { "" } else { "…" })
        };
        format!("{shown} on {}", describe_brokers(brokers))
    });
    groups.collect::<Vec<_>>().join("; ")
}

fn describe_brokers(brokers: &BTreeSet<NodeId>) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "broker" } else { "brokers" }, ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_broker::cluster::listeners::ALIAS_MARK;

    #[test]
    fn a_difference_names_the_setting_the_brokers_and_their_values() {
        for (reports, shows_values, expected) in [
            (["a=1", "a=1", "a=1"], true, None),
            (["a=1 newer=2", "a=1", ""], true, None),
            (["a=2", "a=1", "a=2"], true, Some(r#""2" on brokers 1, 3; "1" on broker 2"#)),
            (["a=x\ny", "a=", ""], true, Some(r#""x\ny" on broker 1; none on broker 2"#)),
            (["a=1", "a=", ""], false, Some("one value on broker 1; one value on broker 2")),
        ] {
            let reports = (1..).map(NodeId).zip(reports.map(|it| SharedSettings(parse(it))));
            let expected = expected.map(|it| format!("--a differs between brokers: {it}"));
            assert_eq!(differences(reports, shows_values), Vec::from_iter(expected));
        }
    }

    fn parse(text: &str) -> Listeners {
        let mut listeners = Listeners::new();
        for (name, address) in text.split(' ').filter_map(|entry| entry.split_once('=')) {
            if let Some(name) = name.strip_prefix('~') {
                listeners.insert(format!("{name}{ALIAS_MARK}"), address.to_owned());
            }
            listeners.insert(name.trim_start_matches('~').to_owned(), address.to_owned());
        }
        listeners
    }

    #[test]
    fn listeners_are_a_problem_only_if_clients_can_lack_a_leader() {
        for (first, second, has_replicas, warnings, is_healthy) in [
            ("in=a:1", "in=b:2", true, 0, true),
            ("", "", true, 0, true),
            ("in=a:1 ~old=a:1", "in=b:1", true, 0, true),
            ("in=a:1 ~old=a:1", "old=b:1", true, 1, true),
            ("in=a:1 out=x:2 ~old=a:1", "old=b:1", true, 1, false),
            ("in=a:1", "", true, 1, false),
            ("in=a:1", "", false, 1, true),
        ] {
            let mut health = HealthReport::new(None);
            let brokers = [(NodeId(1), &parse(first)), (NodeId(2), &parse(second))];
            compare_listeners(&mut health, &brokers, |_| has_replicas);
            assert_eq!((health.warnings.len(), health.healthy), (warnings, is_healthy), "{first}");
        }
    }
}
