//! Cluster events, found by comparing consecutive snapshots of this node's state. Each node reports its own
//! leaderships, disk and replicas, and the controller reports topics, brokers and moves, so each event is reported
//! once.

use super::Monitor;
use crate::metadata::Image;
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::api::EventView;
use raft::{GroupId, NodeId, Role};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use storage::{DiskState, Index};
use tokio::time::{MissedTickBehavior, interval};

/// The interval between snapshots.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The maximum number of events that a node retains.
pub(super) const EVENTS_MAX: usize = 10_000;
/// The maximum number of simultaneous changes of one kind that get separate events. More are merged into one event.
const EACH_MAX: usize = 8;
/// The number of objects that a merged event names.
const NAMED_MAX: usize = 4;

/// The most recent events of this node.
#[derive(Debug)]
pub(super) struct EventLog {
    node: u64,
    kept: Mutex<(u64, VecDeque<EventView>)>,
}

impl EventLog {
    pub(super) fn new(node: u64) -> Self {
        Self { node, kept: Mutex::default() }
    }

    fn add(&self, kind: &str, text: String) {
        let mut kept = self.kept.lock();
        let (number, events) = &mut *kept;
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
        if names.len() <= EACH_MAX {
            for name in names {
                self.add(kind, text(name));
            }
            return;
        }
        let first = names.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
        self.add(kind, text(&format!("{first} and {} more", names.len() - NAMED_MAX)));
    }

    pub(super) fn since(&self, since_ms: i64) -> Vec<EventView> {
        let kept = self.kept.lock();
        kept.1.iter().filter(|event| event.at_ms >= since_ms).cloned().collect()
    }
}

/// A snapshot of the state from which events are derived.
struct EventStateSnapshot {
    image: Arc<Image>,
    /// The terms in which this node leads groups.
    led: BTreeMap<GroupId, u64>,
    stopped: BTreeSet<GroupId>,
    /// For groups that this node leads: the follower that lost acknowledged entries, and the last index that it had
    /// acknowledged.
    setbacks: BTreeMap<GroupId, (NodeId, Index)>,
    silent: BTreeSet<NodeId>,
    disk: DiskState,
    has_controller: bool,
}

impl Monitor {
    /// Compares snapshots periodically and records the differences as events. Runs for the lifetime of the broker.
    pub(super) async fn watch_events(self: Arc<Self>) {
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let version = crate::metadata::Software::here(0).version;
        self.events.add("started", format!("node {} runs version {version}", self.router.id()));
        let mut before: Option<EventStateSnapshot> = None;
        loop {
            let at = looks.tick().await;
            if let Some(text) = self.slow.look(at.into_std()) {
                self.events.add("slow-requests", format!("node {}: {text}", self.router.id()));
            }
            if let Some(text) = self.traces.look() {
                self.events.add("traces-dropped", format!("node {}: {text}", self.router.id()));
            }
            let now = self.see();
            if let Some(before) = &before {
                self.tell_of_node(before, &now);
                if self.cluster.controller() == Some(self.router.id()) {
                    self.tell_of_cluster(before, &now);
                }
            }
            before = Some(now);
        }
    }

    fn see(&self) -> EventStateSnapshot {
        let (image, node) = (self.router.image(), self.router.node());
        let groups = node.groups();
        let led = groups.iter().filter_map(|group| match group.role() {
            Role::Leading { term } => Some((group.id(), term.get())),
            Role::Following { .. } | Role::Electing { .. } | Role::Taking { .. } => None,
        });
        let setbacks = groups.iter().filter_map(|group| Some((group.id(), group.setback()?)));
        let brokers = image.brokers().map(|broker| broker.id);
        EventStateSnapshot {
            led: led.collect(),
            setbacks: setbacks.collect(),
            stopped: node.broken().into_iter().map(|(group, _)| group).collect(),
            silent: brokers.filter(|broker| !self.cluster.is_alive(*broker)).collect(),
            disk: self.replicas.store().space().state,
            has_controller: self.cluster.controller().is_some(),
            image,
        }
    }

    fn tell_of_node(&self, before: &EventStateSnapshot, now: &EventStateSnapshot) {
        let (node, events) = (self.router.id(), &self.events);
        let names = |groups: Vec<GroupId>| -> Vec<String> {
            groups.into_iter().map(|group| self.router.name_of(group)).collect()
        };
        let is_new = |(group, term): &(&GroupId, &u64)| before.led.get(*group) != Some(*term);
        let led = now.led.iter().filter(is_new).map(|(group, _)| *group).collect();
        events.add_each("leader", &names(led), |name| format!("node {node} leads {name}"));
        let stopped = now.stopped.difference(&before.stopped).copied().collect();
        let text = |name: &str| format!("a replica on node {node} stopped: {name}");
        events.add_each("replica-stopped", &names(stopped), text);
        for (group, setback) in &now.setbacks {
            if before.setbacks.get(group) != Some(setback) {
                let (name, follower) = (self.router.name_of(*group), setback.0);
                let text = format!(
                    "node {follower} returned without records of {name} that it had acknowledged; they are being replicated to it again"
                );
                events.add("replica-set-back", text);
            }
        }
        match (before.has_controller, now.has_controller) {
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
        if before.disk != now.disk {
            let word = match now.disk {
                DiskState::Ample => "has enough free space",
                DiskState::Low => "is low on space",
                DiskState::Full => "is full: records are rejected",
            };
            events.add("disk", format!("the disk of node {node} {word}"));
        }
    }

    fn tell_of_cluster(&self, before: &EventStateSnapshot, now: &EventStateSnapshot) {
        let events = &self.events;
        let nodes = |nodes: Vec<NodeId>| -> Vec<String> {
            nodes.into_iter().map(|node| format!("node {node}")).collect()
        };
        let silent = nodes(now.silent.difference(&before.silent).copied().collect());
        events.add_each("broker-silent", &silent, |name| format!("not responding: {name}"));
        let back = nodes(before.silent.difference(&now.silent).copied().collect());
        events.add_each("broker-back", &back, |name| format!("responding again: {name}"));
        if Arc::ptr_eq(&before.image, &now.image) {
            return;
        }
        let (old, new) = (&before.image, &now.image);
        let ids = |image: &Image| image.brokers().map(|it| it.id).collect::<BTreeSet<NodeId>>();
        let came = nodes(ids(new).difference(&ids(old)).copied().collect());
        events.add_each("broker-joined", &came, |name| format!("joined: {name}"));
        let left = nodes(ids(old).difference(&ids(new)).copied().collect());
        events.add_each("broker-removed", &left, |name| format!("removed: {name}"));
        for broker in ids(new).intersection(&ids(old)) {
            let (was, is) = (old.state_of(*broker), new.state_of(*broker));
            if was != is {
                events.add("broker-state", format!("node {broker} is now {}", is.name()));
            }
        }
        let gone_from = |from: &Image, to: &Image| -> Vec<String> {
            let topics = from.topics().filter(|(_, topic)| to.topic_of(topic.id).is_none());
            topics.map(|(name, _)| name.to_string()).collect()
        };
        events.add_each("topic-created", &gone_from(new, old), |name| format!("created: {name}"));
        events.add_each("topic-deleted", &gone_from(old, new), |name| format!("deleted: {name}"));
        let moves = |from: &Image, to: &Image| -> Vec<String> {
            let begun = from.moves().filter(|(group, _)| to.move_of(*group).is_none());
            begun.map(|(group, _)| new.name_of(group)).collect()
        };
        events.add_each("move-begun", &moves(new, old), |name| format!("move started: {name}"));
        events.add_each("move-ended", &moves(old, new), |name| format!("move ended: {name}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_events_are_coalesced_and_old_events_are_evicted() {
        let events = EventLog::new(1);
        let names = |count: usize| (0..count).map(|at| format!("t-{at}")).collect::<Vec<_>>();
        events.add_each("leader", &names(2), |name| format!("leads {name}"));
        events.add_each("leader", &names(9), |name| format!("leads {name}"));
        let texts: Vec<String> = events.since(0).into_iter().map(|event| event.text).collect();
        assert_eq!(texts, ["leads t-0", "leads t-1", "leads t-0, t-1, t-2, t-3 and 5 more"]);
        (0..EVENTS_MAX).for_each(|_| events.add("x", String::new()));
        let kept = events.since(0);
        assert_eq!((kept.len(), kept[0].number), (EVENTS_MAX, 3));
        assert!(events.since(i64::MAX).is_empty());
    }
}
