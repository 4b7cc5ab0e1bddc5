//! Appends the batches of one `Produce` request.
//!
//! One loop starts them all. The usual batch reaches the inbox of its partition without waiting,
//! and from then on needs no future, channel or timer: the request waits once for all of them.

use super::record_errors::{is_malformed, record_errors};
use crate::errors;
use crate::lookup::{self, ResolvedTopic};
use crate::state::Client;
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, poll};
use protocol::batch::Sequenced;
use protocol::kafka::ErrorCode;
use protocol::kafka::produce::{
    LeaderIdAndEpoch, PartitionProduceData, PartitionProduceResponse, TopicProduceData,
    TopicProduceResponse,
};
use raft::{Acks, Queued};
use server_broker::{
    LeaderRequirement, LocalAppendResult, LocalPartition, LocalProduce, NotServed, StartedAppend,
    TransactionalWrite,
};
use server_core::error::{Error, ErrorKind};
use server_core::producers::ProducerSummary;
use server_core::stages::TimedProposal;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::task::Poll;
use tokio::time::Instant;

/// How the batches of one request are written.
#[derive(Clone, Copy)]
pub(super) struct WriteOptions<'a> {
    pub(super) version: i16,
    pub(super) acks: Acks,
    pub(super) deadline: Instant,
    pub(super) transaction: Option<&'a TransactionalWrite>,
}

/// A batch for a known partition.
struct Batch {
    /// The positions of its topic and its partition in the response.
    place: (usize, usize),
    partition: LocalPartition,
    records: Bytes,
}

/// The batches of a request, and the part of its response that is known.
pub(super) struct Batches<'a> {
    client: &'a Client,
    /// `None` if the whole request is refused.
    options: Option<WriteOptions<'a>>,
    responses: Vec<TopicProduceResponse>,
    started: Vec<(Batch, StartedAppend)>,
    failed: Vec<(Batch, NotServed)>,
}

impl<'a> Batches<'a> {
    /// Returns once every batch has its position in the order of its partition, or has failed.
    pub(super) async fn start(
        client: &'a Client,
        topics: Vec<(TopicProduceData, Result<ResolvedTopic, ErrorCode>)>,
        options: Result<WriteOptions<'a>, ErrorCode>,
    ) -> Self {
        let mut all = Self {
            client,
            options: options.ok(),
            responses: Vec::with_capacity(topics.len()),
            started: Vec::new(),
            failed: Vec::new(),
        };
        let mut batches = Vec::new();
        for (topic, resolved) in topics {
            all.resolve(topic, &resolved.and_then(|it| Ok((options?, it))), &mut batches);
        }
        let Ok(options) = options else { return all };
        all.started.reserve(batches.len());
        let mut waiting = FuturesUnordered::new();
        let mut waiting_groups = BTreeSet::new();
        let mut spare = None;
        for batch in batches {
            let group = batch.partition.placement().group;
            if waiting_groups.contains(&group) {
                // A request may name a partition twice.
                while let Some(result) = waiting.next().await {
                    all.add(result);
                }
                waiting_groups.clear();
            }
            // Only a batch that has to wait keeps the memory of its future.
            let mut starting = match spare.take() {
                Some(mut reused) => {
                    Pin::set(&mut reused, start(client, batch, options));
                    reused
                }
                None => Box::pin(start(client, batch, options)),
            };
            if let Poll::Ready(result) = poll!(&mut starting) {
                all.add(result);
                spare = Some(starting);
            } else {
                waiting.push(starting);
                waiting_groups.insert(group);
            }
        }
        while let Some(result) = waiting.next().await {
            all.add(result);
        }
        all
    }

    /// Adds a topic to the response, and those of its batches that can be started to `batches`.
    fn resolve(
        &mut self,
        topic: TopicProduceData,
        resolved: &Result<(WriteOptions<'_>, ResolvedTopic), ErrorCode>,
        batches: &mut Vec<Batch>,
    ) {
        let TopicProduceData { name, topic_id, partition_data } = topic;
        batches.reserve(partition_data.len());
        let responses = partition_data.into_iter().enumerate().map(|(number, data)| {
            let index = data.index;
            let response = match resolved {
                Err(error) => error_response(*error, None),
                Ok((options, topic)) => match resolve_batch(self.client, topic, data) {
                    Ok((partition, records)) => {
                        batches.push(Batch {
                            place: (self.responses.len(), number),
                            partition,
                            records,
                        });
                        PartitionProduceResponse::default()
                    }
                    Err(error) => {
                        let (error, message) = code_and_message(&error.into(), *options);
                        error_response(error, message)
                    }
                },
            };
            self.client.state.metrics.record_error("Produce", ErrorCode(response.error_code));
            PartitionProduceResponse { index, ..response }
        });
        let partition_responses = responses.collect();
        self.responses.push(TopicProduceResponse { name, topic_id, partition_responses });
    }

    fn add(&mut self, (batch, result): (Batch, Result<StartedAppend, NotServed>)) {
        match result {
            Ok(mut append) => {
                if append.proposal().is_some() {
                    self.started.push((batch, append));
                } else {
                    self.complete(batch, append);
                }
            }
            Err(failure) => self.failed.push((batch, failure)),
        }
    }

    /// Waits for the batches, no longer than the request's deadline, and returns the responses.
    pub(super) async fn finish(mut self) -> Vec<TopicProduceResponse> {
        let Some(options) = self.options else { return self.responses };
        while !self.started.is_empty() {
            // A failure ends the wait, so that it is recorded before the producer's next batch.
            let proposals = self.started.iter_mut().filter_map(|(_, append)| append.proposal());
            let queued: Vec<&Queued> = proposals.map(|proposal| proposal.queued()).collect();
            Queued::wait_for_all(queued, options.deadline).await;
            let is_over = Instant::now() >= options.deadline;
            let is_finished = |(_, append): &mut (Batch, StartedAppend)| {
                is_over || append.proposal().is_none_or(|it| it.queued().is_finished())
            };
            let mut finished: Vec<_> = self.started.extract_if(.., is_finished).collect();
            TimedProposal::record_only_slowest(
                finished.iter_mut().filter_map(|(_, it)| it.proposal()),
            );
            for (batch, append) in finished {
                self.complete(batch, append);
            }
        }
        let client = self.client;
        let failures = std::mem::take(&mut self.failed).into_iter().map(|(batch, failure)| {
            let Batch { place, partition, records } = batch;
            let response = async move {
                failure_response(client, &partition, records, options, failure).await
            };
            response.map(move |response| (place, response)).boxed()
        });
        for (place, response) in join_all(failures.collect::<Vec<_>>()).await {
            client.state.metrics.record_error("Produce", ErrorCode(response.error_code));
            self.respond(place, response);
        }
        self.responses
    }

    fn complete(&mut self, batch: Batch, append: StartedAppend) {
        match self.client.broker().replicas().finish_local(&batch.partition, append) {
            Ok(appended) => {
                self.respond(
                    batch.place,
                    success_response(self.client, &batch.partition, &appended),
                );
            }
            Err(failure) => {
                record_failure(self.client, &batch, &failure);
                self.failed.push((batch, failure));
            }
        }
    }

    fn respond(&mut self, (topic, number): (usize, usize), response: PartitionProduceResponse) {
        let place =
            self.responses.get_mut(topic).and_then(|it| it.partition_responses.get_mut(number));
        let place = place.expect("each batch has a place in the response");
        *place = PartitionProduceResponse { index: place.index, ..response };
    }
}

fn resolve_batch(
    client: &Client,
    topic: &ResolvedTopic,
    data: PartitionProduceData,
) -> Result<(LocalPartition, Bytes), Error> {
    let PartitionProduceData { index, records } = data;
    let partition =
        client.broker().replicas().resolve_partition(&topic.name, lookup::partition(index))?;
    let records = records.filter(|records| !records.is_empty()).ok_or_else(|| {
        Error::new(ErrorKind::InvalidRecord, format!("{}-{index}: no records", topic.name))
    })?;
    Ok((partition, records))
}

async fn start(
    client: &Client,
    batch: Batch,
    options: WriteOptions<'_>,
) -> (Batch, Result<StartedAppend, NotServed>) {
    let Batch { partition, records, .. } = &batch;
    let group = partition.placement().group;
    if let Some(sequenced) = &Sequenced::of(records)
        && let Some(failure) = client
            .retries
            .blocking_failure(group, sequenced, || producer_state(client, partition, sequenced))
    {
        return (batch, Err(failure));
    }
    let WriteOptions { acks, deadline, transaction, .. } = options;
    let produce = LocalProduce { records: records.clone(), acks, deadline, observer: None };
    let result = match transaction {
        // Boxed, so that the futures of other writes do not grow by its size.
        Some(write) => {
            Box::pin(client.broker().transactions().start_local(write, partition, produce)).await
        }
        None => client.broker().replicas().start_local(partition, produce).await,
    };
    if let Err(failure) = &result {
        record_failure(client, &batch, failure);
    }
    (batch, result)
}

/// Makes the producer's later batches fail too, until this one is sent again.
fn record_failure(client: &Client, batch: &Batch, failure: &NotServed) {
    if let Some(sequenced) = Sequenced::of(&batch.records) {
        client.retries.record(batch.partition.placement().group, &sequenced, failure);
    }
}

async fn failure_response(
    client: &Client,
    handle: &LocalPartition,
    records: Bytes,
    options: WriteOptions<'_>,
    failure: NotServed,
) -> PartitionProduceResponse {
    let (mut error, message) = code_and_message(&failure, options);
    if is_malformed(records.clone(), &failure).await {
        error = ErrorCode::INVALID_RECORD;
    }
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
    let code = if options.transaction.is_some() {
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
