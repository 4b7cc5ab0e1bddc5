//! `Produce`, `InitProducerId` and `DescribeProducers`. This module never decodes records: the partition leader
//! validates a batch and appends the bytes as they were received.

use super::record_errors::record_errors;
use crate::broker::{AppendedHere, NotServed, PartitionHere, ProduceHere, WantedLeader};
use crate::error::{Error, ErrorKind};
use crate::kafka::close_reason::CloseReason;
use crate::kafka::errors;
use crate::kafka::lookup::{self, ResolvedTopic};
use crate::kafka::state::Client;
use crate::producers::{Known, ProducerId};
use crate::security::quota::Measured;
use crate::security::{Operation, ResourceKind};
use crate::stages::{self, Stage};
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use protocol::batch::Sequenced;
use protocol::kafka::produce::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData, PartitionProduceResponse, Request,
    Response, TopicProduceData, TopicProduceResponse,
};
use protocol::kafka::{ErrorCode, describe_producers, init_producer_id};
use raft::{Acks, Offset, ProposalObserver};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The channels that order the produce requests of a connection: one to wait for the previous request, and one to
/// release the next.
pub(in crate::kafka) type ProduceOrdering = (Option<oneshot::Receiver<()>>, oneshot::Sender<()>);

/// The upper bound on a request's timeout.
const TIMEOUT_MAX: Duration = Duration::from_mins(2);
/// The timeout for allocating a producer id.
const ID_PATIENCE: Duration = Duration::from_secs(10);

/// Releases the connection's next produce request once every batch of this one has been appended or has failed.
struct ProduceOrderGuard(Mutex<Option<Arc<oneshot::Sender<()>>>>);

impl ProposalObserver for ProduceOrderGuard {
    fn submitted(&self) {}

    fn placed(&self, _base_offset: Offset) {
        self.0.lock().take();
    }
}

/// Handles a `Produce` request. Returns `None` for `acks=0`, which has no response.
pub(in crate::kafka) async fn produce(
    client: &Client,
    version: i16,
    request: Request,
    (before, order): ProduceOrdering,
) -> Result<Option<Response>, CloseReason> {
    if let Some(before) = before {
        // The previous request signals by dropping its sender, so a receive error is the expected result.
        let _in_turn = stages::begin(Stage::Turn, None);
        drop(before.await);
    }
    let acks = match request.acks {
        -1 => Ok(Acks::Quorum),
        1 => Ok(Acks::Leader),
        0 => Ok(Acks::None),
        _ => Err(ErrorCode::INVALID_REQUIRED_ACKS),
    };
    let acks = match &request.transactional_id {
        None => acks,
        Some(_) => Err(ErrorCode::INVALID_REQUEST),
    };
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = Instant::now() + timeout.clamp(Duration::from_secs(1), TIMEOUT_MAX);
    let sizes = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let bytes = sizes.filter_map(|data| data.records.as_ref()).map(Bytes::len).sum();
    let throttle_time_ms = client.charge(Measured::Produced, bytes);
    let order = Arc::new(order);
    let topics = request.topic_data.into_iter().map(|topic| {
        let order = Arc::clone(&order);
        async move { to_topic(client, topic, acks, deadline, order).await }
    });
    let topics = join_all(topics.collect::<Vec<_>>());
    drop(order);
    let topics = topics.await;
    if request.acks == 0 {
        let partitions = topics.iter().flat_map(|topic| &topic.partition_responses);
        let failed =
            partitions.map(|it| ErrorCode(it.error_code)).find(|it| *it != ErrorCode::NONE);
        return match failed {
            None => Ok(None),
            // With `acks=0`, closing the connection is the only way to report an error.
            Some(error) => {
                Err(CloseReason::Unacknowledged(error.name().unwrap_or_default().to_owned()))
            }
        };
    }
    let mut response = Response { responses: topics, throttle_time_ms, ..Response::default() };
    if version >= 10 {
        response.node_endpoints = Some(leaders(client, &response));
    }
    Ok(Some(response))
}

/// Returns the endpoints of the leaders that the response refers to.
fn leaders(client: &Client, response: &Response) -> Vec<NodeEndpoint> {
    let image = client.broker().cluster().metadata();
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let mut named: Vec<i32> =
        partitions.filter_map(|it| Some(it.current_leader.as_ref()?.leader_id)).collect();
    named.sort_unstable();
    named.dedup();
    let brokers = client.brokers(&image).into_iter().filter(|at| named.contains(&at.node));
    brokers
        .map(|at| NodeEndpoint { node_id: at.node, host: at.host, port: at.port, rack: at.rack })
        .collect()
}

async fn to_topic(
    client: &Client,
    topic: TopicProduceData,
    acks: Result<Acks, ErrorCode>,
    deadline: Instant,
    order: Arc<oneshot::Sender<()>>,
) -> TopicProduceResponse {
    let TopicProduceData { name, topic_id, partition_data } = topic;
    let image = client.broker().cluster().metadata();
    let named =
        acks.and_then(|acks| Ok((acks, client.topic(&image, &name, topic_id, Operation::Write)?)));
    let partitions = partition_data.into_iter().map(|data| {
        let (named, order) = (&named, Arc::clone(&order));
        async move {
            let PartitionProduceData { index, records } = data;
            let failed = |error: ErrorCode, message: Option<String>| PartitionProduceResponse {
                error_code: error.0,
                error_message: message,
                base_offset: -1,
                ..PartitionProduceResponse::default()
            };
            let mut response = match named {
                Ok((acks, named)) => {
                    let batch = records.clone();
                    match to_partition(client, named, index, records, *acks, deadline, order).await
                    {
                        Ok((at, appended)) => answer(client, &at, &appended),
                        Err((at, why)) => {
                            let (error, message) = refusal(&why);
                            let record_errors =
                                record_errors(client, at.as_ref(), batch, &why).await;
                            let current_leader = match at {
                                Some(at) if error == ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                                    new_leader(client, &at).await
                                }
                                Some(_) | None => None,
                            };
                            PartitionProduceResponse {
                                record_errors,
                                current_leader,
                                ..failed(error, message)
                            }
                        }
                    }
                }
                Err(error) => failed(*error, None),
            };
            response.index = index;
            client.state.metrics.error("Produce", ErrorCode(response.error_code));
            response
        }
    });
    let partitions = join_all(partitions.collect::<Vec<_>>());
    drop(order);
    let partition_responses = partitions.await;
    TopicProduceResponse { name, topic_id, partition_responses }
}

type PartitionProduceError = (Option<PartitionHere>, NotServed);

async fn to_partition(
    client: &Client,
    named: &ResolvedTopic,
    index: i32,
    records: Option<Bytes>,
    acks: Acks,
    deadline: Instant,
    order: Arc<oneshot::Sender<()>>,
) -> Result<(PartitionHere, AppendedHere), PartitionProduceError> {
    let replicas = client.broker().replicas();
    let at = replicas.partition_here(&named.name, lookup::partition(index));
    let at = at.map_err(|error| (None, error.into()))?;
    let records = records.filter(|records| !records.is_empty()).ok_or_else(|| {
        let error =
            Error::new(ErrorKind::InvalidRecord, format!("{}-{index}: no records", named.name));
        (None, error.into())
    })?;
    // This reference holds back the next request until a failure of this batch is recorded.
    let placed: Arc<dyn ProposalObserver> = Arc::new(ProduceOrderGuard(Mutex::new(Some(order))));
    let (group, sequenced) = (at.placement().group, Sequenced::of(&records));
    if let Some(batch) = &sequenced
        && let Some(failure) =
            client.retries.blocking(group, batch, || last_batch(client, &at, batch))
    {
        return Err((Some(at), failure));
    }
    let produce = ProduceHere { records, acks, deadline, observer: Some(Arc::clone(&placed)) };
    match replicas.produce_here(&at, produce).await {
        Ok(appended) => Ok((at, appended)),
        Err(why) => {
            if let Some(batch) = &sequenced {
                client.retries.record(group, batch, &why);
            }
            Err((Some(at), why))
        }
    }
}

/// Returns the committed state of the producer of `batch` in a partition.
fn last_batch(client: &Client, at: &PartitionHere, batch: &Sequenced) -> Option<Known> {
    let producers = client.broker().replicas().producers_here(at);
    producers.into_iter().find(|known| known.id.get() == batch.producer_id)
}

fn answer(
    client: &Client,
    at: &PartitionHere,
    appended: &AppendedHere,
) -> PartitionProduceResponse {
    let log_start = client.broker().replicas().log_start(at);
    PartitionProduceResponse {
        base_offset: lookup::offset(appended.produced.base_offset),
        log_append_time_ms: appended.append_time_ms.unwrap_or(-1),
        log_start_offset: log_start.map_or(-1, lookup::offset),
        ..PartitionProduceResponse::default()
    }
}

fn refusal(why: &NotServed) -> (ErrorCode, Option<String>) {
    let NotServed::Failed(error) = why else { return (errors::of_produce(why), None) };
    // Kafka reports a batch that cannot be parsed as `INVALID_RECORD`, unless its checksum shows corruption.
    let code = if error.kind == ErrorKind::CorruptBatch && !error.message.contains("CRC") {
        ErrorCode::INVALID_RECORD
    } else {
        errors::of_produce(why)
    };
    (code, Some(error.message.clone()))
}

/// Returns the current leader of a partition that this node no longer leads (KIP-951).
async fn new_leader(client: &Client, at: &PartitionHere) -> Option<LeaderIdAndEpoch> {
    let placed = at.placement();
    let leaders = client.broker().replicas().leaders(&[placed], WantedLeader::Elsewhere).await;
    let (leader, term) = leaders.get(&placed.group)?;
    Some(LeaderIdAndEpoch {
        leader_id: lookup::node_id(*leader),
        leader_epoch: lookup::epoch(*term),
    })
}

/// Handles an `InitProducerId` request. A producer that sends its current id gets the next epoch (KIP-360).
pub(in crate::kafka) async fn new_producer(
    client: &Client,
    _: i16,
    request: init_producer_id::Request,
) -> init_producer_id::Response {
    let failed = |error: ErrorCode| init_producer_id::Response {
        error_code: error.0,
        producer_epoch: -1,
        ..init_producer_id::Response::default()
    };
    if request.transactional_id.is_some() {
        return failed(client.no_transactions());
    }
    let rights = client.rights();
    if !rights.may_some(Operation::Write, ResourceKind::Topic)
        && client.check_cluster(Operation::IdempotentWrite).is_err()
    {
        return failed(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    if (request.producer_id < 0) != (request.producer_epoch < 0) {
        return failed(ErrorCode::INVALID_REQUEST);
    }
    let known = ProducerId::new(request.producer_id).filter(|id| id.is_allocated());
    if let (Some(id), Some(epoch)) = (known, request.producer_epoch.checked_add(1))
        && request.producer_epoch >= 0
    {
        return init_producer_id::Response {
            producer_id: id.get(),
            producer_epoch: epoch,
            ..init_producer_id::Response::default()
        };
    }
    match client.broker().cluster().new_producer(Instant::now() + ID_PATIENCE).await {
        Ok(id) => init_producer_id::Response { producer_id: id.get(), ..Default::default() },
        Err(error) => failed(errors::of_coordinator(&error)),
    }
}

/// Handles a `DescribeProducers` request.
pub(in crate::kafka) async fn describe_producers(
    client: &Client,
    _: i16,
    request: describe_producers::Request,
) -> describe_producers::Response {
    use describe_producers::{PartitionResponse, ProducerState, TopicResponse};
    let replicas = client.broker().replicas();
    let image = client.broker().cluster().metadata();
    let partition = |named: &Result<ResolvedTopic, ErrorCode>, index: i32| {
        let found = named.as_ref().map_err(|error| *error).and_then(|named| {
            let at = replicas.partition_here(&named.name, lookup::partition(index));
            let at = at.map_err(|error| errors::of_partition(&error))?;
            let leads = replicas.leader_of(&at).is_some_and(|(leader, _)| leader == client.id());
            if leads { Ok(at) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
        });
        let state = |known: Known| ProducerState {
            producer_id: known.id.get(),
            producer_epoch: known.epoch.into(),
            last_sequence: known.last_sequence,
            // Transactions are not supported, so there is no transaction coordinator.
            coordinator_epoch: -1,
            ..ProducerState::default()
        };
        PartitionResponse {
            partition_index: index,
            error_code: found.as_ref().err().map_or(0, |error| error.0),
            active_producers: found.map_or_else(
                |_| Vec::new(),
                |at| replicas.producers_here(&at).into_iter().map(state).collect(),
            ),
            ..PartitionResponse::default()
        }
    };
    let topics = request.topics.into_iter().map(|topic| {
        let named = client.topic(&image, &topic.name, uuid::Uuid::nil(), Operation::Read);
        let partitions = topic.partition_indexes.iter().map(|index| partition(&named, *index));
        TopicResponse { partitions: partitions.collect(), name: topic.name }
    });
    describe_producers::Response { topics: topics.collect(), ..Default::default() }
}
