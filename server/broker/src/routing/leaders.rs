//! Leader lookup for clients that connect to leaders directly. A broker uses its own replica of a
//! group if it has one, and otherwise queries the brokers that do.
//!
//! A client that is given a dead leader does not refresh its metadata for seconds. A lookup
//! therefore waits for an election, which takes a few hundred milliseconds. It stops waiting for an
//! election that does not succeed, which would otherwise delay every lookup.

use super::{Call, NotServed, RetrySafety, Router, Serve, Target, plain_messages};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_core::fan_out::join_all;
use server_core::metadata::{METADATA_GROUP, Placement};
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long lookups wait for a leader, counted from the first lookup that found none.
const ELECTION_WAIT: Duration = Duration::from_secs(1);
/// The time without lookups after which a missing leader counts as a new election that is worth
/// waiting for.
const FAILED_LOOKUP_TTL: Duration = Duration::from_secs(10);
/// The timeout for confirming that a leader is up. A leader that takes longer counts as slow or
/// hung, not as down.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(100);
/// The interval between checks whether a broker with an outstanding call has stopped sending
/// heartbeats.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The delay before a lookup is repeated after it found a dead leader.
const LOOKUP_BACKOFF: Duration = Duration::from_millis(5);

/// Leaders of groups, each with its term.
pub type Leaders = BTreeMap<GroupId, (NodeId, u64)>;

/// Requests the leaders of groups from a broker that has replicas of them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetLeaders {
    groups: Vec<GroupId>,
}

impl Call for GetLeaders {
    type Reply = Leaders;
    const KIND: u8 = 21;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

plain_messages!(GetLeaders, Leaders);

/// Which leaders a lookup may return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaderRequirement {
    /// Any current leader is acceptable.
    Any,
    /// Any leader except this node, which has just rejected a request. During a leadership transfer
    /// it still counts as the leader.
    Elsewhere,
}

/// For each group without a leader, the times of the first and the latest lookup.
#[derive(Debug, Default)]
pub(super) struct FailedLeaderLookups(
    Mutex<BTreeMap<(GroupId, LeaderRequirement), (Instant, Instant)>>,
);

impl FailedLeaderLookups {
    /// Records a lookup that found no leader, and returns the time of the first such lookup.
    fn record(&self, group: GroupId, requirement: LeaderRequirement, now: Instant) -> Instant {
        let mut groups = self.0.lock();
        let (first_lookup, last_lookup) = groups.entry((group, requirement)).or_insert((now, now));
        if has_expired(*last_lookup, now) {
            *first_lookup = now;
        }
        *last_lookup = now.max(*last_lookup);
        *first_lookup
    }

    fn remove_expired(&self, now: Instant) {
        self.0.lock().retain(|_, (_, last_lookup)| !has_expired(*last_lookup, now));
    }

    /// Clears the record of a group that has a leader again or was removed.
    fn clear(&self, group: GroupId, requirement: LeaderRequirement) {
        self.0.lock().remove(&(group, requirement));
    }
}

fn has_expired(last_lookup: Instant, now: Instant) -> bool {
    now.saturating_duration_since(last_lookup) >= FAILED_LOOKUP_TTL
}

impl Router {
    /// Returns the known leaders of groups and their terms. Waits briefly for elections in
    /// progress.
    pub async fn leaders(
        &self,
        placements: &[&Placement],
        requirement: LeaderRequirement,
    ) -> Leaders {
        let deadline = Instant::now() + ELECTION_WAIT;
        loop {
            let leaders = self.known_leaders(placements, requirement).await;
            if self.confirm_alive(&leaders).await || Instant::now() >= deadline {
                return leaders;
            }
            sleep(LOOKUP_BACKOFF).await;
        }
    }

    /// Completes when `broker` has stopped sending heartbeats and another broker leads `group`,
    /// even if this node has no replica. Boxed, because it makes calls recursively from within a
    /// call.
    pub(super) fn await_replacement(&self, broker: NodeId, group: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                sleep(SILENCE_CHECK_INTERVAL).await;
                if !self.node.is_silent(broker) {
                    continue;
                }
                let image = self.image();
                let Some(placement) = image.placement(group) else { return pending().await };
                let leaders =
                    Box::pin(self.known_leaders(&[placement], LeaderRequirement::Any)).await;
                if leaders.get(&group).is_some_and(|(leader, _)| *leader != broker) {
                    return;
                }
            }
        })
    }

    /// Returns `false` if one of the leaders is down. A client may notice a failure before this
    /// node does, and look up leaders because of it.
    async fn confirm_alive(&self, leaders: &Leaders) -> bool {
        let others =
            leaders.values().map(|(leader, _)| *leader).filter(|leader| *leader != self.id());
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        let ping = |leader| {
            self.call_broker(leader, METADATA_GROUP, GetLeaders { groups: vec![] }, deadline)
        };
        let responses = join_all(others.collect::<BTreeSet<_>>().into_iter().map(ping)).await;
        responses.iter().all(Result::is_ok) || Instant::now() >= deadline
    }

    async fn known_leaders(
        &self,
        placements: &[&Placement],
        requirement: LeaderRequirement,
    ) -> Leaders {
        let (local, remote): (Vec<&Placement>, Vec<&Placement>) =
            placements.iter().partition(|placements| self.node.group(placements.group).is_some());
        let local = local.iter().map(|placements| placements.group);
        let (mut local, remote) =
            tokio::join!(self.local_leaders(local, requirement), self.remote_leaders(&remote));
        local.extend(remote);
        local
    }

    async fn local_leaders(
        &self,
        groups: impl Iterator<Item = GroupId>,
        requirement: LeaderRequirement,
    ) -> Leaders {
        let now = Instant::now();
        self.failed_lookups.remove_expired(now);
        let mut leaders = Leaders::new();
        for group in groups {
            if let Some(leader) = self.await_local_leader(group, requirement, now).await {
                leaders.insert(group, leader);
            }
        }
        leaders
    }

    /// Returns the leader of a group that has a local replica. If the leader is unreachable, waits
    /// briefly for the failover.
    async fn await_local_leader(
        &self,
        id: GroupId,
        requirement: LeaderRequirement,
        started_at: Instant,
    ) -> Option<(NodeId, u64)> {
        let Some(group) = self.node.group(id) else {
            self.failed_lookups.clear(id, requirement);
            return None;
        };
        let mut roles = group.watch_role();
        loop {
            roles.borrow_and_update();
            let leader = self.leader_of(id);
            let is_self = |(leader, _)| leader == self.id();
            let leader =
                leader.filter(|entry| requirement == LeaderRequirement::Any || !is_self(*entry));
            if leader.is_some_and(|entry| is_self(entry) || self.node.reachable(entry.0).is_ok()) {
                self.failed_lookups.clear(id, requirement);
                return leader;
            }
            let deadline = self.failed_lookups.record(id, requirement, started_at) + ELECTION_WAIT;
            if !matches!(timeout_at(deadline, roles.changed()).await, Ok(Ok(()))) {
                return leader;
            }
        }
    }

    /// Queries the brokers that have replicas, until each group has a leader or all brokers have
    /// responded.
    async fn remote_leaders(&self, placed: &[&Placement]) -> Leaders {
        let mut groups_by_broker: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for placed in placed {
            let candidates = placed.candidates().into_iter();
            for broker in candidates.filter(|broker| self.node.reachable(*broker).is_ok()) {
                groups_by_broker.entry(broker).or_default().push(placed.group);
            }
        }
        // Each broker responds within `ELECTION_WAIT`. The rest allows for network delay.
        let deadline = Instant::now() + ELECTION_WAIT * 2;
        let query = |(broker, groups)| {
            self.call_broker(broker, METADATA_GROUP, GetLeaders { groups }, deadline)
        };
        let mut responses: FuturesUnordered<_> = groups_by_broker.into_iter().map(query).collect();
        let mut leaders = Leaders::new();
        while leaders.len() < placed.len()
            && let Some(response) = responses.next().await
        {
            for (group, leader) in response.ok().and_then(Result::ok).unwrap_or_default() {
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
        Ok(self.local_leaders(call.groups.into_iter(), LeaderRequirement::Any).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaderless_time_counts_from_the_first_lookup_until_a_leader_is_found() {
        let lookups = FailedLeaderLookups::default();
        let group = GroupId::new(1);
        let first = Instant::now();
        let later = first + ELECTION_WAIT;
        let since = |requirement, now| lookups.record(group, requirement, now);
        assert_eq!(since(LeaderRequirement::Any, first), first);
        assert_eq!(since(LeaderRequirement::Any, later), first);
        assert_eq!(since(LeaderRequirement::Elsewhere, later), later);
        lookups.clear(group, LeaderRequirement::Any);
        assert_eq!(since(LeaderRequirement::Any, later), later);
        let expired = later + FAILED_LOOKUP_TTL;
        assert_eq!(
            since(LeaderRequirement::Any, expired),
            expired,
            "there was no lookup in between"
        );
    }
}
