//! One record: owned ([`Record`]) or borrowed from its batch ([`RecordRef`]).
//!
//! ```text
//!   length | attributes i8 | timestamp delta | offset delta | key | value | n | n × (name, value)
//! ```
//!
//! All integers are varints. A key or value is encoded as its length (-1 for null) followed by its
//! bytes.

use super::varint;
use bytes::Bytes;
use std::borrow::Cow;

/// An owned record, to be added to a batch or decoded from one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The record's key, if it has one.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers in order, including duplicates. Kafka requires header names to be UTF-8.
    pub headers: Vec<RecordHeader>,
}

impl Record {
    /// Keeps queues from delivering the record before a time, in milliseconds since the Unix epoch.
    /// Consumers that read the topic directly get the record at once.
    #[must_use]
    pub fn deliver_at(mut self, time_ms: i64) -> Self {
        self.headers.retain(|header| header.name != DELIVER_AT_HEADER);
        let value = Some(time_ms.to_string().into());
        self.headers.push(RecordHeader { name: DELIVER_AT_HEADER.to_owned(), value });
        self
    }
}

/// The record header that keeps queues from delivering the record before a time. Its value is text:
/// milliseconds since the Unix epoch, or an RFC 3339 time.
pub const DELIVER_AT_HEADER: &str = "ottla-deliver-at";

/// A record's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordHeader {
    /// The name of the header.
    pub name: String,
    /// The value of the header.
    pub value: Option<Bytes>,
}

/// A record borrowed from its batch. Decoding it does not allocate.
#[derive(Debug, Clone, Copy)]
pub struct RecordRef<'a> {
    /// Base offset of the batch plus this record's delta.
    pub offset: i64,
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The record's key, if it has one.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The encoded key, value and headers: the part of the record that does not depend on its
    /// position in a batch.
    pub(super) fields: &'a [u8],
    /// The encoded headers. They are already validated, so parsing them again cannot fail.
    headers: &'a [u8],
    header_count: i32,
    /// The buffer that all of these slices point into.
    pub(super) block: &'a Bytes,
}

impl<'a> RecordRef<'a> {
    /// Parses the bytes after a record's length prefix, and fails if any of `body` is left over.
    /// The offset and timestamp of the result are still deltas.
    pub(super) fn read(mut body: &'a [u8], block: &'a Bytes) -> Result<Self, String> {
        let body = &mut body;
        // The attributes byte is unused, and Kafka ignores it too.
        body.split_off_first().ok_or("is empty")?;
        let timestamp = varint::read_long(body).ok_or("timestamp delta is not a valid varint")?;
        let offset = varint::read_int(body).ok_or("offset delta is not a valid varint")?;
        Self::read_fields(offset.into(), timestamp, body, block)
    }

    /// Parses the key, value and headers, and fails if any of `fields` is left over.
    #[inline]
    pub(super) fn read_fields(
        offset: i64,
        timestamp: i64,
        fields: &'a [u8],
        block: &'a Bytes,
    ) -> Result<Self, String> {
        let mut rest = fields;
        let body = &mut rest;
        let key = read_optional(body, "key")?;
        let value = read_optional(body, "value")?;
        let header_count = varint::read_int(body).ok_or("header count is not a valid varint")?;
        if header_count < 0 {
            return Err(format!("header count {header_count}"));
        }
        let headers = *body;
        for _ in 0..header_count {
            read_header(body)?;
        }
        if !body.is_empty() {
            return Err(format!("{} bytes after its end", body.len()));
        }
        Ok(Self { offset, timestamp, key, value, fields, headers, header_count, block })
    }

    /// Returns the record with its deltas replaced by an absolute offset and timestamp.
    pub(super) fn with_absolute(self, offset: i64, timestamp: i64) -> Self {
        Self { offset, timestamp, ..self }
    }

    /// Returns the encoded key, value and headers, which compaction copies unchanged.
    #[doc(hidden)]
    pub fn encoded_fields(&self) -> &'a [u8] {
        self.fields
    }

    /// Returns the key without copying it. The result shares the batch's memory.
    pub fn key_bytes(&self) -> Option<Bytes> {
        self.key.map(|key| self.block.slice_ref(key))
    }

    /// Returns the value without copying it. The result shares the batch's memory.
    pub fn value_bytes(&self) -> Option<Bytes> {
        self.value.map(|value| self.block.slice_ref(value))
    }

    /// Returns an iterator over the headers in order, including duplicates.
    pub fn headers(&self) -> HeaderRefs<'a> {
        HeaderRefs { rest: self.headers, remaining: self.header_count }
    }

    /// Converts to an owned record. The key, value and header values share the batch's memory.
    pub fn to_record(&self) -> Record {
        Record {
            timestamp: self.timestamp,
            key: self.key_bytes(),
            value: self.value_bytes(),
            headers: self
                .headers()
                .map(|(name, value)| RecordHeader {
                    name: name.into_owned(),
                    value: value.map(|value| self.block.slice_ref(value)),
                })
                .collect(),
        }
    }
}

/// An iterator over the header names and values of a [`RecordRef`]. As in Kafka's consumer, invalid
/// UTF-8 in a name is replaced, because rejecting it would make the whole batch unreadable.
#[derive(Debug, Clone)]
pub struct HeaderRefs<'a> {
    rest: &'a [u8],
    remaining: i32,
}

impl<'a> Iterator for HeaderRefs<'a> {
    type Item = (Cow<'a, str>, Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining == 0 {
            return None;
        }
        self.remaining -= 1;
        let (name, value) = read_header(&mut self.rest).expect("validated with the record");
        Some((String::from_utf8_lossy(name), value))
    }
}

fn read_header<'a>(input: &mut &'a [u8]) -> Result<(&'a [u8], Option<&'a [u8]>), String> {
    let name = read_optional(input, "header name")?.ok_or("header name is null")?;
    let value = read_optional(input, "header value")?;
    Ok((name, value))
}

#[inline]
pub(super) fn read_optional<'a>(
    input: &mut &'a [u8],
    field: &str,
) -> Result<Option<&'a [u8]>, String> {
    let length =
        varint::read_int(input).ok_or_else(|| format!("{field} length is not a valid varint"))?;
    if length == -1 {
        return Ok(None);
    }
    let bytes = usize::try_from(length).ok().and_then(|length| input.split_off(..length));
    bytes
        .map(Some)
        .ok_or_else(|| format!("{field} of {length} bytes where {} are left", input.len()))
}
