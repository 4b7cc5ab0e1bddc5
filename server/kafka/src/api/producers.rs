//! `InitProducerId` and `DescribeProducers`.

use super::transactions;
use crate::errors;
use crate::lookup::{self, ResolvedTopic};
use crate::state::Client;
use protocol::kafka::{ErrorCode, describe_producers, init_producer_id};
use server_broker::LocalPartition;
use server_core::maps::CollectMap;
use server_core::partition::OpenTransaction;
use server_core::producers::ProducerId;
use server_core::security::{Operation, ResourceKind};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for allocating a producer id.
const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(10);

/// Handles an `InitProducerId` request. A producer that sends its current id gets the next epoch
/// (KIP-360).
pub(crate) async fn init_producer(
    client: &Client,
    version: i16,
    request: init_producer_id::Request,
) -> init_producer_id::Response {
    let error_response = |error: ErrorCode| {
        client.state.metrics.record_error("InitProducerId", error);
        init_producer_id::Response { error_code: error.0, producer_epoch: -1, ..Default::default() }
    };
    if let Some(id) = &request.transactional_id {
        let result = transactions::producer::init(client, version, id, &request).await;
        return result.map_or_else(error_response, |producer| init_producer_id::Response {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            ..init_producer_id::Response::default()
        });
    }
    let permissions = client.permissions();
    if !permissions.may_some(Operation::Write, ResourceKind::Topic)
        && client.check_cluster(Operation::IdempotentWrite).is_err()
    {
        return error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    if (request.producer_id < 0) != (request.producer_epoch < 0) {
        return error_response(ErrorCode::INVALID_REQUEST);
    }
    let current_id = ProducerId::new(request.producer_id).filter(|id| id.is_allocated());
    if let (Some(id), Some(epoch)) = (current_id, request.producer_epoch.checked_add(1))
        && request.producer_epoch >= 0
    {
        return init_producer_id::Response {
            producer_id: id.get(),
            producer_epoch: epoch,
            ..init_producer_id::Response::default()
        };
    }
    match client.broker().cluster().new_producer(Instant::now() + PRODUCER_ID_TIMEOUT).await {
        Ok(id) => init_producer_id::Response { producer_id: id.get(), ..Default::default() },
        Err(error) => error_response(errors::of_coordinator(&error)),
    }
}

/// Handles a `DescribeProducers` request.
pub(crate) async fn describe_producers(
    client: &Client,
    _: i16,
    request: describe_producers::Request,
) -> describe_producers::Response {
    use describe_producers::{PartitionResponse, TopicResponse};
    let replicas = client.broker().replicas();
    let image = client.broker().cluster().metadata();
    let partition = |resolved: &Result<ResolvedTopic, ErrorCode>, index: i32| {
        let result = resolved.as_ref().map_err(|error| *error).and_then(|resolved| {
            let handle = replicas.resolve_partition(&resolved.name, lookup::partition(index));
            let handle = handle.map_err(|error| errors::of_partition(&error))?;
            let is_leader =
                replicas.leader_of(&handle).is_some_and(|(leader, _)| leader == client.id());
            if is_leader { Ok(handle) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
        });
        PartitionResponse {
            partition_index: index,
            error_code: result.as_ref().err().map_or(0, |error| error.0),
            active_producers: result
                .map_or_else(|_| Vec::new(), |handle| active_producers(client, &handle)),
            ..PartitionResponse::default()
        }
    };
    let topics = request.topics.into_iter().map(|topic| {
        let resolved =
            client.authorize_topic(&image, &topic.name, uuid::Uuid::nil(), Operation::Read);
        let partitions = topic.partition_indexes.iter().map(|index| partition(&resolved, *index));
        TopicResponse { partitions: partitions.collect(), name: topic.name }
    });
    describe_producers::Response { topics: topics.collect(), ..Default::default() }
}

/// Returns the producers of a partition, each with the transaction that it has open there.
fn active_producers(
    client: &Client,
    handle: &LocalPartition,
) -> Vec<describe_producers::ProducerState> {
    let replicas = client.broker().replicas();
    let open = replicas.local_open_transactions(handle);
    let open: BTreeMap<i64, &OpenTransaction> =
        open.iter().map(|it| (it.producer.id, it)).collect_map();
    let states = replicas.local_producers(handle).into_iter().map(|producer| {
        let transaction = open.get(&producer.id.get());
        let first_offset = transaction.and_then(|it| it.first_offset);
        describe_producers::ProducerState {
            producer_id: producer.id.get(),
            producer_epoch: producer.epoch.into(),
            last_sequence: producer.last_sequence,
            // Partitions keep no time for a producer's last batch. Tools use this field for the age
            // of a transaction.
            last_timestamp: transaction.map_or(-1, |it| it.opened_at_ms),
            // Markers are fenced by the transaction that they name, so coordinators have no epoch.
            coordinator_epoch: -1,
            current_txn_start_offset: first_offset.map_or(-1, lookup::offset),
        }
    });
    states.collect()
}
