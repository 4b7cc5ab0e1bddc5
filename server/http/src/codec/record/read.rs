//! Parsing of JSON into records. Each record is passed to a callback while the document is still
//! being parsed. A record needs no allocation unless it has escapes, base64 or headers.

use super::headers::Encoding;
use super::{BASE64, Headers, JsonRecordFormat};
use base64::Engine;
use protocol::batch::DELIVER_AT_HEADER;
use protocol::{canonical, timestamp};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use server_broker::{Append, NewRecord};
use server_core::decoded_form;
use server_core::error::{Error, ErrorKind};
use server_core::record_keys::Expected;
use server_core::strict_json::{self, StrictObjects};
use std::fmt;

/// A record parsed from a request.
#[derive(Debug)]
pub(crate) struct IncomingRecord<'a> {
    /// The `topic` field, unparsed because only a transaction uses it.
    pub(crate) topic: Option<&'a RawValue>,
    /// The partition that the record specifies, if any.
    pub(crate) partition: Option<u32>,
    /// The timestamp that the record specifies, in milliseconds.
    pub(crate) timestamp: Option<i64>,
    /// The time before which no queue delivers the record, in milliseconds.
    pub(crate) deliver_at: Option<i64>,
    /// The condition on the record's key, which only a transaction may have.
    pub(crate) expected: Option<Expected>,
    /// The key of the record.
    pub(crate) key: Option<&'a [u8]>,
    /// Whether the key was given as a JSON value, and not as a string.
    pub(crate) has_json_key: bool,
    /// The value of the record.
    pub(crate) value: Option<&'a [u8]>,
    /// The `key_schema` of a record that has no key.
    pub(crate) decoded_key: Option<&'a RawValue>,
    /// The `value_schema` of a record that has no value.
    pub(crate) decoded_value: Option<&'a RawValue>,
    /// The headers of the record.
    pub(crate) headers: &'a Headers<'a>,
}

impl IncomingRecord<'_> {
    /// Returns the key as the topic stores it, if that differs from the request's.
    pub(crate) fn sorted_key(&self, append: &Append<'_>) -> Option<Vec<u8>> {
        let is_sorted = self.has_json_key && canonical::sorts_keys(append.topic_id());
        self.key.filter(|_| is_sorted).and_then(canonical::sort_fields)
    }

    /// Adds the record to a request's append.
    pub(crate) fn push_into(&self, append: &mut Append<'_>) -> Result<(), Error> {
        let Self { partition, timestamp, key, value, headers, .. } = *self;
        if self.expected.is_some() {
            let message = "if_match and if_none_match apply only in POST /v1/transactions; a write \
                           to …/keys/{key} takes them as headers";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        let sorted = self.sorted_key(append);
        let record = NewRecord { partition, timestamp, key: sorted.as_deref().or(key), value };
        let Some(deliver_at) = self.deliver_at else { return append.push(record, &headers.iter()) };
        let deliver_at = deliver_at.to_string();
        let mut headers: Vec<_> =
            headers.iter().filter(|(name, _)| *name != DELIVER_AT_HEADER).collect();
        headers.push((DELIVER_AT_HEADER, Some(deliver_at.as_bytes())));
        append.push(record, &headers.iter().copied())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawJsonRecord<'a> {
    #[serde(borrow, default)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "decoded_form::present")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    partition: Option<u32>,
    #[serde(borrow, default)]
    timestamp: Option<&'a RawValue>,
    #[serde(borrow, default)]
    deliver_at: Option<&'a RawValue>,
    #[serde(borrow, default)]
    headers: Headers<'a>,
    #[serde(default)]
    key_encoding: Option<Encoding>,
    #[serde(default)]
    value_encoding: Option<ValueEncoding>,
    #[serde(default)]
    value_source: Option<String>,
    #[serde(borrow, default)]
    key_schema: Option<&'a RawValue>,
    #[serde(borrow, default)]
    value_schema: Option<&'a RawValue>,
    #[serde(borrow, default)]
    topic: Option<&'a RawValue>,
    // Reject null. A client that passes the missing version of a new key would otherwise make an
    // unconditional write.
    #[serde(default, deserialize_with = "text")]
    if_match: Option<String>,
    #[serde(default, deserialize_with = "text")]
    if_none_match: Option<String>,
    // The other fields are ignored, so that a record from a fetch or a queue can be produced again
    // unchanged.
    #[serde(default, rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(default, rename = "receipt")]
    _receipt: Option<IgnoredAny>,
    #[serde(default, rename = "delivery_count")]
    _delivery_count: Option<IgnoredAny>,
    #[serde(default, rename = "locked_until")]
    _locked_until: Option<IgnoredAny>,
}

/// Reads an optional field that cannot be null.
fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    String::deserialize(deserializer).map(Some)
}

/// The encodings of a key, and the one that `decode=json` adds.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ValueEncoding {
    Utf8,
    Base64,
    Json,
}

/// How a JSON key or value is converted to bytes.
#[derive(Clone, Copy)]
enum JsonConversion {
    /// A string is stored as UTF-8, and other JSON as its source text.
    Text,
    /// A string is stored as UTF-8, and other JSON is rejected.
    TextOnly,
    /// A string is decoded from base64.
    Base64,
    /// Any JSON is stored as its source text, including the quotes of a string.
    Json,
}

/// A parser that reads records in one format and passes each to a callback.
pub(crate) struct RecordParser<F> {
    format: JsonRecordFormat,
    depth_max: usize,
    on_record: F,
    count: usize,
    key: Vec<u8>,
    value: Vec<u8>,
    /// The error that rejected a record. It is kept here because a JSON parser error cannot carry
    /// it.
    rejection: Option<Error>,
}

impl<F: FnMut(IncomingRecord<'_>) -> Result<(), Error>> RecordParser<F> {
    /// Creates a reader of `format` that passes each record to `on_record`.
    pub(crate) const fn new(format: JsonRecordFormat, depth_max: usize, on_record: F) -> Self {
        Self {
            format,
            depth_max,
            on_record,
            count: 0,
            key: Vec::new(),
            value: Vec::new(),
            rejection: None,
        }
    }

    /// Parses a `{"records": […]}` document and returns the number of records.
    pub(crate) fn parse_document(self, body: &[u8]) -> Result<usize, Error> {
        let ignored = ignored_fields(self.format);
        self.parse_document_ignoring(body, ignored)
    }

    /// Parses the `records` of a document whose other fields are among `ignored`, and returns the
    /// number of records.
    pub(crate) fn parse_document_ignoring(
        mut self,
        body: &[u8],
        ignored: &'static [&'static str],
    ) -> Result<usize, Error> {
        let mut json = serde_json::Deserializer::from_slice(body);
        let visitor = RecordsBodyVisitor { reader: &mut self, ignored };
        let result = visitor.deserialize(StrictObjects(&mut json)).and_then(|()| json.end());
        match (self.rejection, result) {
            (Some(rejection), _) => Err(rejection),
            (None, Err(error)) => Err(Error::new(ErrorKind::MalformedJson, error.to_string())),
            (None, Ok(())) => Ok(self.count),
        }
    }

    /// Parses one record per line and returns the number of records. Empty lines are ignored.
    pub(crate) fn parse_lines(mut self, body: &[u8]) -> Result<usize, Error> {
        for (index, line) in body.split(|byte| *byte == b'\n').enumerate() {
            if line.trim_ascii().is_empty() {
                continue;
            }
            let raw: RawJsonRecord<'_> = strict_json::from_slice(line).map_err(|error| {
                // The parser sees each line as a separate document, so replace its line number with
                // the real one.
                let text = error.to_string();
                let reason =
                    text.rsplit_once(" at line ").map_or(text.as_str(), |(reason, _)| reason);
                let line = index + 1;
                let column = error.column();
                let message = format!("line {line} of the body, column {column}: {reason}");
                Error::new(ErrorKind::MalformedJson, message)
            })?;
            self.emit_record(&raw)?;
        }
        Ok(self.count)
    }

    fn emit_record(&mut self, raw: &RawJsonRecord<'_>) -> Result<(), Error> {
        let index = self.count;
        self.count += 1;
        let conversion = |encoding: Option<Encoding>| match (encoding, self.format) {
            (Some(Encoding::Utf8), _) | (None, JsonRecordFormat::Native) => JsonConversion::Text,
            (Some(Encoding::Base64), _) | (None, JsonRecordFormat::V2Binary) => {
                JsonConversion::Base64
            }
            (None, JsonRecordFormat::V2Json) => JsonConversion::Json,
            (None, JsonRecordFormat::V2Text) => JsonConversion::TextOnly,
        };
        let key_conversion = conversion(raw.key_encoding);
        let value_conversion = match raw.value_encoding {
            None => conversion(None),
            Some(ValueEncoding::Utf8) => JsonConversion::Text,
            Some(ValueEncoding::Base64) => JsonConversion::Base64,
            Some(ValueEncoding::Json) => JsonConversion::Json,
        };
        let is_json = raw.value_encoding == Some(ValueEncoding::Json);
        let json_value = raw.value.filter(|value| is_json || value.get() != "null");
        let add_context =
            |error: Error| Error { message: format!("record {index}: {}", error.message), ..error };
        if let (JsonRecordFormat::Native, Some(name)) = (self.format, raw.headers.ambiguous()) {
            let message = format!(
                "header {name:?} is ambiguous: use `name` instead of `key` for a text value, \
                 or add \"encoding\": \"base64\" for a binary one"
            );
            return Err(add_context(Error::new(ErrorKind::NotConvertible, message)));
        }
        let timestamp = parse_time("timestamp", raw.timestamp).map_err(add_context)?;
        let deliver_at = parse_time("deliver_at", raw.deliver_at).map_err(add_context)?;
        let key = decode_bytes(raw.key, key_conversion, self.depth_max, &mut self.key)
            .map_err(|error| add_context(error.into_error("key")))?;
        let value = decode_bytes(json_value, value_conversion, self.depth_max, &mut self.value)
            .map_err(|error| add_context(error.into_error("value")))?;
        let source = raw.value_source.as_deref().filter(|source| {
            is_json && json_value.is_some_and(|value| decoded_form::is_source_of(source, value))
        });
        let value = source.map(str::as_bytes).or(value);
        decoded_form::check_unambiguous("key", key, raw.key_schema)
            .and(decoded_form::check_unambiguous("value", value, raw.value_schema))
            .map_err(|reason| add_context(Error::new(ErrorKind::NotConvertible, reason)))?;
        let expected = Expected::parse(raw.if_match.as_deref(), raw.if_none_match.as_deref());
        let expected = expected.map_err(add_context)?;
        // Such a record reads like a pure check, but an omitted value is a tombstone.
        if expected.is_some() && raw.value.is_none() && raw.value_schema.is_none() {
            let message = "a record with a condition needs a `value`, and null deletes its key";
            return Err(add_context(Error::new(ErrorKind::InvalidRequest, message)));
        }
        let incoming = IncomingRecord {
            topic: raw.topic,
            partition: raw.partition,
            timestamp,
            deliver_at,
            expected,
            key,
            has_json_key: raw.key.is_some_and(|key| !key.get().starts_with('"')),
            value,
            decoded_key: raw.key_schema.filter(|_| key.is_none()),
            decoded_value: raw.value_schema.filter(|_| value.is_none()),
            headers: &raw.headers,
        };
        (self.on_record)(incoming).map_err(add_context)
    }
}

/// The reason why a key or value is rejected.
enum KeyValueError {
    NotBase64(String),
    NotText(String),
    TooDeep(usize),
}

impl KeyValueError {
    fn into_error(self, field: &str) -> Error {
        match self {
            Self::NotBase64(reason) => {
                Error::new(ErrorKind::NotConvertible, format!("{field} is not base64: {reason}"))
            }
            Self::NotText(reason) => {
                Error::new(ErrorKind::NotConvertible, format!("{field} is not text: {reason}"))
            }
            Self::TooDeep(depth_max) => Error::new(
                ErrorKind::MalformedJson,
                format!("{field} is nested deeper than {depth_max} levels"),
            ),
        }
    }
}

/// Converts a key or value to bytes, borrowing from the input where possible and otherwise writing
/// to `scratch`.
fn decode_bytes<'a>(
    raw: Option<&'a RawValue>,
    conversion: JsonConversion,
    depth_max: usize,
    scratch: &'a mut Vec<u8>,
) -> Result<Option<&'a [u8]>, KeyValueError> {
    let Some(raw) = raw else { return Ok(None) };
    let text = raw.get();
    let string = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    match (conversion, string) {
        (JsonConversion::Text | JsonConversion::TextOnly, Some(inner)) => {
            if !inner.contains('\\') {
                return Ok(Some(inner.as_bytes()));
            }
            let unescaped: String = serde_json::from_str(text)
                .map_err(|error| KeyValueError::NotText(error.to_string()))?;
            *scratch = unescaped.into_bytes();
            Ok(Some(scratch))
        }
        (JsonConversion::Base64, Some(inner)) => {
            scratch.clear();
            let decoded = if inner.contains('\\') {
                let unescaped: String = serde_json::from_str(text)
                    .map_err(|error| KeyValueError::NotText(error.to_string()))?;
                BASE64.decode_vec(&unescaped, scratch)
            } else {
                BASE64.decode_vec(inner, scratch)
            };
            decoded.map_err(|error| KeyValueError::NotBase64(error.to_string()))?;
            Ok(Some(scratch))
        }
        (JsonConversion::Base64, None) => {
            Err(KeyValueError::NotBase64("it is not a string".to_owned()))
        }
        (JsonConversion::TextOnly, None) => {
            Err(KeyValueError::NotText("it is not a string".to_owned()))
        }
        (JsonConversion::Json, _) | (JsonConversion::Text, None) => {
            canonical_json(text, depth_max, scratch).map(Some)
        }
    }
}

/// Returns the canonical bytes in which a JSON value is stored.
fn canonical_json<'a>(
    json: &'a str,
    depth_max: usize,
    scratch: &'a mut Vec<u8>,
) -> Result<&'a [u8], KeyValueError> {
    let canonical::JsonScan { depth, is_loose } = canonical::scan(json);
    if depth > depth_max {
        return Err(KeyValueError::TooDeep(depth_max));
    }
    if !is_loose {
        return Ok(json.as_bytes());
    }
    scratch.clear();
    canonical::write(json, scratch).map_err(|error| KeyValueError::NotText(error.to_string()))?;
    Ok(scratch)
}

/// Returns the canonical bytes of a JSON value from REST Proxy v3, so that all APIs store JSON
/// identically.
pub(crate) fn json_bytes(json: &RawValue, depth_max: usize) -> Result<Vec<u8>, Error> {
    let mut scratch = Vec::new();
    let bytes = canonical_json(json.get(), depth_max, &mut scratch)
        .map_err(|error| error.into_error("data"))?;
    Ok(bytes.to_vec())
}

/// Parses an optional field that has a time as milliseconds or as text.
fn parse_time(field: &str, json: Option<&RawValue>) -> Result<Option<i64>, Error> {
    let Some(json) = json.map(RawValue::get) else { return Ok(None) };
    // Unescape the string, because some JSON libraries escape the plus sign of a time zone offset.
    let text = serde_json::from_str(json).unwrap_or_else(|_number| json.to_owned());
    timestamp::parse_exact(&text).map(Some).map_err(|reason| {
        Error::new(ErrorKind::InvalidRequest, format!("{field} {json}: {reason}"))
    })
}

/// A visitor for `{"records": […]}`. It also accepts the schema fields of v2 clients and the fields
/// of a fetched page.
struct RecordsBodyVisitor<'r, F> {
    ignored: &'static [&'static str],
    reader: &'r mut RecordParser<F>,
}

impl<'de, F: FnMut(IncomingRecord<'_>) -> Result<(), Error>> DeserializeSeed<'de>
    for RecordsBodyVisitor<'_, F>
{
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de, F: FnMut(IncomingRecord<'_>) -> Result<(), Error>> Visitor<'de>
    for RecordsBodyVisitor<'_, F>
{
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with a field `records`")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        use serde::de::Error as _;
        let is_v2 = self.reader.format != JsonRecordFormat::Native;
        let mut found = false;
        while let Some(field) = map.next_key::<String>()? {
            if field == "records" {
                if std::mem::replace(&mut found, true) {
                    return Err(A::Error::duplicate_field("records"));
                }
                map.next_value_seed(RecordListVisitor { reader: &mut *self.reader })?;
            } else if self.ignored.contains(&field.as_str()) {
                map.next_value::<IgnoredAny>()?;
            } else if is_v2 && SCHEMA_FIELDS.contains(&field.as_str()) {
                // Generated clients send these fields as null in every format.
                if map.next_value::<Option<IgnoredAny>>()?.is_some() {
                    let formats = "the Content-Type of avro, protobuf or jsonschema";
                    return Err(A::Error::custom(format!("`{field}` needs {formats}")));
                }
            } else {
                return Err(A::Error::unknown_field(&field, &["records"]));
            }
        }
        if found { Ok(()) } else { Err(A::Error::missing_field("records")) }
    }
}

/// The top-level fields of a v2 produce request that name its schemas.
pub(crate) const SCHEMA_FIELDS: [&str; 4] =
    ["key_schema", "key_schema_id", "value_schema", "value_schema_id"];

/// Returns the top-level fields of a produce request that are ignored.
fn ignored_fields(format: JsonRecordFormat) -> &'static [&'static str] {
    const PAGE_FIELDS: [&str; 10] = [
        "held_back",
        "next_offset",
        "high_watermark",
        "log_start_offset",
        "last_stable_offset",
        "partitions",
        "generation",
        "delivery",
        "next",
        "acks",
    ];
    if format == JsonRecordFormat::Native { &PAGE_FIELDS } else { &[] }
}

struct RecordListVisitor<'r, F> {
    reader: &'r mut RecordParser<F>,
}

impl<'de, F: FnMut(IncomingRecord<'_>) -> Result<(), Error>> DeserializeSeed<'de>
    for RecordListVisitor<'_, F>
{
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de, F: FnMut(IncomingRecord<'_>) -> Result<(), Error>> Visitor<'de>
    for RecordListVisitor<'_, F>
{
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of records")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        while let Some(raw) = seq.next_element::<RawJsonRecord<'de>>()? {
            if let Err(error) = self.reader.emit_record(&raw) {
                self.reader.rejection = Some(error);
                return Err(serde::de::Error::custom("a record was rejected"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    type KeyValue = (Option<Vec<u8>>, Option<Vec<u8>>);

    fn parse(format: JsonRecordFormat, body: &str) -> Result<Vec<KeyValue>, Error> {
        let mut records = Vec::new();
        RecordParser::new(format, 8, |record: IncomingRecord<'_>| {
            records.push((record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec)));
            Ok(())
        })
        .parse_document(body.as_bytes())?;
        Ok(records)
    }

    fn parse_value(format: JsonRecordFormat, value: &str) -> Result<Option<Vec<u8>>, Error> {
        parse(format, &format!(r#"{{"records":[{{"value":{value}}}]}}"#)).map(|mut records| {
            assert_eq!(records.len(), 1);
            records.remove(0).1
        })
    }

    #[test]
    fn each_record_format_parses_each_value_type() {
        let cases: &[(JsonRecordFormat, &str, Option<&[u8]>)] = &[
            (JsonRecordFormat::Native, "null", None),
            (JsonRecordFormat::Native, r#""text""#, Some(b"text")),
            (JsonRecordFormat::Native, r#""""#, Some(b"")),
            (JsonRecordFormat::Native, r#""a\"b\n\u00e9""#, Some("a\"b\né".as_bytes())),
            (JsonRecordFormat::Native, r#"{"a": [1, 2]}"#, Some(br#"{"a":[1,2]}"#)),
            (JsonRecordFormat::Native, "17", Some(b"17")),
            (JsonRecordFormat::V2Json, r#""text""#, Some(br#""text""#)),
            (JsonRecordFormat::V2Json, r#""\u00e9""#, Some("\"é\"".as_bytes())),
            (JsonRecordFormat::V2Json, r#""é""#, Some("\"é\"".as_bytes())),
            (JsonRecordFormat::V2Json, r#"{"a":1}"#, Some(br#"{"a":1}"#)),
            (JsonRecordFormat::V2Json, r#"{"a": 1}"#, Some(br#"{"a":1}"#)),
            (JsonRecordFormat::V2Json, "null", None),
            (JsonRecordFormat::V2Binary, r#""Zm9v""#, Some(b"foo")),
            (JsonRecordFormat::V2Binary, r#""Zm9vYg==""#, Some(b"foob")),
            (JsonRecordFormat::V2Binary, r#""Zm9vYg""#, Some(b"foob")),
            (JsonRecordFormat::V2Binary, r#""Zm9\u0076""#, Some(b"foo")),
            (JsonRecordFormat::V2Binary, "null", None),
            (JsonRecordFormat::V2Text, r#""\u00e9""#, Some("é".as_bytes())),
            (JsonRecordFormat::V2Text, "null", None),
        ];
        for (format, value, expected) in cases {
            assert_eq!(
                parse_value(*format, value).unwrap().as_deref(),
                *expected,
                "{format:?} {value}"
            );
        }
    }

    #[test]
    fn a_parse_error_reports_the_record_and_position() {
        use ErrorKind::{InvalidRequest, MalformedJson, NotConvertible};
        use JsonRecordFormat::{Native, V2Binary, V2Json};
        let cases = [
            (Native, "", MalformedJson, "EOF"),
            (Native, "[]", MalformedJson, "an object with a field `records`"),
            (Native, "{}", MalformedJson, "missing field `records`"),
            (Native, r#"{"records":[]} x"#, MalformedJson, "trailing characters"),
            (Native, r#"{"records":[["k","v"]]}"#, MalformedJson, "sequence"),
            (V2Json, r#"{"records":[[null,1]]}"#, MalformedJson, "sequence"),
            (Native, r#"{"records":{"value":1}}"#, MalformedJson, "an array of"),
            (Native, r#"{"records":[{"headers":[["a","b"]]}]}"#, MalformedJson, "sequence"),
            (Native, r#"{"record":[]}"#, MalformedJson, "unknown field `record`"),
            (Native, r#"{"records":[{"vlaue":1}]}"#, MalformedJson, "`vlaue`"),
            (Native, "{\"records\":[\n{\"value\":}]}", MalformedJson, "line 2 column 10"),
            (
                Native,
                r#"{"records":[{"value":1},{"value":"\ud800"}]}"#,
                NotConvertible,
                "record 1: value",
            ),
            (
                Native,
                r#"{"records":[{"value":[[[[[[[[[0]]]]]]]]]}]}"#,
                MalformedJson,
                "deeper than 8",
            ),
            (
                Native,
                r#"{"records":[{"value":"?","value_encoding":"base64"}]}"#,
                NotConvertible,
                "record 0: value is not base64",
            ),
            (Native, r#"{"records":[{"timestamp":"noon"}]}"#, InvalidRequest, "timestamp \"noon\""),
            (V2Binary, r#"{"records":[{"key":1}]}"#, NotConvertible, "record 0: key is not base64"),
        ];
        for (format, body, kind, expected) in cases {
            assert_rejected(format, body, kind, expected);
        }
    }

    fn assert_rejected(format: JsonRecordFormat, body: &str, kind: ErrorKind, expected: &str) {
        let error = parse(format, body).unwrap_err();
        assert_eq!(error.kind, kind, "{body}: {error}");
        assert!(error.message.contains(expected), "{body}: {error}");
    }

    #[test]
    fn invalid_text_values_and_invalid_headers_are_rejected() {
        let cases = [
            (
                JsonRecordFormat::V2Text,
                r#"{"records":[{"value":{}}]}"#,
                ErrorKind::NotConvertible,
                "record 0: value is not text",
            ),
            (
                JsonRecordFormat::V2Json,
                r#"{"records":[{"value":["\ud800"]}]}"#,
                ErrorKind::NotConvertible,
                "record 0: value is not text",
            ),
            (
                JsonRecordFormat::V2Json,
                r#"{"records":[{"headers":[{"key":"a","value":"?"}]}]}"#,
                ErrorKind::MalformedJson,
                "header \"a\" is not base64",
            ),
            (
                JsonRecordFormat::Native,
                r#"{"records":[{"headers":[{"key":"a","name":"a"}]}]}"#,
                ErrorKind::MalformedJson,
                "either `name` or `key`",
            ),
        ];
        for (format, body, kind, expected) in cases {
            assert_rejected(format, body, kind, expected);
        }
    }

    #[test]
    fn a_format_without_schemas_takes_their_fields_only_as_null_and_in_v2() {
        let null = r#"{"key_schema_id":null,"records":[{"value":1}]}"#;
        let named = r#"{"value_schema":"x","records":[{"value":1}]}"#;
        assert_eq!(parse(JsonRecordFormat::V2Json, null).unwrap().len(), 1);
        for (format, body) in [(JsonRecordFormat::Native, null), (JsonRecordFormat::V2Json, named)]
        {
            assert_eq!(parse(format, body).unwrap_err().kind, ErrorKind::MalformedJson, "{body}");
        }
    }

    #[test]
    fn headers_keep_order_and_duplicates() {
        let body = r#"{"records":[{"headers":[{"name":"a","value":"1"},{"name":"a"},
            {"name":"b","value":"Zm9v","encoding":"base64"}]},{"headers":{"x":"y","z":null}},
            {"headers":[{"key":"c","value":"Zm9v"},{"key":"d","value":null}]}]}"#;
        let mut headers: Vec<Vec<(String, Option<Vec<u8>>)>> = Vec::new();
        let count = RecordParser::new(JsonRecordFormat::Native, 8, |record: IncomingRecord<'_>| {
            let owned =
                |(name, value): (&str, Option<&[u8]>)| (name.to_owned(), value.map(<[u8]>::to_vec));
            headers.push(record.headers.iter().map(owned).collect());
            Ok(())
        })
        .parse_document(body.as_bytes());
        assert_eq!(count, Ok(3));
        let some = |bytes: &[u8]| Some(bytes.to_vec());
        assert_eq!(
            headers,
            [
                vec![
                    ("a".to_owned(), some(b"1")),
                    ("a".to_owned(), None),
                    ("b".to_owned(), some(b"foo"))
                ],
                vec![("x".to_owned(), some(b"y")), ("z".to_owned(), None)],
                vec![("c".to_owned(), some(b"foo")), ("d".to_owned(), None)],
            ]
        );
    }

    #[test]
    fn each_ndjson_line_is_a_record_and_errors_give_the_line_number() {
        let mut values = Vec::new();
        let mut on_record = |record: IncomingRecord<'_>| {
            values.push(record.value.map(<[u8]>::to_vec));
            Ok(())
        };
        let body = b"{\"value\":\"a\"}\r\n\n  \n{\"value\":\"b\",\"partition\":3}";
        assert_eq!(
            RecordParser::new(JsonRecordFormat::Native, 8, &mut on_record).parse_lines(body),
            Ok(2)
        );
        let error = RecordParser::new(JsonRecordFormat::Native, 8, &mut on_record)
            .parse_lines(b"{}\n{\"value\"}")
            .unwrap_err();
        assert_eq!(error.kind, ErrorKind::MalformedJson);
        assert!(error.message.starts_with("line 2 of the body, column 9: "), "{error}");
        for body in [&b"[{\"value\":\"a\"}]"[..], b"[null,\"a\"]", b"\"a\"", b"1", b"null"] {
            let error = RecordParser::new(JsonRecordFormat::Native, 8, &mut on_record)
                .parse_lines(body)
                .unwrap_err();
            assert_eq!(error.kind, ErrorKind::MalformedJson, "{body:?}");
        }
        assert_eq!(values, [Some(b"a".to_vec()), Some(b"b".to_vec()), None]);
    }

    #[test]
    fn a_timestamp_is_accepted_as_a_number_or_a_string() {
        let body = r#"{"records":[{"timestamp":1790000000000},{"timestamp":1790000000000.5},
            {"timestamp":"1790000000000"},{"timestamp":"2026-09-21T16:13:20\u002B02:00"},
            {"timestamp":"9999-12-31T23:59:59Z"},{"timestamp":null},{}]}"#;
        let mut timestamps = Vec::new();
        let on_record = |record: IncomingRecord<'_>| {
            timestamps.push(record.timestamp);
            Ok(())
        };
        assert_eq!(
            RecordParser::new(JsonRecordFormat::Native, 8, on_record)
                .parse_document(body.as_bytes()),
            Ok(7)
        );
        let ms = Some(1_790_000_000_000);
        assert_eq!(timestamps, [ms, ms, ms, ms, Some(253_402_300_799_000), None, None]);
    }

    proptest! {
        #[test]
        fn parsing_an_arbitrary_body_never_panics(body in prop::collection::vec(any::<u8>(), 0..200)) {
            for format in [JsonRecordFormat::Native, JsonRecordFormat::V2Json, JsonRecordFormat::V2Binary, JsonRecordFormat::V2Text] {
                let _result = RecordParser::new(format, 8, |_: IncomingRecord<'_>| Ok(())).parse_document(&body);
                let _result = RecordParser::new(format, 8, |_: IncomingRecord<'_>| Ok(())).parse_lines(&body);
            }
        }

        #[test]
        fn parsing_an_almost_valid_body_never_panics(body in r#"\{"records":\[\{("(key|value|headers|timestamp|partition)":["\\\[\]{}:,0-9a-z]{0,12},?){0,4}\}?\]?\}?"#) {
            for format in [JsonRecordFormat::Native, JsonRecordFormat::V2Json, JsonRecordFormat::V2Binary, JsonRecordFormat::V2Text] {
                let _result = RecordParser::new(format, 8, |_: IncomingRecord<'_>| Ok(())).parse_document(body.as_bytes());
            }
        }

        #[test]
        fn text_values_round_trip(text in ".{0,60}") {
            let json = serde_json::to_string(&text).unwrap();
            prop_assert_eq!(parse_value(JsonRecordFormat::Native, &json).unwrap(), Some(text.into_bytes()));
            prop_assert_eq!(parse_value(JsonRecordFormat::V2Json, &json).unwrap(), Some(json.into_bytes()));
        }
    }
}
