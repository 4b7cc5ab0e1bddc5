//! Who leads groups right now, for clients that go to the leaders by themselves: a broker that has a replica knows it, and
//! one that has none asks those that do.
//!
//! A client that is told of a dead leader does not ask again for seconds. So an answer waits for an election, which takes
//! some tenths of a second; but not for one that does not succeed, which would hold up all answers.

use super::{Call, NotServed, Repeat, Router, Serve, Target, plain_messages};
use crate::metadata::{METADATA_GROUP, Placement};
use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a leader is waited for since it was missed first.
const ELECTION_PATIENCE: Duration = Duration::from_secs(1);
/// A leader that nobody has asked for so long is missed anew: another election, which is worth waiting for.
const MISSED_FOR: Duration = Duration::from_secs(10);
/// How long a leader may take to say that it is there. One that takes longer is slow, or hangs, and is not gone.
const CONFIRM_PATIENCE: Duration = Duration::from_millis(100);
/// Between two looks whether a broker that owes an answer has fallen silent.
const SILENCE_LOOK: Duration = Duration::from_millis(250);
/// Before a leader that was gone is looked for again.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Leaders of groups, each with its term.
pub type Leaders = BTreeMap<GroupId, (NodeId, u64)>;

/// Asks a broker who leads groups that it has replicas of.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetLeaders {
    groups: Vec<GroupId>,
}

impl Call for GetLeaders {
    type Reply = Leaders;
    const KIND: u8 = 21;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }

    fn is_abandoned(&self) -> bool {
        true
    }
}

plain_messages!(GetLeaders, Leaders);

/// Which leader a client wants to know of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WantedLeader {
    /// Any current leader is acceptable.
    Any,
    /// Not this node, which has refused: it may be handing over, and counts as the leader until that is done.
    Elsewhere,
}

/// Since when leaders are missed, and when they were asked for last.
#[derive(Debug, Default)]
pub(super) struct Missed(Mutex<BTreeMap<(GroupId, WantedLeader), (Instant, Instant)>>);

impl Missed {
    /// Since when the leader of a group is missed; since `now` if it was not before.
    fn since(&self, group: GroupId, wanted: WantedLeader, now: Instant) -> Instant {
        let mut groups = self.0.lock();
        groups.retain(|_, (_, asked)| now.saturating_duration_since(*asked) < MISSED_FOR);
        let (since, asked) = groups.entry((group, wanted)).or_insert((now, now));
        *asked = now.max(*asked);
        *since
    }

    /// A group has a leader, or is gone.
    fn forget(&self, group: GroupId, wanted: WantedLeader) {
        self.0.lock().remove(&(group, wanted));
    }
}

impl Router {
    /// The leaders of groups and their terms, as far as they are known; waits a moment for those that are being elected.
    pub(in crate::broker) async fn leaders(
        &self,
        placed: &[&Placement],
        wanted: WantedLeader,
    ) -> Leaders {
        let until = Instant::now() + ELECTION_PATIENCE;
        loop {
            let leaders = self.leaders_believed(placed, wanted).await;
            if self.are_there(&leaders).await || Instant::now() >= until {
                return leaders;
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Ends when a broker is silent and another one leads the group, also where this node has no replica. Boxed, since it asks
    /// brokers while one is asked.
    pub(super) fn until_replaced(&self, broker: NodeId, group: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                sleep(SILENCE_LOOK).await;
                if !self.node.is_silent(broker) {
                    continue;
                }
                let image = self.image();
                let Some(placed) = image.placed(group) else { return pending().await };
                let leaders = Box::pin(self.leaders_believed(&[placed], WantedLeader::Any)).await;
                if leaders.get(&group).is_some_and(|(leader, _)| *leader != broker) {
                    return;
                }
            }
        })
    }

    /// Whether no leader turns out to be gone. A client may hear of a death before this node does: it asks because of it.
    async fn are_there(&self, leaders: &Leaders) -> bool {
        let others = leaders.values().map(|(leader, _)| *leader).filter(|it| *it != self.id());
        let until = Instant::now() + CONFIRM_PATIENCE;
        let ask = |leader| self.ask(leader, METADATA_GROUP, GetLeaders { groups: vec![] }, until);
        let answers = join_all(others.collect::<BTreeSet<_>>().into_iter().map(ask)).await;
        answers.iter().all(Result::is_ok) || Instant::now() >= until
    }

    async fn leaders_believed(&self, placed: &[&Placement], wanted: WantedLeader) -> Leaders {
        let (here, elsewhere): (Vec<&Placement>, Vec<&Placement>) =
            placed.iter().partition(|placed| self.node.group(placed.group).is_some());
        let here = here.iter().map(|placed| placed.group);
        let (mut here, elsewhere) =
            tokio::join!(self.leaders_here(here, wanted), self.leaders_elsewhere(&elsewhere));
        here.extend(elsewhere);
        here
    }

    async fn leaders_here(
        &self,
        groups: impl Iterator<Item = GroupId>,
        wanted: WantedLeader,
    ) -> Leaders {
        let now = Instant::now();
        let mut leaders = Leaders::new();
        for group in groups {
            if let Some(leader) = self.leader_here(group, wanted, now).await {
                leaders.insert(group, leader);
            }
        }
        leaders
    }

    /// The leader of a group with a replica here. One that cannot be reached is succeeded soon.
    async fn leader_here(
        &self,
        id: GroupId,
        wanted: WantedLeader,
        asked: Instant,
    ) -> Option<(NodeId, u64)> {
        let Some(group) = self.node.group(id) else {
            self.missed.forget(id, wanted);
            return None;
        };
        let mut roles = group.watch_role();
        loop {
            roles.borrow_and_update();
            let leader = self.leader_of(id);
            let is_here = |(leader, _)| leader == self.id();
            let leader = leader.filter(|led| wanted == WantedLeader::Any || !is_here(*led));
            if leader.is_some_and(|led| is_here(led) || self.node.reachable(led.0).is_ok()) {
                self.missed.forget(id, wanted);
                return leader;
            }
            let until = self.missed.since(id, wanted, asked) + ELECTION_PATIENCE;
            if !matches!(timeout_at(until, roles.changed()).await, Ok(Ok(()))) {
                return leader;
            }
        }
    }

    /// Asks the brokers that have replicas, until each group has a leader or all have answered.
    async fn leaders_elsewhere(&self, placed: &[&Placement]) -> Leaders {
        let mut asked: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for placed in placed {
            let candidates = placed.candidates().into_iter();
            for broker in candidates.filter(|broker| self.node.reachable(*broker).is_ok()) {
                asked.entry(broker).or_default().push(placed.group);
            }
        }
        // Each answers within the patience; the rest is for the way.
        let deadline = Instant::now() + ELECTION_PATIENCE * 2;
        let ask =
            |(broker, groups)| self.ask(broker, METADATA_GROUP, GetLeaders { groups }, deadline);
        let mut answers: FuturesUnordered<_> = asked.into_iter().map(ask).collect();
        let mut leaders = Leaders::new();
        while leaders.len() < placed.len()
            && let Some(answer) = answers.next().await
        {
            for (group, leader) in answer.ok().and_then(Result::ok).unwrap_or_default() {
                let known = leaders.entry(group).or_insert(leader);
                if known.1 < leader.1 {
                    *known = leader;
                }
            }
        }
        leaders
    }
}

impl Serve<GetLeaders> for Router {
    async fn serve(&self, _: &Target, call: GetLeaders, _: Instant) -> Result<Leaders, NotServed> {
        Ok(self.leaders_here(call.groups.into_iter(), WantedLeader::Any).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_missed_from_the_first_question_until_there_is_one() {
        let (missed, group, first) = (Missed::default(), GroupId::new(1), Instant::now());
        let later = first + ELECTION_PATIENCE;
        let since = |wanted, now| missed.since(group, wanted, now);
        assert_eq!(since(WantedLeader::Any, first), first);
        assert_eq!(since(WantedLeader::Any, later), first);
        assert_eq!(since(WantedLeader::Elsewhere, later), later);
        missed.forget(group, WantedLeader::Any);
        assert_eq!(since(WantedLeader::Any, later), later);
        let anew = later + MISSED_FOR;
        assert_eq!(since(WantedLeader::Any, anew), anew, "nobody asked meanwhile");
    }
}
