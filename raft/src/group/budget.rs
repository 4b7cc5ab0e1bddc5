//! The limit on the bytes that a node's proposals may hold while they await commit.

use super::outcome::NotAppended;
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// How long a proposal waits for the byte budget before it fails with `Busy`.
const BUDGET_TIMEOUT: Duration = Duration::from_millis(100);
/// The least that a proposal counts for, so that the budget also limits the length of the inboxes.
const PROPOSAL_BYTES_MIN: usize = 256;

/// The byte budget for in-flight proposals, shared by all groups of a node.
#[derive(Debug, Clone)]
pub(crate) struct ProposalBudget {
    bytes: Arc<Semaphore>,
    bytes_max: u32,
}

impl ProposalBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let bytes_max = u32::try_from(bytes_max).unwrap_or(u32::MAX);
        let permits = usize::try_from(bytes_max).expect("usize has at least 32 bits");
        Self { bytes: Arc::new(Semaphore::new(permits)), bytes_max }
    }

    /// Returns the memory used by in-flight proposals.
    pub(crate) fn memory(&self) -> MemoryPart {
        let limit = usize::try_from(self.bytes_max).expect("usize has at least 32 bits");
        MemoryPart::new("proposals", limit - self.bytes.available_permits(), limit)
    }

    /// Reserves `len` bytes, waiting briefly if necessary. A proposal larger than the whole budget
    /// reserves all of it.
    pub(super) async fn take(
        &self,
        len: usize,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, NotAppended> {
        let len =
            u32::try_from(len.max(PROPOSAL_BYTES_MIN)).unwrap_or(u32::MAX).min(self.bytes_max);
        if let Ok(permit) = Arc::clone(&self.bytes).try_acquire_many_owned(len) {
            return Ok(permit);
        }
        let wait_deadline = deadline.min(Instant::now() + BUDGET_TIMEOUT);
        let permit = Arc::clone(&self.bytes).acquire_many_owned(len);
        match Box::pin(timeout_at(wait_deadline, permit)).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_closed)) => Err(NotAppended::ShuttingDown),
            Err(_elapsed) => Err(NotAppended::Busy),
        }
    }
}
