//! Authentication of a request: by the certificate of its connection, or by a name and a password
//! (RFC 7617).

use super::connection::attributes::ConnectionInfo;
use super::extract::NamedPathParams;
use super::permissions::RequiredPermission;
use super::state::HttpState;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use protocol::TopicName;
use protocol::api::{GroupView, QueueView, TopicView};
use server_broker::PartitionDetails;
use server_broker::{Identity, JoinGroup, LoginPolicy, Polled, Principal};
use server_core::coordinator::{GroupName, MemberId};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Image;
use server_core::metadata::Queue;
use server_core::security::{Operation, ResourceKind};
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

/// The `WWW-Authenticate` challenge for a request without credentials.
pub(super) const CHALLENGE: &str = "Basic realm=\"Ottla\", charset=\"UTF-8\"";
/// The `WWW-Authenticate` challenge for clients that can send a bearer token.
pub(super) const TOKEN_CHALLENGE: &str = "Bearer realm=\"Ottla\"";
/// The prefix of Basic credentials in `Authorization`.
const BASIC_PREFIX: &str = "basic ";
/// The prefix of a bearer token in `Authorization` (RFC 6750).
const BEARER_PREFIX: &str = "bearer ";

/// The authenticated principal of a request. The broker's [`Principal`] makes the authorization
/// decisions.
#[derive(Debug, Clone)]
pub(super) struct RequestPrincipal(Principal);

impl Deref for RequestPrincipal {
    type Target = Principal;
    fn deref(&self) -> &Principal {
        &self.0
    }
}

impl RequestPrincipal {
    /// Looks up the current permissions of an authenticated client.
    pub(super) fn new(state: &HttpState, identity: Identity, ip: IpAddr) -> Self {
        Self(Principal::new(state.broker.access(), identity, ip))
    }

    /// Returns the principal of an admitted request.
    pub(super) fn of(parts: &Parts) -> Result<&Self, Error> {
        let missing =
            || Error::new(ErrorKind::Internal, "the request did not pass through authentication");
        parts.extensions.get().ok_or_else(missing)
    }

    /// Returns the same client with the permissions that it has now.
    pub(super) fn refreshed(&self, state: &HttpState) -> Self {
        Self(self.0.refreshed(state.broker.access()))
    }

    /// Describes a topic. Its settings are included only if the client has `DescribeConfigs` on it.
    pub(super) async fn describe_topic(
        &self,
        state: &HttpState,
        name: &TopicName,
    ) -> Result<TopicView, Error> {
        Ok(self.visible_topic(name, state.broker.census().describe(name).await?))
    }

    /// Describes a consumer group, without the topics that the caller may not describe.
    pub(super) async fn describe_group(
        &self,
        state: &HttpState,
        name: &GroupName,
    ) -> Result<GroupView, Error> {
        Ok(self.visible_group(state.broker.groups().describe(name).await?))
    }

    /// Describes a queue, without the topics and partitions that the caller may not describe.
    pub(super) async fn describe_queue(&self, state: &HttpState, queue: &Queue) -> QueueView {
        self.describe_queue_with_details(state, queue).await.0
    }

    /// Describes a queue as [`Self::describe_queue`] does, and returns the details of those
    /// partitions.
    pub(super) async fn describe_queue_with_details(
        &self,
        state: &HttpState,
        queue: &Queue,
    ) -> (QueueView, Vec<PartitionDetails>) {
        let sees = |topic: &str| self.sees(ResourceKind::Topic, topic);
        state.broker.queues().describe_with_details(queue, &sees).await
    }

    /// Returns whether the caller may describe every topic that a queue reads.
    pub(super) fn sees_topics_of(&self, image: &Image, queue: &Queue) -> bool {
        let mut topics = queue.topics.keys().filter_map(|id| image.topic_of(*id));
        topics.all(|(name, _)| self.sees(ResourceKind::Topic, name.as_str()))
    }

    /// Checks that the caller may make a write conditional, which reveals the state of a key.
    pub(super) fn check_condition(&self, topic: &TopicName) -> Result<(), Error> {
        self.check_topic(Operation::Read, topic.as_str()).map_err(|refusal| {
            let message = format!("{refusal}, which a condition on a key needs");
            Error { message, ..refusal }
        })
    }

    /// Returns a queue if the caller may read all of its topics.
    pub(super) fn readable_queue(
        &self,
        state: &HttpState,
        name: &str,
    ) -> Result<Arc<Queue>, Error> {
        let queue = state.broker.queues().get(name)?;
        self.check_queue_topics(&state.broker.cluster().metadata(), &queue)?;
        Ok(queue)
    }

    /// Records the caller as the user who adds a member.
    pub(super) fn attach_origin(&self, join: JoinGroup) -> JoinGroup {
        join.with_origin(&self.identity, self.ip)
    }

    /// Checks against the current ACLs that the caller may read all topics of a polled member. The
    /// check at join time is not enough: ACLs change, a pattern can match denied topics, and other
    /// users may poll for the member.
    pub(super) fn check_polled(&self, state: &HttpState, polled: &Polled) -> Result<(), Error> {
        let fetched = polled.partitions.iter().map(|partition| &partition.at);
        let partitions = fetched.chain(&polled.assignment.assigned);
        self.refreshed(state).check_assigned(partitions.map(|partition| partition.topic.as_str()))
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
        self.check_assigned(assigned.iter().map(|partition| partition.topic.as_str()))
    }

    /// Checks the permission that a route requires.
    pub(super) fn check(
        &self,
        required: RequiredPermission,
        params: &NamedPathParams,
    ) -> Result<(), Error> {
        match required {
            RequiredPermission::Public
            | RequiredPermission::Authenticated
            | RequiredPermission::Schemas
            | RequiredPermission::Ticket
            | RequiredPermission::AtomicWrite => Ok(()),
            RequiredPermission::Subject(operation) => {
                self.check_subject(operation, params.get("subject")?)
            }
            RequiredPermission::Topic(operation) => {
                self.check_topic(operation, params.get("topic")?)
            }
            RequiredPermission::Copy => self.check_topic(Operation::Alter, params.get("topic")?),
            RequiredPermission::Group(operation) => {
                self.check_group(operation, params.get("group")?)
            }
            RequiredPermission::Queue(operation) => {
                self.check_group(operation, params.get("queue")?)
            }
            RequiredPermission::Receive | RequiredPermission::Settle => {
                self.check_group(Operation::Read, params.get("queue")?)
            }
            RequiredPermission::TransactionalId(operation) => {
                self.check_transactional_id(operation, params.get("id")?)
            }
            RequiredPermission::CreateTopic => self.check_create(params.get("topic")?),
            RequiredPermission::Cluster(operation) => self.check_cluster(operation),
            RequiredPermission::AnyTopic(operation) => self.check_any_topic(operation),
        }
    }
}

impl FromRequestParts<HttpState> for RequestPrincipal {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &HttpState) -> Result<Self, Error> {
        Self::of(parts).cloned()
    }
}

/// Authenticates a request. `Authorization` takes precedence over the client certificate, which may
/// identify only a host.
pub(super) async fn authenticate(
    state: &HttpState,
    headers: &HeaderMap,
    connection: &ConnectionInfo,
) -> Result<Identity, Error> {
    let access = state.broker.access();
    if access.policy() == LoginPolicy::Open {
        return Ok(Identity::of_connection(None));
    }
    let header_identity = match headers.get(header::AUTHORIZATION).map(|value| value.to_str()) {
        Some(Ok(value)) => Some(match (parse_basic(value), strip_scheme(value, BEARER_PREFIX)) {
            (Some((name, password)), _) => access.log_in(&name, password, connection.ip).await?,
            (None, Some(token)) => access.authenticate_token(token, connection.ip).await?,
            (None, None) => return Err(malformed_authorization()),
        }),
        Some(Err(_not_text)) => return Err(malformed_authorization()),
        None => None,
    };
    match (header_identity, &connection.certificate_identity) {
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

fn malformed_authorization() -> Error {
    let message =
        "Authorization: expected Basic with a name and a password, or Bearer with a token";
    Error::new(ErrorKind::Unauthenticated, message)
}

/// Returns the credentials that follow `scheme`, which is matched case-insensitively.
fn strip_scheme<'a>(value: &'a str, scheme: &str) -> Option<&'a str> {
    let (prefix, rest) = value.split_at_checked(scheme.len())?;
    prefix.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

/// Parses `Basic BASE64(name:password)` into the name and the password.
fn parse_basic(value: &str) -> Option<(String, String)> {
    let decoded = BASE64.decode(strip_scheme(value, BASIC_PREFIX)?).ok()?;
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
        assert_eq!(parse_basic(&value), Some(("alice".to_owned(), "a:b".to_owned())));
        assert_eq!(parse_basic(&value.replace("Basic", "BASIC")), parse_basic(&value));
        for invalid in ["", "Basic", "Bearer abc", "Basic !!", "Basic YQ=="] {
            assert_eq!(parse_basic(invalid), None, "{invalid}");
        }
    }
}
