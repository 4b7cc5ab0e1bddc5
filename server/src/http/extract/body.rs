//! Reading and decompressing request bodies within size and time limits.

use crate::client_limits::MemoryReservation;
use crate::error::{Error, ErrorKind};
use crate::http::codec::decompress::{self, ContentEncoding};
use crate::http::limits::Limits;
use crate::http::state::HttpState;
use crate::stages::{self, Stage};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use tokio::time::{Instant, timeout_at};

/// A request body and its share of the memory budget, which is released on drop.
pub(in crate::http) struct ReceivedBody {
    /// The decompressed body.
    pub(in crate::http) bytes: Bytes,
    share: MemoryReservation,
}

/// The size limits of a body, as sent and after decompression.
#[derive(Debug, Clone, Copy)]
struct BodySizeLimits {
    sent: usize,
    inflated: usize,
}

/// Reads the complete body of a produce request.
pub(in crate::http) async fn receive(
    state: &HttpState,
    head: &Parts,
    body: Body,
) -> Result<ReceivedBody, Error> {
    let Limits { body_bytes_max: sent, inflated_bytes_max: inflated, .. } = state.limits;
    receive_within(state, head, body, BodySizeLimits { sent, inflated }).await
}

/// Reads the complete body of an admin request, and reserves memory for its parsed form.
pub(in crate::http) async fn receive_document(
    state: &HttpState,
    head: &Parts,
    body: Body,
) -> Result<ReceivedBody, Error> {
    /// The worst-case ratio of a parsed JSON value's memory to the length of its text.
    const GROWTH: usize = 16;
    let most = state.limits.document_bytes_max.min(state.limits.body_bytes_max);
    let bounds = BodySizeLimits { sent: most, inflated: most };
    let mut received = receive_within(state, head, body, bounds).await?;
    received.share.cover(received.bytes.len().saturating_mul(GROWTH))?;
    Ok(received)
}

async fn receive_within(
    state: &HttpState,
    head: &Parts,
    body: Body,
    most: BodySizeLimits,
) -> Result<ReceivedBody, Error> {
    let coding = coding(&head.headers)?;
    let mut share = state.bodies(&head.extensions).share();
    let bytes = read(state, &head.headers, most.sent, body, &mut share).await?;
    let bytes = match coding {
        None => bytes,
        Some(coding) => decompress::body(coding, &bytes, most.inflated, &mut share)?,
    };
    Ok(ReceivedBody { bytes, share })
}

impl ReceivedBody {
    /// Returns the body's share of the budget, which also covers data derived from the body.
    pub(in crate::http) fn share(&self) -> &MemoryReservation {
        &self.share
    }
}

async fn read(
    state: &HttpState,
    headers: &HeaderMap,
    most: usize,
    body: Body,
    share: &mut MemoryReservation,
) -> Result<Bytes, Error> {
    let too_large = |bytes: u64| {
        let message = format!("the body has {bytes} bytes or more; the limit is {most}");
        Error::new(ErrorKind::BodyTooLarge, message)
    };
    let announced = headers.get(header::CONTENT_LENGTH);
    let announced: Option<u64> = announced.and_then(|value| value.to_str().ok()?.parse().ok());
    let announced = match announced {
        Some(bytes) => usize::try_from(bytes)
            .ok()
            .filter(|bytes| *bytes <= most)
            .ok_or_else(|| too_large(bytes))?,
        None => usize::MAX,
    };
    let _comes = stages::begin(Stage::Body, None);
    let deadline = Instant::now() + state.limits.body_time_max;
    let mut chunks = body.into_data_stream();
    let mut first: Option<Bytes> = None;
    let mut whole = BytesMut::new();
    let mut received = 0_usize;
    loop {
        let pause = (Instant::now() + state.limits.body_pause_max).min(deadline);
        let Ok(chunk) = timeout_at(pause, chunks.next()).await else {
            let message = format!("timed out reading the body after {received} bytes");
            return Err(Error::new(ErrorKind::SlowRequest, message));
        };
        let Some(chunk) = chunk else { break };
        let chunk = chunk.map_err(|error| {
            let message = format!("reading the body failed after {received} bytes: {error}");
            Error::new(ErrorKind::InvalidRequest, message)
        })?;
        received += chunk.len();
        if received > most {
            return Err(too_large(u64::try_from(received).unwrap_or(u64::MAX)));
        }
        // Bytes that `Content-Length` declares are neither charged nor allocated until they arrive.
        share.cover(received)?;
        // A body that arrives in one chunk is not copied.
        match first.take() {
            None if whole.is_empty() => first = Some(chunk),
            None => extend(&mut whole, &chunk, announced),
            Some(before) => {
                extend(&mut whole, &before, announced);
                extend(&mut whole, &chunk, announced);
            }
        }
    }
    Ok(first.unwrap_or_else(|| whole.freeze()))
}

/// Appends `chunk`, doubling the buffer when it is full, but not beyond the declared length.
fn extend(whole: &mut BytesMut, chunk: &[u8], announced: usize) {
    let needed = whole.len() + chunk.len();
    if needed > whole.capacity() {
        let room = needed.max(whole.len().saturating_mul(2).min(announced));
        whole.reserve(room - whole.len());
    }
    whole.extend_from_slice(chunk);
}

/// Rejects a streamed request body that has a `Content-Encoding`.
pub(in crate::http) fn plain(headers: &HeaderMap) -> Result<(), Error> {
    if coding(headers)?.is_none() {
        return Ok(());
    }
    let message = "Content-Encoding is not supported for streamed records";
    Err(Error::new(ErrorKind::UnsupportedType, message))
}

fn coding(headers: &HeaderMap) -> Result<Option<ContentEncoding>, Error> {
    let Some(value) = headers.get(header::CONTENT_ENCODING) else { return Ok(None) };
    let name = value.to_str().unwrap_or("").trim().to_ascii_lowercase();
    match name.as_str() {
        "" | "identity" => Ok(None),
        "gzip" | "x-gzip" => Ok(Some(ContentEncoding::Gzip)),
        "deflate" => Ok(Some(ContentEncoding::Zlib)),
        "zstd" => Ok(Some(ContentEncoding::Zstd)),
        other => {
            let message = format!(
                "Content-Encoding {other:?} is not supported; supported: gzip, deflate, zstd"
            );
            Err(Error::new(ErrorKind::UnsupportedType, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_content_encoding_is_rejected() {
        let mut headers = HeaderMap::new();
        assert_eq!(coding(&headers), Ok(None));
        for (value, expected) in [
            ("gzip", ContentEncoding::Gzip),
            ("GZIP", ContentEncoding::Gzip),
            ("deflate", ContentEncoding::Zlib),
            ("zstd", ContentEncoding::Zstd),
        ] {
            headers.insert(header::CONTENT_ENCODING, value.parse().unwrap());
            assert_eq!(coding(&headers), Ok(Some(expected)));
        }
        headers.insert(header::CONTENT_ENCODING, "br".parse().unwrap());
        assert_eq!(coding(&headers).unwrap_err().kind, ErrorKind::UnsupportedType);
    }
}
