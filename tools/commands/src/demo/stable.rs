//! The HTTP address that survives any node. It forwards TCP connections, so TLS and HTTP/2 pass
//! through, and it never repeats a request.
//!
//! - A connection is closed when its node is paused or isolated, so that the client reconnects.
//! - Connections are refused while no node runs, so that a client knows that nothing was received.

use super::state::{NodeStatus, NodeStatuses, State};
use std::io;
use testbed::{Port, Proxy, connect};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;

/// Serves `address` until the returned proxy is dropped.
pub(super) fn start(address: &str, statuses: NodeStatuses) -> io::Result<Proxy> {
    Ok(Port::bind(address)?.spawn(|mut port| async move {
        let mut changes = statuses.clone();
        let is_down = |nodes: &Vec<NodeStatus>| candidates(nodes).is_empty();
        loop {
            let outage = async { drop(changes.wait_for(is_down).await) };
            port.serve_until(|client| relay(client, statuses.clone()), outage).await;
            if changes.wait_for(|nodes| !is_down(nodes)).await.is_err() {
                return;
            }
        }
    }))
}

async fn relay(mut client: TcpStream, mut statuses: NodeStatuses) {
    let nodes = statuses.borrow().clone();
    for node in candidates(&nodes) {
        let Ok(mut upstream) = connect(&node.plan.http).await else { continue };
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
