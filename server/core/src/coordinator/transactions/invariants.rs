//! Checks the invariants that the [transactions](super) list.

use super::Transactions;
use super::apply_limits::{ACTIVE_BYTES_MAX, EPOCH_MAX, PARTICIPANTS_MAX};
use super::capacity::ALL_IDS_BYTES_MAX;
use super::index::Index;
use super::producer::Producer;
use crate::invariants::{CheckResult, ensure, is_small};
use crate::transaction::TransactionalId;
use std::collections::BTreeSet;

impl Transactions {
    /// Returns the first violated invariant, if there is one.
    pub(crate) fn check_invariants(&self) -> CheckResult {
        self.check_totals()?;
        for (id, state) in &self.producers {
            state.check_invariants(id)?;
        }
        ensure!(
            self.index == Index::of(&self.producers),
            "the index differs from the transactional ids"
        );
        self.receipts.check_invariants()?;
        self.check_open_attempts()
    }

    /// Checks the state after a command. [`Self::update`] has checked each id that the command has
    /// touched.
    pub(super) fn check_after_apply(&self) -> CheckResult {
        if is_small(self.producers.len() + self.receipts.len()) {
            return self.check_invariants();
        }
        self.check_totals()
    }

    fn check_totals(&self) -> CheckResult {
        let Index { open, decided, idle, ids_bytes, active_bytes } = &self.index;
        let indexed = open.len() + decided.len() + idle.len();
        let ids = self.producers.len();
        ensure!(indexed == ids, "the index has {indexed} entries for {ids} transactional ids");
        ensure!(*ids_bytes <= ALL_IDS_BYTES_MAX, "the transactional ids take {ids_bytes} bytes");
        ensure!(
            *active_bytes <= ACTIVE_BYTES_MAX,
            "the active transactions take {active_bytes} bytes"
        );
        self.receipts.check_totals()
    }

    fn check_open_attempts(&self) -> CheckResult {
        let mut keys = BTreeSet::new();
        for (id, state) in self.open() {
            let Some((_, Some(key))) = state.open().and_then(|open| open.request) else { continue };
            ensure!(keys.insert(key.key), "{id} runs a second open attempt of a request");
            ensure!(
                matches!(self.receipts.get(key), Ok(None)),
                "{id} runs a request that has committed"
            );
        }
        Ok(())
    }
}

impl Producer {
    pub(super) fn check_invariants(&self, id: &TransactionalId) -> CheckResult {
        let current = self.current;
        ensure!((0..=EPOCH_MAX).contains(&current.epoch), "{id} has epoch {}", current.epoch);
        ensure!(
            self.previous != Some(current),
            "the previous epoch of {id} is also its current one"
        );
        ensure!(
            self.last_end.is_none_or(|end| end.next == current),
            "the last decision of {id} continues with a fenced epoch"
        );

        let Some(active) = &self.active else { return Ok(()) };
        let count = active.participants.len();
        ensure!(count <= PARTICIPANTS_MAX, "the transaction of {id} has {count} participants");
        if let Some(ending) = active.ending {
            let recorded = self.last_end.filter(|end| end.serial == Some(active.key.serial));
            ensure!(
                recorded.is_none_or(|end| end.ending == ending),
                "the transaction of {id} has two outcomes"
            );
        } else {
            ensure!(
                active.key.producer_id == current.id,
                "the open transaction of {id} belongs to another producer"
            );
            ensure!(
                self.last_end.is_none_or(|end| end.producer != current),
                "the end of the open transaction of {id} would be taken for a repetition"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::transactions::fixtures::{Log, PARTITION, batches, id};
    use crate::coordinator::transactions::{
        AbortCause, Action, BeginRequest, CommitRequest, Ending, IdempotencyKey, Lease, Reply,
        Transaction,
    };
    use crate::invariants::testing::assert_detects;
    use crate::transaction::{ProducerEpoch, Protocol};
    use proptest::prelude::*;
    use protocol::batch::Decision;
    use std::collections::BTreeMap;

    const KEY: IdempotencyKey = IdempotencyKey { key: 7, fingerprint: 0 };

    /// Returns a state with an open request, and with an id whose commit markers are being written.
    fn valid() -> Transactions {
        let mut log = Log::default();
        log.lease(1, Some(KEY));
        let producer = log.init();
        log.add(producer).unwrap();
        log.end(producer, Decision::Commit, Protocol::V1).unwrap();
        log.state
    }

    fn producer(state: &mut Transactions) -> &mut Producer {
        state.producers.get_mut(&id()).unwrap()
    }

    fn active(state: &mut Transactions) -> &mut Transaction {
        producer(state).active.as_mut().unwrap()
    }

    #[test]
    fn corrupt_transactions_are_detected() {
        assert_detects(
            valid,
            Transactions::check_invariants,
            &[
                ("1 entries for 2", |state| state.index.open.clear()),
                ("the index differs", |state| state.index.ids_bytes += 1),
                ("active transactions take", |state| state.index.active_bytes += ACTIVE_BYTES_MAX),
                ("t has epoch 32767", |state| producer(state).current.epoch = i16::MAX),
                ("fenced epoch", |state| producer(state).current.epoch += 1),
                ("two outcomes", |state| {
                    active(state).ending = Some(Ending::Aborted(AbortCause::Timeout));
                }),
                ("taken for a repetition", |state| active(state).ending = None),
                ("has committed", |state| state.receipts.insert(KEY, batches())),
                ("1 receipts", |state| {
                    state.receipts.insert(KEY, batches());
                    state.receipts.insert(KEY, batches());
                }),
            ],
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "the index differs")]
    fn an_apply_checks_the_invariants() {
        let mut log = Log::default();
        log.state.index.ids_bytes = 1;
        log.init();
    }

    /// What the clients have been told. They may act on any of it, however stale it is.
    struct Clients {
        epochs: Vec<ProducerEpoch>,
        serials: Vec<u64>,
        leases: Vec<(Lease, Option<IdempotencyKey>)>,
    }

    fn recent<T: Clone>(values: &[T], age: usize) -> T {
        values[values.len().saturating_sub(age + 1)].clone()
    }

    impl Clients {
        fn action(&self, kind: u8, age: usize, attempt: u64) -> Action {
            let producer = recent(&self.epochs, age);
            let serial = recent(&self.serials, age);
            let (lease, key) = recent(&self.leases, age);
            let participants = vec![PARTITION];
            let end = |decision, protocol| Action::End {
                id: id(),
                producer,
                decision,
                protocol,
                serial: Some(serial),
            };
            match kind {
                0 => Action::Init { id: id(), timeout_ms: 1, current: None },
                1 => Action::Init { id: id(), timeout_ms: 1, current: Some(producer) },
                2 => end(Decision::Commit, Protocol::V1),
                3 => end(Decision::Commit, Protocol::V2),
                4 => end(Decision::Abort, Protocol::V1),
                5 => end(Decision::Abort, Protocol::V2),
                6 => Action::Abort { id: id(), serial, cause: AbortCause::Timeout },
                7 => Action::Abort {
                    id: lease.id,
                    serial: lease.serial,
                    cause: AbortCause::Operator,
                },
                8 => Action::Expire { idle_before_ms: 1 },
                9 => Action::CommitRequest(CommitRequest { lease, key, batches: batches() }),
                10 | 11 => Action::BeginRequest(BeginRequest {
                    coordinator: 0,
                    attempt,
                    key: key_of(attempt),
                    timeout_ms: 1,
                    participants,
                }),
                _ => Action::Add { id: id(), producer, participants },
            }
        }
    }

    /// Returns the key of an attempt. Several attempts share each key.
    fn key_of(attempt: u64) -> Option<IdempotencyKey> {
        (attempt > 0).then(|| IdempotencyKey { key: (attempt % 3).into(), fingerprint: 0 })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_actions_keep_the_invariants_and_never_change_a_decision(
            steps in prop::collection::vec((0..16_u8, 0..2_usize, 0..9_u64, any::<bool>()), 1..100),
        ) {
            let mut log = Log::default();
            let mut clients =
                Clients { epochs: vec![log.init()], serials: vec![0], leases: vec![(log.lease(0, None), None)] };
            let mut decisions = BTreeMap::new();
            for (kind, age, attempt, completes) in steps {
                let action = clients.action(kind, age, attempt);
                let result = if completes { log.run(action) } else { log.apply(Vec::new(), action) };
                match result {
                    Ok(Reply::Producer(epoch)) => clients.epochs.push(epoch),
                    Ok(Reply::Serial(serial)) => clients.serials.push(serial),
                    Ok(Reply::Leased(lease)) => clients.leases.push((lease, key_of(attempt))),
                    Ok(Reply::Done | Reply::Duplicate { .. }) | Err(_) => {}
                }
                for active in log.state.producers.values().filter_map(|state| state.active.as_ref()) {
                    let earlier = decisions.insert(active.key, active.ending).flatten();
                    prop_assert!(earlier.is_none() || earlier == active.ending);
                }
                prop_assert_eq!(log.state.check_invariants(), Ok(()));
                log.check_checkpoint();
            }
        }
    }
}
