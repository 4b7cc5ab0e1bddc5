//! Rendering of records as JSON, directly into the response buffer.

use super::{BASE64, JsonRecordFormat};
use base64::Engine;
use bytes::{BufMut, BytesMut};
use protocol::batch::RecordRef;
use serde::Serialize;
use serde::de::IgnoredAny;

/// Writes `{"partition":0,"offset":5,"timestamp":1,"key":"k","value":"v","headers":[…]}`.
pub(in crate::http) fn native(to: &mut BytesMut, partition: u32, record: &RecordRef<'_>) {
    to.put_slice(b"{\"partition\":");
    native_from_partition(to, partition, record);
}

/// Writes a record in the native format, with `"topic":"t"` as its first field.
pub(in crate::http) fn native_of(
    to: &mut BytesMut,
    topic: &str,
    partition: u32,
    record: &RecordRef<'_>,
) {
    to.put_slice(b"{\"topic\":");
    json(to, topic);
    to.put_slice(b",\"partition\":");
    native_from_partition(to, partition, record);
}

fn native_from_partition(to: &mut BytesMut, partition: u32, record: &RecordRef<'_>) {
    json(to, &partition);
    place_and_time(to, record);
    text_field(to, "key", record.key);
    text_field(to, "value", record.value);
    headers(to, record);
    to.put_u8(b'}');
}

/// Writes `{"topic":"t","key":…,"value":…,"partition":0,"offset":5,"timestamp":1,"headers":[…]}`.
pub(in crate::http) fn v2(
    to: &mut BytesMut,
    form: JsonRecordFormat,
    topic: &str,
    partition: u32,
    record: &RecordRef<'_>,
) {
    to.put_slice(b"{\"topic\":");
    json(to, topic);
    for (name, bytes) in [("key", record.key), ("value", record.value)] {
        match (form, bytes) {
            (JsonRecordFormat::V2Json, Some(bytes)) => json_field(to, name, bytes),
            (JsonRecordFormat::V2Binary, Some(bytes)) => {
                field(to, name);
                base64_string(to, bytes);
            }
            (JsonRecordFormat::V2Text | JsonRecordFormat::Native, _) | (_, None) => {
                text_field(to, name, bytes);
            }
        }
    }
    to.put_slice(b",\"partition\":");
    json(to, &partition);
    place_and_time(to, record);
    v2_headers(to, record);
    to.put_u8(b'}');
}

fn place_and_time(to: &mut BytesMut, record: &RecordRef<'_>) {
    to.put_slice(b",\"offset\":");
    json(to, &record.offset);
    to.put_slice(b",\"timestamp\":");
    json(to, &record.timestamp);
}

/// Writes `,"NAME":`.
fn field(to: &mut BytesMut, name: &str) {
    to.put_slice(b",\"");
    to.put_slice(name.as_bytes());
    to.put_slice(b"\":");
}

/// Writes a field such as `,"NAME_encoding":"utf8"`, which overrides the format's default encoding of `NAME`.
fn encoding(to: &mut BytesMut, name: &str, encoding: &str) {
    to.put_slice(b",\"");
    to.put_slice(name.as_bytes());
    to.put_slice(b"_encoding\":\"");
    to.put_slice(encoding.as_bytes());
    to.put_u8(b'"');
}

/// Writes the bytes as a string if they are UTF-8, otherwise as base64 with an encoding field.
fn text_field(to: &mut BytesMut, name: &str, bytes: Option<&[u8]>) {
    field(to, name);
    let Some(bytes) = bytes else { return to.put_slice(b"null") };
    if let Ok(text) = std::str::from_utf8(bytes) {
        json(to, text);
    } else {
        base64_string(to, bytes);
        encoding(to, name, "base64");
    }
}

/// Writes the bytes unchanged if they are valid JSON, otherwise as a string with an encoding field. One invalid record
/// therefore does not make the whole page unreadable, and cannot be mistaken for a JSON string.
fn json_field(to: &mut BytesMut, name: &str, bytes: &[u8]) {
    let text = std::str::from_utf8(bytes).ok();
    if text.is_some_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()) {
        field(to, name);
        to.put_slice(bytes);
    } else {
        text_field(to, name, Some(bytes));
        if text.is_some() {
            encoding(to, name, "utf8");
        }
    }
}

/// Writes the headers in the format of Karapace and the Strimzi bridge. The field is omitted if there are no headers,
/// because other v2 clients do not know it.
fn v2_headers(to: &mut BytesMut, record: &RecordRef<'_>) {
    let mut before: &[u8] = b",\"headers\":[{\"key\":";
    for (name, value) in record.headers() {
        to.put_slice(before);
        before = b",{\"key\":";
        json(to, name.as_ref());
        to.put_slice(b",\"value\":");
        match value {
            None => to.put_slice(b"null"),
            Some(value) => base64_string(to, value),
        }
        to.put_u8(b'}');
    }
    if record.headers().next().is_some() {
        to.put_u8(b']');
    }
}

/// Writes the headers in the native format, or nothing if there are none.
fn headers(to: &mut BytesMut, record: &RecordRef<'_>) {
    let mut first = true;
    for (name, value) in record.headers() {
        to.put_slice(if first { b",\"headers\":[{\"name\":" } else { b",{\"name\":" });
        first = false;
        json(to, name.as_ref());
        to.put_slice(b",\"value\":");
        match value.map(|value| (value, std::str::from_utf8(value))) {
            None => to.put_slice(b"null"),
            Some((_, Ok(text))) => json(to, text),
            Some((bytes, Err(_))) => {
                base64_string(to, bytes);
                to.put_slice(b",\"encoding\":\"base64\"");
            }
        }
        to.put_u8(b'}');
    }
    if !first {
        to.put_u8(b']');
    }
}

fn base64_string(to: &mut BytesMut, bytes: &[u8]) {
    to.put_u8(b'"');
    let encoded = base64::encoded_len(bytes.len(), true).expect("the encoded length fits in usize");
    let start = to.len();
    to.resize(start + encoded, 0);
    let room = to.get_mut(start..).expect("the buffer was just resized");
    BASE64.encode_slice(bytes, room).expect("the buffer has the encoded length");
    to.put_u8(b'"');
}

/// Writes a number or an escaped string as JSON.
fn json<T: Serialize + ?Sized>(to: &mut BytesMut, value: &T) {
    serde_json::to_writer(to.writer(), value).expect("writing to a buffer cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression};

    type Fields<'a> = (Option<&'a [u8]>, Option<&'a [u8]>, &'a [(&'a str, Option<&'a [u8]>)]);

    fn written((key, value, headers): Fields<'_>, form: JsonRecordFormat) -> String {
        let mut builder = BatchBuilder::new();
        builder.push(17, key, value, headers.iter().copied());
        let records = builder.finish(Compression::None).decode(1000).unwrap();
        let record = records.iter().next().unwrap().unwrap();
        let mut to = BytesMut::new();
        match form {
            JsonRecordFormat::Native => native(&mut to, 3, &record),
            JsonRecordFormat::V2Json | JsonRecordFormat::V2Binary | JsonRecordFormat::V2Text => {
                v2(&mut to, form, "t", 3, &record);
            }
        }
        String::from_utf8(to.to_vec()).unwrap()
    }

    #[test]
    fn each_record_format_is_serialized() {
        let plain: Fields<'_> = (Some(b"k"), Some(b"\"v\"\n"), &[]);
        let binary: Fields<'_> = (None, Some(&[0xff]), &[("h", Some(b"x")), ("i", None)]);
        let rows = [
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
        for (fields, form, expected) in rows {
            let found = written(fields, form);
            assert_eq!(found, expected);
            serde_json::from_str::<serde_json::Value>(&found).unwrap();
        }
    }
}
