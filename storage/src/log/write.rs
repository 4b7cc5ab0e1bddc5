//! Appends, truncations and purges. They take effect immediately in memory, and commit tasks
//! apply them to disk in order.

use super::catalogue::ActiveSegmentMeta;
use super::core::{Inner, LogCore};
use super::op::{AppendStep, Completion, Op, OpKind};
use super::packed;
use super::tail_cache::CachedEntry;
use super::terms::Terms;
use crate::engine::{Frame, SegmentId};
use crate::fault::with_log_name;
use crate::hole::Hole;
use crate::waiting::wait_for_disk;
use crate::{
    Entry, EntryKind, Fault, FlushPolicy, Header, Index, Marker, Offset, Position, fault, pack,
};
use protocol::batch;
use std::io;
use std::sync::{Arc, mpsc};

/// An entry with the values read from its record batch header.
struct SummarizedEntry {
    entry: Entry,
    payload_len: u32,
    record_count: u32,
    max_timestamp: i64,
}

impl LogCore {
    /// Appends entries. `completion` is completed exactly once, even if this returns an error.
    pub(super) fn append(
        self: &Arc<Self>,
        entries: Vec<Entry>,
        completion: Completion,
    ) -> io::Result<Vec<Header>> {
        let bytes = entries.iter().map(|entry| entry.payload.len()).sum();
        let reject = |error: io::Error, completion: Completion| {
            let error = with_log_name(self.name(), &error);
            completion.complete(Err(fault::clone_error(&error)));
            error
        };
        let summarized = match summarize(entries) {
            Ok(summarized) => summarized,
            Err(error) => return Err(reject(error, completion)),
        };
        let _writer = self.lock_writer();
        if let Err(error) = self.check().and_then(|()| self.shared.reserve(bytes)) {
            return Err(reject(error, completion));
        }
        let (headers, kind) = {
            let mut inner = self.lock();
            if let Some(first) = summarized.first() {
                let index = first.entry.position.index;
                assert_eq!(index, inner.next_index(), "{}: not the next index", self.name());
            }
            self.append_in_memory(&mut inner, summarized)
        };
        self.push(kind, bytes, completion);
        Ok(headers)
    }

    /// Adds the entries to the in-memory state, and returns their headers and the work for the
    /// commit queue.
    fn append_in_memory(
        &self,
        inner: &mut Inner,
        summarized: Vec<SummarizedEntry>,
    ) -> (Vec<Header>, OpKind) {
        let mut headers = Vec::with_capacity(summarized.len());
        let mut steps: Vec<AppendStep> = Vec::new();
        let mut records = 0;
        let mut policy = inner.policy;
        let durable = inner.watermarks.durable().previous();
        let now_ms = self.shared.clock.now_ms();
        for SummarizedEntry { entry, payload_len, record_count, max_timestamp } in summarized {
            let header = Header {
                position: entry.position,
                kind: entry.kind,
                base_offset: inner.next_offset,
                record_count,
                max_timestamp,
                payload_len,
            };
            // A trim or an index of packs lets replicas delete records. If a power loss took it
            // back, they would lack records that the log still promises.
            if entry.kind == EntryKind::Trim && !pack::is_pack(entry.kind, &entry.payload) {
                policy = FlushPolicy::Always;
            }
            let trims_all = is_trim_of_everything(&entry, inner.next_offset);
            if let Some(create) = self.roll(inner, &header, trims_all) {
                steps.push(create);
            }
            let first = inner.record_append(&header, now_ms);
            if entry.kind == EntryKind::Data && !is_plain(&entry.payload, record_count) {
                inner.end_plain_batches(header.next_offset());
            }
            let cached = CachedEntry::new(header, entry.payload);
            let frame = Frame { header, payload: cached.payload.clone(), durable };
            inner.tail.push(cached);
            if let Some(AppendStep::Write { frames, .. }) = steps.last_mut() {
                frames.push(frame);
            } else {
                let segment = SegmentId { group: self.group(), first };
                steps.push(AppendStep::Write { segment, frames: vec![frame] });
            }
            records += u64::from(record_count);
            headers.push(header);
        }
        (headers, OpKind::Append { steps, policy, next: inner.next_index(), records })
    }

    /// Starts a new segment if there is no active one, if the active one has reached its limit, or
    /// if the entry trims all records (`trims_all`). In the last case, the earlier records can then
    /// be removed with their segment even though it is not full.
    fn roll(&self, inner: &mut Inner, header: &Header, trims_all: bool) -> Option<AppendStep> {
        let roll = inner.roll;
        let should_roll = |active: &mut ActiveSegmentMeta| {
            active.should_roll(header, roll, self.shared.segment_bytes)
                || (trims_all && active.base_offset < header.base_offset)
        };
        let rolled = inner.catalogue.active.take_if(should_roll);
        if inner.catalogue.active.is_some() {
            return None;
        }
        let seals = rolled.and_then(ActiveSegmentMeta::seal);
        inner.catalogue.sealed.extend(seals.clone());
        let first = header.position.index;
        inner.catalogue.active = Some(ActiveSegmentMeta::new(first, header.base_offset));
        let segment = SegmentId { group: self.group(), first };
        Some(AppendStep::Create { segment, base_offset: header.base_offset, seals })
    }

    /// Seals the active segment. The next append starts a new one.
    pub(super) fn seal(self: &Arc<Self>) -> io::Result<()> {
        let writer = self.lock_writer();
        self.check()?;
        let sealed = {
            let mut inner = self.lock();
            let catalogue = &mut inner.catalogue;
            let Some(active) = catalogue.active.take_if(|active| active.end.is_some()) else {
                return Ok(());
            };
            let sealed = active.seal().expect("the segment is not empty");
            catalogue.sealed.push_back(sealed.clone());
            sealed
        };
        let wait = self.push_and_wait(OpKind::Seal(sealed));
        drop(writer);
        wait()
    }

    pub(crate) fn truncate_after(self: &Arc<Self>, last: Option<Index>) -> io::Result<()> {
        let _writer = self.lock_writer();
        self.check()?;
        let (log_start, end) = {
            let inner = self.lock();
            (inner.first_index(), inner.next_index())
        };
        let next = last.map_or(log_start, Index::next);
        if next < log_start {
            let message = format!("cannot truncate to {next}: the log begins at {log_start}");
            return Err(with_log_name(
                self.name(),
                &io::Error::new(io::ErrorKind::InvalidInput, message),
            ));
        }
        if next >= end {
            return Ok(());
        }
        // If no entry above the purge point remains, remove all segments, including one that was
        // partially purged.
        let last = next.previous().filter(|_| next > log_start);
        self.check_boundary(next)?;
        let last_header = last.map(|last| self.require_header(last)).transpose()?;
        let shortened = last.map(|last| self.recompute_summary(last)).transpose()?.flatten();
        let truncation = {
            let mut inner = self.lock();
            let truncation = inner.catalogue.truncate(last, shortened);
            inner.next_offset =
                last_header.map_or(inner.first_offset(), |last_header| last_header.next_offset());
            inner.last = last_header
                .map(|last_header| last_header.position)
                .or(inner.purged.map(|purged| purged.position));
            match last {
                Some(_) => inner.terms.truncate(next),
                None => inner.terms = Terms::default(),
            }
            inner.tail.truncate(next);
            inner.damage.retain(&(log_start..next));
            inner.watermarks.truncate(next);
            inner.generation += 1;
            truncation
        };
        self.push(OpKind::Truncate { next, truncation }, 0, Completion::noop());
        self.truncate_record_counts(self.state().next_offset)
    }

    /// Fails if a truncation at `next` would divide a hole. Only the offsets of the whole hole are
    /// known, so later entries could get other offsets than on the other replicas.
    fn check_boundary(&self, next: Index) -> io::Result<()> {
        let inner = self.lock();
        let is_divided = |hole: &&Hole| hole.entries.start.max(inner.first_index()) < next;
        let Some(hole) = inner.damage.hole_at(next).filter(is_divided) else { return Ok(()) };
        let error = Fault::Damaged.error(&format!("cannot truncate to {next} while {hole}"));
        Err(with_log_name(self.name(), &error))
    }

    /// Recomputes the summary of the segment that contains `last`, up to that entry. Returns `None`
    /// if a sealed segment ends exactly at `last`.
    fn recompute_summary(&self, last: Index) -> io::Result<Option<ActiveSegmentMeta>> {
        let (first, base_offset, log_start, appended_ms) = {
            let inner = self.lock();
            let Some(first) = inner.catalogue.segment_containing(last) else { return Ok(None) };
            let sealed = inner.catalogue.sealed.iter().find(|sealed| sealed.first == first);
            if sealed.is_some_and(|sealed| sealed.end.position.index == last) {
                return Ok(None);
            }
            let (base_offset, appended_ms) = match (sealed, &inner.catalogue.active) {
                (Some(sealed), _) => (sealed.base_offset, sealed.appended_ms),
                (None, Some(active)) => (active.base_offset, active.appended_ms),
                (None, None) => return Ok(None),
            };
            (first, base_offset, inner.first_index(), appended_ms)
        };
        let mut summary =
            ActiveSegmentMeta { appended_ms, ..ActiveSegmentMeta::new(first, base_offset) };
        let mut next = first.max(log_start);
        while next <= last {
            let chunk = self.headers(next..last.next(), RECOMPUTE_HEADERS)?;
            for header in &chunk {
                summary.push(header);
            }
            next = summary.end.map_or(last.next(), |end| end.position.index.next());
        }
        Ok(Some(summary))
    }

    pub(super) fn purge(self: &Arc<Self>, marker: Marker) -> io::Result<()> {
        let writer = self.lock_writer();
        self.check()?;
        let index = marker.position.index;
        if self.lock().purged.is_some_and(|purged| purged.position.index >= index) {
            return Ok(());
        }
        if let Some(header) = self.header(index)?
            && header.next_offset() != marker.next_offset
        {
            let message = format!(
                "cannot purge to {index}: the marker's next offset is {}, the log's is {}",
                marker.next_offset,
                header.next_offset()
            );
            return Err(with_log_name(
                self.name(),
                &io::Error::new(io::ErrorKind::InvalidInput, message),
            ));
        }
        let remove = {
            let mut inner = self.lock();
            inner.purged = Some(marker);
            inner.packs.take_if(|packs| !packed::is_usable(&packs.index, Some(marker)));
            let first = marker.first_kept();
            if first >= inner.next_index() {
                inner.last = Some(marker.position);
                inner.next_offset = marker.next_offset;
                inner.tail.reset(first);
                inner.watermarks.restart(first);
            } else {
                inner.tail.evict(first);
            }
            inner.terms.purge(first);
            let kept = first..inner.next_index();
            inner.damage.retain(&kept);
            inner.generation += 1;
            inner.catalogue.purge(index)
        };
        let wait = self.push_and_wait(OpKind::Purge { marker, remove });
        drop(writer);
        wait()
    }

    /// Queues `kind` and returns a function that blocks until it completes.
    pub(crate) fn push_and_wait(
        self: &Arc<Self>,
        kind: OpKind,
    ) -> impl FnOnce() -> io::Result<()> + use<> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let completion = Completion::new(Box::new(move |result| drop(sender.send(result))));
        self.push(kind, 0, completion);
        let shared = Arc::clone(&self.shared);
        move || {
            shared.run_pending();
            wait_for_disk(|| receiver.recv()).expect("a completion is called exactly once")
        }
    }

    /// Waits until no task uses the files of this failed log, so that it can be opened again.
    pub(crate) fn await_tasks(self: &Arc<Self>) {
        // Ignore the result, which only repeats the log's failure.
        drop(self.push_and_wait(OpKind::Sync)());
    }

    pub(super) fn push(self: &Arc<Self>, kind: OpKind, bytes: usize, completion: Completion) {
        self.shared.queue.push(self.key, self, Op { kind, bytes, completion });
    }

    /// Returns the header of an entry that the log must contain, or fails with `NotFound`.
    pub(super) fn require_header(&self, index: Index) -> io::Result<Header> {
        self.header(index)?.ok_or_else(|| {
            let message = format!("no entry at index {index}");
            with_log_name(self.name(), &io::Error::new(io::ErrorKind::NotFound, message))
        })
    }
}

/// The number of headers read at a time when a segment's summary is recomputed.
const RECOMPUTE_HEADERS: usize = 4096;

impl Inner {
    /// Updates the log's state for an appended entry, and returns the first index of its segment.
    fn record_append(&mut self, header: &Header, now_ms: i64) -> Index {
        let position: Position = header.position;
        self.last = Some(position);
        self.next_offset = header.next_offset();
        self.terms.push(position);
        let active = self.catalogue.active.as_mut().expect("the caller has begun a segment");
        active.push(header);
        if header.kind == EntryKind::Data {
            active.appended_ms = Some(now_ms);
        }
        active.first
    }
}

/// Returns whether `entry` is a trim that removes all records of a log that ends at `next_offset`.
/// The result depends only on the log's contents, so every replica rolls at the same entry.
fn is_trim_of_everything(entry: &Entry, next_offset: Offset) -> bool {
    let trim_offset = || entry.payload.as_ref().try_into().map(u64::from_be_bytes).ok();
    entry.kind == EntryKind::Trim
        && trim_offset().is_some_and(|trim_offset| trim_offset >= next_offset.get())
}

/// Returns whether a batch has a record at each of its `span` offsets, and is in no transaction.
fn is_plain(payload: &[u8], span: u32) -> bool {
    batch::record_count(payload) == span
        && !batch::is_transactional(payload)
        && !batch::is_control(payload)
}

/// Validates the entries and reads their record batch headers, before any state is modified.
fn summarize(entries: Vec<Entry>) -> io::Result<Vec<SummarizedEntry>> {
    let mut next: Option<Index> = None;
    let mut summarized = Vec::with_capacity(entries.len());
    for entry in entries {
        let index = entry.position.index;
        let invalid = |reason: String| {
            io::Error::new(io::ErrorKind::InvalidData, format!("entry {index}: {reason}"))
        };
        if next.is_some_and(|next| next != index) {
            return Err(invalid("does not follow the entry before it".into()));
        }
        next = Some(index.next());
        let payload_len = u32::try_from(entry.payload.len())
            .map_err(|_too_long| invalid(format!("{} bytes of payload", entry.payload.len())))?;
        let (record_count, max_timestamp) = if entry.kind == EntryKind::Data {
            batch::summary(&entry.payload).map_err(|error| invalid(error.to_string()))?
        } else {
            (0, -1)
        };
        summarized.push(SummarizedEntry { entry, payload_len, record_count, max_timestamp });
    }
    Ok(summarized)
}
