//! The consumer group APIs.

use super::message::apis;

apis! {
    /// Finds the broker that coordinates a group.
    find_coordinator = 10 FindCoordinator 0..=6, flexible 3 => {
        Request {
            0..=3 => key: String,
            1.. => key_type: i8,
            4.. => coordinator_keys: Vec<String>,
        }
        Response {
            1.. => throttle_time_ms: i32,
            0..=3 => error_code: i16,
            1..=3 => error_message: Option<String>,
            0..=3 => node_id: i32,
            0..=3 => host: String,
            0..=3 => port: i32,
            4.. => coordinators: Vec<Coordinator>,
        }
        Coordinator {
            4.. => key: String,
            4.. => node_id: i32,
            4.. => host: String,
            4.. => port: i32,
            4.. => error_code: i16,
            4.. => error_message: Option<String>,
        }
    }

    /// Joins a group, or rejoins it during a rebalance.
    join_group = 11 JoinGroup 0..=9, flexible 6 => {
        Request {
            _ => group_id: String,
            _ => session_timeout_ms: i32,
            1.. => rebalance_timeout_ms: i32 = -1,
            _ => member_id: String,
            5.. => group_instance_id: Option<String>,
            _ => protocol_type: String,
            _ => protocols: Vec<RequestProtocol>,
            8.. => reason: Option<String>,
        }
        RequestProtocol {
            _ => name: String,
            _ => metadata: Bytes,
        }
        Response {
            2.. => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => generation_id: i32 = -1,
            7.. => protocol_type: Option<String>,
            _ => protocol_name: Option<String>,
            _ => leader: String,
            9.. => skip_assignment: bool,
            _ => member_id: String,
            _ => members: Vec<ResponseMember>,
        }
        ResponseMember {
            _ => member_id: String,
            5.. => group_instance_id: Option<String>,
            _ => metadata: Bytes,
        }
    }

    /// Submits the assignments of all members (from the group leader), and returns the caller's
    /// assignment.
    sync_group = 14 SyncGroup 0..=5, flexible 4 => {
        Request {
            _ => group_id: String,
            _ => generation_id: i32,
            _ => member_id: String,
            3.. => group_instance_id: Option<String>,
            5.. => protocol_type: Option<String>,
            5.. => protocol_name: Option<String>,
            _ => assignments: Vec<RequestAssignment>,
        }
        RequestAssignment {
            _ => member_id: String,
            _ => assignment: Bytes,
        }
        Response {
            1.. => throttle_time_ms: i32,
            _ => error_code: i16,
            5.. => protocol_type: Option<String>,
            5.. => protocol_name: Option<String>,
            _ => assignment: Bytes,
        }
    }

    /// Keeps a member's session alive, and notifies the member of a rebalance.
    heartbeat = 12 Heartbeat 0..=4, flexible 4 => {
        Request {
            _ => group_id: String,
            _ => generation_id: i32,
            _ => member_id: String,
            3.. => group_instance_id: Option<String>,
        }
        Response {
            1.. => throttle_time_ms: i32,
            _ => error_code: i16,
        }
    }

    /// Removes members from a group.
    leave_group = 13 LeaveGroup 0..=5, flexible 4 => {
        Request {
            _ => group_id: String,
            0..=2 => member_id: String,
            3.. => members: Vec<MemberIdentity>,
        }
        MemberIdentity {
            3.. => member_id: String,
            3.. => group_instance_id: Option<String>,
            5.. => reason: Option<String>,
        }
        Response {
            1.. => throttle_time_ms: i32,
            _ => error_code: i16,
            3.. => members: Vec<MemberResponse>,
        }
        MemberResponse {
            3.. => member_id: String,
            3.. => group_instance_id: Option<String>,
            3.. => error_code: i16,
        }
    }

    /// Commits the offsets of a group.
    offset_commit = 8 OffsetCommit 2..=9, flexible 8 => {
        Request {
            _ => group_id: String,
            _ => generation_id_or_member_epoch: i32 = -1,
            _ => member_id: String,
            7.. => group_instance_id: Option<String>,
            2..=4 => retention_time_ms: i64 = -1,
            _ => topics: Vec<RequestTopic>,
        }
        RequestTopic {
            2..=9 => name: String,
            _ => partitions: Vec<RequestPartition>,
        }
        RequestPartition {
            _ => partition_index: i32,
            _ => committed_offset: i64,
            6.. => committed_leader_epoch: i32 = -1,
            _ => committed_metadata: Option<String>,
        }
        Response {
            3.. => throttle_time_ms: i32,
            _ => topics: Vec<ResponseTopic>,
        }
        ResponseTopic {
            2..=9 => name: String,
            _ => partitions: Vec<ResponsePartition>,
        }
        ResponsePartition {
            _ => partition_index: i32,
            _ => error_code: i16,
        }
    }

    /// Fetches the committed offsets of a group.
    offset_fetch = 9 OffsetFetch 1..=9, flexible 6 => {
        Request {
            1..=7 => group_id: String,
            1..=7 => topics: Option<Vec<RequestTopic>>,
            8.. => groups: Vec<RequestGroup>,
            7.. => require_stable: bool,
        }
        RequestTopic {
            1..=7 => name: String,
            1..=7 => partition_indexes: Vec<i32>,
        }
        RequestGroup {
            8.. => group_id: String,
            9.. => member_id: Option<String>,
            9.. => member_epoch: i32 = -1,
            8.. => topics: Option<Vec<RequestTopics>>,
        }
        RequestTopics {
            8..=9 => name: String,
            8.. => partition_indexes: Vec<i32>,
        }
        Response {
            3.. => throttle_time_ms: i32,
            1..=7 => topics: Vec<ResponseTopic>,
            2..=7 => error_code: i16,
            8.. => groups: Vec<ResponseGroup>,
        }
        ResponseTopic {
            1..=7 => name: String,
            1..=7 => partitions: Vec<ResponsePartition>,
        }
        ResponsePartition {
            1..=7 => partition_index: i32,
            1..=7 => committed_offset: i64,
            5..=7 => committed_leader_epoch: i32 = -1,
            1..=7 => metadata: Option<String>,
            1..=7 => error_code: i16,
        }
        ResponseGroup {
            8.. => group_id: String,
            8.. => topics: Vec<ResponseTopics>,
            8.. => error_code: i16,
        }
        ResponseTopics {
            8..=9 => name: String,
            8.. => partitions: Vec<ResponsePartitions>,
        }
        ResponsePartitions {
            8.. => partition_index: i32,
            8.. => committed_offset: i64,
            8.. => committed_leader_epoch: i32 = -1,
            8.. => metadata: Option<String>,
            8.. => error_code: i16,
        }
    }

    /// Deletes committed offsets of a group (KIP-496).
    offset_delete = 47 OffsetDelete 0..=0, flexible i16::MAX => {
        Request {
            _ => group_id: String,
            _ => topics: Vec<RequestTopic>,
        }
        RequestTopic {
            _ => name: String,
            _ => partitions: Vec<RequestPartition>,
        }
        RequestPartition {
            _ => partition_index: i32,
        }
        Response {
            _ => error_code: i16,
            _ => throttle_time_ms: i32,
            _ => topics: Vec<ResponseTopic>,
        }
        ResponseTopic {
            _ => name: String,
            _ => partitions: Vec<ResponsePartition>,
        }
        ResponsePartition {
            _ => partition_index: i32,
            _ => error_code: i16,
        }
    }

    /// Describes groups and their members.
    describe_groups = 15 DescribeGroups 0..=6, flexible 5 => {
        Request {
            _ => groups: Vec<String>,
            3.. => include_authorized_operations: bool,
        }
        Response {
            1.. => throttle_time_ms: i32,
            _ => groups: Vec<DescribedGroup>,
        }
        DescribedGroup {
            _ => error_code: i16,
            6.. => error_message: Option<String>,
            _ => group_id: String,
            _ => group_state: String,
            _ => protocol_type: String,
            _ => protocol_data: String,
            _ => members: Vec<DescribedGroupMember>,
            3.. => authorized_operations: i32 = i32::MIN,
        }
        DescribedGroupMember {
            _ => member_id: String,
            4.. => group_instance_id: Option<String>,
            _ => client_id: String,
            _ => client_host: String,
            _ => member_metadata: Bytes,
            _ => member_assignment: Bytes,
        }
    }

    /// Lists the groups that a broker coordinates.
    list_groups = 16 ListGroups 0..=5, flexible 3 => {
        Request {
            4.. => states_filter: Vec<String>,
            5.. => types_filter: Vec<String>,
        }
        Response {
            1.. => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => groups: Vec<ListedGroup>,
        }
        ListedGroup {
            _ => group_id: String,
            _ => protocol_type: String,
            4.. => group_state: String,
            5.. => group_type: String,
        }
    }

    /// Deletes groups without members (KIP-229).
    delete_groups = 42 DeleteGroups 0..=2, flexible 2 => {
        Request {
            _ => groups_names: Vec<String>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => results: Vec<DeletableGroupResult>,
        }
        DeletableGroupResult {
            _ => group_id: String,
            _ => error_code: i16,
        }
    }

    /// Joins a group whose assignment is computed by the coordinator, and keeps the membership
    /// alive (KIP-848).
    consumer_group_heartbeat = 68 ConsumerGroupHeartbeat 0..=1, flexible 0 => {
        Request {
            _ => group_id: String,
            _ => member_id: String,
            _ => member_epoch: i32,
            _ => instance_id: Option<String>,
            _ => rack_id: Option<String>,
            _ => rebalance_timeout_ms: i32 = -1,
            _ => subscribed_topic_names: Option<Vec<String>>,
            1.. => subscribed_topic_regex: Option<String>,
            _ => server_assignor: Option<String>,
            _ => topic_partitions: Option<Vec<TopicPartitions>>,
        }
        TopicPartitions {
            _ => topic_id: Uuid,
            _ => partitions: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => member_id: Option<String>,
            _ => member_epoch: i32,
            _ => heartbeat_interval_ms: i32,
            _ => assignment: Nullable<Assignment>,
        }
        Assignment {
            _ => topic_partitions: Vec<TopicPartitions>,
        }
    }

    /// Describes groups that use the KIP-848 consumer protocol.
    consumer_group_describe = 69 ConsumerGroupDescribe 0..=1, flexible 0 => {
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
            _ => instance_id: Option<String>,
            _ => rack_id: Option<String>,
            _ => member_epoch: i32,
            _ => client_id: String,
            _ => client_host: String,
            _ => subscribed_topic_names: Vec<String>,
            _ => subscribed_topic_regex: Option<String>,
            _ => assignment: Assignment,
            _ => target_assignment: Assignment,
            1.. => member_type: i8 = -1,
        }
        Assignment {
            _ => topic_partitions: Vec<TopicPartitions>,
        }
        TopicPartitions {
            _ => topic_id: Uuid,
            _ => topic_name: String,
            _ => partitions: Vec<i32>,
        }
    }
}
