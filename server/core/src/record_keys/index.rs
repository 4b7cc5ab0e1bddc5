//! The index of one replica: the offsets of each key's hash.
//!
//! ```text
//!   offsets ──►  │ run        │ run │ run │ recent, in memory │
//! ```
//!
//! The parts cover consecutive offsets, so a lookup visits them from one end and stops early. Runs
//! of similar size are merged, which keeps their number logarithmic.

use super::recent::{Recent, merge_start};
use super::run::{Access, Coverage, Entry, Run};
use super::select::Order;
use crate::memory::{IndexBudget, decompression};
use parking_lot::Mutex;
use protocol::batch::{Compression, RecordBatch};
use rustix::io::Errno;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage::disk::{Disk, RealDisk};
use twox_hash::XxHash3_64;

/// The number of entries by which the index of a compacted log must grow, besides doubling, before
/// it is rebuilt.
const REBUILD_ENTRIES_MIN: usize = 100_000;

pub(crate) struct KeyIndex {
    dir: PathBuf,
    /// The seed of the hashes. It is random, so that no writer can choose keys that collide.
    seed: u64,
    budget: Arc<IndexBudget>,
    parts: Mutex<Parts>,
    /// Held from the read of the next batches until they are added.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Parts {
    runs: Arc<Vec<Arc<Run>>>,
    recent: Recent,
    recent_offsets: Range<u64>,
    /// The number of entries when the index first covered the whole log.
    built_entries: Option<usize>,
    /// The bytes that are charged to the budget.
    charged: usize,
}

/// A run of an earlier process, which may describe another log.
pub(crate) struct StoredRun(Run);

impl StoredRun {
    /// Returns the consecutive runs in `dir` that reach furthest from `log_start`, and removes all
    /// other files. It blocks.
    pub(crate) fn load(dir: &Path, log_start: u64) -> io::Result<Vec<Self>> {
        RealDisk.create_dir(dir)?;
        let paths = RealDisk.list(dir)?;
        let mut runs = Vec::new();
        for path in &paths {
            match Run::open(path.clone()) {
                Ok(run) => runs.push(run),
                // A lack of descriptors or memory says nothing about the file.
                Err(error) if is_exhaustion(&error) => return Err(error),
                Err(_damaged) => {}
            }
        }
        let chain = longest_chain(&runs.iter().map(Run::coverage).collect::<Vec<_>>(), log_start);
        let kept = runs.into_iter().enumerate().filter(|(number, _)| chain.contains(number));
        let mut kept: Vec<Self> = kept.map(|(_, run)| Self(run)).collect();
        kept.sort_by_key(|run| run.witness().0);
        for path in paths.iter().filter(|path| !kept.iter().any(|run| run.0.path == **path)) {
            RealDisk.remove(path)?;
        }
        Ok(kept)
    }

    /// Returns the last offset that the run covers, and the leader epoch that it must have.
    pub(crate) fn witness(&self) -> (u64, i32) {
        (self.0.coverage().offsets.end.saturating_sub(1), self.0.coverage().epoch)
    }
}

impl KeyIndex {
    /// Creates an index from the first `valid` of the stored runs, and removes the others. Without
    /// runs, it starts at `log_start`. It blocks.
    pub(crate) fn new(
        (dir, budget): (PathBuf, Arc<IndexBudget>),
        mut stored: Vec<StoredRun>,
        valid: usize,
        log_start: u64,
    ) -> Self {
        stored.drain(valid..).for_each(|StoredRun(run)| run.remove());
        let runs: Vec<_> = stored.into_iter().map(|StoredRun(run)| Arc::new(run)).collect();
        let last = runs.last().map(|run| run.coverage());
        let end = last.map_or(log_start, |it| it.offsets.end);
        let seed = last.map_or_else(rand::random, |it| it.seed);
        let parts = Parts { runs: Arc::new(runs), recent_offsets: end..end, ..Parts::default() };
        budget.indexes.fetch_add(1, Ordering::Relaxed);
        let index = Self { dir, seed, budget, parts: Mutex::new(parts), turn: Arc::default() };
        index.change(|_| {});
        index
    }

    /// Returns the offsets that the index covers.
    pub(crate) fn offsets(&self) -> Range<u64> {
        let parts = self.parts.lock();
        let first = parts.runs.first().map_or(&parts.recent_offsets, |run| &run.coverage().offsets);
        first.start..parts.recent_offsets.end
    }

    /// Returns whether [`Self::add`] would decompress or write.
    pub(crate) fn may_block(&self, batches: &[RecordBatch]) -> bool {
        let records: u64 = batches.iter().map(|batch| u64::from(batch.record_count())).sum();
        let room = self.budget.recent_entries_max().saturating_sub(self.parts.lock().recent.len());
        !usize::try_from(records).is_ok_and(|records| records < room / 2)
            || batches.iter().any(|batch| batch.compression() != Compression::None)
    }

    /// Adds the next batches of the log. The caller holds the lock `turn`.
    pub(crate) fn add(&self, batches: &[RecordBatch], may_write: bool) -> io::Result<()> {
        let mut entries = Vec::new();
        let from = self.offsets().end.cast_signed();
        let entries_max = self.budget.recent_entries_max();
        let mut last = None;
        for batch in batches {
            if !batch.is_control() {
                for record in
                    decompression::decode(batch).map_err(io::Error::other)?.iter_from(from)
                {
                    let record = record.map_err(io::Error::other)?;
                    let entry = |key| (self.hash(key), record.offset.cast_unsigned());
                    entries.extend(record.key.map(entry));
                }
            }
            last = Some(batch);
            // Compressed batches can have any number of records. The next step takes the rest.
            if entries.len() >= entries_max.max(REBUILD_ENTRIES_MIN) {
                break;
            }
        }
        let Some(last) = last else { return Ok(()) };
        let end = last.next_offset().cast_unsigned();
        entries.sort_unstable();
        if self.parts.lock().recent.len() + entries.len() <= entries_max {
            entries.shrink_to_fit();
            self.change(|parts| {
                parts.recent.push(entries);
                parts.recent_offsets.end = end;
            });
            return Ok(());
        }
        if !may_write {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is full"));
        }
        let (start, mut all) = {
            let parts = self.parts.lock();
            (parts.recent_offsets.start, parts.recent.to_vec())
        };
        all.extend(entries);
        #[expect(
            clippy::stable_sort_primitive,
            reason = "it merges sorted stretches in linear time"
        )]
        all.sort();
        let coverage =
            Coverage { seed: self.seed, offsets: start..end, epoch: last.leader_epoch() };
        let entries = all.into_iter().map(Ok);
        let run = Run::write(&self.dir, coverage, entries, self.budget.fences_max())?;
        self.change(|parts| {
            Arc::make_mut(&mut parts.runs).push(Arc::new(run));
            (parts.recent, parts.recent_offsets) = (Recent::default(), end..end);
        });
        Ok(())
    }

    /// Skips offsets that were trimmed before they were added. The caller holds the lock `turn`.
    pub(crate) fn skip_to(&self, log_start: u64) {
        let offsets = &mut self.parts.lock().recent_offsets;
        offsets.end = offsets.end.max(log_start);
    }

    /// Returns up to `limit` offsets that may have the key, from one end of `offsets`.
    pub(crate) fn find(
        &self,
        (key, offsets): (&[u8], &Range<u64>),
        order: Order,
        limit: usize,
        access: Access,
    ) -> io::Result<Vec<u64>> {
        let hash = self.hash(key);
        let parts = self.parts.lock();
        let runs = Arc::clone(&parts.runs);
        let recent = parts.recent.find((hash, offsets), order, limit);
        let (mut found, last) = match order {
            Order::Oldest => (Vec::new(), recent),
            Order::Newest => (recent, Vec::new()),
        };
        drop(parts);
        let mut runs = runs.iter().filter(|run| {
            let covered = &run.coverage().offsets;
            covered.start < offsets.end && offsets.start < covered.end
        });
        while found.len() < limit
            && let Some(run) = if order == Order::Oldest { runs.next() } else { runs.next_back() }
        {
            found.extend(run.find((hash, offsets), order, limit - found.len(), access)?);
        }
        found.extend(last);
        found.truncate(limit);
        Ok(found)
    }

    /// Returns whether [`Self::tidy`] has anything to do.
    pub(crate) fn is_untidy(&self, log_start: u64) -> bool {
        let runs = Arc::clone(&self.parts.lock().runs);
        let sizes: Vec<usize> = runs.iter().map(|run| run.len()).collect();
        merge_start(&sizes).is_some()
            || runs.first().is_some_and(|run| run.coverage().offsets.end <= log_start)
    }

    /// Removes the runs of trimmed offsets, and merges others if `may_write`. It blocks, and only
    /// one task may call it.
    pub(crate) fn tidy(&self, log_start: u64, may_write: bool) -> io::Result<()> {
        let runs = Arc::clone(&self.parts.lock().runs);
        let (trimmed, runs) =
            runs.split_at(runs.partition_point(|run| run.coverage().offsets.end <= log_start));
        self.change(|parts| drop(Arc::make_mut(&mut parts.runs).drain(..trimmed.len())));
        remove_all(trimmed);

        let sizes: Vec<usize> = runs.iter().map(|run| run.len()).collect();
        let Some(start) = merge_start(&sizes).filter(|_| may_write) else { return Ok(()) };
        let inputs = runs.split_at(start).1;
        let Some((first, last)) = inputs.first().zip(inputs.last()) else { return Ok(()) };
        let mut coverage = last.coverage().clone();
        coverage.offsets.start = first.coverage().offsets.start.max(log_start);
        let entries = merged(inputs)?
            .filter(|result| !result.as_ref().is_ok_and(|(_, offset)| *offset < log_start));
        let run = Arc::new(Run::write(&self.dir, coverage, entries, self.budget.fences_max())?);
        self.change(|parts| drop(Arc::make_mut(&mut parts.runs).splice(start..runs.len(), [run])));
        remove_all(inputs);
        Ok(())
    }

    /// Returns whether compaction may have removed most of the indexed records. The index must
    /// cover the whole log.
    pub(crate) fn has_outgrown_log(&self) -> bool {
        let mut parts = self.parts.lock();
        let entries = parts.recent.len() + parts.runs.iter().map(|run| run.len()).sum::<usize>();
        entries > 2 * *parts.built_entries.get_or_insert(entries) + REBUILD_ENTRIES_MIN
    }

    /// Removes the files of the runs. It blocks.
    pub(crate) fn remove_files(&self) {
        let runs = Arc::clone(&self.parts.lock().runs);
        remove_all(&runs);
    }

    fn hash(&self, key: &[u8]) -> u64 {
        XxHash3_64::oneshot_with_seed(self.seed, key)
    }

    fn change(&self, change: impl FnOnce(&mut Parts)) {
        let mut parts = self.parts.lock();
        change(&mut parts);
        let fences: usize = parts.runs.iter().map(|run| run.fences()).sum();
        let bytes = IndexBudget::memory_of(parts.recent.len(), fences);
        self.budget.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.budget
            .bytes
            .fetch_sub(std::mem::replace(&mut parts.charged, bytes), Ordering::Relaxed);
    }
}

impl Drop for KeyIndex {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.parts.get_mut().charged, Ordering::Relaxed);
        self.budget.indexes.fetch_sub(1, Ordering::Relaxed);
    }
}

fn is_exhaustion(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

fn remove_all(runs: &[Arc<Run>]) {
    for run in runs {
        run.remove();
    }
}

/// Returns the numbers of the consecutive runs of one index that reach furthest from `log_start`.
/// A crash can leave the inputs of a merge, and the runs of an unfinished rebuild.
fn longest_chain(runs: &[&Coverage], log_start: u64) -> Vec<usize> {
    let successor = |(_, last): &(usize, &Coverage)| {
        let all = runs.iter().copied().enumerate();
        let next =
            all.filter(|(_, it)| (it.seed, it.offsets.start) == (last.seed, last.offsets.end));
        next.filter(|(_, it)| !it.offsets.is_empty()).max_by_key(|(_, it)| it.offsets.end)
    };
    let firsts =
        runs.iter().copied().enumerate().filter(|(_, run)| run.offsets.contains(&log_start));
    let chains = firsts.map(|first| std::iter::successors(Some(first), successor).collect());
    let reach = |chain: &Vec<(usize, &Coverage)>| {
        (chain.last().map(|(_, it)| it.offsets.end), Reverse(chain.len()))
    };
    chains.max_by_key(reach).into_iter().flatten().map(|(number, _)| number).collect()
}

/// Returns the entries of all runs in order.
fn merged(runs: &[Arc<Run>]) -> io::Result<impl Iterator<Item = io::Result<Entry>>> {
    let mut sources: Vec<_> = runs.iter().map(|run| run.entries()).collect();
    let mut heads = BinaryHeap::new();
    for (number, source) in sources.iter_mut().enumerate() {
        heads.extend(source.next().transpose()?.map(|entry| Reverse((entry, number))));
    }
    Ok(std::iter::from_fn(move || {
        let mut head = heads.peek_mut()?;
        let Reverse((entry, number)) = *head;
        match sources.get_mut(number)?.next() {
            Some(Ok(next)) => *head = Reverse((next, number)),
            Some(Err(error)) => return Some(Err(error)),
            None => drop(PeekMut::pop(head)),
        }
        Some(Ok(entry))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::BatchBuilder;

    fn open(dir: &Path, budget: &Arc<IndexBudget>, log_start: u64) -> KeyIndex {
        let stored = StoredRun::load(dir, log_start).unwrap();
        let valid = stored.len();
        KeyIndex::new((dir.to_owned(), Arc::clone(budget)), stored, valid, log_start)
    }

    /// Adds batches of ten records up to `end`. The key of a record is its offset modulo 7.
    fn extend(index: &KeyIndex, end: u64, log_start: u64) {
        for base in (index.offsets().end..end).step_by(10) {
            let mut batch = BatchBuilder::new();
            for offset in base..base + 10 {
                batch.push(0, Some(&(offset % 7).to_le_bytes()), None, []);
            }
            let batch = batch.finish(Compression::None).with_base_offset(base.cast_signed());
            index.add(&[batch], true).unwrap();
            index.tidy(log_start, true).unwrap();
        }
    }

    fn check(index: &KeyIndex, offsets: &Range<u64>) {
        for key in 0..8_u64 {
            let find = |order, limit| {
                index.find((&key.to_le_bytes(), offsets), order, limit, Access::Blocking).unwrap()
            };
            let all: Vec<u64> = offsets.clone().filter(|offset| offset % 7 == key).collect();
            assert_eq!(find(Order::Oldest, usize::MAX), all);
            assert_eq!(find(Order::Newest, 20), all.into_iter().rev().take(20).collect::<Vec<_>>());
        }
    }

    #[test]
    fn an_index_survives_merges_trims_and_restarts_within_its_memory() {
        let (dir, budget) = (tempfile::tempdir().unwrap(), Arc::new(IndexBudget::new(4096)));
        let index = open(dir.path(), &budget, 0);
        extend(&index, 3000, 0);
        check(&index, &(0..3000));
        check(&index, &(1234..2345));
        assert!(dir.path().read_dir().unwrap().count() <= 9);
        assert!(budget.usage().bytes <= 4096);
        drop(index);
        assert_eq!(budget.usage().bytes, 0);

        std::fs::write(dir.path().join("torn"), "torn").unwrap();
        let index = open(dir.path(), &budget, 500);
        assert_eq!(index.offsets(), 0..2940);
        extend(&index, 6000, 2900);
        assert!((1..=2900).contains(&index.offsets().start));
        check(&index, &(2900..6000));
        assert!(!dir.path().join("torn").exists());
    }

    #[test]
    fn only_consecutive_runs_of_one_index_are_loaded() {
        for (runs, log_start, expected) in [
            (vec![(1, 0..5), (1, 5..9)], 0, vec![0, 1]),
            (vec![(1, 0..5), (1, 5..9)], 5, vec![1]),
            (vec![(1, 1..5)], 0, vec![]),
            (vec![(1, 0..5), (1, 6..9)], 0, vec![0]),
            (vec![(1, 0..5), (2, 5..9)], 0, vec![0]),
            (vec![(1, 0..5), (1, 5..9), (1, 0..9)], 0, vec![2]),
            (vec![(2, 0..7), (1, 0..5), (1, 5..9)], 0, vec![1, 2]),
        ] {
            let coverage = |(seed, offsets)| Coverage { seed, offsets, epoch: 0 };
            let runs: Vec<_> = runs.into_iter().map(coverage).collect();
            assert_eq!(
                longest_chain(&runs.iter().collect::<Vec<_>>(), log_start),
                expected,
                "{runs:?}"
            );
        }
    }
}
