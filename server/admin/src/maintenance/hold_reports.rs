//! Reports the records that [holds](super::holds) keep, and the next removals.

use super::held::{HeldTopic, Holder};
use super::holds::Holds;
use futures::future::join;
use protocol::TopicName;
use protocol::api::{MirrorHoldView, MirrorSide, PartitionRetention, TopicRetention};
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_broker::routing::{Call, NotServed, Serve, Target, declare_call, plain_messages};
use server_core::error::Error;
use server_core::fan_out::join_all;
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::security::ResourceKind;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a broker has to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of entries in a report. The largest are kept.
const HELD_TOPICS_MAX: usize = 20;

/// Requests the held topics from a broker's last retention check.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetHeldTopics;

/// Requests the state of retention in the partitions of a topic that a broker leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetRetention(TopicName);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LedRetention {
    partition: u32,
    /// The log start after the next removal, and its time.
    next: Option<(u64, i64)>,
    held: Option<HeldTopic>,
}

plain_messages!(GetHeldTopics, GetRetention);

declare_call!(GetHeldTopics => Vec<HeldTopic>, 62, Safe);
declare_call!(GetRetention => Vec<LedRetention>, 148, Safe);

impl Holds {
    /// Replaces this node's report.
    pub(super) fn set_held(&self, held: Vec<(GroupId, HeldTopic)>) {
        *self.held.lock() = held;
    }

    /// Updates the compaction backlog that a queue causes in a partition that this node leads.
    pub(super) fn set_uncompacted(&self, partition: GroupId, held: Option<HeldTopic>) {
        let mut uncompacted = self.uncompacted.lock();
        match held {
            Some(held) => uncompacted.insert(partition, held),
            None => uncompacted.remove(&partition),
        };
    }

    /// Forgets the reports of the partitions that are gone, or are no longer compacted.
    pub(super) fn retain_uncompacted(&self, image: &Image) {
        let is_compacted =
            |id| image.group(id).is_some_and(|it| it.2.settings.cleaning().is_some());
        self.uncompacted.lock().retain(|id, _| is_compacted(*id));
    }

    /// Returns the topics with the most records beyond their retention. Queries every broker.
    #[boxed]
    pub async fn held_topics(&self) -> Vec<HeldTopic> {
        let mut held = largest(self.gather(GetHeldTopics).await.into_iter());
        let image = self.router.image();
        for report in &mut held {
            let topic = image.topic(&report.topic);
            report.is_compacted = topic.is_ok_and(|it| it.settings.cleaning().is_some());
        }
        held
    }

    /// Describes the next removals from a topic, and the holds that delay them.
    #[boxed]
    pub async fn retention(
        &self,
        name: &TopicName,
        sees: &(dyn Fn(ResourceKind, &str) -> bool + Sync),
    ) -> Result<TopicRetention, Error> {
        let image = self.router.image();
        let mut view = TopicRetention::default();
        view.mirrors.extend(image.mirror_holds(image.topic(name)?.id).iter().map(|hold| {
            MirrorHoldView {
                side: hold.side,
                cluster_id: hold.cluster,
                renewed_ms: hold.renewed_ms,
            }
        }));
        // Two brokers can report a partition while its leader changes.
        let mut partitions = BTreeMap::new();
        for LedRetention { partition, next, held } in self.gather(GetRetention(name.clone())).await
        {
            let mut row = PartitionRetention::default();
            row.partition = partition;
            (row.next_start_offset, row.next_removal_ms) = next.unzip();
            if let Some(HeldTopic { holder, bytes, .. }) = held {
                row.held_bytes = bytes;
                row.holder = Some(holder.name(sees));
                row.expires_in_days = holder.days_left();
            }
            partitions.insert(partition, row);
        }
        view.partitions.extend(partitions.into_values());
        Ok(view)
    }

    /// Returns the rows of all brokers that respond.
    async fn gather<C: Call<Reply = Vec<T>> + Clone, T: Send + 'static>(&self, call: C) -> Vec<T>
    where
        Self: Serve<C>,
    {
        let image = self.router.image();
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let peers = image.brokers().map(|it| it.id).filter(|id| *id != self.router.id());
        let queries =
            peers.map(|id| self.router.call_broker(id, METADATA_GROUP, call.clone(), deadline));
        let queries: Vec<_> = queries.collect();
        let target = Target::metadata(Vec::new());
        let (local, replies) = join(self.serve(&target, call, deadline), join_all(queries)).await;
        replies.into_iter().flatten().chain([local]).flatten().flatten().collect()
    }

    /// Returns the held records of the partitions that this node leads.
    fn held_here(&self) -> BTreeMap<GroupId, HeldTopic> {
        let mut held = self.uncompacted.lock().clone();
        for (partition, expired) in self.held.lock().iter() {
            // The two reports overlap, so only the larger one counts.
            if held.get(partition).is_none_or(|uncompacted| uncompacted.bytes < expired.bytes) {
                held.insert(*partition, expired.clone());
            }
        }
        held.retain(|id, _| self.is_led(*id));
        held
    }

    fn is_led(&self, partition: GroupId) -> bool {
        self.replicas.local_replica(partition).is_some_and(|replica| replica.is_leader())
    }
}

impl Serve<GetHeldTopics> for Holds {
    async fn serve(
        &self,
        _: &Target,
        _: GetHeldTopics,
        _: Instant,
    ) -> Result<Vec<HeldTopic>, NotServed> {
        let mut held = self.held_here();
        // These cause no warning, and must not displace one.
        held.retain(|_, it| !matches!(it.holder, Holder::Mirror { side: MirrorSide::Target, .. }));
        Ok(largest(held.into_values()))
    }
}

impl Serve<GetRetention> for Holds {
    async fn serve(
        &self,
        _: &Target,
        GetRetention(name): GetRetention,
        _: Instant,
    ) -> Result<Vec<LedRetention>, NotServed> {
        let image = self.router.image();
        let topic = image.topic(&name)?;
        let mut held = self.held_here();
        let mut rows = Vec::new();
        for (partition, placement) in (0..).zip(&topic.partitions) {
            let id = placement.group;
            let Some(group) = self.router.node().group(id).filter(|_| self.is_led(id)) else {
                continue;
            };
            let next = self.replicas.next_removal(&group, topic.settings.retention()).await;
            // A size limit has no time. It applies at the next check.
            let now_ms = self.cluster.liveness().now_ms();
            let next =
                next.map(|(start, at_ms)| (start, if at_ms == i64::MIN { now_ms } else { at_ms }));
            rows.push(LedRetention { partition, next, held: held.remove(&id) });
        }
        Ok(rows)
    }
}

/// Adds up the entries of each topic and holder, and returns the largest.
fn largest(held: impl Iterator<Item = HeldTopic>) -> Vec<HeldTopic> {
    let mut totals: BTreeMap<(TopicName, Holder), u64> = BTreeMap::new();
    for HeldTopic { topic, holder, bytes, .. } in held {
        *totals.entry((topic, holder)).or_default() += bytes;
    }
    let totals =
        totals.into_iter().map(|((topic, holder), bytes)| HeldTopic::new(topic, holder, bytes));
    let mut totals: Vec<_> = totals.collect();
    totals.sort_by_key(|it| std::cmp::Reverse(it.bytes));
    totals.truncate(HELD_TOPICS_MAX);
    totals
}
