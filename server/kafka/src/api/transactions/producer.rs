//! The requests of a producer to its transaction coordinator: `InitProducerId` with a transactional
//! id, `AddPartitionsToTxn`, `AddOffsetsToTxn` and `EndTxn`.

use super::{authorize_producer, protocol_of};
use crate::errors::{self, TransactionApi};
use crate::lookup;
use crate::state::Client;
use protocol::batch::Decision;
use protocol::kafka::add_partitions_to_txn::{
    PartitionResult, Topic, TopicResult, Transaction, TransactionResult,
};
use protocol::kafka::{
    ErrorCode, add_offsets_to_txn, add_partitions_to_txn, end_txn, init_producer_id,
};
use server_broker::{LocalPartition, ProducerRequest};
use server_core::security::Operation;
use server_core::transaction::{ProducerEpoch, TransactionalId};
use uuid::Uuid;

/// The first version of `AddPartitionsToTxn` that covers several transactions.
const BATCHED_ADD_VERSION_MIN: i16 = 4;
/// The first version of `EndTxn` that raises the epoch.
const END_V2_VERSION_MIN: i16 = 5;

fn producer_request<'a>(
    client: &Client,
    id: &'a TransactionalId,
    producer_id: i64,
    epoch: i16,
) -> ProducerRequest<'a> {
    let producer = ProducerEpoch { id: producer_id, epoch };
    ProducerRequest { id, producer, connection: client.connection }
}

/// Handles an `InitProducerId` request for the transactional id `id`, which fences the id's earlier
/// producers.
pub(crate) async fn init(
    client: &Client,
    version: i16,
    id: &str,
    request: &init_producer_id::Request,
) -> Result<ProducerEpoch, ErrorCode> {
    let id = authorize_producer(client, id)?;
    if (request.producer_id < 0) != (request.producer_epoch < 0) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let current = (request.producer_id >= 0)
        .then_some(ProducerEpoch { id: request.producer_id, epoch: request.producer_epoch });
    let transactions = client.broker().transactions();
    let result = transactions.init_producer(&id, request.transaction_timeout_ms, current).await;
    result.map_err(|failure| errors::of_transaction(&failure, TransactionApi::Init, version))
}

/// Handles an `AddPartitionsToTxn` request. Kafka reserves the batched versions for brokers, but
/// some clients send them, so they are served with the caller's permissions.
pub(crate) async fn add_partitions(
    client: &Client,
    version: i16,
    request: add_partitions_to_txn::Request,
) -> add_partitions_to_txn::Response {
    let mut response = add_partitions_to_txn::Response::default();
    if version < BATCHED_ADD_VERSION_MIN {
        let transaction = Transaction {
            transactional_id: request.transactional_id,
            producer_id: request.producer_id,
            producer_epoch: request.producer_epoch,
            verify_only: false,
            topics: request.topics,
        };
        response.results_by_topic = add_to_transaction(client, version, &transaction).await;
        return response;
    }
    for transaction in request.transactions {
        let topic_results = add_to_transaction(client, version, &transaction).await;
        let transactional_id = transaction.transactional_id;
        response.results_by_transaction.push(TransactionResult { transactional_id, topic_results });
    }
    response
}

/// Adds all of the partitions or none.
async fn add_to_transaction(
    client: &Client,
    version: i16,
    transaction: &Transaction,
) -> Vec<TopicResult> {
    let Transaction { transactional_id, producer_id, producer_epoch, verify_only, topics } =
        transaction;
    let id = match authorize_producer(client, transactional_id) {
        Ok(id) => id,
        Err(error) => return topic_results(client, topics, || error),
    };
    let resolved = resolve_partitions(client, topics);
    if resolved.iter().any(Result::is_err) {
        let mut codes = resolved.into_iter().map(Result::err);
        return topic_results(client, topics, || {
            codes.next().flatten().unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED)
        });
    }
    let partitions: Vec<LocalPartition> = resolved.into_iter().flatten().collect();
    let request = producer_request(client, &id, *producer_id, *producer_epoch);
    let transactions = client.broker().transactions();
    let result = if *verify_only {
        transactions.verify_partitions(request, &partitions).await
    } else {
        transactions.add_partitions(request, &partitions).await
    };
    let code = result.err().map_or(ErrorCode::NONE, |failure| {
        errors::of_transaction(&failure, TransactionApi::AddOrEnd, version)
    });
    topic_results(client, topics, || code)
}

/// Resolves and authorizes the partitions of `topics`, in the order of the request.
fn resolve_partitions(client: &Client, topics: &[Topic]) -> Vec<Result<LocalPartition, ErrorCode>> {
    let image = client.broker().cluster().metadata();
    let replicas = client.broker().replicas();
    let mut partitions = Vec::new();
    for topic in topics {
        let resolved = client.authorize_topic(&image, &topic.name, Uuid::nil(), Operation::Write);
        partitions.extend(topic.partitions.iter().map(|index| {
            let name = &resolved.as_ref().map_err(|error| *error)?.name;
            let handle = replicas.resolve_partition(name, lookup::partition(*index));
            handle.map_err(|_unknown| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        }));
    }
    partitions
}

/// Builds the results of `topics`, and calls `next_code` once for each partition.
fn topic_results(
    client: &Client,
    topics: &[Topic],
    mut next_code: impl FnMut() -> ErrorCode,
) -> Vec<TopicResult> {
    let results = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| {
            let code = next_code();
            client.state.metrics.record_error("AddPartitionsToTxn", code);
            PartitionResult { partition_index: *index, partition_error_code: code.0 }
        });
        TopicResult { name: topic.name.clone(), results_by_partition: partitions.collect() }
    });
    results.collect()
}

/// Handles an `AddOffsetsToTxn` request.
pub(crate) async fn add_offsets(
    client: &Client,
    version: i16,
    request: add_offsets_to_txn::Request,
) -> add_offsets_to_txn::Response {
    let result = async {
        let id = authorize_producer(client, &request.transactional_id)?;
        let group = client.authorize_group(&request.group_id, Operation::Read)?;
        let producer = producer_request(client, &id, request.producer_id, request.producer_epoch);
        let result = client.broker().transactions().add_offsets(producer, &group).await;
        result
            .map_err(|failure| errors::of_transaction(&failure, TransactionApi::AddOrEnd, version))
    };
    let code = result.await.err().unwrap_or(ErrorCode::NONE);
    client.state.metrics.record_error("AddOffsetsToTxn", code);
    add_offsets_to_txn::Response { error_code: code.0, ..Default::default() }
}

/// Handles an `EndTxn` request. It succeeds once the decision is replicated; the markers follow.
pub(crate) async fn end(
    client: &Client,
    version: i16,
    request: end_txn::Request,
) -> end_txn::Response {
    let result = async {
        let id = authorize_producer(client, &request.transactional_id)?;
        let producer = producer_request(client, &id, request.producer_id, request.producer_epoch);
        let decision = if request.committed { Decision::Commit } else { Decision::Abort };
        let protocol = protocol_of(version, END_V2_VERSION_MIN);
        let result = client.broker().transactions().end(producer, decision, protocol).await;
        result
            .map_err(|failure| errors::of_transaction(&failure, TransactionApi::AddOrEnd, version))
    };
    match result.await {
        Ok(next) => end_txn::Response {
            producer_id: next.id,
            producer_epoch: next.epoch,
            ..Default::default()
        },
        Err(code) => {
            client.state.metrics.record_error("EndTxn", code);
            end_txn::Response { error_code: code.0, ..Default::default() }
        }
    }
}
