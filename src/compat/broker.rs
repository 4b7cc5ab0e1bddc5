//! The broker of an embedded node, with its operations as methods of one type.

pub use protocol::api::{
    BrokerView, ClusterView, CommittedOffset, GroupSummary, GroupView, HealthView, LagView,
    MemberView, PartitionView, PlaceView, ResetRow, SettingView, TopicSummary, TopicView,
};
pub use server::broker::*;
pub use server::broker::{LogEnds as Tail, Metrics as Figures};

use parking_lot::Mutex;
use protocol::batch::Compression;
use protocol::partitioner::{Murmur2, Partitioner as _};
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::NodeId;
use server::coordinator::{GroupName, MemberAssignment, MemberId, Subscription};
use server::error::Error;
use server::producers::ProducerId;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use tokio::time::Instant;

/// A handle to a broker. Dereferences to [`server::broker::Broker`], which groups the same
/// operations by subject.
#[derive(Debug, Clone)]
pub struct Broker {
    inner: server::broker::Broker,
    /// The round-robin position of each topic, for [`Broker::next_partition`].
    cursors: Arc<Mutex<BTreeMap<TopicName, u32>>>,
}

impl From<server::broker::Broker> for Broker {
    fn from(inner: server::broker::Broker) -> Self {
        Self { inner, cursors: Arc::default() }
    }
}

impl Deref for Broker {
    type Target = server::broker::Broker;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

/// The cluster and its topics.
impl Broker {
    /// Returns the cluster as this node knows it.
    pub fn cluster(&self) -> ClusterView {
        self.inner.cluster().view()
    }

    /// Queries every broker and returns the health of the cluster.
    pub async fn health(&self) -> HealthView {
        self.inner.cluster().health().await
    }

    /// Checks that this node can serve requests, and returns the reasons if it cannot.
    pub fn ready(&self) -> Result<(), Vec<String>> {
        self.inner.cluster().ready()
    }

    /// Returns the HTTP address of a broker.
    pub fn http_address(&self, node: NodeId) -> Option<String> {
        self.inner.cluster().http_address(node)
    }

    /// Waits until the cluster rejects this node, and returns the reason.
    pub async fn refused(&self) -> String {
        self.inner.cluster().await_rejection().await
    }

    /// Returns the current metrics of this node.
    pub fn figures(&self) -> Figures {
        self.inner.metrics()
    }

    /// Returns the topics in this node's copy of the metadata.
    pub fn topics(&self) -> Vec<TopicSummary> {
        let image = self.inner.cluster().metadata();
        image.topics().filter_map(|(name, _)| self.topic(name).ok()).collect()
    }

    /// Returns the summary of a topic.
    pub fn topic(&self, name: &TopicName) -> Result<TopicSummary, Error> {
        self.inner.cluster().topic(name)
    }

    /// Queries the leaders of a topic and describes its partitions.
    pub async fn describe(&self, name: &TopicName) -> Result<TopicView, Error> {
        self.inner.cluster().describe(name).await
    }

    /// Returns the settings of a topic.
    pub fn settings(&self, name: &TopicName) -> Result<Vec<SettingView>, Error> {
        self.inner.cluster().settings(name)
    }

    /// Creates a topic, and waits until its partitions have leaders or the deadline passes.
    pub async fn create_topic(&self, topic: NewTopic, deadline: Instant) -> Result<Created, Error> {
        self.inner.cluster().create_topic(topic, deadline).await
    }

    /// Deletes a topic and its records.
    pub async fn delete_topic(&self, name: &TopicName, deadline: Instant) -> Result<(), Error> {
        self.inner.cluster().delete_topic(name, deadline).await
    }

    /// Sets (`Some`) or resets (`None`) settings of a topic.
    pub async fn alter_topic(
        &self,
        name: &TopicName,
        changes: BTreeMap<String, Option<String>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.inner.cluster().alter_topic(name, changes, deadline).await
    }

    /// Grows a topic to `count` partitions.
    pub async fn add_partitions(
        &self,
        name: &TopicName,
        count: u32,
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        self.inner.cluster().add_partitions(name, count, deadline).await
    }

    /// Returns the maximum size of a batch of the topic, in bytes.
    pub fn batch_bytes_max(&self, name: &TopicName) -> Result<usize, Error> {
        Ok(self.inner.cluster().lookup(name)?.settings.batch_bytes_max())
    }

    /// Returns whether the topic is compacted, so that its records need keys.
    pub fn needs_keys(&self, name: &TopicName) -> Result<bool, Error> {
        Ok(self.inner.cluster().lookup(name)?.settings.cleaning().is_some())
    }

    /// Returns the codec of the topic's log, or `None` if batches keep their producer's codec.
    pub fn compression(&self, name: &TopicName) -> Result<Option<Compression>, Error> {
        Ok(self.inner.cluster().lookup(name)?.settings.compression())
    }
}

/// Producing and fetching records.
impl Broker {
    /// Appends one batch to one partition.
    pub async fn produce(&self, produce: Produce) -> Result<Produced, Error> {
        self.inner.replicas().produce(produce).await
    }

    /// Allocates an id for an idempotent producer.
    pub async fn new_producer(&self, deadline: Instant) -> Result<ProducerId, Error> {
        self.inner.cluster().new_producer(deadline).await
    }

    /// Reads batches from one partition.
    pub async fn fetch(&self, fetch: Fetch) -> Result<Fetched, Error> {
        self.inner.replicas().fetch(fetch).await
    }

    /// Returns the log start offset and the high watermark of a partition.
    pub async fn tail(
        &self,
        name: &TopicName,
        partition: PartitionId,
        freshness: Freshness,
    ) -> Result<Tail, Error> {
        self.inner.replicas().tail(name, partition, freshness).await
    }

    /// Advances the log start offset of a partition to `offset`.
    pub async fn trim(
        &self,
        name: &TopicName,
        partition: PartitionId,
        offset: u64,
        deadline: Instant,
    ) -> Result<Tail, Error> {
        self.inner.replicas().trim(name, partition, offset, deadline).await
    }

    /// Returns the partition of a key: its murmur2 hash modulo the partition count.
    pub fn partition_of(&self, name: &TopicName, key: &[u8]) -> Result<PartitionId, Error> {
        Ok(Murmur2.partition(key, self.inner.cluster().lookup(name)?.partition_count()))
    }

    /// Returns the partition for the next record without a key, in round-robin order per topic.
    pub fn next_partition(&self, name: &TopicName) -> Result<PartitionId, Error> {
        let image = self.inner.cluster().metadata();
        let count = image.topic(name)?.partition_count().max(1);
        let mut cursors = self.cursors.lock();
        if !cursors.contains_key(name) {
            cursors.retain(|topic, _| image.topic(topic).is_ok());
        }
        let cursor = cursors.entry(name.clone()).or_default();
        let partition = *cursor % count;
        *cursor = partition + 1;
        Ok(PartitionId(partition))
    }
}

/// Consumer groups and offsets.
impl Broker {
    /// Adds a member to a consumer group.
    pub async fn join_group(&self, join: JoinGroup, deadline: Instant) -> Result<Joined, Error> {
        self.inner.groups().join(join, deadline).await
    }

    /// Renews a member's session and returns its assignment.
    pub async fn heartbeat(
        &self,
        heartbeat: Heartbeat,
        deadline: Instant,
    ) -> Result<MemberAssignment, Error> {
        self.inner.groups().heartbeat(heartbeat, deadline).await
    }

    /// Replaces the subscription of a member.
    pub async fn subscribe(
        &self,
        group: &GroupName,
        member: &MemberId,
        subscription: Subscription,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.inner.groups().subscribe(group, member, subscription, deadline).await
    }

    /// Removes a member from its group.
    pub async fn leave_group(
        &self,
        group: &GroupName,
        member: &MemberId,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.inner.groups().leave(group, member, deadline).await
    }

    /// Describes one member of a group.
    pub async fn member(&self, group: &GroupName, member: &MemberId) -> Result<MemberView, Error> {
        self.inner.groups().member(group, member).await
    }

    /// Commits offsets for a group.
    pub async fn commit_offsets(
        &self,
        commit: CommitOffsets,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.inner.groups().commit_offsets(commit, deadline).await
    }

    /// Commits the records that a member has received.
    pub async fn commit_received(
        &self,
        group: &GroupName,
        member: &MemberId,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.inner.groups().commit_received(group, member, deadline).await
    }

    /// Returns a group's committed offsets for `partitions`, or for all partitions.
    pub async fn committed_offsets(
        &self,
        group: &GroupName,
        partitions: Option<Vec<TopicPartition>>,
    ) -> Result<Vec<CommittedOffset>, Error> {
        self.inner.groups().committed_offsets(group, partitions).await
    }

    /// Deletes committed offsets of a group.
    pub async fn delete_offsets(
        &self,
        group: &GroupName,
        partitions: Vec<TopicPartition>,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.inner.groups().delete_offsets(group, partitions, deadline).await
    }

    /// Moves the committed offsets of a group.
    pub async fn reset_offsets(
        &self,
        reset: ResetOffsets,
        deadline: Instant,
    ) -> Result<Vec<ResetRow>, Error> {
        self.inner.groups().reset_offsets(reset, deadline).await
    }

    /// Deletes a group that has no members.
    pub async fn delete_group(&self, group: &GroupName, deadline: Instant) -> Result<(), Error> {
        self.inner.groups().delete(group, deadline).await
    }

    /// Lists all consumer groups.
    pub async fn groups(&self) -> Result<Vec<GroupSummary>, Error> {
        self.inner.groups().list().await
    }

    /// Describes a group with its members and its lag.
    pub async fn describe_group(&self, group: &GroupName) -> Result<GroupView, Error> {
        self.inner.groups().describe(group).await
    }

    /// Returns a member's position in each partition that it owns.
    pub async fn positions(
        &self,
        group: &GroupName,
        member: &MemberId,
    ) -> Result<Vec<(TopicPartition, Option<u64>)>, Error> {
        self.inner.groups().positions(group, member).await
    }

    /// Moves a member's positions.
    pub async fn seek(
        &self,
        group: &GroupName,
        member: &MemberId,
        to: Vec<(TopicPartition, SeekTo)>,
    ) -> Result<(), Error> {
        self.inner.groups().seek(group, member, to).await
    }

    /// Reads a member's next records, and returns the rendered page and the delivery number.
    /// `render` also returns the offset that it reached in each partition; it runs again if a
    /// partition was revoked meanwhile.
    pub async fn poll<T>(
        &self,
        poll: Poll,
        render: impl FnMut(&Polled) -> Result<(T, Vec<u64>), Error>,
    ) -> Result<(T, u64), Error> {
        let delivered = self.inner.groups().poll(poll, render).await?;
        if let Some(receipt) = &delivered.receipt {
            receipt.received();
        }
        Ok((delivered.answer, delivered.number))
    }
}
