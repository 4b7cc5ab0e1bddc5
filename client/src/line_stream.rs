//! Responses that are read line by line while they arrive.

use crate::{Call, CallResponse, Client, Error, ErrorBody};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use protocol::WriteOutcome;
use std::io;
use tokio::time::Instant;
use tokio_util::codec::{FramedRead, LinesCodec, LinesCodecError};
use tokio_util::io::StreamReader;

/// The maximum length of a response line, which holds one record as JSON.
pub(crate) const LINE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The lines of a response body.
pub(crate) type Lines = BoxStream<'static, Result<String, LinesCodecError>>;

impl Client {
    /// Sends a read to `broker` once. The caller limits the time that the response may take.
    pub(crate) async fn open_lines(&self, broker: &str, call: &Call) -> Result<Lines, Error> {
        let url = self.url(broker, &call.target(self.timeout)).map_err(Error::NotSent)?;
        self.admit(broker, Instant::now() + self.timeout).await?;
        let response = self.execute(broker, call.build_request(url)).await?;
        if !response.status().is_success() {
            return Err(CallResponse::read(broker, response).await?.to_error(broker, call));
        }
        let body =
            StreamReader::new(response.bytes_stream().map(|it| it.map_err(io::Error::other)));
        Ok(FramedRead::new(body, LinesCodec::new_with_max_length(LINE_BYTES_MAX)).boxed())
    }
}

/// Converts the error with which a broker ends a response that began with status 200.
pub(crate) fn stream_error(body: ErrorBody) -> Error {
    // An error code above 999 starts with its HTTP status.
    let code = body.error_code;
    let status = u16::try_from(if code > 999 { code / 100 } else { code }).unwrap_or(500);
    let error = ErrorBody { outcome: Some(WriteOutcome::NotAppended), ..body };
    Error::Refused { status, error, retry_after: None }
}
