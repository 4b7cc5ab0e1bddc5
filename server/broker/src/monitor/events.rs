//! Cluster events, found by comparing consecutive snapshots of this node's state. Each node reports
//! its own leaderships, disk and replicas, and the controller reports topics, brokers and moves, so
//! each event is reported once.

use super::Monitor;
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::api::EventView;
use raft::{GroupId, NodeId, Role};
use server_core::metadata::Image;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use storage::{DiskState, Index};
use tokio::time::{MissedTickBehavior, interval};

/// The interval between snapshots.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of events that a node retains.
pub(super) const EVENTS_MAX: usize = 10_000;
/// The maximum number of simultaneous changes of one kind that get separate events. More are merged
/// into one event.
const SEPARATE_EVENTS_MAX: usize = 8;
/// The number of objects that a merged event names.
const NAMED_MAX: usize = 4;

/// The most recent events of this node.
#[derive(Debug)]
pub(super) struct EventLog {
    node: u64,
    buffer: Mutex<(u64, VecDeque<EventView>)>,
}

impl EventLog {
    pub(super) fn new(node: u64) -> Self {
        Self { node, buffer: Mutex::default() }
    }

    fn add(&self, kind: &str, text: String) {
        let mut buffer = self.buffer.lock();
        let (number, events) = &mut *buffer;
        if events.len() >= EVENTS_MAX {
            events.pop_front();
        }
        let at_ms = Timestamp::now().as_millisecond();
        let event =
            EventView { at_ms, node: self.node, number: *number, kind: kind.to_owned(), text };
        events.push_back(event);
        *number += 1;
    }

    /// Adds an event for each name, or a single merged event if there are many.
    fn add_each(&self, kind: &str, names: &[String], text: impl Fn(&str) -> String) {
        if names.len() <= SEPARATE_EVENTS_MAX {
            for name in names {
                self.add(kind, text(name));
            }
            return;
        }
        let first = names.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
        self.add(kind, text(&format!("{first} and {} more", names.len() - NAMED_MAX)));
    }

    pub(super) fn since(&self, since_ms: i64) -> Vec<EventView> {
        let buffer = self.buffer.lock();
        buffer.1.iter().filter(|event| event.at_ms >= since_ms).cloned().collect()
    }
}

/// A snapshot of the state from which events are derived.
struct EventStateSnapshot {
    image: Arc<Image>,
    /// The terms in which this node leads groups.
    led: BTreeMap<GroupId, u64>,
    stopped: BTreeSet<GroupId>,
    /// For groups that this node leads: the follower that lost acknowledged entries, and the last
    /// index that it had acknowledged.
    regressions: BTreeMap<GroupId, (NodeId, Index)>,
    unresponsive: BTreeSet<NodeId>,
    disk: DiskState,
    controller: Option<NodeId>,
}

impl Monitor {
    /// Compares snapshots periodically and records the differences as events. Runs for the lifetime
    /// of the broker.
    pub(super) async fn watch_events(self: Arc<Self>) {
        let mut ticker = interval(SNAPSHOT_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let version = server_core::metadata::Software::current(0).version;
        self.events.add("started", format!("node {} runs version {version}", self.router.id()));
        let mut previous: Option<EventStateSnapshot> = None;
        // The unresponsive brokers that a controller has reported. The set does not change while
        // there is no live controller, so that the next controller reports the failure of the
        // previous one.
        let mut reported: Option<BTreeSet<NodeId>> = None;
        loop {
            let tick = ticker.tick().await;
            if let Some(text) = self.slow.tick(tick.into_std()) {
                self.events.add("slow-requests", format!("node {}: {text}", self.router.id()));
            }
            if let Some(text) = self.traces.take_failure() {
                self.events.add("traces-dropped", format!("node {}: {text}", self.router.id()));
            }
            for (kind, text) in self.replicas.remote_tier().take_events() {
                self.events.add(kind, text);
            }
            let mut current = self.snapshot();
            if let Some(previous) = &previous {
                // A broker that has just joined has not been polled yet.
                current.unresponsive.retain(|node| previous.image.broker(*node).is_some());
                self.record_node_events(previous, &current);
                if current.controller == Some(self.router.id()) {
                    let reported = reported.as_ref().unwrap_or(&previous.unresponsive);
                    self.record_liveness_events(reported, &current);
                    self.record_cluster_events(previous, &current);
                }
            }
            if current.controller.is_some_and(|node| !current.unresponsive.contains(&node)) {
                reported = Some(current.unresponsive.clone());
            }
            previous = Some(current);
        }
    }

    fn snapshot(&self) -> EventStateSnapshot {
        let image = self.router.image();
        let node = self.router.node();
        let groups = node.groups();
        let led = groups.iter().filter_map(|group| match group.role() {
            Role::Leading { term } => Some((group.id(), term.get())),
            Role::Following { .. } | Role::Electing { .. } | Role::Taking { .. } => None,
        });
        let regressions =
            groups.iter().filter_map(|group| Some((group.id(), group.last_follower_loss()?)));
        let brokers = image.brokers().map(|broker| broker.id);
        EventStateSnapshot {
            led: led.collect(),
            regressions: regressions.collect(),
            stopped: node.broken().into_iter().map(|(group, _)| group).collect(),
            unresponsive: brokers.filter(|broker| !self.cluster.is_alive(*broker)).collect(),
            disk: self.replicas.store().space().state,
            controller: self.cluster.controller(),
            image,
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
        events.add_each("leader", &names(led), |name| format!("node {node} leads {name}"));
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
        match (previous.controller.is_some(), current.controller.is_some()) {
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

    fn record_liveness_events(&self, reported: &BTreeSet<NodeId>, current: &EventStateSnapshot) {
        let EventStateSnapshot { image, unresponsive, .. } = current;
        // These events are never merged, because the console reads each broker's outages from their
        // texts.
        for node in unresponsive.difference(reported) {
            self.events.add("broker-silent", format!("not responding: node {node}"));
        }
        for node in reported.difference(unresponsive).filter(|node| image.broker(**node).is_some())
        {
            self.events.add("broker-back", format!("responding again: node {node}"));
        }
    }

    fn record_cluster_events(&self, previous: &EventStateSnapshot, current: &EventStateSnapshot) {
        let events = &self.events;
        let nodes = |nodes: Vec<NodeId>| -> Vec<String> {
            nodes.into_iter().map(|node| format!("node {node}")).collect()
        };
        if Arc::ptr_eq(&previous.image, &current.image) {
            return;
        }
        let old = &previous.image;
        let new = &current.image;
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
        let moves_only_in = |from: &Image, to: &Image| -> Vec<String> {
            let missing = from.moves().filter(|(group, _)| to.move_of(*group).is_none());
            missing.map(|(group, _)| new.name_of(group)).collect()
        };
        events.add_each("move-begun", &moves_only_in(new, old), |name| {
            format!("move started: {name}")
        });
        events
            .add_each("move-ended", &moves_only_in(old, new), |name| format!("move ended: {name}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_events_are_coalesced_and_old_events_are_evicted() {
        let events = EventLog::new(1);
        let names = |count: usize| (0..count).map(|index| format!("t-{index}")).collect::<Vec<_>>();
        events.add_each("leader", &names(2), |name| format!("leads {name}"));
        events.add_each("leader", &names(9), |name| format!("leads {name}"));
        let texts: Vec<String> = events.since(0).into_iter().map(|event| event.text).collect();
        assert_eq!(texts, ["leads t-0", "leads t-1", "leads t-0, t-1, t-2, t-3 and 5 more"]);
        (0..EVENTS_MAX).for_each(|_| events.add("x", String::new()));
        let retained = events.since(0);
        assert_eq!((retained.len(), retained[0].number), (EVENTS_MAX, 3));
        assert!(events.since(i64::MAX).is_empty());
    }
}
