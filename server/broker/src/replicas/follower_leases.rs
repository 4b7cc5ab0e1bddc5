//! Acquires and renews the leases under which this node's followers serve reads.
//!
//! A follower cannot tell by itself that it is behind: it still receives heartbeats when its disk
//! is full, or when its leader has lost the quorum. It therefore asks the leader, which applies the
//! same test as when it redirects a reader. The first read acquires the lease. It is then renewed
//! in the background, with one call per leading broker.

use super::Replicas;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use futures::future::join_all;
use parking_lot::Mutex;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_core::maps::CollectMap;
use server_core::metadata::METADATA_GROUP;
use server_core::partition::{FollowerLease, FollowerState, Partition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between two rounds of renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a follower waits for its leader's confirmation.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a lease is renewed after its last read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Requests the groups in which a leader considers `follower` in sync.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ConfirmFollower {
    follower: NodeId,
    /// The follower's term in each group.
    terms: BTreeMap<GroupId, u64>,
}

/// The leader's high watermark in each group that it confirms.
#[derive(Debug, Serialize, Deserialize)]
pub struct ConfirmedGroups(BTreeMap<GroupId, u64>);

declare_call!(ConfirmFollower => ConfirmedGroups, 11, Safe);

plain_messages!(ConfirmFollower, ConfirmedGroups);

impl Serve<ConfirmFollower> for Replicas {
    async fn serve(
        &self,
        _: &Target,
        call: ConfirmFollower,
        _: Instant,
    ) -> Result<ConfirmedGroups, NotServed> {
        let confirmed = call.terms.iter().filter_map(|(group, term)| {
            let (stable, followers) = self.local_replica(*group)?.readable_followers()?;
            let is_in_sync =
                stable.ends.leader_epoch == *term && followers.contains(&call.follower);
            is_in_sync.then_some((*group, stable.ends.high_watermark))
        });
        Ok(ConfirmedGroups(confirmed.collect()))
    }
}

/// The leases of this node, at most one per local replica. A lease is revoked when it is removed.
#[derive(Debug, Default)]
pub(super) struct FollowerLeases(Mutex<BTreeMap<GroupId, HeldLease>>);

#[derive(Debug)]
struct HeldLease {
    lease: Arc<FollowerLease>,
    used_at: Instant,
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        self.lease.revoke();
    }
}

impl FollowerLeases {
    /// Returns the valid lease of a replica, and marks it as used.
    fn get(&self, group: GroupId, replica: &Partition) -> Option<Arc<FollowerLease>> {
        let lease = self.0.lock().get_mut(&group).map(|held| {
            held.used_at = Instant::now();
            Arc::clone(&held.lease)
        });
        lease.filter(|lease| lease.is_valid_for(replica))
    }

    /// Records a leader's reply: its high watermark, or `None` if it did not confirm the follower.
    fn record(
        &self,
        group: GroupId,
        state: FollowerState,
        end: Option<u64>,
        requested_at: Instant,
    ) {
        let mut leases = self.0.lock();
        match (leases.get(&group).filter(|held| held.lease.state == state), end) {
            (Some(held), Some(_)) => held.lease.renew(requested_at),
            (Some(_), None) => drop(leases.remove(&group)),
            (None, Some(end)) => {
                let lease = Arc::new(FollowerLease::new(state, end, requested_at));
                leases.insert(group, HeldLease { lease, used_at: requested_at });
            }
            (None, None) => {}
        }
    }

    /// Removes the idle leases and returns the others.
    fn in_use(&self) -> Vec<(GroupId, Arc<FollowerLease>)> {
        let mut leases = self.0.lock();
        // A waiting read holds a reference to its lease.
        leases.retain(|_, held| {
            Arc::strong_count(&held.lease) > 1 || held.used_at.elapsed() < IDLE_TIMEOUT
        });
        leases.iter().map(|(group, held)| (*group, Arc::clone(&held.lease))).collect()
    }
}

impl Replicas {
    /// Returns, for each group and offset, the local replica if it is a follower that may serve a
    /// read from there.
    pub(super) async fn leased_followers(
        &self,
        reads: &[(GroupId, u64)],
    ) -> Vec<Option<Partition>> {
        let without_lease = reads.iter().filter_map(|(group, _)| {
            let replica = self.local_replica(*group)?;
            let state = replica.follower_state()?;
            self.follower_leases.get(*group, &replica).is_none().then_some((*group, state))
        });
        let without_lease = without_lease.collect();
        self.request_leases(without_lease).await;
        join_all(reads.iter().map(|(group, offset)| self.leased_follower(*group, *offset))).await
    }

    async fn leased_follower(&self, group: GroupId, offset: u64) -> Option<Partition> {
        let replica = self.local_replica(group)?;
        let lease = self.follower_leases.get(group, &replica)?;
        replica.into_follower(lease, offset).await
    }

    /// Renews the leases that are in use and revokes those that have lapsed, for the lifetime of
    /// the broker.
    pub(crate) async fn renew_follower_leases(self: Arc<Self>) {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            let mut valid = Vec::new();
            for (id, lease) in self.follower_leases.in_use() {
                if let Some(group) = self.router.node().group(id)
                    && self.local_replica(id).is_some_and(|replica| lease.is_valid_for(&replica))
                {
                    // Renew the request for prompt commits, because a long poll can outlast the one
                    // that it made when it began.
                    group.request_prompt_commits();
                    valid.push((id, lease.state));
                } else {
                    self.follower_leases.record(id, lease.state, None, Instant::now());
                }
            }
            self.request_leases(valid).await;
        }
    }

    async fn request_leases(&self, followers: Vec<(GroupId, FollowerState)>) {
        let mut by_leader: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for (group, state) in followers {
            by_leader.entry(state.leader).or_default().push((group, state));
        }
        let requests = by_leader.into_iter();
        join_all(requests.map(|(leader, groups)| self.request_leases_from(leader, groups))).await;
    }

    async fn request_leases_from(&self, leader: NodeId, groups: Vec<(GroupId, FollowerState)>) {
        let terms = groups.iter().map(|(group, state)| (*group, state.term.get())).collect_map();
        let call = ConfirmFollower { follower: self.router.id(), terms };
        let now = Instant::now();
        let reply = self.router.call_broker(leader, METADATA_GROUP, call, now + CONFIRM_TIMEOUT);
        // Without a reply, the leases last until they expire.
        let Ok(Ok(ConfirmedGroups(ends))) = reply.await else { return };
        for (group, state) in groups {
            self.follower_leases.record(group, state, ends.get(&group).copied(), now);
        }
    }
}
