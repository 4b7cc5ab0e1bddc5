//! The HTTP listener. It accepts connections up to a limit, detects HTTP/1.1 or HTTP/2 from their
//! first bytes, and closes them gracefully at shutdown.

use super::connection::attributes::ConnectionInfo;
use super::connection::delivery::{DeliveryTracker, TrackedSocket};
use super::connection::line_endings::HeaderScanFindings;
use super::connection::socket::{Socket, SocketLimits};
use super::limits::Limits;
use super::middleware::guard::BareLineFeedMarker;
use super::state::HttpState;
use axum::Router;
use axum::extract::Request;
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, Uri, Version};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use protocol::PLAINTEXT_REJECTION;
use raft::transport::{Endpoint, Secured, Socket as Connection, begins_with_tls};
use server_broker::{Identity, LoginPolicy};
use server_core::client_limits::Caller;
use server_core::memory::ReadMemory;
use server_core::security::tls::is_about_certificate;
use server_core::security::tls::{Chain, until_invalid};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tower::ServiceExt;

/// The delay before retrying after `accept` fails, for example because no file descriptors are
/// left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How long connections stay open after shutdown begins, so that an active client receives a
/// response that announces the close. If the connection closed during a request, the client would
/// not know the request's outcome.
const DRAIN_PERIOD: Duration = Duration::from_millis(250);
/// The timeout of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum delay before closing a connection that exceeds the connection rate quota. It slows
/// the client's retries.
const REJECTION_DELAY_MAX: Duration = Duration::from_secs(1);
/// The number of HTTP/2 streams that a connection may open beyond its request limit. These streams
/// get a 429.
const EXTRA_STREAMS: usize = 32;
/// The factor by which hyper's header limits exceed ours. A request between the two limits gets our
/// error response. A request above hyper's limit gets hyper's response, which has no body.
const HEADER_LIMIT_FACTOR: usize = 4;

/// Serves until the node starts to shut down, then until all requests have completed or the grace
/// period ends.
pub(super) async fn listen(listener: Endpoint, state: HttpState, router: Router) -> io::Result<()> {
    let graceful = GracefulShutdown::new();
    let permits = Arc::new(Semaphore::new(state.limits.connections_max));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = state.stopping.cancelled() => break,
            Some(_ended) = connections.join_next() => continue,
            accepted = accept(&listener, &permits, &state) => accepted,
        };
        let (stream, peer, permit) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let serving =
            serve_connection(stream, peer, state.clone(), router.clone(), graceful.watcher());
        connections.spawn(async move {
            serving.await;
            drop(permit);
        });
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    // The remaining connections are idle or have long-running requests.
    drop(tokio::time::timeout(DRAIN_PERIOD, drained).await);
    let remaining = connections.len();
    if tokio::time::timeout(state.limits.shutdown_grace, graceful.shutdown()).await.is_err() {
        tracing::warn!(of = remaining, open = connections.len(), "closing connections in use");
    }
    connections.shutdown().await;
    Ok(())
}

async fn accept(
    listener: &Endpoint,
    permits: &Arc<Semaphore>,
    state: &HttpState,
) -> io::Result<(Connection, SocketAddr, impl Sized + use<>)> {
    let permit = state.callers.acquire_connection(permits).await;
    let (stream, peer) = listener.accept().await?;
    Ok((stream, peer, permit))
}

async fn serve_connection(
    stream: Connection,
    from: SocketAddr,
    state: HttpState,
    router: Router,
    watcher: Watcher,
) {
    let _gauge = state.metrics.track_connection();
    if let Err(error) = stream.set_nodelay() {
        tracing::debug!(%error, "no TCP_NODELAY");
    }
    let limits = &state.limits;
    let Some(caller) = state.callers.register(from.ip()) else {
        let limit = limits.connections_per_address_max;
        if state.callers.should_log() {
            tracing::warn!(%from, most = limit, "refused a connection: the client address has too many connections");
        }
        return;
    };
    if let Err(throttle) = state.broker.access().count_connection(from.ip()) {
        if state.callers.should_log() {
            tracing::warn!(%from, "refused a connection: the client address exceeded its connection rate quota");
        }
        tokio::time::sleep(throttle.min(REJECTION_DELAY_MAX)).await;
        return;
    }
    if state.broker.access().policy() != LoginPolicy::Required {
        caller.admit();
    }
    let evicted = caller.evicted();
    let handshake = tokio::time::timeout(limits.head_time_max, negotiate_tls(stream, &state));
    let (tracker, stream) = match evicted.run_until_cancelled(Box::pin(handshake)).await {
        Some(Ok(Ok(secured))) => secured,
        // The client sees only a TLS alert, so the operator needs the reason.
        Some(Ok(Err(error))) if is_about_certificate(&error) && state.callers.should_log() => {
            tracing::warn!(%from, "a TLS handshake failed: {error}");
            return;
        }
        Some(Ok(Err(error))) => {
            tracing::debug!(%from, %error, "connection setup failed");
            return;
        }
        Some(Err(_)) | None => return,
    };
    let invalidated = Box::pin(until_invalid(state.tls.as_deref(), stream.chain().to_vec()));
    tokio::select! {
        biased;
        reason = invalidated => tracing::info!(%from, "closed a connection: {reason}"),
        () = evicted.cancelled() => tracing::debug!(%from, "evicted an unauthenticated connection"),
        () = serve_requests(tracker, stream, from, caller, &state, router, watcher) => {}
    }
}

/// Serves the requests of a connection until it closes.
async fn serve_requests(
    tracker: DeliveryTracker,
    stream: Secured<TrackedSocket>,
    peer: SocketAddr,
    caller: Caller,
    state: &HttpState,
    router: Router,
    watcher: Watcher,
) {
    let limits = &state.limits;
    let certificate_identity = stream.certificate().zip(state.tls.as_ref());
    let certificate_identity = certificate_identity
        .and_then(|(certificate, tls)| Identity::of_certificate(tls, certificate));
    let is_tls = stream.is_encrypted();
    let chain = Arc::new(Chain::of(stream.chain()));
    let findings = Arc::new(HeaderScanFindings::default());
    let socket = Socket::new(stream, SocketLimits::from(limits), Arc::clone(&findings));
    let stalled = until_stalled(state, caller.clone(), Arc::clone(&socket.written));
    let connection_info = Arc::new(ConnectionInfo {
        ip: peer.ip().to_canonical(),
        certificate_identity,
        chain,
        is_tls,
        caller,
        tracker: tracker.clone(),
        request_permits: Arc::new(Semaphore::new(limits.requests_per_connection_max)),
    });
    let requests = AtomicU64::new(0);
    let stopping = state.stopping.clone();
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        let number = requests.fetch_add(1, Ordering::Relaxed) + 1;
        if request.version() < Version::HTTP_2 && findings.is_malformed(number) {
            request.extensions_mut().insert(BareLineFeedMarker);
        }
        request.extensions_mut().insert(Arc::clone(&connection_info));
        normalize_path(request.uri_mut());
        tracker.on_request(request.version());
        let tracker = tracker.clone();
        let method = request.method().clone();
        let shutdown = (request.version() < Version::HTTP_2).then(|| stopping.clone());
        let request: Request = request.map(axum::body::Body::new);
        let responding = router.clone().oneshot(request);
        async move {
            let mut response = tracker.track(responding.await?, &method);
            if shutdown.is_some_and(|stopping| stopping.is_cancelled()) {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });
    let builder = connection_builder(limits);
    let socket = Arc::new(tokio::sync::Mutex::new(socket));
    let lent = Pin::new(Arc::clone(&socket).lock_owned().await);
    let connection = builder.serve_connection(TokioIo::new(lent), service).into_owned();
    tokio::select! {
        biased;
        result = watcher.watch(connection) => match result {
            // hyper skips the shutdown, and with it the lingering close, if any request has asked
            // for an upgrade. Java's client does so by default.
            Ok(()) => drop(socket.lock().await.shutdown().await),
            Err(error) => tracing::debug!(%error, "a connection ended early"),
        },
        () = stalled => tracing::debug!("closed a connection whose unread responses delay others"),
    }
}

/// Completes once a client leaves its responses unread while reads wait for their memory. An HTTP/2
/// client can do that without ever blocking a write to the socket.
async fn until_stalled(state: &HttpState, caller: Caller, written: Arc<AtomicUsize>) {
    let memory = &state.broker.replicas().node_memory().reads;
    let progress = state.limits.answer_progress_bytes;
    loop {
        memory.contended().await;
        let unread = caller.response_bytes();
        let before = written.load(Ordering::Relaxed);
        tokio::time::sleep(ReadMemory::STALL_MAX).await;
        if unread.min(caller.response_bytes()) > progress
            && written.load(Ordering::Relaxed) - before < progress
        {
            return;
        }
    }
}

/// Returns a connection builder for HTTP/1.1 and HTTP/2 that enforces `limits`.
fn connection_builder(limits: &Limits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    let header_bytes = limits.header_bytes_max.saturating_mul(HEADER_LIMIT_FACTOR);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_time_max)
        .max_headers(limits.headers_max.saturating_mul(HEADER_LIMIT_FACTOR))
        // This also bounds how much of a response hyper buffers. (`pipeline_flush` would remove
        // that bound, so a stream that the client does not read would grow until memory runs out.)
        .max_buf_size(header_bytes.max(64 * 1024));
    let streams = limits.requests_per_connection_max.saturating_add(EXTRA_STREAMS);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(header_bytes).unwrap_or(u32::MAX))
        .max_concurrent_streams(u32::try_from(streams).unwrap_or(u32::MAX))
        .keep_alive_interval(Duration::from_secs(30))
        // An adaptive window lets each connection buffer up to 16 MiB that no budget counts.
        .adaptive_window(limits.bodies_bytes_max >= Limits::DEFAULT.bodies_bytes_max);
    builder
}

/// Performs the TLS handshake if the node has TLS configured and the client starts one.
async fn negotiate_tls(
    mut stream: Connection,
    state: &HttpState,
) -> io::Result<(DeliveryTracker, Secured<TrackedSocket>)> {
    let is_tls = match &state.tls {
        Some(_) => begins_with_tls(&mut stream).await?,
        None => false,
    };
    match &state.tls {
        Some(tls) if is_tls => {
            let (tracker, stream) = DeliveryTracker::wrap(stream);
            let handshake = tls.accept(tls.http(), stream);
            Ok((tracker, tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??))
        }
        Some(tls) if !tls.allows_plaintext() => {
            let length = PLAINTEXT_REJECTION.len();
            let response = format!(
                "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {length}\r\n\
                 connection: close\r\n\r\n{PLAINTEXT_REJECTION}"
            );
            stream.write_all(response.as_bytes()).await?;
            Err(io::Error::new(io::ErrorKind::PermissionDenied, "the client does not use TLS"))
        }
        Some(_) | None => {
            let (tracker, stream) = DeliveryTracker::wrap(stream);
            Ok((tracker, Secured::Plain(stream)))
        }
    }
}

/// Removes what clients of the REST Proxy and the registry add to a path: a trailing slash, and the
/// default context before a subject. This precedes routing, so ACLs see the plain subject.
fn normalize_path(uri: &mut Uri) {
    let path = uri.path();
    let is_rest_proxy = ["/topics/", "/consumers/", "/brokers/", "/v3/"]
        .iter()
        .any(|prefix| path.starts_with(prefix));
    let normalized = if is_rest_proxy {
        path.strip_suffix('/').map(str::to_owned)
    } else {
        crate::registry::normalize_path(path)
    };
    let Some(normalized) = normalized else { return };
    let path = match uri.query() {
        Some(query) => format!("{normalized}?{query}"),
        None => normalized,
    };
    let mut parts = uri.clone().into_parts();
    if let Ok(path) = path.parse() {
        parts.path_and_query = Some(path);
        if let Ok(stripped) = Uri::from_parts(parts) {
            *uri = stripped;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_the_rest_proxy_and_the_registry_are_normalized() {
        for (uri, expected) in [
            ("/topics/", "/topics"),
            ("/consumers/g/", "/consumers/g"),
            (
                "/consumers/g/instances/i/records/?timeout=1",
                "/consumers/g/instances/i/records?timeout=1",
            ),
            ("/v3/clusters/", "/v3/clusters"),
            ("http://a:1/topics/t/", "http://a:1/topics/t"),
            ("/topics/t//", "/topics/t/"),
            ("/subjects/x/versions/", "/subjects/x/versions"),
            ("/subjects/%3A.%3ax/versions?deleted=true", "/subjects/x/versions?deleted=true"),
            ("/config/:.:", "/config"),
            ("/config/:.team:x", "/config/:.team:x"),
            ("/", "/"),
            ("/docs/", "/docs/"),
            ("/v1/topics/", "/v1/topics/"),
            ("/topics", "/topics"),
        ] {
            let mut uri: Uri = uri.parse().unwrap();
            normalize_path(&mut uri);
            assert_eq!(uri.to_string(), expected);
        }
    }
}
