//! Authentication of a request: by the certificate of its connection, or by a name and a password (RFC 7617).

use super::charged::charged;
use super::extract::Named;
use super::media::goes_on;
use super::need::{self, Need};
use super::state::HttpState;
use crate::broker::{AuditOutcome, Identity, LoginPolicy, Meter, Polled, Requester};
use crate::callers::Caller;
use crate::coordinator::{GroupName, MemberId, Subscription};
use crate::error::{Error, ErrorKind};
use crate::security::quota::Measured;
use crate::security::{Operation, ResourceKind, Rights, UserName};
use crate::stages::{self, Stage};
use axum::body::Body;
use axum::extract::{FromRequestParts, MatchedPath, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::StreamExt;
use protocol::api::GroupView;
use protocol::{TopicName, TopicPartition};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::timeout;

/// What a request is told that brought nothing.
pub(super) const CHALLENGE: &str = "Basic realm=\"Ottla\", charset=\"UTF-8\"";
/// The same for callers who can bring a token.
pub(super) const TOKEN_CHALLENGE: &str = "Bearer realm=\"Ottla\"";
/// How such credentials begin.
const BASIC: &str = "basic ";
/// The same of tokens (RFC 6750).
const BEARER: &str = "bearer ";

/// Where a request comes from, and the user whose certificate its connection has shown.
#[derive(Debug, Clone)]
pub(super) struct Connected {
    pub(super) ip: IpAddr,
    pub(super) certified: Option<UserName>,
}

/// Who makes a request, and what he may do.
#[derive(Debug, Clone)]
pub(super) struct Who {
    identity: Identity,
    ip: IpAddr,
    rights: Arc<Rights>,
}

impl Who {
    /// Whether he may see something.
    pub(super) fn sees(&self, resource: ResourceKind, name: &str) -> bool {
        self.rights.may(Operation::Describe, resource, name)
    }

    /// Whether he may make a topic.
    pub(super) fn check_create(&self, topic: &str) -> Result<(), Error> {
        let may = self.rights.may_create_topic(topic);
        if may { Ok(()) } else { Err(self.refused(Operation::Create, &format!("topic {topic:?}"))) }
    }

    /// As whom he has topics changed.
    pub(super) fn requester(&self) -> Requester<'_> {
        Requester { user: self.identity.user.as_str(), client_id: "", can_be_refused: true }
    }

    /// Whether he may read what a member of a group wants. Who names topics by a pattern reads those of others too, so he
    /// has to be allowed to read all.
    pub(super) fn check_reads(&self, wants: &Subscription) -> Result<(), Error> {
        match wants {
            Subscription::Topics(topics) => self.check_topics(Operation::Read, topics),
            Subscription::Manual(partitions) => self.check_partitions(Operation::Read, partitions),
            Subscription::Pattern(_) | Subscription::PatternExcept(..) => {
                self.check_topic(Operation::Read, "*")
            }
        }
    }

    /// Refuses a caller who may not do this to each of these topics.
    pub(super) fn check_topics<'a>(
        &self,
        operation: Operation,
        topics: impl IntoIterator<Item = &'a TopicName>,
    ) -> Result<(), Error> {
        topics.into_iter().try_for_each(|topic| self.check_topic(operation, topic.as_str()))
    }

    /// The same for the topics of these partitions.
    pub(super) fn check_partitions<'a>(
        &self,
        operation: Operation,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
    ) -> Result<(), Error> {
        self.check_topics(operation, partitions.into_iter().map(|at| &at.topic))
    }

    /// Refuses a member's page to a caller who may not read all of the member's topics, by the rules as they are now. The check at
    /// the join is not enough: rules change, a pattern meets topics that are denied, and others may poll for the member.
    pub(super) fn check_polled(&self, state: &HttpState, polled: &Polled) -> Result<(), Error> {
        let rights = state.broker.access().rights(&self.identity.user, self.ip);
        let read = polled.partitions.iter().map(|partition| &partition.at);
        let partitions = read.chain(&polled.assignment.assigned);
        Self { rights, ..self.clone() }.check_partitions(Operation::Read, partitions)
    }

    /// Refuses a caller who may not read all topics that a member has.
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
        assigned.iter().try_for_each(|at| self.check_topic(Operation::Read, &at.topic))
    }

    /// Describes a consumer group, without the offsets of topics that the caller may not describe.
    pub(super) async fn group(
        &self,
        state: &HttpState,
        name: &GroupName,
    ) -> Result<GroupView, Error> {
        let mut view = state.broker.groups().describe(name).await?;
        let hidden = view.offsets.extract_if(.., |row| !self.sees(ResourceKind::Topic, &row.topic));
        view.lag = view.lag.saturating_sub(hidden.filter_map(|row| row.lag).sum());
        Ok(view)
    }

    fn check_topic(&self, operation: Operation, topic: &str) -> Result<(), Error> {
        let may = self.rights.may(operation, ResourceKind::Topic, topic);
        if may { Ok(()) } else { Err(self.refused(operation, &format!("topic {topic:?}"))) }
    }

    fn check(&self, need: Need, named: &Named) -> Result<(), Error> {
        let one = |operation, resource, what: &str| {
            let name = named.get(what)?;
            if self.rights.may(operation, resource, name) {
                return Ok(());
            }
            Err(self.refused(operation, &format!("{what} {name:?}")))
        };
        match need {
            Need::Nothing | Need::Login => Ok(()),
            Need::Topic(operation) => one(operation, ResourceKind::Topic, "topic"),
            Need::Copy => one(Operation::Alter, ResourceKind::Topic, "topic"),
            Need::Group(operation) => one(operation, ResourceKind::Group, "group"),
            Need::NewTopic => self.check_create(named.get("topic")?),
            Need::Cluster(operation) if self.rights.may_cluster(operation) => Ok(()),
            Need::Cluster(operation) => Err(self.refused(operation, "the cluster")),
            Need::Producer if self.rights.may_some(Operation::Write, ResourceKind::Topic) => Ok(()),
            Need::Producer => Err(self.refused(Operation::Write, "any topic")),
        }
    }

    /// The same words whether or not there is such a thing.
    fn refused(&self, operation: Operation, what: &str) -> Error {
        let verb = format!("{operation:?}").to_lowercase();
        let message = format!("user {} is not allowed: {verb} on {what}", self.identity.user);
        Error::new(ErrorKind::NotAllowed, message)
    }
}

impl FromRequestParts<HttpState> for Who {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &HttpState) -> Result<Self, Error> {
        let missing = || Error::new(ErrorKind::Internal, "nobody looked who makes this request");
        parts.extensions.get::<Self>().cloned().ok_or_else(missing)
    }
}

/// The longest wait of a caller who has had too much; beyond it he is told when to come again.
const THROTTLE_MAX: Duration = Duration::from_secs(1);

/// When it is looked again whether a login still counts that does not end by itself.
const FAR: Duration = Duration::from_hours(24);

/// What a request was let in for.
pub(super) struct Permit {
    action: Option<String>,
    meter: Option<Meter>,
    /// Measures for how long he keeps a thread busy.
    time: Option<Meter>,
    identity: Identity,
    ip: IpAddr,
    need: Need,
    named: Named,
}

/// Lets a request in whose maker may do what it needs.
pub(super) async fn admit(
    state: &HttpState,
    request: Request,
) -> Result<(Request, Option<Permit>), Error> {
    let Some(route) = request.extensions().get::<MatchedPath>().cloned() else {
        return Ok((request, None));
    };
    let (mut parts, body) = request.into_parts();
    let need = need::of(&parts.method, route.as_str());
    let need = need.ok_or_else(|| need::not_taken(&parts.uri, &parts.method))?;
    let access = state.broker.access();
    if need == Need::Nothing || (access.has_public_metrics() && route.as_str() == "/metrics") {
        return Ok((Request::from_parts(parts, body), None));
    }
    let connected = parts.extensions.get::<Connected>().cloned();
    let connected = connected.ok_or_else(|| {
        Error::new(ErrorKind::Internal, "nobody knows where this request comes from")
    })?;
    let action = |parts: &Parts| format!("{} {}", parts.method, parts.uri.path());
    // Rules that may be out of date still let an operator see what is wrong with the cluster.
    let current = access.check_current();
    if !need.is_diagnosis(&parts.method) {
        current.clone()?;
    }
    let denied = |parts: &Parts, user: &UserName, error: Error| {
        access.note((user, connected.ip), "http", action(parts), AuditOutcome::Denied);
        current.clone().err().unwrap_or(error)
    };
    let identity = identify(state, &parts.headers, &connected).await;
    let identity = identity.map_err(|error| denied(&parts, &UserName::anonymous(), error))?;
    if let Some(caller) = parts.extensions.get::<Caller>() {
        caller.admit();
    }
    let named = Named::from_request_parts(&mut parts, &()).await?;
    let who =
        Who { rights: access.rights(&identity.user, connected.ip), identity, ip: connected.ip };
    who.check(need, &named).map_err(|error| denied(&parts, &who.identity.user, error))?;
    let measured = need.measured(&parts.method);
    let metered = |measured| access.meter((who.identity.user.as_str(), ""), measured);
    let (time, meter) = (metered(Measured::Busy), measured.and_then(metered));
    let mut wait = Duration::ZERO;
    for meter in time.iter().chain(&meter) {
        wait = wait.max(throttle(meter)?);
    }
    let (body, meter) = match (meter, measured) {
        (Some(meter), Some(Measured::Produced)) => (charged(body, meter, false), None),
        (meter, _) => (body, meter),
    };
    if !wait.is_zero() {
        let _held_back = stages::begin(Stage::Quota, None);
        tokio::time::sleep(wait).await;
    }
    let permit = Permit {
        action: access.is_audited().then(|| action(&parts)),
        meter,
        time,
        identity: who.identity.clone(),
        ip: connected.ip,
        need,
        named,
    };
    parts.extensions.insert(who);
    Ok((Request::from_parts(parts, body), Some(permit)))
}

/// How long a caller waits who has had too much; if that is long, the error says when to come again.
fn throttle(meter: &Meter) -> Result<Duration, Error> {
    let owed = meter.owed();
    if owed <= THROTTLE_MAX {
        return Ok(owed);
    }
    let message = format!("this user has had more than the {} of his quota", meter.limit());
    Err(Error::new(ErrorKind::Busy, message).with_retry_after(owed))
}

async fn identify(
    state: &HttpState,
    headers: &HeaderMap,
    connected: &Connected,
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
    match (named, connected.certified.clone()) {
        (Some(named), Some(certified)) if named.user != certified => {
            let message = format!("the certificate is of {certified}, the login of {}", named.user);
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
        (Some(identity), _) => Ok(identity),
        (None, Some(user)) => Ok(Identity::of_connection(Some(user))),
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
    let message = "Authorization: a name and a password by Basic, or a token by Bearer, are taken";
    Error::new(ErrorKind::Unauthenticated, message)
}

/// What stands behind the name of a scheme, whose letters may be large or small.
fn after<'a>(value: &'a str, scheme: &str) -> Option<&'a str> {
    let (begin, rest) = value.split_at_checked(scheme.len())?;
    begin.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

/// `Basic BASE64(name:password)`.
fn basic(value: &str) -> Option<(String, String)> {
    let decoded = BASE64.decode(after(value, BASIC)?).ok()?;
    let text = String::from_utf8(decoded).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

impl Permit {
    /// Who was let in.
    pub(super) fn user(&self) -> &UserName {
        &self.identity.user
    }

    /// Notes what came of the request, has its answer count, and ends one that goes on for long once its reader may no longer
    /// have it.
    pub(super) fn follow(
        mut self,
        state: &HttpState,
        method: &Method,
        (mut response, busy): (Response, Duration),
    ) -> Response {
        if let Some(time) = &self.time {
            time.take(usize::try_from(busy.as_micros()).unwrap_or(usize::MAX));
        }
        let outcome = match response.status() {
            StatusCode::FORBIDDEN => Some(AuditOutcome::Denied),
            _ if !self.need.is_audited(method) => None,
            status if status.is_success() => Some(AuditOutcome::Done),
            _ => Some(AuditOutcome::Failed),
        };
        if let Some((action, outcome)) = self.action.take().zip(outcome) {
            state.broker.access().note((&self.identity.user, self.ip), "http", action, outcome);
        }
        let is_long = goes_on(&response);
        if let Some(meter) = self.meter.take() {
            response = response.map(|body| charged(body, meter, is_long));
        }
        if !is_long || method == Method::HEAD || state.broker.access().policy() == LoginPolicy::Open
        {
            return response;
        }
        let state = state.clone();
        let revoked = async move {
            let access = state.broker.access();
            let (mut table, identity) = (access.table(), self.identity);
            loop {
                let left = identity.ends_in(&table).unwrap_or(FAR);
                match timeout(left, access.changed(&table)).await {
                    Ok(Some(changed)) => table = changed,
                    Ok(None) => std::future::pending::<()>().await,
                    Err(_elapsed) => {}
                }
                let rights = access.rights(&identity.user, self.ip);
                let who = Who { identity: identity.clone(), ip: self.ip, rights };
                if planted!(RightOutlives) {
                    continue;
                }
                if !identity.counts(&table) || who.check(self.need, &self.named).is_err() {
                    let user = identity.user.as_str();
                    tracing::info!(?user, "a stream ended: not allowed any more");
                    return;
                }
            }
        };
        response
            .map(|body| Body::from_stream(body.into_data_stream().take_until(Box::pin(revoked))))
    }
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
