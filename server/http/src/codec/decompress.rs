//! Decompression of request bodies and stored batches within a memory budget. A few compressed
//! bytes can expand to gigabytes.
//!
//! Memory is reserved from the budget before each allocation. The first MiB is decompressed inline
//! in the request's task. Larger data waits for one of a few decompression permits, and is
//! decompressed without blocking other requests on the thread.

use bytes::Bytes;
use protocol::batch::{BatchError, Compression, RecordBatch, Records};
use server_core::client_limits::INLINE_BYTES_MAX;
use server_core::client_limits::{Budget, MemoryReservation};
use server_core::error::{Error, ErrorKind};
use std::io::Read;

/// The initial size of the output buffer for a body, and its minimum growth.
const STEP_BYTES: usize = 64 * 1024;
/// The factor by which the output buffer for a batch grows.
const GROWTH_FACTOR: usize = 2;
/// The base-2 logarithm of the largest zstd window for a body. RFC 9659 allows 8 MiB (2^23).
const ZSTD_WINDOW_LOG_MAX: u32 = 23;

/// The `Content-Encoding` of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContentEncoding {
    /// gzip, RFC 1952.
    Gzip,
    /// RFC 1950, which HTTP calls deflate.
    Zlib,
    /// Zstandard, RFC 8878.
    Zstd,
}

/// The reason why a batch's records cannot be read.
#[derive(Debug)]
pub(crate) enum RecordDecodeError {
    /// No memory or decompression permit is available.
    Busy(Error),
    /// The records are corrupt or exceed the size limit.
    Batch(BatchError),
}

impl From<Error> for RecordDecodeError {
    fn from(error: Error) -> Self {
        Self::Busy(error)
    }
}

/// Decompresses a body to at most `bytes_max` bytes. `reservation` grows to cover the output as
/// well as the input.
pub(crate) fn body(
    encoding: ContentEncoding,
    encoded: &Bytes,
    bytes_max: usize,
    reservation: &mut MemoryReservation,
) -> Result<Bytes, Error> {
    let inline_max = bytes_max.min(INLINE_BYTES_MAX);
    if let Some(decompressed) = body_up_to(encoding, encoded, inline_max, reservation)? {
        return Ok(decompressed);
    }
    let too_large = || {
        let message = format!("the body decompresses to more than {bytes_max} bytes");
        Error::new(ErrorKind::InflatedTooLarge, message)
    };
    if inline_max == bytes_max || declared_size_exceeds(encoding, encoded, bytes_max) {
        return Err(too_large());
    }
    let limiter = std::sync::Arc::clone(&reservation.budget().decompressions);
    limiter
        .run_with_permit(|| body_up_to(encoding, encoded, bytes_max, reservation))??
        .ok_or_else(too_large)
}

/// Returns whether the body's zstd frame header declares a size above `bytes_max`.
fn declared_size_exceeds(encoding: ContentEncoding, encoded: &[u8], bytes_max: usize) -> bool {
    let size = match encoding {
        ContentEncoding::Zstd => zstd::zstd_safe::get_frame_content_size(encoded).ok().flatten(),
        ContentEncoding::Gzip | ContentEncoding::Zlib => None,
    };
    size.is_some_and(|size| usize::try_from(size).map_or(true, |size| size > bytes_max))
}

/// Returns the decompressed body, or `None` if it exceeds `bytes_max` bytes.
fn body_up_to(
    encoding: ContentEncoding,
    encoded: &[u8],
    bytes_max: usize,
    reservation: &mut MemoryReservation,
) -> Result<Option<Bytes>, Error> {
    let corrupt = |error: std::io::Error| {
        let message = format!("the body cannot be decompressed: {error}");
        Error::new(ErrorKind::InvalidRequest, message)
    };
    match encoding {
        ContentEncoding::Gzip => read_bounded(
            flate2::read::MultiGzDecoder::new(encoded),
            encoded.len(),
            bytes_max,
            reservation,
        ),
        ContentEncoding::Zlib => read_bounded(
            flate2::read::ZlibDecoder::new(encoded),
            encoded.len(),
            bytes_max,
            reservation,
        ),
        ContentEncoding::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(encoded).map_err(corrupt)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).map_err(corrupt)?;
            read_bounded(decoder, encoded.len(), bytes_max, reservation)
        }
    }
    .map_err(|failure| match failure {
        DecompressionError::Busy(error) => error,
        DecompressionError::Corrupt(error) => corrupt(error),
    })
}

enum DecompressionError {
    Busy(Error),
    Corrupt(std::io::Error),
}

/// Reads `decoder` in steps, reserving the memory for each step first. Returns `None` if the output
/// exceeds `bytes_max`.
fn read_bounded(
    mut decoder: impl Read,
    input_bytes: usize,
    bytes_max: usize,
    reservation: &mut MemoryReservation,
) -> Result<Option<Bytes>, DecompressionError> {
    let mut output: Vec<u8> = Vec::new();
    loop {
        if output.len() == output.capacity() {
            // Reading one byte past the limit detects output that is too large.
            let capacity =
                output.len().saturating_mul(2).max(STEP_BYTES).min(bytes_max.saturating_add(1));
            reservation
                .grow_to(input_bytes.saturating_add(capacity))
                .map_err(DecompressionError::Busy)?;
            output.reserve_exact(capacity.saturating_sub(output.len()));
        }
        let capacity = output.capacity().saturating_sub(output.len());
        let capacity = capacity.min(bytes_max.saturating_add(1).saturating_sub(output.len()));
        let limit = u64::try_from(capacity).unwrap_or(u64::MAX);
        let count = decoder
            .by_ref()
            .take(limit)
            .read_to_end(&mut output)
            .map_err(DecompressionError::Corrupt)?;
        if output.len() > bytes_max {
            return Ok(None);
        }
        if count < capacity {
            return Ok(Some(output.into()));
        }
    }
}

/// Returns the error for records that this node could not decode even if it were idle. It is final,
/// so that a client does not retry forever.
pub(crate) fn exceeds_node_memory(offset: i64) -> Error {
    let message = format!(
        "decoding offset {offset} needs more memory than this node has for responses: raise \
         memory-limit-bytes, or read it as a record batch or with a Kafka client"
    );
    Error::new(ErrorKind::InflatedTooLarge, message)
}

/// Decompresses a batch's records to at most `bytes_max` bytes. Returns them with the memory
/// reservation that covers them.
pub(crate) fn records(
    batch: &RecordBatch,
    bytes_max: usize,
    budget: &Budget,
) -> Result<(Records, MemoryReservation), RecordDecodeError> {
    let mut reservation = budget.reservation();
    if batch.compression() == Compression::None {
        return Ok((batch.decode(bytes_max).map_err(RecordDecodeError::Batch)?, reservation));
    }
    let kept = budget.decompressions.unfinished.get(batch);
    if let Some(records) = kept.filter(|records| records.len_bytes() <= bytes_max) {
        // Reserve memory for cached records too, because the cache may evict them while they are in
        // use.
        reservation.grow_to(records.len_bytes())?;
        return Ok((records, reservation));
    }
    let inline_max = bytes_max.min(INLINE_BYTES_MAX);
    reservation.grow_to(inline_max)?;
    match batch.decode(inline_max) {
        Ok(records) => return Ok((records, reservation)),
        Err(BatchError::TooLarge(_)) if inline_max < bytes_max => {}
        Err(error) => return Err(RecordDecodeError::Batch(error)),
    }
    let records = budget.decompressions.run_with_permit(|| {
        // Use at most half of the memory, and leave the other half for converting the records.
        let capacity_max = bytes_max.min(budget.node_limit() / 2);
        let mut capacity = inline_max;
        loop {
            if capacity >= capacity_max {
                return Err(exceeds_node_memory(batch.base_offset()).into());
            }
            capacity = capacity.saturating_mul(GROWTH_FACTOR).min(capacity_max);
            reservation.grow_to(capacity)?;
            match batch.decode(capacity) {
                Err(BatchError::TooLarge(_)) if capacity < bytes_max => {}
                decoded => return decoded.map_err(RecordDecodeError::Batch),
            }
        }
    })??;
    reservation.settle(records.len_bytes());
    Ok((records, reservation))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::BatchBuilder;
    use server_core::client_limits::DecompressionLimiter;
    use server_core::client_limits::MemoryPool;
    use std::io::Write;
    use std::sync::Arc;
    use std::time::Duration;

    fn budget(bytes_max: usize) -> Budget {
        let limiter = Arc::new(DecompressionLimiter::new(1, Duration::from_mins(1)));
        Budget::new(vec![MemoryPool::new(bytes_max, "the test's bytes")], limiter)
    }

    fn compress(encoding: ContentEncoding, plain: &[u8]) -> Bytes {
        let level = flate2::Compression::default();
        match encoding {
            ContentEncoding::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
                encoder.write_all(plain).unwrap();
                encoder.finish().unwrap().into()
            }
            ContentEncoding::Zlib => {
                let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), level);
                encoder.write_all(plain).unwrap();
                encoder.finish().unwrap().into()
            }
            ContentEncoding::Zstd => {
                // A streamed frame does not declare its size.
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
                encoder.write_all(plain).unwrap();
                encoder.finish().unwrap().into()
            }
        }
    }

    #[test]
    fn a_body_is_decompressed_only_up_to_its_size_limit() {
        for encoding in [ContentEncoding::Gzip, ContentEncoding::Zlib, ContentEncoding::Zstd] {
            for size in [0, 1, 1000, STEP_BYTES, STEP_BYTES + 1, INLINE_BYTES_MAX + 1, 3_000_000] {
                let plain = vec![7; size];
                let encoded = compress(encoding, &plain);
                let mut reservation = budget(20_000_000).reservation();
                assert_eq!(body(encoding, &encoded, size, &mut reservation).unwrap(), plain);
                if size > 0 {
                    let error = body(encoding, &encoded, size - 1, &mut reservation).unwrap_err();
                    assert_eq!(error.kind, ErrorKind::InflatedTooLarge, "{encoding:?} {size}");
                    let truncated = encoded.slice(..encoded.len() - 9);
                    let error = body(encoding, &truncated, size, &mut reservation).unwrap_err();
                    assert_eq!(error.kind, ErrorKind::InvalidRequest, "{encoding:?} {size}");
                }
            }
        }
    }

    #[test]
    fn decompressing_a_body_fails_if_it_exceeds_the_memory_budget() {
        let bomb = compress(ContentEncoding::Zstd, &vec![0; 8_000_000]);
        assert!(bomb.len() < 10_000);
        let budget = budget(2_000_000);
        let error =
            body(ContentEncoding::Zstd, &bomb, 100_000_000, &mut budget.reservation()).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Busy);
        assert!(error.message.contains("the test's bytes"), "{error}");
        // The whole reservation has been released.
        budget.reservation().grow_to(1_900_000).unwrap();
    }

    #[test]
    fn a_zstd_window_above_the_http_limit_is_rejected() {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(26).unwrap();
        encoder.write_all(&vec![0; 100_000]).unwrap();
        let compressed = encoder.finish().unwrap().into();
        let error = body(
            ContentEncoding::Zstd,
            &compressed,
            1_000_000,
            &mut budget(9_000_000).reservation(),
        )
        .unwrap_err();
        assert_eq!(error.kind, ErrorKind::InvalidRequest);
    }

    #[test]
    fn a_batch_is_decompressed_within_the_memory_budget() {
        let value = vec![b'x'; 3_000_000];
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let mut builder = BatchBuilder::new();
            builder.push(0, None, Some(&value), []);
            let batch = builder.finish(codec);
            let (decoded, reservation) = records(&batch, 5_000_000, &budget(9_000_000)).unwrap();
            assert_eq!(decoded.iter().next().unwrap().unwrap().value, Some(&value[..]));
            drop(reservation);
            let over_budget = records(&batch, 5_000_000, &budget(2_000_000));
            assert!(matches!(over_budget, Err(RecordDecodeError::Busy(_))), "{codec:?}");
            let over_limit = records(&batch, 2_000_000, &budget(9_000_000));
            assert!(
                matches!(over_limit, Err(RecordDecodeError::Batch(BatchError::TooLarge(_)))),
                "{codec:?}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn decompressing_an_arbitrary_body_never_panics(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..100)) {
            for encoding in [ContentEncoding::Gzip, ContentEncoding::Zlib, ContentEncoding::Zstd] {
                let encoded = Bytes::from(bytes.clone());
                let _result = body(encoding, &encoded, 1000, &mut budget(9_000_000).reservation());
            }
        }
    }
}
