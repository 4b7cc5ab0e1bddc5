//! A record that outlives the iteration over its batch.

use super::record::{RecordRef, read_optional};
use bytes::Bytes;

/// An owned record in its encoded form. Unlike [`super::Record`], it needs no additional memory for
/// each header.
#[derive(Debug, Clone)]
pub struct EncodedRecord {
    offset: i64,
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The validated key, value and headers.
    pub(super) fields: Bytes,
}

impl EncodedRecord {
    /// Shares the memory of the record's decompressed batch, and keeps all of it allocated.
    pub fn shared(record: &RecordRef<'_>) -> Self {
        let fields = record.block.slice_ref(record.fields);
        Self { offset: record.offset, timestamp: record.timestamp, fields }
    }

    /// Copies the record out of its batch.
    pub fn copied(record: &RecordRef<'_>) -> Self {
        let fields = Bytes::copy_from_slice(record.fields);
        Self { offset: record.offset, timestamp: record.timestamp, fields }
    }

    /// Returns the encoded size of the key, value and headers.
    pub fn len_bytes(&self) -> usize {
        self.fields.len()
    }

    /// Returns the key without parsing the other fields.
    pub fn key(&self) -> Option<&[u8]> {
        read_optional(&mut &*self.fields, "key").expect("the record was validated")
    }

    /// Parses all fields.
    pub fn decode(&self) -> RecordRef<'_> {
        RecordRef::read_fields(self.offset, self.timestamp, &self.fields, &self.fields)
            .expect("the record was validated")
    }
}
