//! Checks the invariants that the [table](super) lists.

use super::Table;
use crate::invariants::{CheckResult, ensure, is_small};
use crate::producers::apply_limits::RETAINED_BATCHES;
use crate::producers::id::ProducerId;

impl Table {
    /// Returns the first violated invariant, if there is one.
    pub(crate) fn check_invariants(&self) -> CheckResult {
        self.check_counts()?;
        self.producers.keys().try_for_each(|id| self.check_producer(*id))?;
        self.one_shots.keys().try_for_each(|id| self.check_one_shot(*id))?;
        self.archived_producers.check(&self.producers_by_age)?;
        self.archived_keys.check(&self.one_shots_by_age)
    }

    /// Checks the table after a batch of the producer `touched`.
    pub(super) fn check_after_apply(&self, touched: ProducerId) -> CheckResult {
        if touched.is_one_shot() {
            self.check_one_shot(touched)?;
        } else {
            self.check_producer(touched)?;
            // Check the limit only here, because a batch with a one-shot key evicts no producer.
            // Pinned producers are never evicted, so they may exceed the limit.
            let count = self.producers.len();
            let limit = self.limits.producers_max.max(self.pinned.len());
            ensure!(count <= limit, "the table has {count} producers; the limit is {limit}");
        }
        if is_small(self.producers.len() + self.one_shots.len()) {
            return self.check_invariants();
        }
        self.check_counts()
    }

    fn check_counts(&self) -> CheckResult {
        let producers = self.producers.len();
        let ordered = self.producers_by_age.len();
        ensure!(ordered == producers, "the eviction order has {ordered} of {producers} producers");
        let keys = self.one_shots.len();
        let ordered = self.one_shots_by_age.len();
        ensure!(ordered == keys, "the eviction order has {ordered} of {keys} keys");
        ensure!(keys <= self.limits.keys_max, "the producer table has {keys} keys");
        Ok(())
    }

    fn check_producer(&self, id: ProducerId) -> CheckResult {
        let Some(entry) = self.producers.get(&id) else { return Ok(()) };
        ensure!(!id.is_one_shot(), "key {id} is stored as a producer");
        let batches = entry.recent.len();
        ensure!((1..=RETAINED_BATCHES).contains(&batches), "producer {id} has {batches} batches");
        let ordered = self.producers_by_age.get(&entry.last_write).map(|(id, _)| *id);
        ensure!(
            ordered == Some(id) && entry.last_write <= self.clock,
            "producer {id} is misplaced in the eviction order"
        );
        Ok(())
    }

    fn check_one_shot(&self, id: ProducerId) -> CheckResult {
        let Some(entry) = self.one_shots.get(&id) else { return Ok(()) };
        ensure!(id.is_one_shot(), "producer {id} is stored as a key");
        ensure!(entry.records > 0 || entry.stamp.is_some(), "key {id} is claimed without a stamp");
        let ordered = self.one_shots_by_age.get(&entry.last_write);
        ensure!(
            ordered == Some(&id) && entry.last_write <= self.clock,
            "key {id} is misplaced in the eviction order"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::assert_detects;
    use protocol::batch::Sequenced;
    use storage::Offset;

    fn write(table: &mut Table, producer_id: i64) {
        table.apply(&Sequenced { producer_id, epoch: 0, first: 0, last: 0 }, Offset::ZERO);
    }

    fn valid() -> Table {
        let mut table = Table::default();
        write(&mut table, 7);
        write(&mut table, ProducerId::one_shot(b"k").get());
        table
    }

    #[test]
    fn a_corrupt_table_is_detected() {
        assert_detects(
            valid,
            Table::check_invariants,
            &[
                ("0 of 1 producers", |table| table.producers_by_age.clear()),
                ("0 of 1 keys", |table| table.one_shots_by_age.clear()),
                ("count as archived", |table| table.archived_keys.len = 1),
                ("has 1 keys", |table| table.limits.keys_max = 0),
                ("7 has 0 batches", |table| {
                    table.producers.values_mut().next().unwrap().recent.clear();
                }),
                ("producer 7 is misplaced", |table| table.clock = 0),
                ("is misplaced", |table| {
                    table.one_shots.values_mut().next().unwrap().last_write = 0;
                }),
            ],
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "1 of 2 producers")]
    fn an_apply_checks_the_invariants() {
        let mut table = valid();
        table.producers_by_age.clear();
        write(&mut table, 8);
    }
}
