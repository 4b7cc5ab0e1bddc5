//! Somebody at the peers' port who has the cluster's secret and is of no group: he says that he leads, that he has
//! entries, that a log begins a million entries further on; and bytes that are nothing. His connection has to end
//! each time, and the groups must not hear of him. Effect: messages sent, and connections that were ended.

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
use crate::patience::stretched;

/// No node of a run has this id.
const STRANGER: u64 = 99;
/// How far his term is beyond that of the groups: far enough to depose everybody, and no more than may be.
const LEAP: u64 = 1000;
/// The requests of the groups, as their byte in a message.
const VOTE: u8 = 1;
/// The first byte of an answer that refuses.
const REFUSED: u8 = 1;
const APPEND: u8 = 4;
const MARKER: u8 = 5;
/// How long an answer may take, or the end of the connection.
const ANSWER_PATIENCE: Duration = Duration::from_secs(20);

/// What he says, in words, and how.
type ForgedRequest = (&'static str, Lane, u8, Bytes);

pub(super) async fn speaks(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    // Alone, so that a connection that ends was ended because of him.
    let _claim = stage.claim_alone(&nodes).await?;
    let cluster = Arc::clone(&stage.arena.cluster);
    let terms = cluster.leaders().await.into_values().map(|leadership| leadership.term);
    let term = terms.max().unwrap_or(0);
    stage.begins(&nodes, &[]);
    // The metadata's group, and those of the first partitions.
    let groups: Vec<GroupId> =
        (0..=u64::from(cluster.product.partitions)).map(GroupId::new).collect();
    let broke = &mut |promise, seen| stage.broke(promise, seen);
    let effect = speak_as_stranger(&*cluster, &nodes, &groups, term, broke).await?;
    stage.until_whole().await?;
    Ok(effect)
}

/// Says all of it to these groups on each of these nodes. `term` is about theirs.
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
                let refused = |why| io::Error::other(format!("n{node} greets nobody: {why}"));
                let greeted = cluster.greet(*node, lane, &hello_to(*node), None).await?;
                let mut probe = greeted.map_err(refused)?;
                effect.add("messages_sent", 1);
                // To a replica that founded its group.
                let answer = probe.call(kind, group, [&[0; 4], &*body].concat().into());
                match timeout(stretched(ANSWER_PATIENCE), answer).await {
                    Ok(Err(_)) => effect.add("connections_ended", 1),
                    Ok(Ok(answer)) if answer.first() == Some(&REFUSED) => {
                        effect.add("messages_refused", 1);
                    }
                    Ok(Ok(_)) => {
                        let seen = format!("{} answered {what} for group {group}", name_of(*node));
                        broke(Promise::StrangersRefused, seen);
                    }
                    Err(_) => {
                        let seen = format!("{} kept him after {what}", name_of(*node));
                        broke(Promise::StrangersRefused, seen);
                    }
                }
            }
        }
    }
    Ok(effect)
}

/// The stranger's greeting to a node.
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
        ("a vote", Lane::Control, VOTE, vote(term)),
        ("a vote of the last term", Lane::Control, VOTE, vote(u64::MAX)),
        ("an entry", Lane::Data, APPEND, append(term)),
        ("a marker", Lane::Data, MARKER, marker(term)),
        ("nonsense", Lane::Data, APPEND, Bytes::from_static(b"nonsense")),
    ]
}

/// He stands for election, and says that the leader asked him to.
fn vote(term: u64) -> Bytes {
    let last = Some((u64::MAX >> 1, u64::MAX >> 1));
    Probe::body(&(((term, Some(STRANGER)), false), last, true))
}

/// He leads, and the log begins with his one blank entry.
fn append(term: u64) -> Bytes {
    let mut bytes = vec![1];
    bytes.extend(term.to_le_bytes());
    bytes.extend(STRANGER.to_le_bytes());
    // Elected; nothing before the entry; the entry is committed.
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

/// He leads, and a million entries without a record are gone already.
fn marker(term: u64) -> Bytes {
    let membership = (None::<(u64, u64)>, (Vec::<Vec<u64>>::new(), Vec::<u64>::new()));
    let checkpoint = (Some((term, 1_000_000_u64)), membership, 0_u64, 0_u64, Vec::<u8>::new());
    Probe::body(&(((term, Some(STRANGER)), true), checkpoint))
}
