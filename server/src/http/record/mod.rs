//! Records as JSON, in and out. Neither way builds a tree: a record goes from the body's bytes into its
//! batch, and from its batch into the answer's bytes.
//!
//! | form | a key or value, in | out |
//! |---|---|---|
//! | native | a string is its UTF-8 text; other JSON is its own text | a string |
//! | v2 json | any JSON is its own text (a string with its quotes) | the JSON it is; a string if it is none |
//! | v2 binary | a base64 string | a base64 string |
//! | v2 text | a string is its UTF-8 text | a string |
//!
//! `null` is null everywhere. JSON that is stored as its own text has one spelling ([`protocol::canonical`]). Where a string
//! stands for other bytes than its form says, `key_encoding` and `value_encoding` tell for which, in and out:
//! `utf8` for its text, `base64` for what it decodes to. So what was read can be sent again, and is the same.

use super::media::Media;

mod headers;
mod read;
pub(super) mod shape;
mod write;

pub(super) use headers::{HEADERS_MAX, Headers};
pub(super) use read::{Incoming, Reader, json_bytes};
pub(super) use write::{native, native_of, v2};

/// How keys and values stand in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// The native form.
    Native,
    /// `application/vnd.kafka.json.v2+json`.
    V2Json,
    /// `application/vnd.kafka.binary.v2+json`.
    V2Binary,
    /// `application/vnd.kafka.text.v2+json`.
    V2Text,
}

impl Form {
    /// The form of the records in a body of this type.
    pub(super) const fn of(media: Media) -> Self {
        match media {
            Media::V2Json => Self::V2Json,
            Media::V2Binary => Self::V2Binary,
            Media::V2Text => Self::V2Text,
            Media::Json
            | Media::Ndjson
            | Media::EventStream
            | Media::Octets
            | Media::Batches
            | Media::V2 => Self::Native,
        }
    }
}

/// Standard base64; padding may be left out by the sender, and is always written.
pub(super) const BASE64: base64::engine::GeneralPurpose = base64::engine::GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    base64::engine::GeneralPurposeConfig::new()
        .with_decode_padding_mode(base64::engine::DecodePaddingMode::Indifferent),
);
