//! The version of a key, and the conditions that a write can place on it.

use crate::Error;
use reqwest::header::{HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use serde::Serialize;
use std::fmt;
use std::str::FromStr;

/// Identifies the newest record of a key. It is opaque text, which can be stored and parsed again.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize)]
#[serde(transparent)]
pub struct Version(String);

impl Version {
    /// Returns the version as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Version {
    type Err = Error;

    /// Also accepts an `ETag`, even if a proxy that compresses responses has marked it as weak.
    fn from_str(text: &str) -> Result<Self, Error> {
        let tag = text.strip_prefix("W/").unwrap_or(text);
        let version = tag.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
        // These characters would change the meaning of `If-Match`.
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b',' | b'*');
        if version.is_empty() || !version.bytes().all(is_allowed) {
            return Err(Error::Invalid(format!("{text:?} is not the version of a key")));
        }
        Ok(Self(version.to_owned()))
    }
}

/// The state that a key must have for a write to take effect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Condition {
    /// The key may have any state.
    #[default]
    Always,
    /// The key's newest record, which may be a tombstone, has this version.
    Version(Version),
    /// The key has no record, or its newest record is a tombstone.
    Absent,
    /// The key has a value.
    Present,
}

impl Condition {
    /// Returns the request header that states the condition.
    pub(crate) fn header(&self) -> Option<(HeaderName, HeaderValue)> {
        match self {
            Self::Always => None,
            Self::Version(version) => {
                let tag = HeaderValue::from_str(&format!("\"{version}\""));
                Some((IF_MATCH, tag.expect("a version is visible ASCII")))
            }
            Self::Absent => Some((IF_NONE_MATCH, HeaderValue::from_static("*"))),
            Self::Present => Some((IF_MATCH, HeaderValue::from_static("*"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_parsed_from_text_or_a_tag_and_cannot_widen_a_condition() {
        for text in ["6777.3.41", "\"6777.3.41\"", "W/\"6777.3.41\""] {
            assert_eq!(text.parse::<Version>().unwrap().as_str(), "6777.3.41");
        }
        for text in ["", "\"\"", "*", "a,b", "a\"", "a b", "a\n", "é"] {
            assert!(matches!(text.parse::<Version>(), Err(Error::Invalid(_))), "{text:?}");
        }
    }
}
