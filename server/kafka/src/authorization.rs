//! Authorization checks. A client without permission gets the same error whether or not the
//! resource exists.

use super::lookup::{self, ResolvedTopic};
use super::state::Client;
use protocol::TopicName;
use protocol::kafka::ErrorCode;
use server_broker::LoginPolicy;
use server_core::coordinator::GroupName;
use server_core::metadata::Image;
use server_core::security::rule::CLUSTER;
use server_core::security::{Operation, Permissions, ResourceKind, UserName};
use server_core::transaction::TransactionalId;
use std::sync::Arc;
use uuid::Uuid;

impl Client {
    /// Returns the client's current permissions.
    pub(super) fn permissions(&self) -> Arc<Permissions> {
        let access = self.broker().access();
        let permissions =
            self.login.with_identity(|identity| access.identity_permissions(identity, self.ip));
        permissions.unwrap_or_else(|| access.permissions(&UserName::anonymous(), self.ip))
    }

    /// Waits until the ACLs differ from those in `image` and no longer let the client read all of
    /// `topics`.
    pub(super) async fn until_unreadable(&self, image: &Image, topics: &[TopicName]) {
        let access = self.broker().access();
        let mut table = Arc::clone(image.access());
        while access.policy() != LoginPolicy::Open
            && let Some(updated) = access.changed(&table).await
        {
            let permissions = self.permissions();
            if !topics
                .iter()
                .all(|it| permissions.may(Operation::Read, ResourceKind::Topic, it.as_str()))
            {
                return;
            }
            table = updated;
        }
        std::future::pending::<()>().await;
    }

    /// Returns whether the client may describe a topic or group, and therefore sees it in listings.
    pub(super) fn may_describe(&self, kind: ResourceKind, name: &str) -> bool {
        self.permissions().may(Operation::Describe, kind, name)
    }

    fn may(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        self.audit_decision(operation, kind, name, self.permissions().may(operation, kind, name))
    }

    /// Checks that the client may perform `operation` on the cluster.
    pub(super) fn check_cluster(&self, operation: Operation) -> Result<(), ErrorCode> {
        let is_allowed = self.may(operation, ResourceKind::Cluster, CLUSTER);
        if is_allowed { Ok(()) } else { Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) }
    }

    /// Returns whether the client may perform `operation` on the topic `name`, which need not
    /// exist.
    pub(super) fn may_topic(&self, name: &str, operation: Operation) -> bool {
        self.may(operation, ResourceKind::Topic, name)
    }

    /// Resolves a topic by name or id and checks that the client may perform `operation` on it.
    pub(super) fn authorize_topic(
        &self,
        image: &Image,
        name: &str,
        id: Uuid,
        operation: Operation,
    ) -> Result<ResolvedTopic, ErrorCode> {
        let denied = Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        let is_by_name = id.is_nil() && !name.is_empty();
        if is_by_name && !self.may_topic(name, operation) {
            return denied;
        }
        let resolved = lookup::topic(image, name, id)?;
        if is_by_name || self.may_topic(resolved.name.as_str(), operation) {
            Ok(resolved)
        } else {
            denied
        }
    }

    /// Checks that the client may perform `operation` on a group, and returns the validated group
    /// name.
    pub(super) fn authorize_group(
        &self,
        name: &str,
        operation: Operation,
    ) -> Result<GroupName, ErrorCode> {
        if !self.may(operation, ResourceKind::Group, name) {
            return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
        }
        GroupName::new(name).map_err(|_invalid| ErrorCode::INVALID_GROUP_ID)
    }

    /// Checks that the client may perform `operation` on a transactional id, and returns the
    /// validated id.
    pub(super) fn authorize_transactional_id(
        &self,
        id: &str,
        operation: Operation,
    ) -> Result<TransactionalId, ErrorCode> {
        if !self.may(operation, ResourceKind::TransactionalId, id) {
            return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
        }
        TransactionalId::new(id).map_err(|_invalid| ErrorCode::INVALID_REQUEST)
    }
}
