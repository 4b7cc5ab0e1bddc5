//! The JSON line format of a record, which `ottla consume --format json` prints and
//! `ottla produce --input json` reads. The HTTP API uses the same format.
//!
//! | field | output | input |
//! |---|---|---|
//! | `key`, `value` | a string, or `null` if absent | also any other JSON value, which is stored as its JSON text |
//! | `key_encoding`, `value_encoding` | `"base64"` if the bytes are not UTF-8 | `"base64"` or `"utf8"` |
//! | `headers` | `[{"name", "value"}]`, with `"encoding": "base64"` if the value is not UTF-8 | as in the output |
//! | `timestamp` | ms since 1970 | ms since 1970 or RFC 3339; defaults to the current time |
//! | `partition` | the record's partition | used for records without a key; see `ottla produce --help` |
//! | `topic`, `offset` | the record's topic and offset | ignored |
//! | `version` | the key's version, only from `ottla key get` | ignored |
//!
//! The input may also have the fields that `decode` and queues add, or be the output of `kcat -J`.

pub mod kcat;
pub mod origin;
pub mod rpk;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::consumer::Record;
use client::{KeyRecord, Version};
use protocol::batch::RecordRef;
use protocol::{PartitionId, TopicName, canonical, timestamp};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::value::RawValue;
use server_core::{decoded_form, strict_json};
use std::borrow::Cow;

/// A record that can be printed, whether it is owned or borrowed from a batch.
pub trait PrintableRecord {
    /// Returns the topic of the record.
    fn topic(&self) -> &TopicName;
    /// Returns the partition of the record.
    fn partition(&self) -> PartitionId;
    /// Returns the offset of the record.
    fn offset(&self) -> i64;
    /// Returns the timestamp in milliseconds since the Unix epoch.
    fn timestamp(&self) -> i64;
    /// Returns the key of the record.
    fn key(&self) -> Option<&[u8]>;
    /// Returns the value of the record.
    fn value(&self) -> Option<&[u8]>;
    /// Returns the headers of the record, in order.
    fn headers(&self) -> impl Iterator<Item = (Cow<'_, str>, Option<&[u8]>)>;
    /// Returns the version of the record's key, if the record was read as its newest.
    fn version(&self) -> Option<&Version> {
        None
    }
}

/// A record borrowed from a batch, with its topic and partition.
pub struct BorrowedRecord<'a> {
    /// The topic of the record.
    pub topic: &'a TopicName,
    /// The partition of the record.
    pub partition: PartitionId,
    /// The record, borrowed from its batch.
    pub record: &'a RecordRef<'a>,
}

impl PrintableRecord for BorrowedRecord<'_> {
    fn topic(&self) -> &TopicName {
        self.topic
    }

    fn partition(&self) -> PartitionId {
        self.partition
    }

    fn offset(&self) -> i64 {
        self.record.offset
    }

    fn timestamp(&self) -> i64 {
        self.record.timestamp
    }

    fn key(&self) -> Option<&[u8]> {
        self.record.key
    }

    fn value(&self) -> Option<&[u8]> {
        self.record.value
    }

    fn headers(&self) -> impl Iterator<Item = (Cow<'_, str>, Option<&[u8]>)> {
        self.record.headers()
    }
}

impl PrintableRecord for Record {
    fn topic(&self) -> &TopicName {
        &self.at.topic
    }

    fn partition(&self) -> PartitionId {
        self.at.partition
    }

    fn offset(&self) -> i64 {
        i64::try_from(self.offset).unwrap_or(i64::MAX)
    }

    fn timestamp(&self) -> i64 {
        self.timestamp
    }

    fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    fn value(&self) -> Option<&[u8]> {
        self.value.as_deref()
    }

    fn headers(&self) -> impl Iterator<Item = (Cow<'_, str>, Option<&[u8]>)> {
        self.headers.iter().map(|header| (Cow::from(&header.name), header.value.as_deref()))
    }
}

impl PrintableRecord for KeyRecord {
    fn topic(&self) -> &TopicName {
        self.record.topic()
    }

    fn partition(&self) -> PartitionId {
        self.record.partition()
    }

    fn offset(&self) -> i64 {
        self.record.offset()
    }

    fn timestamp(&self) -> i64 {
        self.record.timestamp
    }

    fn key(&self) -> Option<&[u8]> {
        self.record.key()
    }

    fn value(&self) -> Option<&[u8]> {
        self.record.value()
    }

    fn headers(&self) -> impl Iterator<Item = (Cow<'_, str>, Option<&[u8]>)> {
        self.record.headers()
    }

    fn version(&self) -> Option<&Version> {
        Some(&self.version)
    }
}

/// A wrapper that serializes a record as a JSON object.
pub struct RecordAsJson<'a, R>(pub &'a R);

impl<R: PrintableRecord> Serialize for RecordAsJson<'_, R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record = self.0;
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("topic", record.topic())?;
        object.serialize_entry("partition", &record.partition())?;
        object.serialize_entry("offset", &record.offset())?;
        object.serialize_entry("timestamp", &record.timestamp())?;
        serialize_field(&mut object, ["key", "key_encoding"], record.key())?;
        serialize_field(&mut object, ["value", "value_encoding"], record.value())?;
        let headers = record.headers();
        let headers: Vec<_> = headers.map(|(name, value)| Header { name, value }).collect();
        object.serialize_entry("headers", &headers)?;
        if let Some(version) = record.version() {
            object.serialize_entry("version", version)?;
        }
        object.end()
    }
}

struct Header<'a> {
    name: Cow<'a, str>,
    value: Option<&'a [u8]>,
}

impl Serialize for Header<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut header = serializer.serialize_map(None)?;
        header.serialize_entry("name", &self.name)?;
        serialize_field(&mut header, ["value", "encoding"], self.value)?;
        header.end()
    }
}

/// Serializes `bytes` as text or, if they are not UTF-8, as base64 with an additional encoding
/// field.
fn serialize_field<M: SerializeMap>(
    map: &mut M,
    [name, encoding]: [&'static str; 2],
    bytes: Option<&[u8]>,
) -> Result<(), M::Error> {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => map.serialize_entry(name, &()),
        Some((_, Ok(value))) => map.serialize_entry(name, value),
        Some((bytes, Err(_not_text))) => {
            map.serialize_entry(name, &STANDARD.encode(bytes))?;
            map.serialize_entry(encoding, "base64")
        }
    }
}

/// The name and the value of a header.
pub(crate) type NameAndValue<'a> = (Cow<'a, str>, Option<Cow<'a, [u8]>>);

/// A record that was read from JSON.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ParsedRecord<'a> {
    /// The source partition, if the line specifies one.
    pub partition: Option<u32>,
    /// The timestamp in milliseconds since the Unix epoch, if the line specifies one.
    pub timestamp: Option<i64>,
    /// The key of the record.
    pub key: Option<Cow<'a, [u8]>>,
    /// Whether the key was given as a JSON value other than a string.
    pub has_json_key: bool,
    /// The value of the record.
    pub value: Option<Cow<'a, [u8]>>,
    /// The headers of the record, in order.
    pub headers: Vec<NameAndValue<'a>>,
    /// The JSON of the line's `key_schema`.
    pub key_schema: Option<&'a str>,
    /// The JSON of the line's `value_schema`.
    pub value_schema: Option<&'a str>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    #[default]
    Utf8,
    Base64,
    /// The source text of the JSON, even if it is a string.
    Json,
}

impl Encoding {
    const fn name(self) -> &'static str {
        match self {
            Self::Utf8 => "text",
            Self::Base64 => "base64",
            Self::Json => "JSON",
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonInputLine<'a> {
    #[serde(default, rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(default, rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(default, rename = "version")]
    _version: Option<IgnoredAny>,
    #[serde(default, rename = "receipt")]
    _receipt: Option<IgnoredAny>,
    #[serde(default, rename = "delivery_count")]
    _delivery_count: Option<IgnoredAny>,
    #[serde(default, rename = "locked_until")]
    _locked_until: Option<IgnoredAny>,
    #[serde(default)]
    partition: Option<u32>,
    #[serde(borrow, default)]
    timestamp: Option<&'a RawValue>,
    #[serde(borrow, default)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "decoded_form::present")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    value_source: Option<String>,
    #[serde(borrow, default)]
    key_schema: Option<&'a RawValue>,
    #[serde(borrow, default)]
    value_schema: Option<&'a RawValue>,
    #[serde(default)]
    key_encoding: Encoding,
    #[serde(default)]
    value_encoding: Encoding,
    #[serde(borrow, default)]
    headers: Option<Vec<NamedValue<'a>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NamedValue<'a> {
    #[serde(borrow)]
    name: Cow<'a, str>,
    #[serde(borrow, default)]
    value: Option<&'a RawValue>,
    #[serde(default)]
    encoding: Encoding,
}

/// Returns whether a line looks like the output of [`RecordAsJson`].
fn is_json_record(line: &[u8]) -> bool {
    line.starts_with(br#"{"topic":""#) && parse(line).is_ok()
}

/// Parses a JSON line into a record. The error completes a sentence that starts with the line
/// number.
pub fn parse(line: &[u8]) -> Result<ParsedRecord<'_>, String> {
    let line: JsonInputLine<'_> = match strict_json::from_slice(line) {
        Ok(line) => line,
        Err(_) if kcat::is_envelope(line) => return kcat::parse(line),
        Err(error) => return Err(format!("is not a JSON record: {error}")),
    };
    let key = decode_field("key", line.key, line.key_encoding)?;
    let value = match (line.value_encoding, line.value, line.value_source) {
        (Encoding::Json, Some(value), Some(source))
            if decoded_form::is_source_of(&source, value) =>
        {
            Some(Cow::Owned(source.into_bytes()))
        }
        (encoding, value, _) => decode_field("value", value, encoding)?,
    };
    decoded_form::check_unambiguous("key", key.as_deref(), line.key_schema)
        .and(decoded_form::check_unambiguous("value", value.as_deref(), line.value_schema))
        .map_err(|remedy| format!("is ambiguous: {remedy}"))?;
    let headers = line.headers.unwrap_or_default().into_iter().map(|header| {
        let value =
            decode_field(&format!("header {:?}", header.name), header.value, header.encoding)?;
        Ok((header.name, value))
    });
    Ok(ParsedRecord {
        partition: line.partition,
        timestamp: line.timestamp.map(|json| parse_timestamp(json.get())).transpose()?,
        key,
        has_json_key: line.key.is_some_and(|key| !key.get().starts_with('"')),
        value,
        headers: headers.collect::<Result<_, String>>()?,
        key_schema: line.key_schema.map(RawValue::get),
        value_schema: line.value_schema.map(RawValue::get),
    })
}

fn parse_timestamp(json: &str) -> Result<i64, String> {
    timestamp::parse_exact(json.trim_matches('"'))
        .map_err(|reason| format!("has an invalid timestamp {json}: {reason}"))
}

/// Returns the bytes of a field. A string yields its text, and any other JSON value yields its
/// canonical JSON text. The text is then decoded according to `encoding`.
fn decode_field<'a>(
    field: &str,
    json: Option<&'a RawValue>,
    encoding: Encoding,
) -> Result<Option<Cow<'a, [u8]>>, String> {
    let is_json = matches!(encoding, Encoding::Json);
    let Some(json) = json.map(RawValue::get).filter(|json| is_json || *json != "null") else {
        return Ok(None);
    };
    let invalid =
        |reason: String| format!("has a {field} that is not valid {}: {reason}", encoding.name());
    let string = json.strip_prefix('"').and_then(|json| json.strip_suffix('"'));
    let text: Cow<'a, str> = match string.filter(|_| !is_json) {
        Some(plain) if !plain.contains('\\') => Cow::Borrowed(plain),
        Some(_) => serde_json::from_str(json).map_err(|error| invalid(error.to_string()))?,
        None => canonical::canonicalize(json).map_err(|error| invalid(error.to_string()))?,
    };
    match encoding {
        Encoding::Base64 => {
            let decoded = STANDARD.decode(text.as_bytes());
            decoded.map(|bytes| Some(Cow::Owned(bytes))).map_err(|error| invalid(error.to_string()))
        }
        Encoding::Utf8 | Encoding::Json => Ok(Some(match text {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::TopicPartition;
    use protocol::batch::RecordHeader;
    use serde_json::json;
    use std::sync::Arc;

    type Bytes = Option<Vec<u8>>;

    fn record(key: Bytes, value: Bytes, headers: Vec<(String, Bytes)>) -> Record {
        let topic = TopicName::new("t").unwrap();
        let header =
            |(name, value): (String, Bytes)| RecordHeader { name, value: value.map(Into::into) };
        Record {
            at: Arc::new(TopicPartition::new(topic, PartitionId(4))),
            offset: 7,
            timestamp: 17,
            key: key.map(Into::into),
            value: value.map(Into::into),
            headers: headers.into_iter().map(header).collect(),
        }
    }

    #[test]
    fn bytes_that_are_not_text_are_base64() {
        let headers = vec![("a".to_owned(), Some(vec![0xff])), ("b".to_owned(), None)];
        let record = record(Some(b"k".to_vec()), Some(vec![0xff]), headers);
        let expected = json!({
            "topic": "t", "partition": 4, "offset": 7, "timestamp": 17, "key": "k", "value": "/w==",
            "value_encoding": "base64",
            "headers": [{"name": "a", "value": "/w==", "encoding": "base64"}, {"name": "b", "value": null}],
        });
        assert_eq!(serde_json::to_value(RecordAsJson(&record)).unwrap(), expected);
    }

    #[test]
    fn handwritten_json_records_are_parsed() {
        type Row<'a> = (&'a str, Option<&'a [u8]>, Option<&'a [u8]>);
        let rows: &[Row<'_>] = &[
            ("{}", None, None),
            (r#"{"key":null,"value":null}"#, None, None),
            (r#"{"value":""}"#, None, Some(b"")),
            (r#"{"key":1e2,"value":{"a": 1}}"#, Some(b"1e2"), Some(br#"{"a":1}"#)),
            (r#"{"key":{"\u0061" : 1}}"#, Some(br#"{"a":1}"#), None),
            (r#"{"value":"\u00e9\n"}"#, None, Some("é\n".as_bytes())),
            (r#"{"key":"AP8=","key_encoding":"base64"}"#, Some(&[0, 0xff]), None),
        ];
        for (line, key, value) in rows {
            let parsed = parse(line.as_bytes()).unwrap();
            assert_eq!((parsed.key.as_deref(), parsed.value.as_deref()), (*key, *value), "{line}");
        }
        let parsed = parse(br#"{"timestamp":"1970-01-01T00:00:01Z","partition":3}"#).unwrap();
        assert_eq!((parsed.timestamp, parsed.partition), (Some(1000), Some(3)));
    }

    #[test]
    fn record_parse_errors_name_the_problem() {
        for (line, expected) in [
            ("", "EOF"),
            ("hello", "is not a JSON record"),
            (r#"[null,"v"]"#, "sequence"),
            (r#"{"vlaue":1}"#, "`vlaue`"),
            (r#"{"value":"?","value_encoding":"base64"}"#, "a value that is not valid base64"),
            (r#"{"value":"\ud800"}"#, "a value that is not valid text"),
            (r#"{"timestamp":"noon"}"#, "\"noon\""),
            (r#"{"headers":[["a","b"]]}"#, "sequence"),
            (r#"{"headers":[{"name":"h","value":"?","encoding":"base64"}]}"#, "header \"h\""),
        ] {
            let error = parse(line.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    proptest! {
        #[test]
        fn printed_records_parse_back_unchanged(
            key: Bytes,
            value: Bytes,
            headers in prop::collection::vec((".{0,8}", any::<Bytes>()), 0..3),
        ) {
            let record = record(key, value, headers);
            let line = serde_json::to_vec(&RecordAsJson(&record)).unwrap();
            let parsed = parse(&line).unwrap();
            prop_assert_eq!((parsed.partition, parsed.timestamp), (Some(4), Some(17)));
            prop_assert_eq!(parsed.key.as_deref(), record.key.as_deref());
            prop_assert_eq!(parsed.value.as_deref(), record.value.as_deref());
            let headers = parsed.headers.iter().map(|(name, value)| (name.as_ref(), value.as_deref()));
            let expected = record.headers.iter().map(|header| (header.name.as_ref(), header.value.as_deref()));
            prop_assert!(headers.eq(expected));
        }

        #[test]
        fn parsing_arbitrary_lines_never_panics(line in prop::collection::vec(any::<u8>(), 0..200)) {
            drop(parse(&line));
        }
    }
}
