//! `Produce`, `InitProducerId` and `DescribeProducers`. This module never decodes records: the
//! partition leader validates a batch and appends the bytes as they were received.

use super::record_errors::record_errors;
use super::transactions;
use crate::close_reason::CloseReason;
use crate::errors;
use crate::lookup::{self, ResolvedTopic};
use crate::produce_order::Turn;
use crate::state::Client;
use bytes::Bytes;
use futures::future::join_all;
use protocol::batch::Sequenced;
use protocol::kafka::produce::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData, PartitionProduceResponse, Request,
    Response, TopicProduceData, TopicProduceResponse,
};
use protocol::kafka::{ErrorCode, describe_producers, init_producer_id};
use raft::Acks;
use server_broker::{
    LeaderRequirement, LocalAppendResult, LocalPartition, LocalProduce, NotServed,
    TransactionalWrite,
};
use server_core::error::{Error, ErrorKind};
use server_core::partition::OpenTransaction;
use server_core::producers::{ProducerId, ProducerSummary};
use server_core::security::quota::QuotaKind;
use server_core::security::{Operation, ResourceKind};
use server_core::stages::{self, Stage};
use server_core::transaction::TransactionalId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The channels that order the produce requests of a connection: one to wait for the previous
/// request, and one to release the next.
pub(crate) type ProduceOrdering = (Option<oneshot::Receiver<()>>, oneshot::Sender<()>);

/// The upper bound on a request's timeout.
const TIMEOUT_MAX: Duration = Duration::from_mins(2);
/// The timeout for allocating a producer id.
const PRODUCER_ID_TIMEOUT: Duration = Duration::from_secs(10);

/// How the batches of one request are written.
#[derive(Clone, Copy)]
struct WriteOptions<'a> {
    version: i16,
    acks: Acks,
    deadline: Instant,
    transaction: Option<&'a TransactionalWrite>,
}

/// Handles a `Produce` request. Returns `None` for `acks=0`, which has no response.
pub(crate) async fn produce(
    client: &Client,
    version: i16,
    request: Request,
    (previous, release_next): ProduceOrdering,
) -> Result<Option<Response>, CloseReason> {
    if let Some(previous) = previous {
        // The previous request signals by dropping its sender, so a receive error is the expected
        // result.
        let _queue_stage = stages::begin(Stage::Turn, None);
        drop(previous.await);
    }
    let admitted = admit(client, &request);
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = Instant::now() + timeout.clamp(Duration::from_secs(1), TIMEOUT_MAX);
    let batches = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let bytes = batches.filter_map(|data| data.records.as_ref()).map(Bytes::len).sum();
    let throttle_time_ms = client.charge(QuotaKind::Produced, bytes);
    let topics = authorize_topics(client, request.topic_data, admitted.as_ref().err().copied());
    let prepared = admitted.and_then(|(acks, id)| {
        let write = id.map(|id| transactions::writes::prepare(client, version, id, &topics));
        Ok((acks, write.transpose()?))
    });
    let options = prepared.as_ref().map_err(|error| *error).map(|(acks, write)| WriteOptions {
        version,
        acks: *acks,
        deadline,
        transaction: write.as_ref(),
    });
    let release_next = Arc::new(release_next);
    // The next request waits for a transactional one, or else both would enlist the same partitions
    // with the coordinator.
    let held_back = request.transactional_id.is_some().then_some(&release_next);
    client.produce_order.prune();
    let topics = topics.into_iter().map(|(topic, resolved)| {
        let resolved = resolved.and_then(|resolved| Ok((options?, resolved)));
        produce_to_topic(client, topic, &resolved, held_back)
    });
    let topics = join_all(topics.collect::<Vec<_>>());
    drop(release_next);
    let topics = topics.await;
    if request.acks == 0 {
        let partitions = topics.iter().flat_map(|topic| &topic.partition_responses);
        let first_error =
            partitions.map(|it| ErrorCode(it.error_code)).find(|it| *it != ErrorCode::NONE);
        return match first_error {
            None => Ok(None),
            // With `acks=0`, closing the connection is the only way to report an error.
            Some(error) => {
                Err(CloseReason::ProduceFailed(error.name().unwrap_or_default().to_owned()))
            }
        };
    }
    let mut response = Response { responses: topics, throttle_time_ms, ..Response::default() };
    if version >= 10 {
        response.node_endpoints = Some(leader_endpoints(client, &response));
    }
    Ok(Some(response))
}

/// Checks the fields that apply to the whole request. Returns the acknowledgement level and the
/// transactional id.
fn admit(client: &Client, request: &Request) -> Result<(Acks, Option<TransactionalId>), ErrorCode> {
    let acks = match request.acks {
        -1 => Acks::Quorum,
        1 => Acks::Leader,
        0 => Acks::None,
        _ => return Err(ErrorCode::INVALID_REQUIRED_ACKS),
    };
    let id = request.transactional_id.as_deref();
    Ok((acks, id.map(|id| transactions::writes::authorize(client, id, acks)).transpose()?))
}

/// Resolves and authorizes each topic. With a `refusal` of the whole request, all topics fail.
fn authorize_topics(
    client: &Client,
    topics: Vec<TopicProduceData>,
    refusal: Option<ErrorCode>,
) -> Vec<(TopicProduceData, Result<ResolvedTopic, ErrorCode>)> {
    let image = client.broker().cluster().metadata();
    let authorized = topics.into_iter().map(|topic| {
        let resolved = match refusal {
            Some(error) => Err(error),
            None => client.authorize_topic(&image, &topic.name, topic.topic_id, Operation::Write),
        };
        (topic, resolved)
    });
    authorized.collect()
}

/// Returns the endpoints of the leaders that the response refers to.
fn leader_endpoints(client: &Client, response: &Response) -> Vec<NodeEndpoint> {
    let image = client.broker().cluster().metadata();
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let mut leader_ids: Vec<i32> =
        partitions.filter_map(|it| Some(it.current_leader.as_ref()?.leader_id)).collect();
    leader_ids.sort_unstable();
    leader_ids.dedup();
    let brokers =
        client.brokers(&image).into_iter().filter(|address| leader_ids.contains(&address.node));
    brokers
        .map(|address| NodeEndpoint {
            node_id: address.node,
            host: address.host,
            port: address.port,
            rack: address.rack,
        })
        .collect()
}

/// Gives each batch its place in the order of its partition, and returns the future that appends
/// them.
fn produce_to_topic<'a>(
    client: &'a Client,
    topic: TopicProduceData,
    resolved: &Result<(WriteOptions<'a>, ResolvedTopic), ErrorCode>,
    next_request: Option<&Arc<oneshot::Sender<()>>>,
) -> impl Future<Output = TopicProduceResponse> + use<'a> {
    let TopicProduceData { name, topic_id, partition_data } = topic;
    let partitions = partition_data.into_iter().map(|data| {
        let index = data.index;
        let queued = match resolved {
            Ok((options, resolved)) => enqueue(client, resolved, data, *options, next_request)
                .map_err(|error| code_and_message(&error.into(), *options)),
            Err(error) => Err((*error, None)),
        };
        // The future takes kilobytes, and would otherwise be copied several times before it is
        // polled.
        Box::pin(async move {
            let response = match queued {
                Ok(batch) => produce_to_partition(client, batch).await,
                Err((error, message)) => error_response(error, message),
            };
            client.state.metrics.record_error("Produce", ErrorCode(response.error_code));
            PartitionProduceResponse { index, ..response }
        })
    });
    let partitions = join_all(partitions);
    async move { TopicProduceResponse { name, topic_id, partition_responses: partitions.await } }
}

/// A batch that waits for its turn.
struct QueuedBatch<'a> {
    handle: LocalPartition,
    records: Bytes,
    options: WriteOptions<'a>,
    turn: Turn,
}

fn enqueue<'a>(
    client: &Client,
    topic: &ResolvedTopic,
    data: PartitionProduceData,
    options: WriteOptions<'a>,
    next_request: Option<&Arc<oneshot::Sender<()>>>,
) -> Result<QueuedBatch<'a>, Error> {
    let PartitionProduceData { index, records } = data;
    let handle =
        client.broker().replicas().resolve_partition(&topic.name, lookup::partition(index))?;
    let records = records.filter(|records| !records.is_empty()).ok_or_else(|| {
        Error::new(ErrorKind::InvalidRecord, format!("{}-{index}: no records", topic.name))
    })?;
    let turn = client.produce_order.enqueue(handle.placement().group, next_request.cloned());
    Ok(QueuedBatch { handle, records, options, turn })
}

async fn produce_to_partition(client: &Client, batch: QueuedBatch<'_>) -> PartitionProduceResponse {
    let QueuedBatch { handle, records, options, turn } = batch;
    match append(client, &handle, records.clone(), options, turn).await {
        Ok(appended) => success_response(client, &handle, &appended),
        Err(failure) => {
            Box::pin(failure_response(client, &handle, records, options, failure)).await
        }
    }
}

async fn append(
    client: &Client,
    handle: &LocalPartition,
    records: Bytes,
    options: WriteOptions<'_>,
    turn: Turn,
) -> Result<LocalAppendResult, NotServed> {
    // This reference holds back the next batch until a failure of this one is recorded.
    let guard = turn.wait().await;
    let group = handle.placement().group;
    let sequenced = Sequenced::of(&records);
    if let Some(batch) = &sequenced
        && let Some(failure) =
            client.retries.blocking_failure(group, batch, || producer_state(client, handle, batch))
    {
        return Err(failure);
    }
    let WriteOptions { acks, deadline, transaction, .. } = options;
    let produce = LocalProduce { records, acks, deadline, observer: Some(Arc::clone(&guard)) };
    let result = match transaction {
        // Boxed, so that the futures of other writes do not grow by its size.
        Some(write) => {
            Box::pin(client.broker().transactions().produce_local(write, handle, produce)).await
        }
        None => client.broker().replicas().produce_local(handle, produce).await,
    };
    if let (Err(cause), Some(batch)) = (&result, &sequenced) {
        client.retries.record(group, batch, cause);
    }
    result
}

async fn failure_response(
    client: &Client,
    handle: &LocalPartition,
    records: Bytes,
    options: WriteOptions<'_>,
    failure: NotServed,
) -> PartitionProduceResponse {
    let (error, message) = code_and_message(&failure, options);
    let mut response = error_response(error, message);
    response.record_errors = record_errors(client, handle, records, &failure).await;
    if error == ErrorCode::NOT_LEADER_OR_FOLLOWER {
        response.current_leader = current_leader_of(client, handle).await;
    }
    response
}

fn error_response(error: ErrorCode, message: Option<String>) -> PartitionProduceResponse {
    PartitionProduceResponse {
        error_code: error.0,
        error_message: message,
        base_offset: -1,
        ..PartitionProduceResponse::default()
    }
}

/// Returns the committed state of the producer of `batch` in a partition.
fn producer_state(
    client: &Client,
    handle: &LocalPartition,
    batch: &Sequenced,
) -> Option<ProducerSummary> {
    let producers = client.broker().replicas().local_producers(handle);
    producers.into_iter().find(|producer| producer.id.get() == batch.producer_id)
}

fn success_response(
    client: &Client,
    handle: &LocalPartition,
    appended: &LocalAppendResult,
) -> PartitionProduceResponse {
    let log_start = client.broker().replicas().log_start(handle);
    PartitionProduceResponse {
        base_offset: lookup::offset(appended.produced.base_offset),
        log_append_time_ms: appended.append_time_ms.unwrap_or(-1),
        log_start_offset: log_start.map_or(-1, lookup::offset),
        ..PartitionProduceResponse::default()
    }
}

fn code_and_message(failure: &NotServed, options: WriteOptions<'_>) -> (ErrorCode, Option<String>) {
    let NotServed::Failed(error) = failure else { return (errors::of_produce(failure), None) };
    // Kafka reports a batch that cannot be parsed as `INVALID_RECORD`, unless its checksum shows
    // corruption.
    let code = if error.kind == ErrorKind::CorruptBatch && !error.message.contains("CRC") {
        ErrorCode::INVALID_RECORD
    } else if options.transaction.is_some() {
        errors::of_transactional_produce(failure, options.version)
    } else {
        errors::of_produce(failure)
    };
    (code, Some(error.message.clone()))
}

/// Returns the current leader of a partition that this node no longer leads (KIP-951).
async fn current_leader_of(client: &Client, handle: &LocalPartition) -> Option<LeaderIdAndEpoch> {
    let placement = handle.placement();
    let leaders =
        client.broker().replicas().leaders(&[placement], LeaderRequirement::Elsewhere).await;
    let (leader, term) = leaders.get(&placement.group)?;
    Some(LeaderIdAndEpoch {
        leader_id: lookup::node_id(*leader),
        leader_epoch: lookup::epoch(*term),
    })
}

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
        open.iter().map(|it| (it.producer.id, it)).collect();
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
