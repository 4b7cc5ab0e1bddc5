//! A TCP proxy in front of a node's peer port, which adds network delay or isolates nodes.
//!
//! - Bytes and the end of a stream arrive in order. Connecting is neither delayed nor held.
//! - The proxy refuses connections while the node does, because that is how its peers learn that it
//!   has exited.

mod delay;
mod isolation;

pub use isolation::{Member, Members};

use crate::proxy::{Port, Proxy, connect};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

/// The maximum number of connections through one proxy.
const CONNECTIONS_MAX: usize = 512;
/// The interval between checks for whether a node listens again.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout for connecting to the node. After a long pause its backlog is full, and TCP's
/// retries would stall a connection for up to a minute after the node has resumed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The effect of a proxy on its connections.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Delays each direction by half of this round trip.
    Delay(Duration),
    /// Holds the connections to the node with this id while it or their source is isolated.
    Isolate(u64, watch::Receiver<Members>),
}

/// Requests a check of whether the node still listens. The proxy drops the item after the check.
///
/// A peer reconnects as soon as it sees the end of a stream. If the node has exited, the port must
/// be closed by then, so a connection waits for this check before it closes.
type CheckRequests = mpsc::Sender<oneshot::Sender<()>>;

/// Forwards the connections of `port` to `node`.
pub fn start(port: Port, node: SocketAddr, effect: Effect) -> Proxy {
    port.with_connections_max(CONNECTIONS_MAX).spawn(|mut port| async move {
        loop {
            let (checks, requests) = mpsc::channel(CONNECTIONS_MAX);
            let serve = |peer| forward(peer, node, effect.clone(), checks.clone());
            // The waiting connections are released only here, after the port has closed.
            drop(port.serve_until(serve, check_until_refused(node, requests)).await);
            while connect(node).await.is_err() {
                sleep(PROBE_INTERVAL).await;
            }
        }
    })
}

/// Serves checks until the node refuses a connection. Returns that check, and those behind it.
async fn check_until_refused(
    node: SocketAddr,
    mut requests: mpsc::Receiver<oneshot::Sender<()>>,
) -> impl Send {
    loop {
        let request = requests.recv().await;
        if let Ok(Err(_)) = timeout(CONNECT_TIMEOUT, connect(node)).await {
            return (request, requests);
        }
    }
}

/// Forwards a connection. A failure closes it, and the peer retries.
async fn forward(
    mut peer: TcpStream,
    node: SocketAddr,
    effect: Effect,
    checks: CheckRequests,
) -> io::Result<()> {
    let (request, checked) = oneshot::channel();
    let ended = match (timeout(CONNECT_TIMEOUT, connect(node)).await?, effect) {
        (Ok(node), Effect::Delay(round_trip)) => {
            let before_close = move || {
                checks.blocking_send(request).ok();
                checked.blocking_recv().ok();
            };
            return delay::forward(peer, node, round_trip / 2, before_close).await;
        }
        (Ok(node), Effect::Isolate(id, members)) => {
            isolation::forward(&mut peer, node, id, members).await
        }
        (Err(error), _) => Err(error),
    };
    checks.send(request).await.ok();
    checked.await.ok();
    ended
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::Reservations;
    use std::time::Instant;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    const ROUND_TRIP: Duration = Duration::from_millis(20);

    /// A listening node, and the proxy in front of it.
    struct Setup {
        listener: TcpListener,
        proxy: Proxy,
        _ports: Reservations,
    }

    /// Also returns the peer's and the node's end of a connection through the proxy.
    async fn set_up(effect: Effect) -> (Setup, TcpStream, TcpStream) {
        let mut ports = Reservations::default();
        let listener = TcpListener::bind(ports.reserve_unlocked().unwrap()).await.unwrap();
        let port = Port::bind(ports.reserve_unlocked().unwrap()).unwrap();
        let proxy = start(port, listener.local_addr().unwrap(), effect);
        let peer = connect(&proxy.address).await.unwrap();
        let (node, _) = listener.accept().await.unwrap();
        (Setup { listener, proxy, _ports: ports }, peer, node)
    }

    fn members(is_isolated: bool) -> Members {
        Members::from([(1, Member { pid: None, is_isolated })])
    }

    #[tokio::test]
    async fn each_direction_takes_at_least_half_the_round_trip() {
        let (_setup, mut from, mut to) = set_up(Effect::Delay(ROUND_TRIP)).await;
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
        let (_setup, mut peer, mut node) = set_up(Effect::Delay(ROUND_TRIP)).await;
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
        let (_members, current) = watch::channel(members(false));
        for effect in [Effect::Delay(ROUND_TRIP), Effect::Isolate(1, current)] {
            let (setup, mut peer, node) = set_up(effect).await;
            let address = &setup.proxy.address;
            let node_address = setup.listener.local_addr().unwrap();
            drop((setup.listener, node));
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
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    async fn the_bytes_for_an_isolated_node_arrive_after_the_repair() {
        let (changes, current) = watch::channel(members(true));
        let (_setup, mut peer, mut node) = set_up(Effect::Isolate(1, current)).await;
        peer.write_u8(7).await.unwrap();
        timeout(ROUND_TRIP, node.read_u8()).await.unwrap_err();
        changes.send_replace(members(false));
        assert_eq!(node.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn dropping_the_proxy_closes_its_connections() {
        let (setup, mut peer, mut node) = set_up(Effect::Delay(ROUND_TRIP)).await;
        drop(setup);
        peer.read_u8().await.unwrap_err();
        node.read_u8().await.unwrap_err();
    }
}
