//! The JSON lines that `kcat -J` prints. Their strings hold the raw bytes of a record, so they need
//! not be UTF-8.

use super::ParsedRecord;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// A line. The fields that kcat adds when it decodes a record are rejected, because the record's
/// bytes are then lost.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope {
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(rename = "broker")]
    _broker: Option<IgnoredAny>,
    #[serde(rename = "tstype")]
    _timestamp_type: Option<IgnoredAny>,
    partition: Option<u32>,
    /// The timestamp, or -1 if there is none.
    ts: Option<i64>,
    /// Names and values in turn.
    #[serde(default)]
    headers: Vec<Option<Bytes>>,
    key: Option<Bytes>,
    payload: Option<Bytes>,
}

/// Returns whether the first line of `text` has the fields by which kcat's output is recognized.
pub fn is_envelope(text: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Telltale {
        #[serde(rename = "ts")]
        _ts: IgnoredAny,
        #[serde(rename = "payload")]
        _payload: IgnoredAny,
    }
    let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
    line.starts_with(b"{") && serde_json::from_slice::<Telltale>(line).is_ok()
}

/// Parses a line. The error completes a sentence that starts with the line number.
pub fn parse(line: &[u8]) -> Result<ParsedRecord<'static>, String> {
    let envelope: Envelope = serde_json::from_slice(line).map_err(|error| {
        format!("is not a record as kcat -J prints it without a deserializer (-s): {error}")
    })?;
    let owned = |bytes: &Option<Bytes>| bytes.as_ref().map(|bytes| Cow::Owned(bytes.to_vec()));
    let header = |pair: &[Option<Bytes>]| match pair {
        [Some(name), value] => Some((String::from_utf8(name.to_vec()).ok()?.into(), owned(value))),
        _ => None,
    };
    let headers: Option<Vec<_>> = envelope.headers.chunks(2).map(header).collect();
    Ok(ParsedRecord {
        partition: envelope.partition,
        timestamp: envelope.ts.filter(|ms| *ms >= 0),
        key: owned(&envelope.key),
        value: owned(&envelope.payload),
        headers: headers.ok_or("has headers that are not pairs of a name and a value")?,
        ..ParsedRecord::default()
    })
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    const START: &[u8] =
        br#"{"topic":"t","partition":2,"offset":0,"tstype":"create","ts":17,"broker":1,"#;

    #[test]
    fn a_record_keeps_its_bytes_nulls_and_headers() {
        let rest =
            b"\"headers\":[\"a\",\"b\",\"a\",null],\"key\":null,\"payload\":\"\xff\\u0001\"}";
        let line = [START, rest].concat();
        let record = parse(&line).unwrap();
        assert_eq!((record.partition, record.timestamp), (Some(2), Some(17)));
        assert_eq!((record.key, record.value.as_deref()), (None, Some(&b"\xff\x01"[..])));
        assert_eq!(record.headers, [("a".into(), Some(b"b".into())), ("a".into(), None)]);
    }

    #[test]
    fn a_record_that_cannot_be_restored_is_rejected() {
        for (rest, expected) in [
            (r#""value_schema_id":1,"payload":{"a":1}}"#, "without a deserializer"),
            (r#""headers":["a"],"payload":null}"#, "not pairs"),
        ] {
            let error = parse(&[START, rest.as_bytes()].concat()).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
