//! A read-ahead buffer for the socket beneath TLS. rustls reads 4 KiB at a time, which would take
//! 16 system calls for a 64 KiB batch.

use bytes::{Buf, BytesMut};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::io::poll_read_buf;

/// The maximum number of bytes read ahead.
const AHEAD_BYTES_MAX: usize = 64 << 10;

/// A socket that allocates a read buffer only under load, so that idle connections use no extra
/// memory.
#[derive(Debug)]
pub struct ReadAhead<S> {
    socket: S,
    /// Allocated after a read that filled the caller's buffer, and freed when the socket has no
    /// more data.
    ahead: Option<BytesMut>,
}

impl<S> ReadAhead<S> {
    pub(super) fn new(socket: S) -> Self {
        Self { socket, ahead: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, ahead } = self.get_mut();
        let Some(mut buffer) = ahead.take() else {
            ready!(Pin::new(socket).poll_read(cx, buf))?;
            *ahead = (buf.remaining() == 0).then(BytesMut::new);
            return Poll::Ready(Ok(()));
        };
        if buffer.is_empty() {
            buffer.reserve(AHEAD_BYTES_MAX);
            ready!(poll_read_buf(Pin::new(socket), cx, &mut buffer))?;
        }
        let count = buffer.len().min(buf.remaining());
        buffer.copy_to_slice(buf.initialize_unfilled_to(count));
        buf.advance(count);
        *ahead = Some(buffer);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test]
    async fn bytes_arrive_in_order_and_an_idle_socket_has_no_buffer() {
        let sent: Vec<u8> = (0..=250).cycle().take(200_000).collect();
        let (mut writer, reader) = duplex(sent.len());
        let mut reader = ReadAhead::new(reader);
        writer.write_all(&sent).await.unwrap();
        let mut chunk = [0; 4000];
        for expected in sent.chunks(chunk.len()) {
            reader.read_exact(&mut chunk).await.unwrap();
            assert_eq!(chunk, expected);
            assert!(reader.ahead.is_some());
        }
        assert!(reader.read(&mut chunk).now_or_never().is_none());
        assert!(reader.ahead.is_none());
        drop(writer);
        assert_eq!(reader.read(&mut chunk).await.unwrap(), 0);
    }
}
