//! TCP proxies for the loopback environment. Client and peer connections to a node pass through a
//! proxy, which enforces the [`Links`] table in each direction.
//!
//! A cut link holds data back and keeps the sockets open, like a real network partition. The data
//! is delivered when the link heals, as TCP retransmission would do. Packet loss and duplication do
//! not apply to streams.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use testbed::{Port, Proxy, Wire, connect, find_owner, forward};
use tokio::net::TcpStream;

use super::links::{Host, Links, PacketOutcome};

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
    async fn host(&self, socket: &TcpStream) -> Option<Host> {
        match self {
            Self::Fixed(host) => Some(*host),
            Self::Node(nodes) => {
                let processes = nodes.lock().clone().into_iter().collect();
                find_owner(socket, processes).await.ok()?
            }
        }
    }
}

/// Forwards the connections of `port` to the listener of host `to` at `target`.
pub(crate) fn start(
    port: Port,
    source: SourceIdentification,
    (to, target): (Host, SocketAddr),
    links: Arc<Links>,
    seed: u64,
) -> Proxy {
    let mut number = 0;
    port.serve(move |client| {
        number += 1;
        let (source, links, seed) = (source.clone(), Arc::clone(&links), seed ^ (number << 8));
        async move {
            let from = source.host(&client).await?;
            let node = connect(target).await.ok()?;
            let direction = |from, to, seed| {
                let rng = Mutex::new(ChaCha8Rng::seed_from_u64(seed));
                Direction { links: &links, from, to, rng }
            };
            forward(client, node, direction(from, to, seed), direction(to, from, seed ^ 1))
                .await
                .ok()
        }
    })
}

/// One direction of a connection.
struct Direction<'a> {
    links: &'a Links,
    from: Host,
    to: Host,
    rng: Mutex<ChaCha8Rng>,
}

impl Wire for Direction<'_> {
    async fn admit(&self, chunk: &mut Vec<u8>) -> Instant {
        let Self { links, from, to, rng } = self;
        loop {
            if links.is_cut(*from, *to) {
                links.record_held(*from, *to);
                self.wait_until_open().await;
            }
            let outcome =
                links.transmit((*from, *to), chunk.len(), Instant::now(), &mut *rng.lock());
            match outcome {
                PacketOutcome::Arrives { at, .. } => return at,
                // TCP would retransmit lost data, so a drop only costs time.
                PacketOutcome::Dropped => tokio::task::yield_now().await,
            }
        }
    }

    async fn wait_until_open(&self) {
        let mut changes = self.links.watch();
        while self.links.is_cut(self.from, self.to) && changes.changed().await.is_ok() {}
    }
}

#[cfg(test)]
mod tests {
    use super::super::links::Layer;
    use super::*;
    use std::io;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    const TO_NODE: (Host, Host) = (Host::Clients, Host::Node(1));
    const TO_CLIENT: (Host, Host) = (Host::Node(1), Host::Clients);
    const TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns a proxy, and the client's and the node's end of a connection through it.
    async fn connected(links: &Arc<Links>) -> (Proxy, TcpStream, TcpStream) {
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = Port::bind("127.0.0.1:0").unwrap();
        let target = (Host::Node(1), node.local_addr().unwrap());
        let source = SourceIdentification::Fixed(Host::Clients);
        let proxy = start(port, source, target, Arc::clone(links), 1);
        let client = connect(&proxy.address).await.unwrap();
        (proxy, client, node.accept().await.unwrap().0)
    }

    async fn assert_delivers(from: &mut TcpStream, to: &mut TcpStream) {
        from.write_all(b"x").await.unwrap();
        let arrived = timeout(TIMEOUT, to.read_u8()).await.expect("the byte arrives").unwrap();
        assert_eq!(arrived, b'x');
    }

    #[tokio::test]
    async fn link_cut_is_one_way_keeps_sockets_open_and_recovers_on_heal() {
        let links = Arc::new(Links::open(1));
        let (_proxy, mut client, mut node) = connected(&links).await;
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
        let (_proxy, mut client, mut node) = connected(&links).await;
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
