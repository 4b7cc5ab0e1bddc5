//! Repacks the start of a partition that this node leads. [`server_core::compaction`] has the
//! rules.

use super::throttle::throttle;
use crate::repair::Repairs;
use raft::{Group, Offset, Outcome, Position, Role, Term};
use server_broker::replicas::Replicas;
use server_core::compaction::{PACKS_MAX, Packer, repack_range};
use server_core::metadata::Image;
use server_core::partition::{Digest, PartitionState, epoch_starts};
use server_core::tasks::blocking;
use std::io;
use std::ops::Range;
use std::time::Duration;
use storage::pack::{PackIndex, PackSummary};
use storage::{SealedEnd, planted};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The timeout of each proposal. After a failure, the next check starts again.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);

/// One attempt to repack a partition.
pub(super) struct Repack<'a> {
    pub(super) replicas: &'a Replicas,
    pub(super) repairs: &'a Repairs,
    pub(super) image: &'a Image,
    pub(super) group: &'a Group,
    pub(super) state: &'a PartitionState,
    pub(super) is_compacted: bool,
}

impl Repack<'_> {
    /// Repacks the partition if that is due, and returns the offsets that are packed now. Dropping
    /// the future leaves packs without an index, which have no effect and are purged with the next
    /// prefix.
    pub(super) async fn run(&self, permits: &Semaphore) -> io::Result<Option<Range<Offset>>> {
        if planted!(NeverRepacked) {
            return Ok(None);
        }
        let Role::Leading { term } = self.group.role() else { return Ok(None) };
        // Repack only a complete log without known differences, because the packs replace the
        // records of every replica.
        if !self.group.has_log_start() || !self.group.differences().is_empty() {
            return Ok(None);
        }
        let decisions = &self.state.compactions;
        let goal = decisions.snapshot().goal();
        if self.is_compacted && goal != decisions.reached() {
            return Ok(None);
        }
        let log = self.group.log().clone();
        let watermark = self.group.watermark();
        let evicted = self.state.tier.evicted().unwrap_or(0);
        let start = watermark.log_start.max(Offset::new(evicted));
        // List the segments before measuring their records. A segment that was sealed in between
        // would count as freed but not as live, and be rewritten although it is full of records.
        let segments = log.sealed_ends();
        let (end, live_bytes) = if self.is_compacted {
            (goal.upto, decisions.progress().live_bytes)
        } else {
            let end = Offset::new(self.state.transactions.last_stable_offset(&watermark));
            let log = log.clone();
            let (sealed, _) = blocking(move || log.record_ends()).await??;
            let is_live =
                |it: &&SealedEnd| start < it.marker.next_offset && it.marker.next_offset <= end;
            (end, sealed.iter().filter(is_live).map(|it| it.bytes).sum())
        };
        let range = repack_range(&segments, log.packs().as_deref(), start..end, live_bytes);
        let Some(range) = range.filter(|_| self.has_disk_space()) else { return Ok(None) };
        // Waiting here would delay the topic's next compaction. The next check tries again.
        let Ok(_permit) = permits.try_acquire() else { return Ok(None) };

        let agreed = self.repairs.agreed_digest(self.group, range.clone()).await?;
        let (packs, packed) = self.append_packs(range.clone(), term).await?;
        if packed != agreed {
            return Err(io::Error::other("the packs differ from the records that were compared"));
        }
        let end = range.end.get();
        let epochs = blocking(move || epoch_starts(&log, end)).await??;
        let epochs = epochs.iter().map(|it| (Term::new(it.epoch), Offset::new(it.start_offset)));
        let index = PackIndex::new(range.start, packs, epochs.collect())?;
        // Give up if the goal has changed, because a replica that has reached a later goal would
        // not compact these packs to it. The check cannot race: all earlier proposals are applied
        // by now, and only the caller's task proposes goals in this term.
        if goal != decisions.snapshot().goal() || !self.group.differences().is_empty() {
            return Ok(None);
        }
        appended(self.group.propose_pack_index(&index, term, deadline()).await)?;
        Ok(Some(range))
    }

    /// Returns the packs, and the digest of their records.
    async fn append_packs(
        &self,
        range: Range<Offset>,
        term: Term,
    ) -> io::Result<(Vec<PackSummary>, Digest)> {
        let offsets = range.start.get()..range.end.get();
        let topic = self.image.group(self.group.id()).map(|(_, _, topic, _)| topic);
        let retention_ms = topic.and_then(|topic| topic.settings.retention().ms);
        let aborts = self.state.transactions.abort_lookup();
        let log = self.group.log().clone();
        let keeps_transactions = !self.is_compacted;
        let mut packer =
            blocking(move || Packer::new(log, range, retention_ms, aborts, keeps_transactions))
                .await??;
        let mut summaries = Vec::new();
        let mut digest = Digest::default();
        loop {
            let pack;
            (pack, packer) = blocking(move || (packer.next_pack(), packer)).await?;
            let Some(pack) = pack? else { return Ok((summaries, digest)) };
            let batches = pack.batches.clone();
            let offsets = offsets.clone();
            digest = blocking(move || {
                for batch in &batches {
                    digest += Digest::of_batch(batch, &offsets);
                }
                digest
            })
            .await?;
            if summaries.len() == PACKS_MAX {
                return Err(io::Error::other(format!(
                    "the records need more than {PACKS_MAX} packs"
                )));
            }
            if !self.has_disk_space() {
                return Err(io::Error::other("the disk of a replica is nearly full"));
            }
            let position =
                appended(self.group.propose_pack(&pack.batches, term, deadline()).await)?;
            summaries.push(PackSummary::new(position.index, &pack.batches, pack.appended_ms));
            let bytes: usize = pack.batches.iter().map(|batch| batch.bytes().len()).sum();
            throttle(u64::try_from(bytes).unwrap_or(u64::MAX)).await;
        }
    }

    /// Returns whether every replica accepts records. One that rejects a pack could not receive a
    /// later trim either.
    fn has_disk_space(&self) -> bool {
        let placement = self.image.placement(self.group.id());
        placement.is_some_and(|placement| {
            !placement.candidates().into_iter().any(|node| self.replicas.disks().is_disk_full(node))
        })
    }
}

fn deadline() -> Instant {
    Instant::now() + PROPOSAL_TIMEOUT
}

fn appended(outcome: Outcome) -> io::Result<Position> {
    match outcome {
        Outcome::Appended(appended) => Ok(appended.position),
        Outcome::NotAppended(reason) => Err(io::Error::other(reason.to_string())),
        Outcome::Unknown(reason) => Err(io::Error::other(reason)),
    }
}
