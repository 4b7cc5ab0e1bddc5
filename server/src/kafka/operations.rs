//! The `authorized_operations` fields of responses: a bit mask with one bit per Kafka operation code.

use super::state::Client;
use crate::security::rule::CLUSTER;
use crate::security::{Operation, ResourceKind};

/// The operations that apply to a topic.
const ON_TOPIC: &[Operation] = &[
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
const ON_GROUP: &[Operation] =
    &[Operation::Read, Operation::Delete, Operation::Describe, Operation::DescribeConfigs];
/// The operations that apply to the cluster.
const ON_CLUSTER: &[Operation] = &[
    Operation::Create,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
];

impl Client {
    /// Returns the client's authorized operations on a topic, or `i32::MIN` if they were not requested.
    pub(super) fn on_topic(&self, is_asked: bool, name: &str) -> i32 {
        self.operations(is_asked, ResourceKind::Topic, name, ON_TOPIC)
    }

    /// Returns the client's authorized operations on a consumer group, or `i32::MIN` if they were not requested.
    pub(super) fn on_group(&self, is_asked: bool, name: &str) -> i32 {
        self.operations(is_asked, ResourceKind::Group, name, ON_GROUP)
    }

    /// Returns the client's authorized operations on the cluster, or `i32::MIN` if they were not requested.
    pub(super) fn on_cluster(&self, is_asked: bool) -> i32 {
        self.operations(is_asked, ResourceKind::Cluster, CLUSTER, ON_CLUSTER)
    }

    fn operations(&self, is_asked: bool, kind: ResourceKind, name: &str, all: &[Operation]) -> i32 {
        if is_asked { self.rights().operations(kind, name, all) } else { i32::MIN }
    }
}
