//! What the fuzzer (`tests/fuzz`) reaches of this interface: bodies with records, and the heads of requests.

use super::lines::{Lines, Told};
use super::record::{Form, Incoming, Reader};
use crate::http::Limits;
use std::sync::Arc;

pub use super::rest3::fuzzing::entries;

/// The forms of a body with records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Body {
    /// A document of this interface.
    Native,
    /// A record a line.
    Lines,
    /// A document of REST Proxy v2 with keys and values as JSON.
    V2Json,
    /// The same with base64.
    V2Binary,
    /// The same with text.
    V2Text,
}

/// A record as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRecord {
    /// The partition that it names.
    pub partition: Option<u32>,
    /// The time that it names, ms.
    pub timestamp: Option<i64>,
    /// The key of the record.
    pub key: Option<Vec<u8>>,
    /// The value of the record.
    pub value: Option<Vec<u8>>,
    /// Names and values of its headers.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// Reads the records of a body; an error says why that cannot be.
pub fn records(body: Body, text: &str) -> Result<Vec<ReadRecord>, String> {
    let owned = |bytes: &[u8]| bytes.to_vec();
    let mut records = Vec::new();
    let take = |record: Incoming<'_>| {
        let Incoming { partition, timestamp, key, value, headers } = record;
        let headers = headers.iter().map(|(name, value)| (name.to_owned(), value.map(owned)));
        let (key, value, headers) = (key.map(owned), value.map(owned), headers.collect());
        records.push(ReadRecord { partition, timestamp, key, value, headers });
        Ok(())
    };
    let form = match body {
        Body::Native | Body::Lines => Form::Native,
        Body::V2Json => Form::V2Json,
        Body::V2Binary => Form::V2Binary,
        Body::V2Text => Form::V2Text,
    };
    let reader = Reader::new(form, Limits::default().json_depth_max, take);
    let read = match body {
        Body::Lines => reader.lines(text.as_bytes()),
        Body::Native | Body::V2Json | Body::V2Binary | Body::V2Text => {
            reader.document(text.as_bytes())
        }
    };
    let count = read.map_err(|error| error.message)?;
    assert_eq!(count, records.len(), "the reader counts what it gives");
    Ok(records)
}

/// Looks at the bytes of a connection that arrive in pieces of so many: the first head with a lone line feed, if there is
/// one among the first hundred, and whether a request has begun that is not whole.
pub fn heads(bytes: &[u8], step: usize) -> (Option<u64>, bool) {
    let told = Arc::new(Told::default());
    let mut lines = Lines::new(Arc::clone(&told));
    bytes.chunks(step).for_each(|piece| lines.see(piece));
    ((1..100).find(|number| told.is_bad(*number)), told.is_open())
}
