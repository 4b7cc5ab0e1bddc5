//! `RaftStateMachine`: applies entry headers, advances the watermark, and takes checkpoints at
//! segment boundaries.
//!
//! Invariants, besides those of the [applied state](super::applied):
//! - `log_start <= high watermark`, and neither decreases;
//! - only trims move the log start, so it is the same on all replicas at the same entry. Where this
//!   replica's own records begin shows only in its [gap](super::gap), and never releases anything:
//!   [packs](storage::pack) take no offsets, so their segments can end at exactly that offset;
//! - an index of packs never takes records from a replica that the group has not released;
//! - a checkpoint is taken at the end of a sealed segment that is durable on this node, so after a
//!   crash it is never ahead of the log (openraft would close such a gap by purging the whole log).
//!
//! The segment that ends at `i` is sealed when `i + 1` is appended. The state as of `i` is
//! therefore captured just before `i + 1` is applied: before that the segment boundary is unknown,
//! and afterwards the state has changed. A large state is captured only after the log has grown by
//! a multiple of its size, so that small segments do not multiply the writes.

use crate::adapter::applied::{AppliedState, invalid_data};
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config::{ApplyResult, Entry, LogId, StoredMembership, Types, position};
use crate::adapter::log_store::blocking;
use crate::adapter::replica::Replica;
use crate::{Machine, Watermark};
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend};
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use storage::{Index, Offset, Position, SealedEnd, pack, planted};
use tokio::sync::oneshot;

/// The maximum number of entries applied between two watermark updates.
const APPLY_MAX: usize = 256;
/// The maximum number of checkpoints waiting for their entry to be flushed. On overflow the oldest
/// is dropped, which only means that the log is purged in larger steps.
const PENDING_MAX: usize = 4;
/// The growth of the log between two checkpoints, as a multiple of their size. It also bounds what
/// a restart replays.
const GROWTH_PER_CHECKPOINT: u64 = 4;
/// The least growth that a segment counts for, because each is a file of its own.
const SEGMENT_BYTES_MIN: u64 = 4 << 10;
/// The maximum number of requests for a digest that wait for their entry.
const DIGEST_REQUESTS_MAX: usize = 8;

/// openraft with this state machine.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// A replica's state machine.
pub(crate) struct StateMachine {
    replica: Arc<Replica>,
    state: AppliedState,
    /// The next offset of a snapshot that was installed after the last index of packs, or 0. The
    /// log itself is purged up to it only later.
    snapshot_end: Offset,
    /// The bytes by which the log must still grow before the next checkpoint.
    growth_due: u64,
    /// Checkpoints taken at a segment boundary that are not durable yet.
    pending: VecDeque<Checkpoint>,
    /// The requests for the digest of the state after an entry.
    digest_requests: Vec<(Index, oneshot::Sender<u64>)>,
    /// The snapshot sent to a follower that is too far behind; shared with the snapshot builder.
    current: Arc<Mutex<Option<Arc<Checkpoint>>>>,
}

/// Why the locks here are never poisoned.
const UNPOISONED: &str = "a machine that panicked is never used again";

impl StateMachine {
    /// Restores the state machine from the newest checkpoint that matches the log. openraft replays
    /// the later entries.
    pub(crate) fn recover(replica: &Arc<Replica>, machine: Box<dyn Machine>) -> io::Result<Self> {
        replica.set_prototype(machine.detached());
        let mut restored = Self {
            replica: Arc::clone(replica),
            state: AppliedState::new(replica.log.name(), machine),
            snapshot_end: Offset::ZERO,
            growth_due: 0,
            pending: VecDeque::new(),
            digest_requests: Vec::new(),
            current: Arc::default(),
        };
        if let Some(purged) = replica.log.state().purged.map(|marker| marker.position.index)
            && let Some(checkpoint) = replica.load_checkpoint(purged)?
        {
            restored.set_current(checkpoint);
        }
        match (replica.recover_checkpoints()?, replica.log.state().purged) {
            (Some(checkpoint), _) => {
                restored.restore(&checkpoint)?;
                restored.publish();
            }
            (None, None) => {}
            (None, Some(purged)) => {
                return Err(invalid_data(format!(
                    "{}: the log is purged up to {}, but has no checkpoint there",
                    replica.log.name(),
                    purged.position.index
                )));
            }
        }
        Ok(restored)
    }

    fn restore(&mut self, checkpoint: &Checkpoint) -> io::Result<()> {
        self.state.restore(checkpoint)?;
        self.replica.update_voters(&self.state.membership);
        Ok(())
    }

    fn set_current(&self, checkpoint: Checkpoint) {
        *self.current.lock().expect(UNPOISONED) = Some(Arc::new(checkpoint));
    }

    fn publish(&self) {
        let replica = &self.replica;
        let AppliedState { last, log_start, next_offset, .. } = self.state;
        let offloaded = self.state.machine.lock().offloaded_below();
        let retained = self.state.machine.lock().first_retained_entry();
        let retained = retained.map_or(u64::MAX, Index::get);
        if replica.first_retained.swap(retained, Ordering::AcqRel) < retained {
            replica.purgeable.notify_one();
        }
        let mut local_start = self.snapshot_end.max(replica.log.first_offset());
        if planted!(PacksLostUnseen) {
            local_start = self.snapshot_end;
        }
        // Under the watermark's lock, no reader sees the new gap and then the old watermark, or the
        // reverse.
        replica.watermark.send_modify(|watermark| {
            replica.gap.update(log_start, offloaded, local_start);
            *watermark = Watermark::new(log_start, next_offset, last);
        });
        self.release_below(log_start);
        let offloaded = offloaded.unwrap_or(Offset::ZERO);
        if replica.offloaded.swap(offloaded.get(), Ordering::AcqRel) < offloaded.get() {
            replica.purgeable.notify_one();
        }
    }

    /// Lets the log be purged up to `log_start`, as far as the machine no longer needs those
    /// records.
    fn release_below(&self, log_start: Offset) {
        let previous = self.replica.released.load(Ordering::Acquire);
        if previous == log_start.get() {
            return;
        }
        let retained = self.state.machine.lock().retained_from();
        let released = retained.map_or(log_start, |retained| retained.min(log_start)).get();
        self.replica.released.store(released, Ordering::Release);
        if released > previous {
            self.replica.purgeable.notify_one();
        }
    }

    /// Applies one entry, with its effects on the replica.
    fn apply_one(&mut self, entry: Entry) -> io::Result<ApplyResult> {
        let at = position(&entry.log_id);
        let is_membership = matches!(entry.payload, EntryPayload::Membership(_));
        let is_pack_index = matches!(&entry.payload, EntryPayload::Normal(data)
            if pack::is_index(data.kind, &data.payload));
        let result = self.state.apply(entry)?;
        if is_membership {
            self.replica.update_voters(&self.state.membership);
        }
        if is_pack_index {
            self.activate_packs(at)?;
        }
        self.answer_digest_requests();
        Ok(result)
    }

    pub(crate) fn capture(&self) -> Checkpoint {
        self.state.checkpoint()
    }

    /// Sends the digest of the state after the entry `at`. Drops `reply` if a later entry is
    /// applied already, or if too many requests wait.
    pub(crate) fn request_digest(&mut self, at: Index, reply: oneshot::Sender<u64>) {
        self.digest_requests.retain(|(_, reply)| !reply.is_closed());
        if self.digest_requests.len() < DIGEST_REQUESTS_MAX {
            self.digest_requests.push((at, reply));
        }
        self.answer_digest_requests();
    }

    fn answer_digest_requests(&mut self) {
        let applied = self.state.last.map(|last| last.index);
        for (at, reply) in self.digest_requests.extract_if(.., |(at, _)| Some(*at) <= applied) {
            if Some(at) == applied && !reply.is_closed() {
                reply.send(self.state.digest()).ok();
            }
        }
    }

    /// Switches to the packs of the index at `position`, unless that would lose records. A leader
    /// before version 0.6 repacks from its own first offset, even if it lacks earlier ones.
    fn activate_packs(&mut self, position: Position) -> io::Result<()> {
        let log = &self.replica.log;
        let Some(index) = log.pack_index_at(position)? else { return Ok(()) };
        let offloaded = self.state.machine.lock().offloaded_below().unwrap_or(Offset::ZERO);
        let kept_from = self.state.log_start.max(offloaded).max(log.first_offset());
        if index.start() > kept_from {
            tracing::warn!(
                "{}: a leader has repacked the log without offsets {kept_from} to {}; this replica \
                 keeps them",
                log.name(),
                index.start().get() - 1
            );
            return Ok(());
        }
        log.activate_packs(position)?;
        self.snapshot_end = Offset::ZERO;
        self.replica.purgeable.notify_one();
        Ok(())
    }

    /// Captures a checkpoint if the last applied entry ends a sealed segment, and one is due.
    /// Called before the next entry is applied.
    fn checkpoint_at_boundary(&mut self, ends: &mut VecDeque<SealedEnd>) {
        let Some(applied) = self.state.last.map(|last| last.index) else { return };
        while ends.pop_front_if(|end| end.marker.position.index < applied).is_some() {}
        let Some(end) = ends.front().filter(|end| end.marker.position.index == applied) else {
            return;
        };
        self.growth_due = self.growth_due.saturating_sub(end.bytes.max(SEGMENT_BYTES_MIN));
        // Skip this checkpoint if it is not due and a replay can compute it later. Otherwise take
        // it, because the log can be purged only up to a checkpoint.
        if self.growth_due > 0 && self.replica.can_replay() {
            self.replica.purgeable.notify_one();
            return;
        }
        if self.pending.len() == PENDING_MAX {
            self.pending.pop_front();
        }
        let checkpoint = self.state.checkpoint();
        let bytes = u64::try_from(checkpoint.machine.len()).unwrap_or(u64::MAX);
        self.growth_due = bytes.saturating_mul(GROWTH_PER_CHECKPOINT);
        self.pending.push_back(checkpoint);
    }

    /// Persists the pending checkpoints whose entries have been flushed.
    async fn persist_pending(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let flushed = self.replica.log.state().flushed;
        while let Some(checkpoint) =
            self.pending.pop_front_if(|checkpoint| checkpoint.index() <= flushed)
        {
            persist_checkpoint(Arc::clone(&self.replica), &checkpoint).await?;
        }
        Ok(())
    }

    /// Returns the ends of the sealed segments, starting at the last applied entry.
    fn sealed_ends(&self) -> VecDeque<SealedEnd> {
        let from = self.state.last.map_or(Index::ZERO, |last| last.index);
        self.replica.log.sealed_ends_from(from).into()
    }

    /// Applies a chunk of entries and advances the watermark before responding, so an acknowledged
    /// write is always readable.
    async fn apply_chunk(
        &mut self,
        chunk: Vec<io::Result<EntryResponder<Types>>>,
    ) -> io::Result<()> {
        let mut responses: Vec<(ApplyResponder<Types>, ApplyResult)> = Vec::new();
        let mut ends = self.sealed_ends();
        let committed = Some(std::time::Instant::now());
        for item in chunk {
            let (entry, responder) = item?;
            self.checkpoint_at_boundary(&mut ends);
            let result = self.apply_one(entry)?;
            if let Some(responder) = responder {
                responses.push((responder, ApplyResult { committed, ..result }));
            }
        }
        self.publish();
        for (responder, result) in responses {
            responder.send(result);
        }
        self.persist_pending().await
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = CheckpointSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.state.last.map(crate::adapter::config::log_id), self.state.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(APPLY_MAX);
        while let Some(chunk) = chunks.next().await {
            let is_backlog = chunk.len() == APPLY_MAX;
            self.apply_chunk(chunk).await?;
            if is_backlog {
                // Yield during a backlog, because the Raft core runs in the same task.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(
        &mut self,
        force: bool,
    ) -> Option<CheckpointSnapshotBuilder> {
        let purge_target = self.replica.purge_target();
        let source = match purge_target {
            Some(index) => SnapshotSource::Stored(index),
            None if force => SnapshotSource::Applied(Box::new(self.state.checkpoint())),
            None => return None,
        };
        Some(CheckpointSnapshotBuilder {
            replica: Arc::clone(&self.replica),
            current: Arc::clone(&self.current),
            source,
        })
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointSnapshotBuilder {
        self.try_create_snapshot_builder(true).await.expect("a forced builder is never deferred")
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        checkpoint: Checkpoint,
    ) -> io::Result<()> {
        if !checkpoint.is_at(meta.last_log_id.as_ref()) {
            return Err(invalid_data(format!(
                "{}: snapshot marker is at {:?}, expected {:?}",
                self.replica.log.name(),
                checkpoint.at,
                meta.last_log_id
            )));
        }
        if let Some(marker) = checkpoint.marker() {
            // The checkpoint must be durable before openraft purges the log up to it. Until then it
            // is unused but harmless.
            persist_checkpoint(Arc::clone(&self.replica), &checkpoint).await?;
            self.replica.install(marker);
        }
        self.pending.clear();
        self.restore(&checkpoint)?;
        self.snapshot_end = checkpoint.next_offset;
        self.publish();
        self.set_current(checkpoint);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Checkpoint>>> {
        Ok(self.current.lock().expect(UNPOISONED).as_ref().map(|current| current.snapshot()))
    }
}

/// Where a snapshot comes from.
enum SnapshotSource {
    /// The durable checkpoint at a purge point.
    Stored(Index),
    /// The applied state at the time the builder was created.
    Applied(Box<Checkpoint>),
}

/// Makes a checkpoint the current snapshot.
pub(crate) struct CheckpointSnapshotBuilder {
    replica: Arc<Replica>,
    current: Arc<Mutex<Option<Arc<Checkpoint>>>>,
    source: SnapshotSource,
}

impl RaftSnapshotBuilder<Types> for CheckpointSnapshotBuilder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Checkpoint>> {
        let checkpoint = match &self.source {
            SnapshotSource::Applied(checkpoint) => {
                persist_checkpoint(Arc::clone(&self.replica), checkpoint).await?;
                checkpoint.as_ref().clone()
            }
            SnapshotSource::Stored(index) => {
                let replica = Arc::clone(&self.replica);
                let index = *index;
                let missing = format!("{}: no checkpoint at {index}", replica.log.name());
                let loaded = blocking(move || replica.load_checkpoint(index)).await?;
                loaded.ok_or_else(|| invalid_data(missing))?
            }
        };
        let snapshot = checkpoint.snapshot();
        *self.current.lock().expect(UNPOISONED) = Some(Arc::new(checkpoint));
        Ok(snapshot)
    }
}

/// Makes a checkpoint durable.
async fn persist_checkpoint(replica: Arc<Replica>, checkpoint: &Checkpoint) -> io::Result<()> {
    let Some(position) = checkpoint.at else { return Ok(()) };
    let bytes = checkpoint.encode();
    blocking(move || replica.store_checkpoint(position, &bytes)).await
}
