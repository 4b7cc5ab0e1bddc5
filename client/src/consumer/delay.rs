//! Tracks why a consumer is delayed. Its tasks retry indefinitely and record the cause of each failure here.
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
    all: Delays,
    /// The ID of the task.
    task: u64,
}

impl Delays {
    /// Returns the handle for a task. `task` must be unique within the consumer.
    pub(super) fn of(&self, task: u64) -> TaskDelay {
        TaskDelay { all: self.clone(), task }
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
    /// Records the failure of an attempt that started at `began`.
    pub(super) fn failed(&self, began: Instant, error: &Error) {
        let mut all = self.all.0.lock();
        let since = all.get(&self.task).map_or(began, |delay| delay.since);
        all.insert(self.task, Delay { since, error: error.clone() });
    }

    /// Clears the delay after a successful attempt.
    pub(super) fn ended(&self) {
        self.all.0.lock().remove(&self.task);
    }
}

impl Drop for TaskDelay {
    fn drop(&mut self) {
        self.ended();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn longest_delay_is_reported_until_its_task_succeeds_or_ends() {
        let (delays, began) = (Delays::default(), Instant::now());
        let (one, other) = (delays.of(1), delays.of(2));
        let later = began + Duration::from_secs(1);
        other.failed(later, &Error::Closed);
        one.failed(began, &Error::Closed);
        one.failed(later, &Error::Invalid("why".to_owned()));
        let longest = Delay { since: began, error: Error::Invalid("why".to_owned()) };
        assert_eq!(delays.longest(), Some(longest));
        one.ended();
        assert_eq!(delays.longest(), Some(Delay { since: later, error: Error::Closed }));
        drop(other);
        assert_eq!(delays.longest(), None);
    }
}
