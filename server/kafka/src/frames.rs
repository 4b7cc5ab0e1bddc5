//! Request framing: a four-byte length prefix followed by the request. Memory is reserved as bytes
//! arrive, not for the announced length.

use super::close_reason::CloseReason;
use bytes::{Buf, Bytes, BytesMut};
use server_core::client_limits::{Budget, MemoryReservation};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, sleep, timeout_at};

/// The size of the length prefix.
const LENGTH_BYTES: usize = 4;
/// The initial read size for an incomplete request.
const READ_STEP_BYTES: usize = 64 << 10;
/// Beyond that, the buffer grows to this many times the bytes that have arrived, by at most
/// `TRUSTED_BYTES_MAX`, so that a usual request is moved only once. A larger one doubles.
const TRUSTED_FACTOR: usize = 32;
const TRUSTED_BYTES_MAX: usize = 2 << 20;
/// Requests up to this size are copied out of the buffer, so that records retained by the log do
/// not keep the whole buffer alive.
const COPY_BYTES_MAX: usize = 16 << 10;
/// The idle timeout, after which a connection is closed cleanly before a firewall can drop it
/// silently.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);
/// The maximum pause in the middle of a request.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between attempts to resume reading while the request memory budget is exhausted.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A request with its memory reservation.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) bytes: Bytes,
    /// The time at which the first bytes arrived.
    pub(super) started_at: Instant,
    /// The time at which the request was complete.
    pub(super) received_at: Instant,
    /// The memory reservation, released when the frame is dropped.
    _reservation: MemoryReservation,
}

/// Reads the request frames of one connection.
pub(super) struct RequestFrameReader<R> {
    stream: R,
    buffer: BytesMut,
    budget: Budget,
    reservation: MemoryReservation,
    bytes_max: usize,
    /// The time at which bytes last arrived.
    last_read_at: Instant,
    /// The time at which the first bytes of the current request arrived.
    started_at: Instant,
}

impl<R: AsyncRead + Unpin> RequestFrameReader<R> {
    pub(super) fn new(stream: R, budget: Budget, bytes_max: usize) -> Self {
        let reservation = budget.reservation();
        let buffer = BytesMut::new();
        let now = Instant::now();
        Self { stream, buffer, budget, reservation, bytes_max, last_read_at: now, started_at: now }
    }

    /// Returns the next request, or `None` once the client has closed its side or the idle timeout
    /// has elapsed. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Frame>, CloseReason> {
        loop {
            let length = self.length()?;
            if let Some(length) = length
                && self.buffer.len() >= LENGTH_BYTES + length
            {
                return Ok(Some(self.take_frame(length)));
            }
            let missing =
                length.map_or(LENGTH_BYTES, |length| LENGTH_BYTES + length) - self.buffer.len();
            let step = read_step(self.buffer.len(), missing);
            let timeout = if self.buffer.is_empty() { IDLE_TIMEOUT } else { READ_TIMEOUT };
            let deadline = self.last_read_at + timeout;
            let needed = self.buffer.len() + step;
            let may_grow = needed <= self.reservation.bytes()
                || self.reservation.can_complete(self.buffer.len() + missing);
            if !may_grow || self.reservation.grow_to(needed).is_err() {
                if Instant::now() >= deadline {
                    return Err(CloseReason::Busy);
                }
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            if self.buffer.capacity() - self.buffer.len() < step {
                self.buffer.reserve(step);
            }
            let is_first = self.buffer.is_empty();
            match timeout_at(deadline, self.stream.read_buf(&mut self.buffer)).await {
                Ok(Ok(0)) if self.buffer.is_empty() => return Ok(None),
                Ok(Ok(0)) => return Err(CloseReason::Truncated),
                Ok(Ok(_)) => {
                    self.last_read_at = Instant::now();
                    self.started_at = if is_first { self.last_read_at } else { self.started_at };
                }
                Ok(Err(error)) => return Err(error.into()),
                Err(_elapsed) if self.buffer.is_empty() => return Ok(None),
                Err(_elapsed) => return Err(CloseReason::TimedOut),
            }
        }
    }

    /// Returns the length of the current request once its prefix has arrived.
    fn length(&self) -> Result<Option<usize>, CloseReason> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = i32::from_be_bytes(*length);
        let bytes = usize::try_from(length).ok().filter(|length| *length <= self.bytes_max);
        bytes.map(Some).ok_or(CloseReason::Length { length, limit: self.bytes_max })
    }

    fn take_frame(&mut self, length: usize) -> Frame {
        self.buffer.advance(LENGTH_BYTES);
        let bytes = if length <= COPY_BYTES_MAX {
            let bytes = Bytes::copy_from_slice(self.buffer.get(..length).unwrap_or_default());
            self.buffer.advance(length);
            bytes
        } else {
            let rest = self.buffer.split_off(length);
            std::mem::replace(&mut self.buffer, BytesMut::from(&rest[..])).freeze()
        };
        let received_at = Instant::now();
        // Any remaining bytes are the start of the next request.
        let started_at = std::mem::replace(&mut self.started_at, received_at);
        self.last_read_at = received_at;
        let reservation = std::mem::replace(&mut self.reservation, self.budget.reservation());
        Frame { bytes, started_at, received_at, _reservation: reservation }
    }
}

/// Returns the space to reserve for the next read of a request.
fn read_step(arrived: usize, missing: usize) -> usize {
    let trusted = if arrived < READ_STEP_BYTES {
        READ_STEP_BYTES - arrived
    } else {
        (arrived * TRUSTED_FACTOR).min(TRUSTED_BYTES_MAX).max(arrived)
    };
    missing.min(trusted).max(LENGTH_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::client_limits::{DecompressionLimiter, MemoryPool};
    use std::sync::Arc;

    const FRAME_BYTES_MAX: usize = 1 << 20;

    fn reader_of(bytes: Vec<u8>) -> RequestFrameReader<std::io::Cursor<Vec<u8>>> {
        let limiter = Arc::new(DecompressionLimiter::new(1, Duration::ZERO));
        let budget = Budget::new(vec![MemoryPool::new(2 * FRAME_BYTES_MAX, "a test")], limiter);
        RequestFrameReader::new(std::io::Cursor::new(bytes), budget, FRAME_BYTES_MAX)
    }

    #[test]
    fn memory_is_reserved_in_proportion_to_the_bytes_that_have_arrived() {
        for (arrived, missing, expected) in [
            (0, 4, 4),
            (4, 100, 100),
            (4, 64 << 20, READ_STEP_BYTES - 4),
            (READ_STEP_BYTES, 1 << 20, 1 << 20),
            (READ_STEP_BYTES, 64 << 20, 2 << 20),
            (8 << 20, 56 << 20, 8 << 20),
        ] {
            assert_eq!(read_step(arrived, missing), expected, "{arrived} {missing}");
        }
    }

    #[tokio::test]
    async fn request_frames_of_any_size_are_read_in_order() {
        let sizes = [3, COPY_BYTES_MAX + 1, 0, FRAME_BYTES_MAX];
        let mut sent = Vec::new();
        for (number, size) in (0u8..).zip(sizes) {
            sent.extend(i32::try_from(size).unwrap().to_be_bytes());
            sent.extend(vec![number; size]);
        }
        let mut frames = reader_of(sent);
        for (number, size) in (0u8..).zip(sizes) {
            let frame = frames.next().await.unwrap().unwrap();
            assert_eq!(frame.bytes.len(), size);
            assert!(frame.bytes.iter().all(|byte| *byte == number));
        }
        assert!(frames.next().await.unwrap().is_none());
    }

    #[tokio::test]
    async fn an_invalid_request_frame_is_rejected_immediately() {
        for invalid in [&b"GET / HTTP/1.1\r\n"[..], &[0xff; 4], &[0x7f, 0xff, 0xff, 0xff]] {
            let error = reader_of(invalid.to_vec()).next().await.unwrap_err();
            assert!(matches!(error, CloseReason::Length { .. }), "{error}");
        }
        assert!(matches!(reader_of(vec![0, 0, 0, 9, 1]).next().await, Err(CloseReason::Truncated)));
    }
}
