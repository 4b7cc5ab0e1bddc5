//! Heals the metadata log while the broker starts. Nothing else can run without it.

use super::advice::describe_wait;
use raft::{Fault, Group, GroupSpec, Member, Node, NodeId, Verdict};
use server_core::metadata::{Image, METADATA_GROUP, MetadataMachine, Software};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long a start waits for other nodes to provide the damaged entries.
const WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node whose entries are lost keeps answering, so that its peers reach a verdict too.
const LINGER: Duration = Duration::from_secs(3);
/// The attempts to open a log in which healing finds nothing more to do. Each can reveal damage in
/// one further segment.
const OPENS_MAX: u32 = 8;

/// Opens the metadata group, and first heals its log from `peers` if it is damaged.
pub(crate) async fn open_metadata(
    node: &Node,
    spec: &GroupSpec,
    software: &Software,
    peers: &[NodeId],
) -> io::Result<(Group, watch::Receiver<Arc<Image>>)> {
    let deadline = Instant::now() + WAIT_MAX;
    let mut verdict = Verdict::Intact;
    let mut opens = 0;
    loop {
        let (machine, images) = MetadataMachine::new(software.clone());
        let error = match node.open(spec.clone(), Box::new(machine)).await {
            Ok(group) => return Ok((group, images)),
            Err(error) if storage::fault::of_storage(&error) == Some(Fault::Damaged) => error,
            Err(error) => return Err(error),
        };
        opens += 1;
        let remedy = match verdict {
            Verdict::Intact if opens == OPENS_MAX => return Err(error),
            Verdict::Intact => {
                verdict = heal_until(node, peers, deadline).await?;
                continue;
            }
            Verdict::Waiting { damage, silent, .. } if damage.tail.is_some() => format!(
                "{}; keep this directory, and make sure that the other nodes run and are reachable. \
                 If a majority has lost the end of this log, run `ottla recover metadata --damaged \
                 NODES` on the node that has not",
                describe_wait(&damage, &silent)
            ),
            Verdict::Waiting { damage, silent, .. } => format!(
                "{}; keep this directory, and make sure that the other nodes run and are reachable. \
                 If they are lost, see `ottla recover metadata`",
                describe_wait(&damage, &silent)
            ),
            Verdict::Lost(damage) => format!(
                "{damage}, and no other node has them; keep this directory, and see `ottla recover \
                 metadata`"
            ),
        };
        return Err(storage::fault::with_message(&error, format!("{error}; {remedy}")));
    }
}

async fn heal_until(node: &Node, peers: &[NodeId], deadline: Instant) -> io::Result<Verdict> {
    // Incarnations matter only for records that differ, and this log has no records.
    let own = Member::initial(node.id());
    let peers: Vec<Member> = peers.iter().copied().map(Member::initial).collect();
    loop {
        let verdict = node.heal(METADATA_GROUP, own, &peers, raft::Cut::Anywhere).await?;
        if verdict == Verdict::Intact || peers.is_empty() || Instant::now() >= deadline {
            return Ok(verdict);
        }
        if matches!(verdict, Verdict::Lost(_)) {
            sleep(LINGER).await;
            return Ok(verdict);
        }
        sleep(RETRY_INTERVAL).await;
    }
}
