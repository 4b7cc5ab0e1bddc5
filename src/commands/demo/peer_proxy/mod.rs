//! A TCP proxy in front of a node's peer port, which adds network delay or isolates nodes.
//!
//! - Bytes and the end of a stream arrive in order. Connecting is neither delayed nor held.
//! - The proxy refuses connections while the node does, because that is how its peers learn that it
//!   has exited.

mod delay;
mod isolation;
mod socket_owner;

pub(crate) use socket_owner::{CAN_ISOLATE, check_isolation};

use super::state::NodeStatuses;
use delay::Link;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The maximum number of connections through one proxy. Further connections are closed at once.
const LINKS_MAX: usize = 512;
/// The interval between checks for whether a node listens again.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout for connecting to the node. After a long pause its backlog is full, and TCP's
/// retries would stall the proxy for up to a minute after the node has resumed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The effect of a proxy on its connections.
pub(super) enum Effect {
    /// Delays each direction by half a round trip.
    Delay { round_trip: Duration },
    /// Holds the connections to `node` while it or their source is isolated.
    Isolate { node: u64, statuses: NodeStatuses },
}

/// Requests a check of whether the node still listens. The proxy drops the item after the check.
///
/// A peer reconnects as soon as it sees the end of a stream. If the node has exited, the port must
/// be closed by then, so a link waits for this check before it closes.
type CheckRequests = mpsc::Sender<oneshot::Sender<()>>;

/// The open connections of a proxy, which are closed on drop.
struct Links {
    effect: Effect,
    delayed: Vec<Link>,
    isolatable: JoinSet<()>,
}

impl Links {
    /// Forwards a connection. A failure closes it, and the peer retries.
    fn add(&mut self, mut peer: TcpStream, upstream: TcpStream, checks: CheckRequests) {
        self.delayed.retain(Link::is_open);
        while self.isolatable.try_join_next().is_some() {}
        if self.delayed.len() + self.isolatable.len() >= LINKS_MAX {
            return;
        }
        let (checked_tx, checked_rx) = oneshot::channel();
        match &self.effect {
            Effect::Delay { round_trip } => {
                let before_close = move || {
                    checks.blocking_send(checked_tx).ok();
                    checked_rx.blocking_recv().ok();
                };
                self.delayed
                    .extend(Link::start(peer, upstream, *round_trip / 2, before_close).ok());
            }
            Effect::Isolate { node, statuses } => {
                let (node, statuses) = (*node, statuses.clone());
                self.isolatable.spawn(async move {
                    isolation::forward(&mut peer, upstream, node, statuses).await.ok();
                    checks.send(checked_tx).await.ok();
                    checked_rx.await.ok();
                });
            }
        }
    }
}

/// A running proxy, which closes its port and its connections on drop.
#[derive(Debug)]
pub(super) struct PeerProxy {
    _task: JoinSet<()>,
}

impl PeerProxy {
    /// Forwards the connections of `listener` to `node`.
    pub(super) fn start(
        listener: TcpListener,
        node: SocketAddr,
        effect: Effect,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut listener = listener;
            let mut links = Links { effect, delayed: Vec::new(), isolatable: JoinSet::new() };
            loop {
                serve(listener, node, &mut links).await;
                listener = listen_when_up(address, node).await;
            }
        });
        Ok(Self { _task: task })
    }
}

/// Accepts connections until the node refuses one.
async fn serve(listener: TcpListener, node: SocketAddr, links: &mut Links) {
    let (closing_tx, mut closing_rx) = mpsc::channel(LINKS_MAX);
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((peer, _)) = accepted else {
                    sleep(PROBE_INTERVAL).await;
                    continue;
                };
                let Ok(connected) = timeout(CONNECT_TIMEOUT, TcpStream::connect(node)).await else {
                    continue;
                };
                let Ok(upstream) = connected else {
                    drop(listener);
                    return;
                };
                links.add(peer, upstream, closing_tx.clone());
            }
            Some(_checked) = closing_rx.recv() => {
                if let Ok(Err(_)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(node)).await {
                    drop(listener);
                    return;
                }
            }
        }
    }
}

/// Binds `address` once the node accepts connections.
async fn listen_when_up(address: SocketAddr, node: SocketAddr) -> TcpListener {
    loop {
        sleep(PROBE_INTERVAL).await;
        if TcpStream::connect(node).await.is_ok()
            && let Ok(listener) = TcpListener::bind(address).await
        {
            return listener;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const ROUND_TRIP: Duration = Duration::from_millis(20);

    fn listen() -> TcpListener {
        let listener = server::free_port().unwrap();
        listener.set_nonblocking(true).unwrap();
        TcpListener::from_std(listener).unwrap()
    }

    /// Returns a proxy for `node`, and the peer's and the node's end of a connection through it.
    async fn connect(node: &TcpListener) -> (PeerProxy, TcpStream, TcpStream) {
        let listener = listen();
        let address = listener.local_addr().unwrap();
        let effect = Effect::Delay { round_trip: ROUND_TRIP };
        let proxy = PeerProxy::start(listener, node.local_addr().unwrap(), effect).unwrap();
        let peer = TcpStream::connect(address).await.unwrap();
        (proxy, peer, node.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn each_direction_takes_at_least_half_the_round_trip() {
        let (_proxy, mut from, mut to) = connect(&listen()).await;
        for byte in 0..4 {
            let sent_at = Instant::now();
            from.write_u8(byte).await.unwrap();
            assert_eq!(to.read_u8().await.unwrap(), byte);
            assert!(sent_at.elapsed() >= ROUND_TRIP / 2);
            std::mem::swap(&mut from, &mut to);
        }
    }

    #[tokio::test]
    async fn all_bytes_arrive_in_order_before_the_end_of_the_stream() {
        let (_proxy, mut peer, mut node) = connect(&listen()).await;
        let sent: Vec<u8> = (0..500_000_u32).flat_map(u32::to_be_bytes).collect();
        let mut received = Vec::new();
        let writing = async {
            peer.write_all(&sent).await?;
            peer.shutdown().await
        };
        tokio::try_join!(writing, node.read_to_end(&mut received)).unwrap();
        assert!(received.iter().eq(&sent));
        node.write_u8(7).await.unwrap();
        assert_eq!(peer.read_u8().await.unwrap(), 7, "the other direction stays open");
    }

    #[tokio::test]
    async fn connections_are_refused_from_the_exit_of_a_node_until_its_restart() {
        let listener = listen();
        let (_proxy, mut peer, node) = connect(&listener).await;
        let address = peer.peer_addr().unwrap();
        let node_address = listener.local_addr().unwrap();
        drop((listener, node));
        peer.read_u8().await.unwrap_err();
        let error = TcpStream::connect(address).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);

        let _restarted = TcpListener::bind(node_address).await.unwrap();
        let reconnect = async {
            while TcpStream::connect(address).await.is_err() {
                sleep(PROBE_INTERVAL).await;
            }
        };
        timeout(Duration::from_mins(1), reconnect).await.unwrap();
    }

    #[tokio::test]
    async fn dropping_the_proxy_closes_its_connections() {
        let (proxy, mut peer, mut node) = connect(&listen()).await;
        drop(proxy);
        peer.read_u8().await.unwrap_err();
        node.read_u8().await.unwrap_err();
    }
}
