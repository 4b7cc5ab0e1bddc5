//! The HTTP address that survives any node. It forwards TCP connections, so TLS and HTTP/2 pass
//! through, and it never repeats a request.
//!
//! - A connection is closed when its node is paused or isolated, so that the client reconnects.
//! - Connections are refused while no node runs, so that a client knows that nothing was received.

use super::state::{NodeStatus, NodeStatuses, State};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The maximum number of forwarded connections. Further ones wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 4096;
/// The pause after a failure to accept or to listen.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves `address` until the returned task is dropped.
pub(super) async fn start(address: &str, mut statuses: NodeStatuses) -> io::Result<JoinSet<()>> {
    let mut listener = TcpListener::bind(address).await?;
    let address = listener.local_addr()?;
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            serve(listener, &statuses, &mut connections).await;
            if statuses.wait_for(|nodes| !candidates(nodes).is_empty()).await.is_err() {
                return;
            }
            listener = listen_again(address).await;
        }
    });
    Ok(task)
}

/// Accepts connections until no node runs.
async fn serve(listener: TcpListener, statuses: &NodeStatuses, connections: &mut JoinSet<()>) {
    let mut changes = statuses.clone();
    while !candidates(&changes.borrow_and_update()).is_empty() {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((client, _)) => drop(connections.spawn(relay(client, statuses.clone()))),
                Err(_) => sleep(RETRY_DELAY).await,
            },
            Some(_) = connections.join_next() => {}
            Ok(()) = changes.changed() => {}
        }
    }
}

async fn listen_again(address: SocketAddr) -> TcpListener {
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

async fn relay(mut client: TcpStream, mut statuses: NodeStatuses) {
    let nodes = statuses.borrow().clone();
    for node in candidates(&nodes) {
        let Ok(mut upstream) = TcpStream::connect(&node.plan.http).await else { continue };
        // A failure only costs latency.
        client.set_nodelay(true).and(upstream.set_nodelay(true)).ok();
        tokio::select! {
            biased;
            _ = statuses.wait_for(|nodes| must_leave(nodes, node.plan.id)) => {}
            _ = copy_bidirectional(&mut client, &mut upstream) => {}
        }
        return;
    }
}

/// Returns the nodes to try for a new connection. The one that has run undisturbed for longest is
/// first, because the others may still be catching up. Isolated nodes are the last resort: they can
/// at least explain the outage.
fn candidates(nodes: &[NodeStatus]) -> Vec<&NodeStatus> {
    let mut running: Vec<_> = nodes.iter().filter(|node| node.state == State::Running).collect();
    running.sort_by_key(|node| (node.isolated, node.changed));
    running
}

/// Returns whether the connections to node `id` must be closed. A node that stops closes them
/// itself, after its last responses.
fn must_leave(nodes: &[NodeStatus], id: u64) -> bool {
    let has_alternative = nodes.iter().any(NodeStatus::is_usable);
    let is_cut_off =
        |it: &NodeStatus| it.state == State::Paused || (it.isolated && has_alternative);
    nodes.iter().any(|node| node.plan.id == id && is_cut_off(node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use State::{Killed, Paused, Running, Stopping};

    #[test]
    fn connections_go_to_a_node_without_a_fault() {
        for (first, is_isolated, second, order, leaves_first) in [
            (Running, false, Running, &[1, 2][..], false),
            (Running, true, Running, &[2, 1], true),
            (Running, true, Killed, &[1], false),
            (Paused, false, Running, &[2], true),
            (Stopping, false, Running, &[2], false),
            (Killed, false, Paused, &[], false),
        ] {
            let nodes =
                [NodeStatus::example(1, first, is_isolated), NodeStatus::example(2, second, false)];
            let ids: Vec<u64> = candidates(&nodes).iter().map(|node| node.plan.id).collect();
            assert_eq!((&ids[..], must_leave(&nodes, 1)), (order, leaves_first), "{nodes:?}");
        }
    }

    #[test]
    fn a_healed_node_is_tried_last() {
        let mut nodes = [1, 2].map(|id| NodeStatus::example(id, Running, false));
        nodes[0].changed = 1;
        assert_eq!(candidates(&nodes)[0].plan.id, 2);
    }
}
