//! Authentication of a request: by the certificate of its connection, or by a name and a password (RFC 7617).

use super::connection::attributes::ConnectionInfo;
use super::extract::NamedPathParams;
use super::permissions::RequiredPermission;
use super::state::HttpState;
use crate::broker::{Identity, JoinGroup, LoginPolicy, Polled, Proof, Requester};
use crate::coordinator::{GroupName, MemberId, Subscription};
use crate::error::{Error, ErrorKind};
use crate::security::{Operation, ResourceKind, Rights};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use protocol::api::{GroupView, MemberView, TopicView};
use protocol::{TopicName, TopicPartition};
use std::net::IpAddr;
use std::sync::Arc;

/// The `WWW-Authenticate` challenge for a request without credentials.
pub(super) const CHALLENGE: &str = "Basic realm=\"Ottla\", charset=\"UTF-8\"";
/// The `WWW-Authenticate` challenge for clients that can send a bearer token.
pub(super) const TOKEN_CHALLENGE: &str = "Bearer realm=\"Ottla\"";
/// The prefix of Basic credentials in `Authorization`.
const BASIC: &str = "basic ";
/// The prefix of a bearer token in `Authorization` (RFC 6750).
const BEARER: &str = "bearer ";

/// The authenticated principal of a request and its permissions.
#[derive(Debug, Clone)]
pub(super) struct RequestPrincipal {
    pub(super) identity: Identity,
    pub(super) ip: IpAddr,
    rights: Arc<Rights>,
}

impl RequestPrincipal {
    /// Looks up the current permissions of an authenticated client.
    pub(super) fn new(state: &HttpState, identity: Identity, ip: IpAddr) -> Self {
        Self { rights: state.broker.access().rights_of(&identity, ip), identity, ip }
    }

    /// Returns the same client with the permissions that it has now.
    pub(super) fn refreshed(&self, state: &HttpState) -> Self {
        Self::new(state, self.identity.clone(), self.ip)
    }

    /// Describes a topic. Its settings are included only if the client has `DescribeConfigs` on it.
    pub(super) async fn topic(
        &self,
        state: &HttpState,
        name: &TopicName,
    ) -> Result<TopicView, Error> {
        let mut view = state.broker.cluster().describe(name).await?;
        if !self.rights.may(Operation::DescribeConfigs, ResourceKind::Topic, name.as_str()) {
            view.config.clear();
        }
        Ok(view)
    }

    /// Returns whether the caller may describe a resource.
    pub(super) fn sees(&self, resource: ResourceKind, name: &str) -> bool {
        self.rights.may(Operation::Describe, resource, name)
    }

    /// Checks that the caller may create a topic.
    pub(super) fn check_create(&self, topic: &str) -> Result<(), Error> {
        let may = self.rights.may_create_topic(topic);
        if may { Ok(()) } else { Err(self.refused(Operation::Create, &format!("topic {topic:?}"))) }
    }

    /// Returns the identity under which the caller's topic changes are made.
    pub(super) fn requester(&self) -> Requester<'_> {
        Requester { user: self.identity.user.as_str(), client_id: "", can_be_refused: true }
    }

    /// Checks that the caller may read the topics that a subscription names.
    ///
    /// The coordinator limits a pattern to the topics that the member's user may describe. Below feature level 2 it may run
    /// a release that does not, so a pattern then requires permission to read all topics.
    pub(super) fn check_reads(&self, state: &HttpState, wants: &Subscription) -> Result<(), Error> {
        if let Subscription::Manual(partitions) = wants {
            return self.check_partitions(Operation::Read, partitions);
        }
        if wants.pattern().is_some() && !state.broker.cluster().metadata().has_level(2) {
            self.check_topic(Operation::Read, "*")?;
        }
        self.check_topics(Operation::Read, wants.named().into_iter().flatten())
    }

    /// Records the caller as the user who adds a member.
    pub(super) fn joining(&self, join: JoinGroup) -> JoinGroup {
        join.with_origin(&self.identity, self.ip)
    }

    /// Checks that the caller may perform an operation on each of these topics.
    pub(super) fn check_topics<'a>(
        &self,
        operation: Operation,
        topics: impl IntoIterator<Item = &'a TopicName>,
    ) -> Result<(), Error> {
        topics.into_iter().try_for_each(|topic| self.check_topic(operation, topic.as_str()))
    }

    /// Checks that the caller may perform an operation on the topic of each of these partitions.
    pub(super) fn check_partitions<'a>(
        &self,
        operation: Operation,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<(), Error> {
        self.check_topics(operation, partitions.into_iter().map(|at| &at.topic))
    }

    /// Checks against the current ACLs that the caller may read all topics of a polled member. The check at join time
    /// is not enough: ACLs change, a pattern can match denied topics, and other users may poll for the member.
    pub(super) fn check_polled(&self, state: &HttpState, polled: &Polled) -> Result<(), Error> {
        let read = polled.partitions.iter().map(|partition| &partition.at);
        let mut partitions = read.chain(&polled.assignment.assigned);
        let who = self.refreshed(state);
        partitions.try_for_each(|at| who.check_assigned(at.topic.as_str()))
    }

    /// Checks that the caller may read all topics assigned to a member.
    pub(super) async fn check_member(
        &self,
        state: &HttpState,
        group: &GroupName,
        member: &MemberId,
    ) -> Result<(), Error> {
        if state.broker.access().policy() == LoginPolicy::Open {
            return Ok(());
        }
        let assigned = state.broker.groups().member(group, member).await?.assigned;
        assigned.iter().try_for_each(|at| self.check_assigned(&at.topic))
    }

    /// Checks that the caller may read a topic that a member is assigned. The error does not name a hidden topic.
    fn check_assigned(&self, topic: &str) -> Result<(), Error> {
        self.check_topic(Operation::Read, topic).map_err(|error| {
            if self.sees(ResourceKind::Topic, topic) {
                return error;
            }
            self.refused(Operation::Read, "a topic that is assigned to this member")
        })
    }

    /// Removes the topics that the caller may not describe from the description of a member.
    pub(super) fn visible(&self, mut member: MemberView) -> MemberView {
        member.topics.retain(|topic| self.sees(ResourceKind::Topic, topic));
        for partitions in [&mut member.manual, &mut member.assigned, &mut member.target] {
            partitions.retain(|at| self.sees(ResourceKind::Topic, &at.topic));
        }
        member
    }

    /// Describes a consumer group, without the topics that the caller may not describe.
    pub(super) async fn group(
        &self,
        state: &HttpState,
        name: &GroupName,
    ) -> Result<GroupView, Error> {
        let mut view = state.broker.groups().describe(name).await?;
        let hidden = view.offsets.extract_if(.., |row| !self.sees(ResourceKind::Topic, &row.topic));
        view.lag = view.lag.saturating_sub(hidden.filter_map(|row| row.lag).sum());
        view.members = view.members.into_iter().map(|member| self.visible(member)).collect();
        Ok(view)
    }

    /// Checks that the caller may perform an operation on a group.
    pub(super) fn check_group(&self, operation: Operation, group: &str) -> Result<(), Error> {
        let may = self.rights.may(operation, ResourceKind::Group, group);
        if may { Ok(()) } else { Err(self.refused(operation, &format!("group {group:?}"))) }
    }

    /// Returns whether the caller may perform an operation on the cluster.
    pub(super) fn may_cluster(&self, operation: Operation) -> bool {
        self.rights.may_cluster(operation)
    }

    /// Returns the number of resources that a response leaves out, if the caller may know it.
    pub(super) fn hidden_count(&self, count: usize) -> Option<u64> {
        u64::try_from(count).ok().filter(|_| self.may_cluster(Operation::Describe))
    }

    /// Checks that the caller may perform an operation on a topic.
    pub(super) fn check_topic(&self, operation: Operation, topic: &str) -> Result<(), Error> {
        let may = self.rights.may(operation, ResourceKind::Topic, topic);
        if may { Ok(()) } else { Err(self.refused(operation, &format!("topic {topic:?}"))) }
    }

    /// Checks the permission that a route requires.
    pub(super) fn check(
        &self,
        need: RequiredPermission,
        named: &NamedPathParams,
    ) -> Result<(), Error> {
        let one = |operation, resource, what: &str| {
            let name = named.get(what)?;
            if self.rights.may(operation, resource, name) {
                return Ok(());
            }
            Err(self.refused(operation, &format!("{what} {name:?}")))
        };
        match need {
            RequiredPermission::Nothing | RequiredPermission::Login => Ok(()),
            RequiredPermission::Topic(operation) => one(operation, ResourceKind::Topic, "topic"),
            RequiredPermission::Copy => one(Operation::Alter, ResourceKind::Topic, "topic"),
            RequiredPermission::Group(operation) => one(operation, ResourceKind::Group, "group"),
            RequiredPermission::NewTopic => self.check_create(named.get("topic")?),
            RequiredPermission::Cluster(operation) if self.rights.may_cluster(operation) => Ok(()),
            RequiredPermission::Cluster(operation) => Err(self.refused(operation, "the cluster")),
            RequiredPermission::Producer
                if self.rights.may_some(Operation::Write, ResourceKind::Topic) =>
            {
                Ok(())
            }
            RequiredPermission::Producer => Err(self.refused(Operation::Write, "any topic")),
            RequiredPermission::Copier
                if self.rights.may_some(Operation::Alter, ResourceKind::Topic) =>
            {
                Ok(())
            }
            RequiredPermission::Copier => Err(self.refused(Operation::Alter, "any topic")),
        }
    }

    /// Returns the authorization error. Its text does not reveal whether the resource exists.
    fn refused(&self, operation: Operation, what: &str) -> Error {
        let verb = format!("{operation:?}").to_lowercase();
        let hint = if matches!(self.identity.proof, Proof::Signed { .. }) {
            "; users of the identity provider get permissions only from ACLs and --oidc-admin"
        } else {
            ""
        };
        let message = format!("user {} is not allowed: {verb} on {what}{hint}", self.identity.user);
        Error::new(ErrorKind::NotAllowed, message)
    }
}

impl FromRequestParts<HttpState> for RequestPrincipal {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &HttpState) -> Result<Self, Error> {
        let missing =
            || Error::new(ErrorKind::Internal, "the request did not pass through authentication");
        parts.extensions.get::<Self>().cloned().ok_or_else(missing)
    }
}

/// Authenticates a request. `Authorization` takes precedence over the client certificate, which may identify only a host.
pub(super) async fn identify(
    state: &HttpState,
    headers: &HeaderMap,
    connected: &ConnectionInfo,
) -> Result<Identity, Error> {
    let access = state.broker.access();
    if access.policy() == LoginPolicy::Open {
        return Ok(Identity::of_connection(None));
    }
    let named = match headers.get(header::AUTHORIZATION).map(|value| value.to_str()) {
        Some(Ok(value)) => Some(match (basic(value), after(value, BEARER)) {
            (Some((name, password)), _) => access.log_in(&name, password, connected.ip).await?,
            (None, Some(token)) => access.bearer(token, connected.ip).await?,
            (None, None) => return Err(unreadable()),
        }),
        Some(Err(_not_text)) => return Err(unreadable()),
        None => None,
    };
    match (named, &connected.certified) {
        (Some(identity), _) => Ok(identity),
        (None, Some(certified)) if certified.is_revoked(&access.table()) => {
            let user = &certified.user;
            let message = format!("this certificate was revoked when user {user} was deleted");
            Err(Error::new(ErrorKind::Unauthenticated, message))
        }
        (None, Some(certified)) => Ok(certified.clone()),
        (None, None) if access.policy() == LoginPolicy::Optional => {
            Ok(Identity::of_connection(None))
        }
        (None, None) => {
            let message = "log in with a name and a password, a token or a certificate";
            Err(Error::new(ErrorKind::Unauthenticated, message))
        }
    }
}

fn unreadable() -> Error {
    let message =
        "Authorization: expected Basic with a name and a password, or Bearer with a token";
    Error::new(ErrorKind::Unauthenticated, message)
}

/// Returns the credentials that follow `scheme`, which is matched case-insensitively.
fn after<'a>(value: &'a str, scheme: &str) -> Option<&'a str> {
    let (begin, rest) = value.split_at_checked(scheme.len())?;
    begin.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

/// Parses `Basic BASE64(name:password)` into the name and the password.
fn basic(value: &str) -> Option<(String, String)> {
    let decoded = BASE64.decode(after(value, BASIC)?).ok()?;
    let text = String::from_utf8(decoded).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_colons() {
        let value = format!("Basic {}", BASE64.encode("alice:a:b"));
        assert_eq!(basic(&value), Some(("alice".to_owned(), "a:b".to_owned())));
        assert_eq!(basic(&value.replace("Basic", "BASIC")), basic(&value));
        for wrong in ["", "Basic", "Bearer abc", "Basic !!", "Basic YQ=="] {
            assert_eq!(basic(wrong), None, "{wrong}");
        }
    }
}
