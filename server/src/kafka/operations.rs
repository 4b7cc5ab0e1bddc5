//! The operations that a client may do, as the clients that ask for them show them: a bit each, by its number in Kafka.

use super::state::Client;
use crate::security::rule::CLUSTER;
use crate::security::{Operation, ResourceKind};

/// What can be done to a topic.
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
/// What can be done to a consumer group.
const ON_GROUP: &[Operation] =
    &[Operation::Read, Operation::Delete, Operation::Describe, Operation::DescribeConfigs];
/// What can be done to the cluster.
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
    /// What it may do to a topic, if it asks for that, else what stands for nothing.
    pub(super) fn on_topic(&self, is_asked: bool, name: &str) -> i32 {
        self.operations(is_asked, ResourceKind::Topic, name, ON_TOPIC)
    }

    /// The same of a consumer group.
    pub(super) fn on_group(&self, is_asked: bool, name: &str) -> i32 {
        self.operations(is_asked, ResourceKind::Group, name, ON_GROUP)
    }

    /// The same of the cluster.
    pub(super) fn on_cluster(&self, is_asked: bool) -> i32 {
        self.operations(is_asked, ResourceKind::Cluster, CLUSTER, ON_CLUSTER)
    }

    fn operations(&self, is_asked: bool, kind: ResourceKind, name: &str, all: &[Operation]) -> i32 {
        if is_asked { self.rights().operations(kind, name, all) } else { i32::MIN }
    }
}
