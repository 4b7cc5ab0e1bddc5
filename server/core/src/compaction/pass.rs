//! Compacts one replica's log up to a goal. The work is divided into steps, so that the caller can
//! pause between them.
//!
//! ```text
//!   round: gather ── collect the keys of uncompacted records, until the goal is reached or the key map is full
//!          sweep  ── rewrite each sealed segment below that offset, oldest first, without
//!                    superseded records
//!   rounds repeat until the goal is reached
//! ```
//!
//! After a round, each key has one record below the round's end offset, so the next round gathers
//! keys only from that offset. A crash loses the progress of a round, but never a record. Packs
//! are swept first, and then segments oldest first, so the older records of a key are removed
//! before its tombstone.
//!
//! The goal never passes the last stable offset. Aborted records supersede nothing and are removed.
//! Commit markers are emptied, so that reads skip them. Abort markers stay, because a replica that
//! is catching up may have received the aborted records before they were removed.

use super::Goal;
use super::keys::{KEYS_MAX, LatestKeys};
use crate::config::DECOMPRESSED_BATCH_BYTES_MAX;
use crate::memory::decompression;
use protocol::batch::{self, Decision, RecordBatch};
use raft::{Index, Offset};
use std::collections::VecDeque;
use std::io;
use std::mem;
use storage::{Log, SealedEnd, StoredEntry, planted};

/// The number of bytes that one gather step reads.
const READ_BYTES: usize = 4 << 20;

/// Returns whether a producer's transactional batch at an offset is aborted.
pub(crate) type AbortLookup = Box<dyn FnMut(i64, u64) -> io::Result<bool> + Send + Sync>;

/// A compaction pass over one log.
pub struct Pass {
    log: Log,
    goal: Goal,
    /// The offset below which each key has at most one record on this replica.
    clean: Offset,
    keys_max: usize,
    phase: Phase,
    swept: CompactionResult,
    /// The size of the batches that the latest sweep has kept.
    live_bytes: u64,
    aborts: AbortLookup,
}

/// The result of a compaction pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionResult {
    /// The number of bytes removed.
    pub bytes_removed: u64,
    /// The first offset below the goal that still has a record, or the goal's `upto` if there is
    /// none.
    pub first_kept: Offset,
}

enum Phase {
    /// The keys of the records below `next` have been collected.
    Gather { next: Offset, keys: LatestKeys },
    /// The listed segments remain to be swept.
    Sweep { below: Offset, keys: LatestKeys, segments: VecDeque<SweepStep> },
    /// The goal is reached.
    Done,
}

/// A part of the sealed segment that ends at an index.
#[derive(Clone, Copy)]
enum SweepStep {
    Packs(Index),
    Entries(Index),
}

impl Pass {
    /// Creates a pass towards `goal` for a log that has already been compacted to `reached`.
    pub fn new(log: Log, reached: Goal, goal: Goal) -> Self {
        Self::with_keys_max(log, reached, goal, KEYS_MAX)
    }

    /// Creates a pass that collects at most about `keys_max` keys per round.
    pub fn with_keys_max(log: Log, reached: Goal, goal: Goal, keys_max: usize) -> Self {
        let clean = reached.upto;
        let phase = Phase::Gather { next: clean, keys: LatestKeys::new(keys_max) };
        let aborts = Box::new(|_, _| Ok(false));
        let swept = CompactionResult::default();
        Self { log, goal, clean, keys_max, phase, swept, live_bytes: 0, aborts }
    }

    /// Sets how the pass recognizes aborted batches. By default it assumes that the log has none.
    pub fn with_aborts(self, aborts: AbortLookup) -> Self {
        Self { aborts, ..self }
    }

    /// Changes the limit on the keys of this round and the later ones.
    pub fn set_keys_max(&mut self, keys_max: usize) {
        self.keys_max = keys_max;
        if let Phase::Gather { keys, .. } = &mut self.phase {
            keys.set_keys_max(keys_max);
        }
    }

    /// Returns the end of the last complete round, from which another pass can continue.
    pub fn clean(&self) -> Offset {
        self.clean
    }

    /// Performs the next step. Returns the approximate number of bytes read, or `None` once the
    /// pass is complete.
    ///
    /// # Errors
    /// Fails on an I/O error. Completed steps remain in effect, and the caller may start a new
    /// pass.
    pub fn step(&mut self) -> io::Result<Option<u64>> {
        match mem::replace(&mut self.phase, Phase::Done) {
            Phase::Gather { next, keys } => self.gather(next, keys).map(Some),
            Phase::Sweep { below, keys, segments } => self.sweep(below, keys, segments).map(Some),
            Phase::Done => Ok(None),
        }
    }

    /// Returns the result so far, which is final once [`Pass::step`] has returned `None`.
    pub fn swept(&self) -> CompactionResult {
        self.swept
    }

    /// Returns the size of the batches below the goal that still have records, once the pass is
    /// complete.
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Returns the memory that the key map uses, in bytes.
    pub fn memory_bytes(&self) -> usize {
        match &self.phase {
            Phase::Gather { keys, .. } | Phase::Sweep { keys, .. } => keys.memory_bytes(),
            Phase::Done => 0,
        }
    }

    fn gather(&mut self, next: Offset, mut keys: LatestKeys) -> io::Result<u64> {
        let mut next = next.max(self.log.first_offset());
        if next >= self.goal.upto {
            self.begin_sweep(self.goal.upto, keys)?;
            return Ok(0);
        }
        let mut bytes = 0;
        let packs = self.log.packs();
        let payloads = self.log.read(next, self.goal.upto, READ_BYTES)?;
        // If a purge or new packs have overtaken the read, the next step reads again.
        if payloads.is_empty() && self.log.first_offset() <= next && self.log.packs() == packs {
            if packs.is_none_or(|packs| packs.end() <= self.goal.upto) {
                let message = format!("no batch from offset {next} to {}", self.goal.upto);
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            // The leader has already compacted and packed beyond this goal. Packs omit emptied
            // batches, so the read can be empty although the goal is not reached.
            next = self.goal.upto;
        }
        for payload in payloads {
            bytes += u64::try_from(payload.len()).unwrap_or(u64::MAX);
            let batch = decode_batch(payload)?;
            // Sweep before the key table overflows, because one more key would double its size.
            if !keys.has_room(usize::try_from(batch.record_count()).unwrap_or(usize::MAX)) {
                self.begin_sweep(next, keys)?;
                return Ok(bytes);
            }
            let is_aborted =
                is_aborted(&mut self.aborts, &batch, batch.base_offset().cast_unsigned())?;
            if !batch.is_control() && !is_aborted {
                record_keys(&batch, &mut keys);
            }
            if planted!(AbortedSupersedes) && is_aborted {
                record_keys(&batch, &mut keys);
            }
            next = Offset::new(u64::try_from(batch.next_offset()).unwrap_or(0)).max(next);
        }
        self.phase = Phase::Gather { next, keys };
        Ok(bytes)
    }

    fn begin_sweep(&mut self, below: Offset, keys: LatestKeys) -> io::Result<()> {
        let packs = self.log.packs();
        let packs = packs.as_ref().map_or(&[][..], |packs| packs.packs());
        let covers_all = |end: &SealedEnd| {
            let has_packs = packs.last().is_none_or(|last| last.index <= end.marker.position.index);
            end.marker.next_offset >= below && has_packs
        };
        if !self.log.sealed_ends().last().is_some_and(covers_all) {
            // Seal the active segment, because replicas end their segments at different entries,
            // and only sealed segments are swept.
            self.log.seal()?;
        }
        // A replica may have applied entries that it has not flushed yet, and unflushed segments
        // are never rewritten.
        self.log.sync()?;
        let ends = self.log.sealed_ends();
        let mut segments = VecDeque::new();
        let mut unswept = packs;
        for last in ends.iter().map(|end| end.marker.position.index) {
            let (inside, later) = unswept.split_at(unswept.partition_point(|it| it.index <= last));
            if !inside.is_empty() {
                segments.push_back(SweepStep::Packs(last));
            }
            unswept = later;
        }
        // Entries that the packs have replaced are no longer read, and will be purged.
        let mut segment_start = packs.last().map_or(Offset::ZERO, |last| last.end);
        for end in &ends {
            if segment_start < below.min(end.marker.next_offset) {
                segments.push_back(SweepStep::Entries(end.marker.position.index));
            }
            segment_start = segment_start.max(end.marker.next_offset);
        }
        self.swept.first_kept = below;
        self.live_bytes = 0;
        self.phase = Phase::Sweep { below, keys, segments };
        Ok(())
    }

    fn sweep(
        &mut self,
        below: Offset,
        keys: LatestKeys,
        mut segments: VecDeque<SweepStep>,
    ) -> io::Result<u64> {
        let mut bytes = 0;
        if let Some(step) = segments.pop_front() {
            let mut sweep = CompactionFilter {
                below,
                tombstones_below: self.goal.tombstones_below,
                keys: &keys,
                aborts: &mut self.aborts,
                first_kept: self.swept.first_kept,
            };
            let mut edit = |entry: &StoredEntry| {
                bytes += u64::try_from(entry.payload.len()).unwrap_or(u64::MAX);
                let edited = sweep.edit(entry)?;
                let kept = edited.as_ref().unwrap_or(&entry.payload);
                let has_records = !batch::is_empty(kept) && !batch::is_control(kept);
                if has_records && entry.header.next_offset() <= below {
                    self.live_bytes += u64::try_from(kept.len()).unwrap_or(u64::MAX);
                }
                Ok(edited)
            };
            let removed = match step {
                SweepStep::Packs(end) => self.log.rewrite_packs(end, &mut edit)?,
                SweepStep::Entries(end) => self.log.rewrite(end, &mut edit)?,
            };
            self.swept.first_kept = sweep.first_kept;
            self.swept.bytes_removed += removed;
        }
        self.phase = if !segments.is_empty() {
            Phase::Sweep { below, keys, segments }
        } else if below < self.goal.upto {
            self.clean = below;
            Phase::Gather { next: self.clean, keys: LatestKeys::new(self.keys_max) }
        } else {
            Phase::Done
        };
        Ok(bytes)
    }
}

/// The filter that decides which records of a segment are kept.
struct CompactionFilter<'a> {
    below: Offset,
    tombstones_below: Offset,
    keys: &'a LatestKeys,
    aborts: &'a mut AbortLookup,
    first_kept: Offset,
}

impl CompactionFilter<'_> {
    /// Returns the batch without its superseded records and expired tombstones, or `None` if it is
    /// unchanged.
    fn edit(&mut self, entry: &StoredEntry) -> io::Result<Option<bytes::Bytes>> {
        let base = entry.header.base_offset;
        if batch::is_empty(&entry.payload) {
            return Ok(None);
        }
        if entry.header.next_offset() > self.below {
            self.first_kept = self.first_kept.min(base);
            return Ok(None);
        }
        let batch = decode_batch(entry.payload.clone())?;
        let decision = batch.decision().map_err(io::Error::other)?;
        if decision == Some(Decision::Abort) {
            return Ok(None);
        }
        let is_void = decision.is_some() || is_aborted(self.aborts, &batch, base.get())?;
        let mut first = None;
        let filtered = decompression::run(&batch, DECOMPRESSED_BATCH_BYTES_MAX, |limit| {
            batch.retain(limit, |record| {
                let offset = Offset::new(u64::try_from(record.offset).unwrap_or(0));
                let is_kept = !is_void && self.keeps(record.key, record.value.is_none(), offset);
                if is_kept {
                    first.get_or_insert(offset);
                }
                is_kept
            })
        });
        match filtered {
            Ok(filtered) => {
                self.first_kept = self.first_kept.min(first.unwrap_or(self.first_kept));
                Ok(filtered.map(RecordBatch::into_bytes))
            }
            Err(error) => {
                // The keys of this batch cannot be read, so it is left unchanged.
                tracing::warn!(offset = %base, %error, "compaction skipped an unreadable batch");
                self.first_kept = self.first_kept.min(base);
                Ok(None)
            }
        }
    }

    fn keeps(&self, key: Option<&[u8]>, is_tombstone: bool, offset: Offset) -> bool {
        let Some(key) = key else { return true };
        let is_expired = is_tombstone && offset < self.tombstones_below;
        let mut offset = offset.get();
        if planted!(CompactTooFar) {
            offset = offset.saturating_sub(1);
        }
        !is_expired && !self.keys.is_superseded(key, offset)
    }
}

/// Returns whether the batch at `offset` has the records of an aborted transaction.
fn is_aborted(aborts: &mut AbortLookup, batch: &RecordBatch, offset: u64) -> io::Result<bool> {
    if !batch.is_transactional() || batch.is_control() {
        return Ok(false);
    }
    aborts(batch.producer_id(), offset)
}

/// Records the keys of a batch. A record that cannot be decoded supersedes nothing.
fn record_keys(batch: &RecordBatch, keys: &mut LatestKeys) {
    let Ok(records) = decompression::decode(batch) else { return };
    for record in records.iter().map_while(Result::ok) {
        if let (Some(key), Ok(offset)) = (record.key, u64::try_from(record.offset)) {
            keys.insert(key, offset);
        }
    }
}

fn decode_batch(payload: bytes::Bytes) -> io::Result<RecordBatch> {
    RecordBatch::stored(payload).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::batch::{Compression, Record};
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use storage::disk::RealDisk;
    use storage::pack::{self, PackIndex, PackSummary};
    use storage::{EngineKind, Entry, EntryKind, GroupId, Position, Store, StoreOptions, Term};

    const SEGMENT_BYTES: u64 = 8 << 10;

    /// For each batch, its records as a key number (0 for no key) and whether the record has a
    /// value.
    type Batches = Vec<Vec<(u8, bool)>>;

    fn batches() -> impl Strategy<Value = Batches> {
        let record = (0_u8..12, prop::bool::weighted(0.8));
        prop::collection::vec(prop::collection::vec(record, 1..6), 1..60)
    }

    fn key(number: u8) -> Option<bytes::Bytes> {
        (number > 0).then(|| vec![number; usize::from(number)].into())
    }

    fn log(dir: &std::path::Path, engine: EngineKind, batches: &Batches) -> (Store, Log) {
        let options = StoreOptions {
            dir: dir.to_owned(),
            engine,
            disk: Arc::new(RealDisk),
            segment_bytes: SEGMENT_BYTES,
            tail_cache_bytes: 4 << 10,
        };
        let store = Store::open(options).unwrap();
        let log = store.log(GroupId::new(1)).unwrap();
        let mut entries = Vec::new();
        for (index, batch) in (0..).zip(batches) {
            let record = |(number, has_value): &(u8, bool)| Record {
                timestamp: 5,
                key: key(*number),
                value: has_value.then(|| vec![7; 300].into()),
                headers: Vec::new(),
            };
            let records: Vec<Record> = batch.iter().map(record).collect();
            let codec = if index % 3 == 0 { Compression::Lz4 } else { Compression::None };
            let payload = RecordBatch::build(&records, codec).into_bytes();
            let position = Position::new(Term::new(1), Index::new(index));
            entries.push(Entry { position, kind: EntryKind::Data, payload });
        }
        // Small writes, so that there are several segments.
        for chunk in entries.chunks(3) {
            log.append(chunk.to_vec(), Box::new(Result::unwrap)).unwrap();
        }
        (store, log)
    }

    /// Returns the offset, the key number and the presence of a value for each remaining record.
    fn read(log: &Log) -> Vec<(u64, u8, bool)> {
        let mut records = Vec::new();
        let mut next = Offset::ZERO;
        loop {
            let payloads = log.read(next, log.state().next_offset, 1 << 20).unwrap();
            if payloads.is_empty() {
                return records;
            }
            for payload in payloads {
                let batch = RecordBatch::stored(payload).unwrap();
                next = Offset::new(batch.next_offset().try_into().unwrap());
                for record in &batch.decode(1 << 20).unwrap() {
                    let record = record.unwrap();
                    let number = record.key.map_or(0, |key| key[0]);
                    records.push((
                        record.offset.try_into().unwrap(),
                        number,
                        record.value.is_some(),
                    ));
                }
            }
        }
    }

    /// Returns the records that must remain according to the definition of compaction.
    fn model(batches: &Batches, goal: Goal) -> Vec<(u64, u8, bool)> {
        let all: Vec<(u64, u8, bool)> = (0..)
            .zip(batches.iter().flatten())
            .map(|(offset, (key, value))| (offset, *key, *value))
            .collect();
        let upto = goal.upto.get();
        let tombstones_below = goal.tombstones_below.get();
        let latest: BTreeMap<u8, u64> = all
            .iter()
            .filter(|(offset, ..)| *offset < upto)
            .map(|(offset, key, _)| (*key, *offset))
            .collect();
        let is_kept = |(offset, key, has_value): &(u64, u8, bool)| {
            let superseded = *key > 0 && *offset < upto && latest[key] != *offset;
            let is_expired = *key > 0 && !has_value && *offset < tombstones_below;
            !superseded && !is_expired
        };
        all.into_iter().filter(is_kept).collect()
    }

    /// Returns the goal that compacts the first `upto` batches and removes the tombstones of the
    /// first `tombstones`.
    fn goal(batches: &Batches, upto: usize, tombstones: usize) -> Goal {
        let end = |count: usize| {
            let count = count.min(batches.len());
            Offset::new(u64::try_from(batches[..count].iter().flatten().count()).unwrap())
        };
        Goal { upto: end(upto), tombstones_below: end(tombstones.min(upto)) }
    }

    fn run(mut pass: Pass) -> CompactionResult {
        while pass.step().unwrap().is_some() {}
        pass.swept()
    }

    fn assert_matches_model(
        engine: EngineKind,
        batches: &Batches,
        goals: &[(usize, usize)],
        keys_max: usize,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let (_store, log) = log(dir.path(), engine, batches);
        let mut reached = Goal::default();
        for (upto, tombstones) in goals {
            let next = goal(batches, *upto, *tombstones);
            let next = Goal {
                upto: next.upto.max(reached.upto),
                tombstones_below: next.tombstones_below.max(reached.tombstones_below),
            };
            let swept = run(Pass::with_keys_max(log.clone(), reached, next, keys_max));
            let expected = model(batches, next);
            assert_eq!(read(&log), expected, "towards {next:?} from {reached:?}");
            let first = expected.first().map_or(next.upto.get(), |(offset, ..)| *offset);
            if next.upto > Offset::ZERO {
                assert_eq!(swept.first_kept.get(), first.min(next.upto.get()), "{next:?}");
            }
            reached = next;
        }
        // A replica that has lost its progress reaches the same result.
        run(Pass::with_keys_max(log.clone(), Goal::default(), reached, keys_max));
        assert_eq!(read(&log), model(batches, reached));
        let record_count = u64::try_from(batches.iter().flatten().count()).unwrap();
        assert_eq!(log.state().next_offset.get(), record_count);
    }

    #[test]
    fn a_pass_completes_after_the_packs_of_a_later_goal_have_replaced_its_batches() {
        let dir = tempfile::tempdir().unwrap();
        let batches: Batches = [1, 2, 2, 2].map(|key| vec![(key, true)]).into();
        let (_store, log) = log(dir.path(), EngineKind::Segment, &batches);
        let pass = Pass::new(log.clone(), Goal::default(), goal(&batches, 2, 0));

        let stored = log.read(Offset::ZERO, Offset::new(4), READ_BYTES).unwrap();
        let kept = [0, 3].map(|offset| decode_batch(stored[offset].clone()).unwrap());
        let packs = vec![PackSummary::new(Index::new(4), &kept, None)];
        let packs = PackIndex::new(Offset::ZERO, packs, Vec::new()).unwrap();
        let position = |index| Position::new(Term::new(1), Index::new(index));
        for (index, payload) in [(4, pack::encode(&kept)), (5, packs.encode())] {
            let entry = Entry { position: position(index), kind: EntryKind::Trim, payload };
            log.append(vec![entry], Box::new(Result::unwrap)).unwrap();
        }
        log.activate_packs(position(5)).unwrap();

        run(pass);
        assert_eq!(read(&log), model(&batches, goal(&batches, 4, 0)));

        let beyond_end = Goal { upto: Offset::new(5), ..Goal::default() };
        let error = Pass::new(log, goal(&batches, 4, 0), beyond_end).step().unwrap_err();
        assert_eq!(error.to_string(), "no batch from offset 4 to 5");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

        #[test]
        fn any_sequence_of_passes_matches_the_model_for_the_last_goal(
            batches in batches(),
            goals in prop::collection::vec((0_usize..70, 0_usize..70), 1..4),
            keys_max in 1_usize..16,
        ) {
            assert_matches_model(EngineKind::Segment, &batches, &goals, keys_max);
        }

        #[test]
        fn an_interrupted_pass_leaves_no_older_record_of_a_tombstone(
            batches in batches(),
            upto in 1_usize..70,
            steps in 1_usize..12,
        ) {
            let dir = tempfile::tempdir().unwrap();
            let (_store, log) = log(dir.path(), EngineKind::Segment, &batches);
            let goal = goal(&batches, upto, upto);
            let mut pass = Pass::with_keys_max(log.clone(), Goal::default(), goal, 4);
            for _ in 0..steps {
                pass.step().unwrap();
            }
            // A consumer that reads from the start builds the same table before, during and after
            // the pass.
            let table = |records: &[(u64, u8, bool)]| -> BTreeMap<u8, u64> {
                let mut table = BTreeMap::new();
                for (at, key, has_value) in records.iter().filter(|(_, key, _)| *key > 0) {
                    if *has_value { table.insert(*key, *at) } else { table.remove(key) };
                }
                table
            };
            let all = model(&batches, Goal::default());
            prop_assert_eq!(table(&read(&log)), table(&all));
            // The next pass continues after the last complete round.
            run(Pass::new(log.clone(), Goal { upto: pass.clean(), ..Goal::default() }, goal));
            prop_assert_eq!(table(&read(&log)), table(&all));
            prop_assert_eq!(read(&log), model(&batches, goal));
        }
    }

    #[test]
    fn compaction_on_sled_matches_the_model() {
        let batches: Batches =
            (0..60_u8).map(|index| vec![(index % 7, index % 5 > 0), (index % 4, true)]).collect();
        assert_matches_model(EngineKind::Sled, &batches, &[(20, 5), (50, 30)], 3);
    }
}
