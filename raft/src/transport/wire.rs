//! Frame-level reading and writing on the two halves of a connection.

use super::counters::Traffic;
use super::frame::{FrameBuilder, FrameDecoder, Messages};
use super::limits::{Limits, SMALL_FRAME_BYTES};
use super::network::Socket;
use super::tls::Secured;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

/// The two halves of a connection.
type ConnectionHalves = (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>);

/// Splits a connection into its read and write halves.
pub(super) fn split(socket: Secured<Socket>) -> ConnectionHalves {
    match socket {
        Secured::Plain(Socket::Tcp(socket)) => {
            let (read, write) = socket.into_split();
            (Box::new(read), Box::new(write))
        }
        other @ (Secured::Plain(Socket::Simulated(_)) | Secured::Tls(_)) => {
            let (read, write) = tokio::io::split(other);
            (Box::new(read), Box::new(write))
        }
    }
}

/// The half that receives.
pub(super) struct FrameReader {
    socket: Box<dyn AsyncRead + Send + Unpin>,
    decoder: FrameDecoder,
    traffic: Arc<Traffic>,
    limits: Option<InboundLimits>,
}

/// The limits of an inbound connection: the shared memory budget for partial frames, and read
/// timeouts.
struct InboundLimits {
    budget: Arc<Semaphore>,
    budget_max: usize,
    permit: Option<OwnedSemaphorePermit>,
    silence_max: Duration,
    frame_time_max: Duration,
    /// The time at which the current partial frame began to arrive.
    frame_started: Option<Instant>,
}

impl FrameReader {
    pub(super) fn new(socket: Box<dyn AsyncRead + Send + Unpin>, traffic: Arc<Traffic>) -> Self {
        Self { socket, decoder: FrameDecoder::default(), traffic, limits: None }
    }

    /// Applies the limits for inbound connections. A large frame waits for the memory budget before
    /// it is read, and a slow frame or a long silence closes the connection.
    pub(super) fn with_limits(self, budget: &Arc<Semaphore>, limits: &Limits) -> Self {
        let inbound = InboundLimits {
            budget: Arc::clone(budget),
            budget_max: limits.frame_bytes_max,
            permit: None,
            silence_max: limits.silence_max,
            frame_time_max: limits.frame_time_max,
            frame_started: None,
        };
        Self { limits: Some(inbound), ..self }
    }

    /// Returns the next complete frame from the bytes already read.
    pub(super) fn next_frame(&mut self) -> io::Result<Option<Messages>> {
        let frame = self.decoder.next_frame().map_err(invalid)?;
        if frame.is_some() {
            self.traffic.received_frame();
            if let Some(limits) = &mut self.limits {
                limits.permit = None;
                limits.frame_started = None;
            }
        }
        Ok(frame)
    }

    /// Reads from the socket once. The end of the stream is an error. This is cancellation-safe.
    pub(super) async fn fill(&mut self) -> io::Result<()> {
        let frame_len = self.decoder.partial_frame_len();
        let read_deadline = self.limits.as_mut().map(|limits| limits.deadline(frame_len));
        let reading = async {
            if let Some(limits) = &mut self.limits {
                limits.reserve(frame_len).await;
            }
            self.socket.read_buf(self.decoder.read_buffer()).await
        };
        let bytes = match read_deadline {
            Some((deadline, reason)) => timeout_at(deadline, reading)
                .await
                .map_err(|_elapsed| io::Error::new(io::ErrorKind::TimedOut, reason))??,
            None => reading.await?,
        };
        if bytes == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the peer closed the connection",
            ));
        }
        self.traffic.received_bytes(bytes);
        Ok(())
    }
}

impl InboundLimits {
    /// Returns the deadline for the next read and the error message for missing it.
    fn deadline(&mut self, frame_len: Option<usize>) -> (Instant, &'static str) {
        let now = Instant::now();
        match frame_len {
            Some(_) => {
                let since = *self.frame_started.get_or_insert(now);
                (since + self.frame_time_max, "timed out reading the rest of a frame")
            }
            None => (now + self.silence_max, "the peer sent nothing for too long"),
        }
    }

    async fn reserve(&mut self, frame_len: Option<usize>) {
        let Some(bytes) = frame_len.filter(|bytes| *bytes > SMALL_FRAME_BYTES) else { return };
        if self.permit.is_none() {
            self.permit = Some(acquire_permits(&self.budget, bytes, self.budget_max).await);
        }
    }
}

/// Acquires `count` permits, capped at `max`.
pub(super) async fn acquire_permits(
    semaphore: &Arc<Semaphore>,
    count: usize,
    max: usize,
) -> OwnedSemaphorePermit {
    let count = u32::try_from(count.min(max)).expect("limits are below 4 GiB");
    Arc::clone(semaphore)
        .acquire_many_owned(count)
        .await
        .expect("these semaphores are never closed")
}

/// Returns the error for a frame or message that violates the protocol.
pub(super) fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The half that sends.
pub(super) struct FrameWriter {
    socket: Box<dyn AsyncWrite + Send + Unpin>,
    stall_timeout: Duration,
    traffic: Arc<Traffic>,
}

impl FrameWriter {
    /// Creates a writer. A write that makes no progress for `stall_timeout` fails, because the peer
    /// has stopped reading.
    pub(super) fn new(
        socket: Box<dyn AsyncWrite + Send + Unpin>,
        stall_timeout: Duration,
        traffic: Arc<Traffic>,
    ) -> Self {
        Self { socket, stall_timeout, traffic }
    }

    /// Writes a whole frame. If the future is dropped partway, the connection must be closed.
    pub(super) async fn write(&mut self, frame: FrameBuilder) -> io::Result<()> {
        let messages = frame.message_count();
        let buffers = frame.finish();
        let mut slices: Vec<IoSlice<'_>> =
            buffers.iter().map(|buffer| IoSlice::new(buffer)).collect();
        let mut rest = slices.as_mut_slice();
        while !rest.is_empty() {
            let written = timeout(self.stall_timeout, self.socket.write_vectored(rest))
                .await
                .map_err(|_elapsed| self.stalled())??;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.traffic.sent_bytes(written);
            IoSlice::advance_slices(&mut rest, written);
        }
        // With TLS, the end of the frame may still be buffered.
        let flushing = timeout(self.stall_timeout, self.socket.flush());
        flushing.await.map_err(|_elapsed| self.stalled())??;
        self.traffic.sent_frame(messages);
        Ok(())
    }

    fn stalled(&self) -> io::Error {
        let reason = format!("the peer has read nothing for {:?}", self.stall_timeout);
        io::Error::new(io::ErrorKind::TimedOut, reason)
    }
}
