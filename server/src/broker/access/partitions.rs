//! Topic creation, growth and deletion, throttled by the client's partition mutation quota (KIP-599).

use super::{Access, Meter};
use crate::broker::cluster::{Created, NewTopic, ReplicaAssignment};
use crate::error::{Error, ErrorKind, WriteOutcome};
use crate::security::quota::Measured;
use protocol::TopicName;
use protocol::api::{self, ClaimTarget, TopicSummary};
use std::time::Duration;
use tokio::time::Instant;

/// The client that requests a topic change.
#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    /// The user that made the request.
    pub user: &'a str,
    /// The client ID that the request carries.
    pub client_id: &'a str,
    /// Whether the client can handle a throttling error. If not, the request is accepted and the client's next request
    /// is delayed.
    pub can_be_refused: bool,
}

impl Access {
    /// Creates a topic as [`Cluster::create_topic`](crate::broker::Cluster::create_topic) does.
    pub async fn create_topic(
        &self,
        by: Requester<'_>,
        topic: NewTopic,
        deadline: Instant,
    ) -> Result<Created, Error> {
        self.create_assigned_topic(by, topic, None, deadline).await
    }

    /// Creates a topic as [`Cluster::create_assigned_topic`](crate::broker::Cluster::create_assigned_topic) does.
    pub async fn create_assigned_topic(
        &self,
        by: Requester<'_>,
        topic: NewTopic,
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<Created, Error> {
        let partitions =
            assignment.as_ref().map(ReplicaAssignment::partition_count).or(topic.partitions);
        let default = || self.cluster.config().new_topic_partitions;
        let count = if topic.validate_only { 0 } else { partitions.unwrap_or_else(default) };
        let claim = self.claim(by, count)?;
        let created = self.cluster.create_assigned_topic(topic, assignment, deadline).await;
        claim.settle(&created, |created| matches!(created, Created::New(_)));
        created
    }

    /// Claims a topic as [`Cluster::claim_topic`](crate::broker::Cluster::claim_topic) does.
    pub async fn claim_topic(
        &self,
        by: Requester<'_>,
        name: &TopicName,
        request: api::Claim,
        deadline: Instant,
    ) -> Result<Created, Error> {
        let count = match &request.target {
            ClaimTarget::Create(shape) if !request.validate_only => shape.partitions,
            ClaimTarget::Create(_) | ClaimTarget::Existing(_) | ClaimTarget::Adopt(_) => 0,
        };
        let claim = self.claim(by, count)?;
        let created = self.cluster.claim_topic(name, request, deadline).await;
        claim.settle(&created, |created| matches!(created, Created::New(_)));
        created
    }

    /// Deletes a topic as [`Cluster::delete_topic`](crate::broker::Cluster::delete_topic) does.
    pub async fn delete_topic(
        &self,
        by: Requester<'_>,
        name: &TopicName,
        deadline: Instant,
    ) -> Result<(), Error> {
        let claim = self.claim(by, self.partitions_of(name))?;
        let deleted = self.cluster.delete_topic(name, deadline).await;
        claim.settle(&deleted, |()| true);
        deleted
    }

    /// Grows a topic as [`Cluster::add_partitions`](crate::broker::Cluster::add_partitions) does.
    pub async fn add_partitions(
        &self,
        by: Requester<'_>,
        (name, count): (&TopicName, u32),
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        self.add_assigned_partitions(by, name, count, None, deadline).await
    }

    /// Grows a topic as [`Cluster::add_assigned_partitions`](crate::broker::Cluster::add_assigned_partitions) does.
    pub async fn add_assigned_partitions(
        &self,
        by: Requester<'_>,
        name: &TopicName,
        count: u32,
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        let claim = self.claim(by, count.saturating_sub(self.partitions_of(name)))?;
        let grown = self.cluster.add_assigned_partitions(name, count, assignment, deadline).await;
        claim.settle(&grown, |_grown| true);
        grown
    }

    fn partitions_of(&self, name: &TopicName) -> u32 {
        self.cluster.topic(name).map_or(0, |topic| topic.partitions)
    }

    fn claim(
        &self,
        by: Requester<'_>,
        partitions: u32,
    ) -> Result<PartitionQuotaReservation, Error> {
        let count = usize::try_from(partitions).unwrap_or(usize::MAX);
        let meter = self.meter((by.user, by.client_id), Measured::Mutations);
        if count > 0
            && let Some(meter) = &meter
        {
            match meter.claim(count) {
                Ok(()) => {}
                Err(owed) if by.can_be_refused => return Err(refused(by.user, owed)),
                Err(_owed) => meter.take(count),
            }
        }
        Ok(PartitionQuotaReservation { meter, count })
    }
}

fn refused(user: &str, owed: Duration) -> Error {
    let message = format!(
        "user {user} has exceeded the controller_mutation_rate quota for creating and deleting partitions"
    );
    Error::new(ErrorKind::Busy, message).with_retry_after(owed)
}

/// Partitions that were charged to a quota before the outcome of the change is known.
struct PartitionQuotaReservation {
    meter: Option<Meter>,
    count: usize,
}

impl PartitionQuotaReservation {
    /// Refunds the charge if the request definitely changed nothing.
    fn settle<T>(self, result: &Result<T, Error>, has_changed: impl FnOnce(&T) -> bool) {
        let counts = match result {
            Ok(done) => has_changed(done),
            Err(error) => error.row().outcome == WriteOutcome::Unknown,
        };
        if let Some(meter) = self.meter.filter(|_| !counts) {
            meter.put_back(self.count);
        }
    }
}
