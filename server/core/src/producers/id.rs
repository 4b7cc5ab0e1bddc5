//! Producer ids. One number space with four disjoint kinds:
//!
//! | bits 62, 61 | kind | source |
//! |---|---|---|
//! | 0 0 | allocated | `POST /v1/producers`, unique in the cluster |
//! | 0 1 | transactional | random, and valid only in transactions |
//! | 1 0 | named | the hash of a name that the client chose |
//! | 1 1 | one-shot | the hash of an `Idempotency-Key`, valid for a single batch per partition |

use std::fmt;

/// The maximum length of a producer name, in bytes.
pub const NAME_BYTES_MAX: usize = 128;
/// The maximum length of an `Idempotency-Key`, in bytes.
pub const KEY_BYTES_MAX: usize = 256;

const HASHED: i64 = 1 << 62;
const ONE_SHOT: i64 = 1 << 61;
/// The bit that marks a transactional producer among the ids that are not hashed.
const TRANSACTIONAL: i64 = 1 << 61;
/// The bits of an id that hold the hash.
const HASH_MASK: i64 = ONE_SHOT - 1;

/// A non-negative producer id, as stored in batch headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerId(i64);

impl ProducerId {
    /// Wraps the id from a batch header. Returns `None` for a negative id, which means that the
    /// batch has no producer.
    pub fn new(id: i64) -> Option<Self> {
        (id >= 0).then_some(Self(id))
    }

    /// Returns the id of a named producer.
    pub fn named(name: &[u8]) -> Self {
        Self(HASHED | hash(name))
    }

    /// Returns the id of the one-shot producer for an `Idempotency-Key`.
    pub fn one_shot(key: &[u8]) -> Self {
        Self(HASHED | ONE_SHOT | hash(key))
    }

    /// Returns the id as a number.
    pub fn get(self) -> i64 {
        self.0
    }

    /// Returns whether the id is in the range that the cluster allocates.
    pub fn is_allocated(self) -> bool {
        self.0 & (HASHED | TRANSACTIONAL) == 0
    }

    /// Returns a random id for a transactional producer. Unlike a counter, it is not reused after a
    /// coordinator has lost entries in a recovery.
    pub fn random_transactional() -> Self {
        Self(TRANSACTIONAL | (rand::random::<i64>() & HASH_MASK))
    }

    /// Returns whether the id belongs to a transactional producer.
    pub fn is_transactional(self) -> bool {
        self.0 & (HASHED | TRANSACTIONAL) == TRANSACTIONAL
    }

    /// Returns whether the id was derived from an `Idempotency-Key`.
    pub fn is_one_shot(self) -> bool {
        self.0 & (HASHED | ONE_SHOT) == HASHED | ONE_SHOT
    }
}

impl fmt::Display for ProducerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Returns the 128-bit FNV-1a hash of `name`, folded to 61 bits. The result is stored in logs, so
/// it must be the same on every node and in every version. Among a million names, the probability
/// of a collision is about 10⁻⁷.
fn hash(name: &[u8]) -> i64 {
    let hash = fnv_1a(name);
    let folded = (hash ^ (hash >> 64)) & u128::from(HASH_MASK.cast_unsigned());
    i64::try_from(folded).expect("masked to 61 bits")
}

fn fnv_1a(bytes: &[u8]) -> u128 {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    bytes.iter().fold(BASIS, |hash, byte| (hash ^ u128::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_matches_the_fnv_1a_test_vectors() {
        // draft-eastlake-fnv: test vectors of FNV-1a, 128 bits.
        assert_eq!(fnv_1a(b"a"), 0xd228_cb69_6f1a_8caf_7891_2b70_4e4a_8964);
        assert_eq!(fnv_1a(b"foobar"), 0x343e_1662_793c_64bf_6f0d_3597_ba44_6f18);
    }

    #[test]
    fn allocated_named_and_one_shot_producer_ids_never_overlap() {
        let allocated = ProducerId::new(TRANSACTIONAL - 1).unwrap();
        let random = ProducerId::random_transactional();
        assert!(random.is_transactional() && !random.is_allocated() && !random.is_one_shot());
        assert!(allocated.is_allocated() && !allocated.is_one_shot());
        for text in [&b"a"[..], b"orders-service-1", b"", &[0xff; 300]] {
            let named = ProducerId::named(text);
            let keyed = ProducerId::one_shot(text);
            assert!(!named.is_allocated() && !named.is_one_shot() && named.get() > 0);
            assert!(!keyed.is_allocated() && keyed.is_one_shot() && keyed.get() > 0);
        }
        assert_eq!(ProducerId::new(-1), None);
    }
}
