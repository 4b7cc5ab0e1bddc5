//! One test for each rule of the producer table, and a comparison with a model that keeps the full
//! history.

use super::*;
use proptest::prelude::*;

const PRODUCER: i64 = 7;

fn producer(id: i64) -> ProducerId {
    ProducerId::new(id).unwrap()
}

fn batch(producer_id: i64, epoch: i16, first: i32, records: i32) -> Sequenced {
    let last = (first.wrapping_add(records - 1).cast_unsigned() & 0x7fff_ffff).cast_signed();
    Sequenced { producer_id, epoch, first, last }
}

/// Returns a table with these batches applied at offsets 0, 10, 20, …
fn table(batches: &[Sequenced]) -> Table {
    let mut table = Table::default();
    for (batch, index) in batches.iter().zip(0..) {
        table.apply(batch, Offset::new(10 * index));
    }
    table
}

fn classify(table: &Table, batch: Sequenced) -> SequenceVerdict {
    table.classify(&batch, None)
}

const fn duplicate(offset: u64) -> SequenceVerdict {
    SequenceVerdict::Duplicate(Offset::new(offset))
}

#[test]
fn an_unknown_producer_may_start_at_any_sequence() {
    assert_eq!(classify(&table(&[]), batch(PRODUCER, 0, 0, 3)), SequenceVerdict::Next);
    assert_eq!(
        classify(&table(&[batch(8, 0, 0, 3)]), batch(PRODUCER, 4, 77, 3)),
        SequenceVerdict::Next
    );
}

#[test]
fn a_lower_epoch_is_fenced() {
    let table = table(&[batch(PRODUCER, 2, 0, 3)]);
    let fenced = SequenceVerdict::Rejected(SequenceRejection::Fenced { epoch: 2 });
    assert_eq!(classify(&table, batch(PRODUCER, 1, 3, 3)), fenced);
    assert_eq!(classify(&table, batch(PRODUCER, 1, 0, 3)), fenced);
}

#[test]
fn a_higher_epoch_begins_at_sequence_0() {
    let table = table(&[batch(PRODUCER, 2, 0, 3)]);
    assert_eq!(classify(&table, batch(PRODUCER, 3, 0, 3)), SequenceVerdict::Next);
    assert_eq!(
        classify(&table, batch(PRODUCER, 3, 3, 3)),
        SequenceVerdict::Rejected(SequenceRejection::Gap { due: 0 })
    );
}

#[test]
fn each_of_the_last_five_batches_is_a_duplicate() {
    let all: Vec<_> = (0..6).map(|n| batch(PRODUCER, 0, 3 * n, 3)).collect();
    let table = table(&all);
    for (number, batch) in (0..).zip(&all).skip(1) {
        assert_eq!(classify(&table, *batch), duplicate(10 * number));
    }
    assert_eq!(
        classify(&table, all[0]),
        SequenceVerdict::Rejected(SequenceRejection::Stale { due: 18 })
    );
}

#[test]
fn a_batch_with_the_next_sequence_is_accepted() {
    assert_eq!(
        classify(&table(&[batch(PRODUCER, 0, 0, 3)]), batch(PRODUCER, 0, 3, 9)),
        SequenceVerdict::Next
    );
}

#[test]
fn a_batch_that_skips_sequences_is_a_gap() {
    let table = table(&[batch(PRODUCER, 0, 0, 3)]);
    assert_eq!(
        classify(&table, batch(PRODUCER, 0, 4, 3)),
        SequenceVerdict::Rejected(SequenceRejection::Gap { due: 3 })
    );
}

#[test]
fn an_overlapping_batch_with_different_boundaries_is_stale() {
    let table = table(&[batch(PRODUCER, 0, 0, 3)]);
    for other in [batch(PRODUCER, 0, 0, 2), batch(PRODUCER, 0, 1, 2), batch(PRODUCER, 0, 2, 3)] {
        assert_eq!(
            classify(&table, other),
            SequenceVerdict::Rejected(SequenceRejection::Stale { due: 3 }),
            "{other:?}"
        );
    }
}

#[test]
fn sequences_wrap_from_the_largest_to_0() {
    let last = batch(PRODUCER, 0, i32::MAX - 2, 3);
    let whole = table(&[last]);
    assert_eq!(classify(&whole, last), duplicate(0));
    assert_eq!(classify(&whole, batch(PRODUCER, 0, 0, 3)), SequenceVerdict::Next);
    assert_eq!(
        classify(&whole, batch(PRODUCER, 0, 1, 3)),
        SequenceVerdict::Rejected(SequenceRejection::Gap { due: 0 })
    );
    let across = batch(PRODUCER, 0, i32::MAX, 3);
    assert_eq!((across.last, across.records()), (1, 3));
    let table = table(&[batch(PRODUCER, 0, i32::MAX - 3, 3), across]);
    assert_eq!(classify(&table, across), duplicate(10));
    assert_eq!(classify(&table, batch(PRODUCER, 0, 2, 1)), SequenceVerdict::Next);
    assert_eq!(
        classify(&table, batch(PRODUCER, 0, i32::MAX, 1)),
        SequenceVerdict::Rejected(SequenceRejection::Stale { due: 2 })
    );
}

#[test]
fn an_in_flight_batch_counts_in_sequence_validation() {
    let table = table(&[batch(PRODUCER, 0, 0, 3)]);
    let in_flight = batch(PRODUCER, 0, 3, 3);
    assert_eq!(table.classify(&batch(PRODUCER, 0, 6, 3), Some(&in_flight)), SequenceVerdict::Next);
    assert_eq!(table.classify(&batch(PRODUCER, 0, 0, 3), Some(&in_flight)), duplicate(0));
    let gap = SequenceVerdict::Rejected(SequenceRejection::Gap { due: 6 });
    assert_eq!(table.classify(&batch(PRODUCER, 0, 9, 3), Some(&in_flight)), gap);
    let fenced = SequenceVerdict::Rejected(SequenceRejection::Fenced { epoch: 1 });
    assert_eq!(table.classify(&batch(PRODUCER, 0, 3, 3), Some(&batch(PRODUCER, 1, 0, 3))), fenced);
}

#[test]
fn an_idempotency_key_cannot_be_reused_for_a_different_batch() {
    let key = ProducerId::one_shot(b"order-17").get();
    let table = table(&[batch(key, 0, 0, 3)]);
    assert_eq!(classify(&table, batch(key, 0, 0, 3)), duplicate(0));
    let other = SequenceVerdict::Rejected(SequenceRejection::OtherRequest { records: 3 });
    assert_eq!(classify(&table, batch(key, 0, 0, 2)), other);
    assert_eq!(classify(&table, batch(key, 0, 3, 1)), other);
    let in_flight = batch(key, 0, 0, 3);
    assert_eq!(Table::default().classify(&batch(key, 0, 0, 2), Some(&in_flight)), other);
    assert_eq!(classify(&Table::default(), batch(key, 0, 0, 2)), SequenceVerdict::Next);
}

#[test]
fn eviction_is_lru_and_idempotency_keys_never_evict_producers() {
    let mut table = Table::bounded(2, 2);
    let key = |number: u8| ProducerId::one_shot(&[number]).get();
    let mut offsets = (0..).map(Offset::new);
    for id in [1, 2, 1, 3] {
        let first = i32::from(id == 1 && table.contains(producer(1)));
        table.apply(&batch(id, 0, first, 1), offsets.next().unwrap());
    }
    for number in 0..3 {
        table.apply(&batch(key(number), 0, 0, 1), offsets.next().unwrap());
    }
    let contains = |id: i64| table.contains(producer(id));
    assert_eq!([contains(1), contains(2), contains(3)], [true, false, true]);
    assert_eq!([contains(key(0)), contains(key(1)), contains(key(2))], [false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn producers_beyond_the_most_recent_ones_expire_by_age() {
    let mut table = Table::default();
    let count = i64::try_from(PRODUCERS_RETAINED).unwrap() + 100;
    for id in 1..=count {
        table.apply(&batch(id, 0, 0, 1), Offset::new(id.cast_unsigned()));
    }
    assert_eq!(classify(&table, batch(1, 0, 0, 1)), SequenceVerdict::Duplicate(Offset::new(1)));

    tokio::time::advance(PRODUCER_EXPIRATION).await;
    table.apply(&batch(count, 0, 1, 1), Offset::new(5000));
    assert_eq!(table.summaries().len(), PRODUCERS_RETAINED);
    assert!(!table.contains(producer(100)) && table.contains(producer(101)));
}

#[tokio::test(start_paused = true)]
async fn replicas_that_evict_at_different_times_have_the_same_common_part() {
    let mut running = Table::default();
    let count = i64::try_from(PRODUCERS_RETAINED).unwrap() + 100;
    for id in 1..=count {
        running.apply(&batch(id, 0, 0, 1), Offset::new(id.cast_unsigned()));
    }
    tokio::time::advance(PRODUCER_EXPIRATION).await;
    let restarted = Table::from_checkpoint(running.checkpoint()).unwrap();
    let [mut running, mut restarted] = [running, restarted].map(|mut table| {
        table.set_pinned(producer(1), true);
        table.apply(&batch(count, 0, 1, 1), Offset::new(5000));
        table.apply(&batch(2, 0, 1, 1), Offset::new(5001));
        table.checkpoint()
    });
    assert!(running.producers != restarted.producers);
    running.retain_common(1);
    restarted.retain_common(1);
    assert!(running.producers == restarted.producers);
}

#[test]
fn an_invalid_producer_table_is_not_restored() {
    let committed = CommittedBatch { first: 0, last: 0, base_offset: Offset::ZERO };
    let key = ProducerId::one_shot(b"k").get();
    for (producers, keys) in [
        (vec![(PRODUCER, 0, vec![])], vec![]),
        (vec![(PRODUCER, 0, vec![committed; RETAINED_BATCHES + 1])], vec![]),
        (vec![(-1, 0, vec![committed])], vec![]),
        (vec![(key, 0, vec![committed])], vec![]),
        (vec![], vec![(PRODUCER, 1, Offset::ZERO)]),
    ] {
        assert!(
            Table::from_checkpoint(ProducerCheckpoint {
                stamps: Vec::new(),
                archived: (0, 0),
                producers,
                keys
            })
            .is_err()
        );
    }
}

#[test]
fn a_full_producer_table_has_a_small_checkpoint() {
    // A log keeps one checkpoint for each sealed segment. This is 3 % of a segment of the default
    // size.
    const BYTES_MAX: usize = 2 << 20;
    let mut table = Table::default();
    let offset = Offset::new(u64::MAX / 2);
    for number in 0..i64::try_from(PRODUCERS_MAX).unwrap() {
        for first in 0..i32::try_from(RETAINED_BATCHES).unwrap() {
            table.apply(&batch(i64::MAX / 2 - number, i16::MAX, i32::MAX / 2 + first, 1), offset);
        }
    }
    for number in 0..KEYS_MAX {
        let key = ProducerId::one_shot(&number.to_be_bytes()).get();
        table.apply(&batch(key, 0, 0, i32::MAX / 2), offset);
    }
    let bytes = storage::codec::encode(&table.checkpoint()).len();
    assert!(bytes <= BYTES_MAX, "{bytes} bytes");
    assert_eq!(
        Table::from_checkpoint(table.checkpoint()).unwrap().checkpoint(),
        table.checkpoint()
    );
}

/// A naive reference model that keeps every batch.
#[derive(Default)]
struct Model {
    log: Vec<(Sequenced, u64)>,
}

impl Model {
    /// Returns the `capacity` most recently written producers of one kind, which are those still
    /// retained.
    fn retained(&self, one_shot: bool, capacity: usize) -> Vec<i64> {
        let mut ids = Vec::new();
        for (batch, _) in self.log.iter().rev() {
            let is_one_shot = producer(batch.producer_id).is_one_shot();
            if is_one_shot == one_shot && !ids.contains(&batch.producer_id) && ids.len() < capacity
            {
                ids.push(batch.producer_id);
            }
        }
        ids
    }

    fn classify(&self, batch: &Sequenced, capacity: usize) -> SequenceVerdict {
        let one_shot = producer(batch.producer_id).is_one_shot();
        if !self.retained(one_shot, capacity).contains(&batch.producer_id) {
            return SequenceVerdict::Next;
        }
        // Collect the batches since the producer's last eviction, because an evicted producer
        // counts as new.
        let mut history = Vec::new();
        for (end, (logged, offset)) in self.log.iter().enumerate() {
            if logged.producer_id == batch.producer_id {
                let prefix = Self { log: self.log[..end].to_vec() };
                if !prefix.retained(one_shot, capacity).contains(&batch.producer_id) {
                    history.clear();
                }
                history.push((*logged, *offset));
            }
        }
        let (newest, _) = *history.last().unwrap();
        if one_shot {
            let is_unstamped = newest.epoch == 0 && batch.epoch == 0;
            return if newest == *batch || (is_unstamped && newest.records() == batch.records()) {
                SequenceVerdict::Duplicate(Offset::new(history.last().unwrap().1))
            } else {
                SequenceVerdict::Rejected(SequenceRejection::OtherRequest {
                    records: newest.records(),
                })
            };
        }
        if batch.epoch < newest.epoch {
            return SequenceVerdict::Rejected(SequenceRejection::Fenced { epoch: newest.epoch });
        }
        let same_epoch =
            history.iter().rev().take_while(|(entry, _)| entry.epoch == newest.epoch).take(5);
        let found = same_epoch.into_iter().find(|(entry, _)| entry == batch);
        let expected = if batch.epoch == newest.epoch { newest.next() } else { 0 };
        match found {
            Some((_, offset)) => SequenceVerdict::Duplicate(Offset::new(*offset)),
            None if batch.first == expected => SequenceVerdict::Next,
            None if batch.epoch > newest.epoch => {
                SequenceVerdict::Rejected(SequenceRejection::Gap { due: expected })
            }
            None => {
                let distance = i64::from(batch.first) - i64::from(expected);
                let is_ahead = (1..1 << 30).contains(&distance.rem_euclid(1 << 31));
                SequenceVerdict::Rejected(if is_ahead {
                    SequenceRejection::Gap { due: expected }
                } else {
                    SequenceRejection::Stale { due: expected }
                })
            }
        }
    }
}

/// An action in the property test.
#[derive(Debug, Clone)]
enum Step {
    /// A producer sends its next batch, with this many records.
    Next(u8, u8),
    /// A producer retries one of its recent batches.
    Retry(u8, u8),
    /// A producer starts a new epoch.
    Bump(u8),
    /// A producer sends an arbitrary batch.
    Any(u8, i16, i32, u8),
    /// The table is stored and restored.
    Restore,
}

fn step() -> impl Strategy<Value = Step> {
    let producer = 0..6_u8;
    prop_oneof![
        4 => (producer.clone(), 1..4_u8).prop_map(|(p, n)| Step::Next(p, n)),
        3 => (producer.clone(), 0..8_u8).prop_map(|(p, back)| Step::Retry(p, back)),
        1 => producer.clone().prop_map(Step::Bump),
        2 => (producer, 0..3_i16, prop_oneof![0..9, i32::MAX - 4..=i32::MAX], 1..4_u8)
            .prop_map(|(p, epoch, first, n)| Step::Any(p, epoch, first, n)),
        1 => Just(Step::Restore),
    ]
}

/// Returns the id of test producer `number`. Every third one is a one-shot producer.
fn id(number: u8) -> i64 {
    if number.is_multiple_of(3) { ProducerId::one_shot(&[number]).get() } else { i64::from(number) }
}

proptest! {
    #[test]
    fn the_producer_table_matches_a_model_with_the_full_history(steps in prop::collection::vec(step(), 1..60)) {
        const CAPACITY: usize = 3;
        let mut table = Table::bounded(CAPACITY, CAPACITY);
        let mut model = Model::default();
        for step in steps {
            let last_of = |producer: u8| {
                let mut history = model.log.iter().rev().map(|(batch, _)| *batch);
                history.find(|batch| batch.producer_id == id(producer))
            };
            let incoming = match step {
                Step::Next(p, records) => {
                    // The first batch starts just before the sequence numbers wrap.
                    let (epoch, first) =
                        last_of(p).map_or((0, i32::MAX - 5), |last| (last.epoch, last.next()));
                    batch(id(p), epoch, first, i32::from(records))
                }
                Step::Retry(p, back) => {
                    let history = model.log.iter().rev().filter(|(logged, _)| logged.producer_id == id(p));
                    match history.map(|(logged, _)| *logged).nth(usize::from(back)) {
                        Some(retried) => retried,
                        None => continue,
                    }
                }
                Step::Bump(p) => {
                    let epoch = last_of(p).map_or(0, |last| last.epoch);
                    batch(id(p), epoch + 1, 0, 1)
                }
                Step::Any(p, epoch, first, records) => {
                    batch(id(p), epoch, first, i32::from(records))
                }
                Step::Restore => {
                    let restored = Table::from_checkpoint(table.checkpoint()).unwrap();
                    table = Table { limits: table.limits, ..restored };
                    continue;
                }
            };
            let verdict = table.classify(&incoming, None);
            prop_assert_eq!(verdict, model.classify(&incoming, CAPACITY), "{:?}", incoming);
            if verdict == SequenceVerdict::Next {
                let offset = u64::try_from(model.log.len()).unwrap();
                table.apply(&incoming, Offset::new(offset));
                model.log.push((incoming, offset));
            }
        }
    }
}

#[test]
fn a_producer_with_an_open_transaction_is_not_evicted() {
    let mut table = Table::bounded(2, 2);
    let id = |producer_id| ProducerId::new(producer_id).unwrap();
    table.set_pinned(id(1), true);
    for producer_id in 1..=3 {
        table.apply(&Sequenced { producer_id, epoch: 0, first: 0, last: 0 }, Offset::ZERO);
    }
    assert_eq!([1, 2, 3].map(|it| table.contains(id(it))), [true, false, true]);
    table.set_pinned(id(1), false);
    table.apply(&Sequenced { producer_id: 4, epoch: 0, first: 0, last: 0 }, Offset::ZERO);
    assert!(!table.contains(id(1)));
}

#[test]
fn a_stamped_key_belongs_to_one_request_also_after_a_checkpoint() {
    use crate::producers::IdempotencyClaim;
    let producer_id = ProducerId::one_shot(b"k").get();
    let claim = |layout, fingerprint| {
        IdempotencyClaim { producer_id, stamp: Stamp { layout, fingerprint } }.as_batch()
    };
    let record =
        |layout, fingerprint| Sequenced { last: fingerprint, ..claim(layout, fingerprint) };
    let duplicate = SequenceVerdict::Duplicate(Offset::new(9));
    let other = |records| SequenceVerdict::Rejected(SequenceRejection::OtherRequest { records });
    for (first, second, expected) in [
        (claim(2, 0), claim(2, 0), duplicate),
        (claim(2, 0), record(2, 0), SequenceVerdict::Next),
        (claim(2, 7), claim(3, 7), other(0)),
        (claim(2, 7), record(2, 8), other(0)),
        (record(2, 7), claim(2, 7), duplicate),
        (record(2, i32::MAX), record(2, i32::MAX), duplicate),
        (record(2, 7), record(3, 7), other(1)),
        (record(2, 7), record(2, 8), other(1)),
    ] {
        let mut table = Table::default();
        table.apply(&first, Offset::new(9));
        let table = Table::from_checkpoint(table.checkpoint()).unwrap();
        assert_eq!(table.classify(&second, None), expected, "{first:?}, {second:?}");
    }
}
