//! Follows a key or a prefix in a stream of server-sent events.
//!
//! Invariant: the position advances only with a complete event, and every request continues from
//! it. Each record is therefore returned once, wherever a response is cut off.

use crate::consumer::Record;
use crate::json_record::JsonRecord;
use crate::line_stream::{LINE_BYTES_MAX, Lines, stream_error};
use crate::{Backoff, Call, Client, Error, NoResponse};
use futures::StreamExt as _;
use protocol::TopicName;
use protocol::path::segment;
use serde::de::DeserializeOwned;
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::codec::LinesCodecError;

/// How long a stream may go without an event, unless the client's timeout is longer. An idle stream
/// has one every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The committed records of a key or a prefix, created by [`Key::follow`](crate::Key::follow).
/// Dropping it closes the stream.
pub struct Follow {
    client: Client,
    topic: TopicName,
    /// The parameters that select the records.
    query: String,
    /// Where the stream starts if it has no position.
    start: &'static str,
    /// The id of the last complete event.
    position: Option<String>,
    stream: Option<EventStream>,
}

/// A response that is being read.
struct EventStream {
    broker: String,
    lines: Lines,
    /// The fields that have arrived since the last complete event.
    partial: Event,
}

/// An event of the HTML standard, section 9.2. A broker sends its data in one line.
#[derive(Default)]
struct Event {
    id: Option<String>,
    name: Option<String>,
    data: Option<String>,
}

impl Follow {
    pub(super) fn new(client: Client, topic: TopicName, query: String) -> Self {
        Self { client, topic, query, start: "earliest", position: None, stream: None }
    }

    /// Starts at the end of the topic, as the first call of [`Follow::next`] finds it.
    #[must_use]
    pub fn skip_history(self) -> Self {
        Self { start: "latest", ..self }
    }

    /// Continues after the [position](Follow::position) of an earlier stream of the same records.
    #[must_use]
    pub fn resume(self, position: impl Into<String>) -> Self {
        Self { position: Some(position.into()), stream: None, ..self }
    }

    /// Returns the position after the last returned record, as opaque text. It is `None` until a
    /// broker has responded.
    pub fn position(&self) -> Option<&str> {
        self.position.as_deref()
    }

    /// Waits for the next record, which may be a tombstone. The records of a partition are in
    /// offset order. Cancelling the call loses no record.
    ///
    /// # Errors
    /// Fails if a broker rejects the stream, as it does if records were removed before they were
    /// read, or if transient errors persist for the client's timeout. Calling this method again
    /// resumes the stream.
    pub async fn next(&mut self) -> Result<Record, Error> {
        let mut failing_since = None;
        let mut backoff = Backoff::default();
        loop {
            match self.attempt().await {
                Ok(Some(record)) => return Ok(record),
                Ok(None) => {
                    failing_since = None;
                    backoff = Backoff::default();
                }
                Err(error) => {
                    let since = *failing_since.get_or_insert_with(Instant::now);
                    if !error.is_transient() || since.elapsed() >= self.client.timeout() {
                        return Err(error);
                    }
                    sleep(backoff.next(error.retry_after())).await;
                }
            }
        }
    }

    /// Reads one event. A failure closes the stream, and another broker is preferred if the failure
    /// is specific to this one.
    async fn attempt(&mut self) -> Result<Option<Record>, Error> {
        let current = self.stream.as_ref().map(|stream| stream.broker.clone());
        let Some(broker) = current.or_else(|| self.client.broker_order(None).into_iter().next())
        else {
            return Err(Error::Invalid("no broker address was given".to_owned()));
        };
        let limit = SILENCE_MAX.max(self.client.timeout());
        let result = timeout(limit, self.read_event(&broker)).await.unwrap_or_else(|_elapsed| {
            Err(Error::Lost(NoResponse::timed_out(format!("{broker} was silent for {limit:?}"))))
        });
        if let Err(error) = &result {
            self.stream = None;
            if error.is_broker_specific() {
                self.client.demote(&broker);
            }
        }
        result
    }

    /// Reads one event, after sending a request if no stream is open. Returns its record, if any.
    async fn read_event(&mut self, broker: &str) -> Result<Option<Record>, Error> {
        if self.stream.is_none() {
            let call = self.call();
            let lines = self.client.open_lines(broker, &call).await?;
            let broker = broker.to_owned();
            self.stream = Some(EventStream { broker, lines, partial: Event::default() });
        }
        let stream = self.stream.as_mut().expect("a stream was just opened");
        let Event { id, name, data } = stream.next_event().await?;
        let record = match (name.as_deref(), data.as_deref()) {
            (Some("error"), Some(data)) => return Err(stream_error(json(data)?)),
            (None, Some(data)) => Some(json::<JsonRecord>(data)?.into_record(self.topic.clone())?),
            (Some(_), _) | (None, None) => None,
        };
        if id.is_some() {
            self.position = id;
        }
        Ok(record)
    }

    fn call(&self) -> Call {
        let Self { topic, query, start, position, .. } = self;
        let resume =
            position.as_deref().map_or_default(|id| format!("&last_event_id={}", segment(id)));
        Call::get(format!("/v1/topics/{topic}/records?{query}&offset={start}{resume}"))
            .accept("text/event-stream")
    }
}

impl fmt::Debug for Follow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follow")
            .field("topic", &self.topic)
            .field("query", &self.query)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl EventStream {
    /// Returns the next event. A heartbeat is an event without fields.
    async fn next_event(&mut self) -> Result<Event, Error> {
        loop {
            let line = match self.lines.next().await {
                Some(Ok(line)) => line,
                Some(Err(LinesCodecError::MaxLineLengthExceeded)) => {
                    let reason = format!("a record exceeds {LINE_BYTES_MAX} bytes as JSON");
                    return Err(Error::Unreadable(reason));
                }
                Some(Err(LinesCodecError::Io(_))) | None => {
                    return Err(Error::Lost(format!("{}: the stream ended", self.broker).into()));
                }
            };
            if line.is_empty() {
                return Ok(std::mem::take(&mut self.partial));
            }
            match line.split_once(": ") {
                Some(("id", id)) => self.partial.id = Some(id.to_owned()),
                Some(("event", name)) => self.partial.name = Some(name.to_owned()),
                Some(("data", data)) => self.partial.data = Some(data.to_owned()),
                Some(_) | None => {}
            }
        }
    }
}

fn json<T: DeserializeOwned>(data: &str) -> Result<T, Error> {
    serde_json::from_str(data).map_err(|error| Error::Unreadable(format!("an event: {error}")))
}
