//! Topic creation, growth and deletion, throttled by the client's partition mutation quota
//! (KIP-599).

use super::{Access, Meter};
use crate::cluster::{Created, NewTopic, ReplicaAssignment};
use protocol::TopicName;
use protocol::api::{self, ClaimTarget, TopicSummary};
use server_core::error::{Error, ErrorKind, WriteOutcome};
use server_core::security::quota::{MUTATION_COST, QuotaKind};
use std::time::Duration;
use tokio::time::Instant;

/// The client that requests a topic change.
#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    /// The user that made the request.
    pub user: &'a str,
    /// The client ID that the request carries.
    pub client_id: &'a str,
    /// Whether the client can handle a throttling error. If not, the request is accepted and the
    /// client's next request is delayed.
    pub can_be_refused: bool,
}

impl Access {
    /// Creates a topic as [`Cluster::create_topic`](crate::Cluster::create_topic) does.
    pub async fn create_topic(
        &self,
        requester: Requester<'_>,
        topic: NewTopic,
        deadline: Instant,
    ) -> Result<Created, Error> {
        self.create_assigned_topic(requester, topic, None, deadline).await
    }

    /// Creates a topic as [`Cluster::create_assigned_topic`](crate::Cluster::create_assigned_topic)
    /// does.
    pub async fn create_assigned_topic(
        &self,
        requester: Requester<'_>,
        topic: NewTopic,
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<Created, Error> {
        let partitions =
            assignment.as_ref().map(ReplicaAssignment::partition_count).or(topic.partitions);
        let default = || self.cluster.config().new_topic_partitions;
        let count = if topic.validate_only { 0 } else { partitions.unwrap_or_else(default) };
        let reservation = self.reserve_quota(requester, count)?;
        let created = self.cluster.create_assigned_topic(topic, assignment, deadline).await;
        reservation.settle(&created, |created| matches!(created, Created::New(_)));
        created
    }

    /// Claims a topic as [`Cluster::claim_topic`](crate::Cluster::claim_topic) does.
    pub async fn claim_topic(
        &self,
        requester: Requester<'_>,
        name: &TopicName,
        request: api::Claim,
        deadline: Instant,
    ) -> Result<Created, Error> {
        let count = match &request.target {
            ClaimTarget::Create(shape) if !request.validate_only => shape.partitions,
            ClaimTarget::Create(_) | ClaimTarget::Existing(_) | ClaimTarget::Adopt(_) => 0,
        };
        let reservation = self.reserve_quota(requester, count)?;
        let created = self.cluster.claim_topic(name, request, deadline).await;
        reservation.settle(&created, |created| matches!(created, Created::New(_)));
        created
    }

    /// Deletes a topic as [`Cluster::delete_topic`](crate::Cluster::delete_topic) does.
    pub async fn delete_topic(
        &self,
        requester: Requester<'_>,
        name: &TopicName,
        deadline: Instant,
    ) -> Result<(), Error> {
        let reservation = self.reserve_quota(requester, self.partition_count(name))?;
        let deleted = self.cluster.delete_topic(name, deadline).await;
        reservation.settle(&deleted, |()| true);
        deleted
    }

    /// Grows a topic as
    /// [`Cluster::add_assigned_partitions`](crate::Cluster::add_assigned_partitions) does, once the
    /// quota allows it and `preparation` has succeeded.
    pub async fn add_partitions(
        &self,
        requester: Requester<'_>,
        (name, count): (&TopicName, u32),
        assignment: Option<ReplicaAssignment>,
        preparation: impl Future<Output = Result<(), Error>>,
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        let reservation =
            self.reserve_quota(requester, count.saturating_sub(self.partition_count(name)))?;
        let grown = match preparation.await {
            Ok(()) => self.cluster.add_assigned_partitions(name, count, assignment, deadline).await,
            Err(error) => Err(error),
        };
        reservation.settle(&grown, |_grown| true);
        grown
    }

    fn partition_count(&self, name: &TopicName) -> u32 {
        self.cluster.topic(name).map_or(0, |topic| topic.partitions)
    }

    fn reserve_quota(
        &self,
        requester: Requester<'_>,
        partitions: u32,
    ) -> Result<PartitionQuotaReservation, Error> {
        let count = usize::try_from(partitions).unwrap_or(usize::MAX).saturating_mul(MUTATION_COST);
        let meter = self.meter((requester.user, requester.client_id), QuotaKind::Mutations);
        if count > 0
            && let Some(meter) = &meter
        {
            match meter.try_charge(count) {
                Ok(()) => {}
                Err(throttle_time) if requester.can_be_refused => {
                    return Err(quota_exceeded(requester.user, throttle_time));
                }
                Err(_throttle_time) => meter.charge(count),
            }
        }
        Ok(PartitionQuotaReservation { meter, count })
    }
}

fn quota_exceeded(user: &str, throttle_time: Duration) -> Error {
    let message = format!(
        "user {user} has exceeded the controller_mutation_rate quota for creating and deleting partitions"
    );
    Error::new(ErrorKind::Busy, message).with_retry_after(throttle_time)
}

/// Partitions that were charged to a quota before the outcome of the change is known.
struct PartitionQuotaReservation {
    meter: Option<Meter>,
    count: usize,
}

impl PartitionQuotaReservation {
    /// Refunds the charge if the request definitely changed nothing.
    fn settle<T>(self, result: &Result<T, Error>, has_changed: impl FnOnce(&T) -> bool) {
        let is_charged = match result {
            Ok(value) => has_changed(value),
            Err(error) => error.row().outcome == WriteOutcome::Unknown,
        };
        if let Some(meter) = self.meter.filter(|_| !is_charged) {
            meter.refund(self.count);
        }
    }
}
