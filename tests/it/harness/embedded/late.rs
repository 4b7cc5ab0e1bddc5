//! TCP proxies between nodes that deliver one call after its caller has given up on it.

use super::{Cluster, stable_leaders};
use std::sync::{Arc, OnceLock};
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The length of a handshake up to its connection class and the id of the node that dials.
const GREETING_BYTES: usize = 11;

/// The network of a cluster in which one call is late.
pub struct LateCall {
    state: Arc<State>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct State {
    marker: OnceLock<Vec<u8>>,
    /// The link of the call. It stays down, because a new connection would replace the held one.
    broken: OnceLock<Link>,
    delivery: CancellationToken,
}

/// The connections of one class from one node to another.
#[derive(Clone, PartialEq)]
struct Link {
    target: String,
    greeting: Vec<u8>,
}

impl LateCall {
    /// Starts three nodes that reach each other through proxies.
    pub async fn start_cluster() -> (Cluster, Self) {
        let mut cluster = Cluster::prepare(3, stable_leaders);
        let state = Arc::new(State::default());
        let mut tasks = JoinSet::new();
        for (listener, target) in cluster.intercept_peers().await {
            tasks.spawn(run_proxy(listener, target, Arc::clone(&state)));
        }
        for node in 0..3 {
            cluster.start_node(node).await;
        }
        cluster.wait_until_ready().await;
        (cluster, Self { state, _tasks: tasks })
    }

    /// Holds back the next request that contains `marker`. Its caller loses the connection, and
    /// retries through the third node.
    pub fn hold(&self, marker: &[u8]) {
        self.state.marker.set(marker.to_vec()).unwrap();
    }

    /// Lets the held request arrive.
    pub fn deliver(&self) {
        assert!(self.state.broken.get().is_some(), "no request had the marker");
        self.state.delivery.cancel();
    }
}

async fn run_proxy(listener: TcpListener, target: String, state: Arc<State>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(forward(client, target.clone(), Arc::clone(&state)));
    }
}

async fn forward(mut client: TcpStream, target: String, state: Arc<State>) -> io::Result<()> {
    let mut server = TcpStream::connect(&target).await?;
    let (client_reader, mut client_writer) = client.split();
    let (mut server_reader, server_writer) = server.split();
    let held = tokio::select! {
        held = forward_until_marker(client_reader, server_writer, target, &state) => held?,
        end = io::copy(&mut server_reader, &mut client_writer) => return end.map(drop),
    };
    drop(client);
    state.delivery.cancelled().await;
    server.write_all(&held).await?;
    io::copy(&mut server, &mut io::sink()).await.map(drop)
}

/// Forwards requests, and returns the bytes to hold back.
async fn forward_until_marker(
    mut client: ReadHalf<'_>,
    mut server: WriteHalf<'_>,
    target: String,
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
