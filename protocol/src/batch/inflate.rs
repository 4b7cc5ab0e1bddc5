//! Decompresses the records of a batch into a single buffer of bounded size. The buffer never grows
//! beyond the limit, whatever size a frame declares. The additional memory of each codec is also
//! bounded:
//!
//! | codec | memory in addition to the buffer |
//! |---|---|
//! | gzip | its window, 32 KiB, and a header of three fields of at most 64 KiB |
//! | snappy | none |
//! | lz4 | two blocks plus the match window: at most 12.1 MiB for a frame with the largest block size (4 MiB) |
//! | zstd | its context, about 100 KiB. A frame is decoded in one step, so the output buffer serves as the window, whatever window size (up to 2 GiB) the frame header requests |

use super::{BatchError, Compression, xerial};
use bytes::Bytes;
use std::io::Read;
use twox_hash::XxHash32;
use zstd::zstd_safe;

/// The compression ratio assumed initially for a block that does not declare its decompressed size.
const INITIAL_RATIO: usize = 4;
/// The factor by which the buffer grows when it is too small.
const GROWTH_FACTOR: usize = 2;
/// The magic number of the LZ4 frame format. The legacy format is not supported: Kafka never used
/// it, and its blocks are 8 MiB.
const LZ4_FRAME_MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
/// The LZ4 block sizes below the largest, each with its code in a frame header.
const LZ4_BLOCK_SIZES: [(u8, usize); 3] = [(4, 64 << 10), (5, 256 << 10), (6, 1 << 20)];
/// The return value for `ZSTD_error_dstSize_tooSmall`. `zstd_errors.h` guarantees that the number
/// is stable.
const ZSTD_BUFFER_TOO_SMALL: usize = 0_usize.wrapping_sub(70);

/// A decompression failure.
enum DecompressionFailure {
    TooLarge,
    Corrupt(String),
}

impl From<std::io::Error> for DecompressionFailure {
    fn from(error: std::io::Error) -> Self {
        Self::Corrupt(error.to_string())
    }
}

impl From<String> for DecompressionFailure {
    fn from(reason: String) -> Self {
        Self::Corrupt(reason)
    }
}

impl From<snap::Error> for DecompressionFailure {
    fn from(error: snap::Error) -> Self {
        Self::Corrupt(error.to_string())
    }
}

/// Decompresses `block` to at most `bytes_max` bytes. Returns an uncompressed block unchanged.
pub(super) fn decompress(
    codec: Compression,
    block: Bytes,
    bytes_max: usize,
) -> Result<Bytes, BatchError> {
    let decompressed = match codec {
        Compression::None => return Ok(block),
        Compression::Gzip => gzip(&block, bytes_max),
        Compression::Snappy => snappy(&block, bytes_max),
        Compression::Lz4 => lz4(&block, bytes_max),
        Compression::Zstd => zstd(&block, bytes_max),
    };
    decompressed.map(Bytes::from).map_err(|failure| match failure {
        DecompressionFailure::TooLarge => BatchError::TooLarge(bytes_max),
        DecompressionFailure::Corrupt(reason) => {
            BatchError::Invalid(format!("{codec} block: {reason}"))
        }
    })
}

/// Decompresses one or more gzip members, as the Java client does.
fn gzip(block: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecompressionFailure> {
    read_all(flate2::bufread::MultiGzDecoder::new(block), estimated_size(block), bytes_max)
}

/// Decompresses Snappy blocks. Each block declares its decompressed size, so the buffer is
/// allocated once.
fn snappy(block: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecompressionFailure> {
    let blocks = xerial::blocks(block)?;
    let mut total = 0_usize;
    for block in blocks.clone() {
        total = total.saturating_add(snap::raw::decompress_len(block?)?);
    }
    if total > bytes_max {
        return Err(DecompressionFailure::TooLarge);
    }
    let mut output = vec![0; total];
    let mut rest = output.as_mut_slice();
    let mut decoder = snap::raw::Decoder::new();
    for block in blocks {
        let written = decoder.decompress(block?, rest)?;
        rest.split_off_mut(..written).expect("the output fits in the buffer");
    }
    Ok(output)
}

/// Decompresses one LZ4 frame. The decoder clears a whole block of the size that the frame
/// declares, which is 4 MiB for some clients. Smaller sizes that may suffice are tried first.
fn lz4(frame: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecompressionFailure> {
    if !frame.starts_with(&LZ4_FRAME_MAGIC) {
        return Err(DecompressionFailure::Corrupt("does not begin with a frame".to_owned()));
    }
    for (code, _) in LZ4_BLOCK_SIZES.iter().filter(|(_, bytes)| *bytes >= estimated_size(frame)) {
        let Some((header, blocks)) = with_smaller_blocks(frame, *code) else { break };
        match lz4_frame(&header, blocks, bytes_max) {
            // A block may exceed the guessed size, so try the next size. The frame is corrupt only
            // if it also fails with its own header.
            Err(DecompressionFailure::Corrupt(_)) => {}
            decided => return decided,
        }
    }
    lz4_frame(&[], frame, bytes_max)
}

/// Decompresses the frame that consists of `start` and `rest`.
fn lz4_frame(start: &[u8], rest: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecompressionFailure> {
    let mut decoder = lz4_flex::frame::FrameDecoder::new(start.chain(rest));
    let output = read_all(&mut decoder, estimated_size(rest), bytes_max)?;
    match decoder.get_ref().get_ref().1.len() {
        0 => Ok(output),
        trailing => Err(DecompressionFailure::Corrupt(format!("{trailing} bytes after its frame"))),
    }
}

/// Returns the frame's header with the block size `code`, and the rest of the frame, if the frame
/// declares larger blocks. See "Frame Descriptor" in the LZ4 frame format.
fn with_smaller_blocks(frame: &[u8], code: u8) -> Option<(Vec<u8>, &[u8])> {
    const HAS_CONTENT_SIZE: u8 = 0b1000;
    const BLOCK_SIZE_BITS: u8 = 0b0111_0000;
    let (&[flags, sizes], rest) = frame.get(LZ4_FRAME_MAGIC.len()..)?.split_first_chunk()?;
    let (content_size, rest) =
        rest.split_at_checked(if flags & HAS_CONTENT_SIZE == 0 { 0 } else { size_of::<u64>() })?;
    let (checksum, blocks) = rest.split_first()?;
    if sizes & BLOCK_SIZE_BITS <= code << 4 {
        return None;
    }
    let [old, new] = [sizes, (sizes & !BLOCK_SIZE_BITS) | (code << 4)]
        .map(|sizes| [&[flags, sizes], content_size].concat());
    let checksum_of = |descriptor| XxHash32::oneshot(0, descriptor).to_le_bytes()[1];
    // Adjust the checksum instead of recomputing it, so that a corrupt header is still rejected.
    let checksum = checksum ^ checksum_of(&old) ^ checksum_of(&new);
    Some(([&LZ4_FRAME_MAGIC[..], &new, &[checksum]].concat(), blocks))
}

/// Decompresses one or more zstd frames. If the buffer is too small, for example because the first
/// frame does not declare its size, retries with a larger buffer, up to the limit. The buffer
/// doubles, so the failed attempts together produce fewer bytes than the last one.
fn zstd(block: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecompressionFailure> {
    let declared_size = zstd_safe::get_frame_content_size(block)
        .map_err(|error| DecompressionFailure::Corrupt(error.to_string()))?;
    let mut capacity = match declared_size.map(usize::try_from) {
        Some(Ok(size)) if size <= bytes_max => size,
        Some(_) => return Err(DecompressionFailure::TooLarge),
        None => estimated_size(block).min(bytes_max),
    };
    let mut context = zstd_safe::DCtx::create();
    loop {
        let mut output = Vec::with_capacity(capacity);
        match context.decompress(&mut output, block) {
            Ok(size) if size <= bytes_max => return Ok(output),
            Err(ZSTD_BUFFER_TOO_SMALL) if capacity < bytes_max => {
                capacity = capacity
                    .max(estimated_size(block))
                    .saturating_mul(GROWTH_FACTOR)
                    .min(bytes_max);
            }
            Ok(_) | Err(ZSTD_BUFFER_TOO_SMALL) => return Err(DecompressionFailure::TooLarge),
            Err(code) => {
                return Err(DecompressionFailure::Corrupt(
                    zstd_safe::get_error_name(code).to_owned(),
                ));
            }
        }
    }
}

/// Reads `reader` to the end, into a buffer that grows to at most `bytes_max` bytes.
fn read_all(
    mut reader: impl Read,
    initial_capacity: usize,
    bytes_max: usize,
) -> Result<Vec<u8>, DecompressionFailure> {
    let mut output = Vec::new();
    let mut filled = 0;
    loop {
        if filled == output.len() {
            if filled == bytes_max {
                // The buffer has reached the limit, so any further byte is an error.
                return match reader.read(&mut [0])? {
                    0 => Ok(output),
                    _ => Err(DecompressionFailure::TooLarge),
                };
            }
            let capacity =
                initial_capacity.max(filled.saturating_mul(GROWTH_FACTOR)).min(bytes_max);
            output.reserve_exact(capacity - filled);
            output.resize(capacity, 0);
        }
        match reader.read(output.get_mut(filled..).expect("filled is within the buffer"))? {
            0 => {
                output.truncate(filled);
                return Ok(output);
            }
            read => filled += read,
        }
    }
}

fn estimated_size(block: &[u8]) -> usize {
    block.len().saturating_mul(INITIAL_RATIO).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use proptest::prelude::*;
    use std::io::Write;

    fn frame(content: &[u8], [has_size, is_linked, has_checksums]: [bool; 3]) -> Vec<u8> {
        let info = FrameInfo::new()
            .block_size(BlockSize::Max4MB)
            .block_mode(if is_linked { BlockMode::Linked } else { BlockMode::Independent })
            .content_size(has_size.then(|| u64::try_from(content.len()).unwrap()))
            .block_checksums(has_checksums)
            .content_checksum(has_checksums);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn an_lz4_frame_decodes_with_the_smallest_block_size_that_holds_it() {
        for (bytes, fits) in [(500, true), (64 << 10, true), ((64 << 10) + 1, false)] {
            for has_size in [false, true] {
                let content = vec![7; bytes];
                let frame = frame(&content, [has_size, false, true]);
                let (header, blocks) = with_smaller_blocks(&frame, 4).unwrap();
                assert_eq!(lz4_frame(&header, blocks, 1 << 20).is_ok(), fits);
                assert!(lz4(&frame, 1 << 20).ok() == Some(content));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Replicas of different releases must agree on which batches are valid.
        #[test]
        fn smaller_lz4_blocks_change_no_result(
            bytes in prop_oneof![1_usize..2000, 60_000_usize..300_000],
            options: [bool; 3],
            flip in prop::option::of((0_usize..40, 0_u8..8)),
            cut in prop_oneof![Just(0_usize), 1_usize..12],
        ) {
            let mut frame = frame(&vec![7; bytes], options);
            if let Some((position, bit)) = flip.filter(|(position, _)| *position < frame.len()) {
                frame[position] ^= 1 << bit;
            }
            frame.truncate(frame.len() - cut);
            prop_assume!(frame.starts_with(&LZ4_FRAME_MAGIC));
            prop_assert!(lz4(&frame, 200_000).ok() == lz4_frame(&[], &frame, 200_000).ok());
        }
    }
}
