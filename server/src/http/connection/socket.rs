//! A socket that times out on a peer that reads too slowly, and closes without losing the last response.
//!
//! - An unread response must not hold memory indefinitely. While a write is blocked, the peer must read a minimum
//!   number of bytes within a time limit.
//! - Closing a socket with unread input resets the connection, and the peer loses the error response that it was just
//!   sent. If a request is incomplete, the socket therefore shuts down its write side first and discards further input,
//!   up to limits (lingering close, RFC 9112 §9.6).

use super::line_endings::{HeaderScanFindings, RequestHeaderScanner};
use crate::http::limits::Limits;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// The timeouts and byte limits of a socket.
#[derive(Debug, Clone, Copy)]
pub(in crate::http) struct SocketLimits {
    /// The time within which a blocked write must make progress.
    pause_max: Duration,
    /// The number of bytes that count as progress.
    progress_bytes: usize,
    /// The maximum number of bytes discarded during a lingering close.
    linger_bytes_max: usize,
    /// The maximum duration of a lingering close.
    linger_time_max: Duration,
    /// The maximum time to wait for more input during a lingering close.
    linger_pause_max: Duration,
}

impl From<&Limits> for SocketLimits {
    fn from(limits: &Limits) -> Self {
        Self {
            pause_max: limits.answer_pause_max,
            progress_bytes: limits.answer_progress_bytes,
            linger_bytes_max: limits.linger_bytes_max,
            linger_time_max: limits.linger_time_max,
            linger_pause_max: limits.linger_pause_max,
        }
    }
}

/// A socket with write timeouts and a lingering close. Reads are not limited here; headers and bodies have their own
/// limits.
pub(in crate::http) struct Socket<S> {
    stream: S,
    patience: SocketLimits,
    lines: RequestHeaderScanner,
    told: Arc<HeaderScanFindings>,
    /// The timer for a blocked write and for the lingering close.
    alarm: Pin<Box<Sleep>>,
    /// While a write is blocked, the number of bytes that the peer must still read before the timer restarts.
    waiting: Option<usize>,
    ending: SocketShutdownState,
}

/// The shutdown state of a socket.
#[derive(Debug, Clone, Copy)]
enum SocketShutdownState {
    /// The connection is in use.
    Open,
    /// The write side is closed. Up to `bytes_left` bytes of input are discarded, until the deadline `until`.
    Lingering {
        bytes_left: usize,
        until: Instant,
    },
    Over,
}

impl<S> Socket<S> {
    /// Wraps `stream` with the given limits. The findings from scanning its input are published in `told`.
    pub(in crate::http) fn new(
        stream: S,
        patience: SocketLimits,
        told: Arc<HeaderScanFindings>,
    ) -> Self {
        let alarm = Box::pin(sleep_until(Instant::now()));
        let lines = RequestHeaderScanner::new(Arc::clone(&told));
        Self {
            stream,
            patience,
            lines,
            told,
            alarm,
            waiting: None,
            ending: SocketShutdownState::Open,
        }
    }

    /// Returns the result of a write, or a timeout error if it has been blocked too long. `taken` extracts the number
    /// of bytes written.
    fn watch<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        taken: impl FnOnce(&T) -> usize,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match written {
            Poll::Ready(Ok(done)) => {
                if let Some(missing) = self.waiting {
                    self.waiting = missing.checked_sub(taken(&done)).filter(|left| *left > 0);
                }
                return Poll::Ready(Ok(done));
            }
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => {}
        }
        if self.waiting.is_none() {
            self.waiting = Some(self.patience.progress_bytes);
            self.alarm.as_mut().reset(Instant::now() + self.patience.pause_max);
        }
        self.alarm.as_mut().poll(cx).map(|()| {
            let message = format!(
                "the peer read fewer than {} bytes in {:?}",
                self.patience.progress_bytes, self.patience.pause_max
            );
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        })
    }
}

impl<S: AsyncRead + Unpin> Socket<S> {
    /// Discards further input until EOF, an error or a limit. In each case the connection is then closed.
    fn linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        const AT_ONCE: usize = 16 * 1024;
        let SocketShutdownState::Lingering { mut bytes_left, until } = self.ending else {
            return Poll::Ready(());
        };
        let mut room = [0; AT_ONCE];
        loop {
            let mut to = ReadBuf::new(&mut room);
            let read = Pin::new(&mut self.stream).poll_read(cx, &mut to);
            if read.is_pending() && self.alarm.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            let more = matches!(read, Poll::Ready(Ok(()))) && !to.filled().is_empty();
            if !more || bytes_left == 0 {
                break;
            }
            bytes_left = bytes_left.saturating_sub(to.filled().len());
            self.ending = SocketShutdownState::Lingering { bytes_left, until };
            let pause = Instant::now() + self.patience.linger_pause_max;
            self.alarm.as_mut().reset(until.min(pause));
        }
        self.ending = SocketShutdownState::Over;
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = to.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, to);
        if read.is_ready() {
            self.lines.see(to.filled().get(before..).unwrap_or_default());
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, from);
        self.watch(written, |taken| *taken, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, from);
        self.watch(written, |taken| *taken, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if flushed.is_ready() {
            // Everything was flushed, so the next blocked write starts a new timer.
            self.waiting = None;
        }
        self.watch(flushed, |()| 0, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if matches!(self.ending, SocketShutdownState::Open) {
            let shut = Pin::new(&mut self.stream).poll_shutdown(cx);
            std::task::ready!(self.watch(shut, |()| 0, cx))?;
            let now = Instant::now();
            let until = now + self.patience.linger_time_max;
            let pause = now + self.patience.linger_pause_max;
            self.alarm.as_mut().reset(until.min(pause));
            let bytes_left = self.patience.linger_bytes_max;
            self.ending = if self.told.is_open() {
                SocketShutdownState::Lingering { bytes_left, until }
            } else {
                SocketShutdownState::Over
            };
        }
        self.linger(cx).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    fn patient(pause_max: Duration) -> SocketLimits {
        let patience = SocketLimits::from(&Limits::DEFAULT);
        SocketLimits { pause_max, progress_bytes: 2, ..patience }
    }

    fn socket<S>(stream: S, patience: SocketLimits) -> Socket<S> {
        Socket::new(stream, patience, Arc::default())
    }

    #[tokio::test]
    async fn a_write_times_out_if_the_peer_does_not_read() {
        let (ours, _theirs) = duplex(4);
        let mut socket = socket(ours, patient(Duration::from_millis(20)));
        let error = socket.write_all(b"more than four").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(error.to_string(), "the peer read fewer than 2 bytes in 20ms");
    }

    #[tokio::test]
    async fn the_write_timeout_resets_once_the_peer_reads_enough() {
        let (ours, mut theirs) = duplex(4);
        let mut socket = socket(ours, patient(Duration::from_hours(1)));
        socket.write_all(b"four").await.unwrap();
        assert_eq!(socket.waiting, None);
        assert!(futures::poll!(Box::pin(socket.write(b"more"))).is_pending());
        assert_eq!(socket.waiting, Some(2));
        theirs.read_exact(&mut [0; 1]).await.unwrap();
        assert_eq!(socket.write(b"more").await.unwrap(), 1);
        assert_eq!(socket.waiting, Some(1));
        theirs.read_exact(&mut [0; 2]).await.unwrap();
        assert_eq!(socket.write(b"ore").await.unwrap(), 2);
        assert_eq!(socket.waiting, None);
    }

    /// Shuts a socket down after `request` while the peer keeps sending. Returns how many more bytes the peer could
    /// send.
    async fn sent_after_the_end(request: &[u8], patience: SocketLimits) -> usize {
        let (ours, mut theirs) = duplex(8);
        let mut socket = socket(ours, patience);
        let mut room = vec![0; request.len()];
        let (read, written) = tokio::join!(socket.read_exact(&mut room), theirs.write_all(request));
        assert_eq!((read.unwrap(), written.unwrap()), (request.len(), ()));
        let ending = async move {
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
        tokio::join!(ending, sending).1
    }

    #[tokio::test]
    async fn remaining_request_bytes_are_discarded_up_to_a_limit() {
        let half = b"POST / HTTP/1.1\r\nContent-Length: 9999\r\n\r\n";
        let bounded = SocketLimits { linger_bytes_max: 100, ..patient(Duration::from_hours(1)) };
        let sent = sent_after_the_end(half, bounded).await;
        assert!((90..200).contains(&sent), "{sent}");
        let generous = SocketLimits { linger_bytes_max: 2000, ..bounded };
        assert_eq!(sent_after_the_end(half, generous).await, 1000);
        // No more input is expected after a complete request.
        let whole = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
        assert!(sent_after_the_end(whole, generous).await < 100);
    }

    #[tokio::test]
    async fn shutdown_stops_lingering_when_the_peer_is_idle() {
        let short = Duration::from_millis(20);
        let patience = SocketLimits { linger_pause_max: short, ..patient(Duration::from_hours(1)) };
        let (ours, mut theirs) = duplex(100);
        let mut socket = socket(ours, patience);
        theirs.write_all(b"POST / HTTP/1.1\r\n").await.unwrap();
        socket.read_exact(&mut [0; 17]).await.unwrap();
        socket.shutdown().await.unwrap();
        assert_eq!(theirs.read(&mut [0; 1]).await.unwrap(), 0);
    }
}
