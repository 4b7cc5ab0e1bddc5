//! The APIs for partition reassignment (KIP-455) and for unregistering brokers (KIP-500).

use super::topics::deadline;
use crate::errors;
use crate::lookup::node_id;
use crate::state::Client;
use protocol::TopicName;
use protocol::api::MoveView;
use protocol::kafka::{
    ErrorCode, alter_partition_reassignments, list_partition_reassignments, unregister_broker,
};
use raft::NodeId;
use server_broker::{MoveRequest, PartitionMove};
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation;
use std::collections::BTreeMap;

/// The timeout for unregistering a broker.
const UNREGISTER_TIMEOUT_MS: i32 = 30_000;

/// Handles a `ListPartitionReassignments` request.
pub(crate) async fn list(
    client: &Client,
    _: i16,
    request: list_partition_reassignments::Request,
) -> list_partition_reassignments::Response {
    use list_partition_reassignments::{
        OngoingPartitionReassignment, OngoingTopicReassignment, Response,
    };
    if let Err(error) = client.check_cluster(Operation::Describe) {
        return Response { error_code: error.0, ..Response::default() };
    }
    let requested: Option<BTreeMap<String, Vec<i32>>> = request
        .topics
        .map(|topics| topics.into_iter().map(|it| (it.name, it.partition_indexes)).collect());
    let mut topics: BTreeMap<String, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
    for reassignment in client.broker().moves().moves().await {
        let MoveView { topic: Some(topic), partition: Some(partition), from, to, .. } =
            reassignment
        else {
            // Skip moves of group coordinators, which are not topic partitions.
            continue;
        };
        let partition_index = i32::try_from(partition).unwrap_or(i32::MAX);
        let is_requested = |requested: &BTreeMap<String, Vec<i32>>| {
            requested.get(&topic).is_some_and(|partitions| partitions.contains(&partition_index))
        };
        if !requested.as_ref().is_none_or(is_requested) {
            continue;
        }
        let ids = |brokers: &[u64]| brokers.iter().map(|id| node_id(NodeId(*id))).collect();
        let without = |brokers: &[u64], others: &[u64]| -> Vec<u64> {
            brokers.iter().filter(|id| !others.contains(id)).copied().collect()
        };
        let adding = without(&to, &from);
        let removing = without(&from, &to);
        topics.entry(topic).or_default().push(OngoingPartitionReassignment {
            partition_index,
            replicas: ids(&[to, removing.clone()].concat()),
            adding_replicas: ids(&adding),
            removing_replicas: ids(&removing),
        });
    }
    let topic = |(name, partitions)| OngoingTopicReassignment { name, partitions };
    Response { topics: topics.into_iter().map(topic).collect(), ..Response::default() }
}

/// Handles an `AlterPartitionReassignments` request. Partitions are validated individually, and the
/// valid ones are submitted together.
pub(crate) async fn alter(
    client: &Client,
    _: i16,
    request: alter_partition_reassignments::Request,
) -> alter_partition_reassignments::Response {
    use alter_partition_reassignments::{
        ReassignablePartitionResponse, ReassignableTopicResponse, Response,
    };
    if let Err(error) = client.check_cluster(Operation::Alter) {
        return Response { error_code: error.0, ..Response::default() };
    }
    let deadline = deadline(request.timeout_ms);
    let mut moves = Vec::new();
    let mut cancellations = Vec::new();
    let mut responses = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        for partition in topic.partitions {
            let index = partition.partition_index;
            let validated =
                to_move_request(&topic.name, index, partition.replicas).and_then(|planned| {
                    client.broker().moves().plan_moves(&planned)?;
                    Ok(planned)
                });
            let (error_code, error_message) = match validated {
                Ok(MoveRequest::Partitions(entries)) => {
                    moves.extend(entries);
                    (ErrorCode::NONE.0, None)
                }
                Ok(MoveRequest::CallOff(entries)) => {
                    cancellations.extend(entries);
                    (ErrorCode::NONE.0, None)
                }
                Ok(_) => (ErrorCode::UNKNOWN_SERVER_ERROR.0, None),
                Err(error) => (reassignment_code(&error).0, Some(error.message)),
            };
            partitions.push(ReassignablePartitionResponse {
                partition_index: index,
                error_code,
                error_message,
            });
        }
        responses.push(ReassignableTopicResponse { name: topic.name, partitions });
    }
    let mut response = Response { responses, ..Response::default() };
    let moves = (!moves.is_empty()).then_some(MoveRequest::Partitions(moves));
    let cancellations = (!cancellations.is_empty()).then_some(MoveRequest::CallOff(cancellations));
    for request in moves.into_iter().chain(cancellations) {
        if let Err(error) = client.broker().moves().move_replicas(request, deadline).await {
            response.error_code = reassignment_code(&error).0;
            response.error_message = Some(error.message);
        }
    }
    response
}

/// Converts a request entry into a reassignment, or into a cancellation if it has no replicas.
fn to_move_request(
    topic: &str,
    partition: i32,
    replicas: Option<Vec<i32>>,
) -> Result<MoveRequest, Error> {
    let topic = TopicName::new(topic)?;
    let partition = crate::lookup::partition(partition);
    let Some(replicas) = replicas else {
        return Ok(MoveRequest::CallOff(vec![(topic, partition)]));
    };
    let replicas = replicas.into_iter().map(broker_id).collect();
    Ok(MoveRequest::Partitions(vec![PartitionMove { topic, partition, replicas }]))
}

/// Converts a wire broker id. A negative id maps to an id that no broker has.
fn broker_id(id: i32) -> NodeId {
    NodeId(u64::try_from(id).unwrap_or(u64::MAX))
}

fn reassignment_code(error: &Error) -> ErrorCode {
    use ErrorKind::{NotFound, UnknownPartition, UnknownTopic};
    if matches!(error.kind, UnknownTopic | UnknownPartition) {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    } else if error.kind == NotFound {
        ErrorCode::NO_REASSIGNMENT_IN_PROGRESS
    } else if errors::is_temporary(error.kind) {
        errors::of_controller(error)
    } else {
        ErrorCode::INVALID_REPLICA_ASSIGNMENT
    }
}

/// Handles an `UnregisterBroker` request, which permanently removes a broker that has no replicas.
pub(crate) async fn unregister(
    client: &Client,
    _: i16,
    request: unregister_broker::Request,
) -> unregister_broker::Response {
    if let Err(error) = client.check_cluster(Operation::Alter) {
        return unregister_broker::Response { error_code: error.0, ..Default::default() };
    }
    let cluster = client.broker().cluster();
    let id = broker_id(request.broker_id);
    let (error_code, error_message) = if cluster.metadata().broker(id).is_none() {
        (ErrorCode::BROKER_ID_NOT_REGISTERED, Some(format!("there is no broker {id}")))
    } else {
        match client.broker().moves().remove_broker(id, deadline(UNREGISTER_TIMEOUT_MS)).await {
            Ok(()) => (ErrorCode::NONE, None),
            Err(error) if errors::is_temporary(error.kind) => {
                (errors::of_controller(&error), Some(error.message))
            }
            Err(error) => (ErrorCode::INVALID_REQUEST, Some(error.message)),
        }
    };
    unregister_broker::Response { error_code: error_code.0, error_message, ..Default::default() }
}
