//! Memory budgets for Kafka requests and responses.

use crate::client_limits::{Budget, DecompressionLimiter, MemoryPool};
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;

/// The maximum total size in bytes of the requests being read or processed.
pub(super) const REQUESTS_BYTES_MAX: usize = 512 << 20;
/// The maximum total size in bytes of the responses that have not been written yet.
pub(super) const ANSWERS_BYTES_MAX: usize = 512 << 20;

/// The memory budgets for requests and responses. Clones share the same budgets.
#[derive(Debug, Clone)]
pub(super) struct KafkaMemory {
    pub(super) requests: Budget,
    pub(super) answers: Budget,
}

impl Default for KafkaMemory {
    fn default() -> Self {
        // Kafka requests are never decompressed as a whole, so the decompression limiter is unused.
        let turns = Arc::new(DecompressionLimiter::new(1, Duration::ZERO));
        let budget =
            |most, what| Budget::new(vec![MemoryPool::new(most, what)], Arc::clone(&turns));
        Self {
            requests: budget(REQUESTS_BYTES_MAX, "request bytes"),
            answers: budget(ANSWERS_BYTES_MAX, "response bytes"),
        }
    }
}

impl KafkaMemory {
    pub(super) fn parts(&self) -> Vec<MemoryPart> {
        vec![self.requests.memory("kafka_requests"), self.answers.memory("kafka_answers")]
    }
}
