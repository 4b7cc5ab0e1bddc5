//! TCP proxies between nodes that deliver one call after its caller has given up on it.

use super::{Cluster, stable_leaders};
use std::sync::{Arc, OnceLock};
use testbed::Proxy;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio_util::sync::CancellationToken;

/// The length of a handshake up to its connection class and the id of the node that dials.
const GREETING_BYTES: usize = 11;

/// The network of a cluster in which one call is late.
pub struct LateCall {
    state: Arc<State>,
    _proxies: Vec<Proxy>,
}

#[derive(Default)]
struct State {
    marker: OnceLock<Vec<u8>>,
    /// The link of the call. It stays down, because a new connection would replace the held one.
    broken: OnceLock<Link>,
    delivery: CancellationToken,
    response: CancellationToken,
}

/// The connections of one class from one node to another.
#[derive(Clone, PartialEq)]
struct Link {
    target: usize,
    greeting: Vec<u8>,
}

impl LateCall {
    /// Starts three nodes that reach each other through proxies.
    pub async fn start_cluster() -> (Cluster, Self) {
        let mut cluster = Cluster::prepare(3, stable_leaders);
        let state = Arc::new(State::default());
        let mut proxies = Vec::new();
        for node in 0..3 {
            let state = Arc::clone(&state);
            let forward = move |client, server| forward(client, server, node, state);
            let proxy = Proxy::start(&cluster.configs[node].peer, forward).unwrap();
            cluster.route_peers(node, &proxy.address);
            proxies.push(proxy);
        }
        for node in 0..3 {
            cluster.start_node(node).await;
        }
        cluster.wait_until_ready().await;
        (cluster, Self { state, _proxies: proxies })
    }

    /// Holds back the next request that contains `marker`. Its caller loses the connection, and
    /// retries through the third node.
    pub fn hold(&self, marker: &[u8]) {
        self.state.marker.set(marker.to_vec()).unwrap();
    }

    /// Like [`Self::hold`], but the request is served before its caller loses the connection.
    pub fn lose_response(&self, marker: &[u8]) {
        self.state.delivery.cancel();
        self.hold(marker);
    }

    /// Lets the held request arrive.
    pub fn deliver(&self) {
        assert!(self.state.broken.get().is_some(), "no request had the marker");
        self.state.delivery.cancel();
    }

    /// Waits until the receiver of the held request responds.
    pub async fn await_response(&self) {
        tokio::time::timeout(super::DEADLINE, self.state.response.cancelled()).await.unwrap();
    }
}

async fn forward(
    mut client: TcpStream,
    mut server: TcpStream,
    target: usize,
    state: Arc<State>,
) -> io::Result<()> {
    let (client_reader, mut client_writer) = client.split();
    let (mut server_reader, server_writer) = server.split();
    let held = tokio::select! {
        held = forward_until_marker(client_reader, server_writer, target, &state) => held?,
        end = io::copy(&mut server_reader, &mut client_writer) => return end.map(drop),
    };
    let client = state.delivery.is_cancelled().then_some(client);
    state.delivery.cancelled().await;
    server.write_all(&held).await?;
    server.read_u8().await?;
    drop(client);
    state.response.cancel();
    io::copy(&mut server, &mut io::sink()).await.map(drop)
}

/// Forwards requests, and returns the bytes to hold back.
async fn forward_until_marker(
    mut client: ReadHalf<'_>,
    mut server: WriteHalf<'_>,
    target: usize,
    state: &State,
) -> io::Result<Vec<u8>> {
    let mut link = Link { target, greeting: Vec::new() };
    let mut buf = vec![0; 64 << 10];
    loop {
        let count = client.read(&mut buf).await?;
        let bytes = &buf[..count];
        link.greeting.extend(bytes.iter().take(GREETING_BYTES - link.greeting.len()));
        if count == 0 || state.broken.get() == Some(&link) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        if let Some(marker) = state.marker.get()
            && bytes.windows(marker.len()).any(|window| window == marker)
            && state.broken.set(link.clone()).is_ok()
        {
            return Ok(bytes.to_vec());
        }
        server.write_all(bytes).await?;
    }
}
