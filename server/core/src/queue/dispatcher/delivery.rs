//! Locks records, and applies the decisions of workers and the passing of time.

use super::Dispatcher;
use crate::queue::progress::{Holder, Status, Unfinished};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// What a worker does with a record that it has received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disposition {
    /// Finishes the record.
    Acknowledge,
    /// Returns the record for another delivery.
    Release {
        /// The delay in milliseconds, instead of the queue's back-off.
        delay_ms: Option<u64>,
    },
    /// Makes the record dead without further deliveries.
    Reject {
        /// The reason, for the dead letter.
        reason: Option<String>,
    },
    /// Restarts the lock.
    Extend {
        /// The duration from now in milliseconds, instead of the queue's.
        lock_ms: Option<u64>,
    },
    /// Takes back a delivery that no worker has tried to process, without counting it.
    Unlock,
    /// Takes back a delivery without counting it, and delays the next one.
    Postpone {
        /// The delay in milliseconds.
        delay_ms: u64,
    },
}

impl Dispatcher {
    /// Advances the time, and ends the locks and delays that are due.
    pub fn advance_to(&mut self, now_ms: i64, wall_ms: i64) {
        self.now_ms = self.now_ms.max(now_ms);
        self.wall_ms = wall_ms;
        while let Some((_, offset)) = self.timers.first().copied().filter(|(at, _)| *at <= now_ms) {
            match self.holder_of(offset) {
                Some(holder) => self.fail_delivery(offset, holder, None, "lock expired"),
                None => self.set_status(offset, Status::Waiting),
            }
        }
    }

    /// Returns when the next lock or delay ends.
    pub fn next_timer_ms(&self) -> Option<i64> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Locks the record of [`Next::Deliver`](super::Next::Deliver), and returns its delivery count.
    pub fn lock(&mut self, offset: u64, holder: Holder, until_ms: i64) -> u16 {
        let Some(&Unfinished { deliveries, key, .. }) = self.progress.unfinished.get(&offset)
        else {
            return 0;
        };
        debug_assert!(
            self.ready.contains(&offset),
            "record {offset} is locked although it is not ready"
        );
        let deliveries = deliveries.saturating_add(1);
        self.set(
            offset,
            Some(Unfinished { deliveries, key, status: Status::Locked { holder, until_ms } }),
        );
        self.leave_source();
        deliveries
    }

    /// Takes back a delivery without counting it.
    pub fn unlock(&mut self, offset: u64, holder: Holder) {
        if self.holder_of(offset) == Some(holder)
            && let Some(&Unfinished { deliveries, key, .. }) = self.progress.unfinished.get(&offset)
        {
            let deliveries = deliveries.saturating_sub(1);
            self.set(offset, Some(Unfinished { deliveries, key, status: Status::Waiting }));
        }
    }

    pub fn holder_of(&self, offset: u64) -> Option<Holder> {
        let status = &self.progress.unfinished.get(&offset)?.status;
        if let Status::Locked { holder, .. } = status { Some(*holder) } else { None }
    }

    /// Returns the unfinished records among `offsets`, or `None` if some of the offsets are unread.
    pub fn unfinished_in(&self, offsets: Range<u64>) -> Option<Vec<u64>> {
        let is_read = !offsets.is_empty() && offsets.end <= self.progress.next;
        is_read
            .then(|| self.progress.unfinished.range(offsets).map(|(offset, _)| *offset).collect())
    }

    /// Applies a worker's decision, and returns whether it took effect. An acknowledgement does not
    /// need the lock, because the work is done in any case.
    pub fn settle(&mut self, offset: u64, holder: Holder, disposition: &Disposition) -> bool {
        match disposition {
            Disposition::Acknowledge => return self.acknowledge(offset),
            _ if self.holder_of(offset) != Some(holder) => return false,
            Disposition::Release { delay_ms } => {
                self.fail_delivery(offset, holder, *delay_ms, "released");
            }
            Disposition::Reject { reason } => self.reject(offset, reason.as_deref()),
            Disposition::Unlock => self.unlock(offset, holder),
            Disposition::Postpone { delay_ms } => {
                self.unlock(offset, holder);
                let until_ms = self.now_ms.saturating_add_unsigned(*delay_ms);
                self.set_status(offset, Status::Delayed { until_ms });
            }
            Disposition::Extend { lock_ms } => {
                let until_ms = self.lock_end(*lock_ms);
                self.set_status(offset, Status::Locked { holder, until_ms });
            }
        }
        true
    }

    /// Returns the end of a lock that starts now.
    pub fn lock_end(&self, lock_ms: Option<u64>) -> i64 {
        self.now_ms.saturating_add_unsigned(lock_ms.unwrap_or(self.settings.lock_ms))
    }

    /// Releases all records of a holder that has gone.
    pub fn release_all(&mut self, holder: Holder) {
        let offsets = self.timers.iter().map(|(_, offset)| *offset);
        let held: Vec<u64> =
            offsets.filter(|offset| self.holder_of(*offset) == Some(holder)).collect();
        for offset in held {
            self.fail_delivery(offset, holder, None, "session ended");
        }
    }

    fn acknowledge(&mut self, offset: u64) -> bool {
        if offset >= self.progress.next
            || self.dying.contains(&offset)
            || self.progress.failed.contains_key(&offset)
        {
            return false;
        }
        if self.progress.unfinished.contains_key(&offset) {
            self.progress.totals.acknowledged += 1;
            self.set(offset, None);
        }
        true
    }

    /// Schedules the next delivery of a locked record, unless this was its last.
    fn fail_delivery(&mut self, offset: u64, holder: Holder, delay_ms: Option<u64>, cause: &str) {
        let deliveries = self.progress.unfinished.get(&offset).map_or(0, |it| it.deliveries);
        if deliveries >= self.settings.deliveries_max {
            return self.kill(offset, cause);
        }
        let status = match delay_ms
            .unwrap_or_else(|| self.settings.backoff_after(deliveries, holder.token()))
        {
            0 => Status::Waiting,
            delay => Status::Delayed { until_ms: self.now_ms.saturating_add_unsigned(delay) },
        };
        self.set_status(offset, status);
    }
}
