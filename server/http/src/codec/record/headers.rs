//! A record's headers as JSON: either `[{"name": "a", "value": "b"}]`, which preserves order and
//! duplicates, or the short form `{"a": "b"}`. A binary value has `"encoding": "base64"`. The form
//! that Karapace and the Strimzi bridge use, `[{"key": "a", "value": "Yg=="}]` with values always
//! in base64, is also accepted.
//!
//! Users of the native API often write `key` and mean a text value. If that text happens to be
//! valid base64, decoding it would silently store other bytes, so the native format rejects such
//! [ambiguous](Headers::ambiguous) headers.

use super::BASE64;
use base64::Engine;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::borrow::Cow;
use std::fmt;

/// The maximum number of headers in one record. During parsing, each header uses more memory than
/// its encoded size.
pub(crate) const HEADERS_MAX: usize = 10_000;

/// An explicit encoding of bytes as a JSON string, which overrides the default of the record
/// format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Encoding {
    /// The bytes are the string's UTF-8 text.
    Utf8,
    /// The bytes are the base64-decoded string.
    Base64,
}

/// The ordered headers of a record.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Headers<'a> {
    list: Vec<(Cow<'a, str>, Value<'a>)>,
    /// The index of the first header whose value was decoded as base64 by default, but could be
    /// plain text.
    first_ambiguous: Option<usize>,
}

/// A header value, borrowed from the request where possible.
type Value<'a> = Option<Cow<'a, [u8]>>;

impl<'a> Headers<'a> {
    /// Creates an empty list of headers.
    pub(crate) const fn new() -> Self {
        Self { list: Vec::new(), first_ambiguous: None }
    }

    /// Appends a header to the list.
    pub(crate) fn push(&mut self, name: Cow<'a, str>, value: Value<'a>) {
        self.list.push((name, value));
    }

    /// Returns an iterator over the names and values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> + Clone + '_ {
        self.list.iter().map(|(name, value)| (name.as_ref(), value.as_deref()))
    }

    /// Returns the headers whose names are not excluded.
    pub(crate) fn without(&self, is_excluded: impl Fn(&str) -> bool) -> Self {
        let list = self.list.iter().filter(|(name, _)| !is_excluded(name)).cloned().collect();
        Self { list, first_ambiguous: None }
    }

    /// Returns the name of the first header that uses `key` without an `encoding`, and whose value
    /// could be either base64 or plain text.
    pub(super) fn ambiguous(&self) -> Option<&str> {
        self.list.get(self.first_ambiguous?).map(|(name, _)| name.as_ref())
    }
}

/// A JSON string, borrowed from the input if it has no escapes.
#[derive(serde::Deserialize)]
struct JsonString<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
    #[serde(borrow, default)]
    name: Option<JsonString<'a>>,
    #[serde(borrow, default)]
    key: Option<JsonString<'a>>,
    #[serde(borrow, default)]
    value: Option<JsonString<'a>>,
    #[serde(default)]
    encoding: Option<Encoding>,
}

impl<'de: 'a, 'a> Deserialize<'de> for Headers<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(HeadersVisitor)
    }
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Headers<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("headers as [{\"name\", \"value\"}] or {name: value}")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Headers::new())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut headers = Headers::new();
        while let Some(Header { name, key, value, encoding }) = seq.next_element()? {
            check_count::<A::Error>(&headers)?;
            let (name, default_encoding) = match (name, key) {
                (Some(JsonString(name)), None) => (name, Encoding::Utf8),
                (None, Some(JsonString(key))) => (key, Encoding::Base64),
                (None, None) | (Some(_), Some(_)) => {
                    return Err(A::Error::custom("a header must have either `name` or `key`"));
                }
            };
            let value = match (value, encoding.unwrap_or(default_encoding)) {
                (None, _) => None,
                (Some(JsonString(text)), Encoding::Utf8) => Some(utf8_bytes(text)),
                (Some(JsonString(text)), Encoding::Base64) => {
                    let decoded = BASE64.decode(text.as_bytes()).map_err(|error| {
                        let hint = "for a text value, use `name` and no `encoding`";
                        A::Error::custom(format_args!(
                            "header {name:?} is not base64 ({hint}): {error}"
                        ))
                    })?;
                    if encoding.is_none() && !is_evidently_base64(&text, &decoded) {
                        headers.first_ambiguous.get_or_insert(headers.list.len());
                    }
                    Some(Cow::Owned(decoded))
                }
            };
            headers.push(name, value);
        }
        Ok(headers)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut headers = Headers::new();
        while let Some((JsonString(name), value)) =
            map.next_entry::<JsonString<'de>, Option<JsonString<'de>>>()?
        {
            check_count::<A::Error>(&headers)?;
            headers.push(name, value.map(|JsonString(text)| utf8_bytes(text)));
        }
        Ok(headers)
    }
}

/// Returns whether `text` is padded or decodes to readable text. Plain text almost never does
/// either.
fn is_evidently_base64(text: &str, decoded: &[u8]) -> bool {
    let is_readable = str::from_utf8(decoded).is_ok_and(|plain| !plain.contains(char::is_control));
    text.ends_with('=') || (text.len().is_multiple_of(4) && is_readable)
}

fn check_count<E: Error>(headers: &Headers<'_>) -> Result<(), E> {
    if headers.list.len() < HEADERS_MAX {
        return Ok(());
    }
    Err(E::custom(format_args!("more than {HEADERS_MAX} headers in one record")))
}

fn utf8_bytes(text: Cow<'_, str>) -> Cow<'_, [u8]> {
    match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    }
}
