//! A minimal connection for HTTP/1.1 or the Kafka protocol. It uses very little CPU, so that the
//! benchmark measures the cluster rather than the client. Requests are pre-encoded bytes.
//! `httparse` parses the headers of a response in place, and the body is kept as received.

use super::login::Login;
use bytes::{Buf, Bytes, BytesMut};
use kafka_client::{Stream, Transport};
use raft::transport::Secured;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const READ_BYTES: usize = 16 * 1024;
/// The maximum size of a response's header section. A longer one is treated as invalid.
const HEADER_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of headers in a response.
const HEADERS_MAX: usize = 100;
/// The maximum size of a response body. Write responses, echoed requests and pages are all smaller.
const BODY_BYTES_MAX: usize = 72 << 20;
/// The bytes that are read with the length of a Kafka response, so that a small one takes one read.
const FRAME_START_BYTES: usize = 512;
/// The maximum length of a chunk size line, including any chunk extensions.
const CHUNK_LINE_BYTES_MAX: usize = 256;

/// A connection to one broker.
#[derive(Debug)]
pub(crate) struct Connection {
    transport: Transport<BufReader<Secured<TcpStream>>>,
    buffer: BytesMut,
}

/// An HTTP response from a broker.
#[derive(Debug)]
pub(crate) struct BrokerResponse {
    pub(crate) status: u16,
    /// The next offset to fetch and the log start offset, if this is a fetch response.
    pub(crate) next_offset: Option<u64>,
    pub(crate) log_start: Option<u64>,
    pub(crate) body: Bytes,
}

/// The fields parsed from a response's status line and headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ResponseHeader {
    status: u16,
    body: BodyFraming,
    next_offset: Option<u64>,
    log_start: Option<u64>,
    /// Whether the broker closes the connection after this response.
    closes_connection: bool,
}

/// How the end of a response body is determined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BodyFraming {
    Bytes(usize),
    Chunked,
}

impl Connection {
    pub(crate) async fn open(address: &str, login: &Login) -> io::Result<Self> {
        let stream = login.connect(address).await?;
        let transport = Transport::over(BufReader::with_capacity(FRAME_START_BYTES, stream), None);
        Ok(Self { transport, buffer: BytesMut::with_capacity(READ_BYTES) })
    }

    /// Sends an HTTP request and waits for the response. Also returns the connection if it can be
    /// reused.
    pub(crate) async fn exchange(
        mut self,
        request: &[u8],
    ) -> io::Result<(BrokerResponse, Option<Self>)> {
        self.send(request).await?;
        let ResponseHeader { status, body, next_offset, log_start, closes_connection } =
            self.response_head().await?;
        let body = match body {
            BodyFraming::Bytes(bytes) => self.read_exact(bytes).await?,
            BodyFraming::Chunked => self.read_chunked_body().await?,
        };
        let response = BrokerResponse { status, next_offset, log_start, body };
        Ok((response, (!closes_connection).then_some(self)))
    }

    /// Sends a request for an endless streaming response, which the caller reads [chunk by
    /// chunk](Self::next_chunk).
    pub(crate) async fn subscribe(&mut self, request: &[u8]) -> io::Result<()> {
        self.send(request).await?;
        let header = self.response_head().await?;
        match (header.status, header.body) {
            (200, BodyFraming::Chunked) => Ok(()),
            (status, BodyFraming::Chunked) => Err(io::Error::other(format!("HTTP {status}"))),
            (status, BodyFraming::Bytes(bytes)) => {
                let body = self.read_exact(bytes).await?;
                let body = String::from_utf8_lossy(&body);
                Err(io::Error::other(format!("HTTP {status}: {body}")))
            }
        }
    }

    /// Returns the connection for the Kafka protocol.
    pub(crate) fn kafka(&mut self) -> &mut Transport<impl Stream + use<>> {
        &mut self.transport
    }

    async fn send(&mut self, request: &[u8]) -> io::Result<()> {
        self.transport.stream().get_mut().write_all(request).await?;
        // The TLS layer may still buffer the end of the request.
        self.transport.stream().get_mut().flush().await
    }

    /// Reads the status line and the headers of an HTTP response.
    async fn response_head(&mut self) -> io::Result<ResponseHeader> {
        loop {
            if let Some((head, length)) = ResponseHeader::parse(&self.buffer)? {
                self.buffer.advance(length);
                return Ok(head);
            }
            if self.buffer.len() >= HEADER_BYTES_MAX {
                return Err(invalid_data(&format!(
                    "the response headers exceed {HEADER_BYTES_MAX} bytes"
                )));
            }
            self.fill_buffer(READ_BYTES).await?;
        }
    }

    async fn read_exact(&mut self, bytes: usize) -> io::Result<Bytes> {
        if bytes > BODY_BYTES_MAX {
            return Err(invalid_data("the response is too long"));
        }
        while self.buffer.remaining() < bytes {
            self.fill_buffer(bytes - self.buffer.remaining()).await?;
        }
        Ok(self.buffer.split_to(bytes).freeze())
    }

    async fn read_chunked_body(&mut self) -> io::Result<Bytes> {
        let mut body = BytesMut::new();
        while let Some(chunk) = self.next_chunk().await? {
            if body.len().saturating_add(chunk.len()) > BODY_BYTES_MAX {
                return Err(invalid_data("the response is too long"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.freeze())
    }

    /// Reads the next chunk of a body, or returns `None` at its end. Per RFC 9112, section 7.1,
    /// each chunk is preceded by its size in hexadecimal, and a size of zero ends the body.
    pub(crate) async fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let line = self.read_until(b"\r\n", CHUNK_LINE_BYTES_MAX).await?;
        let size = parse_chunk_size(&line)
            .ok_or_else(|| invalid_data("a response chunk has no valid size"))?;
        if size > 0 {
            let chunk = self.read_exact(size).await?;
            self.read_until(b"\r\n", 2).await?;
            return Ok(Some(chunk));
        }
        // Skip the trailers, up to the empty line.
        while self.read_until(b"\r\n", HEADER_BYTES_MAX).await?.len() > 2 {}
        Ok(None)
    }

    /// Reads and returns everything up to and including the delimiter `delimiter`.
    async fn read_until(&mut self, delimiter: &[u8], bytes_max: usize) -> io::Result<BytesMut> {
        loop {
            if let Some(position) =
                self.buffer.windows(delimiter.len()).position(|bytes| bytes == delimiter)
            {
                return Ok(self.buffer.split_to(position + delimiter.len()));
            }
            if self.buffer.len() >= bytes_max {
                return Err(invalid_data("the response lacks an expected line ending"));
            }
            self.fill_buffer(READ_BYTES).await?;
        }
    }

    async fn fill_buffer(&mut self, additional: usize) -> io::Result<()> {
        self.buffer.reserve(additional);
        match self.transport.stream().get_mut().read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

impl ResponseHeader {
    /// Parses the start of a response, and returns its length in bytes too. Returns `None` if the
    /// headers are incomplete.
    fn parse(bytes: &[u8]) -> io::Result<Option<(Self, usize)>> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        let length = match response.parse(bytes) {
            Ok(httparse::Status::Complete(length)) => length,
            Ok(httparse::Status::Partial) => return Ok(None),
            Err(httparse::Error::TooManyHeaders) => {
                return Err(invalid_data(&format!(
                    "the response has more than {HEADERS_MAX} headers"
                )));
            }
            Err(error) => {
                return Err(invalid_data(&format!("the response is not valid HTTP: {error}")));
            }
        };
        let header = |name: &str| {
            let header = response.headers.iter().rfind(|it| it.name.eq_ignore_ascii_case(name))?;
            str::from_utf8(header.value).ok()
        };
        let has =
            |name, value| header(name).is_some_and(|actual| actual.eq_ignore_ascii_case(value));
        let status =
            response.code.ok_or_else(|| invalid_data("the response has no status code"))?;
        // RFC 9112, section 6.3, gives the order of precedence.
        let body = if matches!(status, 204 | 304) {
            BodyFraming::Bytes(0)
        } else if has("transfer-encoding", "chunked") {
            BodyFraming::Chunked
        } else {
            let bytes = header("content-length").and_then(|value| value.parse().ok());
            BodyFraming::Bytes(
                bytes.ok_or_else(|| invalid_data("the response has no content length"))?,
            )
        };
        let head = Self {
            status,
            body,
            next_offset: header("next-offset").and_then(|value| value.parse().ok()),
            log_start: header("log-start-offset").and_then(|value| value.parse().ok()),
            closes_connection: has("connection", "close"),
        };
        Ok(Some((head, length)))
    }
}

fn parse_chunk_size(line: &[u8]) -> Option<usize> {
    let digits = str::from_utf8(line).ok()?.split(';').next()?.trim();
    usize::from_str_radix(digits, 16).ok()
}

fn invalid_data(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[test]
    fn response_headers_give_the_status_and_body_framing() {
        let header = |text: &str| {
            ResponseHeader::parse(text.as_bytes())
                .ok()?
                .map(|(header, _)| (header.status, header.body))
        };
        let bytes = |bytes| BodyFraming::Bytes(bytes);
        let chunked = BodyFraming::Chunked;
        assert_eq!(header("HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n"), Some((200, bytes(12))));
        assert_eq!(header("HTTP/1.1 204 No Content\r\n\r\n"), Some((204, bytes(0))));
        assert_eq!(
            header("HTTP/1.1 503 No\r\ntransfer-encoding: chunked\r\n\r\n"),
            Some((503, chunked))
        );
        assert_eq!(header("HTTP/1.1 200 OK\r\n\r\n"), None);
        assert_eq!(header("HTTP/1.1"), None);
    }

    #[test]
    fn response_headers_give_the_offsets_and_connection_close() {
        let text = "HTTP/1.1 200 OK\r\nNext-Offset: 7\r\nLog-Start-Offset: 3\r\n\
                    Connection: close\r\ncontent-length: 0\r\n\r\n";
        let (header, length) = ResponseHeader::parse(text.as_bytes()).unwrap().unwrap();
        assert_eq!(length, text.len());
        assert_eq!(
            (header.next_offset, header.log_start, header.closes_connection),
            (Some(7), Some(3), true)
        );
    }

    #[test]
    fn a_malformed_response_is_rejected_with_the_reason() {
        let too_many = format!("HTTP/1.1 200 OK\r\n{}\r\n", "a: b\r\n".repeat(HEADERS_MAX + 1));
        for (text, reason) in [
            ("SSH-2.0-x 200\r\n", "not valid HTTP"),
            ("HTTP/1.1 200 OK\r\nno colon\r\n\r\n", "not valid HTTP"),
            ("HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n", "no content length"),
            (&too_many, "more than 100 headers"),
        ] {
            let error = ResponseHeader::parse(text.as_bytes()).unwrap_err();
            assert!(error.to_string().contains(reason), "{text:?}: {error}");
        }
    }

    /// Serves `text` as a response in two pieces, split at `split`. Returns the body and whether
    /// the connection is reusable.
    async fn exchange_split(text: &'static str, split: usize) -> io::Result<(Vec<u8>, bool)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let broker = async {
            let (mut stream, _) = listener.accept().await?;
            let mut request = [0; 3];
            stream.read_exact(&mut request).await?;
            let (first, second) = text.as_bytes().split_at(split.min(text.len()));
            stream.write_all(first).await?;
            tokio::task::yield_now().await;
            stream.write_all(second).await?;
            stream.shutdown().await
        };
        let client =
            async { Connection::open(&address, &Login::default()).await?.exchange(b"GET").await };
        let (sent, response) = tokio::join!(broker, client);
        sent?;
        let (response, connection) = response?;
        Ok((response.body.to_vec(), connection.is_some()))
    }

    #[tokio::test]
    async fn a_chunked_body_is_reassembled_at_any_split_point() {
        let text = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n\
                    5\r\nhello\r\n6;x=y\r\n world\r\n0\r\nTrailer: 1\r\n\r\n";
        for split in 0..text.len() {
            assert_eq!(
                exchange_split(text, split).await.unwrap(),
                (b"hello world".to_vec(), true),
                "{split}"
            );
        }
    }

    #[tokio::test]
    async fn a_truncated_body_is_an_error() {
        for text in [
            "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhello",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhel",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nzz\r\n",
        ] {
            exchange_split(text, 20).await.unwrap_err();
        }
    }
}
