//! One connection that is silent while either of its nodes is isolated. As in a real network
//! partition, its sockets stay open, and its bytes arrive after the repair.

use crate::owner::find_owner;
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{BufReader, copy_buf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::sleep;

/// How long a connection is held before it is closed. Peers keep dialling an isolated node, so
/// their abandoned connections would otherwise accumulate.
const HOLD_MAX: Duration = Duration::from_secs(15);
/// The maximum size of one read.
const CHUNK_BYTES_MAX: usize = 64 << 10;

/// A node's details, as a proxy needs them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// The process id, unless the node is down.
    pub pid: Option<u32>,
    /// Whether its traffic with all peers is held.
    pub is_isolated: bool,
}

/// The nodes of a cluster, by id.
pub type Members = BTreeMap<u64, Member>;

/// The process that opened a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The lookup has not finished, or has failed.
    Unknown,
    Node(u64),
    /// Any other process, such as a node that joined by hand.
    Other,
}

/// Forwards a connection from `peer` to node `id`, until one of them closes it.
pub(super) async fn forward(
    peer: &mut TcpStream,
    mut node: TcpStream,
    id: u64,
    mut members: watch::Receiver<Members>,
) -> io::Result<()> {
    let processes = members.borrow().iter().filter_map(|(&id, it)| Some((id, it.pid?))).collect();
    let mut lookup = pin!(find_owner(peer, processes));
    let mut is_looking = true;
    let mut source = Source::Unknown;
    let (from_peer, mut to_peer) = peer.split();
    let (from_node, mut to_node) = node.split();
    let mut from_peer = BufReader::with_capacity(CHUNK_BYTES_MAX, from_peer);
    let mut from_node = BufReader::with_capacity(CHUNK_BYTES_MAX, from_node);
    let mut requests = pin!(copy_buf(&mut from_peer, &mut to_node));
    let mut responses = pin!(copy_buf(&mut from_node, &mut to_peer));
    loop {
        let is_held = is_held(&members.borrow_and_update(), source, id);
        if is_held && !is_looking && source == Source::Unknown {
            // Close a link of unknown origin instead of holding it. If it connects two healthy
            // nodes, they reconnect at once.
            return Ok(());
        }
        tokio::select! {
            biased;
            changed = members.changed() => changed.map_err(io::Error::other)?,
            owner = &mut lookup, if is_looking => {
                is_looking = false;
                source = owner.map_or(Source::Unknown, |it| it.map_or(Source::Other, Source::Node));
            }
            () = sleep(HOLD_MAX), if is_held => return Ok(()),
            ended = &mut responses, if !is_held => return ended.map(drop),
            ended = &mut requests, if !is_held => return ended.map(drop),
        }
    }
}

fn is_held(members: &Members, source: Source, target: u64) -> bool {
    let mut isolated = members.iter().filter(|(_, member)| member.is_isolated).map(|(&id, _)| id);
    isolated.any(|id| id == target || [Source::Node(id), Source::Unknown].contains(&source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_links_of_an_isolated_node_are_held() {
        let isolate = |isolated| {
            Members::from(
                [1, 2, 3].map(|id| (id, Member { pid: None, is_isolated: id == isolated })),
            )
        };
        for (source, target, expected) in [
            (Source::Node(1), 2, true),
            (Source::Node(2), 1, true),
            (Source::Node(2), 3, false),
            (Source::Other, 1, true),
            (Source::Other, 2, false),
            (Source::Unknown, 2, true),
        ] {
            assert_eq!(is_held(&isolate(1), source, target), expected, "{source:?} to {target}");
            assert!(!is_held(&isolate(0), source, target));
        }
    }
}
