//! Delivery tracking for a connection: which responses have been written, and whether the peer is
//! still connected.
//!
//! ```text
//!   response ──► tracked body ──► handed over ──flush──► written ──next request──► received
//!                    │                 │                    │
//!                    └── dropped ──────┴──── failure ───────┴──► lost
//! ```
//!
//! hyper flushes a connection only after it has passed all earlier data to the kernel, so
//! everything handed to hyper before a flush has been written. On HTTP/1, a peer sends its next
//! request only after it has received the whole previous response. A peer that closes with unread
//! data resets the connection.

use axum::body::{Body, HttpBody};
use axum::http::{Method, Version};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use raft::transport::{Socket, Stream};
use server_broker::Receipt;
use socket2::SockRef;
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// The maximum number of written responses that are marked as lost if the connection is reset.
/// HTTP/2 has many responses in flight, and a new request does not show which of them arrived.
const WRITTEN_MAX: usize = 128;

/// A shared handle to the delivery state of a connection.
#[derive(Debug, Clone)]
pub(crate) struct DeliveryTracker(Arc<DeliveryTrackerState>);

#[derive(Debug)]
struct DeliveryTrackerState {
    health: Arc<SocketHealth>,
    flushes: AtomicU64,
    receipts: Mutex<Receipts>,
}

/// Tells a reset connection from one that both sides have closed in order. Neither has a peer any
/// more, so only the socket's error shows the difference.
#[derive(Debug)]
struct SocketHealth {
    /// The socket, which a simulation does not have.
    stream: Weak<TcpStream>,
    /// The kernel reports an error only once, so every call that may receive it holds this lock.
    has_failed: Mutex<bool>,
}

impl SocketHealth {
    fn is_broken(&self) -> bool {
        let mut has_failed = self.has_failed.lock();
        *has_failed |= self.stream.upgrade().is_some_and(|it| !matches!(it.take_error(), Ok(None)));
        *has_failed
    }
}

#[derive(Debug, Default)]
struct Receipts {
    buffered: Vec<Receipt>,
    written: VecDeque<Receipt>,
    guards: Vec<FlushGuard>,
}

/// A value that is dropped once everything handed over before it has been written, or the write has
/// failed.
struct FlushGuard(#[expect(dead_code, reason = "held for its drop alone")] Box<dyn Send>);

impl fmt::Debug for FlushGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FlushGuard")
    }
}

impl DeliveryTracker {
    /// Returns the delivery state for a socket, and the wrapped socket that must be used for all
    /// further I/O.
    pub(crate) fn wrap(socket: Socket) -> (Self, TrackedSocket) {
        let (stream, socket) = match socket {
            Socket::Tcp(stream) => {
                let stream = Arc::new(stream);
                (Arc::downgrade(&stream), SharedSocket::Tcp(stream))
            }
            Socket::Simulated(stream) => (Weak::new(), SharedSocket::Simulated(stream)),
        };
        let flushes = AtomicU64::new(0);
        let receipts = Mutex::default();
        let health = Arc::new(SocketHealth { stream, has_failed: Mutex::new(false) });
        let tracker = Self(Arc::new(DeliveryTrackerState { health, flushes, receipts }));
        (tracker.clone(), TrackedSocket { socket, tracker })
    }

    /// Returns the number of times that the connection has been completely flushed.
    pub(crate) fn flushes(&self) -> u64 {
        self.0.flushes.load(Ordering::Relaxed)
    }

    /// Records that a complete response has been handed to the connection.
    fn hand_over(&self, receipt: Receipt) {
        self.receipts().buffered.push(receipt);
    }

    /// Keeps a value until all responses handed to the connection so far have been written.
    pub(crate) fn keep_until_written(&self, value: impl Send + 'static) {
        self.receipts().guards.push(FlushGuard(Box::new(value)));
    }

    /// Marks all responses handed over so far as written.
    fn on_flush(&self) {
        self.0.flushes.fetch_add(1, Ordering::Relaxed);
        let mut receipts = self.receipts();
        receipts.guards.clear();
        for receipt in std::mem::take(&mut receipts.buffered) {
            let health = Arc::clone(&self.0.health);
            receipt.written(move || health.is_broken());
            if receipts.written.len() >= WRITTEN_MAX {
                receipts.written.pop_front();
            }
            receipts.written.push_back(receipt);
        }
    }

    /// Records a new request. On HTTP/1, it confirms that all written responses were received.
    pub(crate) fn on_request(&self, version: Version) {
        if version < Version::HTTP_2 {
            self.receipts().written.drain(..).for_each(|receipt| receipt.received());
        }
    }

    /// Marks all unconfirmed responses as lost after a read or write error.
    fn on_error(&self) {
        let mut receipts = self.receipts();
        receipts.buffered.clear();
        receipts.guards.clear();
        receipts.written.drain(..).for_each(|receipt| receipt.lost());
    }

    /// Tracks the delivery of a response that carries a receipt. A response to `HEAD` has no
    /// records, so it is not tracked.
    pub(crate) fn track(&self, mut response: Response, method: &Method) -> Response {
        let receipt = response.extensions_mut().remove::<Receipt>();
        let Some(receipt) = receipt.filter(|_| *method != Method::HEAD) else { return response };
        let tracker = self.clone();
        response.map(|body| Body::new(TrackedBody { body, receipt, tracker, is_complete: false }))
    }

    fn receipts(&self) -> MutexGuard<'_, Receipts> {
        self.0.receipts.lock()
    }
}

/// A socket that reports its flushes and errors to its [`DeliveryTracker`].
pub(crate) struct TrackedSocket {
    socket: SharedSocket,
    tracker: DeliveryTracker,
}

/// A socket that is shared with its [`DeliveryTracker`].
enum SharedSocket {
    Tcp(Arc<TcpStream>),
    Simulated(Box<dyn Stream>),
}

/// Writes as soon as the socket is writable.
fn poll_write_shared(
    stream: &TcpStream,
    cx: &mut Context<'_>,
    write: impl Fn(&TcpStream) -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(stream.poll_write_ready(cx))?;
        match write(stream) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return Poll::Ready(written),
        }
    }
}

/// Reads as soon as data is available. A read that does not fill the buffer has drained the socket,
/// so the next read waits for readiness without a system call. tokio's `poll_read` does the same,
/// but needs exclusive access to the stream.
fn poll_read_shared(
    stream: &TcpStream,
    cx: &mut Context<'_>,
    buf: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    loop {
        ready!(stream.poll_read_ready(cx))?;
        let capacity = buf.remaining();
        let read = stream.try_io(Interest::READABLE, || match stream.try_read_buf(buf)? {
            // Returning `WouldBlock` makes tokio clear the socket's readiness.
            count if count > 0 && count < capacity => Err(io::ErrorKind::WouldBlock.into()),
            _ => Ok(()),
        });
        match read {
            _ if buf.remaining() < capacity => return Poll::Ready(Ok(())),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => return Poll::Ready(result),
        }
    }
}

impl TrackedSocket {
    /// Reads or writes. On an error, marks the unconfirmed responses as lost.
    fn observe<T>(
        &mut self,
        io: impl FnOnce(&mut SharedSocket) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut has_failed = self.tracker.0.health.has_failed.lock();
        let result = io(&mut self.socket);
        if matches!(result, Poll::Ready(Err(_))) {
            *has_failed = true;
            // Unlock first to avoid a deadlock, because a receipt holds its own lock while it
            // checks the socket.
            drop(has_failed);
            self.tracker.on_error();
        }
        result
    }
}

impl AsyncRead for TrackedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.observe(|socket| match socket {
            SharedSocket::Tcp(stream) => poll_read_shared(stream, cx, buf),
            SharedSocket::Simulated(stream) => Pin::new(stream).poll_read(cx, buf),
        })
    }
}

impl AsyncWrite for TrackedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.observe(|socket| match socket {
            SharedSocket::Tcp(stream) => {
                poll_write_shared(stream, cx, |stream| stream.try_write(buf))
            }
            SharedSocket::Simulated(stream) => Pin::new(stream).poll_write(cx, buf),
        })
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.observe(|socket| match socket {
            SharedSocket::Tcp(stream) => {
                poll_write_shared(stream, cx, |stream| stream.try_write_vectored(bufs))
            }
            SharedSocket::Simulated(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tracker.on_flush();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.socket {
            SharedSocket::Tcp(stream) => {
                Poll::Ready(SockRef::from(&**stream).shutdown(Shutdown::Write))
            }
            SharedSocket::Simulated(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

impl Drop for TrackedSocket {
    fn drop(&mut self) {
        *self.tracker.receipts() = Receipts::default();
    }
}

/// The body of a response whose delivery is tracked with a receipt.
struct TrackedBody {
    body: Body,
    receipt: Receipt,
    tracker: DeliveryTracker,
    is_complete: bool,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        match &frame {
            Poll::Ready(None) => self.is_complete = true,
            Poll::Ready(Some(Ok(_))) => self.is_complete = self.body.is_end_stream(),
            Poll::Ready(Some(Err(_))) | Poll::Pending => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        if self.is_complete {
            self.tracker.hand_over(self.receipt.clone());
        }
    }
}
