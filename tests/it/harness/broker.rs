//! Test helpers that drive consumer group members against in-process brokers.

use super::embedded::{Cluster, DEADLINE, eventually};
use super::records::batch_of;
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::Acks;
use server_admin::Broker;
use server_broker::{
    CommitOffsets, Confirmation, Gaps, Heartbeat, JoinGroup, NewOffset, NewTopic, OffsetReset,
    Poll, Polled, Produce,
};
use server_core::coordinator::{
    Committer, Delivery, GroupName, MemberAssignment, MemberId, Subscription,
};
use server_core::error::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

pub fn deadline() -> Instant {
    Instant::now() + DEADLINE
}

pub fn group(name: &str) -> GroupName {
    GroupName::new(name).unwrap()
}

pub fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

pub fn topic_partition(name: &str, partition: u32) -> TopicPartition {
    TopicPartition::new(topic(name), PartitionId(partition))
}

pub fn topics(names: &[&str]) -> Subscription {
    Subscription::Topics(names.iter().map(|name| topic(name)).collect())
}

/// Returns a join request for a member with server-side delivery and auto-commit that starts at the
/// earliest offset.
pub fn join_request(name: &str, subscription: Subscription) -> JoinGroup {
    JoinGroup {
        group: group(name),
        member: None,
        instance: None,
        client: "test".into(),
        subscription,
        assignor: None,
        delivery: Delivery::Server,
        session_timeout: Some(Duration::from_secs(10)),
        rebalance_timeout: Some(Duration::from_secs(10)),
        auto_commit: true,
        auto_offset_reset: OffsetReset::Earliest,
        settings: BTreeMap::new(),
    }
}

pub async fn create_topic(broker: &Broker, name: &str, partitions: u32) {
    let new_topic = NewTopic {
        name: topic(name),
        partitions: Some(partitions),
        replication_factor: None,
        config: BTreeMap::new(),
        validate_only: false,
    };
    broker.cluster().create_topic(new_topic, deadline()).await.unwrap();
}

pub async fn produce(broker: &Broker, partition: &TopicPartition, values: &[&str]) -> u64 {
    let produce = Produce {
        topic: partition.topic.clone(),
        partition: partition.partition,
        batch: batch_of(values),
        acks: Acks::Quorum,
        expected_end: None,
        deadline: deadline(),
    };
    broker.replicas().produce(produce).await.unwrap().base_offset
}

/// The partition and value of each record that a poll returned, in order.
pub type PolledRecords = Vec<(TopicPartition, String)>;

#[allow(clippy::unnecessary_wraps, reason = "the poll callback requires this signature")]
pub fn decode_poll(polled: &Polled) -> Result<(PolledRecords, Vec<u64>), Error> {
    let mut records = PolledRecords::new();
    let mut next_offsets = Vec::new();
    for part in &polled.partitions {
        let mut end = part.found.from;
        for batch in &part.found.batches {
            for record in batch.decode(1 << 20).unwrap().iter_from(part.found.from.cast_signed()) {
                let record = record.unwrap();
                let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
                records.push((part.at.clone(), value));
                end = record.offset.cast_unsigned() + 1;
            }
        }
        next_offsets.push(end);
    }
    Ok((records, next_offsets))
}

/// A group member with server-side delivery that polls through one broker.
#[derive(Clone)]
pub struct Member {
    pub broker: Broker,
    pub group: GroupName,
    pub id: MemberId,
    pub received: Option<u64>,
}

impl Member {
    pub async fn join(broker: &Broker, join: JoinGroup) -> Self {
        let group = join.group.clone();
        let joined = broker.groups().join(join, deadline()).await.unwrap();
        Self { broker: broker.clone(), group, id: joined.member, received: None }
    }

    pub fn confirmation(&self) -> Confirmation {
        self.received.map_or(Confirmation::NOTHING, Confirmation::Delivery)
    }

    pub async fn try_poll(&mut self, wait: Duration) -> Result<PolledRecords, Error> {
        let poll = Poll {
            group: self.group.clone(),
            member: self.id.clone(),
            wait,
            bytes_max: 1 << 20,
            records_max: u64::MAX,
            confirmation: self.confirmation(),
            gaps: Gaps::REPORT,
        };
        let delivery = self.broker.groups().poll(poll, decode_poll).await?;
        self.received = Some(delivery.number);
        Ok(delivery.answer)
    }

    /// Polls, and retries on retriable errors, because the coordinator may be slow on a busy
    /// machine.
    pub async fn poll(&mut self, wait: Duration) -> PolledRecords {
        eventually("the poll succeeds", async || match self.try_poll(wait).await {
            Err(error) if error.row().retriable => None,
            result => Some(result.unwrap()),
        })
        .await
    }

    /// Polls until at least `count` records have arrived.
    pub async fn poll_for(&mut self, count: usize) -> PolledRecords {
        let mut records = PolledRecords::new();
        let deadline = Instant::now() + DEADLINE;
        while records.len() < count {
            assert!(
                Instant::now() < deadline,
                "{} of {count} records arrived: {records:?}",
                records.len()
            );
            records.extend(self.poll(Duration::from_millis(500)).await);
        }
        records
    }

    pub async fn assigned(&self) -> BTreeSet<TopicPartition> {
        let view = self.broker.groups().member(&self.group, &self.id).await.unwrap();
        view.assigned
            .iter()
            .map(|assigned| topic_partition(&assigned.topic, assigned.partition))
            .collect()
    }

    /// Polls until the member's assignment satisfies `predicate`, and discards the records
    /// received.
    pub async fn poll_until(
        &mut self,
        description: &str,
        predicate: impl Fn(&BTreeSet<TopicPartition>) -> bool,
    ) {
        eventually(description, async || {
            self.poll(Duration::from_millis(100)).await;
            predicate(&self.assigned().await).then_some(())
        })
        .await;
    }

    pub async fn leave(&self) {
        self.broker
            .groups()
            .leave(&self.group, &self.id, Confirmation::NOTHING, deadline())
            .await
            .unwrap();
    }
}

pub fn polled_values(records: &PolledRecords) -> Vec<&str> {
    records.iter().map(|(_, value)| value.as_str()).collect()
}

/// Returns a group's committed offsets by topic and partition.
pub async fn committed(broker: &Broker, name: &str) -> BTreeMap<(String, u32), Option<u64>> {
    let rows = broker.groups().committed_offsets(&group(name), None).await.unwrap();
    rows.into_iter().map(|row| ((row.topic, row.partition), row.offset)).collect()
}

/// A group member with client-side delivery, which fetches records itself.
pub struct ClientMember {
    pub broker: Broker,
    pub group: GroupName,
    pub id: MemberId,
    pub assignment: MemberAssignment,
}

impl ClientMember {
    pub async fn join(broker: &Broker, join: JoinGroup) -> Self {
        let join = JoinGroup { delivery: Delivery::Client, ..join };
        let group = join.group.clone();
        let joined = broker.groups().join(join, deadline()).await.unwrap();
        Self { broker: broker.clone(), group, id: joined.member, assignment: joined.assignment }
    }

    pub async fn try_heartbeat(
        &mut self,
        generation: Option<u32>,
    ) -> Result<MemberAssignment, Error> {
        let heartbeat = Heartbeat {
            group: self.group.clone(),
            member: self.id.clone(),
            generation,
            wait: Duration::ZERO,
        };
        self.broker.groups().heartbeat(heartbeat, deadline()).await
    }

    /// Sends a heartbeat that acknowledges the current generation, and stores the returned
    /// assignment.
    pub async fn heartbeat(&mut self) {
        self.assignment = self.try_heartbeat(Some(self.assignment.generation)).await.unwrap();
    }

    /// Sends heartbeats until the assignment satisfies `predicate`.
    pub async fn heartbeat_until(
        &mut self,
        description: &str,
        predicate: impl Fn(&MemberAssignment) -> bool,
    ) {
        eventually(description, async || {
            self.heartbeat().await;
            predicate(&self.assignment).then_some(())
        })
        .await;
    }

    pub async fn commit(
        &self,
        generation: u32,
        partition: &TopicPartition,
        offset: u64,
    ) -> Result<(), Error> {
        let committer = Committer::Member { id: self.id.clone(), generation: Some(generation) };
        commit(&self.broker, &self.group, committer, partition, offset).await
    }
}

pub async fn commit(
    broker: &Broker,
    group: &GroupName,
    committer: Committer,
    partition: &TopicPartition,
    offset: u64,
) -> Result<(), Error> {
    let offset =
        NewOffset { at: partition.clone(), offset, metadata: String::new(), leader_epoch: None };
    let commit = CommitOffsets { group: group.clone(), by: committer, offsets: vec![offset] };
    broker.groups().commit_offsets(commit, deadline()).await
}

/// Queries node `node` and returns the index of the node that coordinates the group.
pub async fn coordinator(cluster: &Cluster, node: usize, name: &str) -> usize {
    let view = cluster.broker(node).groups().describe(&group(name)).await.unwrap();
    usize::try_from(view.coordinator).unwrap() - 1
}
