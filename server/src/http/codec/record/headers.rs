//! A record's headers as JSON: either `[{"name": "a", "value": "b"}]`, which preserves order and duplicates, or the
//! short form `{"a": "b"}`. A binary value has `"encoding": "base64"`. The form that Karapace and the Strimzi bridge
//! use, `[{"key": "a", "value": "Yg=="}]` with values always in base64, is also accepted.

use super::BASE64;
use base64::Engine;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::borrow::Cow;
use std::fmt;

/// The maximum number of headers in one record. During parsing, each header uses more memory than its encoded size.
pub(in crate::http) const HEADERS_MAX: usize = 10_000;

/// An explicit encoding of bytes as a JSON string, which overrides the default of the record format.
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
pub(in crate::http) struct Headers<'a>(Vec<(Cow<'a, str>, Value<'a>)>);

/// A header value, borrowed from the request where possible.
type Value<'a> = Option<Cow<'a, [u8]>>;

impl<'a> Headers<'a> {
    /// Creates an empty list of headers.
    pub(in crate::http) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Appends a header to the list.
    pub(in crate::http) fn push(&mut self, name: Cow<'a, str>, value: Value<'a>) {
        self.0.push((name, value));
    }

    /// Returns an iterator over the names and values.
    pub(in crate::http) fn iter(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> + Clone + '_ {
        self.0.iter().map(|(name, value)| (name.as_ref(), value.as_deref()))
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
                        A::Error::custom(format_args!("header {name:?} is not base64: {error}"))
                    })?;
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

fn check_count<E: Error>(headers: &Headers<'_>) -> Result<(), E> {
    if headers.0.len() < HEADERS_MAX {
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
