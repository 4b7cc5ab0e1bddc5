//! The JSON that `rpk topic consume` prints. It omits an empty or null key, a null value and an
//! empty list of headers, and replaces each byte that is not UTF-8 with U+FFFD.

use super::ParsedRecord;
use serde::Deserialize;
use serde::de::IgnoredAny;
use server_core::strict_json;
use std::borrow::Cow;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope {
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    offset: Option<IgnoredAny>,
    partition: Option<u32>,
    /// The timestamp, or -1 if there is none.
    timestamp: Option<i64>,
    key: Option<String>,
    value: Option<String>,
    /// What `--meta-only` prints instead of the value.
    value_size: Option<IgnoredAny>,
    headers: Option<Vec<Header>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    key: String,
    value: Option<String>,
}

impl Envelope {
    /// Returns the first part of the record that contains U+FFFD.
    fn replaced_part(&self) -> Option<&'static str> {
        let headers = self.headers.iter().flatten();
        let headers = headers.flat_map(|header| [Some(&header.key), header.value.as_ref()]);
        [("key", self.key.as_ref()), ("value", self.value.as_ref())]
            .into_iter()
            .chain(headers.map(|text| ("header", text)))
            .find_map(|(part, text)| text?.contains(char::REPLACEMENT_CHARACTER).then_some(part))
    }
}

/// Returns whether a record is in rpk's format, and is not one that Ottla prints too.
pub fn is_envelope(json: &[u8]) -> bool {
    strict_json::from_slice(json).is_ok_and(|envelope: Envelope| match envelope.headers {
        Some(headers) => !headers.is_empty(),
        None => {
            json.starts_with(br#"{"topic":"#)
                && envelope.partition.and(envelope.timestamp).is_some()
        }
    })
}

/// Parses a record. The error completes a sentence that starts with its number.
pub fn parse(json: &[u8], is_lossy: bool) -> Result<ParsedRecord<'static>, String> {
    let envelope: Envelope = strict_json::from_slice(json)
        .map_err(|error| format!("is not a record as `rpk topic consume` prints it: {error}"))?;
    if envelope.value_size.is_some() {
        return Err("lacks its value; run rpk without --meta-only".to_owned());
    }
    // Without this check, any JSON object that lacks `value` would become a tombstone.
    if envelope.value.is_none() && envelope.offset.is_none() {
        return Err("has neither a value nor an offset, so rpk has not printed it".to_owned());
    }
    if !is_lossy && let Some(part) = envelope.replaced_part() {
        return Err(format!(
            "has a {part} with U+FFFD, which rpk prints in place of binary data; copy such records \
             with `ottla mirror` or `kcat -J`, or pass --input rpk-lossy to send the text as it is"
        ));
    }
    let bytes = |text: Option<String>| text.map(|text| Cow::Owned(text.into_bytes()));
    let headers = envelope.headers.into_iter().flatten();
    Ok(ParsedRecord {
        partition: envelope.partition,
        timestamp: envelope.timestamp.filter(|ms| *ms >= 0),
        key: bytes(envelope.key),
        value: bytes(envelope.value),
        headers: headers.map(|header| (header.key.into(), bytes(header.value))).collect(),
        ..ParsedRecord::default()
    })
}
