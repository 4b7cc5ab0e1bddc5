//! Memory budgets for Kafka requests and responses.

use server_core::client_limits::{Budget, DecompressionLimiter, MemoryPool};
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;

/// The maximum total size in bytes of the requests being read or processed.
pub(super) const REQUESTS_BYTES_MAX: usize = 512 << 20;
/// The maximum total size in bytes of the responses that have not been written yet.
pub(super) const RESPONSES_BYTES_MAX: usize = 512 << 20;
/// The maximum memory of all fetch sessions. Beyond it, consumers fetch without a session.
const FETCH_SESSIONS_BYTES_MAX: usize = 128 << 20;

/// The memory budgets for requests and responses. Clones share the same budgets.
#[derive(Debug, Clone)]
pub(super) struct KafkaMemory {
    pub(super) requests: Budget,
    pub(super) responses: Budget,
    pub(super) fetch_sessions: Budget,
}

impl Default for KafkaMemory {
    fn default() -> Self {
        // Kafka requests are never decompressed as a whole, so the decompression limiter is unused.
        let limiter = Arc::new(DecompressionLimiter::new(1, Duration::ZERO));
        let budget = |capacity, description| {
            Budget::new(vec![MemoryPool::new(capacity, description)], Arc::clone(&limiter))
        };
        Self {
            requests: budget(REQUESTS_BYTES_MAX, "request bytes"),
            responses: budget(RESPONSES_BYTES_MAX, "response bytes"),
            fetch_sessions: budget(FETCH_SESSIONS_BYTES_MAX, "bytes of fetch sessions"),
        }
    }
}

impl KafkaMemory {
    pub(super) fn parts(&self) -> Vec<MemoryPart> {
        vec![
            self.requests.memory("kafka_requests"),
            self.responses.memory("kafka_answers"),
            self.fetch_sessions.memory("kafka_fetch_sessions"),
        ]
    }
}
