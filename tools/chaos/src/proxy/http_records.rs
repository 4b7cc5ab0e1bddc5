//! Decodes the records in the body of an HTTP write, to the bytes that the node stores.

use super::batches::{self, MESSAGE_BYTES_MAX};
use crate::history::{Content, Name, SentRecord, hash};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use hyper::HeaderMap;
use protocol::canonical::{canonicalize, sort_fields};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::io::Read;

/// The media type of record batches.
pub(super) const BATCHES: &str = "application/vnd.kafka.recordbatch.v2";
/// The media type of a single raw value.
pub(super) const RAW_VALUE: &str = "application/octet-stream";
/// The media type of one JSON record per line.
pub(super) const NDJSON: &str = "application/x-ndjson";

/// How the node converts a JSON key or value to bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Encoding {
    /// A string is stored as its text, and other JSON in canonical form.
    Utf8,
    Base64,
    /// Any JSON is stored in canonical form.
    Json,
    /// The node encodes the JSON with a schema, so the stored bytes are unknown here.
    Schema,
}

#[derive(Deserialize)]
struct Document<'a> {
    #[serde(borrow, default)]
    records: Vec<JsonRecord<'a>>,
}

#[derive(Deserialize)]
struct JsonRecord<'a> {
    #[serde(borrow)]
    topic: Option<&'a RawValue>,
    key: Option<&'a RawValue>,
    value: Option<&'a RawValue>,
    key_encoding: Option<Encoding>,
    value_encoding: Option<Encoding>,
    key_schema: Option<&'a RawValue>,
    value_schema: Option<&'a RawValue>,
    value_source: Option<&'a RawValue>,
}

/// The destination of a write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Target {
    /// The topic, unless each record names its own.
    pub(super) topic: Option<Name>,
    pub(super) partition: Option<u32>,
    /// The key of all records, if the URL names it.
    pub(super) key: Option<Vec<u8>>,
}

/// Returns the value of a header, or an empty text.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the `Content-Type` without its parameters.
pub(super) fn media_type(headers: &HeaderMap) -> String {
    header(headers, "content-type").split(';').next().unwrap_or_default().trim().to_lowercase()
}

/// Undoes the `Content-Encoding` of a body.
pub(super) fn decompress(headers: &HeaderMap, body: &Bytes) -> Option<Bytes> {
    let reader: Box<dyn Read> = match header(headers, "content-encoding").to_lowercase().as_str() {
        "" | "identity" => return Some(body.clone()),
        "gzip" | "x-gzip" => Box::new(flate2::read::MultiGzDecoder::new(body.as_ref())),
        "deflate" => Box::new(flate2::read::ZlibDecoder::new(body.as_ref())),
        "zstd" => Box::new(zstd::Decoder::new(body.as_ref()).ok()?),
        _ => return None,
    };
    let mut bytes = Vec::new();
    reader.take(MESSAGE_BYTES_MAX.try_into().ok()?).read_to_end(&mut bytes).ok()?;
    Some(bytes.into())
}

/// Returns the records of a body, or `None` if it cannot be decoded. `plain_json` is the encoding
/// that the route assumes for `application/json`.
pub(super) fn decode(
    target: &Target,
    headers: &HeaderMap,
    body: &Bytes,
    plain_json: Encoding,
) -> Option<Vec<SentRecord>> {
    let media_type = media_type(headers);
    let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let records = match media_type.as_str() {
        BATCHES => {
            let partition = target.partition.unwrap_or_default();
            return batches::sent_records(target.topic.as_ref()?, partition, body.clone());
        }
        RAW_VALUE => {
            let mut key = headers.get("record-key").map(|key| key.as_bytes().to_vec());
            if header(headers, "record-key-encoding").eq_ignore_ascii_case("base64") {
                key = Some(BASE64.decode(key?).ok()?);
            }
            let key = target.key.as_deref().or(key.as_deref());
            return Some(vec![SentRecord::new(target.topic.as_ref()?, key, Some(body))]);
        }
        NDJSON | "application/ndjson" => {
            let lines = serde_json::Deserializer::from_slice(text).into_iter();
            lines.collect::<Result<_, _>>().ok()?
        }
        _ => serde_json::from_slice::<Document<'_>>(text).ok()?.records,
    };
    let format = media_type.strip_prefix("application/vnd.kafka.");
    let encoding = match format.and_then(|format| format.split('.').next()) {
        None => plain_json,
        Some("json") => Encoding::Json,
        Some("text") => Encoding::Utf8,
        Some("binary") => Encoding::Base64,
        Some(_) => Encoding::Schema,
    };
    records.iter().map(|record| record.decode(target, encoding)).collect()
}

impl JsonRecord<'_> {
    fn decode(&self, target: &Target, encoding: Encoding) -> Option<SentRecord> {
        let topic =
            target.topic.clone().or_else(|| serde_json::from_str(self.topic?.get()).ok())?;
        if let Some(record) = self.as_stored(&topic, target, encoding) {
            return Some(record);
        }
        let key = self.key.or(self.key_schema).map(|json| json.get().as_bytes());
        let key = target.key.as_deref().or(key);
        let value = self.value.or(self.value_schema).map(|json| json.get().as_bytes());
        let content = Content::Unencoded(hash((key, value)));
        Some(SentRecord { content, ..SentRecord::new(&topic, key, value) })
    }

    /// Returns the record with its stored bytes, unless only the node can compute them.
    fn as_stored(&self, topic: &Name, target: &Target, encoding: Encoding) -> Option<SentRecord> {
        let may_be_json_null = self.value.is_none() && self.value_encoding == Some(Encoding::Json);
        if may_be_json_null || self.key_schema.or(self.value_schema).or(self.value_source).is_some()
        {
            return None;
        }
        let key = match self.key {
            Some(key) => {
                let bytes = to_bytes(key, self.key_encoding.unwrap_or(encoding))?;
                // Sort the fields of a JSON key as the node does. It sorts native-format keys in
                // new topics, and every topic of a test cluster is new.
                let is_sorted = encoding == Encoding::Utf8 && !key.get().starts_with('"');
                Some(is_sorted.then(|| sort_fields(&bytes)).flatten().unwrap_or(bytes))
            }
            None => None,
        };
        let key = target.key.as_deref().or(key.as_deref());
        let value = match self.value {
            Some(value) => Some(to_bytes(value, self.value_encoding.unwrap_or(encoding))?),
            None => None,
        };
        Some(SentRecord::new(topic, key, value.as_deref()))
    }
}

fn to_bytes(json: &RawValue, encoding: Encoding) -> Option<Vec<u8>> {
    let string = serde_json::from_str::<String>(json.get()).ok();
    match (encoding, string) {
        (Encoding::Utf8, Some(text)) => Some(text.into_bytes()),
        (Encoding::Utf8 | Encoding::Json, _) => {
            Some(canonicalize(json.get()).ok()?.as_bytes().to_vec())
        }
        (Encoding::Base64, text) => BASE64.decode(text?).ok(),
        (Encoding::Schema, _) => None,
    }
}
