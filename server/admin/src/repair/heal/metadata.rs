//! Heals the metadata log while the broker starts. Nothing else can run without it.

use super::attempt::Attempt;
use crate::census::METADATA_LOG;
use crate::repair::advice::Context;
use crate::repair::plan::{Answer, Awaited, Cut, Facts, Step};
use raft::{Fault, Group, GroupSpec, Member, Node, NodeId};
use server_core::metadata::{Image, METADATA_GROUP, MetadataMachine, Software};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::Store;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long a start waits for other nodes to provide the damaged entries.
const WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node whose entries are lost keeps answering, so that its peers reach a verdict too.
const LINGER: Duration = Duration::from_secs(3);
/// The attempts to open a log. Each can reveal damage in one further segment.
const OPENS_MAX: u32 = 8;

/// Opens the metadata group, and first heals its log from `peers` if it is damaged.
pub(crate) async fn open_metadata(
    (node, store): (&Node, &Store),
    spec: &GroupSpec,
    software: &Software,
    peers: &[NodeId],
) -> io::Result<(Group, watch::Receiver<Arc<Image>>)> {
    let deadline = Instant::now() + WAIT_MAX;
    let mut remedy = None;
    let mut opens = 0;
    loop {
        let (machine, images) = MetadataMachine::new(software.clone());
        let error = match node.open(spec.clone(), Box::new(machine)).await {
            Ok(group) => return Ok((group, images)),
            Err(error) => error,
        };
        opens += 1;
        if let Some(remedy) = remedy {
            return Err(storage::fault::with_message(
                &error,
                format!("{error}; {remedy}; keep this directory"),
            ));
        } else if storage::fault::of_storage(&error) != Some(Fault::Damaged) || opens == OPENS_MAX {
            return Err(error);
        }
        remedy = heal_until(node, store, peers, deadline).await?;
    }
}

/// Returns the advice for the damage that remains.
async fn heal_until(
    node: &Node,
    store: &Store,
    peers: &[NodeId],
    deadline: Instant,
) -> io::Result<Option<String>> {
    loop {
        let (cut, tier, controller) = (Cut::Anywhere, Answer::NoSource, Answer::NoSource);
        let facts = Facts { cut, tier, controller, ..Facts::default() };
        // Incarnations matter only for records that differ, and this log has no records.
        let (group, own) = (METADATA_GROUP, Member::initial(node.id()));
        let others = peers.iter().copied().map(Member::initial).collect();
        let mut attempt =
            Attempt { node, store, group, own, peers: others, facts, has_stand_ins: false };
        let Step::Wait(awaited) = attempt.advance().await? else { return Ok(None) };
        let is_lost = awaited == Awaited::Consent;
        if is_lost || Instant::now() >= deadline {
            sleep(if is_lost && !peers.is_empty() { LINGER } else { Duration::ZERO }).await;
            let context = Context { name: METADATA_LOG, ..Context::default() };
            return Ok(Some(context.on_damage(&attempt.facts.damage, &awaited).reason));
        }
        sleep(RETRY_INTERVAL).await;
    }
}
