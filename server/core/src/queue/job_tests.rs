//! The order of scheduled jobs, their cancellation, and running them early.

use super::dispatcher_tests::{ACK, WORKER, advance, fail_over, queue};
use super::*;
use proptest::prelude::*;
use protocol::api::JobStatus;
use protocol::partitioner::murmur2;
use std::collections::BTreeMap;

const ORDERED: &[(&str, &str)] = &[(names::ORDER_BY_KEY, "true")];

/// The timestamps and delivery times of records that all have one key.
#[derive(Default)]
struct Log(Vec<(i64, Option<i64>)>);

impl Log {
    fn end(&self) -> u64 {
        self.0.len().try_into().unwrap()
    }

    fn arrival(&self, offset: u64) -> Arrival<'static> {
        let (timestamp, due_ms) = self.0[usize::try_from(offset).unwrap()];
        Arrival { key: Some(b"key"), timestamp, due_ms }
    }

    fn mark(&self, queue: &mut Dispatcher, offset: u64, mark: Mark) -> JobStatus {
        let Arrival { key, due_ms, .. } = self.arrival(offset);
        queue.mark(Slot { due_ms: due_ms.unwrap(), offset }, key.map(murmur2), mark)
    }

    fn scan(&self, queue: &mut Dispatcher) {
        while let Some(mut scan) = queue.begin_scan() {
            for offset in scan.span.offsets.clone() {
                if let Some(due_ms) = self.arrival(offset).due_ms {
                    scan.add(Slot { due_ms, offset });
                }
            }
            queue.finish_scan(scan);
        }
    }

    /// Admits unread records, as a leader does without any worker.
    fn look_ahead(&self, queue: &mut Dispatcher) {
        while let Some(offset) = queue.next_unread(self.end()) {
            queue.admit(offset, self.arrival(offset));
        }
    }

    fn receive(&self, queue: &mut Dispatcher) -> Option<u64> {
        loop {
            match queue.next(self.end()) {
                Some(Next::Read(offset)) => queue.admit(offset, self.arrival(offset)),
                Some(Next::Deliver { offset, .. }) => {
                    queue.lock(offset, WORKER, queue.lock_end(None));
                    return Some(offset);
                }
                None if queue.waits_for_scan() => self.scan(queue),
                None => return None,
            }
        }
    }

    fn drain(&self, queue: &mut Dispatcher) -> Vec<u64> {
        let finish = || self.receive(queue).filter(|offset| queue.settle(*offset, WORKER, ACK));
        std::iter::from_fn(finish).collect()
    }
}

#[test]
fn the_state_of_a_job_does_not_depend_on_whether_it_was_read() {
    use RecordState::{Cancelled, Finished, InFlight, Scheduled, Waiting};
    let log = Log(vec![(0, Some(100)), (0, None), (0, Some(100)), (0, Some(100))]);
    let states = |queue: &Dispatcher| {
        [0, 1, 2, 3].map(|offset| queue.progress_of(offset, Some(log.arrival(offset)), 0).state)
    };
    let mut queue = queue(&[]);
    log.mark(&mut queue, 2, Mark::Cancelled);
    log.mark(&mut queue, 3, Mark::Hastened);
    assert_eq!(states(&queue), [Scheduled, Waiting, Cancelled, Waiting]);
    log.look_ahead(&mut queue);
    assert_eq!(states(&queue), [Scheduled, Waiting, Cancelled, Waiting]);
    log.drain(&mut queue);
    assert_eq!(states(&queue), [Scheduled, Finished, Cancelled, Finished]);
    advance(&mut queue, 200);
    assert_eq!(states(&queue), [Waiting, Finished, Cancelled, Finished]);
    log.receive(&mut queue);
    assert_eq!(states(&queue), [InFlight, Finished, Cancelled, Finished]);
    assert_eq!(queue.progress_of(1, None, 0).state, RecordState::NoRecord);
}

#[test]
fn a_new_job_does_not_wait_for_all_due_ones() {
    let mut log = Log((0..5000).map(|offset| (0, Some(100 + offset * 7919 % 100))).collect());
    let mut queue = queue(&[]);
    log.look_ahead(&mut queue);
    advance(&mut queue, 200);
    log.0.push((200, None));
    assert!(log.drain(&mut queue)[..=64].contains(&5000));
}

#[test]
fn a_cancellation_says_whether_it_came_in_time() {
    let log = Log(vec![(0, Some(10)), (0, Some(20)), (0, Some(30)), (0, None)]);
    let mut queue = queue(&[]);
    advance(&mut queue, 10);
    assert_eq!(log.drain(&mut queue), [0, 3]);
    assert_eq!(log.mark(&mut queue, 2, Mark::Hastened), JobStatus::Ready);
    let statuses = [0, 1, 1, 2].map(|offset| log.mark(&mut queue, offset, Mark::Cancelled));
    let (late, cancelled) = (JobStatus::TooLate, JobStatus::Cancelled);
    assert_eq!(statuses, [late, cancelled, cancelled, late]);
    assert_eq!(log.mark(&mut queue, 1, Mark::Hastened), cancelled);
    assert_eq!((log.drain(&mut queue), queue.next_due_ms()), (vec![2], None));
}

#[test]
fn marks_are_forgotten_only_when_their_jobs_cannot_return() {
    const STEP: u64 = 64;
    let job = |due_ms| Arrival { due_ms: Some(due_ms), ..Arrival::default() };
    let cancel = |queue: &mut Dispatcher, offset, due_ms| {
        queue.mark(Slot { due_ms, offset }, None, Mark::Cancelled)
    };
    let mut queue = queue(&[]);
    queue.admit(0, job(20));
    let mut offset = 0;
    let refused = loop {
        queue.skip(offset + 1..offset + STEP);
        offset += STEP;
        queue.admit(offset, job(10));
        if cancel(&mut queue, offset, 10) == JobStatus::OverLimit {
            break offset;
        }
    };
    assert_eq!((refused / STEP, queue.scheduled()), (32_769, 2));

    advance(&mut queue, 10);
    assert_eq!(queue.next(offset + 1), Some(Next::Read(refused)));
    queue.admit(refused, job(10));
    queue.admit(offset + 1, job(30));
    assert_eq!(cancel(&mut queue, offset + 1, 30), JobStatus::Cancelled);
    assert_eq!(cancel(&mut queue, STEP, 10), JobStatus::Unknown);
    assert_eq!(cancel(&mut queue, 2 * STEP, 10), JobStatus::Cancelled);
}

#[test]
fn a_shorter_copy_keeps_only_the_marks_of_its_own_records() {
    let log = Log(vec![(0, Some(10)); 4]);
    let mut source = queue(&[]);
    for offset in [1, 3] {
        assert_eq!(log.mark(&mut source, offset, Mark::Cancelled), JobStatus::Cancelled);
    }
    let mut progress = Progress::import(&source.snapshot().export()).unwrap();
    let version = Some("1".to_owned());
    let origin = CopySource { cluster: uuid::Uuid::nil(), version, interrupted: 0 };
    progress.adapt_to_copy(origin, 2, &source.settings);
    let mut copy = queue(&[]);
    assert!(copy.replace(progress));
    assert_eq!(copy.copied_from().unwrap().version, None, "the copy has to be repeated");
    advance(&mut copy, 10);
    assert_eq!(log.drain(&mut copy), [0, 2, 3]);
}

proptest! {
    #[test]
    fn the_jobs_of_a_key_have_one_order_whenever_the_worker_asks(
        delays in prop::collection::vec(prop::option::weighted(0.7, 1..40_i64), 1..30),
        steps in prop::collection::vec(0..6_u8, 80),
    ) {
        let mut queue = queue(ORDERED);
        let mut stored = Progress::default();
        let mut log = Log::default();
        let mut delivered = Vec::new();
        let mut held = None;
        for (now_ms, step) in (1..).zip(steps) {
            advance(&mut queue, now_ms);
            if let Some(delay) = delays.get(log.0.len()) {
                log.0.push((now_ms, delay.map(|it| now_ms + it)));
            }
            match step {
                0 => if let Some(offset) = log.receive(&mut queue) {
                    prop_assert_eq!(held.replace(offset), None);
                    delivered.push(offset);
                },
                1 => if let Some(offset) = held.take() {
                    queue.settle(offset, WORKER, ACK);
                },
                2 => log.look_ahead(&mut queue),
                3 => fail_over(&mut queue, &mut stored, now_ms),
                _ => {}
            }
            prop_assert_eq!(queue.check_invariants(), Ok(()));
        }
        if let Some(offset) = held {
            queue.settle(offset, WORKER, ACK);
        }
        delivered.extend(log.drain(&mut queue));
        let mut expected: Vec<u64> = (0..log.end()).collect();
        expected.sort_by_key(|offset| {
            let Arrival { timestamp, due_ms, .. } = log.arrival(*offset);
            (due_ms.unwrap_or(timestamp), *offset)
        });
        prop_assert_eq!(delivered, expected);
    }

    #[test]
    fn a_job_is_delivered_once_unless_its_cancellation_was_confirmed(
        is_ordered: bool,
        times in prop::collection::vec(1..200_i64, 1..100),
        steps in prop::collection::vec((0..9_u8, 0..100_u64), 0..120),
    ) {
        let mut queue = queue(if is_ordered { ORDERED } else { &[] });
        let mut stored = Progress::default();
        let log = Log(times.iter().map(|due_ms| (0, Some(*due_ms))).collect());
        let mut now_ms = 0;
        let mut outcomes = BTreeMap::new();
        let mut hastened = Vec::new();
        for (step, number) in steps.into_iter().chain([(0, 2000), (1, 0)]) {
            let offset = number % log.end();
            match step {
                0 => {
                    now_ms += number.cast_signed() / 5;
                    advance(&mut queue, now_ms);
                }
                1 => for offset in log.drain(&mut queue) {
                    prop_assert_eq!(outcomes.insert(offset, JobStatus::TooLate), None);
                    let is_due = log.arrival(offset).due_ms <= Some(now_ms);
                    prop_assert!(is_due || hastened.contains(&offset));
                },
                2..=4 => {
                    let status = log.mark(&mut queue, offset, Mark::Cancelled);
                    prop_assert_eq!(*outcomes.get(&offset).unwrap_or(&status), status);
                    if status == JobStatus::Cancelled {
                        outcomes.insert(offset, status);
                    }
                }
                5 => if log.mark(&mut queue, offset, Mark::Hastened) == JobStatus::Ready {
                    hastened.push(offset);
                },
                6 => fail_over(&mut queue, &mut stored, now_ms),
                7 => log.scan(&mut queue),
                _ => prop_assert!(queue.replace(Progress::import(&queue.snapshot().export()).unwrap())),
            }
            prop_assert_eq!(queue.check_invariants(), Ok(()));
            let ended = u64::try_from(outcomes.len()).unwrap();
            prop_assert_eq!(queue.counts(log.end()).backlog() + ended, log.end());
        }
        prop_assert_eq!(outcomes.len(), log.0.len());
    }
}
