//! Memory budgets for Kafka requests and responses.

use server_core::client_limits::{Budget, MemoryPool};
use server_core::memory::NodeMemory;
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
        Self::new(REQUESTS_BYTES_MAX, RESPONSES_BYTES_MAX, FETCH_SESSIONS_BYTES_MAX)
    }
}

impl KafkaMemory {
    fn new(requests: usize, responses: usize, fetch_sessions: usize) -> Self {
        let budget = |bytes, description| Budget::of(MemoryPool::new(bytes, description));
        Self {
            requests: budget(requests, "request bytes"),
            responses: budget(responses, "response bytes"),
            fetch_sessions: budget(fetch_sessions, "bytes of fetch sessions"),
        }
    }

    pub(super) fn within(node: &NodeMemory) -> Self {
        let memory = Self::new(
            REQUESTS_BYTES_MAX.min(node.budgets.incoming),
            RESPONSES_BYTES_MAX.min(node.budgets.outgoing),
            node.budgets.fetch_sessions,
        );
        Self { requests: memory.requests.within(&node.incoming), ..memory }
    }

    pub(super) fn parts(&self) -> Vec<MemoryPart> {
        vec![
            self.requests.memory("kafka_requests"),
            self.responses.memory("kafka_answers"),
            self.fetch_sessions.memory("kafka_fetch_sessions"),
        ]
    }
}
