//! A second HTTP port of a node, which forwards each connection to the first.
//!
//! It runs in the node's process, so that it refuses connections once the node has exited. A client
//! can then tell that its request was not received.

use std::io;
use std::net::SocketAddr;
use testbed::{Port, Proxy, connect};
use tokio::io::copy_bidirectional;

/// Forwards the connections to `alias` to `node`, until the returned proxy is dropped. The node
/// runs even if that fails.
pub(super) fn start(alias: Option<SocketAddr>, node: SocketAddr) -> Option<Proxy> {
    let alias = alias?;
    let proxy = forward(alias, node);
    proxy.inspect_err(|error| tracing::warn!("http cannot also listen on {alias}: {error}")).ok()
}

fn forward(alias: SocketAddr, node: SocketAddr) -> io::Result<Proxy> {
    // Allow only loopback addresses, because the node sees every forwarded client as a local one.
    if !alias.ip().is_loopback() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a loopback address"));
    }
    Ok(Port::bind(alias)?.serve(move |mut client| async move {
        copy_bidirectional(&mut client, &mut connect(node).await?).await
    }))
}
