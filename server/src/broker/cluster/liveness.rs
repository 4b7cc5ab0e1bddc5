//! Which brokers answer, and whether the metadata group can commit: asked of every broker twice a second, so
//! that whoever asks this node is told of a lost quorum within two seconds, however it was lost.
//!
//! A connection that was cut says nothing by itself, and a leader without a majority goes on to send heartbeats
//! to the followers that it has. So each broker is asked whether it answers, and whether it leads the metadata
//! group with a majority behind it.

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

/// Between two rounds of questions.
const EVERY: Duration = Duration::from_millis(500);
/// How long after its question an answer is believed, and waited for.
const BELIEVED_FOR: Duration = Duration::from_millis(1750);

/// How long a lost quorum of partitions lasts before it is told again.
const TOLD_AGAIN_AFTER: Duration = Duration::from_mins(1);

/// How long a wrong clock stays wrong before it is told again.
const CLOCK_TOLD_AGAIN: Duration = Duration::from_hours(1);

/// What the brokers have answered.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    answers: Mutex<Answers>,
    pub(super) clocks: Clocks,
}

#[derive(Debug)]
struct Answers {
    /// Since when brokers are asked.
    since: Instant,
    /// When each broker was asked that answered last.
    at: BTreeMap<NodeId, Instant>,
    /// How many files each may open.
    descriptors: BTreeMap<NodeId, usize>,
    /// Who said that it leads the metadata group with a majority behind it, and when it was asked.
    controller: Option<(NodeId, Instant)>,
}

impl Default for Answers {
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
    /// For how long a broker has not answered, as far as this node can tell.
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

    /// How many files a broker may open, if it has told.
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

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.answers.lock()
    }
}

/// What was last written to the log of lost quorums.
#[derive(Debug, Default)]
struct LogLines {
    /// Whether the metadata group had its quorum.
    had_controller: bool,
    /// Since when it has none.
    lost_at: Option<Instant>,
    /// Since when groups are led here without a quorum, as far as it was told.
    groups_lost_at: Option<Instant>,
    /// When it was told that the clock here is wrong.
    clock_told_at: Option<Instant>,
}

impl Cluster {
    /// Whether a broker answers. This one does.
    pub(in crate::broker) fn is_alive(&self, broker: NodeId) -> bool {
        broker == self.router.id()
            || (self.router.node().reachable(broker).is_ok() && self.liveness.answered(broker))
    }

    /// Who leads the metadata group with a majority behind it, as far as this node knows.
    pub(in crate::broker) fn controller(&self) -> Option<NodeId> {
        if planted!(QuorumLossUntold) {
            return Some(self.router.id());
        }
        let leader = self.metadata.live_leader()?;
        // It is not asked over a connection whether this node leads.
        (leader == self.router.id() || self.liveness.controller() == Some(leader)).then_some(leader)
    }

    /// Groups that are led here though no majority of their replicas answers.
    pub(in crate::broker) fn without_quorum(&self) -> usize {
        let lost = |group: &raft::Group| {
            matches!(group.role(), Role::Leading { .. }) && !group.has_quorum()
        };
        self.router.node().groups().iter().filter(|group| lost(group)).count()
    }

    /// Asks the other brokers, round after round, for as long as the broker runs.
    pub(in crate::broker) async fn watch_liveness(self: Arc<Self>, tasks: Tasks) {
        let mut rounds = interval(EVERY);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut lines = LogLines::default();
        loop {
            rounds.tick().await;
            let image = self.image();
            let known = image.brokers().map(|broker| broker.id).chain(self.metadata.leader());
            for broker in known.filter(|id| *id != self.router.id()).collect::<BTreeSet<NodeId>>() {
                // A broker that is silent must not hold up the questions to the others.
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

    /// A line when a quorum is lost, and one when it is back.
    fn tell_of_quorums(&self, image: &Image, lines: &mut LogLines) {
        let node = self.router.id();
        match (self.controller(), lines.had_controller) {
            (Some(controller), false) => {
                if let Some(since) = lines.lost_at.take() {
                    let took = since.elapsed().as_millis();
                    tracing::info!(
                        %node,
                        "the metadata group has its quorum again after {took} ms; node {controller} leads it"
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
            tracing::warn!(%node, "no majority answers for {groups} led by this node");
            lines.groups_lost_at = Some(Instant::now());
        }
    }

    /// A line when the clock of this node is wrong, again and again.
    fn tell_of_clock(&self, lines: &mut LogLines) {
        let node = self.router.id();
        match self.wrong_clocks().remove(&node) {
            Some(why) if lines.clock_told_at.is_none_or(|at| at.elapsed() >= CLOCK_TOLD_AGAIN) => {
                tracing::error!(%node, "{why}: what is removed for its age goes by theirs");
                lines.clock_told_at = Some(Instant::now());
            }
            Some(_) => {}
            None => lines.clock_told_at = None,
        }
    }

    /// Why the metadata cannot be changed, with the brokers that do not answer.
    pub(super) fn metadata_lost(&self, image: &Image) -> String {
        let silent: Vec<String> = image
            .brokers()
            .filter(|broker| !self.is_alive(broker.id))
            .map(|broker| broker.id.to_string())
            .collect();
        let what = "the metadata group has no leader with a quorum";
        match silent.as_slice() {
            [] => what.to_owned(),
            [one] => format!("{what}: node {one} does not answer"),
            many => format!("{what}: nodes {} do not answer", many.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_is_believed_until_it_says_otherwise() {
        let (liveness, now) = (Liveness::default(), Instant::now());
        assert!(!liveness.answered(NodeId(2)));
        liveness.note(NodeId(2), true, now);
        liveness.note(NodeId(3), false, now);
        assert!(liveness.answered(NodeId(2)) && liveness.answered(NodeId(3)));
        assert_eq!(liveness.controller(), Some(NodeId(2)));
        // Asked first, so that time goes on for the other one only.
        let heard = liveness.silence(NodeId(2));
        assert!(liveness.silence(NodeId(4)) >= heard);
        liveness.note(NodeId(2), false, now);
        assert_eq!(liveness.controller(), None);
    }

    #[test]
    fn an_answer_is_not_believed_for_ever() {
        let Some(long_ago) = Instant::now().checked_sub(BELIEVED_FOR) else { return };
        let liveness = Liveness::default();
        liveness.note(NodeId(2), true, long_ago);
        assert!(!liveness.answered(NodeId(2)));
        assert_eq!(liveness.controller(), None);
    }
}
