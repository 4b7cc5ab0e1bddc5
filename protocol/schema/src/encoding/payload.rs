//! Writing of the variable-length integers and byte strings that Avro and Protobuf share.

use super::Rejection;
use crate::limits::RECORD_BYTES_MAX;

/// An encoded value under construction.
#[derive(Debug, Default)]
pub(crate) struct Payload(pub(crate) Vec<u8>);

impl Payload {
    /// Writes an unsigned base-128 integer.
    pub(crate) fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
    }

    /// Writes a signed integer in zigzag encoding.
    pub(crate) fn zigzag(&mut self, value: i64) {
        self.varint(((value << 1) ^ (value >> 63)).cast_unsigned());
    }

    /// Writes a count or an index in zigzag encoding.
    pub(crate) fn count(&mut self, count: usize) {
        self.zigzag(i64::try_from(count).expect("no collection has 2^63 items"));
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Writes bytes after their unsigned length.
    pub(crate) fn delimited(&mut self, bytes: &[u8]) {
        self.varint(u64::try_from(bytes.len()).expect("a length fits in 64 bits"));
        self.bytes(bytes);
    }

    /// Fails if `more` bytes would make the record too large.
    pub(crate) fn check_room(&self, more: usize) -> Result<(), Rejection> {
        if self.0.len().saturating_add(more) > RECORD_BYTES_MAX {
            return Err(Rejection::limit(format_args!(
                "the encoded record exceeds the limit of {RECORD_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }
}
