//! The Snappy framing of snappy-java, which Kafka uses: a 16-byte header followed by blocks, each a
//! big-endian `u32` length and a raw Snappy block. Other clients, such as librdkafka, write a
//! single raw block. The magic bytes distinguish the two formats, as in the Java reader.

use bytes::Buf;

const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
/// The format version (1) and the minimum compatible version (1).
const VERSIONS: &[u8; 8] = b"\0\0\0\x01\0\0\0\x01";
/// The default block size of snappy-java.
const BLOCK_BYTES: usize = 32 * 1024;

/// Returns an iterator over the raw Snappy blocks of `compressed`.
pub(super) fn blocks(compressed: &[u8]) -> Result<Blocks<'_>, String> {
    let Some(framed) = compressed.strip_prefix(MAGIC) else {
        return Ok(Blocks::Raw(compressed));
    };
    match framed.split_at_checked(VERSIONS.len()) {
        Some((_versions, blocks)) => Ok(Blocks::Framed(blocks)),
        None => Err(format!("xerial header of {} bytes", compressed.len())),
    }
}

/// An iterator over the remaining Snappy blocks.
#[derive(Clone)]
pub(super) enum Blocks<'a> {
    /// A single block without framing.
    Raw(&'a [u8]),
    /// A sequence of length-prefixed blocks.
    Framed(&'a [u8]),
}

impl<'a> Iterator for Blocks<'a> {
    type Item = Result<&'a [u8], String>;

    fn next(&mut self) -> Option<Self::Item> {
        match std::mem::replace(self, Self::Framed(&[])) {
            Self::Raw(block) => Some(Ok(block)),
            Self::Framed([]) => None,
            Self::Framed(mut rest) => Some(take_block(&mut rest).inspect(|_| {
                *self = Self::Framed(rest);
            })),
        }
    }
}

fn take_block<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], String> {
    let length = input.try_get_u32().map_err(|error| format!("length of a block: {error}"))?;
    let block = usize::try_from(length).ok().and_then(|length| input.split_off(..length));
    block.ok_or_else(|| format!("block of {length} bytes where {} are left", input.len()))
}

/// Compresses `records` and appends them to `output` with xerial framing.
pub(super) fn compress(records: &[u8], output: &mut Vec<u8>) {
    output.extend_from_slice(MAGIC);
    output.extend_from_slice(VERSIONS);
    let mut encoder = snap::raw::Encoder::new();
    for chunk in records.chunks(BLOCK_BYTES) {
        let block = encoder.compress_vec(chunk).expect("32 KiB is within snappy's limit");
        let length = u32::try_from(block.len()).expect("32 KiB grow by a sixth at most");
        output.extend_from_slice(&length.to_be_bytes());
        output.extend_from_slice(&block);
    }
}
