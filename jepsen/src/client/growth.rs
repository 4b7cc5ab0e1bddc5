//! The HTTP requests for topics that grow between attempts.

use std::ops::Range;

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Client, Failure, FetchBody, send};
use crate::history::growth::Placed;

/// The result of one attempt for a record.
#[derive(Clone, Default, Deserialize)]
pub(crate) struct RecordReport {
    pub(crate) partition: u32,
    pub(crate) offset: Option<u64>,
    pub(crate) outcome: Option<String>,
}

#[derive(Deserialize)]
struct ProduceBody {
    offsets: Option<Vec<RecordReport>>,
    outcome: Option<String>,
}

impl Client {
    /// Sends `values` with an idempotency key, most of them with a record key. Returns a report for
    /// each, if a response arrives.
    pub(crate) async fn produce_keyed(
        &self,
        node: u8,
        topic: &str,
        values: Range<u64>,
    ) -> Option<Vec<RecordReport>> {
        let path = self.with_timeout(&format!("topics/{topic}/records"));
        let request = self
            .request_to(Method::POST, node, &path)
            .header("idempotency-key", values.start.to_string());
        let records: Vec<Value> = values
            .map(|value| json!({"key": (value % 4 != 0).then_some(value), "value": value}))
            .collect();
        let response = request.json(&json!({"records": records})).send().await.ok()?;
        let ProduceBody { offsets, outcome } = response.json().await.ok()?;
        offsets.or_else(|| {
            Some(vec![RecordReport { outcome, ..RecordReport::default() }; records.len()])
        })
    }

    /// Reads a short partition completely.
    pub(crate) async fn read_placed(
        &self,
        node: u8,
        topic: &str,
        partition: u32,
    ) -> Result<Vec<Placed>, Failure> {
        let path = format!("topics/{topic}/partitions/{partition}/records?read=linearizable");
        let (mut placed, mut offset) = (Vec::new(), 0);
        loop {
            let page: FetchBody =
                send(self.request_to(Method::GET, node, &format!("{path}&offset={offset}")))
                    .await?;
            if page.next_offset == offset {
                return Ok(placed);
            }
            offset = page.next_offset;
            for record in page.records {
                let value = record.value.as_str().and_then(|text| text.parse().ok());
                placed.push((value.unwrap_or(u64::MAX), partition, record.offset));
            }
        }
    }
}
