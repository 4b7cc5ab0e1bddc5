//! Locates one flipped bit from the mismatch of a CRC.
//!
//! Other damage resembles a flipped bit with a probability of the message's bits divided by 2³², so
//! callers confirm the result by other means.

/// The reflected polynomial of CRC-32C.
pub(crate) const CASTAGNOLI: u32 = 0x82f6_3b78;
/// The reflected polynomial of CRC-32.
pub(crate) const IEEE: u32 = 0xedb8_8320;

/// Returns the bit of a message of `len` bytes whose flip changes its CRC by `difference`.
pub(crate) fn locate(polynomial: u32, len: usize, difference: u32) -> Option<usize> {
    let mut effect = 1_u32;
    (0..len * 8).rev().find(|_| {
        effect = (effect >> 1) ^ ((effect & 1) * polynomial);
        effect == difference
    })
}

pub(crate) fn flip(bytes: &mut [u8], bit: usize) {
    if let Some(byte) = bytes.get_mut(bit / 8) {
        *byte ^= 1 << (bit % 8);
    }
}

/// Flips the first of `bits` that makes `bytes` valid, and returns it.
pub(crate) fn correct(
    bytes: &mut [u8],
    bits: impl IntoIterator<Item = usize>,
    is_valid: impl Fn(&[u8]) -> bool,
) -> Option<usize> {
    bits.into_iter().find(|bit| {
        flip(bytes, *bit);
        let is_corrected = is_valid(bytes);
        if !is_corrected {
            flip(bytes, *bit);
        }
        is_corrected
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_located() {
        let crcs: [fn(&[u8]) -> u32; 2] = [crc32c::crc32c, crc32fast::hash];
        let message = *b"one message of some length";
        for (polynomial, crc) in [CASTAGNOLI, IEEE].into_iter().zip(crcs) {
            for bit in 0..message.len() * 8 {
                let mut flipped = message;
                flip(&mut flipped, bit);
                let difference = crc(&message) ^ crc(&flipped);
                assert_eq!(locate(polynomial, message.len(), difference), Some(bit));
            }
        }
    }
}
