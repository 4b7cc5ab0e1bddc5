//! `RaftStateMachine`: applies entry headers, advances the watermark, and takes checkpoints at
//! segment boundaries.
//!
//! Invariants, also checked in release builds (a violation stops the group):
//! - applied indices are consecutive;
//! - an entry's base offset equals the next offset after the previously applied entry;
//! - `log_start <= high watermark`, and neither decreases. Only the published log start of a
//!   replica that has installed a snapshot can, when it receives the [packs](storage::pack) with
//!   the records before that snapshot, or learns that they are
//!   [offloaded](Machine::offloaded_below);
//! - a checkpoint is taken at the end of a sealed segment that is durable on this node, so after a
//!   crash it is never ahead of the log (openraft would close such a gap by purging the whole log).
//!
//! The segment that ends at `i` is sealed when `i + 1` is appended. The state as of `i` is
//! therefore captured just before `i + 1` is applied: before that the segment boundary is unknown,
//! and afterwards the state has changed.

use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config::{
    ApplyResult, Entry, LogId, ProposedData, StoredMembership, Types, position,
};
use crate::adapter::log_store::blocking;
use crate::adapter::replica::Replica;
use crate::{Machine, Watermark};
use futures::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend};
use protocol::batch::{self, HEADER_BYTES, RecordBatch};
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use storage::{EntryKind, Index, Offset, Position, pack};

/// The maximum number of entries applied between two watermark updates.
const APPLY_MAX: usize = 256;
/// The maximum number of checkpoints waiting for their entry to be flushed. On overflow the oldest
/// is dropped, which only means that the log is purged in larger steps.
const PENDING_MAX: usize = 4;

/// openraft with this state machine.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// A replica's state machine.
pub(crate) struct StateMachine {
    replica: Arc<Replica>,
    /// Locked only because openraft requires `Sync`.
    machine: Mutex<Box<dyn Machine>>,
    applied: Option<Position>,
    membership: StoredMembership,
    /// The log start offset that the trims have set.
    log_start: Offset,
    /// The first offset that this replica has, as of its last start, snapshot or index of packs.
    local_start: Offset,
    next_offset: Offset,
    /// Checkpoints taken at a segment boundary that are not durable yet.
    pending: VecDeque<Checkpoint>,
    /// The snapshot sent to a follower that is too far behind; shared with the snapshot builder.
    current: Arc<Mutex<Option<Arc<Checkpoint>>>>,
}

/// Why the locks here are never poisoned.
const UNPOISONED: &str = "a machine that panicked is never used again";

impl StateMachine {
    /// Restores the state machine from the newest checkpoint that matches the log. openraft replays
    /// the later entries.
    pub(crate) fn recover(replica: &Arc<Replica>, machine: Box<dyn Machine>) -> io::Result<Self> {
        let state = replica.log.state();
        let mut restored = Self {
            replica: Arc::clone(replica),
            machine: Mutex::new(machine),
            applied: None,
            membership: StoredMembership::default(),
            log_start: Offset::ZERO,
            local_start: replica.log.first_offset(),
            next_offset: Offset::ZERO,
            pending: VecDeque::new(),
            current: Arc::default(),
        };
        let purged = state.purged.map(|marker| marker.position.index);
        let mut newest = None;
        for (position, bytes) in replica.log.checkpoints()? {
            if !replica.log_contains(position)? {
                continue;
            }
            let checkpoint = Checkpoint::decode(&bytes)?;
            replica.record_checkpoint(position.index);
            if Some(position.index) == purged {
                restored.set_current(checkpoint.clone());
            }
            newest = Some(checkpoint);
        }
        match (newest, purged) {
            (Some(checkpoint), _) => {
                restored.restore(&checkpoint)?;
                restored.publish();
            }
            (None, None) => {}
            (None, Some(purged)) => {
                return Err(invalid_data(format!(
                    "{}: the log is purged up to {purged}, but has no checkpoint there",
                    replica.log.name()
                )));
            }
        }
        Ok(restored)
    }

    fn restore(&mut self, checkpoint: &Checkpoint) -> io::Result<()> {
        self.machine.get_mut().expect(UNPOISONED).restore(&checkpoint.machine)?;
        self.applied = checkpoint.at;
        self.membership = checkpoint.membership.clone();
        self.replica.update_voters(&self.membership);
        self.next_offset = checkpoint.next_offset;
        self.log_start = self.log_start.max(checkpoint.log_start);
        Ok(())
    }

    /// Returns a checkpoint of the current state.
    fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            at: self.applied,
            membership: self.membership.clone(),
            log_start: self.log_start,
            next_offset: self.next_offset,
            machine: self.machine.lock().expect(UNPOISONED).checkpoint(),
        }
    }

    fn set_current(&self, checkpoint: Checkpoint) {
        *self.current.lock().expect(UNPOISONED) = Some(Arc::new(checkpoint));
    }

    fn publish(&self) {
        let offloaded = self.machine.lock().expect(UNPOISONED).offloaded_below();
        let log_start = match offloaded {
            // Records that are missing here must not hide the earlier ones in the other storage.
            Some(_) => self.log_start,
            None => self.log_start.max(self.local_start),
        };
        // The packs of a restarted replica may be ahead of the entries that it has applied again.
        let log_start = log_start.min(self.next_offset);
        let offloaded = offloaded.unwrap_or(Offset::ZERO);
        let replica = &self.replica;
        let lacks_log_start = self.local_start > self.log_start.max(offloaded);
        // Readers check the flag before the watermark, so it is set first and cleared last.
        replica.lacks_log_start.fetch_or(lacks_log_start, Ordering::AcqRel);
        replica.watermark.send_replace(Watermark::new(log_start, self.next_offset, self.applied));
        replica.lacks_log_start.store(lacks_log_start, Ordering::Release);
        self.release_below(log_start);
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
        let retained = self.machine.lock().expect(UNPOISONED).retained_from();
        let released = retained.map_or(log_start, |retained| retained.min(log_start)).get();
        self.replica.released.store(released, Ordering::Release);
        if released > previous {
            self.replica.purgeable.notify_one();
        }
    }

    /// Applies one entry after checking that it is the next in sequence.
    fn apply_one(&mut self, entry: Entry) -> io::Result<ApplyResult> {
        let entry_position = position(&entry.log_id());
        let expected = self.applied.map_or(Index::ZERO, |applied| applied.index.next());
        if entry_position.index != expected {
            return Err(self.apply_error(entry_position, &format!("expected entry {expected}")));
        }
        let base_offset = self.next_offset;
        let reply = match entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                self.replica.update_voters(&self.membership);
                Vec::new()
            }
            EntryPayload::Normal(data) => self.apply_data(entry_position, &data)?,
        };
        self.applied = Some(entry_position);
        Ok(ApplyResult { base_offset, reply, committed: None })
    }

    fn apply_data(&mut self, position: Position, data: &ProposedData) -> io::Result<Vec<u8>> {
        let Some(offsets) = data.placed else {
            return Err(self.apply_error(position, "the log assigned no offsets"));
        };
        if offsets.base_offset != self.next_offset {
            let reason =
                format!("expected offset {}, got {}", self.next_offset, offsets.base_offset);
            return Err(self.apply_error(position, &reason));
        }
        match data.kind {
            EntryKind::Data => {
                let Some(header) = data.payload.get(..HEADER_BYTES) else {
                    let len = data.payload.len();
                    return Err(
                        self.apply_error(position, &format!("batch header has only {len} bytes"))
                    );
                };
                let machine = self.machine.get_mut().expect(UNPOISONED);
                if batch::is_control(header) {
                    let marker = RecordBatch::stored(data.payload.clone());
                    let marker = marker.map_err(|error| invalid_data(error.to_string()))?;
                    machine.marker(position, offsets.base_offset, &marker)?;
                } else {
                    machine.data(position, offsets.base_offset, header);
                }
                self.next_offset = self.next_offset.plus(u64::from(offsets.record_count));
                Ok(Vec::new())
            }
            EntryKind::Trim if pack::is_pack(data.kind, &data.payload) => Ok(Vec::new()),
            EntryKind::Trim if pack::is_index(data.kind, &data.payload) => {
                let log = &self.replica.log;
                log.activate_packs(position)?;
                self.local_start = log.first_offset();
                self.replica.purgeable.notify_one();
                Ok(Vec::new())
            }
            EntryKind::Trim => {
                let upto = trim_offset(&data.payload)?;
                self.log_start = self.log_start.max(upto.min(self.next_offset));
                Ok(Vec::new())
            }
            EntryKind::Command => {
                let machine = self.machine.get_mut().expect(UNPOISONED);
                machine.apply(position, &data.payload)
            }
            EntryKind::Blank | EntryKind::Membership => {
                Err(self.apply_error(position, "a normal entry has the kind blank or membership"))
            }
        }
    }

    fn apply_error(&self, position: Position, reason: &str) -> io::Error {
        invalid_data(format!("{}: cannot apply {position}: {reason}", self.replica.log.name()))
    }

    /// Captures a checkpoint if the last applied entry ends a sealed segment. Called before the
    /// next entry is applied.
    fn checkpoint_at_boundary(&mut self, ends: &mut VecDeque<Index>) {
        let Some(applied) = self.applied.map(|applied| applied.index) else { return };
        while ends.pop_front_if(|end| *end < applied).is_some() {}
        if ends.front() == Some(&applied) {
            if self.pending.len() == PENDING_MAX {
                self.pending.pop_front();
            }
            let checkpoint = self.checkpoint();
            self.pending.push_back(checkpoint);
        }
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

    /// Returns the last index of each sealed segment, starting at the last applied entry.
    fn sealed_ends(&self) -> VecDeque<Index> {
        let from = self.applied.map_or(Index::ZERO, |applied| applied.index);
        self.replica.log.sealed_from(from).into()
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
    type SnapshotData = Box<Checkpoint>;
    type SnapshotBuilder = CheckpointSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.map(crate::adapter::config::log_id), self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(APPLY_MAX);
        while let Some(chunk) = chunks.next().await {
            self.apply_chunk(chunk).await?;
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
            None if force => SnapshotSource::Applied(Box::new(self.checkpoint())),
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
        snapshot: Box<Checkpoint>,
    ) -> io::Result<()> {
        let checkpoint = *snapshot;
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
        // The records below the checkpoint are about to be purged on this replica.
        self.local_start = checkpoint.next_offset;
        self.publish();
        self.set_current(checkpoint);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types, Box<Checkpoint>>>> {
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
    type SnapshotData = Box<Checkpoint>;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Box<Checkpoint>>> {
        let checkpoint = match &self.source {
            SnapshotSource::Applied(checkpoint) => {
                persist_checkpoint(Arc::clone(&self.replica), checkpoint).await?;
                checkpoint.as_ref().clone()
            }
            SnapshotSource::Stored(index) => {
                let replica = Arc::clone(&self.replica);
                let index = *index;
                blocking(move || load_checkpoint(&replica, index)).await?
            }
        };
        let snapshot = checkpoint.snapshot();
        *self.current.lock().expect(UNPOISONED) = Some(Arc::new(checkpoint));
        Ok(snapshot)
    }
}

/// Reads the durable checkpoint at `index`.
fn load_checkpoint(replica: &Replica, index: Index) -> io::Result<Checkpoint> {
    let checkpoints = replica.log.checkpoints()?;
    let found = checkpoints.iter().find(|(position, _)| position.index == index);
    let (_, bytes) = found
        .ok_or_else(|| invalid_data(format!("{}: no checkpoint at {index}", replica.log.name())))?;
    Checkpoint::decode(bytes)
}

/// Makes a checkpoint durable.
async fn persist_checkpoint(replica: Arc<Replica>, checkpoint: &Checkpoint) -> io::Result<()> {
    let Some(position) = checkpoint.at else { return Ok(()) };
    let bytes = checkpoint.encode();
    blocking(move || {
        replica.log.put_checkpoint(position, &bytes)?;
        replica.record_checkpoint(position.index);
        Ok(())
    })
    .await
}

/// Returns the error for a violated invariant or corrupt data, which stops the group.
fn invalid_data(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Encodes the payload of a trim entry.
pub(crate) fn trim_payload(offset: Offset) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&offset.get().to_be_bytes())
}

fn trim_offset(payload: &[u8]) -> io::Result<Offset> {
    let bytes = payload.try_into().map_err(|_wrong_length| {
        invalid_data(format!("a trim payload must be 8 bytes, got {}", payload.len()))
    })?;
    Ok(Offset::new(u64::from_be_bytes(bytes)))
}
