//! The cluster APIs: API versions, metadata, brokers, leaders and reassignments.

use super::message::apis;

apis! {
    /// Lists the APIs and versions that a broker serves (KIP-35, KIP-511, KIP-1242).
    api_versions = 18 ApiVersions 0..=5, flexible 3 => {
        Request {
            3.. => client_software_name: String,
            3.. => client_software_version: String,
            5.. => cluster_id: Option<String>,
            5.. => node_id: i32 = -1,
        }
        Response {
            _ => error_code: i16,
            _ => api_keys: Vec<ApiVersion>,
            1.. => throttle_time_ms: i32,
            #[tag 0] 3.. => supported_features: Vec<SupportedFeatureKey>,
            #[tag 1] 3.. => finalized_features_epoch: i64,
            #[tag 2] 3.. => finalized_features: Vec<FinalizedFeatureKey>,
            #[tag 3] 3.. => zk_migration_ready: bool,
        }
        ApiVersion {
            _ => api_key: i16,
            _ => min_version: i16,
            _ => max_version: i16,
        }
        SupportedFeatureKey {
            3.. => name: String,
            3.. => min_version: i16,
            3.. => max_version: i16,
        }
        FinalizedFeatureKey {
            3.. => name: String,
            3.. => max_version_level: i16,
            3.. => min_version_level: i16,
        }
    }

    /// Lists the brokers, the topics and the leader of each partition.
    metadata = 3 Metadata 0..=13, flexible 9 => {
        Request {
            _ => topics: Option<Vec<RequestTopic>>,
            4.. => allow_auto_topic_creation: bool = true,
            8..=10 => include_cluster_authorized_operations: bool,
            8.. => include_topic_authorized_operations: bool,
        }
        RequestTopic {
            10.. => topic_id: Uuid,
            _ => name: Option<String>,
        }
        Response {
            3.. => throttle_time_ms: i32,
            _ => brokers: Vec<ResponseBroker>,
            2.. => cluster_id: Option<String>,
            1.. => controller_id: i32 = -1,
            _ => topics: Vec<ResponseTopic>,
            8..=10 => cluster_authorized_operations: i32 = i32::MIN,
            13.. => error_code: i16,
        }
        ResponseBroker {
            _ => node_id: i32,
            _ => host: String,
            _ => port: i32,
            1.. => rack: Option<String>,
        }
        ResponseTopic {
            _ => error_code: i16,
            _ => name: Option<String>,
            10.. => topic_id: Uuid,
            1.. => is_internal: bool,
            _ => partitions: Vec<ResponsePartition>,
            8.. => topic_authorized_operations: i32 = i32::MIN,
        }
        ResponsePartition {
            _ => error_code: i16,
            _ => partition_index: i32,
            _ => leader_id: i32,
            7.. => leader_epoch: i32 = -1,
            _ => replica_nodes: Vec<i32>,
            _ => isr_nodes: Vec<i32>,
            5.. => offline_replicas: Vec<i32>,
        }
    }

    /// Lists the brokers (KIP-700).
    describe_cluster = 60 DescribeCluster 0..=2, flexible 0 => {
        Request {
            _ => include_cluster_authorized_operations: bool,
            1.. => endpoint_type: i8 = 1,
            2.. => include_fenced_brokers: bool,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            1.. => endpoint_type: i8 = 1,
            _ => cluster_id: String,
            _ => controller_id: i32 = -1,
            _ => brokers: Vec<Broker>,
            _ => cluster_authorized_operations: i32 = i32::MIN,
        }
        Broker {
            _ => broker_id: i32,
            _ => host: String,
            _ => port: i32,
            _ => rack: Option<String>,
            2.. => is_fenced: bool,
        }
    }

    /// Describes partitions page by page (KIP-966).
    describe_topic_partitions = 75 DescribeTopicPartitions 0..=0, flexible 0 => {
        Request {
            _ => topics: Vec<TopicRequest>,
            _ => response_partition_limit: i32 = 2000,
            _ => cursor: Nullable<Cursor>,
        }
        TopicRequest {
            _ => name: String,
        }
        Cursor {
            _ => topic_name: String,
            _ => partition_index: i32,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => topics: Vec<ResponseTopic>,
            _ => next_cursor: Nullable<Cursor>,
        }
        ResponseTopic {
            _ => error_code: i16,
            _ => name: Option<String>,
            _ => topic_id: Uuid,
            _ => is_internal: bool,
            _ => partitions: Vec<ResponsePartition>,
            _ => topic_authorized_operations: i32 = i32::MIN,
        }
        ResponsePartition {
            _ => error_code: i16,
            _ => partition_index: i32,
            _ => leader_id: i32,
            _ => leader_epoch: i32 = -1,
            _ => replica_nodes: Vec<i32>,
            _ => isr_nodes: Vec<i32>,
            _ => eligible_leader_replicas: Option<Vec<i32>>,
            _ => last_known_elr: Option<Vec<i32>>,
            _ => offline_replicas: Vec<i32>,
        }
    }

    /// Reports the disk usage of a broker's logs (KIP-113).
    describe_log_dirs = 35 DescribeLogDirs 1..=4, flexible 2 => {
        Request {
            _ => topics: Option<Vec<DescribableLogDirTopic>>,
        }
        DescribableLogDirTopic {
            _ => topic: String,
            _ => partitions: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            3.. => error_code: i16,
            _ => results: Vec<LogDirsResult>,
        }
        LogDirsResult {
            _ => error_code: i16,
            _ => log_dir: String,
            _ => topics: Vec<Topic>,
            4.. => total_bytes: i64 = -1,
            4.. => usable_bytes: i64 = -1,
        }
        Topic {
            _ => name: String,
            _ => partitions: Vec<Partition>,
        }
        Partition {
            _ => partition_index: i32,
            _ => partition_size: i64,
            _ => offset_lag: i64,
            _ => is_future_key: bool,
        }
    }

    /// Moves replicas between the log directories of a broker (KIP-113).
    alter_replica_log_dirs = 34 AlterReplicaLogDirs 1..=2, flexible 2 => {
        Request {
            _ => dirs: Vec<Dir>,
        }
        Dir {
            _ => path: String,
            _ => topics: Vec<DirTopic>,
        }
        DirTopic {
            _ => name: String,
            _ => partitions: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => results: Vec<TopicResult>,
        }
        TopicResult {
            _ => topic_name: String,
            _ => partitions: Vec<PartitionResult>,
        }
        PartitionResult {
            _ => partition_index: i32,
            _ => error_code: i16,
        }
    }

    /// Elects the preferred leaders of partitions (KIP-460).
    elect_leaders = 43 ElectLeaders 0..=2, flexible 2 => {
        Request {
            1.. => election_type: i8,
            _ => topic_partitions: Option<Vec<TopicPartitions>>,
            _ => timeout_ms: i32 = 60000,
        }
        TopicPartitions {
            _ => topic: String,
            _ => partitions: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            1.. => error_code: i16,
            _ => replica_election_results: Vec<ReplicaElectionResult>,
        }
        ReplicaElectionResult {
            _ => topic: String,
            _ => partition_result: Vec<PartitionResult>,
        }
        PartitionResult {
            _ => partition_id: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }

    /// Moves the replicas of partitions to other brokers (KIP-455).
    alter_partition_reassignments = 45 AlterPartitionReassignments 0..=0, flexible 0 => {
        Request {
            _ => timeout_ms: i32 = 60000,
            _ => topics: Vec<ReassignableTopic>,
        }
        ReassignableTopic {
            _ => name: String,
            _ => partitions: Vec<ReassignablePartition>,
        }
        ReassignablePartition {
            _ => partition_index: i32,
            _ => replicas: Option<Vec<i32>>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => responses: Vec<ReassignableTopicResponse>,
        }
        ReassignableTopicResponse {
            _ => name: String,
            _ => partitions: Vec<ReassignablePartitionResponse>,
        }
        ReassignablePartitionResponse {
            _ => partition_index: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }

    /// Removes a broker from the cluster (KIP-500).
    unregister_broker = 64 UnregisterBroker 0..=0, flexible 0 => {
        Request {
            _ => broker_id: i32,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }

    /// Lists partitions whose replicas are being moved (KIP-455).
    list_partition_reassignments = 46 ListPartitionReassignments 0..=0, flexible 0 => {
        Request {
            _ => timeout_ms: i32 = 60000,
            _ => topics: Option<Vec<Topics>>,
        }
        Topics {
            _ => name: String,
            _ => partition_indexes: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => topics: Vec<OngoingTopicReassignment>,
        }
        OngoingTopicReassignment {
            _ => name: String,
            _ => partitions: Vec<OngoingPartitionReassignment>,
        }
        OngoingPartitionReassignment {
            _ => partition_index: i32,
            _ => replicas: Vec<i32>,
            _ => adding_replicas: Vec<i32>,
            _ => removing_replicas: Vec<i32>,
        }
    }

    /// Describes the replicas of the cluster's metadata (KIP-595).
    describe_quorum = 55 DescribeQuorum 0..=2, flexible 0 => {
        Request {
            _ => topics: Vec<TopicData>,
        }
        TopicData {
            _ => topic_name: String,
            _ => partitions: Vec<PartitionData>,
        }
        PartitionData {
            _ => partition_index: i32,
        }
        Response {
            _ => error_code: i16,
            2.. => error_message: Option<String>,
            _ => topics: Vec<ResponseTopicData>,
            2.. => nodes: Vec<Node>,
        }
        ResponseTopicData {
            _ => topic_name: String,
            _ => partitions: Vec<ResponsePartitionData>,
        }
        ResponsePartitionData {
            _ => partition_index: i32,
            _ => error_code: i16,
            2.. => error_message: Option<String>,
            _ => leader_id: i32,
            _ => leader_epoch: i32,
            _ => high_watermark: i64,
            _ => current_voters: Vec<ReplicaState>,
            _ => observers: Vec<ReplicaState>,
        }
        ReplicaState {
            _ => replica_id: i32,
            2.. => replica_directory_id: Uuid,
            _ => log_end_offset: i64,
            1.. => last_fetch_timestamp: i64 = -1,
            1.. => last_caught_up_timestamp: i64 = -1,
        }
        Node {
            2.. => node_id: i32,
            2.. => listeners: Vec<Listener>,
        }
        Listener {
            2.. => name: String,
            2.. => host: String,
            2.. => port: u16,
        }
    }

    /// Lists the ACLs that match a filter.
    describe_acls = 29 DescribeAcls 1..=3, flexible 2 => {
        Request {
            _ => resource_type_filter: i8,
            _ => resource_name_filter: Option<String>,
            _ => pattern_type_filter: i8 = 3,
            _ => principal_filter: Option<String>,
            _ => host_filter: Option<String>,
            _ => operation: i8,
            _ => permission_type: i8,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => resources: Vec<Resource>,
        }
        Resource {
            _ => resource_type: i8,
            _ => resource_name: String,
            _ => pattern_type: i8 = 3,
            _ => acls: Vec<AclDescription>,
        }
        AclDescription {
            _ => principal: String,
            _ => host: String,
            _ => operation: i8,
            _ => permission_type: i8,
        }
    }
}
