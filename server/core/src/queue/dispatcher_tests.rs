//! The rules of a queue, and a randomized check that a new leader continues where the previous one
//! stopped.

use super::settings::tests::settings;
use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) const WORKER: Holder = Holder::Receipt(0);
pub(super) const ACK: &Disposition = &Disposition::Acknowledge;
const RELEASE: &Disposition = &Disposition::Release { delay_ms: None };
pub(super) const REJECT: &Disposition = &Disposition::Reject { reason: None };
const LOCK: i64 = 30_000;
const ALL: &std::ops::Range<u64> = &(0..u64::MAX);

pub(super) fn queue(values: &[(&str, &str)]) -> Dispatcher {
    Dispatcher::new(Progress::default(), Arc::new(settings(values).unwrap()), 0)
}

pub(super) fn advance(queue: &mut Dispatcher, now_ms: i64) {
    queue.advance_to(now_ms, now_ms);
}

/// Locks the next record of a log of `end` records with three keys. Returns its offset and delivery
/// count.
fn receive_as(queue: &mut Dispatcher, end: u64, holder: Holder) -> Option<(u64, u16)> {
    loop {
        match queue.next(end)? {
            Next::Read(offset) => {
                queue.admit(
                    offset,
                    Arrival { key: Some(&(offset % 3).to_be_bytes()), ..Arrival::default() },
                );
            }
            Next::Deliver { offset, .. } => {
                return Some((offset, queue.lock(offset, holder, queue.lock_end(None))));
            }
        }
    }
}

fn receive_all(queue: &mut Dispatcher, end: u64) -> Vec<(u64, u16)> {
    std::iter::from_fn(|| receive_as(queue, end, WORKER)).collect()
}

fn replicate(queue: &mut Dispatcher, stored: &mut Progress) {
    let replica = PartitionQueues::default();
    let mut empty = Dispatcher::default();
    assert!(empty.replace(stored.clone()));
    replica.apply(empty.take_update(0));
    let update = queue.take_update(0);
    replica.apply(update.clone());
    replica.apply(update);
    *stored = replica.load(0, 0, 0).unwrap();
}

pub(super) fn fail_over(queue: &mut Dispatcher, stored: &mut Progress, now_ms: i64) {
    replicate(queue, stored);
    assert_eq!(*stored, queue.snapshot());
    *queue = Dispatcher::new(stored.clone(), Arc::clone(&queue.settings), now_ms);
}

/// A log whose records may have delivery times, with the steps that a leader performs on it.
struct ScheduledLog(Vec<Option<i64>>);

impl ScheduledLog {
    fn end(&self) -> u64 {
        self.0.len().try_into().unwrap()
    }

    fn due_ms(&self, offset: u64) -> Option<i64> {
        self.0[usize::try_from(offset).unwrap()]
    }

    fn scan(&self, queue: &mut Dispatcher) {
        while let Some(mut scan) = queue.begin_scan() {
            for offset in scan.span.offsets.clone() {
                self.due_ms(offset)
                    .into_iter()
                    .for_each(|due_ms| scan.add(Slot { due_ms, offset }));
            }
            queue.finish_scan(scan);
        }
    }

    /// Delivers and acknowledges everything that is due, and returns the offsets.
    fn drain(&self, queue: &mut Dispatcher) -> Vec<u64> {
        let mut delivered = Vec::new();
        loop {
            match queue.next(self.end()) {
                Some(Next::Read(offset)) => queue
                    .admit(offset, Arrival { due_ms: self.due_ms(offset), ..Arrival::default() }),
                Some(Next::Deliver { offset, .. }) => {
                    queue.lock(offset, WORKER, i64::MAX);
                    assert!(queue.settle(offset, WORKER, ACK));
                    delivered.push(offset);
                }
                None if queue.waits_for_scan() => self.scan(queue),
                None => return delivered,
            }
        }
    }
}

#[test]
fn any_number_of_scheduled_records_takes_bounded_state_and_delays_no_other() {
    // The gaps force more spans than a schedule may have, and the dense part more records than
    // their caches hold.
    let sparse =
        (0..1500 * 5000).map(|offset: i64| (offset % 5000 == 0).then_some(1000 + offset % 7));
    let dense = (0..200_000).map(|offset: i64| Some(1000 + offset * 7919 % 1000));
    let mut log = ScheduledLog(sparse.collect());
    let mut queue = queue(&[]);
    for offset in 0..log.end() {
        match log.due_ms(offset) {
            due_ms @ Some(_) => queue.admit(offset, Arrival { due_ms, ..Arrival::default() }),
            None => queue.skip(offset..offset + 1),
        }
    }
    log.0.extend(dense.chain([None]));
    assert_eq!(log.drain(&mut queue), [log.end() - 1]);
    assert_eq!((queue.scheduled(), queue.counts(log.end()).delayed), (201_500, 201_500));
    assert!(queue.state_bytes() < 100_000 && queue.schedule_bytes() <= SCHEDULE_BYTES_MAX);

    fail_over(&mut queue, &mut Progress::default(), 999);
    assert!(log.drain(&mut queue).is_empty());
    advance(&mut queue, 2000);
    let delivered = log.drain(&mut queue);
    assert_eq!(delivered.len(), 201_500);
    assert!(delivered.is_sorted_by_key(|offset| (log.due_ms(*offset), *offset)));
    assert_eq!((queue.state_bytes(), queue.start_offset()), (0, log.end()));
}

#[test]
fn a_copy_that_ends_among_scheduled_records_can_be_copied_again() {
    let mut source = queue(&[]);
    assert!(ScheduledLog(vec![Some(1000); 10]).drain(&mut source).is_empty());
    let mut copy = source.snapshot();
    let origin = CopySource { cluster: uuid::Uuid::nil(), version: None, interrupted: 0 };
    copy.adapt_to_copy(origin, 3, &source.settings);
    assert_eq!(Progress::import(&copy.export()), Ok(copy));
}

#[test]
fn the_delay_of_a_queue_holds_its_records_without_any_state() {
    let mut queue = queue(&[(names::DELAY, "100")]);
    assert!(receive_all(&mut queue, 1_000_000).is_empty());
    assert_eq!(
        (queue.state_bytes(), queue.counts(1_000_000).delayed, queue.ms_until_due()),
        (0, 1_000_000, Some(100))
    );
    advance(&mut queue, 100);
    assert_eq!(receive_all(&mut queue, 1), [(0, 1)]);
    // A record from a wrong clock waits on its own.
    queue.admit(1, Arrival { timestamp: 3_600_000, ..Arrival::default() });
    assert_eq!(receive_all(&mut queue, 3), [(2, 1)]);
}

#[test]
fn redriven_records_keep_the_order_of_their_key() {
    let mut queue = queue(&[(names::ORDER_BY_KEY, "true")]);
    for _ in 0..3 {
        for (offset, _) in receive_all(&mut queue, 12) {
            queue.settle(offset, WORKER, if offset % 3 == 0 { REJECT } else { ACK });
        }
    }
    assert_eq!(receive_all(&mut queue, 10), [(9, 1), (10, 1), (11, 1)]);
    assert_eq!(queue.redrive(ALL), 3);
    for (previous, next) in [(9, 0), (0, 3), (3, 6)] {
        assert!(receive_all(&mut queue, 12).is_empty());
        assert!(queue.settle(previous, WORKER, ACK));
        assert_eq!(receive_all(&mut queue, 12), [(next, 1)]);
    }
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
    advance(&mut queue, 99);
    assert_eq!((queue.next(1), queue.counts(1).delayed), (None, 1));
    advance(&mut queue, 100);
    assert_eq!(receive_all(&mut queue, 1), [(0, 2)]);
    advance(&mut queue, 100 + LOCK);
    assert_eq!(queue.next_timer_ms(), Some(300 + LOCK));
    advance(&mut queue, 300 + LOCK);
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
    advance(&mut queue, LOCK);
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
fn delayed_records_count_only_towards_the_limit_of_their_partition() {
    let mut queue = queue(&[(names::BACKOFF, "100")]);
    while let Some((offset, _)) = receive_as(&mut queue, u64::MAX, WORKER) {
        queue.settle(offset, WORKER, RELEASE);
    }
    assert!(queue.counts(0).delayed > 200_000 && queue.is_at_limit());
    advance(&mut queue, 100);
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
    advance(&mut queue, i64::MAX / 2);
    receive_all(&mut queue, 1);
    fail_over(&mut queue, &mut Progress::default(), 0);
    assert_eq!(queue.next_timer_ms(), Some(LOCK_MS.end().cast_signed()));
}

/// Rejects every second record of a log that ends at `end`, for as long as the queue delivers.
fn reject_every_second(queue: &mut Dispatcher, end: u64) {
    while let Some((offset, _)) = receive_as(queue, end, WORKER) {
        queue.settle(offset, WORKER, if offset % 2 == 0 { REJECT } else { ACK });
        queue.mark_dead(offset);
    }
}

#[test]
fn only_the_latest_runs_of_dead_records_with_letters_are_remembered() {
    let mut queue = queue(&[(names::DEAD_LETTER_TOPIC, "dead")]);
    let limit = u64::try_from(DEAD_RANGES_MAX).unwrap();
    reject_every_second(&mut queue, 2 * limit + 2);
    assert_eq!((queue.redrive(ALL), queue.start_offset()), (limit, 2));
}

#[test]
fn a_queue_without_dead_letters_stops_instead_of_forgetting_a_job() {
    let mut queue = queue(&[]);
    let limit = u64::try_from(dispatcher::KEPT_RANGES_MAX).unwrap();
    reject_every_second(&mut queue, 4 * limit);
    let counts = queue.counts(4 * limit);
    assert_eq!((counts.dead, counts.dead_total), (limit, limit));
    assert!(queue.has_too_many_dead() && queue.is_at_limit() && counts.ready > 0);
    assert!(!queue.lacks_room_to_split(&(0..1)));
    assert_eq!(queue.discard(&(0..1)), 1);
    assert!(queue.next(4 * limit).is_some());
    assert_eq!(queue.redrive(ALL), limit - 1);
}

#[test]
fn the_largest_state_of_all_queues_fits_into_a_checkpoint() {
    let reject =
        Disposition::Reject { reason: Some("x".repeat(protocol::api::REJECT_REASON_BYTES_MAX)) };
    let mut all = Vec::new();
    let mut total_bytes = 0;
    for _ in 0..256 {
        let mut queue = queue(&[(names::DEAD_LETTER_TOPIC, "dead"), (names::LOCKS_MAX, "10000")]);
        queue.other_bytes = total_bytes;
        while let Some((offset, _)) = receive_as(&mut queue, 40_000, WORKER) {
            match offset % 4 {
                0 => _ = queue.settle(offset, WORKER, ACK),
                1 => {
                    queue.settle(offset, WORKER, &reject);
                    queue.mark_dead(offset);
                }
                2 => _ = queue.settle(offset, WORKER, &reject),
                _ => {}
            }
        }
        assert!(queue.counts(0).locked > 0, "every queue has a share");
        total_bytes += queue.state_bytes();
        let progress = queue.snapshot();
        all.push((progress.extension.clone(), progress));
    }
    // The codec's limit of 16 MiB counts every integer at its full width. The producers of a
    // partition need a part of it.
    let encoded = storage::codec::encode(&(&all, vec![0_u64; 600_000]));
    storage::codec::decode::<(Vec<(progress::Extension, Progress)>, Vec<u64>)>(&encoded).unwrap();
}

proptest! {
    #[test]
    fn a_scheduled_record_is_delivered_once_and_never_early(
        times in prop::collection::vec(prop::option::weighted(0.8, -5..100_i64), 1..60),
        steps in prop::collection::vec((0..6_u8, 0..60_u64), 0..40),
    ) {
        let mut queue = queue(&[]);
        let mut stored = Progress::default();
        let mut log = ScheduledLog(Vec::new());
        let mut now_ms = 0;
        let mut log_start = 0;
        let mut delivered = BTreeSet::new();
        let finish = [(0, 60), (1, 1000), (2, 0)];
        for (step, number) in steps.into_iter().chain(finish) {
            match step {
                0 => log.0.extend(times.iter().skip(log.0.len()).take(number.try_into().unwrap())),
                1 => {
                    now_ms += number.cast_signed() / 3;
                    advance(&mut queue, now_ms);
                }
                2 => for offset in log.drain(&mut queue) {
                    prop_assert!(delivered.insert(offset) && log.due_ms(offset) <= Some(now_ms) && offset >= log_start);
                },
                3 => fail_over(&mut queue, &mut stored, now_ms),
                4 => {
                    log_start = log_start.max((number / 3).min(log.end()));
                    queue.trim(log_start, true);
                    if let Some(offsets) = queue.uncounted() {
                        queue.count_expired(&offsets, offsets.end - offsets.start);
                    }
                }
                _ => prop_assert!(queue.replace(Progress::import(&queue.snapshot().export()).unwrap())),
            }
            prop_assert_eq!(queue.check_invariants(), Ok(()));
        }
        prop_assert!((log_start..log.end()).all(|offset| delivered.contains(&offset)));
        let counts = queue.counts(log.end());
        prop_assert_eq!((counts.backlog(), counts.acknowledged_total + counts.expired_total), (0, log.end()));
    }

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
        let mut stored = Progress::default();
        let mut now_ms = 0;
        let mut acknowledged = BTreeSet::new();
        let mut died = BTreeSet::new();
        let mut trimmed_dead = 0;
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
                    advance(&mut queue, now_ms);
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
            prop_assert_eq!(queue.check_invariants(), Ok(()));
            let counts = queue.counts(END);
            let ended = counts.acknowledged_total + counts.expired_total + counts.dead + trimmed_dead;
            prop_assert_eq!(counts.backlog() + ended, END);
        }
    }
}
