//! The network on which a node listens and connects: TCP or a simulated network. The client-facing
//! listeners use the same abstraction.

use futures::future::BoxFuture;
use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::timeout;

/// The maximum number of addresses of one name that are tried.
pub(super) const RESOLVED_ADDRESSES_MAX: usize = 64;
/// The idle time after which TCP sends the first keepalive probe.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(5);
/// The interval between TCP keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// One end of a connection in a simulated network. Its read buffer replaces `MSG_PEEK`.
pub trait Stream: AsyncBufRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncBufRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// A simulated network, as one of its nodes sees it.
pub trait Network: fmt::Debug + Send + Sync + 'static {
    /// Returns the address on which this node listens.
    fn local_addr(&self) -> SocketAddr;
    /// Connects to `address`. `ConnectionRefused` means that the machine is up but no process is
    /// listening.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>>;
    /// Waits for the next connection and returns it with its source address. This is
    /// cancellation-safe.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>>;
}

/// The endpoint on which a node accepts connections.
pub enum Endpoint {
    /// A TCP listener on this machine.
    Tcp(TcpListener),
    /// An endpoint in a simulated network, also used for outbound connections.
    Simulated(Arc<dyn Network>),
}

impl From<TcpListener> for Endpoint {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

impl Endpoint {
    /// Returns the address on which the endpoint listens.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            Self::Simulated(network) => Ok(network.local_addr()),
        }
    }

    /// Returns the connector for this endpoint's network.
    pub(super) fn outbound(&self) -> OutboundNetwork {
        match self {
            Self::Tcp(_) => OutboundNetwork::Tcp,
            Self::Simulated(network) => OutboundNetwork::Simulated(Arc::clone(network)),
        }
    }

    /// Waits for the next connection and returns it with its source address. This is
    /// cancellation-safe.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                listener.accept().await.map(|(socket, from)| (Socket::Tcp(socket), from))
            }
            Self::Simulated(network) => {
                network.accept().await.map(|(stream, from)| (Socket::Simulated(stream), from))
            }
        }
    }
}

/// The network used for outbound connections.
pub(super) enum OutboundNetwork {
    Tcp,
    Simulated(Arc<dyn Network>),
}

impl OutboundNetwork {
    /// Returns the addresses of `name`, which is `HOST:PORT`.
    pub(super) async fn resolve(&self, name: &str, within: Duration) -> io::Result<Vec<String>> {
        let Self::Tcp = self else { return Ok(vec![name.to_owned()]) };
        let resolved = timeout(within, lookup_host(name)).await.map_err(|_elapsed| {
            let reason = format!("the name was not resolved within {within:?}");
            io::Error::new(io::ErrorKind::TimedOut, reason)
        })??;
        Ok(resolved.take(RESOLVED_ADDRESSES_MAX).map(|address| address.to_string()).collect())
    }

    pub(super) async fn dial(&self, address: &str) -> io::Result<Socket> {
        let socket = match self {
            Self::Tcp => Socket::Tcp(TcpStream::connect(address).await?),
            Self::Simulated(network) => Socket::Simulated(network.dial(address).await?),
        };
        socket.configure()?;
        Ok(socket)
    }
}

/// A raw connection, before TLS and the handshake.
pub enum Socket {
    /// A TCP connection.
    Tcp(TcpStream),
    /// A connection in a simulated network.
    Simulated(Box<dyn Stream>),
}

impl Socket {
    /// Enables `TCP_NODELAY`, so that small writes are sent immediately.
    pub fn set_nodelay(&self) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => socket.set_nodelay(true),
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Enables `TCP_NODELAY` and keepalive, so that a vanished peer machine is detected even on an
    /// idle connection.
    pub(super) fn configure(&self) -> io::Result<()> {
        self.set_nodelay()?;
        let Self::Tcp(socket) = self else { return Ok(()) };
        let keepalive = socket2::TcpKeepalive::new()
            .with_time(KEEPALIVE_AFTER)
            .with_interval(KEEPALIVE_INTERVAL);
        socket2::SockRef::from(socket).set_tcp_keepalive(&keepalive)
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(socket) => socket.fmt(f),
            Self::Simulated(_) => f.write_str("Simulated"),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_read(cx, buf),
            Self::Simulated(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_write(cx, buf),
            Self::Simulated(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_write_vectored(cx, bufs),
            Self::Simulated(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Tcp(socket) => socket.is_write_vectored(),
            Self::Simulated(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_flush(cx),
            Self::Simulated(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Simulated(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
