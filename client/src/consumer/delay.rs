//! Tracks why a consumer is delayed. Its tasks retry indefinitely and record the cause of each
//! failure here.
//!
//! Invariant: a task has at most one entry, and none after it has ended.

use crate::Error;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// The reason why a consumer makes no progress while it keeps retrying.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delay {
    /// The start time of the first failed attempt since the last success.
    pub since: Instant,
    /// The error of the most recent attempt.
    pub error: Error,
}

/// The current delays of all tasks of a consumer. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(super) struct Delays(Arc<Mutex<BTreeMap<u64, Delay>>>);

/// A handle to one task's entry in `Delays`. Dropping it removes the entry.
#[derive(Debug)]
pub(super) struct TaskDelay {
    delays: Delays,
    /// The ID of the task.
    task: u64,
}

impl Delays {
    /// Returns the handle for a task. `task` must be unique within the consumer.
    pub(super) fn for_task(&self, task: u64) -> TaskDelay {
        TaskDelay { delays: self.clone(), task }
    }

    /// Returns the delay of every delayed task, by task ID.
    pub(super) fn by_task(&self) -> BTreeMap<u64, Delay> {
        self.0.lock().clone()
    }

    /// Returns the delay that started first.
    pub(super) fn longest(&self) -> Option<Delay> {
        self.0.lock().values().min_by_key(|delay| delay.since).cloned()
    }
}

impl TaskDelay {
    /// Records the failure of an attempt that started at `started_at`.
    pub(super) fn record_failure(&self, started_at: Instant, error: &Error) {
        let mut delays = self.delays.0.lock();
        let since = delays.get(&self.task).map_or(started_at, |delay| delay.since);
        delays.insert(self.task, Delay { since, error: error.clone() });
    }

    /// Clears the delay after a successful attempt.
    pub(super) fn clear(&self) {
        self.delays.0.lock().remove(&self.task);
    }
}

impl Drop for TaskDelay {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn longest_delay_is_reported_until_its_task_succeeds_or_ends() {
        let delays = Delays::default();
        let start = Instant::now();
        let first = delays.for_task(1);
        let second = delays.for_task(2);
        let later = start + Duration::from_secs(1);
        second.record_failure(later, &Error::Closed);
        first.record_failure(start, &Error::Closed);
        first.record_failure(later, &Error::Invalid("why".to_owned()));
        let longest = Delay { since: start, error: Error::Invalid("why".to_owned()) };
        assert_eq!(delays.longest(), Some(longest));
        first.clear();
        assert_eq!(delays.longest(), Some(Delay { since: later, error: Error::Closed }));
        drop(second);
        assert_eq!(delays.longest(), None);
    }
}
