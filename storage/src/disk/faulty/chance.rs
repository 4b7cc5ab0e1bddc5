//! Random numbers that depend only on a seed.

use super::{to_u64, to_usize};
use std::hash::{DefaultHasher, Hash, Hasher};

/// A seeded `SplitMix64` generator (Steele, Lea and Flood, 2014).
pub(super) struct SeededRng(u64);

impl SeededRng {
    pub(super) fn new(seed: u64, salt: &impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        salt.hash(&mut hasher);
        Self(seed ^ hasher.finish())
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number in `0..bound`. `bound` must be at least 1.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        let bound = to_u64(bound);
        to_usize(self.next() % bound)
    }
}
