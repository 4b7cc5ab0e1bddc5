//! Leader lookup for clients that connect to leaders directly. A broker uses its own replica of a group if it has one,
//! and otherwise queries the brokers that do.
//!
//! A client that is given a dead leader does not refresh its metadata for seconds. A lookup therefore waits for an
//! election, which takes a few hundred milliseconds. It stops waiting for an election that does not succeed, which
//! would otherwise delay every lookup.

use super::{Call, NotServed, RetrySafety, Router, Serve, Target, plain_messages};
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

/// How long lookups wait for a leader, counted from the first lookup that found none.
const ELECTION_PATIENCE: Duration = Duration::from_secs(1);
/// The time without lookups after which a missing leader counts as a new election that is worth waiting for.
const MISSED_FOR: Duration = Duration::from_secs(10);
/// The timeout for confirming that a leader is up. A leader that takes longer counts as slow or hung, not as down.
const CONFIRM_PATIENCE: Duration = Duration::from_millis(100);
/// The interval between checks whether a broker with an outstanding call has stopped sending heartbeats.
const SILENCE_LOOK: Duration = Duration::from_millis(250);
/// The delay before a lookup is repeated after it found a dead leader.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Leaders of groups, each with its term.
pub type Leaders = BTreeMap<GroupId, (NodeId, u64)>;

/// Requests the leaders of groups from a broker that has replicas of them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetLeaders {
    groups: Vec<GroupId>,
}

impl Call for GetLeaders {
    type Reply = Leaders;
    const KIND: u8 = 21;

    fn repeat(&self) -> RetrySafety {
        RetrySafety::ChangesNothing
    }

    fn is_abandoned(&self) -> bool {
        true
    }
}

plain_messages!(GetLeaders, Leaders);

/// Which leaders a lookup may return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WantedLeader {
    /// Any current leader is acceptable.
    Any,
    /// Any leader except this node, which has just rejected a request. During a leadership transfer it still counts as
    /// the leader.
    Elsewhere,
}

/// For each group without a leader, the times of the first and the latest lookup.
#[derive(Debug, Default)]
pub(super) struct FailedLeaderLookups(Mutex<BTreeMap<(GroupId, WantedLeader), (Instant, Instant)>>);

impl FailedLeaderLookups {
    /// Records a lookup that found no leader, and returns the time of the first such lookup.
    fn since(&self, group: GroupId, wanted: WantedLeader, now: Instant) -> Instant {
        let mut groups = self.0.lock();
        groups.retain(|_, (_, asked)| now.saturating_duration_since(*asked) < MISSED_FOR);
        let (since, asked) = groups.entry((group, wanted)).or_insert((now, now));
        *asked = now.max(*asked);
        *since
    }

    /// Clears the record of a group that has a leader again or was removed.
    fn forget(&self, group: GroupId, wanted: WantedLeader) {
        self.0.lock().remove(&(group, wanted));
    }
}

impl Router {
    /// Returns the known leaders of groups and their terms. Waits briefly for elections in progress.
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

    /// Completes when `broker` has stopped sending heartbeats and another broker leads `group`, even if this node has
    /// no replica. Boxed, because it makes calls recursively from within a call.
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

    /// Returns `false` if one of the leaders is down. A client may notice a failure before this node does, and look up
    /// leaders because of it.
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

    /// Returns the leader of a group that has a local replica. If the leader is unreachable, waits briefly for the
    /// failover.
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

    /// Queries the brokers that have replicas, until each group has a leader or all brokers have responded.
    async fn leaders_elsewhere(&self, placed: &[&Placement]) -> Leaders {
        let mut asked: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for placed in placed {
            let candidates = placed.candidates().into_iter();
            for broker in candidates.filter(|broker| self.node.reachable(*broker).is_ok()) {
                asked.entry(broker).or_default().push(placed.group);
            }
        }
        // Each broker responds within `ELECTION_PATIENCE`. The rest allows for network delay.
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
    fn leaderless_time_counts_from_the_first_lookup_until_a_leader_is_found() {
        let (missed, group, first) =
            (FailedLeaderLookups::default(), GroupId::new(1), Instant::now());
        let later = first + ELECTION_PATIENCE;
        let since = |wanted, now| missed.since(group, wanted, now);
        assert_eq!(since(WantedLeader::Any, first), first);
        assert_eq!(since(WantedLeader::Any, later), first);
        assert_eq!(since(WantedLeader::Elsewhere, later), later);
        missed.forget(group, WantedLeader::Any);
        assert_eq!(since(WantedLeader::Any, later), later);
        let anew = later + MISSED_FOR;
        assert_eq!(since(WantedLeader::Any, anew), anew, "there was no lookup in between");
    }
}
