//! Checks the invariants that the [state machine](super) lists. The producer table and the queues
//! check their own.

use super::PartitionMachine;
use crate::compaction::Goal;
use crate::invariants::{CheckResult, ensure, is_small};
use crate::producers::ProducerId;

impl PartitionMachine {
    /// Returns the first violated invariant, if there is one.
    pub(crate) fn check_invariants(&self) -> CheckResult {
        self.check_compaction_goal()?;
        self.state.transactions.check_invariants()?;
        for open in self.state.transactions.open() {
            self.check_pin(open.producer.id)?;
        }
        for id in self.state.producers.pinned() {
            self.check_pin(id.get())?;
        }
        Ok(())
    }

    /// Checks the state after an entry, which belongs to the producer `touched` if it has one.
    pub(super) fn check_after_apply(&self, touched: Option<i64>) -> CheckResult {
        if is_small(self.state.transactions.unfinished_count()) {
            return self.check_invariants();
        }
        if let Some(producer_id) = touched {
            self.state.transactions.check_producer(producer_id)?;
            self.check_pin(producer_id)?;
        }
        self.check_compaction_goal()
    }

    fn check_compaction_goal(&self) -> CheckResult {
        let Goal { upto, tombstones_below } = self.state.compactions.lock().goal();
        ensure!(
            tombstones_below <= upto,
            "tombstones are removed below {tombstones_below}, but the log is compacted only below {upto}"
        );
        Ok(())
    }

    fn check_pin(&self, producer_id: i64) -> CheckResult {
        let Some(id) = ProducerId::new(producer_id) else { return Ok(()) };
        let is_pinned = self.state.producers.is_pinned(id);
        if self.state.transactions.is_open(producer_id) {
            ensure!(is_pinned, "producer {id} can be evicted during its transaction");
        } else {
            ensure!(!is_pinned, "producer {id} is pinned without a transaction");
        }
        Ok(())
    }
}
