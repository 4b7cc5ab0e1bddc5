//! Parsing of JSON into records. Each record is passed to a callback while the document is still being parsed. A record
//! needs no allocation unless it has escapes, base64 or headers.

use super::headers::Encoding;
use super::{BASE64, Headers, JsonRecordFormat};
use crate::broker::{Append, NewRecord};
use crate::error::{Error, ErrorKind};
use crate::http::codec::strict_json::{self, StrictObjects};
use base64::Engine;
use protocol::{canonical, timestamp};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

/// A record parsed from a request.
#[derive(Debug)]
pub(in crate::http) struct IncomingRecord<'a> {
    /// The partition that the record specifies, if any.
    pub(in crate::http) partition: Option<u32>,
    /// The timestamp that the record specifies, in milliseconds.
    pub(in crate::http) timestamp: Option<i64>,
    /// The key of the record.
    pub(in crate::http) key: Option<&'a [u8]>,
    /// The value of the record.
    pub(in crate::http) value: Option<&'a [u8]>,
    /// The headers of the record.
    pub(in crate::http) headers: &'a Headers<'a>,
}

impl IncomingRecord<'_> {
    /// Adds the record to a request's append.
    pub(in crate::http) fn push_into(&self, append: &mut Append<'_>) -> Result<(), Error> {
        let Self { partition, timestamp, key, value, headers } = *self;
        append.push(NewRecord { partition, timestamp, key, value }, &headers.iter())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawJsonRecord<'a> {
    #[serde(borrow, default)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default)]
    value: Option<&'a RawValue>,
    #[serde(default)]
    partition: Option<u32>,
    #[serde(borrow, default)]
    timestamp: Option<&'a RawValue>,
    #[serde(borrow, default)]
    headers: Headers<'a>,
    #[serde(default)]
    key_encoding: Option<Encoding>,
    #[serde(default)]
    value_encoding: Option<Encoding>,
    /// Ignored, like `offset`, so that a fetched record can be produced again unchanged.
    #[serde(default, rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(default, rename = "offset")]
    _offset: Option<IgnoredAny>,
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
pub(in crate::http) struct Reader<F> {
    form: JsonRecordFormat,
    depth_max: usize,
    take: F,
    count: usize,
    key: Vec<u8>,
    value: Vec<u8>,
    /// The error that rejected a record. It is kept here because a JSON parser error cannot carry it.
    refused: Option<Error>,
}

impl<F: FnMut(IncomingRecord<'_>) -> Result<(), Error>> Reader<F> {
    /// Creates a reader of `form` that passes each record to `take`.
    pub(in crate::http) const fn new(form: JsonRecordFormat, depth_max: usize, take: F) -> Self {
        Self { form, depth_max, take, count: 0, key: Vec::new(), value: Vec::new(), refused: None }
    }

    /// Parses a `{"records": […]}` document and returns the number of records.
    pub(in crate::http) fn document(mut self, body: &[u8]) -> Result<usize, Error> {
        let mut json = serde_json::Deserializer::from_slice(body);
        let document = RecordsBodyVisitor { reader: &mut self };
        let read = document.deserialize(StrictObjects(&mut json)).and_then(|()| json.end());
        match (self.refused, read) {
            (Some(refused), _) => Err(refused),
            (None, Err(error)) => Err(Error::new(ErrorKind::MalformedJson, error.to_string())),
            (None, Ok(())) => Ok(self.count),
        }
    }

    /// Parses one record per line and returns the number of records. Empty lines are ignored.
    pub(in crate::http) fn lines(mut self, body: &[u8]) -> Result<usize, Error> {
        for (number, line) in body.split(|byte| *byte == b'\n').enumerate() {
            if line.trim_ascii().is_empty() {
                continue;
            }
            let raw: RawJsonRecord<'_> = strict_json::from_slice(line).map_err(|error| {
                // The parser sees each line as a separate document, so replace its line number with the real one.
                let text = error.to_string();
                let why = text.rsplit_once(" at line ").map_or(text.as_str(), |(why, _)| why);
                let (line, column) = (number + 1, error.column());
                let message = format!("line {line} of the body, column {column}: {why}");
                Error::new(ErrorKind::MalformedJson, message)
            })?;
            self.record(&raw)?;
        }
        Ok(self.count)
    }

    fn record(&mut self, raw: &RawJsonRecord<'_>) -> Result<(), Error> {
        let number = self.count;
        self.count += 1;
        let meaning = |encoding: Option<Encoding>| match (encoding, self.form) {
            (Some(Encoding::Utf8), _) | (None, JsonRecordFormat::Native) => JsonConversion::Text,
            (Some(Encoding::Base64), _) | (None, JsonRecordFormat::V2Binary) => {
                JsonConversion::Base64
            }
            (None, JsonRecordFormat::V2Json) => JsonConversion::Json,
            (None, JsonRecordFormat::V2Text) => JsonConversion::TextOnly,
        };
        let (key_means, value_means) = (meaning(raw.key_encoding), meaning(raw.value_encoding));
        let refuse = |error: Error| Error {
            message: format!("record {number}: {}", error.message),
            ..error
        };
        let timestamp = raw.timestamp.map(|raw| time(raw.get())).transpose().map_err(refuse)?;
        let key = bytes(raw.key, key_means, self.depth_max, &mut self.key)
            .map_err(|error| refuse(error.of("key")))?;
        let value = bytes(raw.value, value_means, self.depth_max, &mut self.value)
            .map_err(|error| refuse(error.of("value")))?;
        let incoming = IncomingRecord {
            partition: raw.partition,
            timestamp,
            key,
            value,
            headers: &raw.headers,
        };
        (self.take)(incoming).map_err(refuse)
    }
}

/// The reason why a key or value is rejected.
enum KeyValueError {
    NotBase64(String),
    NotText(String),
    TooDeep(usize),
}

impl KeyValueError {
    fn of(self, what: &str) -> Error {
        match self {
            Self::NotBase64(why) => {
                Error::new(ErrorKind::NotConvertible, format!("{what} is not base64: {why}"))
            }
            Self::NotText(why) => {
                Error::new(ErrorKind::NotConvertible, format!("{what} is not text: {why}"))
            }
            Self::TooDeep(most) => Error::new(
                ErrorKind::MalformedJson,
                format!("{what} is nested deeper than {most} levels"),
            ),
        }
    }
}

/// Converts a key or value to bytes, borrowing from the input where possible and otherwise writing to `scratch`.
fn bytes<'a>(
    raw: Option<&'a RawValue>,
    meaning: JsonConversion,
    depth_max: usize,
    scratch: &'a mut Vec<u8>,
) -> Result<Option<&'a [u8]>, KeyValueError> {
    let Some(raw) = raw else { return Ok(None) };
    let text = raw.get();
    let string = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    match (meaning, string) {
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
            own_text(text, depth_max, scratch).map(Some)
        }
    }
}

/// Returns the canonical bytes in which a JSON value is stored.
fn own_text<'a>(
    json: &'a str,
    depth_max: usize,
    scratch: &'a mut Vec<u8>,
) -> Result<&'a [u8], KeyValueError> {
    let canonical::Look { depth, is_loose } = canonical::look(json);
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

/// Returns the canonical bytes of a JSON value from REST Proxy v3, so that all APIs store JSON identically.
pub(in crate::http) fn json_bytes(json: &RawValue, depth_max: usize) -> Result<Vec<u8>, Error> {
    let mut scratch = Vec::new();
    let bytes = own_text(json.get(), depth_max, &mut scratch).map_err(|unfit| unfit.of("data"))?;
    Ok(bytes.to_vec())
}

/// Parses a timestamp given as milliseconds or as text.
fn time(json: &str) -> Result<i64, Error> {
    // Unescape the string, because some JSON libraries escape the plus sign of a time zone offset.
    let text = serde_json::from_str(json).unwrap_or_else(|_number| json.to_owned());
    timestamp::parse(&text)
        .map_err(|why| Error::new(ErrorKind::InvalidRequest, format!("timestamp {json}: {why}")))
}

/// A visitor for `{"records": […]}`. It also accepts the schema fields of v2 clients and the fields of a fetched page.
struct RecordsBodyVisitor<'r, F> {
    reader: &'r mut Reader<F>,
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
        let mut found = false;
        while let Some(field) = map.next_key::<String>()? {
            if field == "records" {
                if std::mem::replace(&mut found, true) {
                    return Err(A::Error::duplicate_field("records"));
                }
                map.next_value_seed(RecordListVisitor { reader: &mut *self.reader })?;
            } else if is_passed_over(self.reader.form, &field) {
                map.next_value::<IgnoredAny>()?;
            } else {
                return Err(A::Error::unknown_field(&field, &["records"]));
            }
        }
        if found { Ok(()) } else { Err(A::Error::missing_field("records")) }
    }
}

/// Returns whether a top-level field other than `records` is ignored.
fn is_passed_over(form: JsonRecordFormat, field: &str) -> bool {
    const OF_PAGES: [&str; 6] = [
        "next_offset",
        "high_watermark",
        "log_start_offset",
        "partitions",
        "generation",
        "delivery",
    ];
    const OF_SCHEMAS: [&str; 4] =
        ["key_schema", "key_schema_id", "value_schema", "value_schema_id"];
    if form == JsonRecordFormat::Native {
        OF_PAGES.contains(&field)
    } else {
        OF_SCHEMAS.contains(&field)
    }
}

struct RecordListVisitor<'r, F> {
    reader: &'r mut Reader<F>,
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
            if let Err(error) = self.reader.record(&raw) {
                self.reader.refused = Some(error);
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

    type Seen = (Option<Vec<u8>>, Option<Vec<u8>>);

    fn read(form: JsonRecordFormat, body: &str) -> Result<Vec<Seen>, Error> {
        let mut seen = Vec::new();
        Reader::new(form, 8, |record: IncomingRecord<'_>| {
            seen.push((record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec)));
            Ok(())
        })
        .document(body.as_bytes())?;
        Ok(seen)
    }

    fn one(form: JsonRecordFormat, value: &str) -> Result<Option<Vec<u8>>, Error> {
        read(form, &format!(r#"{{"records":[{{"value":{value}}}]}}"#)).map(|mut seen| {
            assert_eq!(seen.len(), 1);
            seen.remove(0).1
        })
    }

    #[test]
    fn each_record_format_parses_each_value_type() {
        let rows: &[(JsonRecordFormat, &str, Option<&[u8]>)] = &[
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
        for (form, value, expected) in rows {
            assert_eq!(one(*form, value).unwrap().as_deref(), *expected, "{form:?} {value}");
        }
    }

    #[test]
    fn a_parse_error_reports_the_record_and_position() {
        use ErrorKind::{InvalidRequest, MalformedJson, NotConvertible};
        use JsonRecordFormat::{Native, V2Binary, V2Json};
        let rows = [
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
        for (form, body, kind, part) in rows {
            refused(form, body, kind, part);
        }
    }

    fn refused(form: JsonRecordFormat, body: &str, kind: ErrorKind, part: &str) {
        let error = read(form, body).unwrap_err();
        assert_eq!(error.kind, kind, "{body}: {error}");
        assert!(error.message.contains(part), "{body}: {error}");
    }

    #[test]
    fn invalid_text_values_and_invalid_headers_are_rejected() {
        let rows = [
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
        for (form, body, kind, part) in rows {
            refused(form, body, kind, part);
        }
    }

    #[test]
    fn schema_fields_are_ignored_only_in_v2() {
        let body = r#"{"key_schema_id":null,"value_schema":"x","records":[{"value":1}]}"#;
        assert_eq!(read(JsonRecordFormat::V2Json, body).unwrap().len(), 1);
        assert_eq!(
            read(JsonRecordFormat::Native, body).unwrap_err().kind,
            ErrorKind::MalformedJson
        );
    }

    #[test]
    fn headers_keep_order_and_duplicates() {
        let body = r#"{"records":[{"headers":[{"name":"a","value":"1"},{"name":"a"},
            {"name":"b","value":"Zm9v","encoding":"base64"}]},{"headers":{"x":"y","z":null}},
            {"headers":[{"key":"c","value":"Zm9v"},{"key":"d","value":null}]}]}"#;
        let mut seen: Vec<Vec<(String, Option<Vec<u8>>)>> = Vec::new();
        let count = Reader::new(JsonRecordFormat::Native, 8, |record: IncomingRecord<'_>| {
            let owned =
                |(name, value): (&str, Option<&[u8]>)| (name.to_owned(), value.map(<[u8]>::to_vec));
            seen.push(record.headers.iter().map(owned).collect());
            Ok(())
        })
        .document(body.as_bytes());
        assert_eq!(count, Ok(3));
        let some = |bytes: &[u8]| Some(bytes.to_vec());
        assert_eq!(
            seen,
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
        let mut take = |record: IncomingRecord<'_>| {
            values.push(record.value.map(<[u8]>::to_vec));
            Ok(())
        };
        let body = b"{\"value\":\"a\"}\r\n\n  \n{\"value\":\"b\",\"partition\":3}";
        assert_eq!(Reader::new(JsonRecordFormat::Native, 8, &mut take).lines(body), Ok(2));
        let error = Reader::new(JsonRecordFormat::Native, 8, &mut take)
            .lines(b"{}\n{\"value\"}")
            .unwrap_err();
        assert_eq!(error.kind, ErrorKind::MalformedJson);
        assert!(error.message.starts_with("line 2 of the body, column 9: "), "{error}");
        for body in [&b"[{\"value\":\"a\"}]"[..], b"[null,\"a\"]", b"\"a\"", b"1", b"null"] {
            let error =
                Reader::new(JsonRecordFormat::Native, 8, &mut take).lines(body).unwrap_err();
            assert_eq!(error.kind, ErrorKind::MalformedJson, "{body:?}");
        }
        assert_eq!(values, [Some(b"a".to_vec()), Some(b"b".to_vec()), None]);
    }

    #[test]
    fn a_timestamp_is_accepted_as_a_number_or_a_string() {
        let body = r#"{"records":[{"timestamp":1790000000000},{"timestamp":1790000000000.5},
            {"timestamp":"1790000000000"},{"timestamp":"2026-09-21T16:13:20\u002B02:00"},
            {"timestamp":"9999-12-31T23:59:59Z"},{"timestamp":null},{}]}"#;
        let mut seen = Vec::new();
        let take = |record: IncomingRecord<'_>| {
            seen.push(record.timestamp);
            Ok(())
        };
        assert_eq!(Reader::new(JsonRecordFormat::Native, 8, take).document(body.as_bytes()), Ok(7));
        let ms = Some(1_790_000_000_000);
        assert_eq!(seen, [ms, ms, ms, ms, Some(253_402_300_799_000), None, None]);
    }

    proptest! {
        #[test]
        fn parsing_an_arbitrary_body_never_panics(body in prop::collection::vec(any::<u8>(), 0..200)) {
            for form in [JsonRecordFormat::Native, JsonRecordFormat::V2Json, JsonRecordFormat::V2Binary, JsonRecordFormat::V2Text] {
                let _either = Reader::new(form, 8, |_: IncomingRecord<'_>| Ok(())).document(&body);
                let _either = Reader::new(form, 8, |_: IncomingRecord<'_>| Ok(())).lines(&body);
            }
        }

        #[test]
        fn parsing_an_almost_valid_body_never_panics(body in r#"\{"records":\[\{("(key|value|headers|timestamp|partition)":["\\\[\]{}:,0-9a-z]{0,12},?){0,4}\}?\]?\}?"#) {
            for form in [JsonRecordFormat::Native, JsonRecordFormat::V2Json, JsonRecordFormat::V2Binary, JsonRecordFormat::V2Text] {
                let _either = Reader::new(form, 8, |_: IncomingRecord<'_>| Ok(())).document(body.as_bytes());
            }
        }

        #[test]
        fn text_values_round_trip(text in ".{0,60}") {
            let json = serde_json::to_string(&text).unwrap();
            prop_assert_eq!(one(JsonRecordFormat::Native, &json).unwrap(), Some(text.into_bytes()));
            prop_assert_eq!(one(JsonRecordFormat::V2Json, &json).unwrap(), Some(json.into_bytes()));
        }
    }
}
