//! Tracks which brokers respond and whether the metadata group can commit. Every broker is polled twice a second, so
//! this node reports a lost quorum within two seconds, whatever the cause.
//!
//! Passive signals are not enough: a severed connection raises no error, and a leader without a quorum keeps sending
//! heartbeats to its remaining followers. Each broker is therefore polled, and reports whether it leads the metadata
//! group with a quorum.

use super::clocks::Clocks;
use super::status::number;
use super::{Cluster, GetStatus};
use crate::broker::routing::NotServed;
use crate::metadata::{Image, METADATA_GROUP};
use crate::tasks::Tasks;
use parking_lot::{Mutex, MutexGuard};
use raft::{NodeId, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The polling interval.
const EVERY: Duration = Duration::from_millis(500);
/// The timeout of a poll, and how long its response stays valid. Both count from when the request was sent.
const BELIEVED_FOR: Duration = Duration::from_millis(1750);

/// The interval at which the warning about partitions without a quorum is repeated.
const TOLD_AGAIN_AFTER: Duration = Duration::from_mins(1);

/// The interval at which the error about a skewed clock is repeated.
const CLOCK_TOLD_AGAIN: Duration = Duration::from_hours(1);

/// The results of polling the other brokers.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    answers: Mutex<LivenessPollState>,
    pub(super) clocks: Clocks,
}

#[derive(Debug)]
struct LivenessPollState {
    /// When polling began.
    since: Instant,
    /// For each broker, the send time of the last poll to which it responded.
    at: BTreeMap<NodeId, Instant>,
    /// Each broker's limit on open files.
    descriptors: BTreeMap<NodeId, usize>,
    /// The broker that reported leading the metadata group with a quorum, and the send time of that poll.
    controller: Option<(NodeId, Instant)>,
}

impl Default for LivenessPollState {
    fn default() -> Self {
        Self {
            since: Instant::now(),
            at: BTreeMap::new(),
            descriptors: BTreeMap::new(),
            controller: None,
        }
    }
}

impl Liveness {
    /// Returns how long `broker` has not responded to this node.
    pub(super) fn silence(&self, broker: NodeId) -> Duration {
        let answers = self.answers();
        answers.at.get(&broker).unwrap_or(&answers.since).elapsed()
    }

    fn note(&self, broker: NodeId, leads_metadata: bool, asked: Instant) {
        let mut answers = self.answers();
        answers.at.insert(broker, asked);
        if leads_metadata {
            answers.controller = Some((broker, asked));
        } else if answers.controller.is_some_and(|(controller, _)| controller == broker) {
            answers.controller = None;
        }
    }

    /// Returns a broker's limit on open files, if it has reported one.
    pub(super) fn descriptors(&self, broker: NodeId) -> Option<usize> {
        self.answers().descriptors.get(&broker).copied()
    }

    fn note_descriptors(&self, broker: NodeId, descriptors: usize) {
        self.answers().descriptors.insert(broker, descriptors);
    }

    fn answered(&self, broker: NodeId) -> bool {
        self.answers().at.get(&broker).is_some_and(|asked| asked.elapsed() < BELIEVED_FOR)
    }

    fn controller(&self) -> Option<NodeId> {
        let (controller, asked) = self.answers().controller?;
        (asked.elapsed() < BELIEVED_FOR).then_some(controller)
    }

    fn answers(&self) -> MutexGuard<'_, LivenessPollState> {
        self.answers.lock()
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
    groups_lost_at: Option<Instant>,
    /// When the skew of the local clock was last logged.
    clock_told_at: Option<Instant>,
}

impl Cluster {
    /// Returns whether `broker` responds. Always true for this broker.
    pub(in crate::broker) fn is_alive(&self, broker: NodeId) -> bool {
        broker == self.router.id()
            || (self.router.node().reachable(broker).is_ok() && self.liveness.answered(broker))
    }

    /// Returns the controller, if this node knows of one that has a quorum.
    pub(in crate::broker) fn controller(&self) -> Option<NodeId> {
        if planted!(QuorumLossUntold) {
            return Some(self.router.id());
        }
        let leader = self.metadata.live_leader()?;
        // This node does not poll itself, so its own leadership needs no confirmation.
        (leader == self.router.id() || self.liveness.controller() == Some(leader)).then_some(leader)
    }

    /// Returns the number of groups that this node leads without a quorum.
    pub(in crate::broker) fn without_quorum(&self) -> usize {
        let lost = |group: &raft::Group| {
            matches!(group.role(), Role::Leading { .. }) && !group.has_quorum()
        };
        self.router.node().groups().iter().filter(|group| lost(group)).count()
    }

    /// Polls the other brokers periodically for the lifetime of this broker.
    pub(in crate::broker) async fn watch_liveness(self: Arc<Self>, tasks: Tasks) {
        let mut rounds = interval(EVERY);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut lines = LivenessLogState::default();
        loop {
            rounds.tick().await;
            let image = self.image();
            let known = image.brokers().map(|broker| broker.id).chain(self.metadata.leader());
            for broker in known.filter(|id| *id != self.router.id()).collect::<BTreeSet<NodeId>>() {
                // An unresponsive broker must not delay the polls of the others.
                tasks.spawn("liveness", Arc::clone(&self).ask_whether_alive(broker));
            }
            self.liveness.clocks.forget_removed(&image);
            self.tell_of_quorums(&image, &mut lines);
            self.tell_of_clock(&mut lines);
        }
    }

    async fn ask_whether_alive(self: Arc<Self>, broker: NodeId) {
        let asked = Instant::now();
        let question = GetStatus { groups: Some(vec![METADATA_GROUP]) };
        let answer = self.router.ask(broker, METADATA_GROUP, question, asked + BELIEVED_FOR).await;
        match answer {
            Ok(Ok(status)) => {
                let leads = status.groups.iter().any(|group| group.has_quorum);
                self.liveness.note(broker, leads, asked);
                self.liveness.note_descriptors(broker, status.descriptors);
                self.liveness.clocks.note(broker, asked, status.at_ms);
            }
            Ok(Err(NotServed::Removed(error))) => self.end_as(error.message),
            Ok(Err(_)) | Err(_) => {}
        }
    }

    /// Logs the loss and the recovery of quorums.
    fn tell_of_quorums(&self, image: &Image, lines: &mut LivenessLogState) {
        let node = self.router.id();
        match (self.controller(), lines.had_controller) {
            (Some(controller), false) => {
                if let Some(since) = lines.lost_at.take() {
                    let took = since.elapsed().as_millis();
                    tracing::info!(
                        %node,
                        "the metadata group regained its quorum after {took} ms; node {controller} leads it"
                    );
                } else {
                    tracing::info!(%node, "node {controller} leads the metadata group");
                }
                lines.had_controller = true;
            }
            (None, true) => {
                tracing::warn!(%node, "{}", self.metadata_lost(image));
                lines.had_controller = false;
                lines.lost_at = Some(Instant::now());
            }
            (Some(_), true) | (None, false) => {}
        }
        let without = self.without_quorum();
        if without == 0 {
            if lines.groups_lost_at.take().is_some() {
                tracing::info!(%node, "all groups led by this node have their quorum again");
            }
        } else if lines.groups_lost_at.is_none_or(|told| told.elapsed() >= TOLD_AGAIN_AFTER) {
            let groups = number(without, "group", "groups");
            tracing::warn!(%node, "no quorum responds for {groups} led by this node");
            lines.groups_lost_at = Some(Instant::now());
        }
    }

    /// Logs an error periodically while this node's clock is skewed.
    fn tell_of_clock(&self, lines: &mut LivenessLogState) {
        let node = self.router.id();
        match self.wrong_clocks().remove(&node) {
            Some(why) if lines.clock_told_at.is_none_or(|at| at.elapsed() >= CLOCK_TOLD_AGAIN) => {
                tracing::error!(%node, "{why}: time-based deletion uses the earlier of this clock and the brokers' median");
                lines.clock_told_at = Some(Instant::now());
            }
            Some(_) => {}
            None => lines.clock_told_at = None,
        }
    }

    /// Explains that the metadata group has no quorum, and lists the brokers that do not respond.
    pub(super) fn metadata_lost(&self, image: &Image) -> String {
        let silent: Vec<String> = image
            .brokers()
            .filter(|broker| !self.is_alive(broker.id))
            .map(|broker| broker.id.to_string())
            .collect();
        let what = "the metadata group has no leader with a quorum";
        match silent.as_slice() {
            [] => what.to_owned(),
            [one] => format!("{what}: node {one} does not respond"),
            many => format!("{what}: nodes {} do not respond", many.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_counts_as_controller_until_it_reports_otherwise() {
        let (liveness, now) = (Liveness::default(), Instant::now());
        assert!(!liveness.answered(NodeId(2)));
        liveness.note(NodeId(2), true, now);
        liveness.note(NodeId(3), false, now);
        assert!(liveness.answered(NodeId(2)) && liveness.answered(NodeId(3)));
        assert_eq!(liveness.controller(), Some(NodeId(2)));
        // Read this first, so that elapsed time can only increase the other value.
        let heard = liveness.silence(NodeId(2));
        assert!(liveness.silence(NodeId(4)) >= heard);
        liveness.note(NodeId(2), false, now);
        assert_eq!(liveness.controller(), None);
    }

    #[test]
    fn liveness_response_expires() {
        let Some(long_ago) = Instant::now().checked_sub(BELIEVED_FOR) else { return };
        let liveness = Liveness::default();
        liveness.note(NodeId(2), true, long_ago);
        assert!(!liveness.answered(NodeId(2)));
        assert_eq!(liveness.controller(), None);
    }
}
