//! Derives the CRC-32C of bytes that end in a batch from the batch's own checksum, so that a frame
//! on disk or on the wire does not read the records again.
//!
//! A CRC is linear: that of `a ‖ b` is the CRC of `a` times x^(8·|b|), plus the CRC of `b`, modulo
//! the polynomial. `crc32c::crc32c_combine` computes the same, but builds matrices on every call,
//! which takes as long as reading 300 KiB.

use super::header::CRC_END;

/// The size below which reading a batch is faster than deriving its checksum.
const DERIVED_BYTES_MIN: usize = 8 << 10;
/// The Castagnoli polynomial. As in a CRC, the highest bit stands for x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;
/// x^(8·2^k) for each k: the factor that moves a CRC past 2^k bytes.
const SHIFTS: [u32; 64] = {
    let mut shifts = [0; 64];
    let mut shift = 1 << (31 - 8);
    let mut rest = shifts.as_mut_slice();
    while let Some((first, later)) = rest.split_first_mut() {
        *first = shift;
        shift = multiply(shift, shift);
        rest = later;
    }
    shifts
};

/// Returns `crc32c_append(crc, &batch[from..])`, provided that `batch` matches its own checksum.
/// Otherwise the result matches neither version of the bytes, so the damage stays visible.
pub fn append_checksum(crc: u32, batch: &[u8], from: usize) -> u32 {
    match batch.split_at_checked(CRC_END) {
        Some((head, covered)) if covered.len() >= DERIVED_BYTES_MIN && from <= CRC_END => {
            let own = u32::from_be_bytes(*head.last_chunk().expect("the head ends with the CRC"));
            let crc = crc32c::crc32c_append(crc, head.get(from..).unwrap_or_default());
            shift(crc, covered.len()) ^ own
        }
        _ => crc32c::crc32c_append(crc, batch.get(from..).unwrap_or_default()),
    }
}

fn shift(crc: u32, bytes: usize) -> u32 {
    let factors = SHIFTS.iter().zip(0..usize::BITS).filter(|(_, bit)| (bytes >> bit) & 1 == 1);
    factors.fold(crc, |crc, (factor, _)| multiply(crc, *factor))
}

/// Multiplies two polynomials modulo [`POLYNOMIAL`].
const fn multiply(mut left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    while left != 0 {
        product ^= (left >> 31) * right;
        left <<= 1;
        right = (right >> 1) ^ ((right & 1) * POLYNOMIAL);
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Compression, Record, RecordBatch};
    use proptest::prelude::*;

    fn batch(bytes: usize) -> Vec<u8> {
        let value = (0..=u8::MAX).cycle().take(bytes).collect();
        let record = Record { value: Some(value), ..Record::default() };
        RecordBatch::build(&[record], Compression::None).into_bytes().to_vec()
    }

    proptest! {
        #[test]
        fn a_derived_checksum_equals_the_computed_one(
            crc: u32,
            bytes in 0_usize..40_000,
            from in 0_usize..30,
        ) {
            let batch = batch(bytes);
            prop_assert_eq!(append_checksum(crc, &batch, from), crc32c::crc32c_append(crc, &batch[from..]));
        }

        #[test]
        fn a_shift_of_any_length_agrees_with_the_library(crc: u32, bytes in 1_usize..1 << 31) {
            prop_assert_eq!(shift(crc, bytes), crc32c::crc32c_combine(crc, 0, bytes));
        }
    }

    #[test]
    fn a_batch_that_changed_after_its_verification_does_not_match_its_frame() {
        let mut batch = batch(DERIVED_BYTES_MIN);
        batch[5000] ^= 1;
        assert_ne!(append_checksum(7, &batch, 0), crc32c::crc32c_append(7, &batch));
    }
}
