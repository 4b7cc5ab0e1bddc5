//! Connections that may be encrypted. Between nodes both sides show a certificate, and each checks that it belongs to
//! the node that the peer claims to be.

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

/// What the certificates of all nodes are called beside their own names: who is meant is looked at afterwards.
pub const NODE_NAME: &str = "node.ottla.internal";
/// The first byte of a connection with TLS: that of a handshake (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 22;
/// What a client encrypts ahead. With the 64 KiB of rustls a large batch takes several writes, and wakes the server for each.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// What a node shows its peers, and asks of them. It may change at any time: new connections have what is new.
pub trait PeerTls: fmt::Debug + Send + Sync + 'static {
    /// For connections that come.
    fn acceptor(&self) -> TlsAcceptor;
    /// For connections to others.
    fn connector(&self) -> TlsConnector;
    /// The node whose certificate this is; the error says why it is that of no node of this cluster.
    fn node_of(&self, certificate: &CertificateDer<'_>) -> Result<NodeId, String>;
    /// Whether peers without TLS are talked to as well, for as long as a cluster changes over.
    fn takes_plain(&self) -> bool;
    /// Waits until a certificate that a peer has shown counts no more, and says why. By default it counts for ever.
    fn until_invalid(&self, _chain: Vec<CertificateDer<'static>>) -> BoxFuture<'_, String> {
        Box::pin(pending())
    }
}

/// A connection, with or without TLS.
#[derive(Debug)]
pub enum Secured<S> {
    /// Anybody between the two sides can read it.
    Plain(S),
    /// Nobody between them can.
    Tls(Box<TlsStream<ReadAhead<S>>>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> Secured<S> {
    /// Makes the handshake of a server.
    pub async fn accept(acceptor: TlsAcceptor, socket: S) -> io::Result<Self> {
        Ok(Self::Tls(Box::new(acceptor.accept(ReadAhead::new(socket)).await?.into())))
    }

    /// Makes the handshake of a client.
    pub async fn connect(
        connector: TlsConnector,
        name: ServerName<'static>,
        socket: S,
    ) -> io::Result<Self> {
        let mut stream = connector.connect(name, ReadAhead::new(socket)).await?;
        stream.get_mut().1.set_buffer_limit(Some(WRITE_BYTES_MAX));
        Ok(Self::Tls(Box::new(stream.into())))
    }

    /// The certificate that the other side has shown.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.chain().first()
    }

    /// That certificate, and those of its issuers that came with it.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        match self {
            Self::Plain(_) => &[],
            Self::Tls(stream) => stream.get_ref().1.peer_certificates().unwrap_or_default(),
        }
    }

    /// Whether nobody between the two sides can read it.
    pub fn is_private(&self) -> bool {
        matches!(self, Self::Tls(_))
    }
}

/// Whether the other side begins with TLS; waits for its first byte.
pub async fn begins_with_tls(socket: &mut Socket) -> io::Result<bool> {
    let mut first = [0];
    Ok(match socket {
        Socket::Tcp(socket) => socket.peek(&mut first).await? == 1 && first == [HANDSHAKE],
        Socket::Simulated(stream) => stream.fill_buf().await?.starts_with(&[HANDSHAKE]),
    })
}

/// What both sides prove on a connection: with TLS their certificates have done it.
pub(super) fn to_prove(socket: &Secured<Socket>, secret: &ClusterSecret) -> ClusterSecret {
    if socket.is_private() { ClusterSecret::new(&[]) } else { secret.clone() }
}

/// Accepts a peer; gives the node whose certificate it has shown, if it had to.
pub(super) async fn accept(
    mut socket: Socket,
    tls: Option<&Arc<dyn PeerTls>>,
) -> io::Result<(Secured<Socket>, Option<NodeId>)> {
    let Some(tls) = tls else { return Ok((Secured::Plain(socket), None)) };
    if !begins_with_tls(&mut socket).await? {
        if tls.takes_plain() {
            return Ok((Secured::Plain(socket), None));
        }
        let why = "it does not use TLS, which this node requires of its peers";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    let stream = Secured::accept(tls.acceptor(), socket).await.map_err(refused)?;
    let node = shown(tls, &stream)?;
    Ok((stream, Some(node)))
}

/// Connects to a peer that is dialled as `node`.
pub(super) async fn connect(
    socket: Socket,
    tls: &Arc<dyn PeerTls>,
    node: NodeId,
) -> io::Result<Secured<Socket>> {
    let name = ServerName::try_from(NODE_NAME).expect("it is a name");
    let stream = Secured::connect(tls.connector(), name, socket).await.map_err(refused)?;
    let there = shown(tls, &stream)?;
    if node != NodeId::WHOEVER && there != node {
        let why = format!("the certificate there is that of node {there}, not of node {node}");
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    Ok(stream)
}

/// Waits until a connection has to end because of the certificate of its other side.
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

fn shown(tls: &Arc<dyn PeerTls>, stream: &Secured<Socket>) -> io::Result<NodeId> {
    let certificate = stream.certificate().ok_or_else(|| "it shows no certificate".to_owned());
    let node = certificate.and_then(|certificate| tls.node_of(certificate));
    node.map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, why))
}

/// A handshake that failed over what one side thinks of the other is worth telling; one that was cut off is not.
fn refused(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::InvalidData {
        return io::Error::new(io::ErrorKind::PermissionDenied, format!("TLS: {error}"));
    }
    error
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Secured<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, to),
            Self::Tls(stream) => match Pin::new(stream).poll_read(cx, to) {
                // Who goes without a last word has gone all the same: what it sends says how long it is.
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
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, from),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, from),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        from: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, from),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, from),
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
