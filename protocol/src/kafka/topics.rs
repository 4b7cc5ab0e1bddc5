//! The APIs that manage topics and their settings.

use super::message::apis;

apis! {
    /// Creates topics with their partitions and settings.
    create_topics = 19 CreateTopics 2..=7, flexible 5 => {
        Request {
            _ => topics: Vec<CreatableTopic>,
            _ => timeout_ms: i32 = 60000,
            _ => validate_only: bool,
        }
        CreatableTopic {
            _ => name: String,
            _ => num_partitions: i32,
            _ => replication_factor: i16,
            _ => assignments: Vec<CreatableReplicaAssignment>,
            _ => configs: Vec<CreatableTopicConfig>,
        }
        CreatableReplicaAssignment {
            _ => partition_index: i32,
            _ => broker_ids: Vec<i32>,
        }
        CreatableTopicConfig {
            _ => name: String,
            _ => value: Option<String>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => topics: Vec<CreatableTopicResult>,
        }
        CreatableTopicResult {
            _ => name: String,
            7.. => topic_id: Uuid,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            5.. => num_partitions: i32 = -1,
            5.. => replication_factor: i16 = -1,
            5.. => configs: Option<Vec<CreatableTopicConfigs>>,
            #[tag 0] 5.. => topic_config_error_code: i16,
        }
        CreatableTopicConfigs {
            5.. => name: String,
            5.. => value: Option<String>,
            5.. => read_only: bool,
            5.. => config_source: i8 = -1,
            5.. => is_sensitive: bool,
        }
    }

    /// Deletes topics, by name or by id.
    delete_topics = 20 DeleteTopics 1..=6, flexible 4 => {
        Request {
            6.. => topics: Vec<DeleteTopicState>,
            1..=5 => topic_names: Vec<String>,
            _ => timeout_ms: i32,
        }
        DeleteTopicState {
            6.. => name: Option<String>,
            6.. => topic_id: Uuid,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => responses: Vec<DeletableTopicResult>,
        }
        DeletableTopicResult {
            _ => name: Option<String>,
            6.. => topic_id: Uuid,
            _ => error_code: i16,
            5.. => error_message: Option<String>,
        }
    }

    /// Adds partitions to topics (KIP-195).
    create_partitions = 37 CreatePartitions 0..=3, flexible 2 => {
        Request {
            _ => topics: Vec<Topic>,
            _ => timeout_ms: i32,
            _ => validate_only: bool,
        }
        Topic {
            _ => name: String,
            _ => count: i32,
            _ => assignments: Option<Vec<Assignment>>,
        }
        Assignment {
            _ => broker_ids: Vec<i32>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => results: Vec<TopicResult>,
        }
        TopicResult {
            _ => name: String,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }

    /// Lists settings with their values and defaults (KIP-133).
    describe_configs = 32 DescribeConfigs 1..=4, flexible 4 => {
        Request {
            _ => resources: Vec<Resource>,
            _ => include_synonyms: bool,
            3.. => include_documentation: bool,
        }
        Resource {
            _ => resource_type: i8,
            _ => resource_name: String,
            _ => configuration_keys: Option<Vec<String>>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => results: Vec<ConfigsResult>,
        }
        ConfigsResult {
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => resource_type: i8,
            _ => resource_name: String,
            _ => configs: Vec<ResourceResult>,
        }
        ResourceResult {
            _ => name: String,
            _ => value: Option<String>,
            _ => read_only: bool,
            _ => config_source: i8 = -1,
            _ => is_sensitive: bool,
            _ => synonyms: Vec<Synonym>,
            3.. => config_type: i8,
            3.. => documentation: Option<String>,
        }
        Synonym {
            _ => name: String,
            _ => value: Option<String>,
            _ => source: i8,
        }
    }

    /// Replaces all settings of a topic.
    alter_configs = 33 AlterConfigs 0..=2, flexible 2 => {
        Request {
            _ => resources: Vec<Resource>,
            _ => validate_only: bool,
        }
        Resource {
            _ => resource_type: i8,
            _ => resource_name: String,
            _ => configs: Vec<AlterableConfig>,
        }
        AlterableConfig {
            _ => name: String,
            _ => value: Option<String>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => responses: Vec<ResourceResponse>,
        }
        ResourceResponse {
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => resource_type: i8,
            _ => resource_name: String,
        }
    }

    /// Changes individual settings and leaves the others unchanged (KIP-339).
    incremental_alter_configs = 44 IncrementalAlterConfigs 0..=1, flexible 1 => {
        Request {
            _ => resources: Vec<AlterConfigsResource>,
            _ => validate_only: bool,
        }
        AlterConfigsResource {
            _ => resource_type: i8,
            _ => resource_name: String,
            _ => configs: Vec<AlterableConfig>,
        }
        AlterableConfig {
            _ => name: String,
            _ => config_operation: i8,
            _ => value: Option<String>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => responses: Vec<AlterConfigsResourceResponse>,
        }
        AlterConfigsResourceResponse {
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => resource_type: i8,
            _ => resource_name: String,
        }
    }

    /// Lists the resources that have settings (KIP-1142). Version 0 lists client metrics
    /// subscriptions only.
    list_config_resources = 74 ListConfigResources 0..=1, flexible 0 => {
        Request {
            1.. => resource_types: Vec<i8>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => config_resources: Vec<ConfigResource>,
        }
        ConfigResource {
            _ => resource_name: String,
            1.. => resource_type: i8 = 16,
        }
    }
}
