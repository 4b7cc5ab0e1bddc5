//! The leader's index of an archive, which maps a key to the runs that may have it.
//!
//! The index is a list of generations, each a hash table of a fixed size for consecutive runs. A
//! generation is never resized and never loses a key, so no request waits for a rehash. It is
//! dropped when its last run has expired. A slot has a run and 22 bits of a hash, so a lookup of a
//! new key reads a run about once in 100,000 times.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use storage::MemoryPart;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bits of a slot that number the run within its generation.
const RUN_BITS: u32 = 10;
const GENERATION_RUNS_MAX: u64 = 1 << RUN_BITS;
/// The maximum number of keys in a generation.
const GENERATION_KEYS_MAX: usize = 2 << 20;
/// The unit in which memory is reserved.
const PERMIT_BYTES: usize = 1024;

/// The memory that the indexes of all archives of a node share.
#[derive(Debug, Clone)]
pub struct IndexMemory {
    permits: Arc<Semaphore>,
    permits_max: usize,
}

impl IndexMemory {
    pub fn new(bytes_max: usize) -> Self {
        let permits_max = bytes_max / PERMIT_BYTES;
        Self { permits: Arc::new(Semaphore::new(permits_max)), permits_max }
    }

    pub fn usage(&self) -> MemoryPart {
        let used = self.permits_max - self.permits.available_permits();
        MemoryPart::new("key_indexes", used * PERMIT_BYTES, self.permits_max * PERMIT_BYTES)
    }

    fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let permits = u32::try_from(bytes.div_ceil(PERMIT_BYTES)).ok()?;
        Arc::clone(&self.permits).try_acquire_many_owned(permits).ok()
    }
}

/// The error of an index that cannot grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NoMemory;

#[derive(Debug)]
pub(super) struct Index {
    memory: IndexMemory,
    /// Clients choose the keys, so they must not be able to predict the slots.
    seed: u64,
    generations: VecDeque<Generation>,
    /// The number of the first run that is not indexed.
    next_run: u64,
}

#[derive(Debug)]
struct Generation {
    runs: Range<u64>,
    /// Linear probing, at most four fifths full. An empty slot is 0.
    slots: Box<[u32]>,
    keys: usize,
    keys_max: usize,
    _memory: OwnedSemaphorePermit,
}

impl Index {
    pub(super) fn new(memory: IndexMemory) -> Self {
        Self { memory, seed: rand::random(), generations: VecDeque::new(), next_run: 0 }
    }

    pub(super) fn next_run(&self) -> u64 {
        self.next_run
    }

    /// Frees the generations that end before the run `first`, and skips the runs before it.
    pub(super) fn drop_below(&mut self, first: u64) {
        while self.generations.pop_front_if(|it| it.runs.end <= first).is_some() {}
        self.next_run = self.next_run.max(first);
    }

    /// Adds the keys of the next run.
    pub(super) fn add_run(
        &mut self,
        ids: impl ExactSizeIterator<Item = u64>,
    ) -> Result<(), NoMemory> {
        let has_room = |last: &Generation| {
            last.keys + ids.len() <= last.keys_max
                && self.next_run - last.runs.start < GENERATION_RUNS_MAX
        };
        if !self.generations.back().is_some_and(has_room) {
            let generation = self.new_generation(ids.len())?;
            self.generations.push_back(generation);
        }
        let generation = self.generations.back_mut().expect("a generation was added");
        let run = u32::try_from(self.next_run - generation.runs.start).expect("the run has room");
        for id in ids {
            generation.insert(mix(id ^ self.seed), run);
        }
        self.next_run += 1;
        generation.runs.end = self.next_run;
        Ok(())
    }

    /// Returns the runs that may have a key, newest first.
    pub(super) fn runs_of(&self, id: u64) -> Vec<u64> {
        let hash = mix(id ^ self.seed);
        let mut runs = Vec::new();
        for generation in &self.generations {
            let slots = generation
                .probe(hash)
                .filter_map(|position| generation.slots.get(position).copied());
            for slot in slots.take_while(|slot| *slot != 0) {
                if slot >> RUN_BITS == tag(hash) {
                    runs.push(generation.runs.start + u64::from(slot) % GENERATION_RUNS_MAX);
                }
            }
        }
        runs.sort_unstable_by(|a, b| b.cmp(a));
        runs.dedup();
        runs
    }

    /// Allocates room for half as many keys as the index has. That keeps the generations few, and
    /// bounds the share of the memory that is unused or expired.
    fn new_generation(&self, keys_min: usize) -> Result<Generation, NoMemory> {
        let indexed: usize = self.generations.iter().map(|it| it.keys).sum();
        let mut keys_max = (indexed / 2).min(GENERATION_KEYS_MAX).max(keys_min);
        loop {
            let slots = keys_max + keys_max / 4 + 1;
            if let Some(memory) = self.memory.reserve(slots * size_of::<u32>()) {
                let (runs, slots) = (self.next_run..self.next_run, vec![0; slots].into());
                return Ok(Generation { runs, slots, keys: 0, keys_max, _memory: memory });
            }
            if keys_max == keys_min {
                return Err(NoMemory);
            }
            keys_max = (keys_max / 2).max(keys_min);
        }
    }
}

impl Generation {
    /// Returns the positions of all slots, starting with the first one for `hash`.
    fn probe(&self, hash: u64) -> impl Iterator<Item = usize> + use<> {
        let count = self.slots.len();
        let first = usize::try_from(hash >> 32).unwrap_or(0) % count;
        (first..count).chain(0..first)
    }

    fn insert(&mut self, hash: u64, run: u32) {
        let free = self.probe(hash).find(|position| self.slots.get(*position) == Some(&0));
        let slot = free.and_then(|it| self.slots.get_mut(it)).expect("a table is never full");
        *slot = tag(hash) << RUN_BITS | run;
        self.keys += 1;
    }
}

/// Returns the bits of a hash that a slot stores. They are never 0.
fn tag(hash: u64) -> u32 {
    u32::try_from(hash % (1 << (u32::BITS - RUN_BITS))).unwrap_or(0).max(1)
}

/// Spreads every bit of `value` over the result, with the multipliers of `SplitMix64`.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: u32 = 500;

    fn ids(run: u32) -> impl ExactSizeIterator<Item = u64> {
        (run * KEYS..(run + 1) * KEYS).map(u64::from)
    }

    fn index(memory: &IndexMemory) -> Index {
        Index { seed: 1, ..Index::new(memory.clone()) }
    }

    #[test]
    fn every_key_is_found_and_few_others_are() {
        let mut index = index(&IndexMemory::new(1 << 30));
        (0..200).for_each(|run| index.add_run(ids(run)).unwrap());
        for run in 0..200 {
            assert!(ids(run).all(|id| index.runs_of(id).contains(&run.into())), "{run}");
        }
        let absent = (200..400).flat_map(ids);
        assert!(absent.filter(|id| !index.runs_of(*id).is_empty()).count() < 10);
    }

    #[test]
    fn a_sliding_window_takes_less_than_ten_bytes_per_key() {
        let mut index = index(&IndexMemory::new(100 * 500 * 10));
        for run in 0..1000 {
            index.drop_below(u64::from(run).saturating_sub(100));
            index.add_run(ids(run)).unwrap();
        }
        assert!(index.generations.len() <= 5);
        assert!(ids(900).all(|id| index.runs_of(id).contains(&900)));
    }

    #[test]
    fn a_generation_numbers_at_most_1024_runs() {
        let mut index = index(&IndexMemory::new(1 << 30));
        index.add_run(std::iter::empty()).unwrap();
        (100..120).for_each(|run| index.add_run(ids(run)).unwrap());
        for id in 0..3000 {
            index.add_run([id].into_iter()).unwrap();
        }
        assert!((0..3000).all(|id| index.runs_of(id).contains(&(id + 21))));
    }

    #[test]
    fn a_full_index_refuses_a_run_until_an_earlier_one_expires() {
        let memory = IndexMemory::new(6 << 10);
        let mut index = index(&memory);
        (0..2).for_each(|run| index.add_run(ids(run)).unwrap());
        assert_eq!(index.add_run(ids(2)), Err(NoMemory));
        index.drop_below(1);
        index.add_run(ids(2)).unwrap();
        drop(index);
        assert_eq!(memory.permits.available_permits(), 6);
    }
}
