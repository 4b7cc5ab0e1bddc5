//! A few numbers with a checksum, small enough to be overwritten within one disk sector.

/// Encodes `numbers` as little-endian integers, followed by their CRC-32C.
pub(crate) fn encode<const N: usize>(numbers: [u64; N]) -> Vec<u8> {
    let mut bytes = numbers.map(u64::to_le_bytes).concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

/// Decodes the numbers at the start of `bytes`, if they are intact.
pub(crate) fn decode<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    for (number, field) in numbers.iter_mut().zip(bytes.chunks(8)) {
        *number = u64::from_le_bytes(field.try_into().ok()?);
    }
    bytes.starts_with(&encode(numbers)).then_some(numbers)
}

/// Returns the length of `bytes`.
pub(crate) fn len_of(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_intact_numbers_are_decoded() {
        let bytes = encode([7, 0]);
        assert_eq!(decode(&bytes), Some([7, 0]));
        assert_eq!(decode::<2>(&[0; 20]), None);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 4;
            assert_eq!((decode::<2>(&flipped), decode::<2>(&bytes[..at])), (None, None));
        }
    }
}
