//! Remembers the keys of committed requests for a stated time, after they have left a state
//! machine's table.
//!
//! ```text
//!   table ── the leader proposes the oldest keys ──► a run: one entry in the group's log
//!     │      before they can be evicted                │
//!     ▼                                                ├── runs:  its position, in every replica
//!   evicted                                            └── index: its keys' hashes, on the leader
//! ```
//!
//! The log replicates, verifies and heals the runs like any other entry. A checkpoint only lists
//! them, and a leader that lacks the index builds it from them.
//!
//! Invariants:
//! - The log is not purged beyond the entry of a run. A run is moved to the end of the log instead,
//!   so it does not hold trimmed records on the disk.
//! - A lookup never misses a key of an unexpired run. If in doubt, it fails. The exception is
//!   a run whose entry was discarded as lost.

mod index;
mod runs;

pub use index::IndexMemory;
pub use runs::{ArchiveCommand, Runs};

use crate::error::{Error, ErrorKind};
use crate::invariants::enforce;
use crate::tasks::blocking;
use index::{Index, NoMemory};
use parking_lot::Mutex;
use raft::{Group, Offset, Outcome, Proposal, Role};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage::{EntryKind, SealedEnd, planted};
use tokio::time::{Instant, timeout_at};

/// The number of keys in a run.
pub const RUN_KEYS: usize = 2048;
/// The number of keys that a table should be able to take before it evicts one that is in no run.
pub const HEADROOM_KEYS: usize = 2 * RUN_KEYS;
/// The maximum size of a run in a checkpoint.
pub const RUN_BYTES: usize = 18;
/// The timeout of each proposal of [`IdempotencyArchive::maintain`].
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The identity of a committed request.
pub trait ArchivedIdempotencyKey: Copy + Send + Sync + 'static {
    /// The maximum number of runs, which bounds the size of a checkpoint.
    const RUNS_MAX: usize;

    /// Returns the number by which the key is looked up. Different keys may share it.
    fn id(&self) -> u64;
    /// Returns the log entry of a command.
    fn encode(command: ArchiveCommand<Self>) -> Vec<u8>;
    /// Returns the command in a log entry, if it is one of an archive.
    fn decode(entry: &[u8]) -> Option<ArchiveCommand<Self>>;
}

/// The leader's context for one operation on an archive.
#[derive(Clone, Copy)]
pub struct ArchiveContext<'a> {
    pub group: &'a Group,
    pub memory: &'a IndexMemory,
    pub now_ms: i64,
    pub deadline: Instant,
}

/// The archive of one replica.
#[derive(Debug)]
pub struct IdempotencyArchive<K> {
    state: Mutex<State<K>>,
    /// Held while runs are read, so that one run at a time is in memory.
    reading: tokio::sync::Mutex<()>,
    /// Held while a run is proposed, so that no two have the same keys.
    writing: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct State<K> {
    runs: Runs,
    /// Caches [`Runs::first_entry`], which is read after every apply.
    first_entry: Option<u64>,
    index: Option<Index>,
    /// The lookups of the requests in flight, by id.
    lookups: BTreeMap<u64, Weak<Lookup<K>>>,
}

#[derive(Debug)]
struct Lookup<K> {
    /// The runs that were read.
    runs: Vec<u64>,
    /// The keys in those runs that have the requested id, newest first.
    keys: Vec<K>,
}

/// Lets [`IdempotencyArchive::find`] answer for one id without reading the log, until it is
/// dropped.
#[derive(Debug)]
pub struct Recalled<K> {
    _lookup: Option<Arc<Lookup<K>>>,
}

/// The error of a lookup that would have to read the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotRecalled;

impl From<NotRecalled> for Error {
    fn from(_: NotRecalled) -> Self {
        Self::new(ErrorKind::Busy, "the earlier idempotency keys are being loaded; retry")
    }
}

impl<K> Default for IdempotencyArchive<K> {
    fn default() -> Self {
        let state = Mutex::new(State::new(Runs::default()));
        Self { state, reading: tokio::sync::Mutex::new(()), writing: tokio::sync::Mutex::new(()) }
    }
}

impl<K> State<K> {
    fn new(runs: Runs) -> Self {
        Self { first_entry: runs.first_entry(), runs, index: None, lookups: BTreeMap::new() }
    }

    /// Returns the runs that may have a key, newest first.
    fn runs_of(&self, id: u64) -> Result<Vec<u64>, NotRecalled> {
        let numbers = self.runs.numbers();
        if numbers.is_empty() {
            return Ok(Vec::new());
        }
        let index = self.index.as_ref().filter(|index| index.next_run() >= numbers.end);
        let mut runs = index.ok_or(NotRecalled)?.runs_of(id);
        runs.retain(|run| numbers.contains(run));
        Ok(runs)
    }

    fn lookup(&self, id: u64, runs: &[u64]) -> Option<Arc<Lookup<K>>> {
        let lookup = self.lookups.get(&id)?.upgrade()?;
        runs.iter().all(|run| lookup.runs.contains(run)).then_some(lookup)
    }

    /// Returns the first unexpired run that the index lacks.
    fn unindexed_run(&mut self, context: ArchiveContext<'_>) -> Option<u64> {
        let index = self.index.get_or_insert_with(|| Index::new(context.memory.clone()));
        index.drop_below(self.runs.first_unexpired(context.now_ms));
        Some(index.next_run()).filter(|next| *next < self.runs.numbers().end)
    }
}

impl<K: ArchivedIdempotencyKey> IdempotencyArchive<K> {
    /// Applies the command of the entry at log index `entry`. The table may treat the keys as
    /// archived only afterwards.
    pub fn apply(&self, entry: u64, command: &ArchiveCommand<K>) {
        let mut state = self.state.lock();
        let number = state.runs.numbers().end;
        state.runs.apply(entry, command);
        state.first_entry = state.runs.first_entry();
        if let ArchiveCommand::Add { keys, .. } = command
            && let Some(index) = state.index.as_mut().filter(|index| index.next_run() == number)
        {
            // If the index has no memory for the run, it stays behind, and the next request reports
            // the error.
            index.add_run(keys.iter().map(K::id)).ok();
        }
        enforce(|| state.runs.check_invariants());
    }

    /// Returns the replicated state.
    pub fn checkpoint(&self) -> Runs {
        if planted!(ArchiveNotCheckpointed) {
            return Runs::default();
        }
        self.state.lock().runs.clone()
    }

    pub fn restore(&self, runs: Runs) {
        enforce(|| runs.check_invariants());
        *self.state.lock() = State::new(runs);
    }

    /// Returns the first entry that must stay in the log.
    pub fn first_entry(&self) -> Option<storage::Index> {
        self.state.lock().first_entry.map(storage::Index::new)
    }

    /// Returns whether a run was ever added, which shows that the cluster's level allows it.
    pub fn is_in_use(&self) -> bool {
        self.state.lock().runs.numbers().end > 0
    }

    /// Returns the newest archived key that has the id and `matches`.
    pub fn find(&self, id: u64, matches: impl Fn(&K) -> bool) -> Result<Option<K>, NotRecalled> {
        let state = self.state.lock();
        let runs = state.runs_of(id)?;
        if runs.is_empty() {
            return Ok(None);
        }
        let lookup = state.lookup(id, &runs).ok_or(NotRecalled)?;
        Ok(lookup.keys.iter().copied().find(matches))
    }

    /// Returns whether [`Self::recall`] would have to read the log.
    pub fn needs_recall(&self, id: u64, context: ArchiveContext<'_>) -> bool {
        let mut state = self.state.lock();
        state.unindexed_run(context).is_some() || state.runs_of(id) != Ok(Vec::new())
    }

    /// Loads the archived keys with an id for [`Self::find`].
    pub async fn recall(&self, id: u64, context: ArchiveContext<'_>) -> Result<Recalled<K>, Error> {
        if !self.needs_recall(id, context) {
            return Ok(Recalled { _lookup: None });
        }
        let reading = timeout_at(context.deadline, self.reading.lock()).await;
        let _reading = reading.map_err(|_elapsed| NotRecalled)?;
        self.complete_index(context).await?;
        let runs = {
            let state = self.state.lock();
            let runs = state.runs_of(id)?;
            if let Some(lookup) = state.lookup(id, &runs) {
                return Ok(Recalled { _lookup: Some(lookup) });
            }
            runs
        };
        let mut keys = Vec::new();
        for run in &runs {
            let all = self.read_run(context.group, *run).await?;
            keys.extend(all.into_iter().filter(|key| key.id() == id));
        }
        let lookup = Arc::new(Lookup { runs, keys });
        let lookups = &mut self.state.lock().lookups;
        lookups.retain(|_, lookup| lookup.strong_count() > 0);
        lookups.insert(id, Arc::downgrade(&lookup));
        Ok(Recalled { _lookup: Some(lookup) })
    }

    /// Adds runs for as long as `next_run` returns keys. If another request is doing that, this one
    /// waits for it only if `must_wait`.
    ///
    /// A failed proposal is not reported, because the request fails too if this replica is no
    /// longer the leader, or if its table has no room.
    pub async fn extend(
        &self,
        next_run: impl Fn() -> Vec<K>,
        window: Duration,
        must_wait: bool,
        context: ArchiveContext<'_>,
    ) {
        let writing = if must_wait {
            timeout_at(context.deadline, self.writing.lock()).await.ok()
        } else {
            self.writing.try_lock().ok()
        };
        let Some(_writing) = writing else { return };
        // Extend the window by the time until the deadline, because the table may accept keys
        // between `now_ms` and then.
        let kept = window + context.deadline.saturating_duration_since(Instant::now());
        let kept_ms = i64::try_from(kept.as_millis()).unwrap_or(i64::MAX);
        let expires_at_ms = context.now_ms.saturating_add(kept_ms);
        loop {
            let runs = self.state.lock().runs.numbers().count();
            let keys = next_run();
            if keys.is_empty() || runs >= K::RUNS_MAX {
                return;
            }
            let command = ArchiveCommand::Add { expires_at_ms, keys };
            if !propose(context.group, command, context.deadline).await {
                return;
            }
        }
    }

    /// Removes the expired runs, and moves those that keep the records below `released` on the
    /// disk. A follower only frees its index. Whatever fails is repeated by the next call.
    pub async fn maintain(&self, group: &Group, released: Offset, now_ms: i64) {
        let deadline = || Instant::now() + PROPOSAL_TIMEOUT;
        let (numbers, below) = {
            let mut state = self.state.lock();
            if !matches!(group.role(), Role::Leading { .. }) {
                state.index = None;
                return;
            }
            let below = state.runs.first_unexpired(now_ms);
            if let Some(index) = &mut state.index {
                index.drop_below(below);
            }
            (state.runs.numbers(), below)
        };
        let expire = ArchiveCommand::<K>::Expire { below };
        if numbers.is_empty()
            || (below > numbers.start && !propose(group, expire, deadline()).await)
        {
            return;
        }
        let Some(last) = last_released_entry(&group.log().sealed_ends(), released) else { return };
        for number in below..numbers.end {
            if self.state.lock().runs.entry_of(number).is_none_or(|entry| entry > last) {
                continue;
            }
            let Ok(keys) = self.read_run(group, number).await else { continue };
            if !propose(group, ArchiveCommand::Move { number, keys }, deadline()).await {
                return;
            }
        }
    }

    async fn complete_index(&self, context: ArchiveContext<'_>) -> Result<(), Error> {
        loop {
            let Some(number) = self.state.lock().unindexed_run(context) else { return Ok(()) };
            if Instant::now() >= context.deadline {
                return Err(NotRecalled.into());
            }
            let keys = self.read_run(context.group, number).await?;
            let mut state = self.state.lock();
            if let Some(index) = state.index.as_mut().filter(|index| index.next_run() == number) {
                index.add_run(keys.iter().map(K::id)).map_err(|NoMemory| no_memory(context))?;
            }
        }
    }

    async fn read_run(&self, group: &Group, number: u64) -> Result<Vec<K>, Error> {
        loop {
            let Some(entry) = self.state.lock().runs.entry_of(number) else {
                return Ok(Vec::new());
            };
            let log = group.log().clone();
            let read = move || {
                let index = storage::Index::new(entry);
                let found = log.entries(index..index.next(), usize::MAX)?;
                let command = found.first().filter(|it| it.header.kind == EntryKind::Command);
                let command = command.and_then(|it| K::decode(&it.payload));
                Ok(command.map_or_default(ArchiveCommand::into_keys))
            };
            let keys =
                blocking(read).await.unwrap_or_else(|error| Err(std::io::Error::from(error)));
            // The entry may have been purged if the run was moved meanwhile.
            if self.state.lock().runs.entry_of(number) == Some(entry) {
                return keys.map_err(|error| {
                    let name = group.name();
                    let message = format!("{name}: cannot read earlier idempotency keys: {error}");
                    Error::new(ErrorKind::NotReady, message)
                });
            }
        }
    }
}

async fn propose<K: ArchivedIdempotencyKey>(
    group: &Group,
    command: ArchiveCommand<K>,
    deadline: Instant,
) -> bool {
    let outcome = group.propose(Proposal::command(K::encode(command)), deadline).await;
    matches!(outcome, Outcome::Appended(_))
}

fn no_memory(context: ArchiveContext<'_>) -> Error {
    let message = format!(
        "{}: the node has no memory for more idempotency keys; retry later, send fewer and larger \
         requests, or lower idempotency.window.ms",
        context.group.name()
    );
    Error::new(ErrorKind::Busy, message)
}

/// Returns the last entry of the last sealed segment that has records, all below `released`.
/// Segments without records do not count, or moved runs would be moved again and again.
fn last_released_entry(ends: &[SealedEnd], released: Offset) -> Option<u64> {
    let markers = ends.iter().map(|end| end.marker);
    let end = markers.clone().map(|it| it.next_offset).filter(|end| *end <= released).max()?;
    let marker = markers.into_iter().find(|it| it.next_offset == end && end > Offset::ZERO)?;
    Some(marker.position.index.get())
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Marker, Position, Term};

    #[test]
    fn only_runs_among_released_records_are_moved() {
        let end = |(index, next_offset)| {
            let position = Position::new(Term::new(1), storage::Index::new(index));
            let marker = Marker { position, next_offset: Offset::new(next_offset) };
            SealedEnd { marker, max_timestamp: -1, appended_ms: None, bytes: 100 }
        };
        let ends = [(5, 0), (9, 10), (19, 20), (29, 20), (39, 30)].map(end);
        for (released, last) in
            [(0, None), (9, None), (10, Some(9)), (29, Some(19)), (30, Some(39))]
        {
            assert_eq!(last_released_entry(&ends, Offset::new(released)), last, "{released}");
        }
    }
}
