//! Limits a consumer's concurrent requests. Each needs a connection, and a broker limits the
//! connections of an address.

use tokio::sync::{Semaphore, SemaphorePermit};

/// The maximum number of requests that may wait on a broker for records.
const LONG_POLLS_MAX: usize = 1000;
/// The maximum number of further requests. They do not wait for records, so idle partitions cannot
/// block busy ones.
const SHORT_POLLS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct RequestSlots {
    long_polls: Semaphore,
    short_polls: Semaphore,
}

/// The right to send one request.
pub(super) struct Slot<'a> {
    pub(super) may_wait: bool,
    _permit: SemaphorePermit<'a>,
}

impl RequestSlots {
    pub(super) fn new() -> Self {
        Self {
            long_polls: Semaphore::new(LONG_POLLS_MAX),
            short_polls: Semaphore::new(SHORT_POLLS_MAX),
        }
    }

    pub(super) async fn acquire(&self) -> Slot<'_> {
        if let Ok(permit) = self.long_polls.try_acquire() {
            return Slot { may_wait: true, _permit: permit };
        }
        let permit = self.short_polls.acquire().await.expect("the semaphore is never closed");
        Slot { may_wait: false, _permit: permit }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn requests_beyond_the_long_polls_take_turns_without_waiting_for_records() {
        let slots = RequestSlots::new();
        let acquire = || slots.acquire().now_or_never();
        let mut held: Vec<_> = std::iter::from_fn(acquire).collect();
        assert_eq!(held.len(), LONG_POLLS_MAX + SHORT_POLLS_MAX);
        assert_eq!(held.iter().filter(|slot| slot.may_wait).count(), LONG_POLLS_MAX);
        held.pop();
        assert!(!acquire().unwrap().may_wait);
    }
}
