//! Conversion between records and JSON. Neither direction builds an intermediate tree: a record is
//! copied from the request body straight into its batch, and from its batch straight into the
//! response.
//!
//! | format | key or value in a request | in a response |
//! |---|---|---|
//! | native | a string is stored as UTF-8; other JSON is stored as its source text | a string |
//! | v2 json | any JSON is stored as its source text (a string with its quotes) | the stored JSON, or a string if it is not JSON |
//! | v2 binary | a base64 string | a base64 string |
//! | v2 text | a string is stored as UTF-8 | a string |
//!
//! `null` means null in every format. JSON stored as source text is normalized first
//! ([`protocol::canonical`]). In both directions, `key_encoding` and `value_encoding` override the
//! format's default encoding of a string: `utf8` for its text, `base64` for its decoded bytes. A
//! fetched record can therefore be produced again without any change to its bytes. That includes a
//! record that was read with `decode` (see [`decoded`]).

use super::media::MediaType;

mod headers;
mod read;
pub(crate) mod shape;
mod write;

pub(crate) use headers::{HEADERS_MAX, Headers};
pub(crate) use read::{IncomingRecord, RecordParser, SCHEMA_FIELDS, json_bytes};
pub(crate) use write::{DecodedField, Decodings, native, native_with_topic, v2, v2_decoded};

/// The JSON representation of keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JsonRecordFormat {
    /// The format of the native API.
    Native,
    /// `application/vnd.kafka.json.v2+json`.
    V2Json,
    /// `application/vnd.kafka.binary.v2+json`.
    V2Binary,
    /// `application/vnd.kafka.text.v2+json`.
    V2Text,
}

impl JsonRecordFormat {
    /// Returns the record format of a media type.
    pub(crate) const fn from_media_type(media: MediaType) -> Self {
        match media {
            MediaType::V2Json => Self::V2Json,
            MediaType::V2Binary => Self::V2Binary,
            MediaType::V2Text => Self::V2Text,
            MediaType::Json
            | MediaType::Ndjson
            | MediaType::EventStream
            | MediaType::Octets
            | MediaType::Batches
            | MediaType::V2 => Self::Native,
        }
    }
}

/// Standard base64. Padding is optional on input and always written on output.
pub(crate) const BASE64: base64::engine::GeneralPurpose = base64::engine::GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    base64::engine::GeneralPurposeConfig::new()
        .with_decode_padding_mode(base64::engine::DecodePaddingMode::Indifferent),
);
