//! Purges a replica's log as its records are released.
//!
//! A purge needs the checkpoint at its point. The log is first purged up to the last checkpoint
//! that was kept. From there, [replays](crate::adapter::replay) compute the further ones.

use super::purge::purge_point;
use super::state::Inner;
use crate::Watermark;
use crate::adapter::log_store::blocking;
use crate::adapter::replay::replay;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::{Index, SealedEnd, planted};
use tokio::time::timeout;

/// The delay between purge attempts. A leader postpones a purge while it is still replicating the
/// affected entries.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The size of the segments after which a replay ends, so that a large trim frees space gradually.
const REPLAYED_BYTES_MAX: u64 = 256 << 20;

/// What follows a step.
enum Next {
    /// Nothing is due until more of the log is released.
    Wait,
    Retry,
}

/// Purges the log whenever more of it may have become purgeable. Never returns.
pub(super) async fn purge_continually(group: &Inner) {
    let mut purger = Purger { group, unreadable_from: None };
    loop {
        group.replica.purgeable.notified().await;
        while let Next::Retry = Box::pin(purger.step()).await {
            drop(timeout(RETRY_INTERVAL, group.replica.purgeable.notified()).await);
        }
    }
}

struct Purger<'a> {
    group: &'a Inner,
    /// The first index of the log when a replay last failed. The replica then waits until the
    /// released records reach its next checkpoint.
    unreadable_from: Option<Index>,
}

impl Purger<'_> {
    async fn step(&mut self) -> Next {
        let Inner { replica, log, .. } = self.group;
        let mut log_start = replica.released_by_entries().max(replica.gap.released_by_leader());
        if planted!(PacksPurged) || planted!(PacksLostUnseen) {
            log_start = log_start.max(log.first_offset());
        }
        let watermark = Watermark { log_start, ..*replica.watermark.borrow() };
        let mut ends = log.sealed_ends();
        let first_retained = replica.first_retained.load(Ordering::Acquire);
        ends.retain(|end| end.marker.position.index.get() < first_retained);
        let packs = log.packs();
        let state = log.state();
        let first = state.purged.map_or(Index::ZERO, |purged| purged.first_kept());
        let point_among = |candidates: &BTreeSet<Index>| {
            let point = purge_point(&ends, candidates, watermark, packs.as_deref())?;
            Some(point.position.index).filter(|index| *index >= first)
        };
        if let Some(target) = point_among(&replica.checkpoints()) {
            return self.purge_to(target).await;
        }
        if self.unreadable_from == Some(first) || !replica.can_replay() {
            return Next::Wait;
        }
        let Some(target) = point_among(&replay_targets(&ends)) else { return Next::Wait };
        // Wait for the next checkpoint, because a replay would miss the effects of the damaged
        // entries.
        if log.known_damage().holes.first().is_some_and(|hole| hole.entries.start <= target) {
            return Next::Retry;
        }
        // A checkpoint must never be ahead of the durable log.
        if Some(target) <= state.flushed
            && let Err(error) = self.compute_checkpoint(target).await
        {
            tracing::info!(%error, "{}: the purge waits for the next checkpoint", log.name());
            // Give up replaying from `first` unless the cause is damage, which may soon be healed.
            self.unreadable_from = log.corruption().is_none().then_some(first);
        }
        Next::Retry
    }

    async fn compute_checkpoint(&self, target: Index) -> io::Result<()> {
        let replica = Arc::clone(&self.group.replica);
        let checkpoint = replay(&replica, target).await?;
        let position = checkpoint.at.expect("a replay applies at least one entry");
        blocking(move || replica.store_checkpoint(position, &checkpoint.encode())).await
    }

    async fn purge_to(&self, target: Index) -> Next {
        let Inner { replica, raft, .. } = self.group;
        if replica.purge_target() != Some(target) {
            // An incomplete checkpoint would stop the group when it became the snapshot.
            let source = Arc::clone(replica);
            let loaded = blocking(move || source.load_checkpoint(target)).await;
            if matches!(loaded, Ok(None)) || !replica.set_purge_target(target) {
                return Next::Retry;
            }
        }
        let snapshot = raft.metrics().borrow_watched().snapshot.map(|last| last.index);
        let result = if snapshot >= Some(target.get()) {
            raft.call(|raft| async move { raft.trigger().purge_log(target.get()).await }).await
        } else {
            raft.call(|raft| async move { raft.trigger().snapshot().await }).await
        };
        // An error means that the core has stopped, which the supervisor reports.
        if result.is_ok() { Next::Retry } else { Next::Wait }
    }
}

/// Returns the ends of the first segments, as far as one replay reaches.
fn replay_targets(ends: &[SealedEnd]) -> BTreeSet<Index> {
    let mut bytes = 0;
    let within_reach = ends.iter().take_while(|end| {
        let starts_within = bytes < REPLAYED_BYTES_MAX;
        bytes += end.bytes;
        starts_within
    });
    within_reach.map(|end| end.marker.position.index).collect()
}
