//! A connection that is dialled by hand: to learn who is at an address, and for tools and tests that say to
//! a node what no transport would.

use super::dialler::connect_by;
use super::frame::{Class, Decoder, Message, Packer};
use super::greeting::{self, Hello, Verdict};
use super::lane::Lane;
use super::limits::HANDSHAKE_TIMEOUT;
use super::network::{Dialling, Network, Socket};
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

/// The connection. Requests and their replies follow each other.
#[derive(Debug)]
pub struct Probe {
    socket: Secured<Socket>,
    decoder: Decoder,
    next: u64,
}

impl Probe {
    /// Connects and greets; the inner error is the refusal in words.
    pub async fn greet(
        address: &str,
        lane: Lane,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, String>> {
        Self::greet_by(None, address, lane, hello, secret).await
    }

    /// The same, with TLS if there is a certificate.
    pub async fn greet_by(
        tls: Option<&Arc<dyn PeerTls>>,
        address: &str,
        lane: Lane,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, String>> {
        let connecting = connect_by(&Dialling::Tcp, tls, hello.to, address);
        Self::greet_over(connecting, lane, hello, secret).await
    }

    /// The same from a place in a simulated network.
    pub async fn greet_from(
        network: Arc<dyn Network>,
        tls: Option<&Arc<dyn PeerTls>>,
        (address, lane): (&str, Lane),
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, String>> {
        let dialling = Dialling::Simulated(network);
        Self::greet_over(connect_by(&dialling, tls, hello.to, address), lane, hello, secret).await
    }

    /// The same on a connection that is being made.
    pub(super) async fn greet_over(
        connecting: impl Future<Output = io::Result<Secured<Socket>>>,
        lane: Lane,
        hello: &Hello,
        secret: &ClusterSecret,
    ) -> io::Result<Result<Self, String>> {
        let greeting = async {
            let mut socket = connecting.await?;
            let secret = to_prove(&socket, secret);
            Ok(match greeting::greet(&mut socket, lane, hello, &secret).await? {
                Verdict::Accepted => Ok(Self { socket, decoder: Decoder::default(), next: 0 }),
                Verdict::Refused(why) => Err(why),
                Verdict::Older => Err("it is of an older version".to_owned()),
            })
        };
        let silent = |_elapsed| io::Error::new(io::ErrorKind::TimedOut, "no greeting in time");
        timeout(HANDSHAKE_TIMEOUT, greeting).await.map_err(silent)?
    }

    /// Sends a request and waits for its reply, or for the end of the connection.
    pub async fn call(&mut self, kind: u8, group: GroupId, body: Bytes) -> io::Result<Bytes> {
        let correlation = self.next;
        self.next += 1;
        let mut frame = Packer::default();
        frame.push(&Message { class: Class::Request, kind, group, correlation, body: vec![body] });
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

    /// The body of a request that is a value.
    pub fn body(value: &impl Serialize) -> Bytes {
        storage::codec::encode(value).into()
    }

    /// Sends these bytes as they are.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.write_all(bytes).await?;
        self.socket.flush().await
    }

    /// Waits until the node has closed the connection.
    pub async fn ended(mut self) {
        while self.socket.read_buf(self.decoder.room()).await.is_ok_and(|read| read > 0) {}
    }
}
