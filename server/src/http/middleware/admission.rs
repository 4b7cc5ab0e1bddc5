//! Admission of a request: authentication, authorization, quotas and the audit log.
//!
//! On a secured node the authorization lasts only as long as the credential and the ACLs behind it. A request body that is
//! still arriving, a read that is waiting and a response stream all end when either is revoked.

use super::quota_body::charged;
use crate::broker::{AuditOutcome, LoginPolicy, Meter};
use crate::client_limits::Caller;
use crate::coordinator::MemberId;
use crate::error::{Error, ErrorKind};
use crate::http::auth::{RequestPrincipal, identify};
use crate::http::codec::media::goes_on;
use crate::http::connection::attributes::ConnectionInfo;
use crate::http::extract::NamedPathParams;
use crate::http::permissions::{self, RequiredPermission};
use crate::http::state::HttpState;
use crate::metadata::AccessTable;
use crate::security::quota::Measured;
use crate::security::{Operation, UserName};
use crate::stages::{self, Stage};
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{FromRequestParts, MatchedPath, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use hyper::body::{Frame, SizeHint};
use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use storage::planted;
use tokio::time::sleep;

/// The longest that a request waits for its quota. Beyond it, the response is 429 with `Retry-After`.
const THROTTLE_MAX: Duration = Duration::from_secs(1);

/// An admitted request.
pub(in crate::http) struct Permit {
    /// The description of the request for the audit log, if auditing is enabled.
    action: Option<String>,
    /// Counts the bytes of the response.
    meter: Option<Meter>,
    /// Counts the time for which the request keeps a thread busy.
    time: Option<Meter>,
    grant: Arc<Grant>,
}

/// The client of a request and the permission that admitted it.
struct Grant {
    state: HttpState,
    who: RequestPrincipal,
    need: RequiredPermission,
    named: NamedPathParams,
    /// The users and ACLs as they were before the client was authenticated.
    table: Arc<AccessTable>,
    /// Why the request body was cut off, if it was.
    interrupted: OnceLock<Error>,
}

/// Admits a request whose client has the permission that its route requires.
pub(in crate::http) async fn admit(
    state: &HttpState,
    request: Request,
) -> Result<(Request, Option<Permit>), Error> {
    let Some(route) = request.extensions().get::<MatchedPath>().cloned() else {
        return Ok((request, None));
    };
    let (mut parts, body) = request.into_parts();
    let need = permissions::of(&parts.method, route.as_str());
    let need = need.ok_or_else(|| permissions::not_taken(&parts.uri, &parts.method))?;
    let access = state.broker.access();
    if need == RequiredPermission::Nothing
        || (access.has_public_metrics() && route.as_str() == "/metrics")
    {
        return Ok((Request::from_parts(parts, body), None));
    }
    let connected = parts.extensions.get::<ConnectionInfo>().cloned();
    let connected = connected.ok_or_else(|| {
        Error::new(ErrorKind::Internal, "the request has no connection information")
    })?;
    let action = |parts: &Parts| format!("{} {}", parts.method, parts.uri.path());
    // Diagnostic requests are allowed with possibly stale ACLs, so that an operator can inspect a failing cluster.
    let current = access.check_current();
    if !need.is_diagnosis(&parts.method) {
        current.clone()?;
    }
    let denied = |parts: &Parts, user: &UserName, error: Error| {
        access.note((user, connected.ip), "http", action(parts), AuditOutcome::Denied);
        current.clone().err().unwrap_or(error)
    };
    let table = access.table();
    let identity = identify(state, &parts.headers, &connected).await;
    let identity = identity.map_err(|error| denied(&parts, &UserName::anonymous(), error))?;
    if let Some(caller) = parts.extensions.get::<Caller>() {
        caller.admit();
    }
    let named = NamedPathParams::from_request_parts(&mut parts, &()).await?;
    let who = RequestPrincipal::new(state, identity, connected.ip);
    who.check(need, &named).map_err(|error| denied(&parts, &who.identity.user, error))?;
    let measured = need.measured(&parts.method);
    let metered = |measured| access.meter((who.identity.user.as_str(), ""), measured);
    let (time, meter) = (metered(Measured::Busy), measured.and_then(metered));
    let mut wait = Duration::ZERO;
    for meter in time.iter().chain(&meter) {
        wait = wait.max(throttle(meter)?);
    }
    let (mut body, meter) = match (meter, measured) {
        (Some(meter), Some(Measured::Produced)) => (charged(body, meter, false), None),
        (meter, _) => (body, meter),
    };
    if !wait.is_zero() {
        let _held_back = stages::begin(Stage::Quota, None);
        sleep(wait).await;
    }
    parts.extensions.insert(who.clone());
    let interrupted = OnceLock::new();
    let grant = Arc::new(Grant { state: state.clone(), who, need, named, table, interrupted });
    if grant.is_revocable() && !body.is_end_stream() {
        body = Body::new(RevocableBody { body, grant: Arc::clone(&grant) });
    }
    let permit = Permit { action: access.is_audited().then(|| action(&parts)), meter, time, grant };
    Ok((Request::from_parts(parts, body), Some(permit)))
}

/// Returns how long to throttle a user who exceeded a quota, or an error with a retry delay if that exceeds
/// `THROTTLE_MAX`.
fn throttle(meter: &Meter) -> Result<Duration, Error> {
    let owed = meter.owed();
    if owed <= THROTTLE_MAX {
        return Ok(owed);
    }
    let message = format!("the user exceeded the {} quota", meter.limit());
    Err(Error::new(ErrorKind::Busy, message).with_retry_after(owed))
}

impl Permit {
    /// Returns the authenticated user.
    pub(in crate::http) fn user(&self) -> &UserName {
        &self.grant.who.identity.user
    }

    /// Runs the request's handler. A read of records, which may wait for them, fails as soon as its access is revoked.
    pub(in crate::http) async fn supervise(
        &self,
        method: &Method,
        handler: Pin<&mut impl Future<Output = Response>>,
    ) -> Response {
        let grant = &self.grant;
        let reads = grant.need.measured(method) == Some(Measured::Fetched);
        let response = tokio::select! {
            biased;
            error = async { Box::pin(grant.until_revoked()).await }, if reads && grant.is_revocable() => {
                return error.into_response();
            }
            response = handler => response,
        };
        grant.interrupted.get().map_or(response, |error| error.clone().into_response())
    }

    /// Audits the outcome, charges the response to the quotas, and makes a response stream end when its access is revoked.
    pub(in crate::http) fn follow(
        self,
        method: &Method,
        (mut response, busy): (Response, Duration),
    ) -> Response {
        let Self { action, meter, time, grant } = self;
        if let Some(time) = time {
            time.take(usize::try_from(busy.as_micros()).unwrap_or(usize::MAX));
        }
        let outcome = match response.status() {
            StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => Some(AuditOutcome::Denied),
            _ if !grant.need.is_audited(method) => None,
            status if status.is_success() => Some(AuditOutcome::Done),
            _ => Some(AuditOutcome::Failed),
        };
        if let Some((action, outcome)) = action.zip(outcome) {
            let client = (&grant.who.identity.user, grant.who.ip);
            grant.state.broker.access().note(client, "http", action, outcome);
        }
        let is_stream = goes_on(&response);
        if let Some(meter) = meter {
            response = response.map(|body| charged(body, meter, is_stream));
        }
        if !grant.is_revocable() {
            return response;
        }
        // A cache would serve the response without checking credentials, and cannot even see a client certificate.
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if !is_stream || method == Method::HEAD {
            return response;
        }
        let revoked = async move {
            let why = grant.until_revoked().await.message;
            tracing::info!(user = ?grant.who.identity.user.as_str(), "ended a stream: {why}");
        };
        response
            .map(|body| Body::from_stream(body.into_data_stream().take_until(Box::pin(revoked))))
    }
}

impl Grant {
    fn is_revocable(&self) -> bool {
        self.state.broker.access().policy() != LoginPolicy::Open
    }

    /// Checks the credential and the permission again.
    fn check(&self, table: &Arc<AccessTable>) -> Result<(), Error> {
        if planted!(RightOutlives) {
            return Ok(());
        }
        if !self.who.identity.counts(table) {
            let user = &self.who.identity.user;
            let message = format!("the credentials of user {user} have expired or were revoked");
            return Err(Error::new(ErrorKind::Unauthenticated, message));
        }
        if Arc::ptr_eq(table, &self.table) {
            return Ok(());
        }
        self.who.refreshed(&self.state).check(self.need, &self.named)
    }

    /// Checks that the client may still read the topics of the group member that the path names, if it names one.
    async fn check_member(&self) -> Result<(), Error> {
        let member = self.named.get("member").or_else(|_| self.named.get("instance"));
        let (RequiredPermission::Group(Operation::Read), Ok(member)) = (self.need, member) else {
            return Ok(());
        };
        let (group, member) = (self.named.group()?, MemberId::new(member)?);
        self.who.refreshed(&self.state).check_member(&self.state, &group, &member).await
    }

    /// Waits until the credential expires or is revoked, or the ACLs no longer allow the request.
    async fn until_revoked(&self) -> Error {
        let access = self.state.broker.access();
        let mut table = access.table();
        loop {
            if let Err(error) = self.check(&table) {
                return error;
            }
            let expiry = async {
                let left = self.who.identity.ends_in(&table).filter(|_| !planted!(RightOutlives));
                match left {
                    Some(left) => sleep(left).await,
                    None => pending().await,
                }
            };
            // This queries the group's coordinator, so it must not delay the other checks. The handler reports other
            // errors.
            let member_denied = async {
                if !Arc::ptr_eq(&table, &self.table)
                    && let Err(error) = Box::pin(self.check_member()).await
                    && error.kind == ErrorKind::NotAllowed
                {
                    return error;
                }
                pending().await
            };
            table = tokio::select! {
                biased;
                Some(changed) = access.changed(&table) => changed,
                () = expiry => access.table(),
                error = member_denied => return error,
            };
        }
    }
}

/// A request body that fails once its client's access is revoked, so that a slow upload cannot outlast it.
struct RevocableBody {
    body: Body,
    grant: Arc<Grant>,
}

impl HttpBody for RevocableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let grant = &self.grant;
        Poll::Ready(match grant.check(&grant.state.broker.access().table()) {
            Ok(()) => frame,
            Err(error) => {
                Some(Err(axum::Error::new(grant.interrupted.get_or_init(|| error).clone())))
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
