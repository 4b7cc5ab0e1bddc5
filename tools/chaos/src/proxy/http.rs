//! Forwards the requests of an HTTP connection. To lose a message, the proxy fails the request,
//! which closes an HTTP/1 connection or resets an HTTP/2 stream.

use super::batches::MESSAGE_BYTES_MAX;
use super::http_messages::{Route, is_line_based};
use crate::history::{End, Endpoint, Outcome};
use crate::losses::Message;
use crate::recorder::{Pending, Recorder};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use reqwest::Body;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;

/// How long the balanced address keeps using a failed node, as a load balancer does until its
/// health check fails.
const DETECTION_TIME: Duration = Duration::from_secs(1);
/// How long an idle connection to a node is reused. It is far below the node's own timeout, so that
/// no request meets a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The headers that apply to a single connection.
const HOP_HEADERS: [&str; 7] =
    ["connection", "expect", "http2-settings", "keep-alive", "te", "transfer-encoding", "upgrade"];

/// The state that all HTTP connections share.
#[derive(Debug)]
pub(super) struct HttpProxy {
    /// The id and the own address of each node.
    nodes: Vec<(u64, String)>,
    turn: AtomicUsize,
    client: reqwest::Client,
    recorder: Arc<Recorder>,
}

impl HttpProxy {
    pub(super) fn new(nodes: Vec<(u64, String)>, recorder: Arc<Recorder>) -> Self {
        client::prepare_tls();
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only([])
            .redirect(reqwest::redirect::Policy::none())
            .retry(reqwest::retry::never())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build()
            .expect("building a client without certificates cannot fail");
        Self { nodes, turn: AtomicUsize::new(0), client, recorder }
    }

    /// Serves one connection of the program.
    pub(super) async fn serve(self: Arc<Self>, program: TcpStream, endpoint: Endpoint) {
        let service =
            hyper::service::service_fn(move |request| Arc::clone(&self).forward(endpoint, request));
        let server = auto::Builder::new(TokioExecutor::new());
        // Ignore the connection's error, because each request has recorded its own failure.
        drop(server.serve_connection(TokioIo::new(program), service).await);
    }

    async fn forward(
        self: Arc<Self>,
        endpoint: Endpoint,
        request: Request<Incoming>,
    ) -> io::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let mut parameters = head.uri.query().unwrap_or_default().split('&');
        let route = if parameters.any(|it| it == "dry_run=true") {
            Route::Other(None)
        } else {
            Route::of(&head.method, &head.uri)
        };
        let mut operation = route.operation();
        let body = if route.is_decoded() || body.is_end_stream() {
            let bytes = collect(Body::wrap(body)).await?;
            route.add_request(&head, &bytes, &mut operation);
            Body::from(bytes)
        } else {
            Body::wrap(body)
        };
        // Hold back the offset commits, because they count only once the node has accepted them.
        let commits = std::mem::take(&mut operation.commits);
        let mut pending = self.recorder.begin(endpoint, operation);
        if let Some(end) = pending.loss(Message::Request) {
            return Err(fail(pending, end));
        }

        let (mut head, body) = match self.send(endpoint, head, body).await {
            Ok(response) => Response::from(response).into_parts(),
            Err(error) => {
                if error.is_connect() {
                    pending.operation().set_outcome(Outcome::NotSent);
                }
                return Err(fail(pending, End::Cut));
            }
        };
        remove_hop_headers(&mut head.headers);
        if head.status.is_success() {
            pending.operation().commits = commits;
            let is_stream =
                is_line_based(&head.headers) && !head.headers.contains_key(header::CONTENT_LENGTH);
            if is_stream || !route.is_decoded() {
                pending.finish(End::Answered);
                let body =
                    if route.is_decoded() { self.observe(endpoint, route, body) } else { body };
                return Ok(Response::from_parts(head, body));
            }
        }
        let Ok(bytes) = collect(body).await else { return Err(fail(pending, End::Cut)) };
        route.add_response(head.status, &head.headers, &bytes, pending.operation());
        pass_on(pending)?;
        Ok(Response::from_parts(head, Body::from(bytes)))
    }

    async fn send(
        &self,
        endpoint: Endpoint,
        head: Parts,
        body: Body,
    ) -> reqwest::Result<reqwest::Response> {
        let Parts { method, uri, mut headers, .. } = head;
        remove_hop_headers(&mut headers);
        headers.remove(header::ACCEPT_ENCODING);
        // The node builds links from `Host`, which an HTTP/2 request has only in its URI.
        if let Some(host) = uri.authority().and_then(|it| HeaderValue::from_str(it.as_str()).ok()) {
            headers.insert(header::HOST, host);
        }
        let path = uri.path().strip_prefix('/').unwrap_or_default();
        let query = uri.query().map_or_default(|query| format!("?{query}"));
        let url = format!("http://{}/{path}{query}", self.node_address(endpoint));
        self.client.request(method, url).headers(headers).body(body).send().await
    }

    fn node_address(&self, endpoint: Endpoint) -> &str {
        let node = if let Endpoint::Http(node) = endpoint {
            self.nodes.iter().find(|(id, _)| *id == node)
        } else {
            let down = self.recorder.node_down_for(DETECTION_TIME);
            let turn = self.turn.fetch_add(1, Ordering::Relaxed) % self.nodes.len();
            self.nodes.iter().chain(&self.nodes).skip(turn).find(|(id, _)| Some(*id) != down)
        };
        &node.expect("every endpoint has a node").1
    }

    /// Passes a stream on in whole lines, and records each part as a read.
    fn observe(self: Arc<Self>, endpoint: Endpoint, route: Route, body: Body) -> Body {
        let mut buffer = BytesMut::new();
        let parts = body.into_data_stream().map(move |chunk| {
            let mut pending = self.recorder.begin(endpoint, route.operation());
            match chunk {
                Ok(chunk) if buffer.len() < MESSAGE_BYTES_MAX => buffer.extend_from_slice(&chunk),
                _ => return Err(fail(pending, End::Cut)),
            }
            let complete =
                buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            let lines = buffer.split_to(complete).freeze();
            route.add_lines(&lines, pending.operation());
            pass_on(pending)?;
            Ok(lines)
        });
        // hyper discards its unsent output when a body fails. Yielding lets it send the earlier
        // parts, which are recorded as delivered.
        Body::wrap_stream(parts.or_else(async |error| {
            tokio::task::yield_now().await;
            Err(error)
        }))
    }
}

/// Records a response as delivered, or fails if it must be dropped.
fn pass_on(mut pending: Pending) -> io::Result<()> {
    if let Some(end) = pending.loss(Message::Response) {
        return Err(fail(pending, end));
    }
    pending.finish(End::Answered);
    Ok(())
}

fn fail(pending: Pending, end: End) -> io::Error {
    pending.finish(end);
    io::ErrorKind::ConnectionAborted.into()
}

async fn collect(body: Body) -> io::Result<Bytes> {
    let collected = Limited::new(body, MESSAGE_BYTES_MAX).collect().await;
    Ok(collected.map_err(io::Error::other)?.to_bytes())
}

fn remove_hop_headers(headers: &mut HeaderMap) {
    for name in HOP_HEADERS {
        headers.remove(name);
    }
}
