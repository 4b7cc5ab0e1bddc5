//! Compresses the records of a batch, in the format that Kafka's Java client reads for each codec.

use super::{Compression, xerial};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use std::io::Write as _;

/// Compresses `records` and appends the result to `to`.
pub(super) fn deflate(codec: Compression, records: &[u8], to: &mut Vec<u8>) {
    match codec {
        Compression::None => to.extend_from_slice(records),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(to, flate2::Compression::default());
            encoder.write_all(records).expect("writing to a Vec cannot fail");
            encoder.finish().expect("writing to a Vec cannot fail");
        }
        Compression::Snappy => xerial::deflate(records, to),
        Compression::Lz4 => {
            // The Java client rejects linked blocks, and writes blocks of 64 KiB itself.
            let frame =
                FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
            let mut encoder = FrameEncoder::with_frame_info(frame, to);
            encoder.write_all(records).expect("writing to a Vec cannot fail");
            encoder.finish().expect("writing to a Vec cannot fail");
        }
        Compression::Zstd => {
            let level = zstd::DEFAULT_COMPRESSION_LEVEL;
            let deflated = zstd::bulk::compress(records, level).expect("zstd can allocate memory");
            to.extend_from_slice(&deflated);
        }
    }
}
