//! The versions of keys, and the conditions that writes put on them.

use crate::error::{Error, ErrorKind};
use bytes::Bytes;
use protocol::PartitionId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use uuid::Uuid;

/// The maximum size of a key that is looked up or has a condition.
pub const KEY_BYTES_MAX: usize = 4096;
/// The maximum number of conditions in a request.
pub const CONDITIONS_MAX: usize = 100;
/// The number of a key's bytes that a message shows.
const QUOTED_BYTES_MAX: usize = 100;

/// The position of a key's record. Its text is `TAG.PARTITION.OFFSET`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyVersion {
    /// The first digits of the topic's id, so that no version matches in a recreated topic.
    tag: u32,
    pub partition: u32,
    pub offset: u64,
}

/// The precondition of a conditional write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// The key has no record, or its newest record is a tombstone.
    Absent,
    Present,
    /// The key's newest record, which may be a tombstone, has this version.
    Version(KeyVersion),
}

/// A condition on one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCondition {
    pub key: Bytes,
    pub expected: Expected,
    /// See [`KeyPlacement::hashed_over`].
    pub hashed_over: Option<u32>,
}

/// The partition that a lookup has chosen for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPlacement {
    pub partition: PartitionId,
    /// For a new key, the partition count from which its partition was computed.
    pub hashed_over: Option<u32>,
}

impl KeyVersion {
    /// A version that no record has.
    pub const NONE: Self = Self { tag: 0, partition: u32::MAX, offset: 0 };

    pub fn new(topic: Uuid, partition: u32, offset: u64) -> Self {
        Self { tag: topic.as_fields().0, partition, offset }
    }
}

impl fmt::Display for KeyVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}.{}.{}", self.tag, self.partition, self.offset)
    }
}

/// Also accepts a version as an `ETag`. A proxy that compresses a response weakens its tag, which
/// still names the same record.
impl FromStr for KeyVersion {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        // A script that takes the version from a weak tag may have removed only its quotes.
        let tag = text.strip_prefix("W/").unwrap_or(text);
        let bare = tag.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(tag);
        let parse = || {
            let (tag, rest) = bare.split_once('.')?;
            let (partition, offset) = rest.split_once('.')?;
            Some(Self {
                tag: u32::from_str_radix(tag, 16).ok()?,
                partition: partition.parse().ok()?,
                offset: offset.parse::<i64>().ok()?.try_into().ok()?,
            })
        };
        parse().filter(|version| version.to_string() == bare).ok_or_else(|| {
            let message =
                format!("{bare:?} is neither the ETag of a key nor the `next` of its history");
            Error::new(ErrorKind::InvalidRequest, message)
        })
    }
}

impl Expected {
    /// Parses the values of `If-Match` and `If-None-Match`.
    pub fn parse(
        if_match: Option<&str>,
        if_none_match: Option<&str>,
    ) -> Result<Option<Self>, Error> {
        let invalid = |message| Err(Error::new(ErrorKind::InvalidRequest, message));
        match (if_match, if_none_match) {
            (None, None) => Ok(None),
            (Some("*"), None) => Ok(Some(Self::Present)),
            (Some(version), None) => Ok(Some(Self::Version(version.parse()?))),
            (None, Some("*")) => Ok(Some(Self::Absent)),
            (None, Some(_)) => invalid("If-None-Match, or if_none_match, must be * in a write"),
            (Some(_), Some(_)) => invalid("a key has either If-Match or If-None-Match, not both"),
        }
    }

    /// Returns whether the precondition holds. `newest` is the version of the key's newest record,
    /// and whether that record is a tombstone.
    pub fn holds(self, newest: Option<(KeyVersion, bool)>) -> bool {
        let has_value = newest.is_some_and(|(_, is_tombstone)| !is_tombstone);
        match self {
            Self::Absent => !has_value,
            Self::Present => has_value,
            Self::Version(expected) => newest.is_some_and(|(version, _)| version == expected),
        }
    }
}

/// Returns the start of a key for a message.
pub fn quote_key(key: &[u8]) -> String {
    let start = key.get(..QUOTED_BYTES_MAX).unwrap_or(key);
    let rest = if start.len() < key.len() { "…" } else { "" };
    format!("{:?}{rest}", String::from_utf8_lossy(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: KeyVersion = KeyVersion { tag: 0xab, partition: 3, offset: 41 };

    #[test]
    fn a_version_is_parsed_bare_or_as_a_tag() {
        for text in ["000000ab.3.41", "\"000000ab.3.41\"", "W/\"000000ab.3.41\""] {
            assert_eq!(text.parse(), Ok(VERSION), "{text}");
        }
        for text in
            ["", "41", "\"41\"", "ab.3.41", "000000ab.3.+41", "000000ab.3.-1", "\"000000ab.3.41"]
        {
            assert!(text.parse::<KeyVersion>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_tombstone_is_absent_but_has_a_version() {
        let states = [
            None,
            Some((VERSION, true)),
            Some((VERSION, false)),
            Some((KeyVersion { offset: 42, ..VERSION }, false)),
            Some((KeyVersion { tag: 1, ..VERSION }, false)),
        ];
        for (expected, results) in [
            (Expected::Absent, [true, true, false, false, false]),
            (Expected::Present, [false, false, true, true, true]),
            (Expected::Version(VERSION), [false, true, true, false, false]),
        ] {
            assert_eq!(states.map(|newest| expected.holds(newest)), results, "{expected:?}");
        }
    }
}
