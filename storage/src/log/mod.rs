//! One log: positions, offsets, tail cache and the catalogue of its segments.
//!
//! ```text
//!   append ──► memory (tail, catalogue, terms) ──► queue ──► commit tasks ───► engine
//!   read   ◄── tail, else ◄───────────────────────────────────────────────────── engine
//! ```
//!
//! Invariants: indexes and offsets are contiguous. An entry's base offset depends only on the
//! entries before it. Every entry is in the tail cache, in the engine, or in both.

mod batches;
mod catalogue;
mod checkpoint;
mod core;
mod known_damage;
mod notes;
mod op;
mod open;
mod packed;
mod queue;
mod read;
mod remains;
mod repair;
mod rewrite;
mod shared;
mod summaries;
mod tail_cache;
mod terms;
mod thinning;
mod watermarks;
mod write;

pub(crate) use self::core::LogCore;
use crate::hole::Damage;
use crate::waiting::wait_for_disk;
use catalogue::ActiveSegmentMeta;
#[cfg(fuzzing)]
pub(crate) use catalogue::SegmentRow;
pub(crate) use catalogue::{SealedSegmentMeta, TruncationEffect};
pub(crate) use checkpoint::{checkpoint_keys, checkpoint_sizes, read_checkpoint};
pub use notes::Note;
pub(crate) use notes::store_note;
pub use op::CompletionCallback;
pub(crate) use op::{AppendStep, Completion, Op, OpKind};
pub(crate) use open::{interrupted_removals, listed_segment, remove_group};
pub(crate) use queue::{
    Assignment, Effect, ExecutedOp, PendingWrites, Queue, Task, TaskKind, Turn,
    concurrent_tasks_max,
};
pub use remains::Remains;
pub(crate) use repair::{AnyLog, Filling, UnopenedLog};
use rewrite::Rewritten;
pub(crate) use shared::{RunPending, SharedLogResources};
pub(crate) use summaries::forget_contents;
pub use thinning::surplus_checkpoints;

use crate::engine::batches::ReadPlan;
use crate::pack::PackIndex;
use crate::state::group_key;
use crate::{
    DiskSpace, Entry, Fault, FlushPolicy, GroupId, Header, Index, Marker, Offset, Position, Roll,
    StoredEntry, Table, Term, codec, fault, planted,
};
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The size of the reads of [`Log::verify`].
const VERIFIED_BYTES: usize = 256 << 10;

/// A snapshot of a log's positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogState {
    /// The purge point, if anything was purged.
    pub purged: Option<Marker>,
    /// The last entry, which is readable but may not be durable yet. If the log is empty, the purge
    /// point.
    pub last: Option<Position>,
    /// The last entry that is flushed according to the log's policy; `flushed <= last`.
    pub flushed: Option<Index>,
    /// The offset the next record will get.
    pub next_offset: Offset,
}

/// The end of a sealed segment. A log is purged only at these positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SealedEnd {
    /// The purge point that would result from purging through this segment.
    pub marker: Marker,
    /// The largest record timestamp in the segment, or -1 if it has no records.
    pub max_timestamp: i64,
    /// The time at which the last record was appended, in milliseconds since the Unix epoch by this
    /// node's clock. `None` for segments written by older versions.
    pub appended_ms: Option<i64>,
    /// The size of the segment's frames in bytes, including their payloads.
    pub bytes: u64,
}

/// A handle to one group's log. Clones refer to the same log.
#[derive(Clone)]
pub struct Log {
    pub(crate) core: Arc<LogCore>,
}

impl Log {
    /// Returns the group that the log belongs to.
    pub fn group(&self) -> GroupId {
        self.core.group()
    }
    /// Returns the name of the log in log messages.
    pub fn name(&self) -> &str {
        self.core.name()
    }
    /// Returns a snapshot of the log's positions.
    pub fn state(&self) -> LogState {
        self.core.state()
    }
    /// Sets the flush policy, starting with the next append.
    pub fn set_flush(&self, policy: FlushPolicy) {
        self.core.set_flush(policy);
    }
    /// Promises that each appended batch matches its own checksum, from which that of its frame is
    /// then derived. A batch that does not match reads back as damaged.
    pub fn assume_verified_batches(&self) {
        self.core.assume_verified_batches();
    }
    /// Sets the limits at which a new segment is started, starting with the next append.
    pub fn set_roll(&self, roll: Roll) {
        self.core.lock().roll = roll;
    }
    /// Appends entries and returns their headers with the assigned offsets. The entries are
    /// readable on return. Blocks while the commit queue is full.
    ///
    /// `done` is called exactly once. A commit thread calls it when these and all earlier entries
    /// are flushed, or with an error. It is also called if this method fails.
    ///
    /// # Errors
    /// Fails if a data payload is not a record batch, or if an earlier write failed. After a failed
    /// write, the log stays failed until the store is reopened.
    ///
    /// # Panics
    /// Panics if the first index does not follow the last entry.
    pub fn append(&self, entries: Vec<Entry>, done: CompletionCallback) -> io::Result<Vec<Header>> {
        self.core.append(entries, Completion::new(done))
    }
    /// Returns whether an append of `bytes` payload bytes would wait for the commit queue.
    pub fn is_queue_full_for(&self, bytes: usize) -> bool {
        self.core.shared.queue.is_full_for(bytes)
    }
    /// Returns the payload bytes in `range` without I/O. An entry that is not in memory counts with
    /// the average size in its segment.
    pub fn estimate_bytes(&self, range: Range<Index>) -> u64 {
        self.core.estimate_bytes(range)
    }
    /// Removes every entry after `last`, or all unpurged entries if it is `None`, and rewinds the
    /// next offset accordingly. The truncation is ordered before later appends.
    pub fn truncate_after(&self, last: Option<Index>) -> io::Result<()> {
        self.core.truncate_after(last)
    }
    /// Durably removes every entry up to and including the marker's, and deletes the segments that
    /// contain only such entries. If the marker is beyond the last entry, the log becomes empty and
    /// starts after the marker.
    pub fn purge(&self, marker: Marker) -> io::Result<()> {
        self.core.purge(marker)
    }
    /// Reads the entries in `range` with their payloads, up to `bytes_max` payload bytes but at
    /// least one entry if there is any. The range is clamped to the log. A data payload may not
    /// contain its assigned base offset and leader epoch; take them from the header, or use
    /// [`Log::read`].
    pub fn entries(&self, range: Range<Index>, bytes_max: usize) -> io::Result<Vec<StoredEntry>> {
        self.core.entries(range, bytes_max)
    }
    /// Reads the entries in `range` for applying them to the state machine. Data payloads are cut
    /// to the record batch header ([`protocol::batch::HEADER_BYTES`]), whose base offset and leader
    /// epoch may not be set. Packs and their indexes are cut to the same length, and other payloads
    /// are complete. Each payload is verified as a whole. Returns at least one entry if the range
    /// is not empty.
    pub fn prefixes(&self, range: Range<Index>, count_max: usize) -> io::Result<Vec<StoredEntry>> {
        self.core.prefixes(range, count_max)
    }
    /// Returns the headers of the first entries in `range`, without reading their payloads.
    pub fn headers(&self, range: Range<Index>, count_max: usize) -> io::Result<Vec<Header>> {
        self.core.headers(range, count_max)
    }
    /// Returns the header of the entry at `index`, if the log contains it.
    pub fn header(&self, index: Index) -> io::Result<Option<Header>> {
        self.core.header(index)
    }
    /// Returns the last index of each term, in ascending order.
    pub fn terms(&self) -> Vec<(Term, Index)> {
        self.core.terms()
    }
    /// Returns the first offset of each term, in ascending order. Among the packed offsets, only
    /// terms that have some are listed.
    pub fn term_starts(&self) -> io::Result<Vec<(Term, Offset)>> {
        let packs = self.packs();
        let mut starts = packs.as_ref().map_or_else(Vec::new, |packs| packs.epochs().to_vec());
        let packed_end = packs.map_or(Offset::ZERO, |packs| packs.end());
        let mut start = self.state().purged.map_or(Offset::ZERO, |purged| purged.next_offset);
        for (term, last) in self.terms() {
            let is_new = starts.last().is_none_or(|(previous, _)| *previous < term);
            if is_new && start >= packed_end {
                starts.push((term, start));
            }
            start = self.next_offset_after(last)?;
        }
        Ok(starts)
    }
    /// Returns the offset of the first record after `index`, or the purge point's next offset if
    /// `index` is purged.
    pub fn next_offset_after(&self, index: Index) -> io::Result<Offset> {
        self.core.next_offset_after(index)
    }
    /// Reads the whole record batches that contain the offsets `from..below`, in order. The first
    /// batch may start before `from`, but no batch ends beyond `below`. Reads up to `bytes_max`
    /// bytes, but at least one non-empty batch if there is any.
    ///
    /// Batches that compaction has emptied are skipped. If the read ends in such batches, at
    /// `below` or at `bytes_max`, the last one is included to show how far the read advanced. The
    /// result is empty if `from` is below the log's first offset, which is a caller error.
    ///
    /// A read ends before damage. One that begins there fails, and the error names the offsets.
    pub fn read(&self, from: Offset, below: Offset, bytes_max: usize) -> io::Result<Vec<Bytes>> {
        self.core.read_around_damage(|| self.core.read(from, below, bytes_max))
    }
    /// Returns what [`Log::read`] would, from the tail cache and the page cache alone.
    ///
    /// # Errors
    /// Fails if the read could wait for the disk, starts in a pack, needs more than
    /// [`CACHED_READ_BYTES_MAX`](crate::CACHED_READ_BYTES_MAX), or meets damage. No failure is
    /// recorded, so the caller must fall back to [`Log::read`].
    pub fn read_cached(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> io::Result<Vec<Bytes>> {
        self.core.read_cached(from, below, bytes_max)
    }
    /// Finds the size of a [`Log::read`] without reading a record. It may load an index.
    pub fn plan(&self, plan: &mut ReadPlan) {
        self.core.plan(plan);
    }
    /// Extends a plan as far as possible without I/O, and returns whether it is complete.
    pub fn plan_from_memory(&self, plan: &mut ReadPlan) -> bool {
        let is_packed = || self.core.packs().is_some_and(|packs| plan.next < packs.end());
        plan.is_done() || (!is_packed() && self.core.plan_from_memory(plan))
    }
    /// Returns the headers of the next batches that overlap the offsets `from..below`, as
    /// [`Log::prefixes`] does. Batches without records may be omitted. The result is empty only if
    /// no batch is left in the range.
    pub fn batch_headers(
        &self,
        from: Offset,
        below: Offset,
        count_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        self.core.batch_headers(from, below, count_max)
    }

    /// Returns the offset from which every offset is known to have a record outside any
    /// transaction, so that a count need not read those batches.
    pub fn plain_from(&self) -> Offset {
        let inner = self.core.lock();
        inner.packs.as_ref().map_or(Offset::ZERO, |packs| packs.index.end()).max(inner.plain_from)
    }

    /// Returns the first offset that the log has, in a pack or in an entry of its own.
    pub fn first_offset(&self) -> Offset {
        let inner = self.core.lock();
        inner.packs.as_ref().map_or(inner.first_offset(), |packs| packs.index.start())
    }

    /// Returns the index of the packs from which the start of the log is read, if there are any.
    pub fn packs(&self) -> Option<Arc<PackIndex>> {
        self.core.packs()
    }

    /// Reads the index of packs at `position`, if the log has that entry.
    pub fn pack_index_at(&self, position: Position) -> io::Result<Option<PackIndex>> {
        self.core.pack_index_at(position)
    }

    /// Serves the offsets that the committed [`PackIndex`] at `position` covers from its packs,
    /// also after the log is reopened. Does nothing if a later index is active, or if the log was
    /// purged beyond what this one needs.
    pub fn activate_packs(&self, position: Position) -> io::Result<()> {
        self.core.activate_packs(position)
    }

    /// Returns whether the entries starting at `from` are in memory, so that reading them does not
    /// block on the disk.
    pub fn is_cached(&self, from: Index) -> bool {
        from >= self.core.lock().tail.first()
    }

    /// Returns whether the records starting at offset `from` are in memory, so that reading them
    /// does not block on the disk.
    pub fn is_offset_cached(&self, from: Offset) -> bool {
        let inner = self.core.lock();
        let is_packed = inner.packs.as_ref().is_some_and(|packs| from < packs.index.end());
        let first = inner.tail.get(inner.tail.first());
        !is_packed && first.is_some_and(|first| first.header.base_offset <= from)
    }

    /// Seals the active segment if it has entries, and waits until it is durable. The next append
    /// starts a new segment.
    pub fn seal(&self) -> io::Result<()> {
        self.core.seal()
    }
    /// Rewrites the sealed segment that ends at `end`, and returns the number of bytes saved. Calls
    /// `edit` once for each data entry, in order. If it returns a batch, which must span the same
    /// offsets, that batch replaces the entry's payload.
    ///
    /// After a crash, each entry durably has either its old or its new contents. Readers may see
    /// the old entries until this method returns. Does nothing if the segment no longer exists or
    /// is not sealed.
    ///
    /// # Errors
    /// Fails if `edit` or the disk fails, or if a replacement batch spans different offsets than
    /// the original.
    pub fn rewrite(
        &self,
        end: Index,
        edit: &mut dyn FnMut(&StoredEntry) -> io::Result<Option<Bytes>>,
    ) -> io::Result<u64> {
        self.core.rewrite(end, Rewritten::Data, edit)
    }

    /// Rewrites a sealed segment as [`Log::rewrite`] does, but passes the batches in its active
    /// packs to `edit` instead of its data entries.
    pub fn rewrite_packs(
        &self,
        end: Index,
        edit: &mut dyn FnMut(&StoredEntry) -> io::Result<Option<Bytes>>,
    ) -> io::Result<u64> {
        let Some(packs) = self.packs() else { return Ok(0) };
        self.core.rewrite(end, Rewritten::Packs(&packs), edit)
    }
    /// Returns the header of the first data entry that ends after `from` and whose max timestamp is
    /// at least `timestamp`, in milliseconds.
    pub fn find_timestamp(&self, timestamp: i64, from: Offset) -> io::Result<Option<Header>> {
        self.core.find_timestamp(timestamp, from)
    }
    /// Stores the vote durably, after every earlier append of this log; then calls `done`.
    pub fn save_vote(&self, vote: Vec<u8>, done: CompletionCallback) -> io::Result<()> {
        self.core.save_vote(vote, Completion::new(done))
    }
    /// Returns the most recently stored vote.
    pub fn vote(&self) -> io::Result<Option<Vec<u8>>> {
        self.core.shared.state.get(Table::Votes, &group_key(self.group()))
    }
    /// Records the group's committed position, without waiting for it to become durable.
    pub fn save_committed(&self, committed: Option<Position>) -> io::Result<()> {
        self.core.save_committed(committed)
    }
    /// Returns the highest position in the log that is known to be committed.
    ///
    /// The saved position is not ordered with the log's writes. After a power loss, it may refer to
    /// entries that the log has lost, while the log still has an older tail that those entries had
    /// replaced. That tail is never reported as committed, because openraft would then not let a
    /// leader replace it again.
    pub fn committed(&self) -> io::Result<Option<Position>> {
        self.core.committed()
    }
    /// Returns the last saved committed position, even if the log no longer contains that entry.
    pub fn saved_committed(&self) -> io::Result<Option<Position>> {
        self.core.saved_committed()
    }
    /// Stores the state machine's checkpoint as of `position` durably. Any size up to 16 MiB.
    pub fn put_checkpoint(&self, position: Position, state: &[u8]) -> io::Result<()> {
        self.core.put_checkpoint(position, state)
    }
    /// Returns all stored checkpoints in ascending order. [`Log::checkpoint`] reads only one.
    pub fn checkpoints(&self) -> io::Result<Vec<(Position, Vec<u8>)>> {
        let sizes = self.checkpoint_sizes()?.into_iter();
        sizes.filter_map(|(position, _)| self.checkpoint(position.index).transpose()).collect()
    }
    /// Returns the position and the size of each checkpoint in ascending order, without reading or
    /// verifying them.
    pub fn checkpoint_sizes(&self) -> io::Result<Vec<(Position, u64)>> {
        checkpoint_sizes(&self.core.shared.state, self.group())
    }
    /// Returns the checkpoint at `index`, unless it is missing or incomplete.
    pub fn checkpoint(&self, index: Index) -> io::Result<Option<(Position, Vec<u8>)>> {
        self.core.checkpoint(index)
    }
    /// Returns the newest complete checkpoint.
    pub fn last_checkpoint(&self) -> io::Result<Option<(Position, Vec<u8>)>> {
        let mut newest_first = self.checkpoint_sizes()?.into_iter().rev();
        newest_first
            .find_map(|(position, _)| self.checkpoint(position.index).transpose())
            .transpose()
    }
    /// Removes the checkpoint at `index`.
    pub fn drop_checkpoint(&self, index: Index) -> io::Result<()> {
        checkpoint::drop_checkpoints(&self.core.shared.state, self.group(), index..index.next())
    }
    /// Removes the checkpoints below `index`.
    pub fn drop_checkpoints_below(&self, index: Index) -> io::Result<()> {
        checkpoint::drop_checkpoints(&self.core.shared.state, self.group(), Index::ZERO..index)
    }
    /// Returns the ends of the sealed segments, in ascending order.
    pub fn sealed_ends(&self) -> Vec<SealedEnd> {
        self.core.sealed_ends()
    }
    /// Returns the last index of each sealed segment that ends at or after `from`, in ascending
    /// order.
    pub fn sealed_from(&self, from: Index) -> Vec<Index> {
        self.sealed_ends_from(from).iter().map(|end| end.marker.position.index).collect()
    }

    /// Returns the ends of the sealed segments that end at or after `from`, in ascending order.
    pub fn sealed_ends_from(&self, from: Index) -> Vec<SealedEnd> {
        let sealed = &self.core.lock().catalogue.sealed;
        let first = sealed.partition_point(|sealed| sealed.end.position.index < from);
        sealed.range(first..).map(SealedSegmentMeta::sealed_end).collect()
    }

    /// Returns a consistent snapshot of the ends of the sealed segments, and of the end that the
    /// active segment would have if it were sealed now.
    pub fn segment_ends(&self) -> (Vec<SealedEnd>, Option<SealedEnd>) {
        self.core.segment_ends()
    }
    /// Returns the ends of the packs and segments that hold the log's records, in the order of
    /// their offsets and in the form of [`Log::segment_ends`]. Their sizes count only record
    /// batches, except in a segment that an earlier release sealed and that
    /// [`Log::measure_batches`] has not read.
    pub fn record_ends(&self) -> io::Result<(Vec<SealedEnd>, Option<SealedEnd>)> {
        self.core.record_ends()
    }

    /// Reads the size of the batches in the sealed segments for which it is not known.
    pub fn measure_batches(&self) -> io::Result<()> {
        self.core.measure_batches()
    }

    /// Remembers the number of records in a range of offsets, until the range is purged or
    /// truncated. The row becomes durable with a later flush.
    pub fn put_record_count(&self, offsets: Range<Offset>, count: u64) -> io::Result<()> {
        self.core.put_record_count(offsets, count)
    }

    /// Returns the number that [`Log::put_record_count`] stored for exactly this range.
    pub fn record_count(&self, offsets: Range<Offset>) -> io::Result<Option<u64>> {
        self.core.record_count(offsets)
    }

    /// Remembers the number of records in a range that compaction has changed. `state` identifies
    /// how far the log is compacted.
    pub fn put_compacted_count(
        &self,
        offsets: Range<Offset>,
        state: u64,
        count: u64,
    ) -> io::Result<()> {
        self.core.put_compacted_count(offsets, state, count)
    }

    /// Returns the number that [`Log::put_compacted_count`] stored for this range and state.
    pub fn compacted_count(&self, offsets: Range<Offset>, state: u64) -> io::Result<Option<u64>> {
        self.core.compacted_count(offsets, state)
    }

    /// Stores durably how far the log is compacted.
    pub fn put_compaction_progress(&self, progress: &[u8]) -> io::Result<()> {
        self.core.put_compaction_progress(progress)
    }

    /// Returns what [`Log::put_compaction_progress`] stored.
    pub fn compaction_progress(&self) -> io::Result<Option<Vec<u8>>> {
        self.core.compaction_progress()
    }

    /// Stores a value beside the log.
    pub fn put_note(&self, note: Note, value: &[u8]) -> io::Result<()> {
        self.core.put_note(note, value)
    }

    /// Returns the value that [`Log::put_note`] stored.
    pub fn note(&self, note: Note) -> io::Result<Option<Vec<u8>>> {
        self.core.note(note)
    }

    /// Durably removes a value.
    pub fn remove_note(&self, note: Note) -> io::Result<()> {
        self.core.remove_note(note)
    }

    /// Returns the index range of each segment, in ascending order.
    pub fn segment_ranges(&self) -> Vec<Range<Index>> {
        self.core.segment_ranges()
    }
    /// Verifies the first entries of `range` by reading up to `bytes_max` payload bytes from disk.
    /// Returns the index at which to continue, or `None` if there was nothing to read. Skips
    /// known holes and entries that are not durable yet, and does nothing for a failed log.
    ///
    /// # Errors
    /// Fails if the entries cannot be read. [`Log::corruption`] reports the error from then on.
    pub fn scrub(&self, range: Range<Index>, bytes_max: usize) -> io::Result<Option<Index>> {
        self.core.scrub(range, bytes_max)
    }
    /// [Scrubs](Log::scrub) all of `range` without a pause.
    pub fn verify(&self, mut range: Range<Index>) -> io::Result<()> {
        while let Some(next) = self.scrub(range.clone(), VERIFIED_BYTES)? {
            range.start = next;
        }
        Ok(())
    }
    /// Returns the disk space used by the log, in bytes.
    pub fn disk_bytes(&self) -> io::Result<u64> {
        wait_for_disk(|| self.core.shared.engine.disk_bytes(self.group()))
    }
    /// Returns whether all entries would survive a power loss.
    pub fn is_durable(&self) -> bool {
        let inner = self.core.lock();
        inner.watermarks.durable() >= inner.next_index()
    }

    /// Waits until all appended entries are durable, regardless of the flush policy. Used for a
    /// clean shutdown.
    pub fn sync(&self) -> io::Result<()> {
        self.core.push_and_wait(OpKind::Sync)()
    }

    /// Runs the pending commit tasks on this thread if the store has no commit threads. Call it
    /// before blocking on the callback of an append or a vote.
    pub fn run_pending(&self) {
        self.core.shared.run_pending();
    }

    /// Returns the reason why the log has failed, if it has.
    pub fn failure(&self) -> Option<String> {
        self.core.failure().map(str::to_owned)
    }

    /// Returns the category of the log's failure or, if it has not failed, of the last failed read.
    pub fn fault(&self) -> Option<Fault> {
        self.core.fault()
    }

    /// Returns a description of the part of the log that is unreadable because of corruption or a
    /// disk failure, if any.
    pub fn corruption(&self) -> Option<String> {
        self.core.corruption()
    }

    /// Returns the holes that are known so far, without I/O.
    pub fn known_damage(&self) -> Damage {
        self.core.lock().damage.damage()
    }

    /// Returns the entries of the first known hole that ends after `index`, without I/O.
    pub fn hole_from(&self, index: Index) -> Option<Range<Index>> {
        self.core.lock().damage.hole_from(index).map(|hole| hole.entries.clone())
    }

    /// Returns whether all logs of the node have stopped because the state store cannot be written.
    pub fn store_failed(&self) -> bool {
        self.core.shared.failure().is_some()
    }

    /// Returns the current estimate of the space on the log's disk.
    pub fn disk_space(&self) -> DiskSpace {
        self.core.shared.space.current()
    }

    /// Returns whether the disk has space for more records replicated from another node.
    pub fn accepts_records(&self) -> bool {
        self.core.shared.space.accepts_records()
    }
}

impl LogCore {
    fn set_flush(&self, policy: FlushPolicy) {
        self.lock().policy = policy;
    }

    fn terms(&self) -> Vec<(Term, Index)> {
        self.lock().terms.as_slice().to_vec()
    }

    fn sealed_ends(&self) -> Vec<SealedEnd> {
        self.lock().catalogue.sealed.iter().map(SealedSegmentMeta::sealed_end).collect()
    }

    fn segment_ends(&self) -> (Vec<SealedEnd>, Option<SealedEnd>) {
        let inner = self.lock();
        let sealed = inner.catalogue.sealed.iter().map(SealedSegmentMeta::sealed_end).collect();
        (sealed, inner.catalogue.active.as_ref().and_then(ActiveSegmentMeta::sealed_end))
    }

    fn estimate_bytes(&self, range: Range<Index>) -> u64 {
        let inner = self.lock();
        let end = range.end.min(inner.next_index());
        let cached_from = inner.tail.first().max(range.start).min(end);
        let cached =
            (cached_from.get()..end.get()).filter_map(|index| inner.tail.get(Index::new(index)));
        let mut bytes = cached.map(|entry| u64::from(entry.header.payload_len)).sum();
        let active =
            inner.catalogue.active.iter().filter_map(|it| Some((it.first, it.sealed_end()?)));
        let sealed = inner.catalogue.sealed.iter().rev().map(|it| (it.first, it.sealed_end()));
        for (first, segment) in active.chain(sealed) {
            let next = segment.marker.position.index.next();
            if next <= range.start {
                break;
            }
            let count = next.min(cached_from).get().saturating_sub(first.max(range.start).get());
            bytes += segment.bytes / (next.get() - first.get()) * count;
        }
        bytes
    }

    fn save_vote(self: &Arc<Self>, vote: Vec<u8>, completion: Completion) -> io::Result<()> {
        if let Err(error) = self.check() {
            completion.complete(Err(fault::clone_error(&error)));
            return Err(error);
        }
        self.push(OpKind::Vote(vote), 0, completion);
        Ok(())
    }

    fn save_committed(&self, committed: Option<Position>) -> io::Result<()> {
        let key = group_key(self.group());
        match committed {
            Some(committed) => self.shared.state.put_committed(&key, codec::encode(&committed)),
            None => self.shared.state.delete(Table::Committed, &key),
        }
    }

    fn saved_committed(&self) -> io::Result<Option<Position>> {
        let row = self.shared.state.get(Table::Committed, &group_key(self.group()))?;
        row.map(|row| codec::decode(&row)).transpose()
    }

    fn committed(&self) -> io::Result<Option<Position>> {
        let Some(committed) = self.saved_committed()? else { return Ok(None) };
        let inner = self.lock();
        if planted!(TailCommitted) {
            return Ok(Some(committed).min(inner.last));
        }
        let purged = inner.purged.map(|purged| purged.position);
        Ok(inner.terms.known_committed(committed).or(purged))
    }
}
