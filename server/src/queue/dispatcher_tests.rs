//! The rules of a queue, and a randomized check that a new leader continues where the previous one stopped.

use super::progress::Progress;
use super::settings::tests::settings;
use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;

const WORKER: Holder = Holder::Receipt(0);
const ACK: &Disposition = &Disposition::Acknowledge;
const RELEASE: &Disposition = &Disposition::Release { delay_ms: None };
const REJECT: &Disposition = &Disposition::Reject { reason: None };
const LOCK: i64 = 30_000;
const ALL: &std::ops::Range<u64> = &(0..u64::MAX);

fn queue(values: &[(&str, &str)]) -> Dispatcher {
    Dispatcher::new(Progress::default(), Arc::new(settings(values).unwrap()), 0)
}

/// Locks the next record of a log of `end` records with three keys. Returns its offset and delivery count.
fn receive_as(queue: &mut Dispatcher, end: u64, holder: Holder) -> Option<(u64, u16)> {
    loop {
        match queue.next(end)? {
            Next::Read(offset) => queue.admit(offset, Some(&(offset % 3).to_be_bytes())),
            Next::Deliver { offset, .. } => {
                return Some((offset, queue.lock(offset, holder, queue.lock_end(None))));
            }
        }
    }
}

fn receive_all(queue: &mut Dispatcher, end: u64) -> Vec<(u64, u16)> {
    std::iter::from_fn(|| receive_as(queue, end, WORKER)).collect()
}

fn fail_over(queue: &mut Dispatcher, stored: &mut Progress, now_ms: i64) {
    let update = queue.take_update();
    stored.apply(update.clone());
    stored.apply(update);
    *queue = Dispatcher::new(stored.clone(), Arc::clone(&queue.settings), now_ms);
}

#[test]
fn a_stuck_record_holds_no_others_back() {
    let mut queue = queue(&[(names::LOCKS_MAX, "2")]);
    assert_eq!(receive_all(&mut queue, 1), [(0, 1)]);
    for offset in 1..2 * UNFINISHED_MAX {
        assert_eq!(receive_all(&mut queue, u64::MAX), [(offset, 1)]);
        assert!(queue.settle(offset, WORKER, ACK));
    }
    assert_eq!(queue.start_offset(), 0);
}

#[test]
fn releases_and_expiries_back_off_and_the_last_delivery_goes_alone() {
    let mut queue = queue(&[(names::BACKOFF, "100"), (names::DELIVERIES_MAX, "3")]);
    receive_all(&mut queue, 1);
    assert!(queue.settle(0, WORKER, RELEASE));
    queue.advance_to(99);
    assert_eq!((queue.next(1), queue.counts(1).delayed), (None, 1));
    queue.advance_to(100);
    assert_eq!(receive_all(&mut queue, 1), [(0, 2)]);
    queue.advance_to(100 + LOCK);
    assert_eq!(queue.next_timer_ms(), Some(300 + LOCK));
    queue.advance_to(300 + LOCK);
    assert_eq!(queue.next(1), Some(Next::Deliver { offset: 0, alone: true }));
    receive_all(&mut queue, 1);
    queue.release_all(WORKER);
    assert!(!queue.settle(0, WORKER, ACK), "the record is dead");
    assert_eq!([queue.redrive(ALL), queue.redrive(ALL)], [1, 0]);
    assert_eq!(receive_all(&mut queue, 1), [(0, 1)]);
}

#[test]
fn only_an_acknowledgement_counts_after_the_lock_is_lost() {
    let mut queue = queue(&[]);
    receive_all(&mut queue, 1);
    queue.advance_to(LOCK);
    receive_as(&mut queue, 1, Holder::Receipt(1));
    let dispositions = [RELEASE, REJECT, &Disposition::Extend { lock_ms: None }, ACK, ACK];
    assert_eq!(
        dispositions.map(|it| queue.settle(0, WORKER, it)),
        [false, false, false, true, true]
    );
    assert!(!queue.settle(1, WORKER, ACK), "an unread record cannot be acknowledged");
    assert_eq!(queue.counts(2).acknowledged_total, 1);
}

#[test]
fn delayed_records_hold_no_lock_but_count_towards_the_unfinished_limit() {
    let mut queue = queue(&[(names::BACKOFF, "100")]);
    while let Some((offset, _)) = receive_as(&mut queue, u64::MAX, WORKER) {
        queue.settle(offset, WORKER, RELEASE);
    }
    assert_eq!(queue.counts(0).delayed, UNFINISHED_MAX);
    queue.advance_to(100);
    assert_eq!(receive_as(&mut queue, u64::MAX, WORKER), Some((0, 2)));
}

#[test]
fn a_leader_change_keeps_the_locks_of_receipts_and_ends_those_of_sessions() {
    let mut queue = queue(&[]);
    receive_as(&mut queue, 2, WORKER);
    receive_as(&mut queue, 2, Holder::Session(1));
    fail_over(&mut queue, &mut Progress::default(), 1);
    assert_eq!(receive_all(&mut queue, 2), [(1, 2)]);
    assert!(queue.settle(0, WORKER, RELEASE));
}

#[test]
fn a_lock_from_a_leader_with_a_wrong_clock_lasts_at_most_the_longest_duration() {
    let mut queue = queue(&[]);
    queue.advance_to(i64::MAX / 2);
    receive_all(&mut queue, 1);
    fail_over(&mut queue, &mut Progress::default(), 0);
    assert_eq!(queue.next_timer_ms(), Some(LOCK_MS.end().cast_signed()));
}

#[test]
fn only_the_latest_runs_of_dead_records_are_remembered() {
    let (mut queue, limit) = (queue(&[]), u64::try_from(DEAD_RANGES_MAX).unwrap());
    while let Some((offset, _)) = receive_as(&mut queue, 2 * limit + 2, WORKER) {
        queue.settle(offset, WORKER, if offset % 2 == 0 { REJECT } else { ACK });
    }
    assert_eq!((queue.redrive(ALL), queue.start_offset()), (limit, 2));
}

#[test]
fn the_largest_state_of_a_queue_takes_at_most_a_mebibyte() {
    let mut queue = queue(&[(names::DEAD_LETTER_TOPIC, "dead")]);
    let reason = Some("x".repeat(protocol::api::REJECT_REASON_BYTES_MAX));
    while let Some((offset, _)) = receive_as(&mut queue, u64::MAX, WORKER) {
        if offset % 2 == 0 {
            queue.mark_dead(offset);
        } else {
            queue.settle(offset, WORKER, &Disposition::Reject { reason: reason.clone() });
        }
    }
    let mut stored = Progress::default();
    stored.apply(queue.take_update());
    // The codec's limit of 16 MiB counts every integer at its full width.
    let sixteen = vec![stored; 16];
    assert!(
        storage::codec::decode::<Vec<Progress>>(&storage::codec::encode(&sixteen)).unwrap()
            == sixteen
    );
}

proptest! {
    #[test]
    fn every_record_is_accounted_for_across_leader_changes(
        is_ordered: bool,
        steps in prop::collection::vec((0..12_u8, 0..20_u64), 0..300),
    ) {
        const END: u64 = 20;
        let ordered = is_ordered.to_string();
        let mut queue = queue(&[
            (names::ORDER_BY_KEY, &ordered),
            (names::DELIVERIES_MAX, "3"),
            (names::BACKOFF, "10000"),
            (names::DEAD_LETTER_TOPIC, "dead"),
        ]);
        let (mut stored, mut now_ms) = (Progress::default(), 0);
        let (mut acknowledged, mut died, mut trimmed_dead) = (BTreeSet::new(), BTreeSet::new(), 0);
        for (step, offset) in steps {
            match step {
                0..=3 => if let Some((offset, deliveries)) = receive_as(&mut queue, END, WORKER) {
                    prop_assert!(!acknowledged.contains(&offset) && deliveries <= 3);
                    let earlier = queue.unfinished_in(0..offset).unwrap_or_default();
                    let overtakes = earlier.iter().any(|it| it % 3 == offset % 3 && !died.contains(it));
                    prop_assert!(!(is_ordered && overtakes));
                },
                4 => acknowledged.extend(queue.settle(offset, WORKER, ACK).then_some(offset)),
                5 | 6 => _ = queue.settle(offset, WORKER, if step == 5 { RELEASE } else { REJECT }),
                7 => {
                    now_ms += LOCK / 3;
                    queue.advance_to(now_ms);
                }
                8 => for record in queue.dying().collect::<Vec<_>>() {
                    died.insert(record.offset);
                    queue.mark_dead(record.offset);
                },
                9 => _ = queue.redrive(&(offset..END)),
                10 => {
                    let dead = queue.counts(END).dead;
                    queue.trim(offset / 4, true);
                    if let Some(offsets) = queue.uncounted() {
                        queue.count_expired(&offsets, offsets.end - offsets.start);
                    }
                    trimmed_dead += dead - queue.counts(END).dead;
                }
                _ => {
                    let before = (queue.counts(END), queue.next(END), queue.next_timer_ms());
                    fail_over(&mut queue, &mut stored, now_ms);
                    prop_assert_eq!((queue.counts(END), queue.next(END), queue.next_timer_ms()), before);
                }
            }
            let counts = queue.counts(END);
            let ended = counts.acknowledged_total + counts.expired_total + counts.dead + trimmed_dead;
            prop_assert_eq!(counts.backlog() + ended, END);
        }
    }
}
