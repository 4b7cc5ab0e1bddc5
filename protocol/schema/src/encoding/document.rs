//! The JSON that is encoded. A `serde_json::Value` would round long numbers, reorder maps and hide
//! duplicate fields.

use super::Rejection;
use crate::error::Error;
use crate::limits::{DEPTH_MAX, JSON_MEMORY_MAX, RECORD_BYTES_MAX};
use base64::Engine;
use base64::prelude::{
    BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD,
};
use serde::de::IgnoredAny;
use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

/// The estimated memory of a parsed value, including the spare capacity of its container.
pub(crate) const VALUE_BYTES: usize = 64;
/// The estimated memory of an object without its values.
pub(crate) const OBJECT_BYTES: usize = 512;
/// The number of characters of a value that a message quotes.
const QUOTED_CHARS_MAX: usize = 48;

/// A JSON value. Numbers keep their text, and the names within an object are distinct.
#[derive(Debug)]
pub(crate) enum Json<'a> {
    Null,
    Bool(bool),
    Number(&'a str),
    String(Cow<'a, str>),
    Array(Vec<Self>),
    Object(Vec<Member<'a>>),
}

/// A name and its value in an object.
pub(crate) type Member<'a> = (Cow<'a, str>, Json<'a>);

impl<'a> Json<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, Rejection> {
        if text.len() > RECORD_BYTES_MAX {
            return Err(Rejection::limit(format_args!(
                "the JSON exceeds the limit of {RECORD_BYTES_MAX} bytes"
            )));
        }
        serde_json::from_str::<IgnoredAny>(text).map_err(Rejection::new)?;
        Splitter { rest: text, memory: 0 }.value(1)
    }

    /// Returns a member of an object.
    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        let Self::Object(members) = self else { return None };
        members.iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// Returns the text of a number or a string.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Number(text) => Some(text),
            Self::String(text) => Some(text),
            Self::Null | Self::Bool(_) | Self::Array(_) | Self::Object(_) => None,
        }
    }

    pub(crate) fn boolean(&self) -> Result<bool, Rejection> {
        let Self::Bool(value) = self else {
            return Err(Rejection::expected("true or false", self));
        };
        Ok(*value)
    }

    pub(crate) fn string(&self) -> Result<&str, Rejection> {
        let Self::String(text) = self else { return Err(Rejection::expected("a string", self)) };
        Ok(text)
    }

    pub(crate) fn array(&self) -> Result<&[Self], Rejection> {
        let Self::Array(items) = self else { return Err(Rejection::expected("an array", self)) };
        Ok(items)
    }

    pub(crate) fn object(&self) -> Result<&[Member<'a>], Rejection> {
        let Self::Object(members) = self else {
            return Err(Rejection::expected("an object", self));
        };
        Ok(members)
    }

    /// Reads base64 in the one spelling that the decoders write.
    pub(crate) fn base64(&self) -> Result<Vec<u8>, Rejection> {
        let bytes = BASE64_STANDARD.decode(self.string()?);
        bytes.map_err(|_invalid| Rejection::expected("padded base64", self))
    }

    /// Reads base64 in either alphabet, with or without padding.
    pub(crate) fn any_base64(&self) -> Result<Vec<u8>, Rejection> {
        let text = self.string()?;
        [&BASE64_STANDARD, &BASE64_STANDARD_NO_PAD, &BASE64_URL_SAFE, &BASE64_URL_SAFE_NO_PAD]
            .iter()
            .find_map(|engine| engine.decode(text).ok())
            .ok_or_else(|| Rejection::expected("base64", self))
    }
}

/// Describes the value briefly, for a message.
impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more =
            self.text().and_then(|text| text.chars().nth(QUOTED_CHARS_MAX)).map_or("", |_| "…");
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => value.fmt(f),
            Self::Number(text) => write!(f, "{text:.QUOTED_CHARS_MAX$}{more}"),
            Self::String(text) => write!(f, "\"{text:.QUOTED_CHARS_MAX$}{more}\""),
            Self::Array(_) => f.write_str("an array"),
            Self::Object(_) => f.write_str("an object"),
        }
    }
}

/// Splits text into values. The text is valid JSON, so separators can be skipped like whitespace.
struct Splitter<'a> {
    rest: &'a str,
    memory: usize,
}

impl<'a> Splitter<'a> {
    fn value(&mut self, depth: usize) -> Result<Json<'a>, Rejection> {
        self.memory += VALUE_BYTES;
        if self.memory > JSON_MEMORY_MAX {
            return Err(Rejection::limit(format_args!(
                "its values need more than the limit of {JSON_MEMORY_MAX} bytes of memory"
            )));
        }
        match self.peek() {
            Some(b'[' | b'{') if depth > DEPTH_MAX => Err(Rejection::limit(Error::too_deep())),
            Some(b'[') => self.array(depth),
            Some(b'{') => self.object(depth),
            Some(b'"') => self.string().map(Json::String),
            _ => {
                let end = self.rest.find([',', ']', '}']).unwrap_or(self.rest.len());
                Ok(match self.take(end).trim_end() {
                    "null" => Json::Null,
                    "true" => Json::Bool(true),
                    "false" => Json::Bool(false),
                    number => Json::Number(number),
                })
            }
        }
    }

    fn array(&mut self, depth: usize) -> Result<Json<'a>, Rejection> {
        self.take(1);
        let mut items = Vec::new();
        while self.peek() != Some(b']') {
            items.push(
                self.value(depth + 1).map_err(|rejection| rejection.in_element(items.len()))?,
            );
        }
        self.take(1);
        Ok(Json::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Json<'a>, Rejection> {
        self.memory += OBJECT_BYTES;
        self.take(1);
        let mut members = Vec::new();
        while self.peek() != Some(b'}') {
            let name = self.string()?;
            let value = self.value(depth + 1).map_err(|rejection| rejection.in_field(&name))?;
            members.push((name, value));
        }
        self.take(1);
        let mut names = HashSet::with_capacity(members.len());
        if let Some((name, _)) = members.iter().find(|(name, _)| !names.insert(name)) {
            return Err(Rejection::new("the field appears twice").in_field(name));
        }
        Ok(Json::Object(members))
    }

    fn string(&mut self) -> Result<Cow<'a, str>, Rejection> {
        let mut is_escaped = false;
        let length = self.rest.bytes().skip(1).position(|byte| {
            let is_end = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        });
        let literal = self.take(length.expect("a valid string ends") + 2);
        if !literal.contains('\\') {
            return Ok(Cow::Borrowed(literal.trim_matches('"')));
        }
        let text = serde_json::from_str(literal).map(Cow::Owned);
        text.map_err(|_invalid| Rejection::new("a string contains an unpaired surrogate"))
    }

    /// Moves to the next value or closing bracket, and returns its first byte.
    fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_start_matches([',', ':', ' ', '\n', '\r', '\t']);
        self.rest.bytes().next()
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }
}
