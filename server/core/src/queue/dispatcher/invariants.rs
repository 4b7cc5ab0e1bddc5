//! Checks the invariants that the [dispatcher](super) lists.

use super::{Dispatcher, count};
use crate::invariants::{CheckResult, ensure, is_small};
use crate::queue::progress::{Failed, Status, Unfinished};

/// The sizes of the indexes. If each record is in its indexes, equal sizes prove that they have no
/// other entries.
#[derive(Debug, Default, PartialEq, Eq)]
struct IndexSizes {
    ready: usize,
    timers: usize,
    keys: usize,
    locked_keys: usize,
    dying: usize,
    locked: u64,
    cause_bytes: usize,
}

impl Dispatcher {
    /// Returns the first violated invariant, if there is one.
    pub(crate) fn check_invariants(&self) -> CheckResult {
        self.progress.check_invariants()?;
        self.schedule.check_invariants(self.progress.next)?;
        for (offset, record) in &self.progress.unfinished {
            self.check_record(*offset, record)?;
        }
        for offset in self.schedule.due_in(&(0..u64::MAX), i64::MAX) {
            let mark = self.progress.jobs.marks.get(offset);
            ensure!(mark.is_none(), "record {offset} is pending although it is {mark:?}");
        }
        ensure!(self.parked_bytes == self.progress.parked.bytes(), "parked jobs are miscounted");
        let actual = self.index_sizes();
        let expected = self.expected_index_sizes();
        ensure!(actual == expected, "the indexes have {actual:?} instead of {expected:?}");
        let redriven = self.failed_in(&(0..u64::MAX), Failed::Redriven);
        ensure!(
            self.redriven.iter().eq(&redriven),
            "the index of redriven records differs from {redriven:?}"
        );
        Ok(())
    }

    /// Checks the working copy before its changes are replicated.
    pub(super) fn check_before_update(&self) -> CheckResult {
        if is_small(self.progress.entry_count()) && self.schedule.is_small() {
            return self.check_invariants();
        }
        ensure!(
            self.locked <= count(self.timers.len()),
            "some of the {} locks never end",
            self.locked
        );
        for offset in &self.changes.unfinished {
            if let Some(record) = self.progress.unfinished.get(offset) {
                self.check_record(*offset, record)?;
            } else {
                let is_indexed = self.ready.contains(offset) || self.dying.contains(offset);
                ensure!(!is_indexed, "the finished record {offset} is still in an index");
            }
        }
        Ok(())
    }

    fn check_record(&self, offset: u64, record: &Unfinished) -> CheckResult {
        if self.is_deliverable(offset, record) {
            ensure!(self.ready.contains(&offset), "record {offset} is deliverable but not ready");
        } else {
            ensure!(!self.ready.contains(&offset), "record {offset} is ready out of turn");
        }
        match record.status {
            Status::Waiting => {}
            Status::Delayed { until_ms } | Status::Locked { until_ms, .. } => {
                ensure!(self.timers.contains(&(until_ms, offset)), "record {offset} has no timer");
            }
            Status::Dying { .. } => {
                ensure!(self.dying.contains(&offset), "record {offset} would get no dead letter");
            }
        }
        if let Some(key) = record.key {
            let is_locked = matches!(record.status, Status::Locked { .. });
            ensure!(
                self.keys.contains(&(key, self.turn_of(offset), offset))
                    && self.locked_keys.contains(&(key, offset)) == is_locked,
                "the key of record {offset} is indexed incorrectly"
            );
        }
        Ok(())
    }

    fn is_deliverable(&self, offset: u64, record: &Unfinished) -> bool {
        if record.status != Status::Waiting {
            return false;
        }
        let Some(key) = record.key else { return true };
        let is_first = matches!(self.first_of(key), [Some(first), _] if first == offset);
        is_first && self.locked_keys.range((key, 0)..=(key, u64::MAX)).next().is_none()
    }

    fn index_sizes(&self) -> IndexSizes {
        IndexSizes {
            ready: self.ready.len(),
            timers: self.timers.len(),
            keys: self.keys.len(),
            locked_keys: self.locked_keys.len(),
            dying: self.dying.len(),
            locked: self.locked,
            cause_bytes: self.cause_bytes,
        }
    }

    fn expected_index_sizes(&self) -> IndexSizes {
        let mut sizes = IndexSizes::default();
        for (offset, record) in &self.progress.unfinished {
            let keys = usize::from(record.key.is_some());
            sizes.keys += keys;
            match &record.status {
                Status::Waiting => sizes.ready += usize::from(self.is_deliverable(*offset, record)),
                Status::Delayed { .. } => sizes.timers += 1,
                Status::Locked { .. } => {
                    sizes.timers += 1;
                    sizes.locked += 1;
                    sizes.locked_keys += keys;
                }
                Status::Dying { cause, .. } => {
                    sizes.dying += 1;
                    sizes.cause_bytes += cause.len();
                }
            }
        }
        for death in self.progress.extension.deaths.values() {
            sizes.cause_bytes += death.cause.len();
        }
        sizes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::assert_detects;
    use crate::queue::settings::tests::settings;
    use crate::queue::{Arrival, Holder, Mark, Progress, names};
    use std::sync::Arc;

    /// Returns a queue in which record 0 is locked, 1 waits for it, 2 is ready, 3 is dying and 4 is
    /// scheduled.
    fn valid() -> Dispatcher {
        let values = [(names::ORDER_BY_KEY, "true"), (names::DEAD_LETTER_TOPIC, "dead")];
        let mut queue =
            Dispatcher::new(Progress::default(), Arc::new(settings(&values).unwrap()), 0);
        for (offset, key) in (0..).zip([b"a", b"a", b"b", b"c"]) {
            queue.admit(offset, Arrival { key: Some(key), ..Arrival::default() });
        }
        queue.admit(4, Arrival { due_ms: Some(1000), ..Arrival::default() });
        queue.lock(0, Holder::Receipt(0), 1000);
        queue.kill(3, "rejected");
        queue
    }

    #[test]
    fn a_corrupt_dispatcher_is_detected() {
        assert_detects(
            valid,
            Dispatcher::check_invariants,
            &[
                ("record 0 has no timer", |dispatcher| dispatcher.timers.clear()),
                ("the key of record 0", |dispatcher| dispatcher.locked_keys.clear()),
                ("record 1 is ready out of turn", |dispatcher| _ = dispatcher.ready.insert(1)),
                ("record 2 is deliverable", |dispatcher| dispatcher.ready.clear()),
                ("record 3 would get no dead letter", |dispatcher| dispatcher.dying.clear()),
                ("scheduled records", |dispatcher| dispatcher.progress.next = 4),
                ("ready: 2", |dispatcher| _ = dispatcher.ready.insert(9)),
                ("locked: 0", |dispatcher| dispatcher.locked = 0),
                ("cause_bytes: 0", |dispatcher| dispatcher.cause_bytes = 0),
                ("record 4 is pending although", |dispatcher| {
                    dispatcher.progress.jobs.marks.set(4, 1000, Mark::Cancelled);
                }),
                ("redriven", |dispatcher| dispatcher.redriven.insert(0..1)),
            ],
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "cursor 6: record 0 has no timer")]
    fn an_update_checks_the_invariants() {
        let mut queue = valid();
        queue.timers.clear();
        queue.take_update(6);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "record 1 is locked although it is not ready")]
    fn a_second_record_of_a_key_cannot_be_locked() {
        valid().lock(1, Holder::Receipt(1), 1000);
    }
}
