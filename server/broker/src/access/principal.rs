//! An authenticated client with its permissions, and the authorization checks on topics and on the
//! cluster.

use super::{Access, Credential, Identity, Requester};
use protocol::api::TopicView;
use protocol::{TopicName, TopicPartition};
use server_core::error::{Error, ErrorKind};
use server_core::security::{Operation, Permissions, ResourceKind};
use std::net::IpAddr;
use std::sync::Arc;

/// An authenticated client, and the permissions that it had when this value was created.
#[derive(Debug, Clone)]
pub struct Principal {
    pub identity: Identity,
    pub ip: IpAddr,
    permissions: Arc<Permissions>,
}

impl Principal {
    /// Looks up the current permissions of an authenticated client.
    pub fn new(access: &Access, identity: Identity, ip: IpAddr) -> Self {
        Self { permissions: access.identity_permissions(&identity, ip), identity, ip }
    }

    /// Returns the same client with the permissions that it has now.
    pub fn refreshed(&self, access: &Access) -> Self {
        Self::new(access, self.identity.clone(), self.ip)
    }

    /// Returns the identity under which the client's topic changes are made.
    pub fn requester(&self) -> Requester<'_> {
        Requester { user: self.identity.user.as_str(), client_id: "", can_be_refused: true }
    }

    /// Returns the permissions that the client had when this value was created.
    pub fn permissions(&self) -> &Permissions {
        &self.permissions
    }

    /// Returns whether the client may describe a resource.
    pub fn sees(&self, resource: ResourceKind, name: &str) -> bool {
        self.permissions.may(Operation::Describe, resource, name)
    }

    /// Returns whether the client may describe some resource of a kind.
    pub fn sees_any(&self, resource: ResourceKind) -> bool {
        self.permissions.may_some(Operation::Describe, resource)
    }

    /// Returns whether the client may perform an operation on the cluster.
    pub fn may_cluster(&self, operation: Operation) -> bool {
        self.permissions.may_cluster(operation)
    }

    /// Returns the number of resources that a response leaves out, if the client may know it.
    pub fn hidden_count(&self, count: usize) -> Option<u64> {
        u64::try_from(count).ok().filter(|_| self.may_cluster(Operation::Describe))
    }

    /// Removes the settings from the description of a topic, unless the client has
    /// `DescribeConfigs` on it.
    pub fn visible_topic(&self, name: &TopicName, mut view: TopicView) -> TopicView {
        if !self.permissions.may(Operation::DescribeConfigs, ResourceKind::Topic, name.as_str()) {
            view.config.clear();
        }
        view
    }

    /// Checks that the client may perform an operation on the cluster.
    pub fn check_cluster(&self, operation: Operation) -> Result<(), Error> {
        if self.may_cluster(operation) {
            Ok(())
        } else {
            Err(self.denied(operation, "the cluster"))
        }
    }

    /// Checks that the client may create a topic.
    pub fn check_create(&self, topic: &str) -> Result<(), Error> {
        let is_allowed = self.permissions.may_create_topic(topic);
        if is_allowed {
            Ok(())
        } else {
            Err(self.denied(Operation::Create, &format!("topic {topic:?}")))
        }
    }

    /// Checks that the client may perform an operation on a topic.
    pub fn check_topic(&self, operation: Operation, topic: &str) -> Result<(), Error> {
        let is_allowed = self.permissions.may(operation, ResourceKind::Topic, topic);
        if is_allowed { Ok(()) } else { Err(self.denied(operation, &format!("topic {topic:?}"))) }
    }

    /// Checks that the client may perform an operation on at least one topic.
    pub fn check_any_topic(&self, operation: Operation) -> Result<(), Error> {
        let may = self.permissions.may_some(operation, ResourceKind::Topic);
        if may { Ok(()) } else { Err(self.denied(operation, "any topic")) }
    }

    /// Checks that the client may perform an operation on each of these topics.
    pub fn check_topics<'a>(
        &self,
        operation: Operation,
        topics: impl IntoIterator<Item = &'a TopicName>,
    ) -> Result<(), Error> {
        topics.into_iter().try_for_each(|topic| self.check_topic(operation, topic.as_str()))
    }

    /// Checks that the client may perform an operation on the topic of each of these partitions.
    pub fn check_partitions<'a>(
        &self,
        operation: Operation,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<(), Error> {
        self.check_topics(operation, partitions.into_iter().map(|partition| &partition.topic))
    }

    /// Checks that the client may perform an operation on a group.
    pub fn check_group(&self, operation: Operation, group: &str) -> Result<(), Error> {
        let is_allowed = self.permissions.may(operation, ResourceKind::Group, group);
        if is_allowed { Ok(()) } else { Err(self.denied(operation, &format!("group {group:?}"))) }
    }

    /// Checks that the client may perform an operation on a transactional id.
    pub fn check_transactional_id(&self, operation: Operation, id: &str) -> Result<(), Error> {
        if self.permissions.may(operation, ResourceKind::TransactionalId, id) {
            Ok(())
        } else {
            Err(self.denied(operation, &format!("transactional id {id:?}")))
        }
    }

    /// Returns whether the client may perform an operation on at least one transactional id.
    pub fn may_any_transactional_id(&self, operation: Operation) -> bool {
        self.permissions.may_some(operation, ResourceKind::TransactionalId)
    }

    /// Returns the authorization error. Its text does not reveal whether the resource exists.
    pub fn denied(&self, operation: Operation, resource: &str) -> Error {
        let verb = operation.name();
        let hint = if matches!(self.identity.proof, Credential::Signed { .. }) {
            "; users of the identity provider get permissions only from ACLs and --oidc-admin"
        } else {
            ""
        };
        let message =
            format!("user {} is not allowed: {verb} on {resource}{hint}", self.identity.user);
        Error::new(ErrorKind::NotAllowed, message)
    }
}
