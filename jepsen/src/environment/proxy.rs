//! TCP proxies for the loopback environment. Client and peer connections to a node pass through a
//! proxy, which enforces the [`Links`] table in each direction.
//!
//! A cut link holds data back and keeps the sockets open, like a real network partition. The data
//! is delivered when the link heals, as TCP retransmission would do. Packet loss and duplication do
//! not apply to streams.

use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::links::{Host, Links, PacketOutcome};
use super::socket_owner;

/// The maximum size of one read.
const CHUNK_BYTES: usize = 16 * 1024;
/// The maximum number of chunks in flight per direction. At the limit, reading stops and the sender
/// sees backpressure.
const CHUNKS_MAX: usize = 64;

/// The process id of each node, used to identify the node that opened a connection.
pub(crate) type NodeProcessIds = Arc<Mutex<BTreeMap<Host, u32>>>;

/// How a proxy identifies the host that connects to it.
#[derive(Clone, Debug)]
pub(crate) enum SourceIdentification {
    /// All connections come from this host.
    Fixed(Host),
    /// Connections come from nodes, identified by the process that owns the connecting socket.
    Node(NodeProcessIds),
}

impl SourceIdentification {
    async fn host(&self, local: SocketAddr, remote: SocketAddr) -> Option<Host> {
        match self {
            Self::Fixed(host) => Some(*host),
            Self::Node(nodes) => {
                let nodes = nodes.lock().clone();
                let processes: Vec<u32> = nodes.values().copied().collect();
                let accepted = Instant::now();
                let find = move || socket_owner::find_owner(local, remote, accepted, &processes);
                let owner = tokio::task::spawn_blocking(find).await.ok()??;
                nodes.iter().find(|(_, process)| **process == owner).map(|(host, _)| *host)
            }
        }
    }
}

/// A proxy in front of one listener of one node.
pub(crate) struct Proxy {
    pub(crate) listener: TcpListener,
    pub(crate) source: SourceIdentification,
    pub(crate) to: Host,
    /// The address that the node itself listens on.
    pub(crate) target: SocketAddr,
    pub(crate) links: Arc<Links>,
    pub(crate) seed: u64,
}

impl Proxy {
    /// Accepts and forwards connections until the future is dropped.
    pub(crate) async fn serve(self) {
        let mut connections = JoinSet::new();
        let mut number = 0;
        loop {
            // Reap the tasks of closed connections.
            while connections.try_join_next().is_some() {}
            let Ok((inbound, remote)) = self.listener.accept().await else { continue };
            let Ok(local) = self.listener.local_addr() else { return };
            number += 1;
            let source = self.source.clone();
            let links = Arc::clone(&self.links);
            let target = self.target;
            let to = self.to;
            let seed = self.seed ^ (number << 8);
            connections.spawn(async move {
                let Some(from) = source.host(remote, local).await else { return };
                // Connection errors are expected under faults.
                drop(forward(inbound, target, from, to, &links, seed).await);
            });
        }
    }
}

async fn forward(
    inbound: TcpStream,
    target: SocketAddr,
    from: Host,
    to: Host,
    links: &Links,
    seed: u64,
) -> io::Result<()> {
    let outbound = TcpStream::connect(target).await?;
    inbound.set_nodelay(true)?;
    outbound.set_nodelay(true)?;
    let (client_read, client_write) = inbound.into_split();
    let (node_read, node_write) = outbound.into_split();
    let upstream = pump(client_read, node_write, ProxyDirection { links, ends: (from, to), seed });
    let downstream =
        pump(node_read, client_write, ProxyDirection { links, ends: (to, from), seed: seed ^ 1 });
    // An error in one direction ends both; after a half-close, the other direction continues.
    tokio::try_join!(upstream, downstream).map(drop)
}

#[derive(Clone, Copy)]
struct ProxyDirection<'a> {
    links: &'a Links,
    ends: (Host, Host),
    seed: u64,
}

/// Forwards one direction of a connection.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    direction: ProxyDirection<'_>,
) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let read = async move {
        let mut rng = ChaCha8Rng::seed_from_u64(direction.seed);
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut latest = Instant::now();
        loop {
            let length = from.read(&mut buffer).await?;
            if length == 0 {
                wait_uncut(direction, false).await;
                return Ok::<(), io::Error>(());
            }
            let mut chunks = VecDeque::from([buffer.get(..length).unwrap_or_default().to_vec()]);
            while let Some(chunk) = chunks.pop_front() {
                wait_uncut(direction, true).await;
                let now = Instant::now();
                match direction.links.transmit(direction.ends, chunk.len(), now, &mut rng) {
                    // TCP would retransmit lost data, so a drop only costs time: retry the chunk.
                    PacketOutcome::Dropped => {
                        tokio::task::yield_now().await;
                        chunks.push_front(chunk);
                    }
                    PacketOutcome::Arrives { at, .. } => {
                        latest = latest.max(at);
                        if sender.send((latest, chunk)).await.is_err() {
                            return Err(io::ErrorKind::BrokenPipe.into());
                        }
                    }
                }
            }
        }
    };
    let write = async move {
        while let Some((at, chunk)) = receiver.recv().await {
            tokio::time::sleep_until(at.into()).await;
            wait_uncut(direction, false).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

/// Waits until the link is no longer cut.
async fn wait_uncut(direction: ProxyDirection<'_>, count_held: bool) {
    let ProxyDirection { links, ends: (from, to), .. } = direction;
    let mut changes = links.watch();
    if count_held && links.is_cut(from, to) {
        links.record_held(from, to);
    }
    while links.is_cut(from, to) {
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::links::Layer;
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    const TO_NODE: (Host, Host) = (Host::Clients, Host::Node(1));
    const TO_CLIENT: (Host, Host) = (Host::Node(1), Host::Clients);
    const TIMEOUT: Duration = Duration::from_secs(10);

    /// Opens a connection through a proxy, and returns the client's socket and the node's socket.
    async fn connected(links: &Arc<Links>, tasks: &mut JoinSet<()>) -> (TcpStream, TcpStream) {
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxy = Proxy {
            listener,
            source: SourceIdentification::Fixed(Host::Clients),
            to: Host::Node(1),
            target: node.local_addr().unwrap(),
            links: Arc::clone(links),
            seed: 1,
        };
        tasks.spawn(proxy.serve());
        let client = TcpStream::connect(address).await.unwrap();
        let (accepted, _) = node.accept().await.unwrap();
        (client, accepted)
    }

    async fn assert_delivers(from: &mut TcpStream, to: &mut TcpStream) {
        from.write_all(b"x").await.unwrap();
        let arrived = timeout(TIMEOUT, to.read_u8()).await.expect("the byte arrives").unwrap();
        assert_eq!(arrived, b'x');
    }

    #[tokio::test]
    async fn link_cut_is_one_way_keeps_sockets_open_and_recovers_on_heal() {
        let links = Arc::new(Links::open(1));
        let mut tasks = JoinSet::new();
        let (mut client, mut node) = connected(&links, &mut tasks).await;
        assert_delivers(&mut client, &mut node).await;
        assert_delivers(&mut node, &mut client).await;
        links.add_layer(1, &[TO_NODE], Layer::CUT);
        client.write_all(b"y").await.unwrap();
        assert_delivers(&mut node, &mut client).await;
        // The held chunk is counted as dropped, and has not arrived.
        while links.traffic(&[TO_NODE]).dropped == 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(node.try_read(&mut [0; 1]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        links.remove_layers(1);
        let arrived = timeout(TIMEOUT, node.read_u8()).await.expect("the byte arrives").unwrap();
        assert_eq!(arrived, b'y');
    }

    #[tokio::test]
    async fn a_slow_link_delays_one_direction() {
        let links = Arc::new(Links::open(1));
        let mut tasks = JoinSet::new();
        let (mut client, mut node) = connected(&links, &mut tasks).await;
        let delay = Duration::from_millis(150);
        links.add_layer(1, &[TO_CLIENT], Layer { delay, ..Layer::default() });
        let started = Instant::now();
        assert_delivers(&mut node, &mut client).await;
        assert!(started.elapsed() >= delay, "{:?}", started.elapsed());
        assert_eq!(
            (links.traffic(&[TO_CLIENT]).delayed, links.traffic(&[TO_NODE]).delayed),
            (1, 0)
        );
    }
}
