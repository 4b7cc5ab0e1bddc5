//! Sends forged Raft messages from a peer that knows the cluster secret but is not a member of any
//! group.
//!
//! The peer requests votes, appends an entry as leader, claims that a log starts a million entries
//! later, and sends malformed bytes. The node must reject each message or close the connection, and
//! the groups must be unaffected. Measured effect: messages sent, messages rejected and connections
//! closed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::transport::{ConnectionClass, Hello, Probe};
use raft::{GroupId, NodeId};
use tokio::time::timeout;
use uuid::Uuid;

use super::{AttackTarget, Effect, FaultInjection, InjectionError, ViolationCallback};
use crate::cluster::name_of;
use crate::history::Guarantee;
use crate::timeouts::scaled_by_load;

/// The node id of the non-member, which no real node in a run has.
const NON_MEMBER_ID: u64 = 99;
/// How far the forged term is ahead of the groups' terms: enough to depose every leader, but within
/// the allowed jump.
const TERM_JUMP: u64 = 1000;
/// The message type byte of a vote request.
const VOTE: u8 = 1;
/// The first byte of a response that rejects the request.
const REJECTED: u8 = 1;
const APPEND: u8 = 4;
const MARKER: u8 = 5;
/// How long to wait for a response or for the connection to close.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A forged request: its description, connection class, message type and body.
type ForgedRequest = (&'static str, ConnectionClass, u8, Bytes);

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    // Run exclusively, so that no other fault can be the cause of a closed connection.
    let _claim = fault.claim_exclusive(&nodes).await?;
    let cluster = Arc::clone(&fault.context.cluster);
    let terms = cluster.leaders().await.into_values().map(|leadership| leadership.term);
    let term = terms.max().unwrap_or(0);
    fault.record_start(&nodes, &[]);
    // Target the metadata group and the groups of the first partitions.
    let groups: Vec<GroupId> =
        (0..=u64::from(cluster.product.partitions)).map(GroupId::new).collect();
    let on_violation = &mut |guarantee, detail| fault.add_violation(guarantee, detail);
    let effect = send_forged_requests(&*cluster, &nodes, &groups, term, on_violation).await?;
    fault.wait_in_sync().await?;
    Ok(effect)
}

/// Sends every forged request to each of `groups` on each of `nodes`. `term` is roughly the groups'
/// current term.
pub async fn send_forged_requests(
    cluster: &impl AttackTarget,
    nodes: &[u8],
    groups: &[GroupId],
    term: u64,
    on_violation: ViolationCallback<'_>,
) -> Result<Effect, InjectionError> {
    let mut effect = Effect::default();
    for node in nodes {
        for group in groups.iter().copied() {
            for (description, class, kind, body) in forged_requests(term + TERM_JUMP) {
                let rejected =
                    |reason| io::Error::other(format!("n{node} rejected the handshake: {reason}"));
                let handshake = cluster.greet(*node, class, &hello_to(*node), None).await?;
                let mut probe = handshake.map_err(rejected)?;
                effect.add("messages_sent", 1);
                // The zero prefix addresses a replica that is an initial member of its group.
                let response = probe.call(kind, group, [&[0; 4], &*body].concat().into());
                match timeout(scaled_by_load(RESPONSE_TIMEOUT), response).await {
                    Ok(Err(_)) => effect.add("connections_ended", 1),
                    Ok(Ok(response)) if response.first() == Some(&REJECTED) => {
                        effect.add("messages_refused", 1);
                    }
                    Ok(Ok(_)) => {
                        let detail =
                            format!("{} accepted {description} for group {group}", name_of(*node));
                        on_violation(Guarantee::StrangersRefused, detail);
                    }
                    Err(_) => {
                        let detail =
                            format!("{} kept the connection after {description}", name_of(*node));
                        on_violation(Guarantee::StrangersRefused, detail);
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
        from: NodeId(NON_MEMBER_ID),
        to: NodeId(u64::from(node)),
        to_disk: Uuid::nil(),
        cluster: Uuid::nil(),
        disk: Uuid::from_u128(u128::from(NON_MEMBER_ID)),
        address: String::new(),
        run: Uuid::nil(),
        proved: false,
    }
}

fn forged_requests(term: u64) -> [ForgedRequest; 5] {
    [
        ("a vote request", ConnectionClass::Control, VOTE, vote(term)),
        ("a vote request for the maximum term", ConnectionClass::Control, VOTE, vote(u64::MAX)),
        ("an entry", ConnectionClass::Data, APPEND, append(term)),
        ("a marker", ConnectionClass::Data, MARKER, marker(term)),
        ("a malformed message", ConnectionClass::Data, APPEND, Bytes::from_static(b"nonsense")),
    ]
}

/// Encodes a vote request that claims to be part of a leadership transfer.
fn vote(term: u64) -> Bytes {
    let last = Some((u64::MAX >> 1, u64::MAX >> 1));
    Probe::body(&(((term, Some(NON_MEMBER_ID)), false), last, true))
}

/// Encodes an append request from the non-member as leader, with one blank entry at the start of
/// the log.
fn append(term: u64) -> Bytes {
    let mut bytes = vec![1];
    bytes.extend(term.to_le_bytes());
    bytes.extend(NON_MEMBER_ID.to_le_bytes());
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

/// Encodes a marker from the non-member as leader, which claims that a million entries without
/// records were purged.
fn marker(term: u64) -> Bytes {
    let membership = (None::<(u64, u64)>, (Vec::<Vec<u64>>::new(), Vec::<u64>::new()));
    let checkpoint = (Some((term, 1_000_000_u64)), membership, 0_u64, 0_u64, Vec::<u8>::new());
    Probe::body(&(((term, Some(NON_MEMBER_ID)), true), checkpoint))
}
