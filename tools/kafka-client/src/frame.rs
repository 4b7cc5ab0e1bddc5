//! Encodes request frames and decodes response frames, for clients that do their own I/O.

use crate::{Error, ErrorKind};
use bytes::Bytes;
use protocol::kafka::{
    ApiRow, Field, Input, Malformed, Request, RequestHeader, api_versions, encode, find_api,
};

/// Encodes a request with its length prefix and header.
pub fn encode_request<R: Request>(
    version: i16,
    correlation_id: i32,
    client_id: &str,
    request: &R,
) -> Bytes {
    add_header(api::<R>(), version, correlation_id, client_id, encode_body(version, request))
}

/// Decodes a response without its length prefix. Returns the correlation id, which the caller
/// checks, and the body.
pub fn decode_response<R: Request>(
    version: i16,
    frame: Bytes,
) -> Result<(i32, R::Response), Malformed> {
    let (correlation_id, body) = split_header(api::<R>(), version, frame)?;
    Ok((correlation_id, R::decode_response(body, version)?))
}

pub(crate) fn api<R: Request>() -> &'static ApiRow {
    find_api(R::KEY).expect("every request type is in the table of APIs")
}

pub(crate) fn encode_body<R: Request>(version: i16, request: &R) -> Vec<Bytes> {
    encode(request, version, version >= R::FLEXIBLE)
}

pub(crate) fn add_header(
    api: &ApiRow,
    version: i16,
    correlation_id: i32,
    client_id: &str,
    body: Vec<Bytes>,
) -> Bytes {
    let client_id = Some(client_id.to_owned());
    let header = RequestHeader { key: api.key, version, correlation_id, client_id };
    header.encode(api, body).concat().into()
}

pub(crate) fn split_header(
    api: &ApiRow,
    version: i16,
    frame: Bytes,
) -> Result<(i32, Bytes), Malformed> {
    // An `ApiVersions` response has the same header in every version (KIP-511).
    let is_flexible = version >= api.flexible && api.key != api_versions::Request::KEY;
    let mut input = Input::new(frame, version, is_flexible);
    let correlation_id = i32::read(&mut input)?;
    input.tags(&mut |_, _| Ok(()))?;
    Ok((correlation_id, input.rest()))
}

pub(crate) fn malformed(api: &str, cause: Malformed) -> Error {
    Error::new(ErrorKind::Protocol, format!("cannot decode the {api} response: {cause}"))
}

pub(crate) fn check_correlation_id(api: &str, sent: i32, received: i32) -> Result<(), Error> {
    if received == sent {
        return Ok(());
    }
    let message = format!("the {api} response has correlation id {received}, not {sent}");
    Err(Error::new(ErrorKind::Protocol, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::kafka::metadata;

    #[test]
    fn tagged_fields_are_skipped_only_in_flexible_headers() {
        let frame = Bytes::from_static(b"\0\0\0\x07\x01\x05\x02abbody");
        let split = |api, version| split_header(api, version, frame.clone()).unwrap();
        assert_eq!(split(api::<metadata::Request>(), 9), (7, "body".into()));
        assert_eq!(split(api::<metadata::Request>(), 8), (7, frame.slice(4..)));
        assert_eq!(split(api::<api_versions::Request>(), 3), (7, frame.slice(4..)));
    }
}
