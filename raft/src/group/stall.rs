//! Detects a follower whose disk has stalled.
//!
//! openraft answers heartbeats while a flush hangs. The leader would then keep its lease and list
//! the follower as in sync, and accept writes that cannot commit instead of refusing them.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The AppendEntries requests that wait for a follower's disk.
#[derive(Debug, Default)]
pub(crate) struct PendingAppends(Mutex<Option<Waiting>>);

#[derive(Debug)]
struct Waiting {
    count: usize,
    /// When the first request began, or the last one finished.
    progressed_at: Instant,
}

/// Counts a request until it is dropped.
pub(super) struct PendingAppend<'a>(&'a PendingAppends);

impl PendingAppends {
    pub(super) fn begin(&self, now: Instant) -> PendingAppend<'_> {
        self.0.lock().get_or_insert(Waiting { count: 0, progressed_at: now }).count += 1;
        PendingAppend(self)
    }

    /// Returns whether requests have waited for `limit` without any of them finishing.
    pub(super) fn is_stalled(&self, limit: Duration) -> bool {
        self.0.lock().as_ref().is_some_and(|waiting| waiting.progressed_at.elapsed() >= limit)
    }
}

impl Drop for PendingAppend<'_> {
    fn drop(&mut self) {
        let mut waiting = self.0.0.lock();
        let count = waiting.as_ref().map_or(0, |waiting| waiting.count - 1);
        *waiting = (count > 0).then(|| Waiting { count, progressed_at: Instant::now() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_follower_is_stalled_only_while_no_request_finishes() {
        let limit = Duration::from_secs(1);
        let pending = PendingAppends::default();
        let [first, second] = [(); 2].map(|()| pending.begin(Instant::now()));
        advance(limit).await;
        assert!(pending.is_stalled(limit));
        drop(first);
        assert!(!pending.is_stalled(limit));
        drop(second);
        advance(limit).await;
        assert!(!pending.is_stalled(limit));
    }
}
