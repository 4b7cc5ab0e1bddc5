//! Connections that may be encrypted. Between nodes both sides show a certificate, and each checks
//! that it belongs to the node that the peer claims to be.

use super::network::Socket;
use super::node_id::NodeId;
use super::read_ahead::ReadAhead;
use super::secret::ClusterSecret;
use futures::future::BoxFuture;
use std::fmt;
use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The name that every node certificate carries in addition to its own. The node id is checked
/// after the TLS handshake.
pub const NODE_NAME: &str = "node.ottla.internal";
/// The first byte of a TLS connection: the handshake record type (RFC 8446, section 5.1).
const HANDSHAKE_RECORD_TYPE: u8 = 22;
/// The client's TLS send buffer limit. With the 64 KiB default of rustls, a large batch takes
/// several writes, each of which wakes the server.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// The TLS configuration for peer connections. It may change at any time; new connections use the
/// latest one.
pub trait PeerTls: fmt::Debug + Send + Sync + 'static {
    /// Returns the acceptor for inbound connections.
    fn acceptor(&self) -> TlsAcceptor;
    /// Returns the connector for outbound connections.
    fn connector(&self) -> TlsConnector;
    /// Returns the node that `certificate` identifies, or the reason why it does not belong to a
    /// node of this cluster.
    fn node_of(&self, certificate: &CertificateDer<'_>) -> io::Result<NodeId>;
    /// Returns whether plaintext peers are also accepted, while the cluster migrates to TLS.
    fn takes_plain(&self) -> bool;
    /// Waits until a peer's certificate chain is no longer valid, and returns the reason. The
    /// default implementation never completes.
    fn until_invalid(&self, _chain: Vec<CertificateDer<'static>>) -> BoxFuture<'_, String> {
        Box::pin(pending())
    }
}

/// A connection, with or without TLS.
#[derive(Debug)]
pub enum Secured<S> {
    /// An unencrypted connection.
    Plain(S),
    /// A connection encrypted with TLS.
    Tls(Box<TlsStream<ReadAhead<S>>>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Secured<S> {
    /// Performs the server side of the TLS handshake.
    pub async fn accept(acceptor: TlsAcceptor, socket: S) -> io::Result<Self> {
        Ok(Self::Tls(Box::new(acceptor.accept(ReadAhead::new(socket)).await?.into())))
    }

    /// Performs the client side of the TLS handshake.
    pub async fn connect(
        connector: TlsConnector,
        name: ServerName<'static>,
        socket: S,
    ) -> io::Result<Self> {
        let mut stream = connector.connect(name, ReadAhead::new(socket)).await?;
        stream.get_mut().1.set_buffer_limit(Some(WRITE_BYTES_MAX));
        Ok(Self::Tls(Box::new(stream.into())))
    }

    /// Returns the certificate that the other side presented.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.chain().first()
    }

    /// Returns the certificate chain that the other side presented, leaf first.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        match self {
            Self::Plain(_) => &[],
            Self::Tls(stream) => stream.get_ref().1.peer_certificates().unwrap_or_default(),
        }
    }

    /// Returns whether the connection is encrypted.
    pub fn is_encrypted(&self) -> bool {
        matches!(self, Self::Tls(_))
    }
}

/// Waits for the first byte and returns whether it starts a TLS handshake.
pub async fn begins_with_tls(socket: &mut Socket) -> io::Result<bool> {
    let mut first = [0];
    Ok(match socket {
        Socket::Tcp(socket) => {
            socket.peek(&mut first).await? == 1 && first == [HANDSHAKE_RECORD_TYPE]
        }
        Socket::Simulated(stream) => stream.fill_buf().await?.starts_with(&[HANDSHAKE_RECORD_TYPE]),
    })
}

/// Returns the secret for the handshake proofs. With TLS it is empty, because the certificates have
/// authenticated both sides.
pub(super) fn handshake_secret(socket: &Secured<Socket>, secret: &ClusterSecret) -> ClusterSecret {
    if socket.is_encrypted() { ClusterSecret::new(&[]) } else { secret.clone() }
}

/// Accepts a peer connection. With TLS, also returns the node that the peer's certificate
/// identifies.
pub(super) async fn accept(
    mut socket: Socket,
    tls: Option<&Arc<dyn PeerTls>>,
) -> io::Result<(Secured<Socket>, Option<NodeId>)> {
    let Some(tls) = tls else { return Ok((Secured::Plain(socket), None)) };
    if !begins_with_tls(&mut socket).await? {
        if tls.takes_plain() {
            return Ok((Secured::Plain(socket), None));
        }
        let reason = "the peer does not use TLS, which this node requires";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }
    let stream = Secured::accept(tls.acceptor(), socket).await.map_err(to_permission_denied)?;
    let node = certificate_node(tls, &stream)?;
    Ok((stream, Some(node)))
}

/// Establishes TLS with a peer and checks that its certificate identifies `node`.
pub(super) async fn connect(
    socket: Socket,
    tls: &Arc<dyn PeerTls>,
    node: NodeId,
) -> io::Result<Secured<Socket>> {
    let name = ServerName::try_from(NODE_NAME).expect("NODE_NAME is a valid DNS name");
    let stream =
        Secured::connect(tls.connector(), name, socket).await.map_err(to_permission_denied)?;
    let cert_node = certificate_node(tls, &stream)?;
    if node != NodeId::WHOEVER && cert_node != node {
        let reason =
            format!("the peer's certificate is for node {cert_node}, expected node {node}");
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }
    Ok(stream)
}

/// Waits until the peer's certificate is no longer valid, and returns the error with which to close
/// the connection.
pub(super) fn until_invalid<'a>(
    tls: Option<&'a Arc<dyn PeerTls>>,
    socket: &Secured<Socket>,
) -> impl Future<Output = io::Error> + use<'a> {
    let invalid = tls.map(|tls| tls.until_invalid(socket.chain().to_vec()));
    async {
        let Some(invalid) = invalid else { return pending().await };
        io::Error::new(io::ErrorKind::InvalidData, invalid.await)
    }
}

fn certificate_node(tls: &Arc<dyn PeerTls>, stream: &Secured<Socket>) -> io::Result<NodeId> {
    let missing = || io::Error::other("the peer sent no certificate");
    let node =
        stream.certificate().ok_or_else(missing).and_then(|certificate| tls.node_of(certificate));
    node.map_err(|error| io::Error::new(io::ErrorKind::PermissionDenied, error))
}

/// Maps a TLS validation failure to `PermissionDenied` so that it is logged as a warning.
/// Interrupted handshakes are left unchanged.
fn to_permission_denied(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::InvalidData {
        return io::Error::new(io::ErrorKind::PermissionDenied, format!("TLS: {error}"));
    }
    error
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Secured<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => match Pin::new(stream).poll_read(cx, buf) {
                // Treat a close without `close_notify` as a normal end of stream: messages carry
                // their length, so truncation is still detected.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    Poll::Ready(Ok(()))
                }
                read @ (Poll::Ready(_) | Poll::Pending) => read,
            },
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Secured<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
