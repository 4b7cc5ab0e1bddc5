//! `RaftLogStorage` over `storage::Log`.
//!
//! A group's appends, truncations and votes go through one queue in order, so a vote becomes
//! durable only after every earlier append (a newer vote releases the previous leader's pending
//! responses). Reads for replication include payloads and are bounded in bytes. Reads for applying
//! entries verify the payloads, and return only the headers of batches.

use crate::adapter::config::{
    AssignedOffsets, Entry, LogId, Membership, ProposedData, Types, Vote, log_id, position,
};
use crate::adapter::local_write::AppendObserver;
use crate::adapter::replica::Replica;
use bytes::Bytes;
use futures::Stream;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::{EntryKind, Index, Marker, StoredEntry, planted};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;

/// The payload limit of one AppendEntries request; openraft itself only limits the entry count. The
/// first entry is always sent, regardless of its size.
const REPLICATION_BYTES_MAX: usize = 1 << 20;
/// The number of reads for lagging followers that a node runs at a time. When a node returns, every
/// group wants one at once. Their results go straight into a bounded queue of the transport.
pub(crate) const CATCH_UP_READS_MAX: usize = 8;
/// The number of headers read at a time when applying entries.
const HEADERS_MAX: usize = 256;
/// The pause before a damaged entry is read again for a follower.
const DAMAGE_PAUSE: Duration = Duration::from_millis(200);
/// The first and the longest pause of an append that finds the commit queue full.
const QUEUE_PAUSE_MIN: Duration = Duration::from_millis(1);
const QUEUE_PAUSE_MAX: Duration = Duration::from_millis(64);
/// The threads that [`blocking`] occupies at most. A stalled disk must not exhaust the pool, from
/// which the runtime also replaces the workers that wait.
const BLOCKING_THREADS_MAX: usize = 192;

/// The log store, which is also its own reader. Clones share the same log.
#[derive(Clone)]
pub(crate) struct LogStore {
    replica: Arc<Replica>,
    /// The permits that the groups of a node share. A store that feeds no follower has none.
    catch_up_reads: Option<Arc<Semaphore>>,
}

impl LogStore {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        // A leader takes only validated batches, and a follower's guard verifies each one.
        replica.log.assume_verified_batches();
        Self { replica, catch_up_reads: None }
    }

    pub(crate) fn with_catch_up_reads(self, permits: Arc<Semaphore>) -> Self {
        Self { catch_up_reads: Some(permits), ..self }
    }

    /// Reads the entries of `range` that exist in the log. Data entries contain only their batch
    /// header, except for transaction markers, whose decision is in their record.
    pub(crate) fn headers(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut next = range.start;
        while next < range.end {
            let read =
                self.replica.log.prefixes(Index::new(next)..Index::new(range.end), HEADERS_MAX)?;
            let Some(last) = read.last() else { break };
            next = last.header.position.index.next().get();
            for stored in read {
                let Some(stored) = self.with_marker_record(stored)? else { return Ok(entries) };
                entries.push(from_stored(stored)?);
            }
        }
        Ok(entries)
    }

    /// Reads the whole payload of `entry` if it is a transaction marker. Returns `None` if it has
    /// been removed.
    fn with_marker_record(&self, entry: StoredEntry) -> io::Result<Option<StoredEntry>> {
        if entry.header.kind != EntryKind::Data || !protocol::batch::is_control(&entry.payload) {
            return Ok(Some(entry));
        }
        let position = entry.header.position;
        let whole = self.replica.log.entries(position.index..position.index.next(), 1)?.pop();
        Ok(whole.filter(|whole| whole.header.position == position))
    }

    /// Converts `range` to a half-open range and clamps it to the log.
    fn clamp(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let state = self.replica.log.state();
        let first = state.purged.map_or(0, |marker| marker.first_kept().get());
        let next = state.last.map_or(0, |last| last.index.next().get());
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        start.max(first)..end.min(next)
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let range = self.clamp(&range);
        let first = Index::new(range.start);
        let is_applied = self.replica.watermark.borrow().applied >= Some(first);
        match self.headers(range.clone()) {
            // At startup, openraft reads the first entry only for its log id. If that entry is in a
            // known hole, return a blank entry with the id from its header.
            Err(error) if is_applied && range.end == range.start + 1 => {
                let header = self.replica.log.header(first)?.ok_or(error)?;
                Ok(vec![Entry::new_blank(log_id(header.position))])
            }
            entries => entries,
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = self.replica.log.vote()?.map(|bytes| storage::codec::decode(&bytes));
        Ok(vote.transpose()?.inspect(|vote| self.replica.record_vote(vote)))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let log = self.replica.log.clone();
        let is_cached = log.is_cached(Index::new(start));
        // Only reads of applied entries need a permit. A commit must not wait for one, and the
        // proposal budget already limits the uncommitted entries.
        let is_applied = || self.replica.watermark.borrow().applied >= Some(Index::new(start));
        let permit = match &self.catch_up_reads {
            Some(permits) if !is_cached && is_applied() => permits.acquire().await.ok(),
            Some(_) | None => None,
        };
        let read = move || log.entries(Index::new(start)..Index::new(end), REPLICATION_BYTES_MAX);
        let stored = if is_cached { read() } else { blocking(read).await };
        drop(permit);
        match stored {
            // An error would stop the leader. openraft makes a request without entries instead,
            // after which the stream ends (see `holes`).
            Err(error) if storage::Fault::of(&error) == storage::Fault::Damaged => {
                sleep(DAMAGE_PAUSE).await;
                Ok(Vec::new())
            }
            stored => stored?.into_iter().map(from_stored).collect(),
        }
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let clamped = self.clamp(&range);
        let store = self.clone();
        let chunks = futures::stream::try_unfold(clamped, move |remaining| {
            let store = store.clone();
            async move {
                if remaining.is_empty() {
                    return Ok::<_, io::Error>(None);
                }
                let count = u64::try_from(HEADERS_MAX).expect("a small constant");
                let chunk_end = remaining.end.min(remaining.start.saturating_add(count));
                let entries = store.headers(remaining.start..chunk_end)?;
                Ok(Some((
                    futures::stream::iter(entries.into_iter().map(Ok)),
                    chunk_end..remaining.end,
                )))
            }
        });
        futures::TryStreamExt::try_flatten(chunks)
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        Ok(last_of_each_term(&self.replica.log.terms(), *range.start(), *range.end()))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.replica.log.state();
        Ok(LogState {
            last_purged_log_id: state.purged.map(|marker| log_id(marker.position)),
            last_log_id: state.last.map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.replica.record_vote(vote);
        if planted!(VoteNotStored) {
            return Ok(());
        }
        let (reply, durable) = oneshot::channel();
        let done = Box::new(move |result| drop(reply.send(result)));
        self.replica.log.save_vote(storage::codec::encode(vote), done)?;
        self.replica.is_saving_vote.store(true, Ordering::Relaxed);
        let saved = durable.await;
        self.replica.is_saving_vote.store(false, Ordering::Relaxed);
        saved.map_err(|_dropped| io::Error::other("the commit threads have exited"))?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.replica.log.save_committed(committed.as_ref().map(position))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        // The log returns only a position that it definitely contains: openraft refuses to start
        // with a commit position beyond its last entry, and would never truncate a wrong entry
        // below that position.
        Ok(self.replica.log.committed()?.map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter();
        let mut batch = Vec::with_capacity(entries.size_hint().0);
        let mut observers = Vec::new();
        let mut on_flush = Vec::new();
        for entry in entries {
            let (stored, observer) = to_stored(entry);
            if let Some(observer) = observer {
                on_flush.push(observer.submitting(stored.position.index));
                observers.push((batch.len(), observer));
            }
            batch.push(stored);
        }
        if planted!(TruncateNothing) && observers.is_empty() {
            let next = self.replica.log.state().last.map_or(Index::ZERO, |last| last.index.next());
            batch.retain(|entry| entry.position.index >= next);
        }
        let done = Box::new(move |result: io::Result<()>| {
            if result.is_ok() {
                for flushed in on_flush {
                    flushed();
                }
            }
            callback.io_completed(result);
        });
        // Wait asynchronously for space in the write queue. `append` would block this thread, so a
        // stalled disk would tie up one thread for every group.
        let bytes = batch.iter().map(|entry| entry.payload.len()).sum();
        let mut pause = QUEUE_PAUSE_MIN;
        while self.replica.log.is_queue_full_for(bytes) {
            sleep(pause).await;
            pause = QUEUE_PAUSE_MAX.min(pause * 2);
        }
        let headers = self.replica.log.append(batch, done)?;
        for (first, observer) in observers {
            observer.placed(headers.get(first..).expect("the log gives one header per entry"));
        }
        if let Some(last) = headers.last() {
            self.replica.log_end.send_replace(last.position.index.next().get());
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        if planted!(TruncateNothing) {
            return Ok(());
        }
        // Last line of defense: it is better to stop the replica than to lose entries that it has
        // already served.
        let applied = self.replica.watermark.borrow().applied;
        if applied.map(Index::get) > last.map(|last| last.index) {
            let reason = format!("cannot truncate after {last:?}: {applied:?} is already applied");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        let log = self.replica.log.clone();
        blocking(move || log.truncate_after(last.map(|last| Index::new(last.index)))).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let replica = Arc::clone(&self.replica);
        blocking(move || purge(&replica, &upto)).await
    }
}

/// Purges the log up to `upto`. The next offset comes from the installed snapshot marker if there
/// is one, and otherwise from the log.
fn purge(replica: &Replica, upto: &LogId) -> io::Result<()> {
    let position = position(upto);
    let state = replica.log.state();
    if state.purged.is_some_and(|purged| purged.position.index >= position.index) {
        return Ok(());
    }
    let installed = replica.take_installed(position.index);
    let is_in_log = state.last.is_some_and(|last| last.index >= position.index);
    let next_offset = match installed {
        Some(marker) => marker.next_offset,
        None if is_in_log => replica.log.next_offset_after(position.index)?,
        None => state.next_offset,
    };
    // The entries that list the offloaded records must be durable before the purge deletes the
    // local copies.
    if installed.is_none() && replica.offloaded.load(Ordering::Acquire) > 0 {
        replica.log.sync()?;
    }
    replica.log.purge(Marker { position, next_offset })?;
    replica.log.drop_checkpoints_below(position.index)?;
    replica.record_purge(position.index);
    Ok(())
}

/// Runs disk I/O on the blocking thread pool. On a single-threaded runtime it runs inline: that
/// runtime belongs to a test or a simulation, where extra threads would make the order of events
/// nondeterministic.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    static THREADS: Semaphore = Semaphore::const_new(BLOCKING_THREADS_MAX);
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    let permit = THREADS.acquire().await;
    let work = move || {
        let _permit = permit;
        work()
    };
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Returns the last log id of each term within `first..=last`, from which openraft builds its list
/// of leaders.
fn last_of_each_term(terms: &[(storage::Term, Index)], first: LogId, last: LogId) -> Vec<LogId> {
    let mut ids: Vec<LogId> = terms
        .iter()
        .map(|(term, index)| LogId::new_term_index(term.get(), index.get()))
        .filter(|id| first.index <= id.index && id.index < last.index)
        .collect();
    ids.push(last);
    ids
}

/// Converts an openraft entry to a storage entry and its observer.
pub(crate) fn to_stored(entry: Entry) -> (storage::Entry, Option<Arc<dyn AppendObserver>>) {
    let position = position(&entry.log_id());
    let (kind, payload, observer) = match entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, Bytes::new(), None),
        EntryPayload::Normal(data) => (data.kind, data.payload, data.observer),
        EntryPayload::Membership(membership) => {
            (EntryKind::Membership, storage::codec::encode(&membership).into(), None)
        }
    };
    (storage::Entry { position, kind, payload }, observer)
}

/// Converts an entry read from the log to an openraft entry.
fn from_stored(stored: StoredEntry) -> io::Result<Entry> {
    let StoredEntry { header, payload } = stored;
    let offsets =
        AssignedOffsets { base_offset: header.base_offset, record_count: header.record_count };
    from_parts(log_id(header.position), header.kind, payload, Some(offsets))
}

/// Builds an entry from its parts, decoding the payload of a membership entry.
pub(crate) fn from_parts(
    log_id: LogId,
    kind: EntryKind,
    payload: Bytes,
    offsets: Option<AssignedOffsets>,
) -> io::Result<Entry> {
    let payload = match kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Membership => {
            EntryPayload::Membership(storage::codec::decode::<Membership>(&payload)?)
        }
        EntryKind::Data | EntryKind::Trim | EntryKind::Command => {
            EntryPayload::Normal(ProposedData { kind, payload, placed: offsets, observer: None })
        }
    };
    Ok(Entry { log_id, payload })
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::Term;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    fn terms(pairs: &[(u64, u64)]) -> Vec<(Term, Index)> {
        pairs.iter().map(|(term, index)| (Term::new(*term), Index::new(*index))).collect()
    }

    #[test]
    fn last_of_each_term_returns_the_last_entry_for_a_single_term() {
        assert_eq!(last_of_each_term(&terms(&[(1, 9)]), id(1, 2), id(1, 9)), [id(1, 9)]);
    }

    #[test]
    fn last_of_each_term_returns_one_entry_per_term() {
        let terms = terms(&[(0, 0), (1, 4), (3, 9)]);
        assert_eq!(last_of_each_term(&terms, id(0, 0), id(3, 9)), [id(0, 0), id(1, 4), id(3, 9)]);
    }

    #[test]
    fn terms_before_the_range_are_left_out() {
        let terms = terms(&[(0, 0), (1, 4), (3, 9)]);
        assert_eq!(last_of_each_term(&terms, id(1, 2), id(3, 9)), [id(1, 4), id(3, 9)]);
    }

    #[test]
    fn last_of_each_term_is_clamped_to_the_end_of_the_range() {
        let terms = terms(&[(0, 0), (1, 4), (3, 9)]);
        assert_eq!(last_of_each_term(&terms, id(0, 0), id(1, 3)), [id(0, 0), id(1, 3)]);
    }
}
