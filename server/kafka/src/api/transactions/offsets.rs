//! `TxnOffsetCommit`: stores offsets that take effect when the producer's transaction commits.

use super::{authorize_producer, protocol_of};
use crate::api::groups::offsets::validate_offset;
use crate::errors;
use crate::state::Client;
use protocol::kafka::txn_offset_commit::{
    PartitionResponse, Request, Response, Topic, TopicResponse,
};
use protocol::kafka::{ErrorCode, offset_commit};
use server_broker::{ClassicSession, NewOffset};
use server_core::coordinator::GroupName;
use server_core::security::Operation;
use server_core::transaction::{ProducerEpoch, TransactionalId};
use uuid::Uuid;

/// The first version of `TxnOffsetCommit` that adds the group to the transaction.
const COMMIT_V2_VERSION_MIN: i16 = 5;

/// Handles a `TxnOffsetCommit` request. The offsets that pass validation are stored atomically.
pub(crate) async fn commit(client: &Client, version: i16, mut request: Request) -> Response {
    let authorized = authorize_producer(client, &request.transactional_id)
        .and_then(|id| Ok((id, client.authorize_group(&request.group_id, Operation::Read)?)));
    let denial = authorized.as_ref().err().copied();
    let (mut topics, offsets) = validate(client, std::mem::take(&mut request.topics), denial);
    let code = match &authorized {
        Ok((id, group)) if !offsets.is_empty() => {
            store(client, version, id, group, &request, offsets).await
        }
        Ok(_) | Err(_) => ErrorCode::NONE,
    };
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if partition.error_code == 0 {
            partition.error_code = code.0;
        }
        client.state.metrics.record_error("TxnOffsetCommit", ErrorCode(partition.error_code));
    }
    Response { topics, ..Response::default() }
}

/// Returns the result of validating each partition, and the valid offsets. With a `denial`, all
/// partitions fail.
fn validate(
    client: &Client,
    requested: Vec<Topic>,
    denial: Option<ErrorCode>,
) -> (Vec<TopicResponse>, Vec<NewOffset>) {
    let image = client.broker().cluster().metadata();
    let mut topics = Vec::with_capacity(requested.len());
    let mut offsets = Vec::new();
    for topic in requested {
        let resolved = match denial {
            Some(error) => Err(error),
            None => client.authorize_topic(&image, &topic.name, Uuid::nil(), Operation::Read),
        };
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for entry in topic.partitions {
            let partition_index = entry.partition_index;
            let entry = offset_commit::RequestPartition {
                partition_index,
                committed_offset: entry.committed_offset,
                committed_leader_epoch: entry.committed_leader_epoch,
                committed_metadata: entry.committed_metadata,
            };
            let validated = match &resolved {
                Ok(resolved) => validate_offset(client, &resolved.name, entry),
                Err(error) => Err(*error),
            };
            let error_code = validated.as_ref().err().map_or(0, |error| error.0);
            offsets.extend(validated);
            partitions.push(PartitionResponse { partition_index, error_code });
        }
        topics.push(TopicResponse { name: topic.name, partitions });
    }
    (topics, offsets)
}

async fn store(
    client: &Client,
    version: i16,
    id: &TransactionalId,
    group: &GroupName,
    request: &Request,
    offsets: Vec<NewOffset>,
) -> ErrorCode {
    let producer = ProducerEpoch { id: request.producer_id, epoch: request.producer_epoch };
    let member = ClassicSession {
        id: &request.member_id,
        instance: request.group_instance_id.as_deref(),
        generation: request.generation_id,
    };
    let protocol = protocol_of(version, COMMIT_V2_VERSION_MIN);
    let transactions = client.broker().transactions();
    match transactions.commit_offsets(id, producer, protocol, group, member, offsets).await {
        Ok(()) => ErrorCode::NONE,
        Err(error) => errors::of_transactional_offsets(&error, version),
    }
}
