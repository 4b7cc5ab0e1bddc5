//! `Metadata` and `DescribeTopicPartitions`: brokers, topics and partition leaders.
//! `DescribeTopicPartitions` queries the leaders.

use super::topics::distinct;
use crate::errors;
use crate::lookup::{self, ResolvedTopic};
use crate::shared_lookups::PartitionStates;
use crate::state::Client;
use futures::StreamExt;
use futures::stream;
use protocol::TopicName;
use protocol::kafka::describe_topic_partitions as partitions;
use protocol::kafka::metadata::{
    Request, RequestTopic, Response, ResponseBroker, ResponsePartition, ResponseTopic,
};
use protocol::kafka::{ErrorCode, Nullable};
use raft::NodeId;
use server_broker::{NewTopic, Requester};
use server_core::error::ErrorKind;
use server_core::fan_out::FanOut;
use server_core::security::{Operation, ResourceKind};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The timeout for creating a topic automatically.
const AUTO_CREATE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of topics whose leaders are queried concurrently.
const DESCRIBE_CONCURRENCY: usize = 16;

/// Handles a `Metadata` request.
pub(crate) async fn metadata(client: &Client, version: i16, request: Request) -> Response {
    let cluster = client.broker().cluster();
    let auto_create = request.allow_auto_topic_creation && client.state.options.auto_create_topics;
    let requested = request.topics.filter(|topics| version > 0 || !topics.is_empty());
    let names_topics = requested.as_ref().is_some_and(|topics| !topics.is_empty());
    let mut lookups = Vec::new();
    match requested {
        None => {
            let image = cluster.metadata();
            let resolved = |(name, topic): (&TopicName, _)| ResolvedTopic {
                name: name.clone(),
                topic: Arc::clone(topic),
            };
            let permissions = client.permissions();
            let is_visible = |(name, _): &(&TopicName, _)| {
                permissions.may(Operation::Describe, ResourceKind::Topic, name.as_str())
            };
            lookups.extend(image.topics().filter(is_visible).map(resolved).map(Ok));
        }
        // Versions 10 and 11 have a field for topic ids, but Kafka implements them from version 12
        // on.
        Some(requested)
            if version < 12
                && requested.iter().any(|it| it.name.is_none() || !it.topic_id.is_nil()) =>
        {
            return invalid_request(requested);
        }
        Some(requested) => {
            for topic in distinct(requested, |topic| (topic.name.clone(), topic.topic_id)) {
                lookups.push(find_or_create(client, topic, auto_create).await);
            }
        }
    }
    let found = lookups.iter().flatten().map(|resolved| Arc::clone(&resolved.topic)).collect();
    let describe = |states: &PartitionStates| {
        describe_topics(client, states, lookups, request.include_topic_authorized_operations)
    };
    let topics = client.state.lookups.with_states(client.broker(), found, describe).await;
    let image = cluster.metadata();
    // Admin clients name no topics, and send some requests to every broker that is listed.
    let brokers = if names_topics { client.recent_brokers(&image) } else { client.brokers(&image) };
    let brokers = brokers.into_iter().map(|address| ResponseBroker {
        node_id: address.node,
        host: address.host,
        port: address.port,
        rack: address.rack,
    });
    Response {
        brokers: brokers.collect(),
        cluster_id: Some(image.cluster().to_string()),
        // Every broker serves admin requests, so report this one as the controller: it is known to
        // be reachable.
        controller_id: lookup::node_id(client.id()),
        topics,
        cluster_authorized_operations: client
            .cluster_operations(request.include_cluster_authorized_operations),
        ..Response::default()
    }
}

/// Returns the response to a request that identifies topics in a way that its version does not
/// support.
fn invalid_request(topics: Vec<RequestTopic>) -> Response {
    let topic = |RequestTopic { topic_id, name }| ResponseTopic {
        error_code: ErrorCode::INVALID_REQUEST.0,
        name: Some(name.unwrap_or_default()),
        topic_id,
        ..ResponseTopic::default()
    };
    Response { topics: topics.into_iter().map(topic).collect(), ..Response::default() }
}

/// Looks up a requested topic, creating it if allowed. On failure, returns the topic's error entry.
async fn find_or_create(
    client: &Client,
    requested: RequestTopic,
    auto_create: bool,
) -> Result<ResolvedTopic, ResponseTopic> {
    let RequestTopic { topic_id, name } = requested;
    let name = name.unwrap_or_default();
    let cluster = client.broker().cluster();
    let mut result =
        client.authorize_topic(&cluster.metadata(), &name, topic_id, Operation::Describe);
    if auto_create
        && client.permissions().may_create_topic(&name)
        && matches!(result, Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
    {
        result = match auto_create_topic(client, &name).await {
            Ok(()) => lookup::topic(&cluster.metadata(), &name, Uuid::nil()),
            Err(error) => Err(error),
        };
    }
    result.map_err(|error| {
        let error = if topic_id.is_nil() && TopicName::new(&name).is_err() {
            ErrorCode::INVALID_TOPIC_EXCEPTION
        } else if cluster.topics().is_err() {
            // This node has just started and has not loaded the cluster metadata yet.
            ErrorCode::LEADER_NOT_AVAILABLE
        } else {
            error
        };
        let name = if topic_id.is_nil() { Some(name) } else { None };
        ResponseTopic { error_code: error.0, name, topic_id, ..ResponseTopic::default() }
    })
}

/// Creates a topic with default settings.
async fn auto_create_topic(client: &Client, name: &str) -> Result<(), ErrorCode> {
    let name = TopicName::new(name).map_err(|_invalid| ErrorCode::INVALID_TOPIC_EXCEPTION)?;
    let new_topic = NewTopic {
        name,
        partitions: None,
        replication_factor: None,
        config: BTreeMap::new(),
        validate_only: false,
    };
    let access = client.broker().access();
    let user = client.login.user();
    let requester =
        Requester { user: user.as_str(), client_id: client.client_id(), can_be_refused: true };
    let result =
        access.create_topic(requester, new_topic, Instant::now() + AUTO_CREATE_TIMEOUT).await;
    match result {
        Ok(_) => Ok(()),
        Err(error) if error.kind == ErrorKind::TopicExists => Ok(()),
        Err(error) => Err(errors::of_auto_creation(&error)),
    }
}

fn describe_topics(
    client: &Client,
    states: &PartitionStates,
    lookups: Vec<Result<ResolvedTopic, ResponseTopic>>,
    with_operations: bool,
) -> Vec<ResponseTopic> {
    let image = client.broker().cluster().metadata();
    let brokers = image.brokers().map(|broker| broker.id);
    let listening: Vec<NodeId> =
        brokers.filter(|id| client.address(&image, *id).is_some()).collect();
    let described = lookups.into_iter().map(|lookup| {
        let mut topic = match lookup {
            Ok(resolved) => topic_metadata(client, &listening, states, &resolved),
            Err(error_entry) => error_entry,
        };
        let name = topic.name.as_deref().unwrap_or_default();
        topic.topic_authorized_operations = client.topic_operations(with_operations, name);
        topic
    });
    described.collect()
}

fn topic_metadata(
    client: &Client,
    listening: &[NodeId],
    states: &PartitionStates,
    resolved: &ResolvedTopic,
) -> ResponseTopic {
    let partitions = (0..).zip(&resolved.topic.partitions).map(|(index, placement)| {
        let (leader, epoch, error) = leader_info(listening, states.leaders.get(&placement.group));
        let in_sync = states.in_sync.get(&placement.group).map_or(&[][..], Vec::as_slice);
        ResponsePartition {
            error_code: error.0,
            partition_index: index,
            leader_id: leader,
            leader_epoch: epoch,
            replica_nodes: placement.replicas.iter().copied().map(lookup::node_id).collect(),
            isr_nodes: in_sync.iter().copied().map(lookup::node_id).collect(),
            offline_replicas: offline_replicas(client, &placement.replicas, in_sync),
        }
    });
    ResponseTopic {
        name: Some(resolved.name.to_string()),
        topic_id: resolved.topic.id,
        partitions: partitions.collect(),
        ..ResponseTopic::default()
    }
}

/// Returns the replicas whose brokers are down. One that is in sync with its leader is up, even if
/// this node cannot reach it.
fn offline_replicas(client: &Client, replicas: &[NodeId], in_sync: &[NodeId]) -> Vec<i32> {
    let is_down = |node: &NodeId| {
        !in_sync.contains(node) && !client.broker().cluster().liveness().is_alive(*node)
    };
    replicas.iter().copied().filter(is_down).map(lookup::node_id).collect()
}

/// Returns a partition's leader id, leader epoch and error code. The id is -1 if there is no leader
/// on the client's listener.
fn leader_info(listening: &[NodeId], leadership: Option<&(NodeId, u64)>) -> (i32, i32, ErrorCode) {
    let Some((leader, term)) = leadership else {
        return (-1, -1, ErrorCode::LEADER_NOT_AVAILABLE);
    };
    let epoch = lookup::epoch(*term);
    if !listening.contains(leader) {
        return (-1, epoch, ErrorCode::LISTENER_NOT_FOUND);
    }
    (lookup::node_id(*leader), epoch, ErrorCode::NONE)
}

/// Handles a `DescribeTopicPartitions` request. The response is paginated and reflects the view of
/// each partition's leader.
pub(crate) async fn describe_partitions(
    client: &Client,
    _: i16,
    request: partitions::Request,
) -> partitions::Response {
    let image = client.broker().cluster().metadata();
    let mut names: Vec<String> = if request.topics.is_empty() {
        let names = image.topics().map(|(name, _)| name.to_string());
        names.filter(|name| client.may_describe(ResourceKind::Topic, name)).collect()
    } else {
        request.topics.into_iter().map(|topic| topic.name).collect()
    };
    names.sort_unstable();
    names.dedup();
    let cursor = request.cursor.0;
    if let Some(cursor) = &cursor {
        names.retain(|name| *name >= cursor.topic_name);
    }
    let limit = usize::try_from(request.response_partition_limit.clamp(1, 2000)).unwrap_or(1);
    let mut response = partitions::Response::default();
    let mut remaining = limit;
    let mut described =
        stream::iter(names).map(|name| describe_topic(client, name)).in_order(DESCRIBE_CONCURRENCY);
    while let Some(mut topic) = described.next().await {
        let name = topic.name.clone().unwrap_or_default();
        if let Some(cursor) = cursor.as_ref().filter(|cursor| cursor.topic_name == name) {
            topic
                .partitions
                .retain(|partition| partition.partition_index >= cursor.partition_index);
        }
        if topic.partitions.len() > remaining || (remaining == 0 && !topic.partitions.is_empty()) {
            let next =
                topic.partitions.get(remaining).map_or(0, |partition| partition.partition_index);
            topic.partitions.truncate(remaining);
            if remaining > 0 {
                response.topics.push(topic);
            }
            let next = partitions::Cursor { topic_name: name, partition_index: next };
            response.next_cursor = Nullable(Some(next));
            break;
        }
        remaining -= topic.partitions.len();
        response.topics.push(topic);
    }
    response
}

async fn describe_topic(client: &Client, name: String) -> partitions::ResponseTopic {
    let error_entry = |error: ErrorCode, name: String| partitions::ResponseTopic {
        error_code: error.0,
        topic_authorized_operations: if error == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
            i32::MIN
        } else {
            client.topic_operations(true, &name)
        },
        name: Some(name),
        ..partitions::ResponseTopic::default()
    };
    let Ok(topic) = TopicName::new(&name) else {
        return error_entry(ErrorCode::INVALID_TOPIC_EXCEPTION, name);
    };
    if !client.may_topic(&name, Operation::Describe) {
        return error_entry(ErrorCode::TOPIC_AUTHORIZATION_FAILED, name);
    }
    let view = match client.broker().census().describe(&topic).await {
        Ok(view) => view,
        Err(error) => return error_entry(errors::of_partition(&error), name),
    };
    let to_i32 = |id: u64| i32::try_from(id).unwrap_or(i32::MAX);
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
    let rows = view.partitions.into_iter().map(|row| partitions::ResponsePartition {
        error_code: if row.leader.is_some() { 0 } else { ErrorCode::LEADER_NOT_AVAILABLE.0 },
        partition_index: i32::try_from(row.partition).unwrap_or(i32::MAX),
        leader_id: row.leader.map_or(-1, to_i32),
        leader_epoch: row.leader_epoch.map_or(-1, lookup::epoch),
        replica_nodes: row.replicas.iter().copied().map(to_i32).collect(),
        isr_nodes: row.in_sync.iter().copied().map(to_i32).collect(),
        // The Java client does not accept null here.
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        offline_replicas: offline_replicas(client, &nodes(&row.replicas), &nodes(&row.in_sync)),
    });
    partitions::ResponseTopic {
        topic_authorized_operations: client.topic_operations(true, &name),
        name: Some(name),
        topic_id: view.id,
        partitions: rows.collect(),
        ..partitions::ResponseTopic::default()
    }
}
