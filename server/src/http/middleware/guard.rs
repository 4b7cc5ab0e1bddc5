//! The middleware around every request: request id, host and origin checks, limits on requests in flight and on their
//! headers, rendering of errors, latency metrics, and recovery from a handler's panic.

use super::admission;
use super::body_drain::BodyReadTracker;
use super::event_source::EventSource;
use super::measure::RequestMeasurement;
use crate::client_limits::timed;
use crate::error::{Error, ErrorKind};
use crate::http::auth;
use crate::http::connection::attributes::ConnectionInfo;
use crate::http::console;
use crate::http::cors::BrowserRequest;
use crate::http::permissions;
use crate::http::response::ErrorRenderContext;
use crate::http::state::HttpState;
use crate::security::UserName;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

/// The semaphore that limits the requests in flight on one connection.
#[derive(Clone)]
pub(in crate::http) struct ConnectionRequestLimit(pub(in crate::http) Arc<Semaphore>);

/// Marks a request whose request line or header lines end in a bare LF.
#[derive(Clone, Copy)]
pub(in crate::http) struct BareLineFeedMarker;

/// Handles a request, and measures it until its response has been written.
pub(in crate::http) async fn guard(
    State(state): State<HttpState>,
    request: Request,
    next: Next,
) -> Response {
    let asked = ErrorRenderContext::of(request.method(), request.version(), request.headers());
    let measured = RequestMeasurement::begin(&state, &request, &asked);
    let answering = guarded(&state, measured.stages().began(), asked, request, next);
    let (response, user) = measured.stages().follow(answering).await;
    measured.end(user, response)
}

/// Returns the response to a request, and the user who sent it if the request was authenticated.
async fn guarded(
    state: &HttpState,
    began: Instant,
    asked: ErrorRenderContext,
    request: Request,
    next: Next,
) -> (Response, Option<UserName>) {
    let mut user = None;
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let page = BrowserRequest::of(&state.access, &request);
    let counted = state.metrics.request();
    let is_bad = request.extensions().get::<BareLineFeedMarker>().is_some();
    let is_of_console = request.headers().contains_key(console::MARK);
    let event_source = EventSource::of(&request);
    let is_tls = request.extensions().get::<ConnectionInfo>().is_some_and(|it| it.is_tls);
    let (request, left) = BodyReadTracker::watch(request);
    let admitted = admit(state, &page, &request);
    let refused = match &admitted {
        Err(error) => Some(error.clone().into_response()),
        Ok(_places) => page
            .preflight(&request)
            .map(|answer| answer.unwrap_or_else(IntoResponse::into_response)),
    };
    let mut response = match refused {
        Some(refused) => {
            // Dropping the request also drops its unread body.
            drop(request);
            refused
        }
        None => match admission::admit(state, request).await {
            Ok((request, permit)) => {
                user = permit.as_ref().map(|permit| permit.user().clone());
                let handler = pin!(answer(&asked, request, next));
                match permit {
                    Some(permit) => {
                        let outcome = timed(pin!(permit.supervise(&method, handler))).await;
                        permit.follow(&method, outcome)
                    }
                    None => handler.await,
                }
            }
            Err(error) => error.into_response(),
        },
    };
    drop(admitted);
    let error = response.extensions().get::<Error>();
    if let Some(not_yet) = error.and_then(|error| state.broker.cluster().not_known_yet(error)) {
        response = not_yet.into_response();
    }
    // The metrics count the failure, whatever status an `EventSource` needs.
    let status = response.status();
    let failed = event_source.as_ref().zip(response.extensions().get::<Error>());
    if let Some(retry) = failed.and_then(|(source, error)| source.retry(error)) {
        response = retry;
    }
    asked.render(&mut response);
    // Without this header a cache may store a response for as long as it sees fit (RFC 9111, section 4.2.2).
    let cache_control = response.headers_mut().entry(header::CACHE_CONTROL);
    cache_control.or_insert(HeaderValue::from_static("no-store"));
    if is_tls {
        state.link_leader_by_tls(response.headers_mut());
    }
    page.mark(response.headers_mut());
    left.tell(&mut response).await;
    if is_bad {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    if response.status() == StatusCode::UNAUTHORIZED {
        // The console has its own login form. A `Basic` challenge would make the browser prompt as well.
        let challenge = if is_of_console { auth::TOKEN_CHALLENGE } else { auth::CHALLENGE };
        let challenge = HeaderValue::from_static(challenge);
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    drop(counted);
    let route = route.as_ref().map_or("other", MatchedPath::as_str);
    state.metrics.answered(route, &method, status.as_u16(), began.elapsed());
    (response, user)
}

async fn answer(asked: &ErrorRenderContext, request: Request, next: Next) -> Response {
    AssertUnwindSafe(next.run(request)).catch_unwind().await.unwrap_or_else(|panic| {
        let why = panic
            .downcast_ref::<&str>()
            .map(|text| (*text).to_owned())
            .or_else(|| panic.downcast_ref::<String>().cloned())
            .unwrap_or_default();
        tracing::error!(%why, id = ?asked.id, "a handler panicked");
        let message =
            "internal error (a bug in Ottla); search the node's log for this request's id";
        Error::new(ErrorKind::Internal, message).into_response()
    })
}

/// Runs the admission checks for a request, and returns the concurrency permits to hold while it is handled.
fn admit(
    state: &HttpState,
    page: &BrowserRequest,
    request: &Request,
) -> Result<impl Sized + use<>, Error> {
    if request.extensions().get::<BareLineFeedMarker>().is_some() {
        let message = "a request header line ends in a bare LF; it must end in CRLF";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    state.access.check(request.version(), request.uri(), request.headers())?;
    page.check(request)?;
    state.console.check(request)?;
    if state.stopping.is_cancelled() {
        return Err(HttpState::closing());
    }
    head_fits(state, request.headers())?;
    let lane = request.extensions().get::<ConnectionRequestLimit>().map(
        |ConnectionRequestLimit(lanes)| {
            Arc::clone(lanes).try_acquire_owned().map_err(|_full| {
                let most = state.limits.requests_per_connection_max;
                let message = format!("{most} requests are already in flight on this connection");
                Error::new(ErrorKind::Busy, message)
            })
        },
    );
    Ok((lane.transpose()?, state.admit(request)?))
}

fn head_fits(state: &HttpState, headers: &HeaderMap) -> Result<(), Error> {
    let refuse = |message: String| Err(Error::new(ErrorKind::HeadersTooLarge, message));
    let most = state.limits.headers_max;
    if headers.len() > most {
        return refuse(format!("{} header fields; the limit is {most}", headers.len()));
    }
    let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    let most = state.limits.header_bytes_max;
    if bytes > most {
        return refuse(format!("{bytes} bytes of header fields; the limit is {most}"));
    }
    Ok(())
}

/// Returns the error for an unknown path.
pub(in crate::http) async fn no_such_route(request: Request) -> Error {
    let message = format!("no route {}; GET /openapi.json lists all of them", request.uri().path());
    Error::new(ErrorKind::NotFound, message)
}

/// Returns the error for a method that the path does not support. `Allow` lists the supported methods.
pub(in crate::http) async fn no_such_method(request: Request) -> Error {
    permissions::not_taken(request.uri(), request.method())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::http::HttpOptions;
    use crate::server::Server;
    use axum::Router;
    use axum::body::Body;
    use axum::middleware::from_fn_with_state;
    use axum::routing::get;
    use tokio_util::sync::CancellationToken;
    use tower::ServiceExt;

    async fn broken() {
        panic!("a bug");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_handler_panic_returns_500() {
        let dir = tempfile::tempdir().unwrap();
        let any = || "127.0.0.1:0".to_owned();
        let data = dir.path().to_owned();
        let config = Config { data, http: any(), peer: any(), ..Config::default() };
        let server = Box::pin(Server::start(config)).await.unwrap();
        let broker = server.broker().clone();
        let stopping = CancellationToken::new();
        let options = HttpOptions::default();
        let state = HttpState::new(broker, options, stopping, bytes::Bytes::new());
        let router: Router = Router::new()
            .route("/livez", get(broken))
            .layer(from_fn_with_state(state.clone(), guard))
            .with_state(state);
        let request = Request::builder().uri("/livez").header("host", "localhost");
        let request = request.body(Body::empty()).unwrap();
        let response = router.oneshot(request).await.unwrap();
        assert_eq!(response.status(), 500);
        let body = axum::body::to_bytes(response.into_body(), 10_000).await.unwrap();
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["error_code"], ErrorKind::Internal.row().code);
        // The panic message goes only to the node's log. The client gets the request id to search for.
        assert_eq!(
            body["message"],
            "internal error (a bug in Ottla); search the node's log for this request's id"
        );
        assert_eq!(body["outcome"], serde_json::Value::Null);
        server.shutdown().await.unwrap();
    }
}
