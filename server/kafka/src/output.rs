//! Writing responses to the client, with a timeout if it stops reading.

use super::close_reason::CloseReason;
use super::measure::RequestTiming;
use bytes::{Buf, Bytes};
use server_broker::{Backlog, Replicas};
use server_core::client_limits::MemoryReservation;
use server_core::memory::ReadMemory;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};

/// The time within which a client must read `PROGRESS_BYTES` of a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of written bytes that resets the write timeout.
const PROGRESS_BYTES: usize = 64 << 10;

/// A queue of response buffers for vectored writes.
#[derive(Default)]
pub(super) struct ResponseBuffers {
    bytes: VecDeque<Bytes>,
    /// The batches that are still to be read, each with the chunks that follow it.
    backlogs: VecDeque<(Backlog, VecDeque<Bytes>)>,
    /// The memory reservations, held until all buffers are written.
    reservations: Vec<MemoryReservation>,
    /// The timings of the requests whose responses are queued.
    timings: Vec<RequestTiming>,
    read_memory: Arc<ReadMemory>,
}

impl ResponseBuffers {
    pub(super) fn new(read_memory: Arc<ReadMemory>) -> Self {
        Self { read_memory, ..Self::default() }
    }

    /// Queues a response with its memory reservation. The `backlogs` replace its empty chunks.
    pub(super) fn extend(
        &mut self,
        chunks: Vec<Bytes>,
        backlogs: Vec<Backlog>,
        reservation: impl IntoIterator<Item = MemoryReservation>,
    ) {
        let mut backlogs = backlogs.into_iter();
        for chunk in chunks {
            if chunk.is_empty() {
                self.backlogs.extend(backlogs.next().map(|backlog| (backlog, VecDeque::new())));
            } else {
                self.backlogs
                    .back_mut()
                    .map_or(&mut self.bytes, |last| &mut last.1)
                    .push_back(chunk);
            }
        }
        self.reservations.extend(reservation);
    }

    /// Records the request that the queued response belongs to.
    pub(super) fn push_timing(&mut self, timing: Option<RequestTiming>) {
        self.timings.extend(timing);
    }

    /// Drains the requests whose responses were written since the last call.
    pub(super) fn drain_timings(&mut self) -> impl Iterator<Item = RequestTiming> {
        self.timings.drain(..)
    }

    /// Writes and flushes all queued responses, and reads their backlogs from `replicas`.
    pub(super) async fn write_to(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        replicas: &Replicas,
    ) -> Result<(), CloseReason> {
        while let Some((mut backlog, following)) = self.backlogs.pop_front() {
            while let Some(piece) = Box::pin(replicas.read_backlog(&mut backlog)).await? {
                self.bytes.extend(piece);
                if backlog.bytes() > 0 {
                    self.write_chunks(stream).await?;
                }
            }
            self.bytes.extend(following);
            self.write_chunks(stream).await?;
        }
        self.write_chunks(stream).await?;
        self.reservations.clear();
        Ok(())
    }

    /// Writes and flushes the chunks that are in memory.
    async fn write_chunks(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), CloseReason> {
        let mut deadline = Instant::now() + WRITE_TIMEOUT;
        let mut missing = PROGRESS_BYTES;
        let memory = Arc::clone(&self.read_memory);
        while self.has_remaining() {
            let stalled_at = deadline - WRITE_TIMEOUT;
            let written = tokio::select! {
                biased;
                written = timeout_at(deadline, stream.write_buf(self)) => written,
                () = memory.needed_after_stall(stalled_at) => return Err(CloseReason::TimedOut),
            };
            let written = written.map_err(|_elapsed| CloseReason::TimedOut)??;
            if written == 0 {
                return Err(CloseReason::Truncated);
            }
            missing = missing.saturating_sub(written);
            if missing == 0 {
                (deadline, missing) = (Instant::now() + WRITE_TIMEOUT, PROGRESS_BYTES);
            }
        }
        // With TLS, the last bytes may still be buffered.
        timeout_at(deadline, stream.flush()).await.map_err(|_elapsed| CloseReason::TimedOut)??;
        Ok(())
    }
}

impl Buf for ResponseBuffers {
    fn remaining(&self) -> usize {
        self.bytes.iter().map(Bytes::len).sum()
    }

    fn has_remaining(&self) -> bool {
        !self.bytes.is_empty()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.front().map_or(&[], |chunk| chunk)
    }

    fn advance(&mut self, mut count: usize) {
        while let Some(chunk) = self.bytes.front_mut() {
            if count < chunk.len() {
                chunk.advance(count);
                return;
            }
            count -= chunk.len();
            self.bytes.pop_front();
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut count = 0;
        for (slice, chunk) in slices.iter_mut().zip(&self.bytes) {
            *slice = IoSlice::new(chunk);
            count += 1;
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_chunks_are_written_in_order() {
        let mut buffers = ResponseBuffers::default();
        let sent = vec![Bytes::from_static(b"ab"), Bytes::new(), Bytes::from_static(b"cde")];
        buffers.extend(sent, Vec::new(), None);
        assert_eq!(buffers.remaining(), 5);
        buffers.advance(3);
        assert_eq!(buffers.chunk(), b"de");
        let mut written = Vec::new();
        buffers.write_chunks(&mut written).await.unwrap();
        assert_eq!((written, buffers.remaining()), (b"de".to_vec(), 0));
    }
}
