//! A reader for server-sent events, following the standard.

use super::{DEADLINE, header};
use futures::StreamExt;
use futures::stream::BoxStream;
use reqwest::{RequestBuilder, Response, StatusCode};
use serde_json::Value;
use tokio::time::timeout;

pub const EVENTS: &str = "text/event-stream";

/// One block of an event stream.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct EventBlock {
    /// The id without the tag of its topic and what follows, which differ between runs.
    pub id: Option<String>,
    pub full_id: Option<String>,
    pub event: Option<String>,
    pub retry: Option<String>,
    pub comment: Option<String>,
    pub data: Option<Value>,
}

/// A reader of an event stream.
pub struct EventReader {
    chunks: BoxStream<'static, reqwest::Result<bytes::Bytes>>,
    buffer: String,
}

impl EventReader {
    pub async fn open(request: RequestBuilder) -> Self {
        let response = request.header("accept", EVENTS).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        Self::from_response(response)
    }

    pub fn from_response(response: Response) -> Self {
        assert_eq!(header(&response, "content-type"), EVENTS);
        assert_eq!(header(&response, "cache-control"), "no-store");
        Self { chunks: response.bytes_stream().boxed(), buffer: String::new() }
    }

    /// Returns the next block, or `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<EventBlock> {
        loop {
            if let Some((block, rest)) = self.buffer.split_once("\n\n") {
                let block = parse_block(block);
                self.buffer.drain(..self.buffer.len() - rest.len());
                return Some(block);
            }
            let chunk = timeout(DEADLINE, self.chunks.next()).await.expect("a chunk arrives")?;
            self.buffer += std::str::from_utf8(&chunk.unwrap()).unwrap();
        }
    }

    /// Returns the event ID and the value of the next record.
    pub async fn next_record(&mut self) -> (String, String) {
        loop {
            let block = self.next().await.expect("a record arrives");
            if let Some(data) = block.data {
                assert_eq!(block.event, None, "{data}");
                return (block.id.unwrap(), data["value"].as_str().unwrap().to_owned());
            }
        }
    }

    pub async fn next_records(&mut self, count: usize) -> Vec<(String, String)> {
        let mut records = Vec::new();
        for _ in 0..count {
            records.push(self.next_record().await);
        }
        records
    }
}

fn parse_block(block: &str) -> EventBlock {
    let mut parsed = EventBlock::default();
    for line in block.lines() {
        let (field, value) = line.split_once(": ").unwrap();
        let value = value.to_owned();
        match field {
            "" => parsed.comment = Some(value),
            "id" => {
                parsed.id = value.split('@').next().map(str::to_owned);
                parsed.full_id = Some(value);
            }
            "event" => parsed.event = Some(value),
            "retry" => parsed.retry = Some(value),
            "data" => parsed.data = Some(serde_json::from_str(&value).unwrap()),
            other => panic!("unknown event field: {other}"),
        }
    }
    parsed
}
