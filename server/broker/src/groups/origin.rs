//! The user and the address from which a member joined.
//!
//! They are replicated among the member's settings, which every release can store. The coordinator
//! matches the member's pattern against that user's ACLs, and Kafka's tools show the address.

use super::request::JoinGroup;
use crate::access::{Access, Credential, Identity};
use protocol::TopicName;
use server_core::coordinator::{MemberSpec, Visibility};
use server_core::security::{Operation, Permissions, ResourceKind, UserName};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The prefix of the settings that this module keeps.
const PREFIX: &str = "origin.";
const HOST: &str = "origin.host";
const USER: &str = "origin.user";
/// Present if an identity provider authenticated the user, who then inherits nothing from an
/// administrator of that name.
const FROM_PROVIDER: &str = "origin.provider";

impl JoinGroup {
    /// Records the client that adds the member. Its pattern then matches only topics that this
    /// client may describe.
    #[must_use]
    pub fn with_origin(mut self, identity: &Identity, host: IpAddr) -> Self {
        self.settings.insert(HOST.to_owned(), host.to_string());
        // An anonymous client gets this far only where ACLs do not apply to it.
        if !identity.user.is_anonymous() {
            self.settings.insert(USER.to_owned(), identity.user.to_string());
        }
        if matches!(identity.proof, Credential::Signed { .. }) {
            self.settings.insert(FROM_PROVIDER.to_owned(), String::new());
        }
        self
    }
}

/// Returns the address from which a member joined, if it was recorded.
pub fn member_host(member: &MemberSpec) -> Option<IpAddr> {
    member.settings.get(HOST)?.parse().ok()
}

/// Returns whether a setting describes the member's origin, which is not shown among its settings.
pub(super) fn is_origin(setting: &str) -> bool {
    setting.starts_with(PREFIX)
}

/// The cluster's ACLs, applied to the users who added members.
pub(super) struct MemberAcls(pub Arc<Access>);

impl MemberAcls {
    fn permissions(&self, member: &MemberSpec, user: &str) -> Option<Arc<Permissions>> {
        // Each request of the member is authenticated by itself, so the credential's expiry does
        // not matter here.
        let proof = if member.settings.contains_key(FROM_PROVIDER) {
            Credential::Signed { until: i64::MAX }
        } else {
            Credential::Connection
        };
        let identity = Identity { user: UserName::external(user).ok()?, proof };
        Some(self.0.identity_permissions(&identity, member_host(member)?))
    }
}

impl Visibility for MemberAcls {
    fn hidden(&self, member: &MemberSpec, topics: &BTreeSet<TopicName>) -> BTreeSet<TopicName> {
        let Some(user) = member.settings.get(USER) else { return BTreeSet::new() };
        let Some(permissions) = self.permissions(member, user) else { return topics.clone() };
        let is_hidden = |topic: &&TopicName| {
            !permissions.may(Operation::Describe, ResourceKind::Topic, topic.as_str())
        };
        topics.iter().filter(is_hidden).cloned().collect()
    }
}
