//! The state of a single record, for an operator who follows it.

use super::{Arrival, Dispatcher};
use crate::queue::jobs::Mark;
use crate::queue::progress::{Failed, Status};
use crate::queue::schedule::Slot;
use serde::{Deserialize, Serialize};

/// The state of a record in a queue. It is sent between brokers: add variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordState {
    /// The offset has no committed record.
    NoRecord,
    BeforeStart,
    Waiting,
    /// It waits for the delivery time in its header.
    Scheduled,
    /// It waits for the queue's delay, or for that of a retry.
    Delayed,
    InFlight,
    Dying,
    Dead,
    Cancelled,
    /// It was acknowledged, or the queue no longer remembers how it ended.
    Finished,
}

/// The progress of a queue with one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordProgress {
    pub state: RecordState,
    /// The number of deliveries, while the queue remembers it.
    pub deliveries: Option<u16>,
    /// The end of the lock or the wait, in milliseconds since the Unix epoch.
    pub until_ms: Option<i64>,
}

impl Dispatcher {
    /// Returns the progress with the `record` at an offset, for a queue that began at `start`.
    pub fn progress_of(
        &self,
        offset: u64,
        record: Option<Arrival<'_>>,
        start: u64,
    ) -> RecordProgress {
        if let Some(unfinished) = self.progress.unfinished.get(&offset) {
            let (state, until_ms) = match unfinished.status {
                Status::Locked { until_ms, .. } => (RecordState::InFlight, Some(until_ms)),
                Status::Dying { .. } => (RecordState::Dying, None),
                _ if record.is_none() => (RecordState::NoRecord, None),
                Status::Waiting => (RecordState::Waiting, None),
                Status::Delayed { until_ms } => (RecordState::Delayed, Some(until_ms)),
            };
            // Convert to wall-clock time, because locks and delays use the queue's own clock.
            let until_ms = until_ms.map(|at| at.saturating_add(self.wall_ms - self.now_ms));
            return RecordProgress { state, deliveries: Some(unfinished.deliveries), until_ms };
        }
        let (state, until_ms) = match (self.progress.failed.get(&offset), record) {
            (Some(Failed::Dead), _) => (RecordState::Dead, None),
            (_, None) => (RecordState::NoRecord, None),
            (Some(Failed::Redriven), _) => (RecordState::Waiting, None),
            (None, Some(record)) => self.untracked_state(offset, record, start),
        };
        let deliveries = self.progress.extension.deaths.get(&offset).map(|death| death.deliveries);
        RecordProgress { state, deliveries, until_ms }
    }

    /// Returns the state of a record that is neither unfinished nor failed, and when it ends.
    fn untracked_state(
        &self,
        offset: u64,
        record: Arrival<'_>,
        start: u64,
    ) -> (RecordState, Option<i64>) {
        let due_ms = match self.progress.jobs.marks.get(offset) {
            Some(Mark::Cancelled) => return (RecordState::Cancelled, None),
            Some(Mark::Hastened) => None,
            None => record.due_ms,
        };
        let is_unread = offset >= self.progress.next;
        if !is_unread && !due_ms.is_some_and(|due_ms| self.is_waiting(Slot { due_ms, offset })) {
            let state =
                if offset < start { RecordState::BeforeStart } else { RecordState::Finished };
            return (state, None);
        }
        let delay_ms = self.settings.delay_ms;
        let delayed_until =
            (is_unread && delay_ms > 0).then(|| record.timestamp.saturating_add_unsigned(delay_ms));
        match due_ms.max(delayed_until).filter(|until_ms| *until_ms > self.wall_ms) {
            None => (RecordState::Waiting, None),
            until_ms if until_ms == due_ms => (RecordState::Scheduled, until_ms),
            until_ms => (RecordState::Delayed, until_ms),
        }
    }
}
