//! Parsing of a produce request's body into an append. The body is JSON, one raw value, or record
//! batches.

use super::encode::Encoder;
use crate::codec::decompress::{self, RecordDecodeError};
use crate::codec::media::MediaType;
use crate::codec::record::{BASE64, Headers, IncomingRecord, JsonRecordFormat, RecordParser};
use crate::extract::body::ReceivedBody;
use crate::extract::document::check_utf8;
use crate::state::HttpState;
use axum::http::{HeaderMap, HeaderName};
use base64::Engine;
use bytes::Bytes;
use protocol::batch::{BatchError, Compression, RecordBatch};
use protocol::timestamp;
use server_broker::Append;
use server_core::client_limits::{Budget, MemoryReservation, block_if_large, with_reservation};
use server_core::error::{Error, ErrorKind};
use sha2::{Digest, Sha256};
use std::borrow::Cow;

const RECORD_TOMBSTONE: HeaderName = HeaderName::from_static("record-tombstone");
const RECORD_KEY: HeaderName = HeaderName::from_static("record-key");
const RECORD_KEY_ENCODING: HeaderName = HeaderName::from_static("record-key-encoding");
const RECORD_TIMESTAMP: HeaderName = HeaderName::from_static("record-timestamp");
const RECORD_HEADER_PREFIX: &str = "record-header-";

/// Parses the records of a body into `append`. For pre-built batches, also returns the number of
/// records in each.
pub(crate) async fn read_records<'a>(
    state: &HttpState,
    encoder: &mut Encoder<'_>,
    mut append: Append<'a>,
    media: MediaType,
    headers: &HeaderMap,
    received: &ReceivedBody,
) -> Result<(Append<'a>, Vec<u32>), Error> {
    let parse = |encoder: &mut Encoder<'_>| {
        append.clear();
        parse_records(state, encoder, &mut append, media, headers, received)
    };
    let counts = encoder.run(received.bytes.len(), parse).await?;
    Ok((append, counts))
}

/// Hashes everything that determines the records of a request. The hash is stored, so every node
/// and version must compute the same one.
pub(crate) fn fingerprint(media: MediaType, scope: &[u8], headers: &HeaderMap, body: &[u8]) -> i32 {
    let is_field =
        |name: &HeaderName| media == MediaType::Octets && name.as_str().starts_with("record-");
    let mut fields: Vec<_> = headers.iter().filter(|(name, _)| is_field(name)).collect();
    // A proxy may reorder headers with different names.
    fields.sort_by_key(|(name, _)| name.as_str());
    let mut hash = Sha256::new().chain_update(media.name()).chain_update(scope);
    for (name, value) in fields {
        hash = hash.chain_update("\n").chain_update(name).chain_update(":").chain_update(value);
    }
    let hash =
        block_if_large(body.len(), || hash.chain_update("\n\n").chain_update(body).finalize());
    i32::from_be_bytes(*hash.first_chunk().expect("a digest has 32 bytes"))
}

/// Releases a parsed body, and reserves the memory of its response before anything is appended. The
/// results of tiny records are many times as large as their request.
pub(crate) fn reserve_results(
    received: ReceivedBody,
    append: &Append<'_>,
) -> Result<MemoryReservation, Error> {
    let budget = received.reservation().budget().clone();
    drop(received);
    reserve_results_in(&budget, append)
}

/// Reserves the memory of a response beside a body that is still needed.
pub(crate) fn reserve_results_in(
    budget: &Budget,
    append: &Append<'_>,
) -> Result<MemoryReservation, Error> {
    const BYTES_PER_RESULT: usize = 128;
    let mut reservation = budget.reservation();
    reservation.grow_to(append.result_count() * BYTES_PER_RESULT)?;
    Ok(reservation)
}

/// Makes a response hold the reservation for its results until it is sent.
pub(crate) fn hold_results(body: Bytes, mut reservation: MemoryReservation) -> Bytes {
    reservation.settle(body.len());
    with_reservation(body, reservation)
}

fn parse_records(
    state: &HttpState,
    encoder: &mut Encoder<'_>,
    append: &mut Append<'_>,
    media: MediaType,
    headers: &HeaderMap,
    received: &ReceivedBody,
) -> Result<Vec<u32>, Error> {
    let body = &received.bytes;
    let depth_max = state.limits.json_depth_max;
    let mut counts = Vec::new();
    let push = |record: IncomingRecord<'_>| encoder.push(&record, append);
    match media {
        MediaType::Json
        | MediaType::V2
        | MediaType::EventStream
        | MediaType::V2Json
        | MediaType::V2Binary
        | MediaType::V2Text => {
            RecordParser::new(JsonRecordFormat::from_media_type(media), depth_max, push)
                .parse_document(check_utf8(body)?)?
        }
        MediaType::Ndjson => RecordParser::new(JsonRecordFormat::Native, depth_max, push)
            .parse_lines(check_utf8(body)?)?,
        MediaType::Octets => {
            parse_raw_record(headers, body, push)?;
            1
        }
        MediaType::Batches => {
            let bytes_max = state.decompressed_request_max();
            let batches = parse_batches(body.clone(), bytes_max, received.reservation().budget())?;
            counts = batches.iter().map(RecordBatch::record_count).collect();
            append.push_batches(batches)?;
            counts.len()
        }
    };
    Ok(counts)
}

/// Parses a single record whose value is the body and whose other fields are in request headers.
pub(crate) fn parse_raw_record(
    headers: &HeaderMap,
    body: &Bytes,
    mut push: impl FnMut(IncomingRecord<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let invalid = |message: String| Error::new(ErrorKind::InvalidRequest, message);
    let key = match (headers.get(RECORD_KEY), headers.get(RECORD_KEY_ENCODING)) {
        (None, _) => None,
        (Some(key), None) => Some(Cow::Borrowed(key.as_bytes())),
        (Some(key), Some(encoding)) if encoding == "base64" => {
            let decoded = BASE64.decode(key.as_bytes()).map_err(|error| {
                let message = format!("Record-Key is not base64: {error}");
                Error::new(ErrorKind::NotConvertible, message)
            })?;
            Some(Cow::Owned(decoded))
        }
        (Some(_), Some(encoding)) if encoding == "utf8" => {
            headers.get(RECORD_KEY).map(|key| Cow::Borrowed(key.as_bytes()))
        }
        (Some(_), Some(other)) => {
            return Err(invalid(format!("Record-Key-Encoding {other:?}: expected utf8 or base64")));
        }
    };
    let timestamp = match headers.get(RECORD_TIMESTAMP) {
        None => None,
        Some(text) => Some(
            timestamp::parse_exact(text.to_str().unwrap_or_default())
                .map_err(|reason| invalid(format!("Record-Timestamp {text:?}: {reason}")))?,
        ),
    };
    let mut record_headers = Headers::new();
    for (name, value) in headers {
        if let Some(name) = name.as_str().strip_prefix(RECORD_HEADER_PREFIX) {
            record_headers.push(Cow::Borrowed(name), Some(Cow::Borrowed(value.as_bytes())));
        }
    }
    let value = match headers.get(RECORD_TOMBSTONE) {
        None => Some(&**body),
        Some(flag) if flag == "false" => Some(&**body),
        Some(flag) if flag == "true" && body.is_empty() => None,
        Some(_) => {
            return Err(invalid(
                "Record-Tombstone is true or false, and a tombstone has no body".to_owned(),
            ));
        }
    };
    let key = key.as_deref();
    push(IncomingRecord {
        topic: None,
        partition: None,
        timestamp,
        deliver_at: None,
        expected: None,
        key,
        has_json_key: false,
        value,
        decoded_key: None,
        decoded_value: None,
        headers: &record_headers,
    })
}

/// Splits a body into pre-built batches and validates every record, because all nodes must be able
/// to read what one accepts.
fn parse_batches(
    body: Bytes,
    decompressed_bytes_max: usize,
    budget: &Budget,
) -> Result<Vec<RecordBatch>, Error> {
    let batches = RecordBatch::split(body).map_err(|error| invalid_batch(&error))?;
    let validate = |batch: RecordBatch| {
        if batch.compression() == Compression::None {
            return Ok(batch);
        }
        let decoded = decompress::records(&batch, decompressed_bytes_max, budget);
        let (records, _reservation) = decoded.map_err(|failure| match failure {
            RecordDecodeError::Busy(busy) => busy,
            RecordDecodeError::Batch(error) => invalid_batch(&error),
        })?;
        batch.validated_with(&records).map_err(|error| invalid_batch(&error))
    };
    batches.into_iter().map(validate).collect()
}

fn invalid_batch(error: &BatchError) -> Error {
    Error::new(error.into(), error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    #[test]
    fn a_raw_record_takes_key_timestamp_and_headers_from_outside_the_body() {
        let mut headers = HeaderMap::new();
        headers.insert(RECORD_KEY, HeaderValue::from_static("/w=="));
        headers.insert(RECORD_KEY_ENCODING, HeaderValue::from_static("base64"));
        headers.insert(RECORD_TIMESTAMP, HeaderValue::from_static("1970-01-01T00:00:01Z"));
        headers.insert("Record-Header-Trace", HeaderValue::from_static("abc"));
        let mut count = 0;
        parse_raw_record(&headers, &Bytes::from_static(b"value"), |record| {
            count += 1;
            assert_eq!((record.key, record.value), (Some(&[0xff][..]), Some(&b"value"[..])));
            assert_eq!(record.timestamp, Some(1000));
            assert_eq!(record.headers.iter().collect::<Vec<_>>(), [("trace", Some(&b"abc"[..]))]);
            Ok(())
        })
        .unwrap();
        assert_eq!(count, 1);
    }

    proptest::proptest! {
        #[test]
        fn parsing_an_arbitrary_batch_body_never_panics(body in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            let limiter = server_core::client_limits::DecompressionLimiter::new(1, std::time::Duration::ZERO);
            let budget = Budget::new(Vec::new(), std::sync::Arc::new(limiter));
            let _result = parse_batches(body.into(), 1000, &budget);
        }
    }
}
