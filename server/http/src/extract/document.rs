//! Extractor for the JSON body of an admin request. The body is small and is read completely.
//! Errors identify the invalid part.
//!
//! Any content type that REST Proxy clients use is accepted. REST Proxy v2 requests may omit it.

use super::body;
use crate::codec::{media, unique_names};
use crate::state::HttpState;
use axum::extract::{FromRequest, Request};
use axum::http::{Uri, header};
use serde::de::DeserializeOwned;
use server_core::error::{Error, ErrorKind};
use server_core::strict_json;

/// A parsed JSON body. A missing body is treated as an empty object.
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<HttpState> for JsonBody<T> {
    type Rejection = Error;

    async fn from_request(request: Request, state: &HttpState) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        let has_content_type = parts.headers.contains_key(header::CONTENT_TYPE);
        let received = body::receive_document(state, &parts, body).await?;
        let is_empty = received.bytes.trim_ascii().is_empty();
        if has_content_type || !(is_empty || is_v2(&parts.uri)) {
            media::check_json_content_type(&parts.headers)?;
        }
        let text = if is_empty { b"{}" } else { check_utf8(&received.bytes)? };
        let document = strict_json::from_slice(text).map_err(|error| malformed(&error))?;
        unique_names::check(text).map_err(|error| malformed(&error))?;
        Ok(Self(document))
    }
}

fn malformed(error: &serde_json::Error) -> Error {
    Error::new(ErrorKind::MalformedJson, format!("invalid request body: {error}"))
}

fn is_v2(uri: &Uri) -> bool {
    ["/topics", "/consumers"].iter().any(|prefix| uri.path().starts_with(prefix))
}

/// Checks that a body is non-empty UTF-8, and returns it without the byte order mark that some
/// editors add.
pub(crate) fn check_utf8(body: &[u8]) -> Result<&[u8], Error> {
    const UTF8_BOM: &[u8] = &[0xef, 0xbb, 0xbf];
    let malformed = |message: String| Err(Error::new(ErrorKind::MalformedJson, message));
    // JSON starts with two ASCII characters, so a byte order mark or a zero byte there indicates
    // UTF-16 or UTF-32.
    if matches!(body, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, ..] | [_, 0, ..]) {
        return malformed("the body is UTF-16 or UTF-32; JSON must be UTF-8".to_owned());
    }
    let text = body.strip_prefix(UTF8_BOM).unwrap_or(body);
    if text.trim_ascii().is_empty() {
        return malformed("the body is empty".to_owned());
    }
    if let Err(error) = std::str::from_utf8(text) {
        let position = error.valid_up_to();
        let byte = text.get(position).copied().unwrap_or_default();
        let line = text.get(..position).unwrap_or_default().split(|byte| *byte == b'\n').count();
        return malformed(format!(
            "the body is not UTF-8, which JSON requires: byte {position} (line {line}) is {byte:#04x}, which may be a \
            character in another encoding"
        ));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_utf8_bom_is_ignored_and_empty_or_non_utf8_bodies_are_reported() {
        assert_eq!(check_utf8(b"\xef\xbb\xbf{}").unwrap(), b"{}");
        assert_eq!(check_utf8(b" {}").unwrap(), b" {}");
        for (body, expected) in [
            (&b""[..], "empty"),
            (b" \r\n", "empty"),
            (b"\xef\xbb\xbf", "empty"),
            (b"\xff\xfe{\0}\0", "UTF-16"),
            (b"\xfe\xff\0{\0}", "UTF-16"),
            (b"{\0}\0", "UTF-16"),
            (b"\0\0\0{\0\0\0}", "UTF-32"),
            (b"{\"records\":\n[{\"value\":\"\xe9\"}]}", "byte 23 (line 2) is 0xe9"),
        ] {
            let error = check_utf8(body).unwrap_err();
            assert!(error.message.contains(expected), "{error}");
        }
    }
}
