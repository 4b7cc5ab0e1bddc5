//! Admission of a request: authentication, authorization, quotas and the audit log.
//!
//! On a secured node the authorization lasts only as long as the credential and the ACLs behind it.
//! A request body that is still arriving, a read that is waiting and a response stream all end when
//! either is revoked.

use super::quota_body::charge_to_quota;
use crate::auth::{RequestPrincipal, authenticate};
use crate::codec::key::without_key;
use crate::codec::media::is_streaming;
use crate::connection::attributes::ConnectionInfo;
use crate::extract::NamedPathParams;
use crate::permissions::{self, RequiredPermission};
use crate::state::HttpState;
use crate::tickets::{self, TicketCertificates};
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{FromRequestParts, MatchedPath, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use hyper::body::{Frame, SizeHint};
use server_broker::{AuditOutcome, LoginPolicy, Meter};
use server_core::coordinator::MemberId;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::AccessTable;
use server_core::security::quota::QuotaKind;
use server_core::security::{Operation, UserName};
use server_core::stages::{self, Stage};
use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use storage::planted;
use tokio::time::sleep;

/// The longest that a request waits for its quota. Beyond it, the response is 429 with
/// `Retry-After`.
const THROTTLE_MAX: Duration = Duration::from_secs(1);

/// An admitted request.
pub(crate) struct Permit {
    /// The description of the request for the audit log, if auditing is enabled.
    action: Option<String>,
    /// Counts the bytes of the response.
    bytes_meter: Option<Meter>,
    /// Counts the time for which the request keeps a thread busy.
    time_meter: Option<Meter>,
    grant: Arc<Grant>,
}

/// The client of a request and the permission that admitted it.
struct Grant {
    state: HttpState,
    principal: RequestPrincipal,
    required: RequiredPermission,
    params: NamedPathParams,
    /// The users and ACLs as they were before the client was authenticated.
    table: Arc<AccessTable>,
    certificates: TicketCertificates,
    /// Why the request body was cut off, if it was.
    interrupted: OnceLock<Error>,
}

/// Admits a request whose client has the permission that its route requires.
pub(crate) async fn admit(
    state: &HttpState,
    request: Request,
) -> Result<(Request, Option<Permit>), Error> {
    let Some(route) = request.extensions().get::<MatchedPath>().cloned() else {
        return Ok((request, None));
    };
    let (mut parts, body) = request.into_parts();
    let required = permissions::for_route(&parts.method, route.as_str());
    let required =
        required.ok_or_else(|| permissions::unsupported_method(&parts.uri, &parts.method))?;
    let access = state.broker.access();
    if required == RequiredPermission::Public
        || (access.has_public_metrics() && route.as_str() == "/metrics")
    {
        return Ok((Request::from_parts(parts, body), None));
    }
    let connection = ConnectionInfo::of(&parts.extensions).cloned();
    let connection = connection.ok_or_else(|| {
        Error::new(ErrorKind::Internal, "the request has no connection information")
    })?;
    let action = |parts: &Parts| format!("{} {}", parts.method, without_key(parts.uri.path()));
    // Diagnostic requests are allowed with possibly stale ACLs, so that an operator can inspect a
    // failing cluster.
    let freshness = access.check_caught_up();
    if !required.is_diagnostic(&parts.method) {
        freshness.clone()?;
    }
    let denied = |parts: &Parts, user: &UserName, error: Error| {
        access.audit((user, connection.ip), "http", action(parts), AuditOutcome::Denied);
        freshness.clone().err().unwrap_or(error)
    };
    let table = access.table();
    // A ticket takes precedence, because a browser adds the credentials that it remembers.
    let login = match tickets::take(&mut parts) {
        Some(ticket) => tickets::redeem(state, &ticket, &parts.uri),
        None => authenticate(state, &parts.headers, &connection)
            .await
            .map(|identity| (identity, TicketCertificates::default())),
    };
    let (identity, certificates) =
        login.map_err(|error| denied(&parts, &UserName::anonymous(), error))?;
    connection.caller.admit();
    let params = NamedPathParams::from_request_parts(&mut parts, &()).await?;
    let principal = RequestPrincipal::new(state, identity, connection.ip);
    principal
        .check(required, &params)
        .map_err(|error| denied(&parts, &principal.identity.user, error))?;
    let measured = required.quota_kind(&parts.method);
    let meter_for = |measured| access.meter((principal.identity.user.as_str(), ""), measured);
    let time_meter = meter_for(QuotaKind::Busy);
    let bytes_meter = measured.and_then(meter_for);
    let mut wait = Duration::ZERO;
    for bytes_meter in time_meter.iter().chain(&bytes_meter) {
        wait = wait.max(throttle(bytes_meter)?);
    }
    let (mut body, bytes_meter) = match (bytes_meter, measured) {
        (Some(bytes_meter), Some(QuotaKind::Produced)) => {
            (charge_to_quota(body, bytes_meter, false), None)
        }
        (bytes_meter, _) => (body, bytes_meter),
    };
    if !wait.is_zero() {
        let _stage = stages::begin(Stage::Quota, None);
        sleep(wait).await;
    }
    parts.extensions.insert(principal.clone());
    let interrupted = OnceLock::new();
    let grant = Arc::new(Grant {
        state: state.clone(),
        principal,
        required,
        params,
        table,
        certificates,
        interrupted,
    });
    if grant.is_revocable() && !body.is_end_stream() {
        body = Body::new(RevocableBody { body, grant: Arc::clone(&grant) });
    }
    let permit = Permit {
        action: access.is_audited().then(|| action(&parts)),
        bytes_meter,
        time_meter,
        grant,
    };
    Ok((Request::from_parts(parts, body), Some(permit)))
}

/// Returns how long to throttle a user who exceeded a quota, or an error with a retry delay if that
/// exceeds `THROTTLE_MAX`.
fn throttle(meter: &Meter) -> Result<Duration, Error> {
    let delay = meter.throttle_time();
    if delay <= THROTTLE_MAX {
        return Ok(delay);
    }
    let message = format!("the user exceeded the {} quota", meter.quota_name());
    Err(Error::new(ErrorKind::Busy, message).with_retry_after(delay))
}

impl Permit {
    /// Returns the authenticated user.
    pub(crate) fn user(&self) -> &UserName {
        &self.grant.principal.identity.user
    }

    /// Runs the request's handler. A read of records, which may wait for them, fails as soon as its
    /// access is revoked.
    pub(crate) async fn supervise(
        &self,
        method: &Method,
        handler: Pin<&mut impl Future<Output = Response>>,
    ) -> Response {
        let grant = &self.grant;
        let is_fetch = grant.required.quota_kind(method) == Some(QuotaKind::Fetched);
        let response = tokio::select! {
            biased;
            error = async { Box::pin(grant.until_revoked()).await }, if is_fetch && grant.is_revocable() => {
                return error.into_response();
            }
            response = handler => response,
        };
        grant.interrupted.get().map_or(response, |error| error.clone().into_response())
    }

    /// Audits the outcome, charges the response to the quotas, and makes a response stream end when
    /// its access is revoked.
    pub(crate) fn finish(
        self,
        method: &Method,
        mut response: Response,
        busy: Duration,
    ) -> Response {
        let Self { action, bytes_meter, time_meter, grant } = self;
        if let Some(time_meter) = time_meter {
            time_meter.charge(usize::try_from(busy.as_micros()).unwrap_or(usize::MAX));
        }
        let outcome = match response.status() {
            StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => Some(AuditOutcome::Denied),
            _ if !grant.required.is_audited(method) => None,
            status if status.is_success() => Some(AuditOutcome::Done),
            _ => Some(AuditOutcome::Failed),
        };
        if let Some((action, outcome)) = action.zip(outcome) {
            let client = (&grant.principal.identity.user, grant.principal.ip);
            grant.state.broker.access().audit(client, "http", action, outcome);
        }
        let is_stream = is_streaming(&response);
        if let Some(bytes_meter) = bytes_meter {
            response = response.map(|body| charge_to_quota(body, bytes_meter, is_stream));
        }
        if !grant.is_revocable() {
            return response;
        }
        // A cache would serve the response without checking credentials, and cannot even see a
        // client certificate.
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if !is_stream || method == Method::HEAD {
            return response;
        }
        let revoked = async move {
            let reason = grant.until_revoked().await.message;
            tracing::info!(user = ?grant.principal.identity.user.as_str(), "ended a stream: {reason}");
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
        if !self.principal.identity.is_valid(table) {
            let user = &self.principal.identity.user;
            let message = format!("the credentials of user {user} have expired or were revoked");
            return Err(Error::new(ErrorKind::Unauthenticated, message));
        }
        if Arc::ptr_eq(table, &self.table) {
            return Ok(());
        }
        let principal = self.principal.refreshed(&self.state);
        principal.check(self.required, &self.params)?;
        if matches!(
            self.required,
            RequiredPermission::Receive
                | RequiredPermission::Settle
                | RequiredPermission::Queue(Operation::Read)
        ) {
            let image = self.state.broker.cluster().metadata();
            // The handler reports an unknown queue.
            if let Ok(queue) = image.queue(self.params.get("queue")?) {
                principal.check_queue_topics(&image, queue)?;
            }
        }
        Ok(())
    }

    /// Checks that the client may still read the topics of the group member that the path names, if
    /// it names one.
    async fn check_member(&self) -> Result<(), Error> {
        let member = self.params.get("member").or_else(|_| self.params.get("instance"));
        let (RequiredPermission::Group(Operation::Read), Ok(member)) = (self.required, member)
        else {
            return Ok(());
        };
        let group = self.params.group()?;
        let member = MemberId::new(member)?;
        self.principal.refreshed(&self.state).check_member(&self.state, &group, &member).await
    }

    /// Waits until the credential expires or is revoked, or the ACLs no longer allow the request.
    async fn until_revoked(&self) -> Error {
        let access = self.state.broker.access();
        let mut table = access.table();
        let mut invalidated = pin!(self.certificates.until_invalid(self.state.tls.as_deref()));
        loop {
            if let Err(error) = self.check(&table) {
                return error;
            }
            let expiry = async {
                if planted!(RightOutlives) {
                    return pending().await;
                }
                match self.principal.identity.expires_in(&table) {
                    Some(remaining) => sleep(remaining).await,
                    None => pending().await,
                }
            };
            // This queries the group's coordinator, so it must not delay the other checks. The
            // handler reports other errors.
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
                error = &mut invalidated => return error,
                Some(changed) = access.changed(&table) => changed,
                () = expiry => access.table(),
                error = member_denied => return error,
            };
        }
    }
}

/// A request body that fails once its client's access is revoked, so that a slow upload cannot
/// outlast it.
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
