//! The benchmark's record format. Each value identifies itself, so that the records read can be
//! compared with the acknowledged records.
//!
//! ```text
//!   0003000000000001 0000000f4240 qwjx…      16 digits: the record number, prefixed by the producer's number
//!                                            12 digits: the scheduled send time, in µs from the start
//! ```
//!
//! A [`Tally`] sums the fingerprints of records. Two tallies are equal only if they cover the same
//! records, in any order, with none duplicated or corrupted (except with a probability of 1 in
//! 2⁶⁴).

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde::{Serialize, Serializer};
use std::ops::{Add, AddAssign};
use std::sync::Arc;

/// The number of low bits of a record number that hold the counter. The remaining bits hold the
/// producer's number.
const COUNT_BITS: u32 = 40;
const NUMBER_DIGITS: usize = 16;
const HEADER_DIGITS: usize = 28;
/// The range of start positions in the random text that pads the values.
const FILLER_BYTES: usize = 1 << 16;

/// A generator for the record values of one producer.
#[derive(Debug, Clone)]
pub(crate) struct RecordWriter {
    filler: Arc<[u8]>,
    record_bytes: usize,
    next: u64,
}

/// The count, size and order-independent hash of a set of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub(crate) struct Tally {
    pub(crate) records: u64,
    /// The total size of the values.
    pub(crate) bytes: u64,
    #[serde(serialize_with = "serialize_hex")]
    pub(crate) hash: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn serialize_hex<S: Serializer>(hash: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{hash:016x}"))
}

impl RecordWriter {
    /// Generates random text for padding values, which any number of writers can share.
    pub(crate) fn filler(record_bytes: usize) -> Arc<[u8]> {
        let mut random = SmallRng::seed_from_u64(1);
        (0..FILLER_BYTES + record_bytes).map(|_| random.random_range(b'a'..=b'z')).collect()
    }

    /// Creates the writer for one producer.
    pub(crate) fn new(producer: u32, record_bytes: usize, filler: Arc<[u8]>) -> Self {
        Self { filler, record_bytes, next: u64::from(producer) << COUNT_BITS }
    }

    /// Returns the number of the next record.
    pub(crate) fn next_number(&self) -> u64 {
        self.next
    }

    /// Appends the value of the next record to `buffer`, and returns its tally.
    pub(crate) fn write(&mut self, due_us: u64, buffer: &mut Vec<u8>) -> Tally {
        let start = buffer.len();
        write_hex(self.next, NUMBER_DIGITS, buffer);
        write_hex(due_us, HEADER_DIGITS - NUMBER_DIGITS, buffer);
        let filler_start = usize::try_from(self.next % 65_521).expect("below 2¹⁶");
        let padding = self.record_bytes - HEADER_DIGITS;
        buffer.extend_from_slice(
            self.filler.get(filler_start..filler_start + padding).unwrap_or_default(),
        );
        self.next += 1;
        Tally::with_number(self.next - 1, buffer.get(start..).unwrap_or_default())
    }
}

impl Tally {
    /// Returns the tally of a single record.
    pub(crate) fn of(value: &[u8]) -> Self {
        Self::with_number(parse_number(value).unwrap_or(u64::MAX), value)
    }

    fn with_number(number: u64, value: &[u8]) -> Self {
        let bytes = u64::try_from(value.len()).unwrap_or(u64::MAX);
        let hash = mix64(number ^ mix64(u64::from(crc32c::crc32c(value)) ^ (bytes << 32)));
        Self { records: 1, bytes, hash }
    }
}

impl Add for Tally {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            bytes: self.bytes + other.bytes,
            hash: self.hash.wrapping_add(other.hash),
        }
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// Parses the record number from a value.
pub(crate) fn parse_number(value: &[u8]) -> Option<u64> {
    parse_hex(value.get(..NUMBER_DIGITS)?)
}

/// Returns the producer's number that is encoded in a record number.
pub(crate) fn producer_id(number: u64) -> usize {
    usize::try_from(number >> COUNT_BITS).unwrap_or(usize::MAX)
}

/// Parses the scheduled send time from a value, in µs from the start of the run.
pub(crate) fn parse_due_us(value: &[u8]) -> Option<u64> {
    parse_hex(value.get(NUMBER_DIGITS..HEADER_DIGITS)?)
}

fn parse_hex(digits: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

/// Appends the last `count` hexadecimal digits of a number.
fn write_hex(number: u64, count: usize, buffer: &mut Vec<u8>) {
    let mut text = [0; NUMBER_DIGITS];
    for (pair, byte) in text.as_chunks_mut().0.iter_mut().zip(number.to_be_bytes()) {
        *pair = [hex_digit(byte >> 4), hex_digit(byte & 0xf)];
    }
    buffer.extend_from_slice(text.split_at(NUMBER_DIGITS - count).1);
}

fn hex_digit(nibble: u8) -> u8 {
    if nibble < 10 { b'0' + nibble } else { b'a' + nibble - 10 }
}

/// Mixes the bits of a number, using the finalizer of `SplitMix64`.
const fn mix64(number: u64) -> u64 {
    let a = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let b = (a ^ (a >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    b ^ (b >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three_values() -> Vec<Vec<u8>> {
        let mut writer = RecordWriter::new(3, 100, RecordWriter::filler(100));
        let value = |due| {
            let mut value = Vec::new();
            writer.write(due, &mut value);
            value
        };
        [0, 1_000_000, u64::from(u32::MAX)].map(value).to_vec()
    }

    fn tally(values: &[&Vec<u8>]) -> Tally {
        values.iter().fold(Tally::default(), |sum, value| sum + Tally::of(value))
    }

    #[test]
    fn a_record_encodes_its_sequence_number_and_timestamp() {
        let values = three_values();
        assert!(values.iter().all(|value| value.len() == 100));
        assert_eq!(parse_number(&values[1]), Some((3 << COUNT_BITS) + 1));
        assert_eq!(parse_due_us(&values[2]), Some(u64::from(u32::MAX)));
        assert_eq!((parse_number(b"short"), parse_due_us(b"zz")), (None, None));
    }

    #[test]
    fn a_tally_ignores_order_but_detects_different_records() {
        let values = three_values();
        let [a, b, c] = [&values[0], &values[1], &values[2]];
        let all = tally(&[a, b, c]);
        assert_eq!(all, tally(&[c, a, b]));
        assert_ne!(all, tally(&[a, b, b]), "one record is duplicated and one is missing");
        let mut corrupted = c.clone();
        corrupted[99] ^= 1;
        assert_ne!(all, tally(&[a, b, &corrupted]));
        assert_eq!((all.records, all.bytes), (3, 300));
    }
}
