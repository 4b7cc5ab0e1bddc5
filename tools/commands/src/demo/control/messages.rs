//! The control protocol. A connection carries one JSON request and one JSON response, each ended by
//! the end of its stream.

use crate::demo::state::{Action, DemoStatus};
use cli::exit::Exit;
use cli::failure::Failure;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// The maximum size of a message. The largest one contains ten paths.
const MESSAGE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Request {
    Status,
    Apply { action: Action, nodes: Vec<u64> },
}

/// The status after the request, or its failure.
pub(crate) type Response = Result<DemoStatus, Refusal>;

/// A [`Failure`] in a response.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Refusal {
    exit: u8,
    message: String,
    hint: Option<String>,
}

impl Refusal {
    pub(crate) fn new(failure: Failure) -> Self {
        Self { exit: failure.exit.code(), message: failure.message, hint: failure.hint }
    }

    fn into_failure(self) -> Failure {
        let exit =
            [Exit::NotFound, Exit::Conflict].into_iter().find(|exit| exit.code() == self.exit);
        Failure { hint: self.hint, ..Failure::new(exit.unwrap_or(Exit::Failed), self.message) }
    }
}

pub(crate) async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    stream.shutdown().await
}

pub(crate) async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut bytes = Vec::new();
    if stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes).await? == 0 {
        return Err(io::Error::other("it closed the connection"));
    }
    Ok(serde_json::from_slice(&bytes)?)
}

/// Sends a request to the demo at `socket`. Returns `None` if that demo has ended.
pub(crate) async fn call(
    socket: &Path,
    request: &Request,
    timeout: Duration,
) -> Result<Option<DemoStatus>, Failure> {
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        send(&mut stream, request).await?;
        receive::<Response>(&mut stream).await
    };
    let ended = [io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused];
    let reason = match tokio::time::timeout(timeout, exchange).await {
        Ok(Ok(response)) => return response.map(Some).map_err(Refusal::into_failure),
        Ok(Err(error)) if ended.contains(&error.kind()) => return Ok(None),
        Ok(Err(error)) => error.to_string(),
        Err(_elapsed) => "the request timed out".to_owned(),
    };
    let message = format!("no response from the demo at {}: {reason}", socket.display());
    Err(Failure::new(Exit::Unavailable, message)
        .hint("check that the demo is not suspended, then run `ottla demo status`"))
}
