use super::apply_limits::{EPOCH_MAX, EVICTION_IDLE_MS};
use super::fixtures::{Log, PARTITION, batches, id};
use super::receipts::RECEIPTS_BYTES_MAX;
use super::*;
use crate::transaction::Protocol::{V1, V2};
use protocol::api::TransactionState;
use protocol::batch::Decision::{Abort, Commit};

#[test]
fn a_repeated_end_gets_the_same_response_in_any_version() {
    let mut log = Log::default();
    let first = log.init();
    log.add(first).unwrap();
    let next = log.end(first, Commit, V2).unwrap();
    assert_eq!((first.epoch, next.epoch), (0, 1));
    let serial = log.add(next).unwrap();
    assert_eq!(log.end(first, Commit, V1), Ok(next));
    assert_eq!(log.end(first, Abort, V2), Err(ErrorKind::InvalidTransactionState));
    assert_eq!(log.state.verify(&id(), next, &[PARTITION]), Ok(serial), "the next one stays open");
    log.check_checkpoint();
}

#[test]
fn only_a_version_2_abort_succeeds_without_an_open_transaction() {
    let mut log = Log::default();
    let producer = log.init();
    for (decision, protocol) in [(Commit, V1), (Abort, V1), (Commit, V2)] {
        assert_eq!(log.end(producer, decision, protocol), Err(ErrorKind::InvalidTransactionState));
    }
    assert_eq!(log.end(producer, Abort, V2).unwrap().epoch, 1);
    assert_eq!(log.add(producer), Err(ErrorKind::ProducerFenced));
}

#[test]
fn a_transaction_begins_only_after_the_previous_one_has_completed() {
    let mut log = Log::default();
    let producer = log.init();
    let first = log.add(producer).unwrap();
    log.end(producer, Commit, V1).unwrap();
    let add = Action::Add { id: id(), producer, participants: vec![PARTITION] };
    let stale = vec![(id(), first - 1)];
    assert_eq!(log.apply(stale, add), Err(ErrorKind::ConcurrentTransactions));
    assert!(log.add(producer).unwrap() > first);
    let late =
        Action::End { id: id(), producer, decision: Commit, protocol: V1, serial: Some(first) };
    assert_eq!(log.run(late), Err(ErrorKind::ConcurrentTransactions));
    assert_eq!(log.end(producer, Abort, V1), Ok(producer));
}

#[test]
fn a_timeout_fences_the_commit_but_lets_the_producer_recover() {
    let mut log = Log::default();
    let producer = log.init();
    let serial = log.add(producer).unwrap();
    log.run(Action::Abort { id: id(), serial, cause: AbortCause::Timeout }).unwrap();
    assert_eq!(log.add(producer), Err(ErrorKind::ProducerFenced));
    assert_eq!(log.end(producer, Commit, V1), Err(ErrorKind::ProducerFenced));
    let next = log.end(producer, Abort, V2).unwrap();
    assert_eq!(log.init_as(id(), Some(producer)), Ok(next));
    log.init();
    assert_eq!(log.init_as(id(), Some(next)), Err(ErrorKind::ProducerFenced));
}

#[test]
fn an_abort_by_an_operator_does_not_reverse_a_commit() {
    let mut log = Log::default();
    let producer = log.init();
    let serial = log.add(producer).unwrap();
    log.end(producer, Commit, V2).unwrap();
    let abort = Action::Abort { id: id(), serial, cause: AbortCause::Operator };
    assert_eq!(log.run(abort), Err(ErrorKind::InvalidTransactionState));
    assert_eq!(log.state.get(&id()).unwrap().state(), TransactionState::Committed);
}

#[test]
fn the_last_epoch_is_followed_by_a_new_producer_id() {
    let mut log = Log::default();
    let last = (0..=EPOCH_MAX).map(|_| log.init()).last().unwrap();
    assert_eq!(last.epoch, EPOCH_MAX);
    log.add(last).unwrap();
    let next = log.end(last, Commit, V2).unwrap();
    assert!(next.id != last.id && next.epoch == 0);
    assert_eq!(log.end(last, Commit, V1), Ok(next));
    assert_eq!(log.add(last), Err(ErrorKind::ProducerFenced));
}

#[test]
fn a_participant_ends_only_what_the_coordinator_no_longer_drives() {
    let mut log = Log::default();
    let producer = log.init();
    let key = TransactionKey { producer_id: producer.id, serial: log.add(producer).unwrap() };
    assert_eq!(log.state.orphan_decision(&id(), key), None);
    log.end(producer, Commit, V2).unwrap();
    assert_eq!(log.state.orphan_decision(&id(), key), None);
    log.run(Action::Complete).unwrap();
    assert_eq!(log.state.orphan_decision(&id(), key), Some(Commit));
    assert_eq!(log.state.orphan_decision(&id(), TransactionKey { serial: 99, ..key }), Some(Abort));
    assert_eq!(Transactions::default().orphan_decision(&id(), key), Some(Abort));
}

#[test]
fn a_full_coordinator_serves_its_ids_and_evicts_only_idle_ones() {
    let mut log = Log::default();
    let producer = log.init();
    let numbered = |number: usize| TransactionalId::new(&format!("{number:0>40}")).unwrap();
    let count =
        (0..usize::MAX).take_while(|number| log.init_as(numbered(*number), None).is_ok()).count();
    assert!(count > 17_000, "{count}");
    assert_eq!(log.init_as(numbered(count), None), Err(ErrorKind::PolicyViolation));
    log.add(producer).unwrap();
    log.lease(1, None);
    log.check_checkpoint();
    log.now_ms = EVICTION_IDLE_MS + 1;
    log.init_as(numbered(count), None).unwrap();
    log.run(Action::Expire { idle_before_ms: i64::MAX }).unwrap();
    assert_eq!(log.state.counts(), (2, 2), "an id with an open transaction never expires");
}

#[test]
fn too_many_participants_are_rejected_as_a_whole() {
    let mut log = Log::default();
    let producer = log.init();
    let participants = (0..).take(PARTICIPANTS_MAX + 1).map(GroupId::new).collect();
    assert_eq!(
        log.run(Action::Add { id: id(), producer, participants }),
        Err(ErrorKind::PolicyViolation)
    );
    assert_eq!(log.state.get(&id()).unwrap().state(), TransactionState::Empty);
}

#[test]
fn of_two_attempts_with_one_key_only_one_commits() {
    let mut log = Log::default();
    let key = Some(IdempotencyKey { key: 7, fingerprint: 1 });
    let first = log.lease(1, key);
    assert_eq!(log.lease(1, key), first, "a repeated command gets the same lease");
    let other_body = Some(IdempotencyKey { key: 7, fingerprint: 2 });
    assert_eq!(log.begin(2, other_body), Err(ErrorKind::KeyReused));
    let second = log.lease(2, key);
    assert_eq!(log.commit(&first, key), Err(ErrorKind::TransactionAborted));
    assert_eq!([(); 2].map(|()| log.commit(&second, key)), [Ok(Reply::Done), Ok(Reply::Done)]);
    let duplicate = Ok(Reply::Duplicate { batches: Some(batches()), ending: None });
    assert_eq!((log.commit(&first, key), log.begin(3, key)), (duplicate.clone(), duplicate));
    assert_eq!(log.begin(4, other_body), Err(ErrorKind::KeyReused));
}

#[test]
fn leases_and_keys_are_bounded() {
    let mut log = Log::default();
    let key =
        |number: usize| Some(IdempotencyKey { key: number.try_into().unwrap(), fingerprint: 0 });
    for number in 0..=REQUEST_KEYS_MAX {
        let lease = log.lease(0, key(number));
        log.commit(&lease, key(number)).unwrap();
    }
    assert_eq!(log.begin(0, key(1)), Ok(Reply::Duplicate { batches: None, ending: None }));
    assert!(log.state.receipts.encoded_bytes_max() <= RECEIPTS_BYTES_MAX);
    log.check_checkpoint();
    log.lease(0, key(0));
    let leased = (1..u64::MAX).take_while(|attempt| log.begin(*attempt, None).is_ok()).count();
    assert_eq!((leased + 1, log.begin(u64::MAX, None)), (REQUESTS_MAX, Err(ErrorKind::Busy)));
}
