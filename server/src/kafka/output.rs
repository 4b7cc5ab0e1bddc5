//! Writing responses to the client, with a timeout if it stops reading.

use super::close_reason::CloseReason;
use super::measure::RequestTiming;
use crate::client_limits::MemoryReservation;
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};

/// The time within which a client must read `PROGRESS_BYTES` of a response.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The number of written bytes that resets the write timeout.
const PROGRESS_BYTES: usize = 64 << 10;

/// A queue of response buffers for vectored writes.
#[derive(Debug, Default)]
pub(super) struct ResponseBuffers {
    bytes: VecDeque<Bytes>,
    /// The memory reservations, held until all buffers are written.
    shares: Vec<MemoryReservation>,
    /// The timings of the requests whose responses are queued.
    requests: Vec<RequestTiming>,
}

impl ResponseBuffers {
    /// Queues a response with its memory reservation.
    pub(super) fn extend(&mut self, pieces: Vec<Bytes>, share: Option<MemoryReservation>) {
        self.bytes.extend(pieces.into_iter().filter(|piece| !piece.is_empty()));
        self.shares.extend(share);
    }

    /// Records the request that the queued response belongs to.
    pub(super) fn answers(&mut self, request: Option<RequestTiming>) {
        self.requests.extend(request);
    }

    /// Drains the requests whose responses were written since the last call.
    pub(super) fn answered(&mut self) -> impl Iterator<Item = RequestTiming> {
        self.requests.drain(..)
    }

    /// Writes and flushes all queued responses.
    pub(super) async fn write_to(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), CloseReason> {
        let mut until = Instant::now() + PAUSE_MAX;
        let mut missing = PROGRESS_BYTES;
        while self.has_remaining() {
            let written = timeout_at(until, stream.write_buf(self)).await;
            let written = written.map_err(|_elapsed| CloseReason::Slow)??;
            if written == 0 {
                return Err(CloseReason::Short);
            }
            missing = missing.saturating_sub(written);
            if missing == 0 {
                (until, missing) = (Instant::now() + PAUSE_MAX, PROGRESS_BYTES);
            }
        }
        // With TLS, the last bytes may still be buffered.
        timeout_at(until, stream.flush()).await.map_err(|_elapsed| CloseReason::Slow)??;
        self.shares.clear();
        Ok(())
    }
}

impl Buf for ResponseBuffers {
    fn remaining(&self) -> usize {
        self.bytes.iter().map(Bytes::len).sum()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.front().map_or(&[], |piece| piece)
    }

    fn advance(&mut self, mut count: usize) {
        while let Some(piece) = self.bytes.front_mut() {
            if count < piece.len() {
                piece.advance(count);
                return;
            }
            count -= piece.len();
            self.bytes.pop_front();
        }
    }

    fn chunks_vectored<'a>(&'a self, to: &mut [IoSlice<'a>]) -> usize {
        let mut count = 0;
        for (slice, piece) in to.iter_mut().zip(&self.bytes) {
            *slice = IoSlice::new(piece);
            count += 1;
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_pieces_are_written_in_order() {
        let mut pieces = ResponseBuffers::default();
        let sent = vec![Bytes::from_static(b"ab"), Bytes::new(), Bytes::from_static(b"cde")];
        pieces.extend(sent, None);
        assert_eq!(pieces.remaining(), 5);
        pieces.advance(3);
        assert_eq!(pieces.chunk(), b"de");
        let mut written = Vec::new();
        pieces.write_to(&mut written).await.unwrap();
        assert_eq!((written, pieces.remaining()), (b"de".to_vec(), 0));
    }
}
