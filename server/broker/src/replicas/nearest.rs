//! Chooses the replica in a reader's rack, and reads from it (KIP-392).
//!
//! A follower never rejects an offset. Whatever it cannot serve goes to the leader, so a reader
//! never resets its position because a follower is behind.

use super::serve::fetch_params;
use super::{FetchBatches, LocalRead, ReadBatches, ReadReplica, ReadSource, Replicas};
use crate::routing::{NotServed, Serve, Target};
use protocol::{PartitionId, TopicName};
use raft::{GroupId, NodeId};
use server_core::memory::{ReadMemory, attach};
use server_core::metadata::{BrokerState, Image};
use server_core::partition::{
    FetchFrom, Freshness, LoadedRead, Partition, PartitionRead, PartitionReadError, ReadView,
    StableEnds,
};
use tokio::time::Instant;

impl Replicas {
    /// Returns the replicas from which this node serves a reader in `rack`. A node in another rack
    /// uses the leader, because the records cross racks anyway.
    pub fn read_source(&self, rack: Option<&str>) -> ReadSource {
        let is_local = rack.is_some() && self.router.image().rack_of(self.router.id()) == rack;
        if is_local { ReadSource::LocalRack } else { ReadSource::Leader }
    }

    /// Returns the broker in `rack` to which an HTTP client should send its reads of a partition,
    /// if there is one.
    pub fn replica_in_rack(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        rack: &str,
    ) -> Option<NodeId> {
        let image = self.router.image();
        let (_, placement) = image.partition(topic, partition).ok()?;
        self.nearest_replica(&image, placement.group, rack)
    }

    /// Returns the follower to which this leader redirects a reader in `rack`, with the leader's
    /// offsets. Returns `None` if this node handles the read itself.
    pub fn redirect_to_follower(
        &self,
        read: &LocalRead,
        rack: &str,
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Option<(NodeId, StableEnds)> {
        let image = self.router.image();
        let group = read.at.target().group;
        let mut candidates = self.live_replicas_in_rack(&image, group, rack);
        if candidates.is_empty() || image.rack_of(self.router.id()) == Some(rack) {
            return None;
        }
        let (stable, followers) = self.local_replica(group)?.readable_followers()?;
        candidates.retain(|node| followers.contains(node) && is_reachable(*node));
        let is_in_range =
            (stable.ends.log_start..=stable.ends.high_watermark).contains(&read.offset);
        is_in_range.then_some((*candidates.first()?, stable))
    }

    /// Returns the bytes of the batches that this node has served as a follower.
    pub fn follower_fetched_bytes(&self) -> u64 {
        self.traffic.follower_bytes()
    }

    /// Reads from the replica in this node's rack. Returns `None` if the leader must serve the
    /// read.
    pub(super) async fn read_in_rack(
        &self,
        target: &Target,
        call: ReadBatches,
        deadline: Instant,
    ) -> Option<PartitionRead> {
        follower_offset(&call.fetch)?;
        let replica = {
            let image = self.router.image();
            self.nearest_replica(&image, target.group, image.rack_of(self.router.id())?)?
        };
        if replica == self.router.id() {
            return self.serve(target, ReadReplica(call), deadline).await.ok();
        }
        let share = self.current_share(&call.fetch);
        let call = ReadBatches { fetch: share.limit(call.fetch), ..call };
        let mut read = self
            .router
            .call_broker(replica, target.group, ReadReplica(call), deadline)
            .await
            .ok()?
            .ok()?;
        self.admit_reply(&call.fetch, share, &mut read).then_some(read)
    }

    /// Reads from a local follower that holds a lease.
    pub(super) async fn read_follower(
        &self,
        target: &Target,
        follower: &Partition,
        fetch: FetchBatches,
        view: ReadView,
        loaded: Option<LoadedRead>,
        deadline: Instant,
    ) -> Result<PartitionRead, NotServed> {
        let (_, topic) = self.partition(target)?;
        match follower.read_reserved(fetch_params(fetch, &topic, deadline), view, loaded).await {
            Ok((mut read, memory)) => {
                attach(&mut read.fetched.batches, memory);
                self.traffic.record_follower_fetch(&read.batches);
                Ok(read)
            }
            Err(PartitionReadError::NoMemory) => Err(ReadMemory::timed_out(&target.name).into()),
            Err(
                reason @ (PartitionReadError::Damaged(_)
                | PartitionReadError::Broken(_)
                | PartitionReadError::Missing(_)
                | PartitionReadError::Tier(_)),
            ) => {
                // The leader still counts this replica as in sync, so it would send a Kafka client
                // straight back.
                tracing::debug!(partition = %target.name, ?reason, "forwarding a failed read to the leader");
                let send = |fetch| {
                    let call = ReadBatches { fetch, isolation: view.isolation };
                    self.router.route(self, target, call, deadline)
                };
                Ok(Box::pin(self.read_within_memory(target, fetch, deadline, send)).await?)
            }
            Err(
                PartitionReadError::NotLeader { .. }
                | PartitionReadError::OutOfRange { .. }
                | PartitionReadError::TimedOut,
            ) => Err(NotServed::no_leader()),
        }
    }

    /// Returns a live replica in `rack`, preferring the one on this node.
    fn nearest_replica(&self, image: &Image, group: GroupId, rack: &str) -> Option<NodeId> {
        let replicas = self.live_replicas_in_rack(image, group, rack);
        replicas.into_iter().min_by_key(|node| *node != self.router.id())
    }

    /// Returns the replicas in `rack` whose brokers are up and not being drained.
    fn live_replicas_in_rack(&self, image: &Image, group: GroupId, rack: &str) -> Vec<NodeId> {
        let placement = image.placement(group);
        let is_eligible = |node: &NodeId| {
            image.rack_of(*node) == Some(rack)
                && image.state_of(*node) == BrokerState::Active
                && (*node == self.router.id() || !self.router.node().is_silent(*node))
        };
        placement.iter().flat_map(|it| &it.replicas).copied().filter(is_eligible).collect()
    }
}

impl Serve<ReadReplica> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        ReadReplica(call): ReadReplica,
        deadline: Instant,
    ) -> Result<PartitionRead, NotServed> {
        let view = ReadView::filtered(call.isolation);
        let follower = match follower_offset(&call.fetch) {
            Some(offset) => self.leased_followers(&[(target.group, offset)]).await.pop().flatten(),
            None => None,
        };
        match follower {
            Some(follower) => {
                self.read_follower(target, &follower, call.fetch, view, None, deadline).await
            }
            None => self.read_log(target, call.fetch, view, deadline).await,
        }
    }
}

/// Returns the offset that a follower must have reached to serve a fetch, or `None` if the result
/// depends on the current end of the log, which only the leader knows.
fn follower_offset(fetch: &FetchBatches) -> Option<u64> {
    let offset = match fetch.from {
        FetchFrom::Offset(offset) => offset,
        FetchFrom::Earliest => 0,
        FetchFrom::Latest | FetchFrom::Last(_) | FetchFrom::Timestamp(_) => return None,
    };
    (fetch.freshness == Freshness::Leader).then_some(offset)
}
