//! A bounded map from the 128-bit hash of a key to the key's latest offset.
//!
//! The hash combines two keyed hashers of the standard library. Their keys are random and never
//! leave the process, so collisions cannot be crafted. Among a million keys, the probability of a
//! collision is 1 in 10^26.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// The default limit on the keys in the map, which fills a table of 2^20 slots. More keys require
/// more rounds.
pub const KEYS_MAX: usize = 7 << 17;
/// The size of one table slot: the hash, the offset and one control byte.
const SLOT_BYTES: usize = 25;
/// The memory that a key map uses at the default limit, in bytes.
pub const KEYS_BYTES_MAX: usize = SLOT_BYTES << 20;
/// The size of the smallest table with which a pass works.
const SLOTS_MIN: usize = 1 << 14;

/// Returns the number of keys that fit into `bytes`, but at least those of the smallest table.
pub fn keys_within(bytes: usize) -> usize {
    (1 << (bytes / SLOT_BYTES).max(SLOTS_MIN).ilog2()) / 8 * 7
}

/// The latest offset of each recorded key.
#[derive(Debug)]
pub struct LatestKeys {
    hashers: [RandomState; 2],
    latest: HashMap<[u64; 2], u64>,
    keys_max: usize,
}

impl LatestKeys {
    /// Creates an empty map that counts as full at `keys_max` keys.
    pub fn new(keys_max: usize) -> Self {
        let hashers = [RandomState::new(), RandomState::new()];
        Self { hashers, latest: HashMap::new(), keys_max }
    }

    /// Records that `key` occurs at `offset`.
    pub fn insert(&mut self, key: &[u8], offset: u64) {
        let latest = self.latest.entry(self.hashers.each_ref().map(|hasher| hasher.hash_one(key)));
        let latest = latest.or_insert(offset);
        *latest = (*latest).max(offset);
    }

    /// Returns the memory that the table uses, in bytes. The table doubles when it is seven eighths
    /// full.
    pub fn memory_bytes(&self) -> usize {
        self.latest.capacity() / 7 * 8 * SLOT_BYTES
    }

    /// Returns whether the map has reached its key limit.
    pub fn is_full(&self) -> bool {
        self.latest.len() >= self.keys_max
    }

    /// Returns whether `count` more keys fit. An empty map takes any number, so that every round
    /// makes progress.
    pub(super) fn has_room(&self, count: usize) -> bool {
        self.latest.is_empty() || self.latest.len().saturating_add(count) <= self.keys_max
    }

    pub(super) fn set_keys_max(&mut self, keys_max: usize) {
        self.keys_max = keys_max;
    }

    /// Returns whether `key` was recorded at an offset greater than `offset`.
    pub fn is_superseded(&self, key: &[u8], offset: u64) -> bool {
        let hash = self.hashers.each_ref().map(|hasher| hasher.hash_one(key));
        self.latest.get(&hash).is_some_and(|latest| *latest > offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_superseded_by_a_later_one_of_its_key() {
        let mut keys = LatestKeys::new(2);
        keys.insert(b"a", 3);
        keys.insert(b"a", 7);
        keys.insert(b"a", 5);
        assert!(!keys.is_full());
        keys.insert(b"", 4);
        assert!(keys.is_full());
        assert!(keys.is_superseded(b"a", 6));
        assert!(!keys.is_superseded(b"a", 7), "a record does not supersede itself");
        assert!(keys.is_superseded(b"", 3));
        assert!(!keys.is_superseded(b"b", 0));
    }

    #[test]
    fn a_full_key_map_uses_exactly_its_memory_limit() {
        let mut keys = LatestKeys::new(KEYS_MAX);
        for key in 0..u64::try_from(KEYS_MAX).unwrap() {
            keys.insert(&key.to_be_bytes(), key);
        }
        assert!(keys.is_full());
        assert_eq!(keys.memory_bytes(), KEYS_BYTES_MAX);
        assert!(!keys.has_room(1));
        assert_eq!(keys_within(KEYS_BYTES_MAX), KEYS_MAX);
        assert_eq!(keys_within(KEYS_BYTES_MAX - 1), KEYS_MAX / 2);
    }
}
