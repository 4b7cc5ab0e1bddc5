//! Persistent Kafka protocol connections, one per node. In a secured cluster they use TLS and SASL
//! `PLAIN`.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ::client::Security;
use futures::FutureExt;
use kafka_client::Transport;
use kafka_client::frame::{decode_response, encode_request};
use protocol::kafka::Request;
use raft::transport::{Network, Secured, Socket};
use tokio::io::AsyncReadExt;
use tokio::net::TcpSocket;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::super::tls::builder_with_ca;
use super::super::{CONNECT_TIMEOUT, Failure};

const CLIENT_ID: &str = "jepsen";

/// The origin of a client's connections: a local source address or a simulated network.
type ConnectionOrigin = (Option<IpAddr>, Option<Arc<dyn Network>>);

type Stream = Transport<Secured<Socket>>;

/// The Kafka protocol connections of one client.
#[derive(Debug)]
pub(in crate::client) struct Connections {
    addresses: Vec<(u8, SocketAddr)>,
    origin: ConnectionOrigin,
    security: Security,
    /// The timeout for a response.
    pub(super) timeout: Duration,
    /// The open connection to each node.
    open: Mutex<BTreeMap<u8, Stream>>,
}

/// A connection that its client no longer uses, but that is still open.
pub(super) struct DetachedConnection {
    stream: Box<Stream>,
    timeout: Duration,
}

impl DetachedConnection {
    /// Sends one request, waits for the response and discards it.
    pub(super) async fn send<R: Request>(mut self, version: i16, request: R) {
        let requests = [request];
        let response = exchange(&mut self.stream, version, &requests);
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
        let stream = self.open.lock().await.remove(&node)?;
        Some(DetachedConnection { stream: Box::new(stream), timeout: self.timeout })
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
        if pooled.as_mut().is_some_and(|stream| !is_reusable(stream)) {
            pooled = None;
        }
        let mut stream = match pooled {
            Some(pooled) => pooled,
            None => self.connect(node).await.map_err(|error| Failure::Fail(error.to_string()))?,
        };
        let result = timeout(limit, exchange(&mut stream, version, requests)).await;
        match result {
            Ok(Ok(responses)) => {
                open.insert(node, stream);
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
    let stream = match &security.authority {
        Some(ca) => {
            let config = Arc::new(builder_with_ca(ca)?.with_no_client_auth());
            Secured::connect(config.into(), host.into(), socket).await?
        }
        None => Secured::Plain(socket),
    };
    let mut stream = Transport::over(stream, None);
    if let Some((name, password)) = &security.user {
        stream.log_in(CLIENT_ID, name, password).await?;
    }
    Ok(stream)
}

/// Returns whether an idle connection is reusable: the peer has neither closed it nor sent
/// anything.
fn is_reusable(stream: &mut Stream) -> bool {
    stream.stream().read(&mut [0]).now_or_never().is_none()
}

/// Sends all requests at once, and returns the responses.
///
/// Responses are matched to requests by position, as in clients that rely on the protocol's
/// ordering guarantee.
async fn exchange<R: Request>(
    stream: &mut Stream,
    version: i16,
    requests: &[R],
) -> io::Result<Vec<R::Response>> {
    let mut sent = Vec::with_capacity(requests.len());
    let mut frames = Vec::new();
    for request in requests {
        let id = stream.next_correlation_id();
        sent.push(id);
        frames.extend_from_slice(&encode_request(version, id, CLIENT_ID, request));
    }
    stream.send(frames.into()).await?;
    let mut responses = Vec::with_capacity(requests.len());
    for _ in requests {
        let frame = stream.receive().await?;
        let (response_id, response) =
            decode_response::<R>(version, frame).map_err(io::Error::other)?;
        if !sent.contains(&response_id) {
            return Err(io::Error::other(format!("unexpected correlation ID {response_id}")));
        }
        responses.push(response);
    }
    Ok(responses)
}
