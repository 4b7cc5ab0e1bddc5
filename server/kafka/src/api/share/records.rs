//! `ShareFetch` and `ShareAcknowledge`. As in Kafka, they need a share session but no membership in
//! the group.

use super::acknowledgements::Acknowledgements;
use super::acquire::{FetchLimits, acquire};
use super::partitions::PartitionResults;
use super::{ShareError, authorize, error_fields};
use crate::share_sessions::{CLOSE_EPOCH, OPEN_EPOCH, PartitionKey, SessionKey};
use crate::state::Client;
use bytes::Bytes;
use protocol::kafka::{ErrorCode, Request as _, share_acknowledge, share_fetch};
use server_core::coordinator::{GroupName, MemberId};
use server_core::security::Operation;
use server_core::security::quota::QuotaKind;
use std::sync::Arc;

/// Handles a `ShareFetch` request.
pub(crate) async fn fetch(
    client: &Client,
    _: i16,
    request: share_fetch::Request,
) -> share_fetch::Response {
    let limits =
        FetchLimits::of(client, &request).filter(|_| request.share_session_epoch != CLOSE_EPOCH);
    match try_fetch(client, request, limits).await {
        Ok(response) => response,
        Err(error) => {
            if let Some(limits) = limits {
                limits.back_off().await;
            }
            let (error_code, error_message) =
                error_fields(client, share_fetch::Request::NAME, error);
            share_fetch::Response { error_code, error_message, ..Default::default() }
        }
    }
}

async fn try_fetch(
    client: &Client,
    request: share_fetch::Request,
    limits: Option<FetchLimits>,
) -> Result<share_fetch::Response, ShareError> {
    let key = session_key(client, request.group_id.as_deref(), request.member_id.as_deref())?;
    let epoch = request.share_session_epoch;
    if epoch == OPEN_EPOCH {
        let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        if partitions.any(|partition| !partition.acknowledgement_batches.is_empty()) {
            let message = "a request that opens a share session cannot acknowledge records";
            return Err((ErrorCode::INVALID_REQUEST, message.to_owned()));
        }
        client.share_sessions.open(&key, &client.response_budget())?;
    }
    let (named, mut results) = named_partitions(&request.topics);
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        forgotten.extend(topic.partitions.iter().map(|index| (topic.topic_id, *index)));
    }
    let session = client.share_sessions.advance(&key, epoch, &named, &forgotten)?;

    // The acknowledgements are awaited last, so that they and the new locks are replicated
    // together.
    let holder = session.locks.holder;
    let acknowledgements =
        Acknowledgements::apply(client, &key.group, holder, request.topics, request.is_renew_ack);
    if let Some(limits) = limits {
        acquire(client, &key.group, &session, limits, &mut results).await;
    }
    drop(session);
    acknowledgements.finish(&mut results).await;

    let node_endpoints = results.redirect(client).await;
    let responses = results.into_topics(client, share_fetch::Request::NAME);
    let partitions = responses.iter().flat_map(|topic| &topic.partitions);
    let bytes = partitions.flat_map(|data| &data.records.chunks).map(Bytes::len).sum();
    Ok(share_fetch::Response {
        throttle_time_ms: client.charge(QuotaKind::Fetched, bytes),
        acquisition_lock_timeout_ms: lock_ms(client, &key.group),
        responses,
        node_endpoints,
        ..Default::default()
    })
}

/// Handles a `ShareAcknowledge` request.
pub(crate) async fn acknowledge(
    client: &Client,
    _: i16,
    request: share_acknowledge::Request,
) -> share_acknowledge::Response {
    try_acknowledge(client, request).await.unwrap_or_else(|error| {
        let (error_code, error_message) =
            error_fields(client, share_acknowledge::Request::NAME, error);
        share_acknowledge::Response { error_code, error_message, ..Default::default() }
    })
}

async fn try_acknowledge(
    client: &Client,
    request: share_acknowledge::Request,
) -> Result<share_acknowledge::Response, ShareError> {
    let key = session_key(client, request.group_id.as_deref(), request.member_id.as_deref())?;
    if request.share_session_epoch == OPEN_EPOCH {
        let message = "only ShareFetch can open a share session";
        return Err((ErrorCode::INVALID_SHARE_SESSION_EPOCH, message.to_owned()));
    }
    let session = client.share_sessions.advance(&key, request.share_session_epoch, &[], &[])?;
    let (_, mut results) = named_partitions(&request.topics);
    let holder = session.locks.holder;
    let acknowledgements =
        Acknowledgements::apply(client, &key.group, holder, request.topics, request.is_renew_ack);
    // If the request closes the session, this releases its other records.
    drop(session);
    acknowledgements.finish(&mut results).await;

    let node_endpoints = results.redirect(client).await;
    let topics = results.into_topics(client, share_acknowledge::Request::NAME);
    let responses =
        topics.into_iter().map(|share_fetch::TopicResponse { topic_id, partitions }| {
            let partitions = partitions.into_iter().map(|data| share_acknowledge::PartitionData {
                partition_index: data.partition_index,
                error_code: data.acknowledge_error_code,
                error_message: data.acknowledge_error_message,
                current_leader: data.current_leader,
            });
            share_acknowledge::TopicResponse { topic_id, partitions: partitions.collect() }
        });
    Ok(share_acknowledge::Response {
        acquisition_lock_timeout_ms: lock_ms(client, &key.group),
        responses: responses.collect(),
        node_endpoints,
        ..Default::default()
    })
}

fn session_key(
    client: &Client,
    group: Option<&str>,
    member: Option<&str>,
) -> Result<SessionKey, ShareError> {
    let group = authorize(client, group.unwrap_or_default(), Operation::Read)?;
    let member = MemberId::new(member.unwrap_or_default())
        .map_err(|error| (ErrorCode::INVALID_REQUEST, error.message))?;
    Ok(SessionKey { group, member, user: client.login.user() })
}

/// Returns the partitions of a request, and an empty result for each. Clients treat a missing one
/// as a failure.
fn named_partitions(topics: &[share_fetch::Topic]) -> (Vec<PartitionKey>, PartitionResults) {
    let mut keys = Vec::new();
    let mut results = PartitionResults::default();
    for topic in topics {
        for partition in &topic.partitions {
            let key = (topic.topic_id, partition.partition_index);
            keys.push(key);
            results.entry(key);
        }
    }
    (keys, results)
}

fn lock_ms(client: &Client, group: &GroupName) -> i32 {
    let queue = client.broker().queues().get(group.as_str());
    let settings = queue.map_or_default(|queue| Arc::clone(&queue.settings));
    i32::try_from(settings.lock_ms).unwrap_or(i32::MAX)
}
