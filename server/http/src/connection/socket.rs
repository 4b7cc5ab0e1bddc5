//! A socket that times out on a peer that reads too slowly, and closes without losing the last
//! response.
//!
//! - An unread response must not hold memory indefinitely. While a write is blocked, the peer must
//!   read a minimum number of bytes within a time limit.
//! - Closing a socket with unread input resets the connection, and the peer loses the error
//!   response that it was just sent. If a request is incomplete, the socket therefore shuts down
//!   its write side first and discards further input, up to limits (lingering close, RFC 9112
//!   §9.6).

use super::line_endings::{HeaderScanFindings, RequestHeaderScanner};
use crate::limits::Limits;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// The timeouts and byte limits of a socket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SocketLimits {
    /// The time within which a blocked write must make progress.
    write_timeout: Duration,
    /// The number of bytes that count as progress.
    progress_bytes: usize,
    /// The maximum number of bytes discarded during a lingering close.
    linger_bytes_max: usize,
    /// The maximum duration of a lingering close.
    linger_timeout: Duration,
    /// The maximum time to wait for more input during a lingering close.
    linger_idle_timeout: Duration,
}

impl From<&Limits> for SocketLimits {
    fn from(limits: &Limits) -> Self {
        Self {
            write_timeout: limits.answer_pause_max,
            progress_bytes: limits.answer_progress_bytes,
            linger_bytes_max: limits.linger_bytes_max,
            linger_timeout: limits.linger_time_max,
            linger_idle_timeout: limits.linger_pause_max,
        }
    }
}

/// A socket with write timeouts and a lingering close. Reads are not limited here; headers and
/// bodies have their own limits.
pub(crate) struct Socket<S> {
    stream: S,
    limits: SocketLimits,
    scanner: RequestHeaderScanner,
    findings: Arc<HeaderScanFindings>,
    /// The timer for a blocked write and for the lingering close.
    timer: Pin<Box<Sleep>>,
    /// While a write is blocked, the number of bytes that the peer must still read before the timer
    /// restarts.
    progress_needed: Option<usize>,
    /// The number of bytes written so far.
    pub(crate) written: Arc<AtomicUsize>,
    shutdown_state: SocketShutdownState,
}

/// The shutdown state of a socket.
#[derive(Debug, Clone, Copy)]
enum SocketShutdownState {
    /// The connection is in use.
    Open,
    /// The write side is closed. Up to `bytes_left` bytes of input are discarded, until `deadline`.
    Lingering {
        bytes_left: usize,
        deadline: Instant,
    },
    Closed,
}

impl<S> Socket<S> {
    /// Wraps `stream` with the given limits. The findings from scanning its input are published in
    /// `findings`.
    pub(crate) fn new(stream: S, limits: SocketLimits, findings: Arc<HeaderScanFindings>) -> Self {
        let timer = Box::pin(sleep_until(Instant::now()));
        let scanner = RequestHeaderScanner::new(Arc::clone(&findings));
        Self {
            stream,
            limits,
            scanner,
            findings,
            timer,
            progress_needed: None,
            written: Arc::default(),
            shutdown_state: SocketShutdownState::Open,
        }
    }

    /// Returns the result of a write, or a timeout error if it has been blocked too long.
    /// `bytes_written` extracts the number of bytes written.
    fn check_progress<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        bytes_written: impl FnOnce(&T) -> usize,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match written {
            Poll::Ready(Ok(output)) => {
                let bytes = bytes_written(&output);
                self.written.fetch_add(bytes, Ordering::Relaxed);
                if let Some(needed) = self.progress_needed {
                    self.progress_needed = needed.checked_sub(bytes).filter(|left| *left > 0);
                }
                return Poll::Ready(Ok(output));
            }
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => {}
        }
        if self.progress_needed.is_none() {
            self.progress_needed = Some(self.limits.progress_bytes);
            self.timer.as_mut().reset(Instant::now() + self.limits.write_timeout);
        }
        self.timer.as_mut().poll(cx).map(|()| {
            let message = format!(
                "the peer read fewer than {} bytes in {:?}",
                self.limits.progress_bytes, self.limits.write_timeout
            );
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        })
    }
}

impl<S: AsyncRead + Unpin> Socket<S> {
    /// Discards further input until EOF, an error or a limit. In each case the connection is then
    /// closed.
    fn linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        const CHUNK_BYTES: usize = 16 * 1024;
        let SocketShutdownState::Lingering { mut bytes_left, deadline } = self.shutdown_state
        else {
            return Poll::Ready(());
        };
        let mut scratch = [0; CHUNK_BYTES];
        loop {
            let mut buf = ReadBuf::new(&mut scratch);
            let read = Pin::new(&mut self.stream).poll_read(cx, &mut buf);
            if read.is_pending() && self.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            let has_data = matches!(read, Poll::Ready(Ok(()))) && !buf.filled().is_empty();
            if !has_data || bytes_left == 0 {
                break;
            }
            bytes_left = bytes_left.saturating_sub(buf.filled().len());
            self.shutdown_state = SocketShutdownState::Lingering { bytes_left, deadline };
            let idle_deadline = Instant::now() + self.limits.linger_idle_timeout;
            self.timer.as_mut().reset(deadline.min(idle_deadline));
        }
        self.shutdown_state = SocketShutdownState::Closed;
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if read.is_ready() {
            self.scanner.scan(buf.filled().get(before..).unwrap_or_default());
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.check_progress(written, |count| *count, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.check_progress(written, |count| *count, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if flushed.is_ready() {
            // Everything was flushed, so the next blocked write starts a new timer.
            self.progress_needed = None;
        }
        self.check_progress(flushed, |()| 0, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if matches!(self.shutdown_state, SocketShutdownState::Open) {
            let result = Pin::new(&mut self.stream).poll_shutdown(cx);
            std::task::ready!(self.check_progress(result, |()| 0, cx))?;
            let now = Instant::now();
            let deadline = now + self.limits.linger_timeout;
            let idle_deadline = now + self.limits.linger_idle_timeout;
            self.timer.as_mut().reset(deadline.min(idle_deadline));
            let bytes_left = self.limits.linger_bytes_max;
            self.shutdown_state = if self.findings.has_partial_request() {
                SocketShutdownState::Lingering { bytes_left, deadline }
            } else {
                SocketShutdownState::Closed
            };
        }
        self.linger(cx).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    fn with_write_timeout(write_timeout: Duration) -> SocketLimits {
        let limits = SocketLimits::from(&Limits::DEFAULT);
        SocketLimits { write_timeout, progress_bytes: 2, ..limits }
    }

    fn socket<S>(stream: S, limits: SocketLimits) -> Socket<S> {
        Socket::new(stream, limits, Arc::default())
    }

    #[tokio::test]
    async fn a_write_times_out_if_the_peer_does_not_read() {
        let (ours, _theirs) = duplex(4);
        let mut socket = socket(ours, with_write_timeout(Duration::from_millis(20)));
        let error = socket.write_all(b"more than four").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(error.to_string(), "the peer read fewer than 2 bytes in 20ms");
    }

    #[tokio::test]
    async fn the_write_timeout_resets_once_the_peer_reads_enough() {
        let (ours, mut theirs) = duplex(4);
        let mut socket = socket(ours, with_write_timeout(Duration::from_hours(1)));
        socket.write_all(b"four").await.unwrap();
        assert_eq!(socket.progress_needed, None);
        assert!(futures::poll!(Box::pin(socket.write(b"more"))).is_pending());
        assert_eq!(socket.progress_needed, Some(2));
        theirs.read_exact(&mut [0; 1]).await.unwrap();
        assert_eq!(socket.write(b"more").await.unwrap(), 1);
        assert_eq!(socket.progress_needed, Some(1));
        theirs.read_exact(&mut [0; 2]).await.unwrap();
        assert_eq!(socket.write(b"ore").await.unwrap(), 2);
        assert_eq!(socket.progress_needed, None);
    }

    /// Shuts a socket down after `request` while the peer keeps sending. Returns how many more
    /// bytes the peer could send.
    async fn bytes_sent_after_shutdown(request: &[u8], limits: SocketLimits) -> usize {
        let (ours, mut theirs) = duplex(8);
        let mut socket = socket(ours, limits);
        let mut buf = vec![0; request.len()];
        let (read, written) = tokio::join!(socket.read_exact(&mut buf), theirs.write_all(request));
        assert_eq!((read.unwrap(), written.unwrap()), (request.len(), ()));
        let closing = async move {
            socket.shutdown().await.unwrap();
            drop(socket);
        };
        let sending = async move {
            let mut sent = 0;
            while sent < 1000 && theirs.write_all(b"0123456789").await.is_ok() {
                sent += 10;
            }
            sent
        };
        tokio::join!(closing, sending).1
    }

    #[tokio::test]
    async fn remaining_request_bytes_are_discarded_up_to_a_limit() {
        let partial = b"POST / HTTP/1.1\r\nContent-Length: 9999\r\n\r\n";
        let bounded =
            SocketLimits { linger_bytes_max: 100, ..with_write_timeout(Duration::from_hours(1)) };
        let sent = bytes_sent_after_shutdown(partial, bounded).await;
        assert!((90..200).contains(&sent), "{sent}");
        let generous = SocketLimits { linger_bytes_max: 2000, ..bounded };
        assert_eq!(bytes_sent_after_shutdown(partial, generous).await, 1000);
        // No more input is expected after a complete request.
        let complete = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
        assert!(bytes_sent_after_shutdown(complete, generous).await < 100);
    }

    #[tokio::test]
    async fn shutdown_stops_lingering_when_the_peer_is_idle() {
        let short = Duration::from_millis(20);
        let limits = SocketLimits {
            linger_idle_timeout: short,
            ..with_write_timeout(Duration::from_hours(1))
        };
        let (ours, mut theirs) = duplex(100);
        let mut socket = socket(ours, limits);
        theirs.write_all(b"POST / HTTP/1.1\r\n").await.unwrap();
        socket.read_exact(&mut [0; 17]).await.unwrap();
        socket.shutdown().await.unwrap();
        assert_eq!(theirs.read(&mut [0; 1]).await.unwrap(), 0);
    }
}
