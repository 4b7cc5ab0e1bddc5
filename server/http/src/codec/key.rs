//! The forms of a key in a URL, and of its version in a header.

use crate::derives::ToSchema;
use axum::http::HeaderName;
use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde::Deserialize;
use server_core::error::{Error, ErrorKind};
use std::borrow::Cow;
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

/// Returns the entity tags that a header lists, with their quotes. A proxy that compresses a
/// response weakens its tag, which still names the same content, so `W/` is removed.
pub(crate) fn entity_tags<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let lists = headers.get_all(name).into_iter().map(|list| list.to_str().unwrap_or_default());
    lists.flat_map(|list| list.split(',')).map(|tag| tag.trim().trim_start_matches("W/"))
}

/// Returns a path for a log or an event, without the key that it may have.
pub(crate) fn without_key(path: &str) -> Cow<'_, str> {
    let split = path.strip_prefix("/v1/topics/").and_then(|rest| rest.split_once('/'));
    // This also covers paths that match no route, such as one whose key has a plain slash.
    let Some((topic, rest)) = split else { return path.into() };
    let Some(key) = rest.strip_prefix("keys/") else { return path.into() };
    let suffix = if key.ends_with("/records") { "/records" } else { "" };
    format!("/v1/topics/{topic}/keys/{{key}}{suffix}").into()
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
    fn a_logged_path_has_no_key() {
        for (path, logged) in [
            ("/v1/topics/t/keys/ada@x.org", "/v1/topics/t/keys/{key}"),
            ("/v1/topics/t/keys/a/b/records", "/v1/topics/t/keys/{key}/records"),
            ("/v1/topics/keys/keys/records", "/v1/topics/keys/keys/{key}"),
            ("/v1/topics/keys/records", "/v1/topics/keys/records"),
        ] {
            assert_eq!(without_key(path), logged);
        }
    }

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
