//! Inspects replicas for a recovery, including those that are stopped or cannot be opened.

use super::choice::Inspection;
use crate::census::ReplicaEnd;
use crate::repair::Repairs;
use raft::{Fault, GroupId, Index, NodeId, Offset};
use serde::{Deserialize, Serialize};
use server_broker::routing::{Call, NotServed, RetrySafety, Serve, Target, plain_messages};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use server_core::tasks::blocking;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use storage::{Log, Note, Remains, Store, codec};
use tokio::time::{Instant, sleep};

/// The maximum number of replicas in one call.
const INSPECTED_MAX: usize = 256;
/// The maximum number of holes that are reported. A log with more counts as not verified.
const HOLES_MAX: usize = 256;
/// The polling interval while a broker opens its replicas.
const OPENING_INTERVAL: Duration = Duration::from_millis(50);

/// Requests the condition of a broker's replicas.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct InspectReplicas {
    groups: Vec<GroupId>,
    /// The revision of the metadata that places them there.
    revision: u64,
    /// The time that the broker may spend on reading the logs.
    verify_for: Duration,
}

impl Call for InspectReplicas {
    type Reply = Vec<Inspection>;
    const KIND: u8 = 240;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

plain_messages!(InspectReplicas);

impl Repairs {
    /// Inspects a broker's replicas as of a `revision`, and verifies as many as it can until
    /// `verify_until`. Returns `None` if the broker does not respond.
    pub(super) async fn inspect(
        &self,
        (broker, groups): (NodeId, &[GroupId]),
        revision: u64,
        verify_until: Instant,
        deadline: Instant,
    ) -> Option<Vec<Inspection>> {
        let mut found = Vec::new();
        for groups in groups.chunks(INSPECTED_MAX) {
            let verify_for = verify_until.saturating_duration_since(Instant::now());
            let call = InspectReplicas { groups: groups.to_vec(), revision, verify_for };
            found.extend(self.call_node(broker, METADATA_GROUP, call, deadline).await.ok()?.ok()?);
        }
        Some(found)
    }
}

impl Serve<InspectReplicas> for Repairs {
    async fn serve(
        &self,
        _: &Target,
        call: InspectReplicas,
        deadline: Instant,
    ) -> Result<Vec<Inspection>, NotServed> {
        let now = Instant::now();
        let verify_until = now + call.verify_for.min(deadline.saturating_duration_since(now));
        self.replicas.hosted().await_reconciled(call.revision, &[], deadline).await?;
        let image = self.router.image();
        // A replica that is not open yet must not be taken for a lost one.
        while let Some(backlog) = self.replicas.hosted().reconciliation_backlog(&image) {
            if Instant::now() >= deadline {
                return Err(Error::new(ErrorKind::NotReady, backlog).into());
            }
            sleep(OPENING_INTERVAL).await;
        }
        let node = self.router.node();
        let faults: BTreeMap<_, _> = node.damaged().into_iter().chain(node.broken()).collect();
        let transient =
            [Fault::NoSpace, Fault::NoDescriptors].map(|fault| node.stopped_by(fault)).concat();
        let mut all = Vec::new();
        for id in call.groups.into_iter().take(INSPECTED_MAX) {
            let group = node.group(id);
            let end = group.as_ref().map(|group| self.census.log_end(group));
            let is_cut = group.as_ref().is_some_and(|group| is_below_floor(group.log()));
            let retained_from = group.as_ref().map_or(0, |group| group.watermark().log_start.get());
            let unknown =
                ReplicaEnd { group: id, last: (0, 0), log_start: 0, high_watermark: 0, end: 0 };
            let mut found = Inspection {
                end: end.unwrap_or(unknown),
                has_known_end: end.is_some(),
                is_running: self.is_running(id),
                fault: faults.get(&id).cloned(),
                is_transient: transient.contains(&id),
                is_verified: false,
                holes: Vec::new(),
                first_index: 0,
                missing: retained_from..end.map_or(0, |end| end.log_start),
            };
            if Instant::now() < verify_until {
                let store = self.replicas.store().clone();
                let known = found.clone();
                match blocking(move || verify(&store, known, verify_until)).await {
                    Ok(Ok(verified)) => found = verified,
                    Ok(Err(error)) => {
                        let fault = storage::fault::of_storage(&error);
                        found.is_transient |= fault.is_some_and(Fault::is_transient);
                        found.fault.get_or_insert_with(|| error.to_string());
                    }
                    Err(_) => {}
                }
            }
            found.has_known_end &= !is_cut;
            all.push(found);
        }
        Ok(all)
    }
}

/// Returns whether a log has dropped a damaged end, and may not have received it again.
fn is_below_floor(log: &Log) -> bool {
    let floor =
        log.note(Note::VoteFloor).and_then(|row| row.as_deref().map(codec::decode).transpose());
    floor.map_or(true, |floor| log.state().last < floor)
}

/// Finds the ends of a log, and reads it for damage until `deadline`.
fn verify(store: &Store, mut found: Inspection, deadline: Instant) -> io::Result<Inspection> {
    let group = found.end.group;
    let mut damage = store.damage(group)?;
    let outline = store.outline(group)?;
    let first = outline.purged.map_or(Index::ZERO, |purged| purged.index.next());
    let end = outline.last().map_or(first, |last| last.index.next());
    let end = damage.holes.iter().map(|hole| hole.entries.end).fold(end, Index::max);
    found.first_index = first.get();
    if !found.has_known_end {
        let last = end.previous().unwrap_or_default();
        let start = Remains::of(store.state(), group)
            .purged()?
            .map_or(Offset::ZERO, |purged| purged.next_offset);
        let intact =
            store.read_intact(group, last..end, 1)?.pop().map(|it| it.header.next_offset());
        let ends = damage.holes.iter().map(|hole| hole.offsets.end).chain(intact);
        found.end.last = (outline.last().map_or(0, |last| last.term.get()), last.get());
        // A log with packs may start at 0, because packs hold records from before the purge point.
        let has_packs = Remains::of(store.state(), group).pack_index()?.is_some();
        found.end.log_start = if has_packs { 0 } else { start.get() };
        found.end.end = ends.fold(start, Offset::max).get();
        found.has_known_end = damage.tail.is_none();
    }
    let mut next = first;
    let mut entries = store.intact_entries(group, first..end);
    while next < end && found.holes.len() <= HOLES_MAX && Instant::now() < deadline {
        let index = entries.next().transpose()?.map_or(end, |entry| entry.header.position.index);
        found.holes.extend((next < index).then(|| next.get()..index.get()));
        next = index.next();
    }
    // A running replica may have purged entries during the scan.
    let purged = store.outline(group)?.purged.map_or(0, |purged| purged.index.next().get());
    found.holes.retain(|hole| hole.end > purged);
    found.is_verified = next >= end && found.holes.len() <= HOLES_MAX;
    found.holes.truncate(HOLES_MAX);
    damage = store.damage(group)?;
    found.holes.extend(damage.tail.map(|tail| tail.from.get()..u64::MAX));
    if !damage.is_empty() {
        found.fault = Some(damage.to_string());
    } else if let Some(hole) = found.holes.first() {
        found.fault = Some(format!("entries {} to {} are damaged", hole.start, hole.end - 1));
    }
    Ok(found)
}
