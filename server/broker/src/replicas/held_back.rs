//! Finds the partitions in which an open transaction hides records from committed reads, so that a
//! partial answer can name its cause.

use super::Replicas;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicName;
use protocol::api::HeldPartition;
use raft::{GroupId, NodeId, Role};
use serde::{Deserialize, Serialize};
use server_core::fan_out::join_all;
use server_core::metadata::{METADATA_GROUP, Placement};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long the leaders may take. It is short, because the result only annotates another answer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests the partitions that a broker leads and that open transactions hold back.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetHeldBack(Vec<GroupId>);

plain_messages!(GetHeldBack);

declare_call!(GetHeldBack => Vec<HeldPartition>, 124, Safe);

impl Replicas {
    /// Returns the partitions of `topics`, or of all topics, whose last stable offset is below
    /// their high watermark. It omits those whose leader does not respond. The size of the result
    /// is bounded by the number of partitions.
    #[boxed]
    pub async fn held_back(&self, topics: Option<&[TopicName]>) -> Vec<HeldPartition> {
        let image = self.router.image();
        let topics: Vec<_> = match topics {
            Some(names) => names.iter().filter_map(|name| image.topic(name).ok()).collect(),
            None => image.topics().map(|(_, topic)| topic).collect(),
        };
        let placements: Vec<&Placement> =
            topics.into_iter().flat_map(|topic| topic.partitions.iter()).collect();
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let mut held = Box::pin(self.ask_brokers(&placements, deadline)).await;
        held.sort_unstable_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        // Deduplicate, because a deposed leader may report the same partition.
        held.dedup_by(|a, b| a.topic == b.topic && a.partition == b.partition);
        held
    }

    async fn ask_brokers(
        &self,
        placements: &[&Placement],
        deadline: Instant,
    ) -> Vec<HeldPartition> {
        let mut hosted: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for placement in placements {
            let is_led_here =
                self.local_replica(placement.group).is_some_and(|replica| replica.is_leader());
            let brokers = if is_led_here { vec![self.router.id()] } else { placement.candidates() };
            for broker in brokers {
                hosted.entry(broker).or_default().push(placement.group);
            }
        }
        let queries = hosted.into_iter().map(|(broker, groups)| async move {
            if broker == self.router.id() {
                return self.held_back_here(&groups);
            }
            if self.router.node().is_silent(broker) {
                return Vec::new();
            }
            let call = GetHeldBack(groups);
            let response = self.router.call_broker(broker, METADATA_GROUP, call, deadline).await;
            response.ok().and_then(Result::ok).unwrap_or_default()
        });
        join_all(queries.collect::<Vec<_>>()).await.concat()
    }

    fn held_back_here(&self, groups: &[GroupId]) -> Vec<HeldPartition> {
        let image = self.router.image();
        let describe = |id: &GroupId| {
            let group = self.router.node().group(*id)?;
            if !matches!(group.role(), Role::Leading { .. }) {
                return None;
            }
            let transactions = &self.replicated(*id)?.transactions;
            let watermark = group.watermark();
            let offsets =
                transactions.last_stable_offset(&watermark)..watermark.high_watermark.get();
            let (topic, partition, ..) = image.group(*id).filter(|_| !offsets.is_empty())?;
            let mut held = HeldPartition::new(topic.to_string(), partition.0, offsets);
            let written = transactions.open().into_iter().filter(|it| it.first_offset.is_some());
            let oldest = written.min_by_key(|open| open.first_offset);
            held.transactional_id = oldest.map(|open| open.id.to_string());
            held.is_unfinished_copy = self.partition_of(group)?.has_unfinished_copy();
            Some(held)
        };
        groups.iter().filter_map(describe).collect()
    }
}

impl Serve<GetHeldBack> for Replicas {
    async fn serve(
        &self,
        _: &Target,
        GetHeldBack(groups): GetHeldBack,
        _: Instant,
    ) -> Result<Vec<HeldPartition>, NotServed> {
        Ok(self.held_back_here(&groups))
    }
}
