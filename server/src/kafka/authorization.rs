//! Authorization checks. A client without permission gets the same error whether or not the resource exists.

use super::lookup::{self, ResolvedTopic};
use super::state::Client;
use crate::broker::LoginPolicy;
use crate::coordinator::GroupName;
use crate::metadata::Image;
use crate::security::rule::CLUSTER;
use crate::security::{Operation, ResourceKind, Rights, UserName};
use protocol::TopicName;
use protocol::kafka::ErrorCode;
use std::sync::Arc;
use uuid::Uuid;

impl Client {
    /// Returns the client's current permissions.
    pub(super) fn rights(&self) -> Arc<Rights> {
        let access = self.broker().access();
        let rights = self.login.with_identity(|identity| access.rights_of(identity, self.ip));
        rights.unwrap_or_else(|| access.rights(&UserName::anonymous(), self.ip))
    }

    /// Waits until the ACLs differ from those in `image` and no longer let the client read all of `topics`.
    pub(super) async fn until_unreadable(&self, image: &Image, topics: &[TopicName]) {
        let access = self.broker().access();
        let mut table = Arc::clone(image.access());
        while access.policy() != LoginPolicy::Open
            && let Some(changed) = access.changed(&table).await
        {
            let rights = self.rights();
            if !topics
                .iter()
                .all(|it| rights.may(Operation::Read, ResourceKind::Topic, it.as_str()))
            {
                return;
            }
            table = changed;
        }
        std::future::pending::<()>().await;
    }

    /// Returns whether the client may describe a topic or group, and therefore sees it in listings.
    pub(super) fn sees(&self, kind: ResourceKind, name: &str) -> bool {
        self.rights().may(Operation::Describe, kind, name)
    }

    fn may(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        self.decided(operation, kind, name, self.rights().may(operation, kind, name))
    }

    /// Checks that the client may perform `operation` on the cluster.
    pub(super) fn check_cluster(&self, operation: Operation) -> Result<(), ErrorCode> {
        let may = self.may(operation, ResourceKind::Cluster, CLUSTER);
        if may { Ok(()) } else { Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) }
    }

    /// Returns whether the client may perform `operation` on the topic `name`, which need not exist.
    pub(super) fn may_topic(&self, name: &str, operation: Operation) -> bool {
        self.may(operation, ResourceKind::Topic, name)
    }

    /// Resolves a topic by name or id and checks that the client may perform `operation` on it.
    pub(super) fn topic(
        &self,
        image: &Image,
        name: &str,
        id: Uuid,
        operation: Operation,
    ) -> Result<ResolvedTopic, ErrorCode> {
        let refused = Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        let is_by_name = id.is_nil() && !name.is_empty();
        if is_by_name && !self.may_topic(name, operation) {
            return refused;
        }
        let named = lookup::topic(image, name, id)?;
        if is_by_name || self.may_topic(named.name.as_str(), operation) {
            Ok(named)
        } else {
            refused
        }
    }

    /// Checks that the client may perform `operation` on a group, and returns the validated group name.
    pub(super) fn group(&self, name: &str, operation: Operation) -> Result<GroupName, ErrorCode> {
        if !self.may(operation, ResourceKind::Group, name) {
            return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
        }
        GroupName::new(name).map_err(|_invalid| ErrorCode::INVALID_GROUP_ID)
    }
}
