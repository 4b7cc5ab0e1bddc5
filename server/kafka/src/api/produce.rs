//! `Produce`. This module never decodes records: the partition leader validates a batch and appends
//! the bytes as they were received.

use super::produce_batches::{Batches, WriteOptions};
use super::transactions;
use crate::close_reason::CloseReason;
use crate::lookup::ResolvedTopic;
use crate::state::Client;
use bytes::Bytes;
use protocol::kafka::ErrorCode;
use protocol::kafka::produce::{NodeEndpoint, Request, Response, TopicProduceData};
use raft::Acks;
use server_core::security::Operation;
use server_core::security::quota::QuotaKind;
use server_core::stages::{self, Stage};
use server_core::transaction::TransactionalId;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The channels that order the produce requests of a connection: one to wait for the previous
/// request, and one to release the next once all batches have their positions.
pub(crate) type ProduceOrdering = (Option<oneshot::Receiver<()>>, oneshot::Sender<()>);

/// The upper bound on a request's timeout.
const TIMEOUT_MAX: Duration = Duration::from_mins(2);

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
    let batches = Batches::start(client, topics, options).await;
    drop(release_next);
    let topics = batches.finish().await;
    if request.acks == 0 {
        let partitions = topics.iter().flat_map(|topic| &topic.partition_responses);
        let first_error =
            partitions.map(|it| ErrorCode(it.error_code)).find(|code| *code != ErrorCode::NONE);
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
