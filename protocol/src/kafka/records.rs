//! The APIs that produce and fetch records and look up offsets.

use super::message::apis;

apis! {
    /// Appends record batches, one to each partition.
    produce = 0 Produce 3..=13, flexible 9 => {
        Request {
            _ => transactional_id: Option<String>,
            _ => acks: i16,
            _ => timeout_ms: i32,
            _ => topic_data: Vec<TopicProduceData>,
        }
        TopicProduceData {
            3..=12 => name: String,
            13.. => topic_id: Uuid,
            _ => partition_data: Vec<PartitionProduceData>,
        }
        PartitionProduceData {
            _ => index: i32,
            _ => records: Option<Bytes>,
        }
        Response {
            _ => responses: Vec<TopicProduceResponse>,
            _ => throttle_time_ms: i32,
            #[tag 0] 10.. => node_endpoints: Vec<NodeEndpoint>,
        }
        TopicProduceResponse {
            3..=12 => name: String,
            13.. => topic_id: Uuid,
            _ => partition_responses: Vec<PartitionProduceResponse>,
        }
        PartitionProduceResponse {
            _ => index: i32,
            _ => error_code: i16,
            _ => base_offset: i64,
            _ => log_append_time_ms: i64 = -1,
            5.. => log_start_offset: i64 = -1,
            8.. => record_errors: Vec<BatchIndexAndErrorMessage>,
            8.. => error_message: Option<String>,
            #[tag 0] 10.. => current_leader: LeaderIdAndEpoch,
        }
        BatchIndexAndErrorMessage {
            8.. => batch_index: i32,
            8.. => batch_index_error_message: Option<String>,
        }
        LeaderIdAndEpoch {
            10.. => leader_id: i32 = -1,
            10.. => leader_epoch: i32 = -1,
        }
        NodeEndpoint {
            10.. => node_id: i32,
            10.. => host: String,
            10.. => port: i32,
            10.. => rack: Option<String>,
        }
    }

    /// Fetches record batches, optionally waiting for new ones to arrive.
    fetch = 1 Fetch 4..=18, flexible 12 => {
        Request {
            4..=14 => replica_id: i32 = -1,
            _ => max_wait_ms: i32,
            _ => min_bytes: i32,
            _ => max_bytes: i32 = i32::MAX,
            _ => isolation_level: i8,
            7.. => session_id: i32,
            7.. => session_epoch: i32 = -1,
            _ => topics: Vec<Topic>,
            7.. => forgotten_topics_data: Vec<ForgottenTopic>,
            11.. => rack_id: String,
            #[tag 0] 12.. => cluster_id: String,
            #[tag 1] 15.. => replica_state: ReplicaState,
        }
        ReplicaState {
            15.. => replica_id: i32 = -1,
            15.. => replica_epoch: i64 = -1,
        }
        Topic {
            4..=12 => topic: String,
            13.. => topic_id: Uuid,
            _ => partitions: Vec<Partition>,
        }
        Partition {
            _ => partition: i32,
            9.. => current_leader_epoch: i32 = -1,
            _ => fetch_offset: i64,
            12.. => last_fetched_epoch: i32 = -1,
            5.. => log_start_offset: i64 = -1,
            _ => partition_max_bytes: i32,
            #[tag 0] 17.. => replica_directory_id: Uuid,
            #[tag 1] 18.. => high_watermark: i64,
        }
        ForgottenTopic {
            7..=12 => topic: String,
            13.. => topic_id: Uuid,
            7.. => partitions: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            7.. => error_code: i16,
            7.. => session_id: i32,
            _ => responses: Vec<TopicResponse>,
            #[tag 0] 16.. => node_endpoints: Vec<NodeEndpoint>,
        }
        TopicResponse {
            4..=12 => topic: String,
            13.. => topic_id: Uuid,
            _ => partitions: Vec<PartitionData>,
        }
        PartitionData {
            _ => partition_index: i32,
            _ => error_code: i16,
            _ => high_watermark: i64,
            _ => last_stable_offset: i64 = -1,
            5.. => log_start_offset: i64 = -1,
            _ => aborted_transactions: Option<Vec<AbortedTransaction>>,
            11.. => preferred_read_replica: i32 = -1,
            _ => records: Batches,
            #[tag 0] 12.. => diverging_epoch: EpochEndOffset,
            #[tag 1] 12.. => current_leader: LeaderIdAndEpoch,
            #[tag 2] 12.. => snapshot_id: SnapshotId,
        }
        EpochEndOffset {
            12.. => epoch: i32 = -1,
            12.. => end_offset: i64 = -1,
        }
        LeaderIdAndEpoch {
            12.. => leader_id: i32 = -1,
            12.. => leader_epoch: i32 = -1,
        }
        SnapshotId {
            _ => end_offset: i64 = -1,
            _ => epoch: i32 = -1,
        }
        AbortedTransaction {
            _ => producer_id: i64,
            _ => first_offset: i64,
        }
        NodeEndpoint {
            16.. => node_id: i32,
            16.. => host: String,
            16.. => port: i32,
            16.. => rack: Option<String>,
        }
    }

    /// Looks up the earliest or latest offset of partitions, or the offset for a timestamp.
    list_offsets = 2 ListOffsets 1..=10, flexible 6 => {
        Request {
            _ => replica_id: i32,
            2.. => isolation_level: i8,
            _ => topics: Vec<Topic>,
            10.. => timeout_ms: i32,
        }
        Topic {
            _ => name: String,
            _ => partitions: Vec<Partition>,
        }
        Partition {
            _ => partition_index: i32,
            4.. => current_leader_epoch: i32 = -1,
            _ => timestamp: i64,
        }
        Response {
            2.. => throttle_time_ms: i32,
            _ => topics: Vec<TopicResponse>,
        }
        TopicResponse {
            _ => name: String,
            _ => partitions: Vec<PartitionResponse>,
        }
        PartitionResponse {
            _ => partition_index: i32,
            _ => error_code: i16,
            _ => timestamp: i64 = -1,
            _ => offset: i64 = -1,
            4.. => leader_epoch: i32 = -1,
        }
    }

    /// Deletes records by advancing the log start offset of partitions.
    delete_records = 21 DeleteRecords 0..=2, flexible 2 => {
        Request {
            _ => topics: Vec<Topic>,
            _ => timeout_ms: i32,
        }
        Topic {
            _ => name: String,
            _ => partitions: Vec<Partition>,
        }
        Partition {
            _ => partition_index: i32,
            _ => offset: i64,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => topics: Vec<TopicResult>,
        }
        TopicResult {
            _ => name: String,
            _ => partitions: Vec<PartitionResult>,
        }
        PartitionResult {
            _ => partition_index: i32,
            _ => low_watermark: i64,
            _ => error_code: i16,
        }
    }

    /// Allocates the id and epoch of an idempotent producer (KIP-98, KIP-360).
    init_producer_id = 22 InitProducerId 0..=5, flexible 2 => {
        Request {
            _ => transactional_id: Option<String>,
            _ => transaction_timeout_ms: i32,
            3.. => producer_id: i64 = -1,
            3.. => producer_epoch: i16 = -1,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => producer_id: i64 = -1,
            _ => producer_epoch: i16,
        }
    }

    /// Returns the end offset of a leader epoch (KIP-320).
    offset_for_leader_epoch = 23 OffsetForLeaderEpoch 2..=4, flexible 4 => {
        Request {
            3.. => replica_id: i32 = -2,
            _ => topics: Vec<OffsetForLeaderTopic>,
        }
        OffsetForLeaderTopic {
            _ => topic: String,
            _ => partitions: Vec<OffsetForLeaderPartition>,
        }
        OffsetForLeaderPartition {
            _ => partition: i32,
            _ => current_leader_epoch: i32 = -1,
            _ => leader_epoch: i32,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => topics: Vec<OffsetForLeaderTopicResult>,
        }
        OffsetForLeaderTopicResult {
            _ => topic: String,
            _ => partitions: Vec<EpochEndOffset>,
        }
        EpochEndOffset {
            _ => error_code: i16,
            _ => partition: i32,
            _ => leader_epoch: i32 = -1,
            _ => end_offset: i64 = -1,
        }
    }

    /// Lists the idempotent producers for which partitions hold state (KIP-664).
    describe_producers = 61 DescribeProducers 0..=0, flexible 0 => {
        Request {
            _ => topics: Vec<TopicRequest>,
        }
        TopicRequest {
            _ => name: String,
            _ => partition_indexes: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => topics: Vec<TopicResponse>,
        }
        TopicResponse {
            _ => name: String,
            _ => partitions: Vec<PartitionResponse>,
        }
        PartitionResponse {
            _ => partition_index: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => active_producers: Vec<ProducerState>,
        }
        ProducerState {
            _ => producer_id: i64,
            _ => producer_epoch: i32,
            _ => last_sequence: i32 = -1,
            _ => last_timestamp: i64 = -1,
            _ => coordinator_epoch: i32,
            _ => current_txn_start_offset: i64 = -1,
        }
    }
}
