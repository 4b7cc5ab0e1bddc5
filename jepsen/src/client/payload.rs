//! The payload of a test record. It contains the partition, the value and a checksum, so a
//! misplaced or corrupted record can be detected from the record alone.
//!
//! ```text
//!   KEY/VALUE/CRC/FILL      CRC-32C of "KEY/VALUE/FILL" in eight hexadecimal digits
//! ```

use rand::RngExt;

use crate::history::{InvalidRecord, Key, ReadRecord};

/// The maximum length of the random padding.
const PADDING_BYTES_MAX: usize = 400;
const PADDING_ALPHABET: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// Returns the payload for a new record.
pub fn write(key: Key, value: u64, rng: &mut impl RngExt) -> String {
    let length = rng.random_range(0..=PADDING_BYTES_MAX);
    let letter = |_| {
        PADDING_ALPHABET
            .get(rng.random_range(0..PADDING_ALPHABET.len()))
            .copied()
            .map_or('x', char::from)
    };
    let padding: String = (0..length).map(letter).collect();
    let crc = embedded_crc(key, value, &padding);
    format!("{key}/{value}/{crc:08x}/{padding}")
}

/// Returns the record key for a payload in a compacted topic, derived from its value modulo `keys`.
pub fn record_key(text: &str, keys: u64) -> Option<String> {
    let value: u64 = text.split('/').nth(1)?.parse().ok()?;
    value.checked_rem(keys).map(|index| format!("k{index}"))
}

/// Returns the checksum of the whole payload, which the history records.
pub fn crc(text: &str) -> u32 {
    crc32c::crc32c(text.as_bytes())
}

/// Parses and validates a payload that was read at `offset` of partition `key`.
pub fn read(key: Key, offset: u64, text: &str) -> Result<ReadRecord, InvalidRecord> {
    let alien =
        |reason: &str| InvalidRecord { key, offset, why: format!("{reason}: {}", excerpt(text)) };
    let mut parts = text.splitn(4, '/');
    let mut next = || parts.next().ok_or_else(|| alien("not a test record"));
    let stored_key = next()?;
    let value = next()?;
    let stored_crc = next()?;
    let padding = next()?;
    let (Ok(stored_key), Ok(value), Ok(stored_crc)) =
        (stored_key.parse().map(Key), value.parse(), u32::from_str_radix(stored_crc, 16))
    else {
        return Err(alien("not a test record"));
    };
    if stored_crc != embedded_crc(stored_key, value, padding) {
        return Err(alien("checksum mismatch"));
    }
    if stored_key != key {
        return Err(alien("written for another partition"));
    }
    Ok(ReadRecord { offset, value, crc: Some(crc(text)) })
}

fn embedded_crc(key: Key, value: u64, padding: &str) -> u32 {
    crc32c::crc32c(format!("{key}/{value}/{padding}").as_bytes())
}

fn excerpt(text: &str) -> String {
    text.chars().take(60).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;

    #[test]
    fn payload_round_trips_and_corrupt_or_misplaced_records_are_detected() {
        let text = write(Key(3), 77, &mut ChaCha8Rng::seed_from_u64(1));
        let seen = read(Key(3), 9, &text).unwrap();
        assert_eq!(seen, ReadRecord { offset: 9, value: 77, crc: Some(crc(&text)) });
        assert_eq!(record_key(&text, 10).as_deref(), Some("k7"));
        assert!(read(Key(4), 9, &text).unwrap_err().why.starts_with("written for another"));
        let corrupted = text.replacen("77", "78", 1);
        assert!(read(Key(3), 9, &corrupted).unwrap_err().why.starts_with("checksum mismatch"));
        for other in ["", "hello", "a/b/c/d", "1/2/3"] {
            assert!(read(Key(3), 9, other).unwrap_err().why.starts_with("not a test record"));
        }
    }
}
