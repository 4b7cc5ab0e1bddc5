//! Cluster events, found by comparing consecutive snapshots of this node's state. Each node reports
//! its own leaderships, disk and replicas, and the controller reports topics, brokers and moves, so
//! each of these is reported once. Every node reports outages, and the history merges them.

use super::history::Fact;
use super::presence::{CONFIRM_AFTER, Contact, Presence};
use super::recorder::Recorder;
use super::{DELAY_PROBE_INTERVAL, Monitor};
use parking_lot::Mutex;
use raft::{GroupId, NodeId, Role};
use server_core::maps::CollectMap;
use server_core::metadata::Image;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage::{DiskState, Index};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// The interval between snapshots, unless a broker fails.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between comparisons of the metadata.
const METADATA_INTERVAL: Duration = Duration::from_millis(100);
/// How long a change of leader waits for its cause to be recorded.
const CAUSE_DELAY: Duration = Duration::from_millis(200);
/// The time without a controller after which the quorum counts as lost. An election takes less.
const QUORUM_LOST_AFTER: Duration = Duration::from_secs(2);
/// The time without running after which a node reports its own outage.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// The maximum number of simultaneous changes of one kind that get separate events. More are merged
/// into one event.
const SEPARATE_EVENTS_MAX: usize = 8;
/// The number of objects that a merged event names.
const NAMED_MAX: usize = 4;

/// The state of the observation of the other brokers.
#[derive(Debug, Default)]
pub(super) struct PeerWatch {
    /// The judgments, and the time of the last observation.
    presence: Mutex<(Presence, Option<Instant>)>,
    /// Signals a failure, whose elections the next snapshot should not wait for.
    failed: Notify,
    is_stopping: AtomicBool,
}

/// Returns the names, or a single summary if there are many.
fn coalesce(names: &[String]) -> Vec<String> {
    if names.len() <= SEPARATE_EVENTS_MAX {
        return names.to_vec();
    }
    let first = names.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    vec![format!("{first} and {} more", names.len() - NAMED_MAX)]
}

/// Replaces several coordinators by one name, because they would crowd out the partitions.
fn merge_coordinators(mut names: Vec<String>) -> Vec<String> {
    const PREFIX: &str = "coordinator ";
    let numbers: Vec<String> =
        names.iter().filter_map(|name| name.strip_prefix(PREFIX)).map(str::to_owned).collect();
    if numbers.len() > 1 {
        names.retain(|name| !name.starts_with(PREFIX));
        names.push(format!("coordinators {}", coalesce(&numbers).join(", ")));
    }
    names
}

impl Recorder {
    /// Adds an event for each name, or a single merged event if there are many.
    fn add_each(&self, kind: &'static str, names: &[String], text: impl Fn(&str) -> String) {
        for name in coalesce(names) {
            self.add(kind, text(&name));
        }
    }
}

/// A snapshot of the state from which events are derived.
struct EventStateSnapshot {
    /// The terms in which this node leads groups.
    led: BTreeMap<GroupId, u64>,
    stopped: BTreeSet<GroupId>,
    /// For groups that this node leads: the follower that lost acknowledged entries, and the last
    /// index that it had acknowledged.
    regressions: BTreeMap<GroupId, (NodeId, Index)>,
    disk: DiskState,
    /// When a controller was last known, unless the quorum is lost.
    controller_seen: Option<Instant>,
}

impl Monitor {
    /// Compares snapshots periodically and records the differences as events. Runs for the lifetime
    /// of the broker.
    pub(super) async fn watch_events(self: Arc<Self>) {
        let mut previous = self.snapshot(None);
        loop {
            let is_after_failure =
                timeout(SNAPSHOT_INTERVAL, self.peer_watch.failed.notified()).await.is_ok();
            if is_after_failure {
                sleep(CAUSE_DELAY).await;
            }
            if let Some(text) = self.slow.tick(Instant::now().into_std()) {
                self.events.add("slow-requests", format!("node {}: {text}", self.router.id()));
            }
            if let Some(text) = self.traces.take_failure() {
                self.events.add("traces-dropped", format!("node {}: {text}", self.router.id()));
            }
            for (kind, text) in self.replicas.remote_tier().take_events() {
                self.events.add(kind, text);
            }
            let current = self.snapshot(previous.controller_seen);
            let has_won =
                current.led.iter().any(|(group, term)| previous.led.get(group) != Some(term));
            if has_won {
                sleep(CAUSE_DELAY).await;
                self.observe_peers(false);
                if self.peer_watch.presence.lock().0.has_suspect() {
                    sleep(CONFIRM_AFTER).await;
                }
            }
            self.observe_peers(has_won);
            self.record_node_events(&previous, &current);
            previous = current;
        }
    }

    /// Records the changes of the metadata while this node is the controller.
    pub(super) async fn watch_metadata(self: Arc<Self>) {
        // The entries that a starting node applies again are not new events.
        self.cluster.standing().await_caught_up().await;
        let mut images = self.router.images();
        let mut previous = Arc::clone(&images.borrow_and_update());
        while images.changed().await.is_ok() {
            let current = Arc::clone(&images.borrow_and_update());
            if self.cluster.liveness().controller() == Some(self.router.id()) {
                self.record_cluster_events(&previous, &current);
            }
            previous = current;
            sleep(METADATA_INTERVAL).await;
        }
    }

    /// Records the start of a shutdown, before the leaderships are transferred.
    pub(crate) fn record_shutdown(&self) {
        if !self.peer_watch.is_stopping.swap(true, Ordering::Relaxed) {
            self.events.add("stopping", format!("node {} is shutting down", self.router.id()));
        }
    }

    /// Records the outages of the other brokers, and a pause of this one since the last call.
    pub(super) fn observe_peers(&self, has_won_election: bool) {
        if self.peer_watch.is_stopping.load(Ordering::Relaxed) {
            return;
        }
        let node = self.router.node();
        let contact = |id| Contact {
            is_connected: node.reachable(id).is_ok() && !node.is_silent(id),
            polled_at: self.cluster.liveness().polled_at(id),
            closed_at: node.last_close(id),
        };
        let (presence, observed_at) = &mut *self.peer_watch.presence.lock();
        let peers = self.cluster.liveness().other_brokers().into_iter();
        let contacts = peers.map(|id| (id.0, contact(id))).collect_map();
        let now = Instant::now();
        if let Some(last) = observed_at.replace(now).filter(|last| now - *last >= PAUSE_MIN) {
            self.events.add_pause(last + DELAY_PROBE_INTERVAL, now);
            presence.resume(now);
        }
        let facts = presence.observe(&contacts, has_won_election, now);
        if facts.iter().any(|(_, fact)| matches!(fact, Fact::Down { .. })) {
            self.peer_watch.failed.notify_one();
        }
        if !facts.is_empty() {
            self.events.add_facts(facts);
        }
    }

    fn snapshot(&self, controller_seen: Option<Instant>) -> EventStateSnapshot {
        let node = self.router.node();
        let groups = node.groups();
        let led = groups.iter().filter_map(|group| match group.role() {
            Role::Leading { term } => Some((group.id(), term.get())),
            Role::Following { .. } | Role::Electing { .. } | Role::Taking { .. } => None,
        });
        let regressions =
            groups.iter().filter_map(|group| Some((group.id(), group.last_follower_loss()?)));
        EventStateSnapshot {
            led: led.collect(),
            regressions: regressions.collect(),
            stopped: node.broken().into_iter().map(|(group, _)| group).collect(),
            disk: self.replicas.store().space().state,
            controller_seen: match self.cluster.liveness().controller() {
                Some(_) => Some(Instant::now()),
                None => controller_seen.filter(|at| at.elapsed() < QUORUM_LOST_AFTER),
            },
        }
    }

    fn record_node_events(&self, previous: &EventStateSnapshot, current: &EventStateSnapshot) {
        let node = self.router.id();
        let events = &self.events;
        let names = |groups: Vec<GroupId>| -> Vec<String> {
            groups.into_iter().map(|group| self.router.name_of(group)).collect()
        };
        let is_new = |(group, term): &(&GroupId, &u64)| previous.led.get(*group) != Some(*term);
        let led = current.led.iter().filter(is_new).map(|(group, _)| *group).collect();
        events.add_each("leader", &merge_coordinators(names(led)), |name| {
            format!("node {node} leads {name}")
        });
        let stopped = current.stopped.difference(&previous.stopped).copied().collect();
        let text = |name: &str| format!("a replica on node {node} stopped: {name}");
        events.add_each("replica-stopped", &names(stopped), text);
        for (group, regression) in &current.regressions {
            if previous.regressions.get(group) != Some(regression) {
                let name = self.router.name_of(*group);
                let follower = regression.0;
                let text = format!(
                    "node {follower} returned without records of {name} that it had acknowledged; they are being replicated to it again"
                );
                events.add("replica-set-back", text);
            }
        }
        match (previous.controller_seen.is_some(), current.controller_seen.is_some()) {
            (true, false) => events.add(
                "quorum-lost",
                format!("node {node} has lost contact with the metadata quorum"),
            ),
            (false, true) => {
                events.add(
                    "quorum-back",
                    format!("node {node} is in contact with the metadata quorum"),
                );
            }
            (true, true) | (false, false) => {}
        }
        if previous.disk != current.disk {
            let description = match current.disk {
                DiskState::Ample => "has enough free space",
                DiskState::Low => "is low on space",
                DiskState::Full => "is full: records are rejected",
            };
            events.add("disk", format!("the disk of node {node} {description}"));
        }
    }

    fn record_cluster_events(&self, old: &Image, new: &Image) {
        let events = &self.events;
        let nodes = |nodes: Vec<NodeId>| -> Vec<String> {
            nodes.into_iter().map(|node| format!("node {node}")).collect()
        };
        let ids = |image: &Image| image.brokers().map(|it| it.id).collect::<BTreeSet<NodeId>>();
        let joined = nodes(ids(new).difference(&ids(old)).copied().collect());
        events.add_each("broker-joined", &joined, |name| format!("joined: {name}"));
        let removed = nodes(ids(old).difference(&ids(new)).copied().collect());
        events.add_each("broker-removed", &removed, |name| format!("removed: {name}"));
        for broker in ids(new).intersection(&ids(old)) {
            let old_state = old.state_of(*broker);
            let new_state = new.state_of(*broker);
            if old_state != new_state {
                events.add("broker-state", format!("node {broker} is now {}", new_state.name()));
            }
        }
        let topics_only_in = |from: &Image, to: &Image| -> Vec<String> {
            let topics = from.topics().filter(|(_, topic)| to.topic_of(topic.id).is_none());
            topics.map(|(name, _)| name.to_string()).collect()
        };
        events.add_each("topic-created", &topics_only_in(new, old), |name| {
            format!("created: {name}")
        });
        events.add_each("topic-deleted", &topics_only_in(old, new), |name| {
            format!("deleted: {name}")
        });
        let begun = new.moves().filter(|(group, _)| old.move_of(*group).is_none());
        let begun: Vec<_> = begun.map(|(group, _)| new.name_of(group)).collect();
        events.add_each("move-begun", &begun, |name| format!("move started: {name}"));
        let gone =
            old.moves().map(|(group, _)| group).filter(|group| new.move_of(*group).is_none());
        let (ended, cancelled): (Vec<_>, Vec<_>) = gone.partition(|it| has_moved(old, new, *it));
        let names = |groups: Vec<GroupId>| -> Vec<String> {
            groups.into_iter().map(|group| old.name_of(group)).collect()
        };
        events.add_each("move-ended", &names(ended), |name| format!("move ended: {name}"));
        events.add_each("move-cancelled", &names(cancelled), |name| {
            format!("move cancelled: {name}")
        });
    }
}

/// Returns whether a group still exists, and is on other brokers than before. The metadata has no
/// command that cancels a move: it is replaced by a move to the current replicas, which finishes.
fn has_moved(old: &Image, new: &Image, group: GroupId) -> bool {
    let brokers = |image: &Image| -> Option<BTreeSet<NodeId>> {
        Some(image.placement(group)?.replicas.iter().copied().collect())
    };
    brokers(new).is_some_and(|now| brokers(old) != Some(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_coordinators_share_one_event() {
        for (names, merged) in [
            ("coordinator 1;t-0", "coordinator 1;t-0"),
            ("coordinator 1;t-0;coordinator 4", "t-0;coordinators 1, 4"),
        ] {
            assert_eq!(
                merge_coordinators(names.split(';').map(str::to_owned).collect()).join(";"),
                merged
            );
        }
    }

    #[test]
    fn many_similar_events_are_coalesced() {
        let names = |count: usize| (0..count).map(|index| format!("t-{index}")).collect::<Vec<_>>();
        assert_eq!(coalesce(&names(2)), ["t-0", "t-1"]);
        assert_eq!(coalesce(&names(10_000)), ["t-0, t-1, t-2, t-3 and 9996 more"]);
    }
}
