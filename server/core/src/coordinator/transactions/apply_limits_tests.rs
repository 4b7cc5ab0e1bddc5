//! Pins the limits with the literal values of released versions. A failure means that a change
//! needs a feature level.

use crate::coordinator::transactions::fixtures::{Log, id};
use crate::coordinator::transactions::{Action, CommitRequest, IdempotencyKey, Reply};
use crate::error::ErrorKind;
use crate::transaction::TransactionalId;
use protocol::api::AppendedBatch;
use raft::GroupId;
use std::ops::Range;

/// Returns an id of `bytes` bytes.
fn numbered(number: usize, bytes: usize) -> TransactionalId {
    TransactionalId::new(&format!("{number:x<bytes$}")).unwrap()
}

/// Adds participants to the transaction of a numbered id, which is created if necessary.
fn add(log: &mut Log, number: usize, participants: Range<u64>) -> Result<(), ErrorKind> {
    let id = numbered(number, 4);
    let producer = match log.state.get(&id) {
        Ok(state) => state.current,
        Err(_) => log.init_as(id.clone(), None)?,
    };
    let participants = participants.map(GroupId::new).collect();
    log.run(Action::Add { id, producer, participants }).map(drop)
}

fn key(key: u128) -> IdempotencyKey {
    IdempotencyKey { key, fingerprint: 0 }
}

/// Commits a request with one batch, whose topic name has `topic_bytes` bytes.
fn commit(log: &mut Log, number: u128, topic_bytes: usize) {
    let key = Some(key(number));
    let lease = log.lease(0, key);
    let batch =
        AppendedBatch { topic: "t".repeat(topic_bytes), partition: 0, offset: 0, records: 1 };
    log.run(Action::CommitRequest(CommitRequest { lease, key, batches: vec![batch] })).unwrap();
}

#[test]
fn ids_fill_2304_kib_and_are_evicted_after_an_hour() {
    let mut log = Log::default();
    // With its 96 bytes of overhead, each id takes 1 KiB.
    for number in 1..2304 {
        log.init_as(numbered(number, 928), None).unwrap();
    }
    assert_eq!(log.init_as(numbered(0, 929), None), Err(ErrorKind::PolicyViolation));
    log.init_as(numbered(0, 928), None).unwrap();

    log.now_ms = 3_600_000;
    assert_eq!(log.init_as(id(), None), Err(ErrorKind::PolicyViolation));
    log.now_ms = 3_600_001;
    log.init();
    assert_eq!(log.state.counts(), (2304, 0));
}

#[test]
fn a_transaction_has_at_most_16_384_participants() {
    let log = &mut Log::default();
    assert_eq!(add(log, 0, 0..16_384), Ok(()));
    assert_eq!(add(log, 0, 16_384..16_385), Err(ErrorKind::PolicyViolation));
}

#[test]
fn active_transactions_fill_512_kib() {
    // Sizes are multiples of 3, so these cases are the closest to 524,288 bytes on either side.
    // 60 * 96 + 57,614 * 9 = 524,286, and 62 * 96 + 57,593 * 9 = 524,289.
    let mut base = Log::default();
    for number in 0..59 {
        add(&mut base, number, 0..976).unwrap();
    }
    assert_eq!(add(&mut base.clone(), 59, 0..30), Ok(()));
    add(&mut base, 59, 0..3).unwrap();
    add(&mut base, 60, 0..3).unwrap();
    assert_eq!(add(&mut base, 61, 0..3), Err(ErrorKind::Busy));
}

#[test]
fn requests_lease_256_internal_ids_in_order() {
    let mut log = Log::default();
    for slot in 0..256 {
        let lease = log.lease(slot, None);
        assert_eq!(lease.id.as_str(), format!("__http-0-{slot}"));
        // The fixture's spare id is twice the log index.
        assert_eq!(lease.producer.id, 2 * lease.serial.cast_signed() + 1);
    }
    assert_eq!(log.begin(256, None), Err(ErrorKind::Busy));
}

#[test]
fn the_last_8192_keys_are_remembered() {
    let log = &mut Log::default();
    for number in 0..8192 {
        commit(log, number, 1);
    }
    assert!(matches!(log.begin(0, Some(key(0))), Ok(Reply::Duplicate { .. })));
    commit(log, 8192, 1);
    assert!(matches!(log.begin(0, Some(key(0))), Ok(Reply::Leased(_))));
}

#[test]
fn the_batches_of_receipts_fill_448_kib() {
    for (last_topic_bytes, keeps_oldest) in [(996, true), (997, false)] {
        let log = &mut Log::default();
        // With its 28 bytes of overhead, each batch takes 1 KiB.
        for number in 0..447 {
            commit(log, number, 996);
        }
        commit(log, 447, last_topic_bytes);
        let Ok(Reply::Duplicate { batches, .. }) = log.begin(0, Some(key(0))) else {
            panic!("the key is forgotten")
        };
        assert_eq!(batches.is_some(), keeps_oldest);
    }
}

#[test]
fn the_last_epoch_is_32_766() {
    let mut log = Log::default();
    log.init();
    log.state.producers.get_mut(&id()).unwrap().current.epoch = 32_765;
    assert_eq!(log.init().epoch, 32_766);
    assert_eq!(log.init().epoch, 0);
}

#[test]
fn a_stored_id_has_at_most_1024_bytes() {
    for (bytes, is_valid) in [(1024, true), (1025, false)] {
        let stored = storage::codec::encode(&"t".repeat(bytes));
        assert_eq!(storage::codec::decode::<TransactionalId>(&stored).is_ok(), is_valid);
    }
}
