//! Bounds-checked reading of the variable-length integers and byte strings that Avro and Protobuf
//! share.

use crate::error::Error;

/// The unread part of a payload.
#[derive(Debug)]
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl<'a> Input<'a> {
    /// Reads an unsigned base-128 integer.
    pub(crate) fn varint(&mut self) -> Result<u64, Error> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Error::new("an integer is longer than 10 bytes"))
    }

    /// Reads a signed integer in zigzag encoding.
    pub(crate) fn zigzag(&mut self) -> Result<i64, Error> {
        let value = self.varint()?;
        Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
    }

    /// Reads `length` bytes. Fails if the length is negative or exceeds the input.
    pub(crate) fn bytes(&mut self, length: impl TryInto<usize>) -> Result<&'a [u8], Error> {
        let bytes = length.try_into().ok().and_then(|length| self.0.split_off(..length));
        bytes.ok_or_else(|| Error::new("the data ends in the middle of a value"))
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.bytes(N)?.try_into().map_err(Error::new)
    }
}
