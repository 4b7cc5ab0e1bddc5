//! Rendering of records as JSON, directly into the response buffer.

use super::{BASE64, JsonRecordFormat};
use base64::Engine;
use bytes::BytesMut;
use protocol::batch::RecordRef;
use protocol::canonical;
use schema::{Format, SchemaId};
use serde::Serialize;
use serde::de::IgnoredAny;
use std::borrow::Cow;
use std::io;

/// The maximum depth of a value that is returned as JSON. Common parsers reject a response that is
/// deeper than 128.
const VALUE_DEPTH_MAX: usize = 100;

/// A key or value in the wire format of a schema registry.
#[derive(Debug)]
pub(crate) struct DecodedField {
    pub(crate) id: SchemaId,
    /// The full name of a Protobuf message.
    pub(crate) message: Option<String>,
    /// The format of the schema and the decoded JSON, or the reason why decoding failed.
    pub(crate) json: Result<(Format, String), schema::Error>,
}

/// What the `decode` parameter changes in a record of the native format.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Decodings<'a> {
    /// Whether a value that is valid JSON is written as JSON instead of a string.
    pub(crate) value_as_json: bool,
    pub(crate) key: Option<&'a DecodedField>,
    pub(crate) value: Option<&'a DecodedField>,
}

impl DecodedField {
    /// Returns the memory that the JSON or the error takes.
    pub(crate) fn text_bytes(&self) -> usize {
        self.json.as_ref().map_or_else(|error| error.to_string().len(), |(_, json)| json.capacity())
            + self.message.as_ref().map_or(0, String::len)
    }
}

/// Writes `{"partition":0,"offset":5,"timestamp":1,"key":"k","value":"v","headers":[…]}`.
pub(crate) fn native(
    buf: &mut BytesMut,
    partition: u32,
    record: &RecordRef<'_>,
    decodings: Decodings<'_>,
) {
    buf.extend_from_slice(b"{\"partition\":");
    native_from_partition(buf, partition, record, decodings);
}

/// Writes a record in the native format, with `"topic":"t"` as its first field.
pub(crate) fn native_with_topic(
    buf: &mut BytesMut,
    topic: &str,
    partition: u32,
    record: &RecordRef<'_>,
    decodings: Decodings<'_>,
) {
    buf.extend_from_slice(b"{\"topic\":");
    json(buf, topic);
    buf.extend_from_slice(b",\"partition\":");
    native_from_partition(buf, partition, record, decodings);
}

fn native_from_partition(
    buf: &mut BytesMut,
    partition: u32,
    record: &RecordRef<'_>,
    decodings: Decodings<'_>,
) {
    json(buf, &partition);
    offset_and_timestamp(buf, record);
    let json_value = record.value.filter(|_| decodings.value_as_json).and_then(compact_json);
    if json_value.as_ref().is_some_and(|json| Some(json.as_bytes()) != record.value) {
        text_field(buf, "value_source", record.value);
    }
    text_field(buf, "key", record.key);
    match json_value {
        Some(value) => {
            field_name(buf, "value");
            buf.extend_from_slice(value.as_bytes());
            encoding_field(buf, "value", "json");
        }
        None => text_field(buf, "value", record.value),
    }
    schema_field(buf, "key_schema", decodings.key);
    schema_field(buf, "value_schema", decodings.value);
    native_headers(buf, record);
    buf.extend_from_slice(b"}");
}

/// Returns valid JSON without the whitespace between its tokens, since a line break would end a
/// line or an event.
fn compact_json(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let text = std::str::from_utf8(bytes).ok()?;
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    canonical::canonicalize(text).ok().filter(|_| canonical::scan(text).depth <= VALUE_DEPTH_MAX)
}

/// Writes `,"NAME":{"id":7,"format":"avro","decoded":…}` or `,"NAME":{"id":7,"error":"…"}`.
fn schema_field(buf: &mut BytesMut, name: &str, field: Option<&DecodedField>) {
    let Some(field) = field else { return };
    field_name(buf, name);
    buf.extend_from_slice(b"{\"id\":");
    json(buf, &field.id);
    match &field.json {
        Ok((format, decoded)) => {
            field_name(buf, "format");
            json(buf, format.name());
            if let Some(message) = &field.message {
                field_name(buf, "message");
                json(buf, message);
            }
            field_name(buf, "decoded");
            buf.extend_from_slice(decoded.as_bytes());
        }
        Err(error) => {
            field_name(buf, "error");
            json(buf, &error.to_string());
        }
    }
    buf.extend_from_slice(b"}");
}

/// Writes `{"topic":"t","key":…,"value":…,"partition":0,"offset":5,"timestamp":1,"headers":[…]}`.
pub(crate) fn v2(
    buf: &mut BytesMut,
    format: JsonRecordFormat,
    topic: &str,
    partition: u32,
    record: &RecordRef<'_>,
) {
    v2_decoded(buf, format, topic, partition, record, Decodings::default());
}

/// Writes a record as [`v2`] does, with the decoded JSON in place of a key or value that has some.
pub(crate) fn v2_decoded(
    buf: &mut BytesMut,
    format: JsonRecordFormat,
    topic: &str,
    partition: u32,
    record: &RecordRef<'_>,
    decodings: Decodings<'_>,
) {
    buf.extend_from_slice(b"{\"topic\":");
    json(buf, topic);
    for (name, schema_name, bytes, decoded) in [
        ("key", "key_schema", record.key, decodings.key),
        ("value", "value_schema", record.value, decodings.value),
    ] {
        if let Some(DecodedField { json: Ok((_, text)), .. }) = decoded {
            field_name(buf, name);
            buf.extend_from_slice(text.as_bytes());
            continue;
        }
        schema_field(buf, schema_name, decoded);
        match (format, bytes) {
            (JsonRecordFormat::V2Json, Some(bytes)) => json_field(buf, name, bytes),
            (JsonRecordFormat::V2Binary, Some(bytes)) => {
                field_name(buf, name);
                base64_string(buf, bytes);
            }
            (JsonRecordFormat::V2Text | JsonRecordFormat::Native, _) | (_, None) => {
                text_field(buf, name, bytes);
            }
        }
    }
    buf.extend_from_slice(b",\"partition\":");
    json(buf, &partition);
    offset_and_timestamp(buf, record);
    v2_headers(buf, record);
    buf.extend_from_slice(b"}");
}

fn offset_and_timestamp(buf: &mut BytesMut, record: &RecordRef<'_>) {
    buf.extend_from_slice(b",\"offset\":");
    json(buf, &record.offset);
    buf.extend_from_slice(b",\"timestamp\":");
    json(buf, &record.timestamp);
}

/// Writes `,"NAME":`.
fn field_name(buf: &mut BytesMut, name: &str) {
    buf.extend_from_slice(b",\"");
    buf.extend_from_slice(name.as_bytes());
    buf.extend_from_slice(b"\":");
}

/// Writes a field such as `,"NAME_encoding":"utf8"`, which overrides the format's default encoding
/// of `NAME`.
fn encoding_field(buf: &mut BytesMut, name: &str, encoding: &str) {
    buf.extend_from_slice(b",\"");
    buf.extend_from_slice(name.as_bytes());
    buf.extend_from_slice(b"_encoding\":\"");
    buf.extend_from_slice(encoding.as_bytes());
    buf.extend_from_slice(b"\"");
}

/// Writes the bytes as a string if they are UTF-8, otherwise as base64 with an encoding field.
fn text_field(buf: &mut BytesMut, name: &str, bytes: Option<&[u8]>) {
    field_name(buf, name);
    let Some(bytes) = bytes else { return buf.extend_from_slice(b"null") };
    if let Ok(text) = std::str::from_utf8(bytes) {
        string(buf, text);
    } else {
        base64_string(buf, bytes);
        encoding_field(buf, name, "base64");
    }
}

/// Writes the bytes unchanged if they are valid JSON, otherwise as a string with an encoding field.
/// One invalid record therefore does not make the whole page unreadable, and cannot be mistaken for
/// a JSON string.
fn json_field(buf: &mut BytesMut, name: &str, bytes: &[u8]) {
    let text = std::str::from_utf8(bytes).ok();
    if text.is_some_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()) {
        field_name(buf, name);
        buf.extend_from_slice(bytes);
    } else {
        text_field(buf, name, Some(bytes));
        if text.is_some() {
            encoding_field(buf, name, "utf8");
        }
    }
}

/// Writes the headers in the format of Karapace and the Strimzi bridge. The field is omitted if
/// there are no headers, because other v2 clients do not know it.
fn v2_headers(buf: &mut BytesMut, record: &RecordRef<'_>) {
    let mut prefix: &[u8] = b",\"headers\":[{\"key\":";
    for (name, value) in record.headers() {
        buf.extend_from_slice(prefix);
        prefix = b",{\"key\":";
        json(buf, name.as_ref());
        buf.extend_from_slice(b",\"value\":");
        match value {
            None => buf.extend_from_slice(b"null"),
            Some(value) => base64_string(buf, value),
        }
        buf.extend_from_slice(b"}");
    }
    if record.headers().next().is_some() {
        buf.extend_from_slice(b"]");
    }
}

/// Writes the headers in the native format, or nothing if there are none.
fn native_headers(buf: &mut BytesMut, record: &RecordRef<'_>) {
    let mut is_first = true;
    for (name, value) in record.headers() {
        buf.extend_from_slice(if is_first { b",\"headers\":[{\"name\":" } else { b",{\"name\":" });
        is_first = false;
        json(buf, name.as_ref());
        buf.extend_from_slice(b",\"value\":");
        match value.map(|value| (value, std::str::from_utf8(value))) {
            None => buf.extend_from_slice(b"null"),
            Some((_, Ok(text))) => string(buf, text),
            Some((bytes, Err(_))) => {
                base64_string(buf, bytes);
                buf.extend_from_slice(b",\"encoding\":\"base64\"");
            }
        }
        buf.extend_from_slice(b"}");
    }
    if !is_first {
        buf.extend_from_slice(b"]");
    }
}

fn base64_string(buf: &mut BytesMut, bytes: &[u8]) {
    buf.extend_from_slice(b"\"");
    let encoded_len =
        base64::encoded_len(bytes.len(), true).expect("the encoded length fits in usize");
    let start = buf.len();
    buf.resize(start + encoded_len, 0);
    let output = buf.get_mut(start..).expect("the buffer was just resized");
    BASE64.encode_slice(bytes, output).expect("the buffer has the encoded length");
    buf.extend_from_slice(b"\"");
}

/// Writes a number or an escaped string as JSON.
fn json<T: Serialize + ?Sized>(buf: &mut BytesMut, value: &T) {
    serde_json::to_writer(Appender(buf), value).expect("writing to a buffer cannot fail");
}

/// Writes text as a JSON string. Text without escapes is copied in one step.
#[expect(clippy::needless_bitwise_bool, reason = "only a loop without branches is vectorized")]
fn string(buf: &mut BytesMut, text: &str) {
    let needs_escape = |byte: &u8| (*byte < b' ') | (*byte == b'"') | (*byte == b'\\');
    let has_escape = |part: &[u8]| part.iter().fold(false, |found, it| found | needs_escape(it));
    if text.as_bytes().chunks(64).any(has_escape) {
        return json(buf, text);
    }
    buf.extend_from_slice(b"\"");
    buf.extend_from_slice(text.as_bytes());
    buf.extend_from_slice(b"\"");
}

/// A writer whose calls are inlined, unlike those of `BufMut::writer`. Each escape takes two.
struct Appender<'a>(&'a mut BytesMut);

impl io::Write for Appender<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression};

    type Fields<'a> = (Option<&'a [u8]>, Option<&'a [u8]>, &'a [(&'a str, Option<&'a [u8]>)]);

    fn render((key, value, headers): Fields<'_>, format: JsonRecordFormat) -> String {
        let mut builder = BatchBuilder::new();
        builder.push(17, key, value, headers.iter().copied());
        let records = builder.finish(Compression::None).decode(1000).unwrap();
        let record = records.iter().next().unwrap().unwrap();
        let mut buf = BytesMut::new();
        match format {
            JsonRecordFormat::Native => native(&mut buf, 3, &record, Decodings::default()),
            JsonRecordFormat::V2Json | JsonRecordFormat::V2Binary | JsonRecordFormat::V2Text => {
                v2(&mut buf, format, "t", 3, &record);
            }
        }
        String::from_utf8(buf.to_vec()).unwrap()
    }

    #[test]
    fn a_string_is_escaped_wherever_its_special_character_is() {
        for special in (0..=0x7f).map(char::from).chain(['é', '\u{2028}']) {
            for position in [0, 63, 64, 130] {
                let text = format!("{}{special}y", "x".repeat(position));
                let mut buf = BytesMut::new();
                string(&mut buf, &text);
                assert_eq!(buf, serde_json::to_vec(&text).unwrap(), "{text:?}");
            }
        }
    }

    #[test]
    fn each_record_format_is_serialized() {
        let plain: Fields<'_> = (Some(b"k"), Some(b"\"v\"\n"), &[]);
        let binary: Fields<'_> = (None, Some(&[0xff]), &[("h", Some(b"x")), ("i", None)]);
        let cases = [
            (
                plain,
                JsonRecordFormat::Native,
                r#"{"partition":3,"offset":0,"timestamp":17,"key":"k","value":"\"v\"\n"}"#,
            ),
            (
                binary,
                JsonRecordFormat::Native,
                r#"{"partition":3,"offset":0,"timestamp":17,"key":null,"value":"/w==","value_encoding":"base64","headers":[{"name":"h","value":"x"},{"name":"i","value":null}]}"#,
            ),
            (
                plain,
                JsonRecordFormat::V2Json,
                "{\"topic\":\"t\",\"key\":\"k\",\"key_encoding\":\"utf8\",\"value\":\"v\"\n,\"partition\":3,\"offset\":0,\"timestamp\":17}",
            ),
            (
                binary,
                JsonRecordFormat::V2Json,
                r#"{"topic":"t","key":null,"value":"/w==","value_encoding":"base64","partition":3,"offset":0,"timestamp":17,"headers":[{"key":"h","value":"eA=="},{"key":"i","value":null}]}"#,
            ),
            // The text foo, and the JSON "foo".
            (
                (Some(b"foo"), Some(b"\"foo\""), &[]),
                JsonRecordFormat::V2Json,
                r#"{"topic":"t","key":"foo","key_encoding":"utf8","value":"foo","partition":3,"offset":0,"timestamp":17}"#,
            ),
            (
                plain,
                JsonRecordFormat::V2Text,
                r#"{"topic":"t","key":"k","value":"\"v\"\n","partition":3,"offset":0,"timestamp":17}"#,
            ),
            (
                plain,
                JsonRecordFormat::V2Binary,
                r#"{"topic":"t","key":"aw==","value":"InYiCg==","partition":3,"offset":0,"timestamp":17}"#,
            ),
        ];
        for (fields, format, expected) in cases {
            let actual = render(fields, format);
            assert_eq!(actual, expected);
            serde_json::from_str::<serde_json::Value>(&actual).unwrap();
        }
    }
}
