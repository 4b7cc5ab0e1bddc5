//! The middleware around every request: request id, host and origin checks, limits on requests in
//! flight and on their headers, rendering of errors, latency metrics, and recovery from a handler's
//! panic.

use super::admission;
use super::body_drain::BodyReadTracker;
use super::cluster_id::NamedCluster;
use super::contract;
use super::event_source::EventSource;
use super::measure::RequestMeasurement;
use super::preconditions;
use crate::auth;
use crate::connection::attributes::ConnectionInfo;
use crate::console;
use crate::cors::BrowserRequest;
use crate::permissions;
use crate::response::ErrorRenderContext;
use crate::state::HttpState;
use crate::tickets;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use server_core::client_limits::timed;
use server_core::error::{Error, ErrorKind};
use server_core::security::UserName;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

/// Marks a request whose request line or header lines end in a bare LF.
#[derive(Clone, Copy)]
pub(crate) struct BareLineFeedMarker;

/// Handles a request, and measures it until its response has been written.
pub(crate) async fn guard(
    State(state): State<HttpState>,
    request: Request,
    next: Next,
) -> Response {
    let context = ErrorRenderContext::new(request.method(), request.version(), request.headers());
    let measurement = RequestMeasurement::begin(&state, &request, &context);
    let responding = handle_request(&state, measurement.stages().started(), context, request, next);
    let (response, user) = measurement.stages().scope(responding).await;
    measurement.end(user, response)
}

/// Returns the response to a request, and the user who sent it if the request was authenticated.
async fn handle_request(
    state: &HttpState,
    started: Instant,
    context: ErrorRenderContext,
    request: Request,
    next: Next,
) -> (Response, Option<UserName>) {
    let mut user = None;
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let browser = BrowserRequest::classify(&state.host_policy, &request);
    let in_flight = state.metrics.track_request();
    let has_bare_lf = request.extensions().get::<BareLineFeedMarker>().is_some();
    let is_console = request.headers().contains_key(console::CONSOLE_HEADER);
    let has_ticket = tickets::is_presented(&method, request.uri(), request.extensions());
    let event_source = EventSource::from_request(&request);
    let is_tls =
        ConnectionInfo::of(request.extensions()).is_some_and(|connection| connection.is_tls);
    let (mut request, body_tracker) = BodyReadTracker::watch(request);
    let cluster = NamedCluster::take(&mut request, || state.broker.cluster().metadata().cluster());
    let admitted = cluster.check().and_then(|()| admit(state, &browser, &request));
    let early_response = match &admitted {
        Err(error) => Some(error.clone().into_response()),
        Ok(_permits) => browser
            .preflight(&request)
            .map(|result| result.unwrap_or_else(IntoResponse::into_response)),
    };
    let mut response = match early_response {
        Some(early_response) => {
            // Dropping the request also drops its unread body.
            drop(request);
            early_response
        }
        None => match admission::admit(state, request).await {
            Ok((request, permit)) => {
                user = permit.as_ref().map(|permit| permit.user().clone());
                let handler = pin!(run_handler(state, &context, request, next));
                match permit {
                    Some(permit) => {
                        let (response, busy) =
                            timed(pin!(permit.supervise(&method, handler))).await;
                        permit.finish(&method, response, busy)
                    }
                    None => handler.await,
                }
            }
            Err(error) => error.into_response(),
        },
    };
    drop(admitted);
    let error = response.extensions().get::<Error>();
    if let Some(stale) = error.and_then(|it| state.broker.cluster().stale_metadata_error(it)) {
        response = stale.into_response();
    }
    // Keep the original status for the metrics, because the response to an `EventSource` may get
    // another one below.
    let status = response.status();
    let failed = event_source.as_ref().zip(response.extensions().get::<Error>());
    if let Some(retry) = failed.and_then(|(source, error)| source.retry_response(error)) {
        response = retry;
    }
    context.render(&mut response);
    // Without this header a cache may store a response for as long as it sees fit (RFC 9111,
    // section 4.2.2).
    let cache_control = response.headers_mut().entry(header::CACHE_CONTROL);
    cache_control.or_insert(HeaderValue::from_static("no-store"));
    if is_tls {
        state.upgrade_leader_url(response.headers_mut());
    }
    cluster.add_header(response.headers_mut(), user.is_some());
    browser.add_headers(response.headers_mut());
    body_tracker.drain_or_close(&mut response).await;
    if has_bare_lf {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    if response.status() == StatusCode::UNAUTHORIZED {
        // Omit the `Basic` challenge, which would make the browser prompt for a password. The
        // console has its own login form, and a page with a ticket renews the ticket.
        let challenge =
            if is_console || has_ticket { auth::TOKEN_CHALLENGE } else { auth::CHALLENGE };
        let challenge = HeaderValue::from_static(challenge);
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    drop(in_flight);
    let route = route.as_ref().map_or("other", MatchedPath::as_str);
    state.metrics.record_response(route, &method, status.as_u16(), started.elapsed());
    (response, user)
}

async fn run_handler(
    state: &HttpState,
    context: &ErrorRenderContext,
    request: Request,
    next: Next,
) -> Response {
    let request = match contract::check(state, request).await {
        Ok(request) => request,
        Err(error) => return error.into_response(),
    };
    let expected_tags = match preconditions::check(&request) {
        Ok(tags) => tags,
        Err(error) => return error.into_response(),
    };
    let handled = AssertUnwindSafe(next.run(request)).catch_unwind().await;
    let handled = handled.map(|response| expected_tags.apply(response));
    handled.unwrap_or_else(|panic| {
        let reason = panic
            .downcast_ref::<&str>()
            .map(|text| (*text).to_owned())
            .or_else(|| panic.downcast_ref::<String>().cloned())
            .unwrap_or_default();
        tracing::error!(why = %reason, id = ?context.id, "a handler panicked");
        let message =
            "internal error (a bug in Ottla); search the node's log for this request's id";
        Error::new(ErrorKind::Internal, message).into_response()
    })
}

/// Runs the admission checks for a request, and returns the concurrency permits to hold while it is
/// handled.
fn admit(
    state: &HttpState,
    browser: &BrowserRequest,
    request: &Request,
) -> Result<impl Sized + use<>, Error> {
    if request.extensions().get::<BareLineFeedMarker>().is_some() {
        let message = "a request header line ends in a bare LF; it must end in CRLF";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    state.host_policy.check(request.version(), request.uri(), request.headers())?;
    browser.check(request)?;
    state.console.check(request)?;
    if state.stopping.is_cancelled() {
        return Err(HttpState::shutting_down_error());
    }
    check_header_limits(state, request.headers())?;
    let permit = ConnectionInfo::of(request.extensions()).map(|connection| {
        Arc::clone(&connection.request_permits).try_acquire_owned().map_err(|_full| {
            let limit = state.limits.requests_per_connection_max;
            let message = format!("{limit} requests are already in flight on this connection");
            Error::new(ErrorKind::Busy, message)
        })
    });
    Ok((permit.transpose()?, state.admit(request)?))
}

fn check_header_limits(state: &HttpState, headers: &HeaderMap) -> Result<(), Error> {
    let too_large = |message: String| Err(Error::new(ErrorKind::HeadersTooLarge, message));
    let limit = state.limits.headers_max;
    if headers.len() > limit {
        return too_large(format!("{} header fields; the limit is {limit}", headers.len()));
    }
    let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    let limit = state.limits.header_bytes_max;
    if bytes > limit {
        return too_large(format!("{bytes} bytes of header fields; the limit is {limit}"));
    }
    Ok(())
}

/// Returns the error for an unknown path.
pub(crate) async fn not_found(request: Request) -> Error {
    let path = request.uri().path();
    let in_queue = path.strip_prefix("/v1/queues/").and_then(|rest| rest.split_once('/'));
    let hint = match in_queue {
        Some((_, "records" | "messages" | "send")) => {
            "a queue reads topics: write with POST /v1/topics/{topic}/records, and read with POST /v1/queues/{queue}/receive"
        }
        Some((_, "purge")) => {
            r#"POST /v1/queues/{queue}/reset with {"to": "latest"} skips all records of a queue"#
        }
        _ => "GET /openapi.json lists all of them",
    };
    Error::new(ErrorKind::NotFound, format!("no route {path}; {hint}"))
}

/// Returns the error for a method that the path does not support. `Allow` lists the supported
/// methods.
pub(crate) async fn method_not_allowed(request: Request) -> Error {
    permissions::unsupported_method(request.uri(), request.method())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HttpOptions;
    use axum::Router;
    use axum::body::Body;
    use axum::middleware::from_fn_with_state;
    use axum::routing::get;
    use server::Server;
    use server_core::config::Config;
    use tokio_util::sync::CancellationToken;
    use tower::ServiceExt;

    async fn panicking_handler() {
        panic!("a bug");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_handler_panic_returns_500() {
        let dir = tempfile::tempdir().unwrap();
        let any_port = || "127.0.0.1:0".to_owned();
        let data = dir.path().to_owned();
        let config = Config { data, http: any_port(), peer: any_port(), ..Config::default() };
        let server = Box::pin(Server::start(config)).await.unwrap();
        let broker = server.broker().clone();
        let stopping = CancellationToken::new();
        let options = HttpOptions::default();
        let state = HttpState::new(broker, options, None, stopping);
        let router: Router = Router::new()
            .route("/livez", get(panicking_handler))
            .layer(from_fn_with_state(state.clone(), guard))
            .with_state(state);
        let request = Request::builder().uri("/livez").header("host", "localhost");
        let request = request.body(Body::empty()).unwrap();
        let response = router.oneshot(request).await.unwrap();
        assert_eq!(response.status(), 500);
        let body = axum::body::to_bytes(response.into_body(), 10_000).await.unwrap();
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["error_code"], ErrorKind::Internal.row().code);
        // The panic message goes only to the node's log. The client gets the request id to search
        // for.
        assert_eq!(
            body["message"],
            "internal error (a bug in Ottla); search the node's log for this request's id"
        );
        assert_eq!(body["outcome"], serde_json::Value::Null);
        server.shutdown().await.unwrap();
    }
}
