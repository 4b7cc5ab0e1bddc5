//! Persistent Kafka protocol connections, one per node. In a secured cluster they use TLS and SASL `PLAIN`.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ::client::Security;
use bytes::{Buf, Bytes};
use futures::FutureExt;
use protocol::kafka::{
    Request, RequestHeader, encode, find_api, sasl_authenticate, sasl_handshake,
};
use raft::transport::{Network, Secured, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::super::tls::trusting;
use super::super::{CONNECT_PATIENCE, Failure};

/// The maximum size of a response.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// The versions of the two SASL requests.
const SASL_HANDSHAKE: i16 = 1;
const SASL_AUTHENTICATE: i16 = 2;

/// The origin of a client's connections: a local source address or a simulated network.
type ConnectionOrigin = (Option<IpAddr>, Option<Arc<dyn Network>>);

type Stream = Secured<Socket>;

/// The Kafka protocol connections of one client.
#[derive(Debug)]
pub(in crate::client) struct Connections {
    addresses: Vec<(u8, SocketAddr)>,
    from: ConnectionOrigin,
    security: Security,
    /// The timeout for a response.
    pub(super) patience: Duration,
    /// The open connection to each node, with the correlation ID of its last request.
    open: Mutex<BTreeMap<u8, (Stream, i32)>>,
}

impl Connections {
    pub(in crate::client) fn new(
        addresses: Vec<(u8, SocketAddr)>,
        from: ConnectionOrigin,
        security: Security,
        patience: Duration,
    ) -> Self {
        Self { addresses, from, security, patience, open: Mutex::default() }
    }

    /// Returns an empty connection pool for the same nodes.
    pub(super) fn fresh(&self, source: Option<IpAddr>, patience: Duration) -> Self {
        Self::new(
            self.addresses.clone(),
            (source, self.from.1.clone()),
            self.security.clone(),
            patience,
        )
    }

    /// Returns all nodes, starting with `first`.
    pub(super) fn nodes_from(&self, first: u8) -> impl Iterator<Item = u8> {
        let others = self.addresses.iter().map(|(id, _)| *id).filter(move |id| *id != first);
        std::iter::once(first).chain(others)
    }

    /// Sends one request and returns its response. `wait` is how long the server may hold the request, and extends the
    /// timeout.
    pub(super) async fn ask<R: Request>(
        &self,
        node: u8,
        version: i16,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, Failure> {
        let answers = self.ask_in_a_row(node, version, std::slice::from_ref(request), wait).await?;
        answers.into_iter().next().ok_or_else(|| Failure::Info("no response".to_owned()))
    }

    /// Sends pipelined requests and returns their responses. Closes the connection unless all responses arrive.
    pub(super) async fn ask_in_a_row<R: Request>(
        &self,
        node: u8,
        version: i16,
        requests: &[R],
        wait: Duration,
    ) -> Result<Vec<R::Response>, Failure> {
        let patience = self.patience + wait;
        let mut open = self.open.lock().await;
        let mut known = open.remove(&node);
        if known.as_mut().is_some_and(|(stream, _)| !is_open(stream)) {
            known = None;
        }
        let (mut stream, last) = match known {
            Some(known) => known,
            None => (self.connect(node).await.map_err(|why| Failure::Fail(why.to_string()))?, 0),
        };
        let asked = timeout(patience, exchange(&mut stream, last, version, requests)).await;
        match asked {
            Ok(Ok((answers, last))) => {
                open.insert(node, (stream, last));
                Ok(answers)
            }
            Ok(Err(error)) => Err(Failure::Info(error.to_string())),
            Err(_) => Err(Failure::Info(format!("no response within {patience:?}"))),
        }
    }

    async fn connect(&self, node: u8) -> io::Result<Stream> {
        let address = self.addresses.iter().find(|(id, _)| *id == node);
        let (_, address) = address.ok_or_else(|| io::Error::other(format!("no node {node}")))?;
        let socket = self.dial(*address).await?;
        timeout(self.patience, Box::pin(log_in(socket, address.ip(), &self.security))).await?
    }

    async fn dial(&self, address: SocketAddr) -> io::Result<Socket> {
        if let (_, Some(network)) = &self.from {
            let address = address.to_string();
            let stream = timeout(CONNECT_PATIENCE, network.dial(&address)).await??;
            return Ok(Socket::Simulated(stream));
        }
        let socket = TcpSocket::new_v4()?;
        if let (Some(source), _) = self.from {
            socket.bind((source, 0).into())?;
        }
        let stream = timeout(CONNECT_PATIENCE, socket.connect(address)).await??;
        stream.set_nodelay(true)?;
        Ok(Socket::Tcp(stream))
    }
}

/// Performs the TLS handshake and SASL authentication, if `security` requires them.
async fn log_in(socket: Socket, host: IpAddr, security: &Security) -> io::Result<Stream> {
    let mut stream = match &security.authority {
        Some(authority) => {
            let config = Arc::new(trusting(authority)?.with_no_client_auth());
            Secured::connect(config.into(), host.into(), socket).await?
        }
        None => Secured::Plain(socket),
    };
    let Some((name, password)) = &security.user else { return Ok(stream) };
    let handshake = sasl_handshake::Request { mechanism: "PLAIN".to_owned() };
    exchange(&mut stream, 0, SASL_HANDSHAKE, &[handshake]).await?;
    let login = sasl_authenticate::Request { auth_bytes: format!("\0{name}\0{password}").into() };
    let (answers, _) = exchange(&mut stream, 0, SASL_AUTHENTICATE, &[login]).await?;
    match answers.into_iter().find_map(|answer| answer.error_message) {
        Some(why) => Err(io::Error::new(io::ErrorKind::PermissionDenied, why)),
        None => Ok(stream),
    }
}

/// Returns whether an idle connection is reusable: the peer has neither closed it nor sent anything.
fn is_open(stream: &mut Stream) -> bool {
    stream.read(&mut [0]).now_or_never().is_none()
}

/// Sends all requests with correlation IDs from `last + 1`, and returns the responses and the last ID used.
///
/// Responses are matched to requests by position, as in clients that rely on the protocol's ordering guarantee.
async fn exchange<R: Request>(
    stream: &mut Stream,
    last: i32,
    version: i16,
    requests: &[R],
) -> io::Result<(Vec<R::Response>, i32)> {
    let api = find_api(R::KEY).ok_or_else(|| io::Error::other("unknown API key"))?;
    let is_flexible = version >= api.flexible;
    let mut sent = Vec::with_capacity(requests.len());
    let mut frames = Vec::new();
    let mut number = last;
    for request in requests {
        number = number.wrapping_add(1);
        sent.push(number);
        let client_id = Some("jepsen".to_owned());
        let header = RequestHeader { key: R::KEY, version, correlation_id: number, client_id };
        frames.extend(header.encode(api, encode(request, version, is_flexible)).concat());
    }
    stream.write_all(&frames).await?;
    // The TLS layer may still buffer the last bytes.
    stream.flush().await?;
    let mut answers = Vec::with_capacity(requests.len());
    for _ in requests {
        let length = usize::try_from(stream.read_i32().await?).unwrap_or(usize::MAX);
        if !(5..=ANSWER_BYTES_MAX).contains(&length) {
            return Err(io::Error::other(format!("invalid response length of {length} bytes")));
        }
        let mut frame = vec![0; length];
        stream.read_exact(&mut frame).await?;
        let mut frame = Bytes::from(frame);
        let answered = frame.get_i32();
        if !sent.contains(&answered) {
            return Err(io::Error::other(format!("unexpected correlation ID {answered}")));
        }
        if is_flexible {
            // Skip the header's empty list of tagged fields.
            frame.advance(1);
        }
        let answer = R::decode_response(frame, version);
        answers.push(answer.map_err(|error| io::Error::other(error.to_string()))?);
    }
    Ok((answers, number))
}
