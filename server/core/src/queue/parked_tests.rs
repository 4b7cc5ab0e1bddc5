//! Parked jobs, in a randomized run in which the log loses whatever the queue does not hold.

use super::dispatcher_tests::{ACK, REJECT, WORKER, advance, fail_over, queue};
use super::*;
use proptest::prelude::*;
use protocol::api::JobStatus;
use protocol::batch::{BatchBuilder, Compression, EncodedRecord, RecordBatch};
use std::collections::{BTreeMap, BTreeSet};

const END_MS: i64 = 1_000_000;

/// A queue and its log, with the steps that a leader performs on them.
struct Leader {
    queue: Dispatcher,
    /// The delivery time of each record that the log still has.
    log: BTreeMap<u64, Option<i64>>,
    start: u64,
    end: u64,
    value_bytes: usize,
}

impl Leader {
    fn new(times: &[Option<i64>]) -> Self {
        let log = (0..).zip(times.iter().copied()).collect();
        let end = times.len().try_into().unwrap();
        Self { queue: queue(&[]), log, start: 0, end, value_bytes: 1 }
    }

    /// Returns the record at an offset, if a read finds one.
    fn read(&self, offset: u64) -> Option<Arrival<'static>> {
        let found = match self.queue.source(offset, self.start) {
            Source::Log { .. } => self.log.get(&offset).copied(),
            Source::Parked(jobs) => Some(jobs[0].due_ms),
            Source::Nowhere { .. } => None,
        };
        found.map(|due_ms| Arrival { due_ms, ..Arrival::default() })
    }

    fn scan(&mut self) {
        self.queue.trim(self.start, true);
        while let Some(mut scan) = self.queue.begin_scan() {
            for offset in scan.span.offsets.clone() {
                if let Some(due_ms) = self.read(offset).and_then(|it| it.due_ms) {
                    scan.add(Slot { due_ms, offset });
                }
            }
            self.queue.finish_scan(scan);
        }
    }

    fn receive(&mut self) -> Option<u64> {
        loop {
            self.scan();
            let next = self.queue.next(self.end)?;
            let (Next::Deliver { offset, .. } | Next::Read(offset)) = next;
            let arrival = self.read(offset).expect("the record of a job is gone");
            if next == Next::Read(offset) {
                self.queue.admit(offset, arrival);
            } else {
                self.queue.lock(offset, WORKER, i64::MAX);
                return Some(offset);
            }
        }
    }

    /// Parks jobs, in reads of three offsets. Returns the offset that a removal may reach.
    fn park(&mut self, end: u64) -> u64 {
        let mut previous = None;
        while let Some(from) = self.queue.next_to_park(end).filter(|it| Some(*it) != previous) {
            let offsets = from..from + 3;
            let found =
                offsets.clone().filter_map(|offset| Some((offset, self.read(offset)?.due_ms)));
            let found: Vec<_> = found.collect();
            let bytes = self.value_bytes;
            let records = found.into_iter().map(|(offset, due_ms)| Candidate {
                offset,
                due_ms,
                copy: move || batch_at(offset, bytes),
            });
            self.queue.park(offsets, records, 5);
            previous = Some(from);
        }
        self.queue.count_parked().first_needed.min(end)
    }

    fn trim(&mut self, start: u64) {
        self.start = self.start.max(start);
        self.log = self.log.split_off(&self.start);
        self.scan();
    }
}

fn batch_at(offset: u64, value_bytes: usize) -> RecordBatch {
    let mut builder = BatchBuilder::new();
    builder.push(0, None, Some(&vec![0; value_bytes]), []);
    builder.push(0, None, None, []);
    let batch = builder.finish(Compression::None);
    let records = batch.decode(0).unwrap();
    let first = EncodedRecord::copied(&records.iter().next().unwrap().unwrap());
    batch.excerpt(offset.cast_signed(), [&first].into_iter())
}

/// Returns a queue in which job 0 is dead, 1 is scheduled, 2 is delayed and 3 is locked.
fn with_each_state() -> Leader {
    let mut leader = Leader::new(&[None, Some(END_MS), None, None]);
    let later = Disposition::Release { delay_ms: Some(1000) };
    for decision in [REJECT, &later, &Disposition::Extend { lock_ms: None }] {
        let offset = leader.receive().unwrap();
        assert!(leader.queue.settle(offset, WORKER, decision));
    }
    leader
}

#[test]
fn only_a_job_in_progress_holds_the_log() {
    let mut leader = with_each_state();
    assert_eq!(leader.park(4), 3);
    assert_eq!(leader.queue.count_parked(), ParkedCount { jobs: 3, scheduled: 1, first_needed: 3 });
}

#[test]
fn a_job_that_does_not_fit_holds_the_log() {
    let mut leader = with_each_state();
    leader.value_bytes = PARKED_BYTES_MAX * 2 / 3;
    assert_eq!(leader.park(4), 1);
    assert_eq!(leader.queue.discard(&(0..1)), 1);
    leader.queue.unpark(i64::MIN);
    assert_eq!(leader.park(4), 2);
}

#[test]
fn an_explicit_limit_expires_parked_jobs() {
    let mut leader = with_each_state();
    let start = leader.park(4);
    leader.trim(start);
    for (expired_by_ms, expected) in [(4, (1, 2, 0)), (5, (0, 0, 2))] {
        leader.queue.unpark(expired_by_ms);
        leader.scan();
        let counts = leader.queue.counts(4);
        assert_eq!((counts.dead, counts.delayed, counts.expired_total), expected);
    }
    assert!(!leader.queue.has_parked());
}

#[test]
fn a_trim_expires_only_the_jobs_that_are_not_parked() {
    let mut leader = Leader::new(&[Some(END_MS); 5]);
    assert_eq!((leader.receive(), leader.park(3)), (None, 3));
    leader.trim(4);
    let counts = leader.queue.counts(5);
    assert_eq!((counts.delayed, counts.expired_total), (4, 1));
}

#[test]
fn a_damaged_copy_is_not_imported() {
    let mut leader = with_each_state();
    leader.value_bytes = 100;
    leader.park(4);
    let mut exported = leader.queue.snapshot().export();
    let in_last_value = exported.len() - 20;
    exported[in_last_value] ^= 1;
    assert!(Progress::import(&exported).unwrap_err().message.contains("parked job is damaged"));
}

proptest! {
    #[test]
    fn no_removal_that_respects_the_hold_loses_or_repeats_a_job(
        times in prop::collection::vec(prop::option::weighted(0.6, 1..200_i64), 1..150),
        steps in prop::collection::vec((0..12_u8, 0..150_u64), 0..200),
    ) {
        let mut leader = Leader::new(&times);
        let mut stored = Progress::default();
        let mut now_ms = 0;
        let mut finished = BTreeSet::new();
        for (step, number) in steps {
            match step {
                0..=3 => if let Some(offset) = leader.receive() {
                    let later = Disposition::Postpone { delay_ms: number };
                    let decision = [ACK, ACK, REJECT, &later][usize::from(step)];
                    prop_assert!(!finished.contains(&offset) && leader.queue.settle(offset, WORKER, decision));
                    finished.extend((decision == ACK).then_some(offset));
                },
                4 => {
                    now_ms += number.cast_signed() / 10;
                    advance(&mut leader.queue, now_ms);
                }
                5 => {
                    let start = leader.park(number);
                    leader.trim(start);
                }
                // Compaction removes the records without moving the log start.
                6 => {
                    let end = leader.park(number);
                    leader.log = leader.log.split_off(&end);
                    leader.queue.compacted_below(end);
                }
                7 => fail_over(&mut leader.queue, &mut stored, now_ms),
                8 => leader.queue.unpark(i64::MIN),
                9 => _ = leader.queue.redrive(&(number..number + 20)),
                10 => if let Some(due_ms) = leader.read(number).and_then(|it| it.due_ms) {
                    let mark = if number % 2 == 0 { Mark::Cancelled } else { Mark::Hastened };
                    let status = leader.queue.mark(Slot { due_ms, offset: number }, None, mark);
                    finished.extend((status == JobStatus::Cancelled).then_some(number));
                },
                _ => {
                    let progress = Progress::import(&leader.queue.snapshot().export()).unwrap();
                    prop_assert!(leader.queue.replace(progress));
                }
            }
            leader.scan();
            prop_assert_eq!(leader.queue.check_invariants(), Ok(()));
        }
        advance(&mut leader.queue, END_MS);
        leader.queue.redrive(&(0..u64::MAX));
        while let Some(offset) = leader.receive() {
            prop_assert!(finished.insert(offset) && leader.queue.settle(offset, WORKER, ACK));
        }
        prop_assert!(finished.into_iter().eq(0..leader.end));
        leader.queue.unpark(i64::MIN);
        prop_assert_eq!((leader.queue.has_parked(), leader.queue.counts(leader.end).expired_total), (false, 0));
    }
}
