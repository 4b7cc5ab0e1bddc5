//! Request and response headers.

use super::wire::{Field, Input, Malformed, Output};
use super::{ApiRow, api_versions, find_api};
use crate::kafka::Request as _;
use bytes::{Bytes, BytesMut};

/// The header that precedes the body of every request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API key of the request.
    pub key: i16,
    /// The version of the request, and of its response.
    pub version: i16,
    /// The id that the response echoes, so that the client can match it to the request.
    pub correlation_id: i32,
    /// The client id specified by the client.
    pub client_id: Option<String>,
}

impl RequestHeader {
    /// Decodes the header of a request and returns it with the body. The header format depends on
    /// the API and version, so the tagged fields in the header of an unknown API cannot be decoded.
    pub fn decode(frame: Bytes) -> Result<(Self, Bytes), Malformed> {
        let mut input = Input::new(frame, 0, false);
        let key = i16::read(&mut input)?;
        let version = i16::read(&mut input)?;
        let correlation_id = i32::read(&mut input)?;
        // The client id never uses a compact length, even in flexible versions.
        let client_id = Option::<String>::read(&mut input)?;
        let flexible = find_api(key).is_some_and(|api| version >= api.flexible);
        let mut input = Input::new(input.rest(), version, flexible);
        input.tags(&mut |_, _| Ok(()))?;
        Ok((Self { key, version, correlation_id, client_id }, input.rest()))
    }

    /// Encodes a request frame: the length prefix, this header and `body`.
    pub fn encode(&self, api: &ApiRow, body: Vec<Bytes>) -> Vec<Bytes> {
        let mut output = Output::new(self.version, false);
        self.key.write(&mut output);
        self.version.write(&mut output);
        self.correlation_id.write(&mut output);
        self.client_id.write(&mut output);
        if self.version >= api.flexible {
            0i8.write(&mut output);
        }
        build_frame(output.finish(), body, 0)
    }

    /// Encodes the response frame for this request: the length prefix, the response header and
    /// `body`.
    /// Its length includes the [`streamed_bytes`](super::Batches::streamed_bytes) of the body.
    pub fn respond(&self, body: Vec<Bytes>, streamed_bytes: usize) -> Vec<Bytes> {
        let mut output = Output::new(self.version, false);
        self.correlation_id.write(&mut output);
        // An `ApiVersions` response never has a flexible header, because the client does not know
        // the broker's versions yet.
        let is_flexible = find_api(self.key).is_some_and(|api| self.version >= api.flexible);
        if is_flexible && self.key != api_versions::Request::KEY {
            0i8.write(&mut output);
        }
        build_frame(output.finish(), body, streamed_bytes)
    }
}

fn build_frame(header: Vec<Bytes>, body: Vec<Bytes>, streamed_bytes: usize) -> Vec<Bytes> {
    let bytes = header.iter().chain(&body).map(Bytes::len).sum::<usize>() + streamed_bytes;
    let length = i32::try_from(bytes).expect("a message is below 2 GiB").to_be_bytes();
    let mut first = BytesMut::from(&length[..]);
    for chunk in header {
        first.extend_from_slice(&chunk);
    }
    let mut body = body.into_iter().peekable();
    // Copy a small first chunk of the body into the header's buffer.
    if let Some(chunk) = body.next_if(|chunk| chunk.len() < 1024) {
        first.extend_from_slice(&chunk);
    }
    std::iter::once(first.freeze()).chain(body).collect()
}
