//! The reasons why a consumer is delayed: its tasks retry without limit, and note the cause here.
//!
//! Invariant: a task has at most one note, and none once it has ended.

use crate::Error;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Why a consumer does not get on, although it goes on trying.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delay {
    /// When the first attempt began that failed, with none that succeeded since.
    pub since: Instant,
    /// The last failure.
    pub error: Error,
}

/// The notes of all tasks of a consumer; clones are the same.
#[derive(Debug, Clone, Default)]
pub(super) struct Delays(Arc<Mutex<BTreeMap<u64, Delay>>>);

/// The note of one task, which goes with it.
#[derive(Debug)]
pub(super) struct TaskDelay {
    all: Delays,
    /// Which task it is.
    task: u64,
}

impl Delays {
    /// The note of a task, by a number that no other has.
    pub(super) fn of(&self, task: u64) -> TaskDelay {
        TaskDelay { all: self.clone(), task }
    }

    /// The longest delay.
    pub(super) fn longest(&self) -> Option<Delay> {
        self.0.lock().values().min_by_key(|delay| delay.since).cloned()
    }
}

impl TaskDelay {
    /// An attempt that began then has failed.
    pub(super) fn failed(&self, began: Instant, error: &Error) {
        let mut all = self.all.0.lock();
        let since = all.get(&self.task).map_or(began, |delay| delay.since);
        all.insert(self.task, Delay { since, error: error.clone() });
    }

    /// An attempt has succeeded.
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
    fn the_longest_delay_is_told_until_its_task_succeeds_or_ends() {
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
