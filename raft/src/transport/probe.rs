//! A manually driven peer connection, for tools and tests that send messages a transport would
//! never send.

use super::addresses::{Cause, DialError};
use super::dialler::connect_with;
use super::frame::{FrameBuilder, FrameDecoder, Message, MessageRole};
use super::handshake::{self, HandshakeResponse, Hello};
use super::lane::ConnectionClass;
use super::limits::HANDSHAKE_TIMEOUT;
use super::network::{Network, OutboundNetwork, Socket};
use super::secret::ClusterSecret;
use super::tls::{PeerTls, Secured, handshake_secret};
use super::wire::invalid;
use bytes::Bytes;
use serde::Serialize;
use std::io;
use std::sync::Arc;
use storage::GroupId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// A peer connection that sends one request at a time.
#[derive(Debug)]
pub struct Probe {
    socket: Secured<Socket>,
    decoder: FrameDecoder,
    next_correlation: u64,
}

impl Probe {
    /// Connects and performs the handshake. The inner error is the peer's rejection reason.
    pub async fn connect(
        address: &str,
        class: ConnectionClass,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, DialError>> {
        Self::connect_with_tls(None, address, class, hello, secret).await
    }

    /// Connects and performs the handshake, using TLS if `tls` is set.
    pub async fn connect_with_tls(
        tls: Option<&Arc<dyn PeerTls>>,
        address: &str,
        class: ConnectionClass,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, DialError>> {
        let connecting = connect_with(&OutboundNetwork::Tcp, tls, hello.to, address);
        Self::handshake_over(connecting, class, hello, secret).await
    }

    /// Connects and performs the handshake over a simulated network.
    pub async fn connect_simulated(
        network: Arc<dyn Network>,
        tls: Option<&Arc<dyn PeerTls>>,
        (address, class): (&str, ConnectionClass),
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, DialError>> {
        let outbound = OutboundNetwork::Simulated(network);
        Self::handshake_over(connect_with(&outbound, tls, hello.to, address), class, hello, secret)
            .await
    }

    /// Performs the handshake on the connection that `connecting` establishes.
    async fn handshake_over(
        connecting: impl Future<Output = io::Result<Secured<Socket>>>,
        class: ConnectionClass,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, DialError>> {
        let attempt = async {
            let mut socket = connecting.await?;
            let secret = handshake_secret(&socket, secret);
            Ok(match handshake::initiate(&mut socket, class, hello, &secret).await? {
                HandshakeResponse::Accepted => {
                    Ok(Self { socket, decoder: FrameDecoder::default(), next_correlation: 0 })
                }
                HandshakeResponse::Rejected(rejection) => Err(rejection.into()),
                HandshakeResponse::OlderVersion => Err(DialError {
                    cause: Cause::OlderVersion,
                    reason: "the peer runs an older version".to_owned(),
                }),
            })
        };
        let timed_out = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, "handshake timed out");
        timeout(HANDSHAKE_TIMEOUT, attempt).await.map_err(timed_out)?
    }

    /// Sends a request and waits for its reply, or for the end of the connection.
    pub async fn call(&mut self, kind: u8, group: GroupId, body: Bytes) -> io::Result<Bytes> {
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let mut frame = FrameBuilder::default();
        frame.push(&Message {
            role: MessageRole::Request,
            kind,
            group,
            correlation,
            body: vec![body],
        });
        for buffer in frame.finish() {
            self.socket.write_all(&buffer).await?;
        }
        self.socket.flush().await?;
        loop {
            while let Some(messages) = self.decoder.next_frame().map_err(invalid)? {
                for message in messages {
                    let message = message.map_err(invalid)?;
                    if message.correlation == correlation {
                        return Ok(message.body);
                    }
                }
            }
            if self.socket.read_buf(self.decoder.read_buffer()).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Encodes `value` as a request body.
    pub fn body(value: &impl Serialize) -> Bytes {
        storage::codec::encode(value).into()
    }

    /// Sends raw bytes without framing.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.write_all(bytes).await?;
        self.socket.flush().await
    }

    /// Waits until the node has closed the connection.
    pub async fn closed(mut self) {
        while self.socket.read_buf(self.decoder.read_buffer()).await.is_ok_and(|read| read > 0) {}
    }
}
