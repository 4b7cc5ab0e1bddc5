//! Maps a record key to a partition in the same way as Kafka's Java client (`Utils.murmur2`,
//! `BuiltInPartitioner.partitionForKey`).

use crate::PartitionId;

/// A strategy that chooses the partition of a keyed record. Implement it for custom partitioning.
pub trait Partitioner: Send + Sync + 'static {
    /// Returns the partition for `key`, which must be less than `partitions`. `partitions` is at
    /// least 1.
    fn partition(&self, key: &[u8], partitions: u32) -> PartitionId;
}

/// Any closure that takes a key and the partition count is a partitioner.
impl<F: Fn(&[u8], u32) -> PartitionId + Send + Sync + 'static> Partitioner for F {
    fn partition(&self, key: &[u8], partitions: u32) -> PartitionId {
        self(key, partitions)
    }
}

/// Kafka's default: murmur2 of the key, made positive, modulo the partition count.
#[derive(Debug, Clone, Copy, Default)]
pub struct Murmur2;

impl Partitioner for Murmur2 {
    fn partition(&self, key: &[u8], partitions: u32) -> PartitionId {
        // Java's `toPositive` drops the sign bit; it is not the absolute value.
        PartitionId((murmur2(key) & 0x7fff_ffff) % partitions.max(1))
    }
}

/// Computes the 32-bit Murmur2 hash with Kafka's seed. The result has the same bits as Java's
/// `int`.
pub fn murmur2(data: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    const R: u32 = 24;

    // Java's arrays are at most i32::MAX long, and the length is mixed in as 32 bits.
    let length = u32::try_from(data.len() & 0xffff_ffff).expect("masked to 32 bits");
    let mut hash = SEED ^ length;
    let (words, rest) = data.as_chunks();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> R;
        k = k.wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ k;
    }
    if !rest.is_empty() {
        for (index, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
        }
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn murmur2_matches_kafka_test_vectors() {
        // org.apache.kafka.common.utils.UtilsTest.testMurmur2
        let rows: &[(&[u8], i32)] = &[
            (b"21", -973_932_308),
            (b"foobar", -790_332_482),
            (b"a-little-bit-long-string", -985_981_536),
            (b"a-little-bit-longer-string", -1_486_304_829),
            (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            (b"abc", 479_470_107),
        ];
        for (data, expected) in rows {
            assert_eq!(murmur2(data).cast_signed(), *expected, "{:?}", data.escape_ascii());
        }
    }

    #[test]
    fn partitioner_masks_the_sign_bit_of_a_negative_hash() {
        // toPositive(-973932308) = 1173551340
        assert_eq!(Murmur2.partition(b"21", 1000), PartitionId(340));
    }

    proptest! {
        #[test]
        fn every_key_has_a_partition(key: Vec<u8>, partitions in 1..1000_u32) {
            prop_assert!(Murmur2.partition(&key, partitions).0 < partitions);
        }
    }
}
