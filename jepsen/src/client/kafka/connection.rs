//! Persistent Kafka protocol connections, one per node. In a secured cluster they use TLS and SASL
//! `PLAIN`.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ::client::Security;
use futures::FutureExt;
use kafka_client::frame::{decode_response, encode_request};
use protocol::kafka::{Request, sasl_authenticate, sasl_handshake};
use raft::transport::{Network, Secured, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::super::tls::builder_with_ca;
use super::super::{CONNECT_TIMEOUT, Failure};

/// The maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The versions of the two SASL requests.
const SASL_HANDSHAKE_VERSION: i16 = 1;
const SASL_AUTHENTICATE_VERSION: i16 = 2;

/// The origin of a client's connections: a local source address or a simulated network.
type ConnectionOrigin = (Option<IpAddr>, Option<Arc<dyn Network>>);

type Stream = Secured<Socket>;

/// The Kafka protocol connections of one client.
#[derive(Debug)]
pub(in crate::client) struct Connections {
    addresses: Vec<(u8, SocketAddr)>,
    origin: ConnectionOrigin,
    security: Security,
    /// The timeout for a response.
    pub(super) timeout: Duration,
    /// The open connection to each node, with the correlation ID of its last request.
    open: Mutex<BTreeMap<u8, (Stream, i32)>>,
}

/// A connection that its client no longer uses, but that is still open.
pub(super) struct DetachedConnection {
    stream: Box<Stream>,
    last_id: i32,
    timeout: Duration,
}

impl DetachedConnection {
    /// Sends one request, waits for the response and discards it.
    pub(super) async fn send<R: Request>(mut self, version: i16, request: R) {
        let requests = [request];
        let response = exchange(&mut self.stream, self.last_id, version, &requests);
        drop(timeout(self.timeout, response).await);
    }
}

impl Connections {
    pub(in crate::client) fn new(
        addresses: Vec<(u8, SocketAddr)>,
        origin: ConnectionOrigin,
        security: Security,
        timeout: Duration,
    ) -> Self {
        Self { addresses, origin, security, timeout, open: Mutex::default() }
    }

    /// Returns an empty connection pool for the same nodes.
    pub(super) fn new_pool(&self, source: Option<IpAddr>, timeout: Duration) -> Self {
        Self::new(
            self.addresses.clone(),
            (source, self.origin.1.clone()),
            self.security.clone(),
            timeout,
        )
    }

    /// Removes the open connection to `node` from the pool, without closing it.
    pub(super) async fn detach(&self, node: u8) -> Option<DetachedConnection> {
        let (stream, last_id) = self.open.lock().await.remove(&node)?;
        Some(DetachedConnection { stream: Box::new(stream), last_id, timeout: self.timeout })
    }

    /// Returns all nodes, starting with `first`.
    pub(super) fn nodes_from(&self, first: u8) -> impl Iterator<Item = u8> {
        let others = self.addresses.iter().map(|(id, _)| *id).filter(move |id| *id != first);
        std::iter::once(first).chain(others)
    }

    /// Sends one request and returns its response. `wait` is how long the server may hold the
    /// request, and extends the timeout.
    pub(super) async fn call<R: Request>(
        &self,
        node: u8,
        version: i16,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, Failure> {
        let responses =
            self.call_pipelined(node, version, std::slice::from_ref(request), wait).await?;
        responses.into_iter().next().ok_or_else(|| Failure::Info("no response".to_owned()))
    }

    /// Sends pipelined requests and returns their responses. Closes the connection unless all
    /// responses arrive.
    pub(super) async fn call_pipelined<R: Request>(
        &self,
        node: u8,
        version: i16,
        requests: &[R],
        wait: Duration,
    ) -> Result<Vec<R::Response>, Failure> {
        let limit = self.timeout + wait;
        let mut open = self.open.lock().await;
        let mut pooled = open.remove(&node);
        if pooled.as_mut().is_some_and(|(stream, _)| !is_reusable(stream)) {
            pooled = None;
        }
        let (mut stream, last_id) = match pooled {
            Some(pooled) => pooled,
            None => {
                (self.connect(node).await.map_err(|error| Failure::Fail(error.to_string()))?, 0)
            }
        };
        let result = timeout(limit, exchange(&mut stream, last_id, version, requests)).await;
        match result {
            Ok(Ok((responses, last_id))) => {
                open.insert(node, (stream, last_id));
                Ok(responses)
            }
            Ok(Err(error)) => Err(Failure::Info(error.to_string())),
            Err(_) => Err(Failure::Info(format!("no response within {limit:?}"))),
        }
    }

    async fn connect(&self, node: u8) -> io::Result<Stream> {
        let address = self.addresses.iter().find(|(id, _)| *id == node);
        let (_, address) = address.ok_or_else(|| io::Error::other(format!("no node {node}")))?;
        let socket = self.dial(*address).await?;
        timeout(self.timeout, Box::pin(authenticate(socket, address.ip(), &self.security))).await?
    }

    async fn dial(&self, address: SocketAddr) -> io::Result<Socket> {
        if let (_, Some(network)) = &self.origin {
            let address = address.to_string();
            let stream = timeout(CONNECT_TIMEOUT, network.dial(&address)).await??;
            return Ok(Socket::Simulated(stream));
        }
        let socket = TcpSocket::new_v4()?;
        if let (Some(source), _) = self.origin {
            socket.bind((source, 0).into())?;
        }
        let stream = timeout(CONNECT_TIMEOUT, socket.connect(address)).await??;
        stream.set_nodelay(true)?;
        Ok(Socket::Tcp(stream))
    }
}

/// Performs the TLS handshake and SASL authentication, if `security` requires them.
async fn authenticate(socket: Socket, host: IpAddr, security: &Security) -> io::Result<Stream> {
    let mut stream = match &security.authority {
        Some(ca) => {
            let config = Arc::new(builder_with_ca(ca)?.with_no_client_auth());
            Secured::connect(config.into(), host.into(), socket).await?
        }
        None => Secured::Plain(socket),
    };
    let Some((name, password)) = &security.user else { return Ok(stream) };
    let handshake = sasl_handshake::Request { mechanism: "PLAIN".to_owned() };
    exchange(&mut stream, 0, SASL_HANDSHAKE_VERSION, &[handshake]).await?;
    let login = sasl_authenticate::Request { auth_bytes: format!("\0{name}\0{password}").into() };
    let (responses, _) = exchange(&mut stream, 0, SASL_AUTHENTICATE_VERSION, &[login]).await?;
    match responses.into_iter().find_map(|response| response.error_message) {
        Some(reason) => Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)),
        None => Ok(stream),
    }
}

/// Returns whether an idle connection is reusable: the peer has neither closed it nor sent
/// anything.
fn is_reusable(stream: &mut Stream) -> bool {
    stream.read(&mut [0]).now_or_never().is_none()
}

/// Sends all requests with correlation IDs from `last_id + 1`, and returns the responses and the
/// last ID used.
///
/// Responses are matched to requests by position, as in clients that rely on the protocol's
/// ordering guarantee.
async fn exchange<R: Request>(
    stream: &mut Stream,
    last_id: i32,
    version: i16,
    requests: &[R],
) -> io::Result<(Vec<R::Response>, i32)> {
    let mut sent = Vec::with_capacity(requests.len());
    let mut frames = Vec::new();
    let mut id = last_id;
    for request in requests {
        id = id.wrapping_add(1);
        sent.push(id);
        frames.extend_from_slice(&encode_request(version, id, "jepsen", request));
    }
    stream.write_all(&frames).await?;
    // The TLS layer may still buffer the last bytes.
    stream.flush().await?;
    let mut responses = Vec::with_capacity(requests.len());
    for _ in requests {
        let length = usize::try_from(stream.read_i32().await?).unwrap_or(usize::MAX);
        if !(5..=RESPONSE_BYTES_MAX).contains(&length) {
            return Err(io::Error::other(format!("invalid response length of {length} bytes")));
        }
        let mut frame = vec![0; length];
        stream.read_exact(&mut frame).await?;
        let (response_id, response) =
            decode_response::<R>(version, frame.into()).map_err(io::Error::other)?;
        if !sent.contains(&response_id) {
            return Err(io::Error::other(format!("unexpected correlation ID {response_id}")));
        }
        responses.push(response);
    }
    Ok((responses, id))
}
