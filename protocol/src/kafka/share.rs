//! The share group APIs (KIP-932), with record limits (KIP-1206) and lock renewal (KIP-1222).

use super::message::apis;

apis! {
    /// Joins or leaves a share group, and keeps the membership alive.
    share_group_heartbeat = 76 ShareGroupHeartbeat 1..=1, flexible 0 => {
        Request {
            _ => group_id: String,
            _ => member_id: String,
            _ => member_epoch: i32,
            _ => rack_id: Option<String>,
            _ => subscribed_topic_names: Option<Vec<String>>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => member_id: Option<String>,
            _ => member_epoch: i32,
            _ => heartbeat_interval_ms: i32,
            _ => assignment: Nullable<crate::kafka::consumer_group_heartbeat::Assignment>,
        }
    }

    /// Describes share groups and their members.
    share_group_describe = 77 ShareGroupDescribe 1..=1, flexible 0 => {
        Request {
            _ => group_ids: Vec<String>,
            _ => include_authorized_operations: bool,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => groups: Vec<DescribedGroup>,
        }
        DescribedGroup {
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => group_id: String,
            _ => group_state: String,
            _ => group_epoch: i32,
            _ => assignment_epoch: i32,
            _ => assignor_name: String,
            _ => members: Vec<Member>,
            _ => authorized_operations: i32 = i32::MIN,
        }
        Member {
            _ => member_id: String,
            _ => rack_id: Option<String>,
            _ => member_epoch: i32,
            _ => client_id: String,
            _ => client_host: String,
            _ => subscribed_topic_names: Vec<String>,
            _ => assignment: crate::kafka::consumer_group_describe::Assignment,
        }
    }

    /// Acknowledges records, and locks and returns further ones.
    share_fetch = 78 ShareFetch 1..=2, flexible 0 => {
        Request {
            _ => group_id: Option<String>,
            _ => member_id: Option<String>,
            _ => share_session_epoch: i32,
            _ => max_wait_ms: i32,
            _ => min_bytes: i32,
            _ => max_bytes: i32 = i32::MAX,
            _ => max_records: i32,
            _ => batch_size: i32,
            2.. => share_acquire_mode: i8,
            2.. => is_renew_ack: bool,
            _ => topics: Vec<Topic>,
            _ => forgotten_topics_data: Vec<ForgottenTopic>,
        }
        Topic {
            _ => topic_id: Uuid,
            _ => partitions: Vec<Partition>,
        }
        Partition {
            _ => partition_index: i32,
            _ => acknowledgement_batches: Vec<AcknowledgementBatch>,
        }
        AcknowledgementBatch {
            _ => first_offset: i64,
            _ => last_offset: i64,
            _ => acknowledge_types: Vec<i8>,
        }
        ForgottenTopic {
            _ => topic_id: Uuid,
            _ => partitions: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => acquisition_lock_timeout_ms: i32,
            _ => responses: Vec<TopicResponse>,
            _ => node_endpoints: Vec<NodeEndpoint>,
        }
        TopicResponse {
            _ => topic_id: Uuid,
            _ => partitions: Vec<PartitionData>,
        }
        PartitionData {
            _ => partition_index: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => acknowledge_error_code: i16,
            _ => acknowledge_error_message: Option<String>,
            _ => current_leader: LeaderIdAndEpoch,
            _ => records: Batches,
            _ => acquired_records: Vec<AcquiredRecords>,
        }
        LeaderIdAndEpoch {
            _ => leader_id: i32 = -1,
            _ => leader_epoch: i32 = -1,
        }
        AcquiredRecords {
            _ => first_offset: i64,
            _ => last_offset: i64,
            _ => delivery_count: i16,
        }
        NodeEndpoint {
            _ => node_id: i32,
            _ => host: String,
            _ => port: i32,
            _ => rack: Option<String>,
        }
    }

    /// Accepts, releases or rejects records, or renews their locks.
    share_acknowledge = 79 ShareAcknowledge 1..=2, flexible 0 => {
        Request {
            _ => group_id: Option<String>,
            _ => member_id: Option<String>,
            _ => share_session_epoch: i32,
            2.. => is_renew_ack: bool,
            _ => topics: Vec<super::share_fetch::Topic>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            2.. => acquisition_lock_timeout_ms: i32,
            _ => responses: Vec<TopicResponse>,
            _ => node_endpoints: Vec<super::share_fetch::NodeEndpoint>,
        }
        TopicResponse {
            _ => topic_id: Uuid,
            _ => partitions: Vec<PartitionData>,
        }
        PartitionData {
            _ => partition_index: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => current_leader: super::share_fetch::LeaderIdAndEpoch,
        }
    }

    /// Returns the start offsets and the lag of share groups.
    describe_share_group_offsets = 90 DescribeShareGroupOffsets 0..=1, flexible 0 => {
        Request {
            _ => groups: Vec<RequestGroup>,
        }
        RequestGroup {
            _ => group_id: String,
            _ => topics: Option<Vec<RequestTopic>>,
        }
        RequestTopic {
            _ => topic_name: String,
            _ => partitions: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => groups: Vec<ResponseGroup>,
        }
        ResponseGroup {
            _ => group_id: String,
            _ => topics: Vec<ResponseTopic>,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
        ResponseTopic {
            _ => topic_name: String,
            _ => topic_id: Uuid,
            _ => partitions: Vec<ResponsePartition>,
        }
        ResponsePartition {
            _ => partition_index: i32,
            _ => start_offset: i64 = -1,
            _ => leader_epoch: i32 = -1,
            1.. => lag: i64 = -1,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }

    /// Sets the start offsets of a share group without members.
    alter_share_group_offsets = 91 AlterShareGroupOffsets 0..=0, flexible 0 => {
        Request {
            _ => group_id: String,
            _ => topics: Vec<RequestTopic>,
        }
        RequestTopic {
            _ => topic_name: String,
            _ => partitions: Vec<RequestPartition>,
        }
        RequestPartition {
            _ => partition_index: i32,
            _ => start_offset: i64,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => responses: Vec<ResponseTopic>,
        }
        ResponseTopic {
            _ => topic_name: String,
            _ => topic_id: Uuid,
            _ => partitions: Vec<ResponsePartition>,
        }
        ResponsePartition {
            _ => partition_index: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }

    /// Removes topics and their progress from a share group without members.
    delete_share_group_offsets = 92 DeleteShareGroupOffsets 0..=0, flexible 0 => {
        Request {
            _ => group_id: String,
            _ => topics: Vec<RequestTopic>,
        }
        RequestTopic {
            _ => topic_name: String,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => responses: Vec<ResponseTopic>,
        }
        ResponseTopic {
            _ => topic_name: String,
            _ => topic_id: Uuid,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }
}
