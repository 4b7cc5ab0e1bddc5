//! Sends forged Raft messages from a peer that knows the cluster secret but is not a member of any group.
//!
//! The peer requests votes, appends an entry as leader, claims that a log starts a million entries later, and sends
//! malformed bytes. The node must reject each message or close the connection, and the groups must be unaffected.
//! Measured effect: messages sent, messages rejected and connections closed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::transport::{Hello, Lane, Probe};
use raft::{GroupId, NodeId};
use tokio::time::timeout;
use uuid::Uuid;

use super::{Attacked, Broke, Effect, Strike, Trouble};
use crate::cluster::name_of;
use crate::history::Promise;
use crate::timeouts::stretched;

/// The node id of the non-member, which no real node in a run has.
const STRANGER: u64 = 99;
/// How far the forged term is ahead of the groups' terms: enough to depose every leader, but within the allowed jump.
const LEAP: u64 = 1000;
/// The message type byte of a vote request.
const VOTE: u8 = 1;
/// The first byte of a response that rejects the request.
const REFUSED: u8 = 1;
const APPEND: u8 = 4;
const MARKER: u8 = 5;
/// How long to wait for a response or for the connection to close.
const ANSWER_PATIENCE: Duration = Duration::from_secs(20);

/// A forged request: its description, connection class, message type and body.
type ForgedRequest = (&'static str, Lane, u8, Bytes);

pub(super) async fn speaks(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    // Run exclusively, so that no other fault can be the cause of a closed connection.
    let _claim = stage.claim_alone(&nodes).await?;
    let cluster = Arc::clone(&stage.arena.cluster);
    let terms = cluster.leaders().await.into_values().map(|leadership| leadership.term);
    let term = terms.max().unwrap_or(0);
    stage.begins(&nodes, &[]);
    // Target the metadata group and the groups of the first partitions.
    let groups: Vec<GroupId> =
        (0..=u64::from(cluster.product.partitions)).map(GroupId::new).collect();
    let broke = &mut |promise, seen| stage.broke(promise, seen);
    let effect = speak_as_stranger(&*cluster, &nodes, &groups, term, broke).await?;
    stage.until_whole().await?;
    Ok(effect)
}

/// Sends every forged request to each of `groups` on each of `nodes`. `term` is roughly the groups' current term.
pub async fn speak_as_stranger(
    cluster: &impl Attacked,
    nodes: &[u8],
    groups: &[GroupId],
    term: u64,
    broke: Broke<'_>,
) -> Result<Effect, Trouble> {
    let mut effect = Effect::default();
    for node in nodes {
        for group in groups.iter().copied() {
            for (what, lane, kind, body) in said(term + LEAP) {
                let refused =
                    |why| io::Error::other(format!("n{node} rejected the handshake: {why}"));
                let greeted = cluster.greet(*node, lane, &hello_to(*node), None).await?;
                let mut probe = greeted.map_err(refused)?;
                effect.add("messages_sent", 1);
                // The zero prefix addresses a replica that is an initial member of its group.
                let answer = probe.call(kind, group, [&[0; 4], &*body].concat().into());
                match timeout(stretched(ANSWER_PATIENCE), answer).await {
                    Ok(Err(_)) => effect.add("connections_ended", 1),
                    Ok(Ok(answer)) if answer.first() == Some(&REFUSED) => {
                        effect.add("messages_refused", 1);
                    }
                    Ok(Ok(_)) => {
                        let seen = format!("{} accepted {what} for group {group}", name_of(*node));
                        broke(Promise::StrangersRefused, seen);
                    }
                    Err(_) => {
                        let seen = format!("{} kept the connection after {what}", name_of(*node));
                        broke(Promise::StrangersRefused, seen);
                    }
                }
            }
        }
    }
    Ok(effect)
}

/// Returns the non-member's handshake message for `node`.
pub(super) fn hello_to(node: u8) -> Hello {
    Hello {
        from: NodeId(STRANGER),
        to: NodeId(u64::from(node)),
        to_disk: Uuid::nil(),
        cluster: Uuid::nil(),
        disk: Uuid::from_u128(u128::from(STRANGER)),
        address: String::new(),
        run: Uuid::nil(),
        proved: false,
    }
}

fn said(term: u64) -> [ForgedRequest; 5] {
    [
        ("a vote request", Lane::Control, VOTE, vote(term)),
        ("a vote request for the maximum term", Lane::Control, VOTE, vote(u64::MAX)),
        ("an entry", Lane::Data, APPEND, append(term)),
        ("a marker", Lane::Data, MARKER, marker(term)),
        ("a malformed message", Lane::Data, APPEND, Bytes::from_static(b"nonsense")),
    ]
}

/// Encodes a vote request that claims to be part of a leadership transfer.
fn vote(term: u64) -> Bytes {
    let last = Some((u64::MAX >> 1, u64::MAX >> 1));
    Probe::body(&(((term, Some(STRANGER)), false), last, true))
}

/// Encodes an append request from the non-member as leader, with one blank entry at the start of the log.
fn append(term: u64) -> Bytes {
    let mut bytes = vec![1];
    bytes.extend(term.to_le_bytes());
    bytes.extend(STRANGER.to_le_bytes());
    // The vote is committed, there is no previous entry, and a commit position follows.
    bytes.extend([1, 0, 1]);
    bytes.extend(term.to_le_bytes());
    bytes.extend(0_u64.to_le_bytes());
    bytes.extend(1_u32.to_le_bytes());
    bytes.extend(term.to_le_bytes());
    bytes.extend(0_u64.to_le_bytes());
    bytes.push(0);
    bytes.extend(0_u32.to_le_bytes());
    bytes.into()
}

/// Encodes a marker from the non-member as leader, which claims that a million entries without records were purged.
fn marker(term: u64) -> Bytes {
    let membership = (None::<(u64, u64)>, (Vec::<Vec<u64>>::new(), Vec::<u64>::new()));
    let checkpoint = (Some((term, 1_000_000_u64)), membership, 0_u64, 0_u64, Vec::<u8>::new());
    Probe::body(&(((term, Some(STRANGER)), true), checkpoint))
}
