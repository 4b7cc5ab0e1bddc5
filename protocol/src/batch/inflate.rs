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
use zstd::zstd_safe;

/// The compression ratio assumed initially for a block that does not declare its decompressed size.
const INITIAL_RATIO: usize = 4;
/// The factor by which the buffer grows when it is too small.
const GROWTH_FACTOR: usize = 2;
/// The magic number of the LZ4 frame format. The legacy format is not supported: Kafka never used
/// it, and its blocks are 8 MiB.
const LZ4_FRAME_MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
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

/// Decompresses one LZ4 frame.
fn lz4(block: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecompressionFailure> {
    if !block.starts_with(&LZ4_FRAME_MAGIC) {
        return Err(DecompressionFailure::Corrupt("does not begin with a frame".to_owned()));
    }
    let mut decoder = lz4_flex::frame::FrameDecoder::new(block);
    let output = read_all(&mut decoder, estimated_size(block), bytes_max)?;
    match decoder.get_ref().len() {
        0 => Ok(output),
        trailing => Err(DecompressionFailure::Corrupt(format!("{trailing} bytes after its frame"))),
    }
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
