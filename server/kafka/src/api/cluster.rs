//! Cluster administration APIs: brokers, log directories, the metadata quorum and leader elections.

use super::topics::deadline;
use crate::lookup::{self, node_id};
use crate::state::Client;
use protocol::PartitionId;
use protocol::kafka::{
    ErrorCode, alter_replica_log_dirs, describe_cluster, describe_log_dirs, describe_quorum,
    elect_leaders,
};
use server_broker::LeaderRequirement;
use server_core::maps::CollectMap;
use server_core::security::Operation;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The placeholder reported as a node's log directory. Clients only display it.
pub(crate) const LOG_DIR: &str = "/data";
/// The name of Kafka's metadata log topic.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// The endpoint type of brokers in `DescribeCluster`.
const ENDPOINT_TYPE_BROKER: i8 = 1;
/// The endpoint type of controllers.
const ENDPOINT_TYPE_CONTROLLER: i8 = 2;
/// The interval between leadership checks while `ElectLeaders` waits.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Handles a `DescribeCluster` request.
pub(crate) async fn describe(
    client: &Client,
    version: i16,
    request: describe_cluster::Request,
) -> describe_cluster::Response {
    let cluster = client.broker().cluster();
    let image = cluster.metadata();
    if version >= 1 && request.endpoint_type != ENDPOINT_TYPE_BROKER {
        let (error, message) = match request.endpoint_type {
            ENDPOINT_TYPE_CONTROLLER => (
                ErrorCode::MISMATCHED_ENDPOINT_TYPE,
                "Ottla has no controller endpoints; use bootstrap.servers".to_owned(),
            ),
            other => {
                (ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, format!("unknown endpoint type {other}"))
            }
        };
        return describe_cluster::Response {
            error_code: error.0,
            error_message: Some(message),
            ..Default::default()
        };
    }
    let brokers = client.brokers(&image).into_iter().map(|address| describe_cluster::Broker {
        broker_id: address.node,
        host: address.host,
        port: address.port,
        rack: address.rack,
        is_fenced: false,
    });
    describe_cluster::Response {
        cluster_id: image.cluster().to_string(),
        controller_id: node_id(client.id()),
        brokers: brokers.collect(),
        cluster_authorized_operations: client
            .cluster_operations(request.include_cluster_authorized_operations),
        ..Default::default()
    }
}

/// Handles a `DescribeLogDirs` request, which reports the replicas on this node and their disk
/// usage.
pub(crate) async fn log_dirs(
    client: &Client,
    _: i16,
    request: describe_log_dirs::Request,
) -> describe_log_dirs::Response {
    use describe_log_dirs::{LogDirsResult, Partition, Topic};
    if let Err(error) = client.check_cluster(Operation::Describe) {
        return describe_log_dirs::Response { error_code: error.0, ..Default::default() };
    }
    let replicas = client.broker().replicas();
    let image = client.broker().cluster().metadata();
    let requested: Option<BTreeMap<String, Vec<i32>>> = request
        .topics
        .map(|topics| topics.into_iter().map(|it| (it.topic, it.partitions)).collect_map());
    let mut topics = Vec::new();
    for (name, topic) in image.topics() {
        let requested_partitions = requested.as_ref().map(|requested| requested.get(name.as_str()));
        if matches!(requested_partitions, Some(None)) {
            continue;
        }
        let describe_partition = |number: u32| {
            let handle = replicas.resolve_partition(name, PartitionId(number)).ok()?;
            let index = i32::try_from(number).ok()?;
            if requested_partitions
                .flatten()
                .is_some_and(|requested_partitions| !requested_partitions.contains(&index))
            {
                return None;
            }
            let bytes = replicas.local_log_bytes(&handle)?;
            let partition_size = i64::try_from(bytes).unwrap_or(i64::MAX);
            Some(Partition { partition_index: index, partition_size, ..Partition::default() })
        };
        let partitions: Vec<Partition> =
            (0..topic.partition_count()).filter_map(describe_partition).collect();
        if !partitions.is_empty() {
            topics.push(Topic { name: name.to_string(), partitions });
        }
    }
    let space = replicas.space();
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let result = LogDirsResult {
        log_dir: LOG_DIR.to_owned(),
        topics,
        total_bytes: bytes(space.total),
        usable_bytes: bytes(space.free),
        ..LogDirsResult::default()
    };
    describe_log_dirs::Response { results: vec![result], ..Default::default() }
}

/// Handles `AlterReplicaLogDirs`. A broker has one log directory, so the only valid target is where
/// a replica already is.
pub(crate) async fn alter_log_dirs(
    client: &Client,
    _: i16,
    request: alter_replica_log_dirs::Request,
) -> alter_replica_log_dirs::Response {
    use alter_replica_log_dirs::{PartitionResult, Response, TopicResult};
    let authorized = client.check_cluster(Operation::Alter);
    let image = client.broker().cluster().metadata();
    let check = |path: &str, topic: &str, partition: i32| {
        authorized?;
        if path != LOG_DIR {
            return Err(ErrorCode::LOG_DIR_NOT_FOUND);
        }
        let topic = lookup::topic(&image, topic, uuid::Uuid::nil()).ok();
        let placement =
            topic.as_ref().and_then(|it| it.topic.partition(lookup::partition(partition)));
        let is_local = placement.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.is_on(client.id());
        if is_local { Ok(()) } else { Err(ErrorCode::REPLICA_NOT_AVAILABLE) }
    };
    // If a partition is listed twice, the last entry counts.
    let mut topics: BTreeMap<&str, BTreeMap<i32, i16>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            for partition in &topic.partitions {
                let error =
                    check(&dir.path, &topic.name, *partition).err().map_or(0, |code| code.0);
                topics.entry(&topic.name).or_default().insert(*partition, error);
            }
        }
    }
    let partition = |(partition_index, error_code)| PartitionResult { partition_index, error_code };
    let results = topics.into_iter().map(|(name, partitions)| TopicResult {
        topic_name: name.to_owned(),
        partitions: partitions.into_iter().map(partition).collect(),
    });
    Response { results: results.collect(), ..Response::default() }
}

/// Handles a `DescribeQuorum` request.
pub(crate) async fn describe_quorum(
    client: &Client,
    _: i16,
    request: describe_quorum::Request,
) -> describe_quorum::Response {
    use describe_quorum::{Listener, Node, ReplicaState, ResponsePartitionData, ResponseTopicData};
    if let Err(error) = client.check_cluster(Operation::Describe) {
        return describe_quorum::Response { error_code: error.0, ..Default::default() };
    }
    let is_metadata_log = matches!(request.topics.as_slice(), [topic]
        if topic.topic_name == METADATA_TOPIC
            && matches!(topic.partitions.as_slice(), [partition] if partition.partition_index == 0));
    if !is_metadata_log {
        return unknown_quorum_response(request);
    }
    let quorum = client.broker().cluster().metadata_quorum();
    let image = client.broker().cluster().metadata();
    let replica_state = |(node, position): &(raft::NodeId, Option<u64>)| ReplicaState {
        replica_id: node_id(*node),
        log_end_offset: position.map_or(-1, lookup::offset),
        last_fetch_timestamp: -1,
        last_caught_up_timestamp: -1,
        ..ReplicaState::default()
    };
    let partition = ResponsePartitionData {
        leader_id: quorum.leader.map_or(-1, node_id),
        leader_epoch: lookup::epoch(quorum.term),
        high_watermark: lookup::offset(quorum.committed),
        current_voters: quorum.voters.iter().map(replica_state).collect(),
        observers: quorum.observers.iter().map(replica_state).collect(),
        ..ResponsePartitionData::default()
    };
    let nodes = client.brokers(&image).into_iter().map(|address| Node {
        node_id: address.node,
        listeners: vec![Listener {
            // Clients reject lowercase listener names.
            name: client.listener.to_uppercase(),
            host: address.host,
            port: u16::try_from(address.port).unwrap_or(0),
        }],
    });
    describe_quorum::Response {
        topics: vec![ResponseTopicData {
            topic_name: METADATA_TOPIC.to_owned(),
            partitions: vec![partition],
        }],
        nodes: nodes.collect(),
        ..Default::default()
    }
}

/// Returns the response to a `DescribeQuorum` request for anything other than the single partition
/// of the metadata log.
fn unknown_quorum_response(request: describe_quorum::Request) -> describe_quorum::Response {
    use describe_quorum::{PartitionData, Response, ResponsePartitionData, ResponseTopicData};
    let partition = |partition: PartitionData| ResponsePartitionData {
        partition_index: partition.partition_index,
        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
        ..ResponsePartitionData::default()
    };
    let topics = request.topics.into_iter().map(|topic| ResponseTopicData {
        topic_name: topic.topic_name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    Response { topics: topics.collect(), ..Response::default() }
}

/// Handles an `ElectLeaders` request. Leadership returns to the preferred replicas automatically,
/// so the handler only waits for that.
pub(crate) async fn elect_leaders(
    client: &Client,
    _: i16,
    request: elect_leaders::Request,
) -> elect_leaders::Response {
    use elect_leaders::{PartitionResult, ReplicaElectionResult, Response, TopicPartitions};
    if let Err(error) = client.check_cluster(Operation::Alter) {
        return Response { error_code: error.0, ..Response::default() };
    }
    let deadline = deadline(request.timeout_ms);
    let image = client.broker().cluster().metadata();
    let all_partitions = || {
        let topic_entry = |(name, topic): (
            &protocol::TopicName,
            &std::sync::Arc<server_core::metadata::Topic>,
        )| {
            let partitions =
                (0..topic.partition_count()).filter_map(|number| i32::try_from(number).ok());
            TopicPartitions { topic: name.to_string(), partitions: partitions.collect() }
        };
        image.topics().map(topic_entry).collect()
    };
    let is_all = request.topic_partitions.is_none();
    let requested = request.topic_partitions.unwrap_or_else(all_partitions);
    let mut results = Vec::new();
    for TopicPartitions { topic, partitions } in requested {
        let resolved = lookup::topic(&image, &topic, uuid::Uuid::nil());
        let mut partition_results = Vec::new();
        for partition in partitions {
            let error = match &resolved {
                Ok(resolved) => await_preferred_leader(client, resolved, partition, deadline).await,
                Err(error) => *error,
            };
            if is_all && error == ErrorCode::ELECTION_NOT_NEEDED {
                continue;
            }
            let error_code = error.0;
            partition_results.push(PartitionResult {
                partition_id: partition,
                error_code,
                error_message: None,
            });
        }
        if !partition_results.is_empty() {
            results.push(ReplicaElectionResult { topic, partition_result: partition_results });
        }
    }
    Response { replica_election_results: results, ..Response::default() }
}

async fn await_preferred_leader(
    client: &Client,
    resolved: &lookup::ResolvedTopic,
    partition: i32,
    deadline: Instant,
) -> ErrorCode {
    let replicas = client.broker().replicas();
    let index = usize::try_from(partition).ok();
    let Some(placement) = index.and_then(|index| resolved.topic.partitions.get(index)) else {
        return ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    };
    let image = client.broker().cluster().metadata();
    let preferred = image.preferred_leaders(placement.group, &placement.replicas).next();
    let is_preferred_leader = async || {
        let leaders = replicas.leaders(&[placement], LeaderRequirement::Any).await;
        leaders.get(&placement.group).map(|(leader, _)| *leader) == preferred
    };
    if is_preferred_leader().await {
        return ErrorCode::ELECTION_NOT_NEEDED;
    }
    while Instant::now() < deadline {
        sleep(LEADER_POLL_INTERVAL).await;
        if is_preferred_leader().await {
            return ErrorCode::NONE;
        }
    }
    ErrorCode::REQUEST_TIMED_OUT
}
