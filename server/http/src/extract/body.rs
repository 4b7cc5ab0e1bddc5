//! Reading and decompressing request bodies within size and time limits.

use crate::codec::decompress::{self, ContentEncoding};
use crate::state::HttpState;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};
use server_core::stages::{self, Stage};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The interval at which a body checks whether memory has become free.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of such checks after which a body is rejected unless its next bytes fit.
const MEMORY_POLLS_MAX: u32 = 150;

/// A request body and its share of the memory budget, which is released on drop.
pub(crate) struct ReceivedBody {
    /// The decompressed body.
    pub(crate) bytes: Bytes,
    reservation: MemoryReservation,
}

/// The size limits of a body, as sent and after decompression.
#[derive(Debug, Clone, Copy)]
struct BodySizeLimits {
    encoded: usize,
    decompressed: usize,
}

/// Reads the complete body of a produce request.
pub(crate) async fn receive(
    state: &HttpState,
    parts: &Parts,
    body: Body,
) -> Result<ReceivedBody, Error> {
    let encoded = state.limits.body_bytes_max;
    let decompressed = state.decompressed_request_max();
    receive_within(state, parts, body, BodySizeLimits { encoded, decompressed }).await
}

/// Reads the complete body of an admin request, and reserves memory for its parsed form.
pub(crate) async fn receive_document(
    state: &HttpState,
    parts: &Parts,
    body: Body,
) -> Result<ReceivedBody, Error> {
    /// The worst-case ratio of a parsed JSON value's memory to the length of its text.
    const PARSED_SIZE_FACTOR: usize = 16;
    let bytes_max = state.limits.document_bytes_max.min(state.limits.body_bytes_max);
    let limits = BodySizeLimits { encoded: bytes_max, decompressed: bytes_max };
    let mut received = receive_within(state, parts, body, limits).await?;
    received.reservation.grow_to(received.bytes.len().saturating_mul(PARSED_SIZE_FACTOR))?;
    Ok(received)
}

async fn receive_within(
    state: &HttpState,
    parts: &Parts,
    body: Body,
    limits: BodySizeLimits,
) -> Result<ReceivedBody, Error> {
    let encoding = content_encoding(&parts.headers)?;
    let mut reservation = state.request_budget(&parts.extensions).reservation();
    let bytes = read(state, &parts.headers, limits.encoded, body, &mut reservation).await?;
    let bytes = match encoding {
        None => bytes,
        Some(encoding) => {
            decompress::body(encoding, &bytes, limits.decompressed, &mut reservation)?
        }
    };
    Ok(ReceivedBody { bytes, reservation })
}

impl ReceivedBody {
    /// Returns the body's share of the budget, which also covers data derived from the body.
    pub(crate) fn reservation(&self) -> &MemoryReservation {
        &self.reservation
    }
}

async fn read(
    state: &HttpState,
    headers: &HeaderMap,
    bytes_max: usize,
    body: Body,
    reservation: &mut MemoryReservation,
) -> Result<Bytes, Error> {
    let too_large = |bytes: u64| {
        let is_setting = bytes_max == state.broker.replicas().node_memory().budgets.request;
        let hint =
            if is_setting { " (see http-body-bytes-max and memory-limit-bytes)" } else { "" };
        let message = format!("the body has {bytes} bytes or more; the limit is {bytes_max}{hint}");
        Error::new(ErrorKind::BodyTooLarge, message)
    };
    let content_length = headers.get(header::CONTENT_LENGTH);
    let content_length: Option<u64> =
        content_length.and_then(|value| value.to_str().ok()?.parse().ok());
    let content_length = match content_length {
        Some(bytes) => usize::try_from(bytes)
            .ok()
            .filter(|bytes| *bytes <= bytes_max)
            .ok_or_else(|| too_large(bytes))?,
        None => usize::MAX,
    };
    let _stage = stages::begin(Stage::Body, None);
    let deadline = Instant::now() + state.limits.body_time_max;
    let mut chunks = body.into_data_stream();
    let mut first: Option<Bytes> = None;
    let mut buffer = BytesMut::new();
    let mut received = 0_usize;
    let mut polls = 0;
    loop {
        let chunk_deadline = (Instant::now() + state.limits.body_pause_max).min(deadline);
        let Ok(chunk) = timeout_at(chunk_deadline, chunks.next()).await else {
            let message = format!("timed out reading the body after {received} bytes");
            return Err(Error::new(ErrorKind::SlowRequest, message));
        };
        let Some(chunk) = chunk else { break };
        let chunk = chunk.map_err(|error| {
            let message = format!("reading the body failed after {received} bytes: {error}");
            Error::new(ErrorKind::InvalidRequest, message)
        })?;
        received += chunk.len();
        if received > bytes_max {
            return Err(too_large(u64::try_from(received).unwrap_or(u64::MAX)));
        }
        let total = if content_length == usize::MAX { received } else { content_length };
        while polls < MEMORY_POLLS_MAX && !reservation.can_complete(total) {
            polls += 1;
            sleep(MEMORY_POLL_INTERVAL).await;
        }
        // Bytes that `Content-Length` declares are neither charged nor allocated until they arrive.
        reservation.grow_to(received)?;
        // A body that arrives in one chunk is not copied.
        match first.take() {
            None if buffer.is_empty() => first = Some(chunk),
            None => extend(&mut buffer, &chunk, content_length),
            Some(previous) => {
                extend(&mut buffer, &previous, content_length);
                extend(&mut buffer, &chunk, content_length);
            }
        }
    }
    Ok(first.unwrap_or_else(|| buffer.freeze()))
}

/// Appends `chunk`, doubling the buffer when it is full, but not beyond the declared length.
fn extend(buffer: &mut BytesMut, chunk: &[u8], content_length: usize) {
    let needed = buffer.len() + chunk.len();
    if needed > buffer.capacity() {
        let capacity = needed.max(buffer.len().saturating_mul(2).min(content_length));
        buffer.reserve(capacity - buffer.len());
    }
    buffer.extend_from_slice(chunk);
}

/// Rejects a streamed request body that has a `Content-Encoding`.
pub(crate) fn check_uncompressed(headers: &HeaderMap) -> Result<(), Error> {
    if content_encoding(headers)?.is_none() {
        return Ok(());
    }
    let message = "Content-Encoding is not supported for streamed records";
    Err(Error::new(ErrorKind::UnsupportedType, message))
}

fn content_encoding(headers: &HeaderMap) -> Result<Option<ContentEncoding>, Error> {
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
        assert_eq!(content_encoding(&headers), Ok(None));
        for (value, expected) in [
            ("gzip", ContentEncoding::Gzip),
            ("GZIP", ContentEncoding::Gzip),
            ("deflate", ContentEncoding::Zlib),
            ("zstd", ContentEncoding::Zstd),
        ] {
            headers.insert(header::CONTENT_ENCODING, value.parse().unwrap());
            assert_eq!(content_encoding(&headers), Ok(Some(expected)));
        }
        headers.insert(header::CONTENT_ENCODING, "br".parse().unwrap());
        assert_eq!(content_encoding(&headers).unwrap_err().kind, ErrorKind::UnsupportedType);
    }
}
