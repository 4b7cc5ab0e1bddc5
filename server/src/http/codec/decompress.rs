//! Decompression of request bodies and stored batches within a memory budget. A few compressed bytes can expand to
//! gigabytes.
//!
//! Memory is reserved from the budget before each allocation. The first MiB is decompressed inline in the request's
//! task. Larger data waits for one of a few decompression permits, and is decompressed without blocking other requests
//! on the thread.

use crate::client_limits::AT_ONCE_BYTES;
use crate::client_limits::{Budget, MemoryReservation};
use crate::error::{Error, ErrorKind};
use bytes::Bytes;
use protocol::batch::{BatchError, Compression, RecordBatch, Records};
use std::io::Read;

/// The initial size of the output buffer for a body, and its minimum growth.
const STEP_BYTES: usize = 64 * 1024;
/// The factor by which the output buffer for a batch grows.
const GROWTH: usize = 4;
/// The base-2 logarithm of the largest zstd window for a body. RFC 9659 allows 8 MiB (2^23).
const ZSTD_WINDOW_LOG_MAX: u32 = 23;

/// The `Content-Encoding` of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum ContentEncoding {
    /// gzip, RFC 1952.
    Gzip,
    /// RFC 1950, which HTTP calls deflate.
    Zlib,
    /// Zstandard, RFC 8878.
    Zstd,
}

/// The reason why a batch's records cannot be read.
#[derive(Debug)]
pub(in crate::http) enum RecordDecodeError {
    /// No memory or decompression permit is available at the moment.
    Busy(Error),
    /// The records are corrupt or exceed the size limit.
    Batch(BatchError),
}

impl From<Error> for RecordDecodeError {
    fn from(error: Error) -> Self {
        Self::Busy(error)
    }
}

/// Decompresses a body to at most `most` bytes. `share` grows to cover the output as well as the input.
pub(in crate::http) fn body(
    coding: ContentEncoding,
    encoded: &Bytes,
    most: usize,
    share: &mut MemoryReservation,
) -> Result<Bytes, Error> {
    let few = most.min(AT_ONCE_BYTES);
    if let Some(inflated) = body_up_to(coding, encoded, few, share)? {
        return Ok(inflated);
    }
    let too_large = || {
        let message = format!("the body decompresses to more than {most} bytes");
        Error::new(ErrorKind::InflatedTooLarge, message)
    };
    if few == most || says_more(coding, encoded, most) {
        return Err(too_large());
    }
    let inflations = std::sync::Arc::clone(&share.budget().inflations);
    inflations.aside(|| body_up_to(coding, encoded, most, share))??.ok_or_else(too_large)
}

/// Returns whether the body's zstd frame header declares a size above `most`.
fn says_more(coding: ContentEncoding, encoded: &[u8], most: usize) -> bool {
    let size = match coding {
        ContentEncoding::Zstd => zstd::zstd_safe::get_frame_content_size(encoded).ok().flatten(),
        ContentEncoding::Gzip | ContentEncoding::Zlib => None,
    };
    size.is_some_and(|size| usize::try_from(size).map_or(true, |size| size > most))
}

/// Returns the decompressed body, or `None` if it exceeds `most` bytes.
fn body_up_to(
    coding: ContentEncoding,
    encoded: &[u8],
    most: usize,
    share: &mut MemoryReservation,
) -> Result<Option<Bytes>, Error> {
    let broken = |error: std::io::Error| {
        let message = format!("the body cannot be decompressed: {error}");
        Error::new(ErrorKind::InvalidRequest, message)
    };
    match coding {
        ContentEncoding::Gzip => {
            read(flate2::read::MultiGzDecoder::new(encoded), encoded.len(), most, share)
        }
        ContentEncoding::Zlib => {
            read(flate2::read::ZlibDecoder::new(encoded), encoded.len(), most, share)
        }
        ContentEncoding::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(encoded).map_err(broken)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).map_err(broken)?;
            read(decoder, encoded.len(), most, share)
        }
    }
    .map_err(|unread| match unread {
        DecompressionError::Busy(error) => error,
        DecompressionError::Broken(error) => broken(error),
    })
}

enum DecompressionError {
    Busy(Error),
    Broken(std::io::Error),
}

/// Reads `from` in steps, reserving the memory for each step first. Returns `None` if the output exceeds `most`.
fn read(
    mut from: impl Read,
    held: usize,
    most: usize,
    share: &mut MemoryReservation,
) -> Result<Option<Bytes>, DecompressionError> {
    let mut inflated: Vec<u8> = Vec::new();
    loop {
        if inflated.len() == inflated.capacity() {
            // Reading one byte past the limit detects output that is too large.
            let room = inflated.len().saturating_mul(2).max(STEP_BYTES).min(most.saturating_add(1));
            share.cover(held.saturating_add(room)).map_err(DecompressionError::Busy)?;
            inflated.reserve_exact(room.saturating_sub(inflated.len()));
        }
        let room = inflated.capacity().saturating_sub(inflated.len());
        let room = room.min(most.saturating_add(1).saturating_sub(inflated.len()));
        let limit = u64::try_from(room).unwrap_or(u64::MAX);
        let count = from
            .by_ref()
            .take(limit)
            .read_to_end(&mut inflated)
            .map_err(DecompressionError::Broken)?;
        if inflated.len() > most {
            return Ok(None);
        }
        if count < room {
            return Ok(Some(inflated.into()));
        }
    }
}

/// Decompresses a batch's records to at most `most` bytes. Returns them with the budget share that covers them.
pub(in crate::http) fn records(
    batch: &RecordBatch,
    most: usize,
    budget: &Budget,
) -> Result<(Records, MemoryReservation), RecordDecodeError> {
    let mut share = budget.share();
    if batch.compression() == Compression::None {
        return Ok((batch.decode(most).map_err(RecordDecodeError::Batch)?, share));
    }
    let few = most.min(AT_ONCE_BYTES);
    share.cover(few)?;
    match batch.decode(few) {
        Ok(records) => return Ok((records, share)),
        Err(BatchError::TooLarge(_)) if few < most => {}
        Err(error) => return Err(RecordDecodeError::Batch(error)),
    }
    let records = budget.inflations.aside(|| {
        let mut room = few;
        loop {
            room = room.saturating_mul(GROWTH).min(most);
            share.cover(room)?;
            match batch.decode(room) {
                Err(BatchError::TooLarge(_)) if room < most => {}
                decoded => return decoded.map_err(RecordDecodeError::Batch),
            }
        }
    })??;
    Ok((records, share))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_limits::DecompressionLimiter;
    use crate::client_limits::MemoryPool;
    use protocol::batch::BatchBuilder;
    use std::io::Write;
    use std::sync::Arc;
    use std::time::Duration;

    fn budget(most: usize) -> Budget {
        let inflations = Arc::new(DecompressionLimiter::new(1, Duration::from_mins(1)));
        Budget::new(vec![MemoryPool::new(most, "the test's bytes")], inflations)
    }

    fn encoded(coding: ContentEncoding, plain: &[u8]) -> Bytes {
        let level = flate2::Compression::default();
        match coding {
            ContentEncoding::Gzip => {
                let mut to = flate2::write::GzEncoder::new(Vec::new(), level);
                to.write_all(plain).unwrap();
                to.finish().unwrap().into()
            }
            ContentEncoding::Zlib => {
                let mut to = flate2::write::ZlibEncoder::new(Vec::new(), level);
                to.write_all(plain).unwrap();
                to.finish().unwrap().into()
            }
            ContentEncoding::Zstd => {
                // A streamed frame does not declare its size.
                let mut to = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
                to.write_all(plain).unwrap();
                to.finish().unwrap().into()
            }
        }
    }

    #[test]
    fn a_body_is_decompressed_only_up_to_its_size_limit() {
        for coding in [ContentEncoding::Gzip, ContentEncoding::Zlib, ContentEncoding::Zstd] {
            for size in [0, 1, 1000, STEP_BYTES, STEP_BYTES + 1, AT_ONCE_BYTES + 1, 3_000_000] {
                let plain = vec![7; size];
                let encoded = encoded(coding, &plain);
                let mut share = budget(20_000_000).share();
                assert_eq!(body(coding, &encoded, size, &mut share).unwrap(), plain);
                if size > 0 {
                    let error = body(coding, &encoded, size - 1, &mut share).unwrap_err();
                    assert_eq!(error.kind, ErrorKind::InflatedTooLarge, "{coding:?} {size}");
                    let torn = encoded.slice(..encoded.len() - 9);
                    let error = body(coding, &torn, size, &mut share).unwrap_err();
                    assert_eq!(error.kind, ErrorKind::InvalidRequest, "{coding:?} {size}");
                }
            }
        }
    }

    #[test]
    fn decompressing_a_body_fails_if_it_exceeds_the_memory_budget() {
        let bomb = encoded(ContentEncoding::Zstd, &vec![0; 8_000_000]);
        assert!(bomb.len() < 10_000);
        let budget = budget(2_000_000);
        let error =
            body(ContentEncoding::Zstd, &bomb, 100_000_000, &mut budget.share()).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Busy);
        assert!(error.message.contains("the test's bytes"), "{error}");
        // The whole reservation has been released.
        budget.share().cover(1_900_000).unwrap();
    }

    #[test]
    fn a_zstd_window_above_the_http_limit_is_rejected() {
        let mut to = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        to.window_log(26).unwrap();
        to.write_all(&vec![0; 100_000]).unwrap();
        let encoded = to.finish().unwrap().into();
        let error =
            body(ContentEncoding::Zstd, &encoded, 1_000_000, &mut budget(9_000_000).share())
                .unwrap_err();
        assert_eq!(error.kind, ErrorKind::InvalidRequest);
    }

    #[test]
    fn a_batch_is_decompressed_within_the_memory_budget() {
        let long = vec![b'x'; 3_000_000];
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let mut builder = BatchBuilder::new();
            builder.push(0, None, Some(&long), []);
            let batch = builder.finish(codec);
            let (decoded, share) = records(&batch, 5_000_000, &budget(9_000_000)).unwrap();
            assert_eq!(decoded.iter().next().unwrap().unwrap().value, Some(&long[..]));
            drop(share);
            let full = records(&batch, 5_000_000, &budget(2_000_000));
            assert!(matches!(full, Err(RecordDecodeError::Busy(_))), "{codec:?}");
            let limited = records(&batch, 2_000_000, &budget(9_000_000));
            assert!(
                matches!(limited, Err(RecordDecodeError::Batch(BatchError::TooLarge(_)))),
                "{codec:?}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn decompressing_an_arbitrary_body_never_panics(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..100)) {
            for coding in [ContentEncoding::Gzip, ContentEncoding::Zlib, ContentEncoding::Zstd] {
                let encoded = Bytes::from(bytes.clone());
                let _either = body(coding, &encoded, 1000, &mut budget(9_000_000).share());
            }
        }
    }
}
