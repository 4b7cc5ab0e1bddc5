//! The checks of the `transactions` workload: isolation, atomicity, exactly-once copying and the
//! last stable offset.

use std::collections::{BTreeMap, BTreeSet};

use super::anomaly::{Evidence, Findings, Name};
use super::outcomes::Outcomes;
use crate::history::Key;
use crate::history::transaction::{FinalState, INPUTS, Page, RecordId, Step, Write};
use crate::index::Index;

/// A transaction, with the event of each step that it reached.
#[derive(Default)]
struct Transaction<'a> {
    writes: &'a [Write],
    began: Option<u32>,
    committing: Option<u32>,
    committed: Option<u32>,
    aborted: Option<u32>,
}

struct Checker<'a> {
    index: &'a Index,
    transactions: BTreeMap<u64, Transaction<'a>>,
    findings: Findings,
}

pub(super) fn check(index: &Index) -> Findings {
    let mut checker =
        Checker { index, transactions: transactions(index), findings: Findings::default() };
    let last = final_states(index).find(|(_, state)| is_stable(state)).map(|(_, state)| state);
    let mut stable_offsets = BTreeMap::new();
    for (event, step) in index.transaction_steps() {
        let Step::Read { client, key, page } = step else { continue };
        checker.check_isolation(*event, *key, page);
        if let Some(log) = last.and_then(|state| state.logs.get(key)) {
            checker.compare_with_final_log(*event, *key, page, log);
        }
        let previous = stable_offsets.insert((client, key, page.node), (*event, page.stable));
        if let Some((earlier, stable)) = previous.filter(|(_, stable)| *stable > page.stable) {
            let what =
                format!("{client} saw {stable} and then {} in partition {}", page.stable, key.0);
            checker.report(Name::StableOffsetBack, &[Some(earlier), Some(*event)], what);
        }
    }
    for (event, state) in final_states(index) {
        checker.check_final_state(event, state);
    }
    checker.findings
}

/// Counts the transactions by outcome, separately for producers (`transaction`) and copiers
/// (`copy`).
pub(super) fn outcomes(index: &Index) -> BTreeMap<&'static str, Outcomes> {
    let mut all: BTreeMap<&'static str, Outcomes> = BTreeMap::new();
    for transaction in transactions(index).values() {
        let is_copy = transaction.writes.iter().all(|write| write.source.is_some());
        let outcomes = all.entry(if is_copy { "copy" } else { "transaction" }).or_default();
        match (transaction.committed, transaction.aborted) {
            (Some(_), _) => outcomes.ok += 1,
            (None, Some(_)) => outcomes.fail += 1,
            (None, None) => outcomes.info += 1,
        }
    }
    all
}

/// Returns why a history with transactions proves too little, if it does.
pub(super) fn inconclusive_reason(index: &Index) -> Option<String> {
    let has_copied = |state: &FinalState| {
        INPUTS.iter().all(|input| state.offsets.get(input).is_some_and(|offset| *offset > 0))
    };
    let is_expected = index.header.workload == crate::workload::Workload::Transactions.to_string();
    (is_expected && !final_states(index).any(|(_, state)| has_copied(state)))
        .then(|| "no final read shows that every copier committed a transaction".to_owned())
}

fn transactions(index: &Index) -> BTreeMap<u64, Transaction<'_>> {
    let mut all: BTreeMap<u64, Transaction<'_>> = BTreeMap::new();
    for (event, step) in index.transaction_steps() {
        let event = Some(*event);
        match step {
            Step::Begin { id, writes, .. } => {
                all.insert(*id, Transaction { writes, began: event, ..Transaction::default() });
            }
            Step::Committing(id) => all.entry(*id).or_default().committing = event,
            Step::Committed(id) => all.entry(*id).or_default().committed = event,
            Step::Aborted(id) => all.entry(*id).or_default().aborted = event,
            Step::Read { .. } | Step::Final(_) => {}
        }
    }
    all
}

fn final_states(index: &Index) -> impl Iterator<Item = (u32, &FinalState)> {
    index.transaction_steps().iter().filter_map(|(event, step)| {
        if let Step::Final(state) = step { Some((*event, state)) } else { None }
    })
}

fn is_stable(state: &FinalState) -> bool {
    state.logs.values().all(|log| log.stable == log.high_watermark)
}

impl Checker<'_> {
    fn report(&mut self, name: Name, events: &[Option<u32>], what: String) {
        self.findings.add(self.index, name, None, &Evidence::events(events), || what);
    }

    fn write_of(&self, RecordId(id, index): RecordId) -> Option<Write> {
        self.transactions.get(&id)?.writes.get(index).copied()
    }

    /// Checks that each record of a page belongs to a transaction that may have committed by then.
    fn check_isolation(&mut self, event: u32, key: Key, page: &Page) {
        for (offset, id) in &page.records {
            let is_sent = self.write_of(*id).is_some_and(|write| write.key == key);
            let Some(transaction) = self.transactions.get(&id.0).filter(|_| is_sent) else {
                let what = format!("no transaction wrote offset {offset} of partition {}", key.0);
                self.report(Name::InventedRecord, &[Some(event)], what);
                continue;
            };
            let precedes = |step: Option<u32>| step.is_some_and(|step| step < event);
            let (name, state) =
                if !precedes(transaction.committing) && !precedes(transaction.aborted) {
                    (Name::OpenRead, "was still open")
                } else if transaction.aborted.is_some() {
                    (Name::AbortedRead, "was aborted")
                } else {
                    continue;
                };
            let events =
                [transaction.began, transaction.committing, transaction.aborted, Some(event)];
            self.report(
                name,
                &events,
                format!("record {id} was read, but its transaction {state}"),
            );
        }
    }

    /// Checks that a page has exactly the records that the final log has in its range of offsets.
    fn compare_with_final_log(&mut self, event: u32, key: Key, page: &Page, log: &Page) {
        let position = |offset: u64| log.records.partition_point(|(it, _)| *it < offset);
        let expected =
            log.records.get(position(page.from)..position(page.next)).unwrap_or_default();
        for (offset, id) in expected.iter().filter(|record| !page.records.contains(record)) {
            let what = format!("a read of partition {} skipped record {id} at {offset}", key.0);
            self.report(Name::LostOutput, &[Some(event)], what);
        }
        for (_, id) in page.records.iter().filter(|record| !expected.contains(record)) {
            // Other checks cover the transactions whose outcome the client knows.
            let Some(transaction) = self.transactions.get(&id.0) else { continue };
            if transaction.committing.is_some()
                && transaction.committed.or(transaction.aborted).is_none()
            {
                let events = [transaction.began, transaction.committing, Some(event)];
                let what = format!("record {id} was read, but is not committed in the final log");
                self.report(Name::AbortedRead, &events, what);
            }
        }
    }

    fn check_final_state(&mut self, event: u32, state: &FinalState) {
        let mut visible = BTreeSet::new();
        for (key, log) in &state.logs {
            self.check_isolation(event, *key, log);
            if log.stable != log.high_watermark {
                let key = key.0;
                let stable = log.stable;
                let end = log.high_watermark;
                let what = format!("partition {key} is stable up to {stable}, but ends at {end}");
                self.report(Name::StuckStableOffset, &[Some(event)], what);
            }
            for (_, id) in log.records.iter().filter(|(_, id)| !visible.insert(*id)) {
                let began = self.transactions.get(&id.0).and_then(|it| it.began);
                self.report(
                    Name::DuplicateOutput,
                    &[began],
                    format!("record {id} is stored twice"),
                );
            }
        }
        // An open transaction hides the committed records after it, which would all count as lost.
        if is_stable(state) {
            self.check_atomicity(&visible);
            self.check_copies(state, &visible);
        }
    }

    fn check_atomicity(&mut self, visible: &BTreeSet<RecordId>) {
        for (id, transaction) in &self.transactions {
            let count = visible.range(RecordId(*id, 0)..=RecordId(*id, usize::MAX)).count();
            let name = match count {
                _ if count >= transaction.writes.len() => continue,
                0 if transaction.committed.is_none() => continue,
                0 => Name::LostOutput,
                _ => Name::TornTransaction,
            };
            let events = [
                transaction.began,
                transaction.committing,
                transaction.committed,
                transaction.aborted,
            ];
            self.findings.add(self.index, name, None, &Evidence::events(&events), || {
                format!(
                    "{count} of the {} records of transaction {id} are visible",
                    transaction.writes.len()
                )
            });
        }
    }

    /// Checks that the input records below the committed offsets have one copy each, and the others
    /// have none.
    fn check_copies(&mut self, state: &FinalState, visible: &BTreeSet<RecordId>) {
        let mut copies: BTreeMap<RecordId, Vec<Option<u32>>> = BTreeMap::new();
        for id in visible {
            if let Some(source) = self.write_of(*id).and_then(|write| write.source) {
                let began = self.transactions.get(&id.0).and_then(|it| it.began);
                copies.entry(source).or_default().push(began);
            }
        }
        for (key, committed) in &state.offsets {
            for (offset, id) in state.logs.get(key).into_iter().flat_map(|log| &log.records) {
                let events = copies.remove(id).unwrap_or_default();
                let name = match (events.len(), offset < committed) {
                    (1, true) | (0, false) => continue,
                    (0, true) => Name::LostOutput,
                    (1, false) => Name::TornTransaction,
                    _ => Name::DuplicateOutput,
                };
                let count = events.len();
                let what = format!(
                    "input {id} at offset {offset} has {count} copies, and the committed offset is {committed}"
                );
                self.report(name, &events, what);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Operation, Process};
    use crate::model::builder::HistoryBuilder;
    use Step::{Aborted, Committed, Committing};

    const IN: Key = INPUTS[0];
    const OUT: Key = Key(2);
    const A: RecordId = RecordId(1, 0);
    const B: RecordId = RecordId(1, 1);

    fn history(steps: &[Step]) -> HistoryBuilder {
        steps.iter().cloned().fold(HistoryBuilder::new(), |history, step| {
            history.info_event(Process::Observer, Operation::Transaction(step))
        })
    }

    /// Returns the kinds of anomaly in a history in which transaction 1 writes `A` and `B`,
    /// followed by `steps`.
    fn anomalies(steps: &[Step]) -> Vec<Name> {
        let writes = vec![Write { key: IN, source: None }; 2];
        let begin = Step::Begin { id: 1, client: "producer".to_owned(), writes };
        let steps: Vec<Step> = std::iter::once(begin).chain(steps.iter().cloned()).collect();
        check(&history(&steps).index()).counts.into_keys().collect()
    }

    fn copy(id: u64, source: RecordId) -> Step {
        let writes = vec![Write { key: OUT, source: Some(source) }];
        Step::Begin { id, client: "copier".to_owned(), writes }
    }

    fn page(ids: &[RecordId]) -> Page {
        let end = u64::try_from(ids.len()).unwrap();
        let records = (0..).zip(ids.iter().copied()).collect();
        Page { from: 0, next: end, records, stable: end, high_watermark: end, node: None }
    }

    fn read(page: Page) -> Step {
        Step::Read { client: "reader".to_owned(), key: IN, page }
    }

    fn end(inputs: &[RecordId], outputs: &[RecordId], offset: u64) -> Step {
        let logs = [(IN, page(inputs)), (OUT, page(outputs))].into();
        Step::Final(FinalState { logs, offsets: [(IN, offset)].into() })
    }

    #[test]
    fn a_commit_with_an_unknown_outcome_may_take_effect_or_not() {
        assert_eq!(anomalies(&[Committing(1), read(page(&[A])), end(&[A, B], &[], 0)]), []);
        assert_eq!(anomalies(&[Committing(1), end(&[], &[], 0)]), []);
    }

    #[test]
    fn a_record_of_an_aborted_transaction_must_not_be_read() {
        assert_eq!(anomalies(&[Aborted(1), read(page(&[A]))]), [Name::AbortedRead]);
        let fenced = [Aborted(1), Committing(1), Committed(1), end(&[A, B], &[], 0)];
        assert_eq!(anomalies(&fenced), [Name::AbortedRead]);
        let undone = [Committing(1), read(page(&[A])), end(&[], &[], 0)];
        assert_eq!(anomalies(&undone), [Name::AbortedRead]);
    }

    #[test]
    fn a_record_must_not_be_read_before_its_commit_is_requested() {
        assert_eq!(anomalies(&[read(page(&[A])), Committing(1), Committed(1)]), [Name::OpenRead]);
    }

    #[test]
    fn a_record_that_no_transaction_wrote_is_invented() {
        assert_eq!(anomalies(&[read(page(&[RecordId::parse("?")]))]), [Name::InventedRecord]);
    }

    #[test]
    fn records_and_offsets_commit_together() {
        assert_eq!(anomalies(&[Committing(1), end(&[A], &[], 0)]), [Name::TornTransaction]);
        let copied = |offset| {
            let end = end(&[A, B], &[RecordId(2, 0)], offset);
            anomalies(&[Committing(1), copy(2, A), Committing(2), end])
        };
        assert_eq!(copied(0), [Name::TornTransaction]);
        assert_eq!(copied(1), []);
        assert_eq!(copied(2), [Name::LostOutput]);
    }

    #[test]
    fn committed_records_must_be_neither_lost_nor_skipped() {
        assert_eq!(anomalies(&[Committing(1), Committed(1), end(&[], &[], 0)]), [Name::LostOutput]);
        let skipping = read(Page { next: 2, ..page(&[A]) });
        assert_eq!(anomalies(&[Committing(1), skipping, end(&[A, B], &[], 0)]), [Name::LostOutput]);
    }

    #[test]
    fn a_record_must_be_neither_stored_nor_copied_twice() {
        assert_eq!(anomalies(&[Committing(1), end(&[A, B, B], &[], 0)]), [Name::DuplicateOutput]);
        let end = end(&[A, B], &[RecordId(2, 0), RecordId(3, 0)], 1);
        let steps = [Committing(1), copy(2, A), Committing(2), copy(3, A), Committing(3), end];
        assert_eq!(anomalies(&steps), [Name::DuplicateOutput]);
    }

    #[test]
    fn the_last_stable_offset_may_differ_only_between_nodes() {
        let at = |stable, node| read(Page { stable, node, ..Page::default() });
        assert_eq!(anomalies(&[at(5, None), at(4, None)]), [Name::StableOffsetBack]);
        assert_eq!(anomalies(&[at(5, Some(1)), at(4, Some(2))]), []);
    }

    #[test]
    fn a_stuck_last_stable_offset_is_reported_instead_of_the_records_that_it_hides() {
        let logs = [(IN, Page { high_watermark: 4, ..Page::default() })].into();
        let end = Step::Final(FinalState { logs, ..FinalState::default() });
        assert_eq!(anomalies(&[Committing(1), Committed(1), end]), [Name::StuckStableOffset]);
    }

    #[test]
    fn a_run_in_which_a_copier_committed_nothing_is_inconclusive() {
        let reason = |offset| {
            let offsets = INPUTS.into_iter().zip([1, offset]).collect();
            let mut history = history(&[Step::Final(FinalState { offsets, logs: [].into() })]);
            history.header.workload = "transactions".to_owned();
            inconclusive_reason(&history.index())
        };
        assert!(reason(0).is_some());
        assert_eq!(reason(1), None);
    }
}
