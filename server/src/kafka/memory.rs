//! The bytes of requests and answers: what they may take, and what they take now.

use crate::callers::{Budget, Inflations, Purse};
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;

/// Bytes of all requests being read or worked on.
pub(super) const REQUESTS_BYTES_MAX: usize = 512 << 20;
/// Bytes of all answers until their readers took them.
pub(super) const ANSWERS_BYTES_MAX: usize = 512 << 20;

/// What requests and answers are counted in; clones are the same.
#[derive(Debug, Clone)]
pub(super) struct KafkaMemory {
    pub(super) requests: Budget,
    pub(super) answers: Budget,
}

impl Default for KafkaMemory {
    fn default() -> Self {
        // Nothing of Kafka's protocol is inflated as a whole.
        let turns = Arc::new(Inflations::new(1, Duration::ZERO));
        let budget = |most, what| Budget::new(vec![Purse::new(most, what)], Arc::clone(&turns));
        Self {
            requests: budget(REQUESTS_BYTES_MAX, "the bytes of requests"),
            answers: budget(ANSWERS_BYTES_MAX, "the bytes of answers"),
        }
    }
}

impl KafkaMemory {
    pub(super) fn parts(&self) -> Vec<MemoryPart> {
        vec![self.requests.memory("kafka_requests"), self.answers.memory("kafka_answers")]
    }
}
