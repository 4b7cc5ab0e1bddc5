//! A topic whose first idempotency key is only in the archive, while its log is compacted or
//! tiered, damaged, trimmed and moved. The model does not track its records.

use super::Feature;
use super::model::At;
use super::world::World;
use crate::http::key_window::KEYS;
use futures::{StreamExt, stream};
use serde_json::{Value, json};

pub const KEYED: At = ("keyed", 0);
const LINE: &str = "POST topics/keyed/records";
const IN_FLIGHT: usize = 128;

impl World {
    /// Filling the topic takes too long for the seed that every commit runs.
    fn has_keyed_topic(&self) -> bool {
        self.has(Feature::Idempotence) && self.seed() != 0
    }

    async fn store_keyed(&self, node: usize, number: u32) -> Value {
        let body = json!({ "records": [{ "key": number % 3, "value": number }] });
        let (status, mut response) = self.send(node, LINE, Some(&number.to_string()), &body).await;
        assert_eq!(status, 200, "{response}");
        response["offsets"][0].take()
    }

    pub async fn fill_keyed_topic(&mut self) {
        if !self.has_keyed_topic() {
            return;
        }
        let mut config = json!({ "idempotency.window.ms": "86400000", "segment.ms": "200" });
        if self.has(Feature::Compaction) && self.seed().is_multiple_of(2) {
            config["cleanup.policy"] = "compact,delete".into();
            config["max.compaction.lag.ms"] = "500".into();
        } else if self.has(Feature::Tiering) {
            config["remote.storage.enable"] = "true".into();
            config["local.retention.ms"] = "1".into();
        }
        self.note(format!("fill {} with {config}", KEYED.0));
        let body = json!({ "partitions": 1, "replication_factor": 3, "config": config });
        self.call(&format!("PUT topics/{}", KEYED.0), body).await;
        self.store_keyed(0, 0).await;
        let requests = stream::iter(1..KEYS).map(|number| self.store_keyed(0, number));
        requests.buffer_unordered(IN_FLIGHT).count().await;
    }

    pub async fn repeat_archived_request(&mut self) {
        if self.has_keyed_topic() {
            let node = self.any_node();
            let stored = self.store_keyed(node, 0).await;
            assert_eq!(stored["offset"], 0, "a retry is stored again");
        }
    }

    pub async fn relocate_archived_keys(&mut self) {
        if self.has_keyed_topic() && self.has(Feature::Trims) {
            let line = format!("POST topics/{}/partitions/0/trim?accept_loss=true", KEYED.0);
            self.call(&line, json!({ "offset": KEYS / 2 })).await;
        }
        if self.has_keyed_topic() && self.has(Feature::Moves) {
            self.move_partition(KEYED).await;
        }
        self.repeat_archived_request().await;
    }
}
