//! A manually driven peer connection. It is used to identify the node at an address, and by tools and tests that send
//! messages a transport would never send.

use super::dialler::connect_by;
use super::frame::{Decoder, Message, MessageRole, Packer};
use super::handshake::{self, HandshakeResponse, Hello};
use super::lane::Lane;
use super::limits::HANDSHAKE_TIMEOUT;
use super::network::{Network, OutboundNetwork, Socket};
use super::secret::ClusterSecret;
use super::tls::{PeerTls, Secured, to_prove};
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
    decoder: Decoder,
    next: u64,
}

impl Probe {
    /// Connects and performs the handshake. The inner error is the peer's rejection reason.
    pub async fn greet(
        address: &str,
        lane: Lane,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, String>> {
        Self::greet_by(None, address, lane, hello, secret).await
    }

    /// Connects and performs the handshake, using TLS if `tls` is set.
    pub async fn greet_by(
        tls: Option<&Arc<dyn PeerTls>>,
        address: &str,
        lane: Lane,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, String>> {
        let connecting = connect_by(&OutboundNetwork::Tcp, tls, hello.to, address);
        Self::greet_over(connecting, lane, hello, secret).await
    }

    /// Connects and performs the handshake over a simulated network.
    pub async fn greet_from(
        network: Arc<dyn Network>,
        tls: Option<&Arc<dyn PeerTls>>,
        (address, lane): (&str, Lane),
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, String>> {
        let dialling = OutboundNetwork::Simulated(network);
        Self::greet_over(connect_by(&dialling, tls, hello.to, address), lane, hello, secret).await
    }

    /// Performs the handshake on the connection that `connecting` establishes.
    pub(super) async fn greet_over(
        connecting: impl Future<Output = io::Result<Secured<Socket>>>,
        lane: Lane,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, String>> {
        let greeting = async {
            let mut socket = connecting.await?;
            let secret = to_prove(&socket, secret);
            Ok(match handshake::greet(&mut socket, lane, hello, &secret).await? {
                HandshakeResponse::Accepted => {
                    Ok(Self { socket, decoder: Decoder::default(), next: 0 })
                }
                HandshakeResponse::Refused(why) => Err(why),
                HandshakeResponse::Older => Err("the peer runs an older version".to_owned()),
            })
        };
        let silent = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, "handshake timed out");
        timeout(HANDSHAKE_TIMEOUT, greeting).await.map_err(silent)?
    }

    /// Sends a request and waits for its reply, or for the end of the connection.
    pub async fn call(&mut self, kind: u8, group: GroupId, body: Bytes) -> io::Result<Bytes> {
        let correlation = self.next;
        self.next += 1;
        let mut frame = Packer::default();
        frame.push(&Message {
            class: MessageRole::Request,
            kind,
            group,
            correlation,
            body: vec![body],
        });
        for piece in frame.finish() {
            self.socket.write_all(&piece).await?;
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
            if self.socket.read_buf(self.decoder.room()).await? == 0 {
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
    pub async fn ended(mut self) {
        while self.socket.read_buf(self.decoder.room()).await.is_ok_and(|read| read > 0) {}
    }
}
