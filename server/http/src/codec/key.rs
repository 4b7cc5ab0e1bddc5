//! The forms of a key in a URL, and of its version in a header.

use crate::derives::ToSchema;
use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde::Deserialize;
use server_core::error::{Error, ErrorKind};
use std::fmt;

/// The encoding of a key in a URL.
#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum KeyEncoding {
    #[default]
    Utf8,
    Base64,
}

impl KeyEncoding {
    /// Returns the bytes of a key whose percent-encoding has been removed.
    pub(crate) fn decode(self, text: &str) -> Result<Bytes, Error> {
        match self {
            Self::Utf8 => Ok(Bytes::copy_from_slice(text.as_bytes())),
            Self::Base64 => URL_SAFE_NO_PAD
                .decode(text.trim_end_matches('='))
                .map(Bytes::from)
                .map_err(|error| {
                    let message = format!("the key is not base64url, with - and _: {error}");
                    Error::new(ErrorKind::InvalidRequest, message)
                }),
        }
    }
}

/// Adds a version as the `ETag`.
pub(crate) fn add_version(headers: &mut HeaderMap, version: impl fmt::Display) {
    let tag = HeaderValue::try_from(format!("\"{version}\"")).ok();
    headers.extend(tag.map(|tag| (header::ETAG, tag)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_has_a_form_that_is_a_plain_path_segment() {
        let cases: [(&str, Option<&[u8]>); 6] = [
            ("Li4", Some(b"..")),
            ("Li4=", Some(b"..")),
            ("=", Some(b"")),
            ("-_8", Some(&[0xfb, 0xff])),
            ("+/8", None),
            ("a", None),
        ];
        for (text, expected) in cases {
            assert_eq!(KeyEncoding::Base64.decode(text).ok().as_deref(), expected, "{text}");
        }
    }
}
