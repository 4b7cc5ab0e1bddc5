//! Which offset each key has last: a bounded map from a key's 128-bit hash.
//!
//! The hash is two of the standard library's keyed ones. Their keys are this process's own and never seen,
//! so collisions cannot be crafted; among a million keys the chance of one is 1 in 10^26.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// Keys that are known at once: a table of 2^20 places when full. More make more passes.
pub const KEYS_MAX: usize = 7 << 17;
/// What a place of the table takes: hash, offset, and a byte of the table's own.
const PLACE_BYTES: usize = 25;
/// The most memory that the keys take which are known at once.
pub const KEYS_BYTES_MAX: usize = PLACE_BYTES << 20;

/// The last offset of each key that was noted.
#[derive(Debug)]
pub struct LatestKeys {
    hashers: [RandomState; 2],
    latest: HashMap<[u64; 2], u64>,
    keys_max: usize,
}

impl LatestKeys {
    /// None yet, and at most so many.
    pub fn new(keys_max: usize) -> Self {
        let hashers = [RandomState::new(), RandomState::new()];
        Self { hashers, latest: HashMap::new(), keys_max }
    }

    /// Notes that a key is at an offset.
    pub fn note(&mut self, key: &[u8], offset: u64) {
        let latest = self.latest.entry(self.hashers.each_ref().map(|hasher| hasher.hash_one(key)));
        let latest = latest.or_insert(offset);
        *latest = (*latest).max(offset);
    }

    /// The memory that the table takes; one that is seven eighths full is doubled.
    pub fn memory_bytes(&self) -> usize {
        self.latest.capacity() / 7 * 8 * PLACE_BYTES
    }

    /// Whether no more should be noted.
    pub fn is_full(&self) -> bool {
        self.latest.len() >= self.keys_max
    }

    /// Whether a later offset than this was noted of the key.
    pub fn supersede(&self, key: &[u8], offset: u64) -> bool {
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
        keys.note(b"a", 3);
        keys.note(b"a", 7);
        keys.note(b"a", 5);
        assert!(!keys.is_full());
        keys.note(b"", 4);
        assert!(keys.is_full());
        assert!(keys.supersede(b"a", 6));
        assert!(!keys.supersede(b"a", 7), "not by itself");
        assert!(keys.supersede(b"", 3));
        assert!(!keys.supersede(b"b", 0));
    }

    #[test]
    fn the_keys_that_are_known_at_once_take_what_they_may() {
        let mut keys = LatestKeys::new(KEYS_MAX);
        for key in 0..u64::try_from(KEYS_MAX).unwrap() {
            keys.note(&key.to_be_bytes(), key);
        }
        assert!(keys.is_full());
        assert_eq!(keys.memory_bytes(), KEYS_BYTES_MAX);
    }
}
