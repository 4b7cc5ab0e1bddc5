//! The `authorized_operations` fields of responses: a bit mask with one bit per Kafka operation
//! code.

use super::state::Client;
use server_core::security::rule::CLUSTER;
use server_core::security::{Operation, ResourceKind};

/// The operations that apply to a topic.
const TOPIC_OPERATIONS: &[Operation] = &[
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
/// The operations that apply to a consumer group.
const GROUP_OPERATIONS: &[Operation] = &[
    Operation::Read,
    Operation::Delete,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
/// The operations that apply to the cluster.
const CLUSTER_OPERATIONS: &[Operation] = &[
    Operation::Create,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
];

impl Client {
    /// Returns the client's authorized operations on a topic, or `i32::MIN` if they were not
    /// requested.
    pub(super) fn topic_operations(&self, is_requested: bool, name: &str) -> i32 {
        self.operations(is_requested, ResourceKind::Topic, name, TOPIC_OPERATIONS)
    }

    /// Returns the client's authorized operations on a consumer group, or `i32::MIN` if they were
    /// not requested.
    pub(super) fn group_operations(&self, is_requested: bool, name: &str) -> i32 {
        self.operations(is_requested, ResourceKind::Group, name, GROUP_OPERATIONS)
    }

    /// Returns the client's authorized operations on the cluster, or `i32::MIN` if they were not
    /// requested.
    pub(super) fn cluster_operations(&self, is_requested: bool) -> i32 {
        self.operations(is_requested, ResourceKind::Cluster, CLUSTER, CLUSTER_OPERATIONS)
    }

    fn operations(
        &self,
        is_requested: bool,
        kind: ResourceKind,
        name: &str,
        applicable: &[Operation],
    ) -> i32 {
        if is_requested { self.permissions().operations(kind, name, applicable) } else { i32::MIN }
    }
}
