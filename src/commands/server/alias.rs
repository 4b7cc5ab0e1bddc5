//! A second HTTP port of a node, which forwards each connection to the first.
//!
//! It runs in the node's process, so that it refuses connections once the node has exited. A client
//! can then tell that its request was not received.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The maximum number of forwarded connections. Further ones wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 4096;
/// The pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Forwards the connections to `alias` to `node`, until the returned task is dropped. The node runs
/// even if that fails.
pub(super) async fn start(alias: Option<SocketAddr>, node: SocketAddr) -> Option<JoinSet<()>> {
    let alias = alias?;
    let task = forward(alias, node).await;
    task.inspect_err(|error| tracing::warn!("http cannot also listen on {alias}: {error}")).ok()
}

async fn forward(alias: SocketAddr, node: SocketAddr) -> io::Result<JoinSet<()>> {
    // The node sees every forwarded client as a local one.
    if !alias.ip().is_loopback() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a loopback address"));
    }
    let listener = TcpListener::bind(alias).await?;
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((client, _)) => drop(connections.spawn(relay(client, node))),
                    Err(_) => sleep(ACCEPT_BACKOFF).await,
                },
                // An error ends only that connection, and both of its peers notice.
                Some(_) = connections.join_next() => {}
            }
        }
    });
    Ok(task)
}

async fn relay(mut client: TcpStream, node: SocketAddr) -> io::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut node).await.map(drop)
}
