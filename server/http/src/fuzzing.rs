//! Entry points for the fuzzer (`fuzz`): parsing of produce bodies and scanning of request headers.

use super::codec::record::{IncomingRecord, JsonRecordFormat, RecordParser};
use super::connection::line_endings::{HeaderScanFindings, RequestHeaderScanner};
use super::tickets::{Target, Ticket};
use crate::Limits;
use server_core::error::{Error, ErrorKind};
use std::sync::Arc;

pub use super::rest3::fuzzing::entries;

/// The format of a produce request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Body {
    /// A JSON document of the native API.
    Native,
    /// Newline-delimited JSON, one record per line.
    Lines,
    /// A REST Proxy v2 document with JSON keys and values.
    V2Json,
    /// A REST Proxy v2 document with base64 keys and values.
    V2Binary,
    /// A REST Proxy v2 document with text keys and values.
    V2Text,
}

/// A record parsed from a request body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRecord {
    /// The partition that the record specifies, if any.
    pub partition: Option<u32>,
    /// The timestamp that the record specifies, in milliseconds.
    pub timestamp: Option<i64>,
    /// The key of the record.
    pub key: Option<Vec<u8>>,
    /// The value of the record.
    pub value: Option<Vec<u8>>,
    /// Names and values of its headers.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// Parses the records of a body.
pub fn records(body: Body, text: &str) -> Result<Vec<ReadRecord>, Error> {
    let owned = |bytes: &[u8]| bytes.to_vec();
    let mut records = Vec::new();
    let on_record = |record: IncomingRecord<'_>| {
        if record.decoded_key.or(record.decoded_value).is_some() {
            return Err(Error::new(ErrorKind::NotConvertible, "encoding needs a registry"));
        }
        let IncomingRecord { partition, timestamp, key, value, headers, .. } = record;
        let headers = headers.iter().map(|(name, value)| (name.to_owned(), value.map(owned)));
        let key = key.map(owned);
        let value = value.map(owned);
        let headers = headers.collect();
        records.push(ReadRecord { partition, timestamp, key, value, headers });
        Ok(())
    };
    let format = match body {
        Body::Native | Body::Lines => JsonRecordFormat::Native,
        Body::V2Json => JsonRecordFormat::V2Json,
        Body::V2Binary => JsonRecordFormat::V2Binary,
        Body::V2Text => JsonRecordFormat::V2Text,
    };
    let reader = RecordParser::new(format, Limits::default().json_depth_max, on_record);
    let result = match body {
        Body::Lines => reader.parse_lines(text.as_bytes()),
        Body::Native | Body::V2Json | Body::V2Binary | Body::V2Text => {
            reader.parse_document(text.as_bytes())
        }
    };
    let count = result?;
    assert_eq!(count, records.len(), "the reader's count must match the records it emitted");
    Ok(records)
}

/// Parses a text as a stream ticket and as the URL of one. Returns whether it is either.
pub fn ticket(text: &str) -> bool {
    Ticket::decode(text).is_ok() || Target::parse(text).is_ok()
}

/// Scans the bytes of a connection in chunks of `step` bytes. Returns the number (below 100) of the
/// first request whose headers contain a bare line feed, if any, and whether the last request is
/// incomplete.
pub fn heads(bytes: &[u8], step: usize) -> (Option<u64>, bool) {
    let findings = Arc::new(HeaderScanFindings::default());
    let mut scanner = RequestHeaderScanner::new(Arc::clone(&findings));
    bytes.chunks(step).for_each(|chunk| scanner.scan(chunk));
    ((1..100).find(|number| findings.is_malformed(*number)), findings.has_partial_request())
}
