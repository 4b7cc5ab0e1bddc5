//! Histories with schedules, uncounted releases and redrives. They go through the file format,
//! which carries the notes.

use super::*;
use crate::history::{Detail, Event, Fault, Header, Kind, Reader, Writer};

const DUE_MS: i64 = 1_800_000_000_000;

#[derive(Clone)]
enum Part {
    Steps(Steps),
    Note(QueueNote),
    ClockJump,
}

use Part::{ClockJump, Note, Steps as Do};

fn written(parts: &[Part]) -> Vec<u8> {
    let mut writer = Writer::begin(Vec::new(), &Header::default()).unwrap();
    let event = |process, operation| Event {
        index: 0,
        time: 0,
        process,
        kind: Kind::Info,
        operation,
        detail: Detail::default(),
    };
    for part in parts.iter().cloned() {
        match part {
            Do(steps) => {
                for step in steps {
                    writer.append(&mut event(Process::Observer, Operation::Queue(step))).unwrap();
                }
            }
            Note(note) => writer.append_note(0, &crate::history::Note::Queue(note)).unwrap(),
            ClockJump => {
                let fault = Fault { name: "clock-jump".to_owned(), ..Fault::default() };
                writer.append(&mut event(Process::Nemesis, Operation::Fault(fault))).unwrap();
            }
        }
    }
    writer.finish().unwrap()
}

fn found(parts: &[Part]) -> Vec<Name> {
    let index = Index::read(Reader::open(written(parts).as_slice()).unwrap()).unwrap();
    check(&index).counts.into_keys().collect()
}

fn schedule() -> Part {
    Note(QueueNote::Scheduling { job: 1, due_ms: DUE_MS })
}

fn arrive(wall_ms: i64) -> Part {
    Note(QueueNote::Arrived { records: vec![at(0)], wall_ms })
}

fn redriving(offset: u64) -> Part {
    Note(QueueNote::Redriving(at(offset)))
}

/// Returns a history in which offset 0 is rejected and redriven, followed by `parts`.
fn after_redrive(parts: &[Part]) -> Vec<Part> {
    let redriven = Note(QueueNote::Redriven(at(0)));
    [&[Do(receive(0, 2)), Do(confirmed(Reject)), redriving(0), redriven], parts].concat()
}

#[test]
fn the_events_of_a_history_do_not_include_its_notes() {
    let bytes = written(&[schedule(), Do(trim()), arrive(0)]);
    let events = Reader::open(bytes.as_slice()).unwrap().map(|event| event.unwrap().index);
    assert_eq!(events.collect::<Vec<_>>(), [1]);
}

#[test]
fn a_scheduled_record_does_not_arrive_early() {
    let arriving = |wall_ms| found(&[schedule(), Do(receive(0, 1)), arrive(wall_ms)]);
    assert_eq!(arriving(DUE_MS), []);
    assert_eq!(arriving(DUE_MS - 1000), [Name::BrokenLock]);
}

#[test]
fn only_a_clock_fault_that_may_have_come_first_excuses_an_early_record() {
    let early = [schedule(), Do(receive(0, 1)), arrive(DUE_MS - 1000)];
    assert_eq!(found(&[&[ClockJump], &early[..]].concat()), []);
    assert_eq!(found(&[&early[..], &[ClockJump]].concat()), [Name::BrokenLock]);
    assert_eq!(found(&[&early[..], &[Do(shift_clock(60_000))]].concat()), []);
    assert_eq!(found(&[&early[..], &[Do(shift_clock(0))]].concat()), [Name::BrokenLock]);
}

#[test]
fn a_scheduled_record_is_delivered_in_the_end() {
    let delayed = QueueCounts { delayed: 1, ..QueueCounts::default() };
    assert_eq!(found(&[schedule(), Do(end(1, delayed, &[]))]), [Name::StuckQueue]);
    assert!(found(&[schedule(), Do(end(1, totals(0, 0, 0), &[]))]).contains(&Name::LostJob));
}

#[test]
fn a_job_is_delivered_unless_it_may_be_cancelled() {
    let cancelling = || Note(QueueNote::Cancelling(at(0)));
    let cancelled = || Note(QueueNote::Cancelled(at(0)));
    let ended = || Do(end(1, totals(0, 0, 0), &[]));
    assert_eq!(found(&[cancelling(), cancelled(), ended()]), []);
    assert_eq!(found(&[cancelling(), ended()]), []);
    let refused = Note(QueueNote::NotCancelled(at(0)));
    assert!(found(&[cancelling(), refused, ended()]).contains(&Name::LostJob));
    let delivered = [Do(receive(0, 1)), cancelling(), cancelled()];
    assert_eq!(found(&delivered), [Name::FinishedRedelivered]);
}

#[test]
fn a_scheduled_record_may_be_overtaken_but_does_not_overtake() {
    let reversed = |first| found(&[first, Do(receive(1, 1)), Do(receive(0, 1))]);
    assert_eq!(reversed(schedule()), []);
    let second = Note(QueueNote::Scheduling { job: 11, due_ms: DUE_MS });
    assert_eq!(reversed(second), [Name::KeyOutOfOrder]);
}

#[test]
fn an_uncounted_release_repeats_its_count_and_does_not_lower_it() {
    let uncounting = || Note(QueueNote::Uncounting(delivery(0, 2)));
    let next = |count| found(&[Do(receive(0, 2)), uncounting(), Do(receive(0, count))]);
    assert_eq!(next(2), []);
    assert_eq!(next(1), [Name::WrongDeliveryCount]);
}

#[test]
fn the_count_may_rise_after_some_uncounted_releases_but_not_after_all() {
    // These jobs have no key.
    let keyless = |offset, count| Delivery { job: 2 * offset + 2, ..delivery(offset, count) };
    let release_then = |offset, count| {
        let first = keyless(offset, 1);
        let next = Delivery { receipt: "next".to_owned(), ..keyless(offset, count) };
        let released = QueueStep::Settled(Release, first.clone(), ReceiptStatus::Ok);
        [Note(QueueNote::Uncounting(first)), Do(vec![released, QueueStep::Received(1, vec![next])])]
    };
    let raised = |count| (0..count).flat_map(|offset| release_then(offset, 2)).collect::<Vec<_>>();
    assert_eq!(found(&raised(3)), []);
    assert_eq!(found(&raised(20)), [Name::WrongDeliveryCount]);
    assert_eq!(found(&[raised(20), release_then(20, 1).into()].concat()), []);
}

#[test]
fn a_redriven_record_ends_a_second_time() {
    let again =
        |action, last| found(&after_redrive(&[Do(receive(0, 1)), Do(confirmed(action)), Do(last)]));
    assert_eq!(again(Acknowledge, end(1, totals(1, 1, 0), &[2])), []);
    assert_eq!(again(Reject, end(1, totals(0, 2, 0), &[2, 1])), []);
    let forgotten = after_redrive(&[Do(end_dead(&[2]))]);
    assert_eq!(found(&forgotten), [Name::LostJob, Name::WrongQueueTotals]);
}

#[test]
fn an_unconfirmed_redrive_may_take_effect_or_not() {
    for last in [end_dead(&[1]), end(1, totals(0, 2, 0), &[1, DELIVERIES_MAX])] {
        assert_eq!(found(&[Do(confirmed(Reject)), redriving(0), Do(last)]), []);
    }
}

#[test]
fn a_redrive_brings_back_neither_another_record_nor_an_acknowledged_one() {
    let again =
        |action, offset| found(&[Do(confirmed(action)), redriving(offset), Do(receive(0, 1))]);
    assert_eq!(again(Reject, 0), []);
    assert_eq!(again(Reject, 1), [Name::FinishedRedelivered]);
    assert_eq!(again(Acknowledge, 0), [Name::FinishedRedelivered]);
}

#[test]
fn a_redriven_record_may_follow_later_ones_and_be_locked_with_a_lower_count() {
    let parts = [Do(receive(1, 1)), Do(receive(0, 1)), Do(confirmed(Extend))];
    assert_eq!(found(&after_redrive(&parts)), []);
}
