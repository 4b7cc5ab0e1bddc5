//! Tracks which brokers respond and whether the metadata group can commit. Every broker is polled
//! twice a second, so this node reports a lost quorum within two seconds, whatever the cause.
//!
//! Passive signals are not enough: a severed connection raises no error, and a leader without a
//! quorum keeps sending heartbeats to its remaining followers. Each broker is therefore polled, and
//! reports whether it leads the metadata group with a quorum.

mod calls;
mod clocks;
mod condition;
mod event_clock;

pub use calls::{GetStatus, GroupStatus, NodeStatus};
pub use condition::GetCondition;

use crate::replicas::Replicas;
use crate::routing::{NotServed, Router};
use crate::standing::Standing;
use crate::text::pluralize;
use clocks::Clocks;
use condition::Conditions;
use event_clock::EventClock;
use parking_lot::{Mutex, MutexGuard};
use raft::{Group, NodeId, Role};
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::tasks::Tasks;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use thread_safe::ThreadSafe;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of a poll, and how long its response stays valid. Both count from when the request
/// was sent.
const POLL_TIMEOUT: Duration = Duration::from_millis(1750);

/// The interval at which the warning about partitions without a quorum is repeated.
const QUORUM_LOG_INTERVAL: Duration = Duration::from_mins(1);

/// The interval at which the error about a skewed clock is repeated.
const SKEW_LOG_INTERVAL: Duration = Duration::from_hours(1);

/// The liveness, impairments and clocks of the brokers.
#[derive(ThreadSafe)]
pub struct Liveness {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    metadata: Group,
    standing: Arc<Standing>,
    polls: Polls,
    clocks: Clocks,
    event_clock: EventClock,
    conditions: Conditions,
}

/// The results of polling the other brokers.
#[derive(Debug, Default)]
pub struct Polls(Mutex<LivenessPollState>);

#[derive(Debug)]
struct LivenessPollState {
    /// When polling began.
    started_at: Instant,
    /// For each broker, the send time of the last poll to which it responded.
    last_response: BTreeMap<NodeId, Instant>,
    /// Each broker's limit on open files.
    descriptors: BTreeMap<NodeId, usize>,
    /// The broker that reported leading the metadata group with a quorum, and the send time of that
    /// poll.
    controller: Option<(NodeId, Instant)>,
}

impl Default for LivenessPollState {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            last_response: BTreeMap::new(),
            descriptors: BTreeMap::new(),
            controller: None,
        }
    }
}

impl Polls {
    /// Returns how long `broker` has not responded to this node.
    pub fn silence(&self, broker: NodeId) -> Duration {
        let state = self.state();
        state.last_response.get(&broker).unwrap_or(&state.started_at).elapsed()
    }

    fn record_response(&self, broker: NodeId, leads_metadata: bool, sent_at: Instant) {
        let mut state = self.state();
        state.last_response.insert(broker, sent_at);
        if leads_metadata {
            state.controller = Some((broker, sent_at));
        } else if state.controller.is_some_and(|(controller, _)| controller == broker) {
            state.controller = None;
        }
    }

    /// Counts a registration as the response of a broker that no poll has reached yet. A new topic
    /// would otherwise avoid that broker until the next poll. Later registrations do not count,
    /// because a broker that can only send repeats them.
    pub fn record_registration(&self, broker: NodeId) {
        self.state().last_response.entry(broker).or_insert_with(Instant::now);
    }

    /// Returns a broker's limit on open files, if it has reported one.
    pub fn descriptors(&self, broker: NodeId) -> Option<usize> {
        self.state().descriptors.get(&broker).copied()
    }

    fn record_descriptors(&self, broker: NodeId, descriptors: usize) {
        self.state().descriptors.insert(broker, descriptors);
    }

    fn has_responded(&self, broker: NodeId) -> bool {
        self.state()
            .last_response
            .get(&broker)
            .is_some_and(|sent_at| sent_at.elapsed() < POLL_TIMEOUT)
    }

    fn controller(&self) -> Option<NodeId> {
        let (controller, sent_at) = self.state().controller?;
        (sent_at.elapsed() < POLL_TIMEOUT).then_some(controller)
    }

    fn state(&self) -> MutexGuard<'_, LivenessPollState> {
        self.0.lock()
    }
}

impl Liveness {
    pub fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        metadata: Group,
        standing: Arc<Standing>,
    ) -> Self {
        Self {
            router,
            replicas,
            metadata,
            standing,
            polls: Polls::default(),
            clocks: Clocks::default(),
            event_clock: EventClock::default(),
            conditions: Conditions::default(),
        }
    }

    /// Returns the results of the latest polls.
    pub fn polls(&self) -> &Polls {
        &self.polls
    }
}

/// The state that keeps log messages about quorum loss and clock skew from repeating.
#[derive(Debug, Default)]
struct LivenessLogState {
    /// Whether the metadata group had its quorum.
    had_controller: bool,
    /// When the metadata group lost its quorum.
    lost_at: Option<Instant>,
    /// When the warning about locally led groups without a quorum was last logged.
    quorum_warned_at: Option<Instant>,
    /// When the skew of the local clock was last logged.
    skew_logged_at: Option<Instant>,
}

impl Liveness {
    /// Returns whether `broker` responds. Always true for this broker.
    pub fn is_alive(&self, broker: NodeId) -> bool {
        broker == self.router.id()
            || (self.router.node().reachable(broker).is_ok() && self.polls.has_responded(broker))
    }

    /// Returns the send time of the last poll to which `broker` responded, unless it has expired.
    pub fn polled_at(&self, broker: NodeId) -> Option<Instant> {
        let sent_at = self.polls.state().last_response.get(&broker).copied();
        sent_at.filter(|sent_at| sent_at.elapsed() < POLL_TIMEOUT)
    }

    /// Returns the registered brokers other than this one.
    pub fn other_brokers(&self) -> Vec<NodeId> {
        self.router.image().brokers().map(|it| it.id).filter(|id| *id != self.router.id()).collect()
    }

    /// Returns the time for events, in milliseconds since the Unix epoch.
    pub fn event_time_ms(&self) -> i64 {
        self.event_clock.now_ms(&self.other_brokers(), self.replicas.now_ms())
    }

    /// Returns whether [`Self::event_time_ms`] includes the clock of every broker.
    pub fn has_read_all_clocks(&self) -> bool {
        self.router.image().broker(self.router.id()).is_some()
            && self.other_brokers().into_iter().all(|id| self.event_clock.has_read(id))
    }

    /// Returns whether `broker` has closed its connection within `period`, as it does when it
    /// exits.
    pub fn has_disconnected_within(&self, broker: NodeId, period: Duration) -> bool {
        self.router.node().last_close(broker).is_some_and(|closed| closed.elapsed() < period)
    }

    /// Returns the controller, if this node knows of one that has a quorum.
    pub fn controller(&self) -> Option<NodeId> {
        if planted!(QuorumLossUntold) {
            return Some(self.router.id());
        }
        let leader = self.metadata.live_leader()?;
        // This node does not poll itself, so its own leadership needs no confirmation.
        (leader == self.router.id() || self.polls.controller() == Some(leader)).then_some(leader)
    }

    /// Returns the number of groups that this node leads without a quorum.
    pub fn groups_without_quorum(&self) -> usize {
        let lacks_quorum =
            |group: &Group| matches!(group.role(), Role::Leading { .. }) && !group.has_quorum();
        self.router.node().groups().iter().filter(|group| lacks_quorum(group)).count()
    }

    /// Polls the other brokers periodically for the lifetime of this broker.
    pub(crate) async fn watch_liveness(self: Arc<Self>, tasks: Tasks) {
        let mut ticker = interval(POLL_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut log_state = LivenessLogState::default();
        loop {
            ticker.tick().await;
            let image = self.router.image();
            let known = image.brokers().map(|broker| broker.id).chain(self.metadata.leader());
            for broker in known.filter(|id| *id != self.router.id()).collect::<BTreeSet<NodeId>>() {
                // An unresponsive broker must not delay the polls of the others.
                tasks.spawn("liveness", Arc::clone(&self).poll_broker(broker));
                let liveness = Arc::clone(&self);
                tasks.spawn("peer condition", async move {
                    liveness.poll_condition(broker, Instant::now() + POLL_TIMEOUT).await;
                });
            }
            self.clocks.prune_removed(&image);
            self.log_quorum_changes(&image, &mut log_state);
            self.log_clock_skew(&mut log_state);
        }
    }

    async fn poll_broker(self: Arc<Self>, broker: NodeId) {
        let sent_at = Instant::now();
        let request = GetStatus { groups: Some(vec![METADATA_GROUP]) };
        let response =
            self.router.call_broker(broker, METADATA_GROUP, request, sent_at + POLL_TIMEOUT).await;
        match response {
            Ok(Ok(status)) => {
                let leads_metadata = status.groups.iter().any(|group| group.has_quorum);
                self.polls.record_response(broker, leads_metadata, sent_at);
                self.polls.record_descriptors(broker, status.descriptors);
                self.clocks.record(broker, sent_at, status.at_ms);
                let local_ms = self.replicas.now_ms();
                self.event_clock.record(broker, sent_at, status.at_ms, local_ms);
            }
            Ok(Err(NotServed::Removed(error))) => self.standing.shut_down_rejected(error.message),
            Ok(Err(_)) | Err(_) => {}
        }
    }

    /// Logs the loss and the recovery of quorums.
    fn log_quorum_changes(&self, image: &Image, log_state: &mut LivenessLogState) {
        let node = self.router.id();
        match (self.controller(), log_state.had_controller) {
            (Some(controller), false) => {
                if let Some(since) = log_state.lost_at.take() {
                    let elapsed_ms = since.elapsed().as_millis();
                    tracing::info!(
                        %node,
                        "the metadata group regained its quorum after {elapsed_ms} ms; node {controller} leads it"
                    );
                } else {
                    tracing::info!(%node, "node {controller} leads the metadata group");
                }
                log_state.had_controller = true;
            }
            (None, true) => {
                tracing::warn!(%node, "{}", self.describe_quorum_loss(image));
                log_state.had_controller = false;
                log_state.lost_at = Some(Instant::now());
            }
            (Some(_), true) | (None, false) => {}
        }
        let count = self.groups_without_quorum();
        if count == 0 {
            if log_state.quorum_warned_at.take().is_some() {
                tracing::info!(%node, "all groups led by this node have their quorum again");
            }
        } else if log_state
            .quorum_warned_at
            .is_none_or(|logged_at| logged_at.elapsed() >= QUORUM_LOG_INTERVAL)
        {
            let groups = pluralize(count, "group", "groups");
            tracing::warn!(%node, "no quorum responds for {groups} led by this node");
            log_state.quorum_warned_at = Some(Instant::now());
        }
    }

    /// Logs an error periodically while this node's clock is skewed.
    fn log_clock_skew(&self, log_state: &mut LivenessLogState) {
        let node = self.router.id();
        match self.skewed_clocks().remove(&node) {
            Some(reason)
                if log_state.skew_logged_at.is_none_or(|at| at.elapsed() >= SKEW_LOG_INTERVAL) =>
            {
                tracing::error!(%node, "{reason}: time-based deletion uses the earlier of this clock and the brokers' median");
                log_state.skew_logged_at = Some(Instant::now());
            }
            Some(_) => {}
            None => log_state.skew_logged_at = None,
        }
    }

    /// Explains that the metadata group has no quorum, and lists the brokers that do not respond.
    pub fn describe_quorum_loss(&self, image: &Image) -> String {
        let summary = "the metadata group has no leader with a quorum";
        let Some(brokers) = self.describe_unresponsive(image) else { return summary.to_owned() };
        let Some(wiped) = self.router.peers().first_wiped() else {
            return format!("{summary}: {brokers}");
        };
        format!(
            "{summary}: {brokers}. Node {wiped} has lost its disk, so keep the disk of node {}, which \
             may be the last copy; if most disks are lost, run `ottla recover metadata` on it",
            self.router.id()
        )
    }

    /// Lists the brokers that do not respond, if there are any.
    pub fn describe_unresponsive(&self, image: &Image) -> Option<String> {
        let unresponsive: Vec<String> = image
            .brokers()
            .filter(|broker| !self.is_alive(broker.id))
            .map(|broker| broker.id.to_string())
            .collect();
        match unresponsive.as_slice() {
            [] => None,
            [one] => Some(format!("node {one} does not respond")),
            many => Some(format!("nodes {} do not respond", many.join(", "))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_first_registration_counts_as_a_response() {
        let (polls, broker) = (Polls::default(), NodeId(2));
        polls.record_registration(broker);
        assert!(polls.has_responded(broker));
        tokio::time::advance(POLL_TIMEOUT).await;
        polls.record_registration(broker);
        assert!(!polls.has_responded(broker));
    }

    #[test]
    fn peer_counts_as_controller_until_it_reports_otherwise() {
        let polls = Polls::default();
        let now = Instant::now();
        assert!(!polls.has_responded(NodeId(2)));
        polls.record_response(NodeId(2), true, now);
        polls.record_response(NodeId(3), false, now);
        assert!(polls.has_responded(NodeId(2)) && polls.has_responded(NodeId(3)));
        assert_eq!(polls.controller(), Some(NodeId(2)));
        // Read this first, so that elapsed time can only increase the other value.
        let silence = polls.silence(NodeId(2));
        assert!(polls.silence(NodeId(4)) >= silence);
        polls.record_response(NodeId(2), false, now);
        assert_eq!(polls.controller(), None);
    }

    #[test]
    fn polls_response_expires() {
        let Some(expired) = Instant::now().checked_sub(POLL_TIMEOUT) else { return };
        let polls = Polls::default();
        polls.record_response(NodeId(2), true, expired);
        assert!(!polls.has_responded(NodeId(2)));
        assert_eq!(polls.controller(), None);
    }
}
