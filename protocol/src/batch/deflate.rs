//! Compresses the records of a batch, in the format that Kafka's Java client reads for each codec.

use super::{Compression, xerial};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use std::io::Write as _;

/// Compresses `records` and appends the result to `output`.
pub(super) fn compress(codec: Compression, records: &[u8], output: &mut Vec<u8>) {
    match codec {
        Compression::None => output.extend_from_slice(records),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(output, flate2::Compression::default());
            encoder.write_all(records).expect("writing to a Vec cannot fail");
            encoder.finish().expect("writing to a Vec cannot fail");
        }
        Compression::Snappy => xerial::compress(records, output),
        Compression::Lz4 => {
            // The Java client rejects linked blocks, and writes blocks of 64 KiB itself.
            let frame =
                FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
            let mut encoder = FrameEncoder::with_frame_info(frame, output);
            encoder.write_all(records).expect("writing to a Vec cannot fail");
            encoder.finish().expect("writing to a Vec cannot fail");
        }
        Compression::Zstd => {
            let level = zstd::DEFAULT_COMPRESSION_LEVEL;
            let compressed =
                zstd::bulk::compress(records, level).expect("zstd can allocate memory");
            output.extend_from_slice(&compressed);
        }
    }
}
