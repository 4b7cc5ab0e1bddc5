//! Sends and receives frames over TCP or TLS.
//!
//! The timeout applies to each read and write, so a large response on a slow link arrives as long
//! as it makes progress.

use crate::{Error, ErrorKind, frame, tls};
use bytes::{BufMut, Bytes};
use protocol::kafka::{Request, sasl_authenticate, sasl_handshake};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

/// The maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The longest wait for name resolution and a TCP connection.
pub(crate) const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// The maximum number of addresses of one name that are tried.
const ADDRESSES_MAX: usize = 16;
const SASL_HANDSHAKE_VERSION: i16 = 1;
const SASL_AUTHENTICATE_VERSION: i16 = 2;

/// The reason why a connection is no longer usable.
#[derive(Debug)]
pub enum Failure {
    /// The peer closed the connection. Kafka does so when it stops, but also for idle and
    /// misconfigured clients.
    Closed,
    /// The cause is known.
    Other(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        if let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
            return tls::explain(error).into();
        }
        if matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
        {
            return Self::Closed;
        }
        Error::new(ErrorKind::Unavailable, format!("the connection failed: {error}")).into()
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Closed => io::ErrorKind::UnexpectedEof.into(),
            Failure::Other(error) => Self::other(error),
        }
    }
}

/// A connection of any kind.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A stream of length-prefixed frames.
#[derive(Debug)]
pub struct Transport<S = Box<dyn Stream>> {
    stream: S,
    timeout: Option<Duration>,
    correlation_id: i32,
}

impl Transport {
    pub(crate) async fn connect(
        address: &str,
        tls: Option<&Arc<ClientConfig>>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let (host, port) = split_address(address).ok_or_else(|| {
            Error::config("the address is not in the form host:port")
                .with_hint("write it like kafka1:9092 or [::1]:9092")
        })?;
        let limit = timeout.min(CONNECT_TIMEOUT_MAX);
        let connecting = async {
            let addresses = lookup_host((host, port)).await?.take(ADDRESSES_MAX).collect();
            connect_to_any(addresses, limit).await
        };
        let socket = tokio::time::timeout(limit, connecting)
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|error| {
                Error::new(ErrorKind::Unavailable, format!("cannot connect: {error}")).with_hint(
                    "check that the broker is running, and that this machine can reach the \
                     addresses in its advertised.listeners",
                )
            })?;
        socket.set_nodelay(true)?;
        let timeout = Some(timeout);
        let Some(tls) = tls else { return Ok(Self::over(Box::new(socket), timeout)) };
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_invalid| Error::config("the host name is not valid for TLS"))?;
        let handshake = Box::pin(TlsConnector::from(Arc::clone(tls)).connect(name, socket));
        Ok(Self::over(Box::new(within(timeout, handshake).await?), timeout))
    }
}

impl<S: Stream> Transport<S> {
    /// Uses a connection that the caller has opened. `timeout` limits each read and write.
    pub fn over(stream: S, timeout: Option<Duration>) -> Self {
        Self { stream, timeout, correlation_id: 0 }
    }

    /// Returns the connection, for bytes that are not a frame.
    pub fn stream(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Returns the correlation id for the next request.
    pub fn next_correlation_id(&mut self) -> i32 {
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(0);
        self.correlation_id
    }

    /// Sends a request in a fixed version, and returns its response.
    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        client_id: &str,
        request: &R,
    ) -> Result<R::Response, Failure> {
        let sent = self.next_correlation_id();
        let response = self.exchange(frame::encode_request(version, sent, client_id, request));
        let (received, response) = frame::decode_response::<R>(version, response.await?)
            .map_err(|cause| frame::malformed(R::NAME, cause))?;
        frame::check_correlation_id(R::NAME, sent, received)?;
        Ok(response)
    }

    /// Logs in with SASL `PLAIN`, without negotiating versions.
    pub async fn log_in(&mut self, client_id: &str, user: &str, password: &str) -> io::Result<()> {
        let handshake = sasl_handshake::Request { mechanism: "PLAIN".to_owned() };
        self.call(SASL_HANDSHAKE_VERSION, client_id, &handshake).await?;
        let login =
            sasl_authenticate::Request { auth_bytes: format!("\0{user}\0{password}").into() };
        match self.call(SASL_AUTHENTICATE_VERSION, client_id, &login).await?.error_message {
            Some(reason) => Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)),
            None => Ok(()),
        }
    }

    /// Sends a request frame, and returns the response frame without its length prefix.
    pub async fn exchange(&mut self, request: Bytes) -> Result<Bytes, Failure> {
        match self.send(request).await {
            // A peer that closed the connection may have sent a TLS alert with its reason.
            Ok(()) | Err(Failure::Closed) => self.receive().await,
            Err(failure) => Err(failure),
        }
    }

    /// Sends one or more frames.
    pub async fn send(&mut self, mut frame: Bytes) -> Result<(), Failure> {
        while !frame.is_empty() {
            if within(self.timeout, self.stream.write_buf(&mut frame)).await? == 0 {
                return Err(Failure::Closed);
            }
        }
        within(self.timeout, self.stream.flush()).await
    }

    /// Returns the next frame without its length prefix.
    pub async fn receive(&mut self) -> Result<Bytes, Failure> {
        let length = check_length(within(self.timeout, self.stream.read_u32()).await?)?;
        let mut frame = Vec::with_capacity(length).limit(length);
        while frame.has_remaining_mut() {
            if within(self.timeout, self.stream.read_buf(&mut frame)).await? == 0 {
                return Err(Failure::Closed);
            }
        }
        Ok(frame.into_inner().into())
    }
}

/// Gives each address an equal share of `limit`, so that a silent one cannot use it up.
async fn connect_to_any(addresses: Vec<SocketAddr>, limit: Duration) -> io::Result<TcpStream> {
    let share = limit / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
    let mut failure = io::Error::other("the name has no address");
    for address in addresses {
        failure = match tokio::time::timeout(share, TcpStream::connect(address)).await {
            Ok(Ok(socket)) => return Ok(socket),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
    }
    Err(failure)
}

async fn within<T>(
    timeout: Option<Duration>,
    operation: impl Future<Output = io::Result<T>>,
) -> Result<T, Failure> {
    let Some(timeout) = timeout else { return Ok(operation.await?) };
    let result = tokio::time::timeout(timeout, operation).await.map_err(|_elapsed| {
        Error::new(ErrorKind::Unavailable, format!("the broker did not respond for {timeout:?}"))
    })?;
    Ok(result?)
}

fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':').filter(|(host, _)| !host.is_empty())?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}

/// Checks a length prefix. The first bytes of other protocols read as lengths above the limit.
fn check_length(prefix: u32) -> Result<usize, Error> {
    if let Ok(length @ ..=RESPONSE_BYTES_MAX) = usize::try_from(prefix) {
        return Ok(length);
    }
    Err(match &prefix.to_be_bytes() {
        // An alert or handshake record (RFC 8446 §5.1).
        [21 | 22, 3, ..] => Error::config("the listener requires TLS")
            .with_hint("set security.protocol to SSL or SASL_SSL in the client properties"),
        b"HTTP" => Error::config("the port serves HTTP, not the Kafka protocol")
            .with_hint("use the port of a Kafka listener, usually 9092"),
        _ => {
            let limit = RESPONSE_BYTES_MAX >> 20;
            let message = format!("a response of {prefix} bytes exceeds the limit of {limit} MiB");
            Error::new(ErrorKind::Protocol, message)
                .with_hint("check that the port belongs to a Kafka listener")
        }
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    #[tokio::test]
    async fn a_silent_address_does_not_hide_the_next() {
        // Linux ignores connection requests while the backlog is full.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let silent = silent.listen(0).unwrap();
        let _queued = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let broker = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [&silent, &broker].map(|listener| listener.local_addr().unwrap());
        let socket = connect_to_any(addresses.to_vec(), CONNECT_TIMEOUT_MAX).await.unwrap();
        assert_eq!(socket.peer_addr().unwrap(), addresses[1]);
    }
}
