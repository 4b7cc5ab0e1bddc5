mod notes;

use protocol::api::{QueueCounts, QueuePartitionView};

use super::*;
use crate::check::Name;
use crate::history::queue::Action::{self, Acknowledge, Extend, Reject, Release};
use crate::history::queue::{DELIVERIES_MAX, DeadLetter, Delivery, LONG_LOCK_MS, Position};
use crate::history::{Operation, Process};
use crate::model::builder::HistoryBuilder;

type Steps = Vec<QueueStep>;

fn at(offset: u64) -> Position {
    Position { partition: 0, offset }
}

/// Returns a delivery. The jobs at all offsets have the same key.
fn delivery(offset: u64, count: u16) -> Delivery {
    Delivery { at: at(offset), job: 10 * offset + 1, count, receipt: format!("{offset}/{count}") }
}

fn history(steps: &[Steps]) -> HistoryBuilder {
    let produced = QueueStep::Produced([(1, at(0))].into());
    std::iter::once(produced).chain(steps.concat()).fold(HistoryBuilder::new(), |history, step| {
        history.info_event(Process::Observer, Operation::Queue(step))
    })
}

/// Returns the kinds of anomaly in a history in which offset 0 is produced, followed by `steps`.
fn anomalies(steps: &[Steps]) -> Vec<Name> {
    check(&history(steps).index()).counts.into_keys().collect()
}

fn receive(offset: u64, count: u16) -> Steps {
    vec![QueueStep::Receiving(1), QueueStep::Received(1, vec![delivery(offset, count)])]
}

/// Returns a receive of offset 0 that is in flight during `steps`.
fn receive_during(count: u16, steps: Steps) -> Steps {
    let response = QueueStep::Received(2, vec![delivery(0, count)]);
    [vec![QueueStep::Receiving(2)], steps, vec![response]].concat()
}

fn settle(action: Action, offset: u64, status: ReceiptStatus) -> Steps {
    let first = delivery(offset, 1);
    vec![QueueStep::Settling(action, first.clone()), QueueStep::Settled(action, first, status)]
}

fn confirmed(action: Action) -> Steps {
    settle(action, 0, ReceiptStatus::Ok)
}

fn unknown(action: Action) -> Steps {
    settle(action, 0, ReceiptStatus::Unknown)
}

fn trim() -> Steps {
    vec![QueueStep::Trimming(at(1))]
}

fn shift_clock(ms: u64) -> Steps {
    vec![QueueStep::ClockShifted(ms)]
}

fn totals(acknowledged_total: u64, dead_total: u64, expired_total: u64) -> QueueCounts {
    QueueCounts { acknowledged_total, dead_total, expired_total, ..QueueCounts::default() }
}

/// Returns a final state, with a dead letter of offset 0 for each delivery count in `letters`.
fn end(end_offset: u64, counts: QueueCounts, letters: &[u16]) -> Steps {
    let view = QueuePartitionView {
        topic: "jobs".to_owned(),
        partition: 0,
        leader: 1,
        leader_epoch: 1,
        start_offset: end_offset - counts.backlog(),
        end_offset,
        counts,
        oldest_timestamp: None,
        at_limit: false,
        dead_letter_error: None,
    };
    let letters = letters.iter().map(|&count| DeadLetter { at: at(0), job: Some(1), count });
    vec![QueueStep::Final(FinalState { partitions: vec![view], dead_letters: letters.collect() })]
}

fn end_dead(letters: &[u16]) -> Steps {
    end(1, totals(0, 1, 0), letters)
}

#[test]
fn a_record_may_end_acknowledged_dead_lettered_or_expired() {
    assert_eq!(anomalies(&[confirmed(Acknowledge), end(1, totals(1, 0, 0), &[])]), []);
    assert_eq!(anomalies(&[confirmed(Reject), end_dead(&[1])]), []);
    assert_eq!(anomalies(&[end_dead(&[DELIVERIES_MAX])]), []);
    assert_eq!(anomalies(&[trim(), end(1, totals(0, 0, 1), &[])]), []);
}

#[test]
fn a_record_that_ends_in_any_other_way_is_lost() {
    let lost = [Name::LostJob, Name::WrongQueueTotals];
    for counts in [totals(0, 0, 0), totals(1, 0, 0), totals(0, 1, 0), totals(0, 0, 1)] {
        let refused = settle(Acknowledge, 0, ReceiptStatus::LockLost);
        assert_eq!(anomalies(&[refused, end(1, counts, &[])]), lost);
    }
    assert_eq!(anomalies(&[confirmed(Reject), end_dead(&[])]), lost);
    assert_eq!(anomalies(&[end(0, totals(0, 0, 0), &[])]), [Name::LostJob]);
}

#[test]
fn every_end_is_counted() {
    for step in [trim(), confirmed(Acknowledge), unknown(Acknowledge)] {
        assert_eq!(anomalies(&[step, end(1, totals(0, 0, 0), &[])]), [Name::WrongQueueTotals]);
    }
}

#[test]
fn a_decision_with_an_unknown_outcome_may_take_effect_late_or_never() {
    for last in [end(1, totals(1, 0, 0), &[]), end_dead(&[DELIVERIES_MAX])] {
        assert_eq!(anomalies(&[receive(0, 1), unknown(Acknowledge), receive(0, 2), last]), []);
    }
    let retry = settle(Reject, 0, ReceiptStatus::LockLost);
    assert_eq!(anomalies(&[unknown(Reject), retry, end_dead(&[1])]), []);
}

#[test]
fn an_acknowledgement_after_a_trim_proves_nothing() {
    for last in [end(1, totals(0, 0, 1), &[]), end_dead(&[DELIVERIES_MAX])] {
        assert_eq!(anomalies(&[trim(), confirmed(Acknowledge), last]), []);
    }
}

#[test]
fn only_a_receive_that_began_earlier_may_return_a_finished_record() {
    for action in [Acknowledge, Reject] {
        assert_eq!(anomalies(&[confirmed(action), receive(0, 2)]), [Name::FinishedRedelivered]);
    }
    assert_eq!(anomalies(&[receive_during(2, confirmed(Acknowledge))]), []);
}

#[test]
fn delivery_counts_rise_strictly_up_to_the_limit() {
    assert_eq!(anomalies(&[receive(0, 1), receive(0, DELIVERIES_MAX)]), []);
    assert_eq!(anomalies(&[receive_during(1, receive(0, 2))]), []);
    for count in [1, 2, DELIVERIES_MAX + 1] {
        assert_eq!(anomalies(&[receive(0, 2), receive(0, count)]), [Name::WrongDeliveryCount]);
    }
    assert_eq!(anomalies(&[receive_during(1, receive(0, 1))]), [Name::WrongDeliveryCount]);
}

#[test]
fn only_the_last_delivery_of_a_share_consumer_may_be_repeated() {
    let shared = |count| {
        let delivery = Delivery { receipt: "share:1".to_owned(), ..delivery(0, count) };
        vec![QueueStep::Receiving(3), QueueStep::Received(3, vec![delivery])]
    };
    let last = || receive(0, DELIVERIES_MAX);
    assert_eq!(anomalies(&[shared(DELIVERIES_MAX), last()]), []);
    assert_eq!(anomalies(&[last(), last()]), [Name::WrongDeliveryCount]);
    assert_eq!(anomalies(&[shared(1), receive(0, 1)]), [Name::WrongDeliveryCount]);
}

#[test]
fn a_confirmed_long_lock_holds_until_its_release_is_requested() {
    assert_eq!(
        anomalies(&[confirmed(Extend), receive(0, 2), unknown(Release)]),
        [Name::BrokenLock]
    );
    assert_eq!(anomalies(&[receive_during(2, confirmed(Extend))]), [Name::BrokenLock]);
    assert_eq!(anomalies(&[confirmed(Extend), receive_during(2, unknown(Release))]), []);
    assert_eq!(anomalies(&[unknown(Extend), receive(0, 2)]), []);
}

#[test]
fn only_a_clock_that_is_hours_off_may_end_a_long_lock() {
    let with_shift = |ms| anomalies(&[confirmed(Extend), receive(0, 2), shift_clock(ms)]);
    assert_eq!(with_shift(3_600_000), [Name::BrokenLock]);
    assert_eq!(with_shift(LONG_LOCK_MS), []);
}

#[test]
fn records_may_stay_unfinished_only_behind_a_shifted_timer() {
    let locked = || end(1, QueueCounts { locked: 1, ..QueueCounts::default() }, &[]);
    assert_eq!(anomalies(&[locked()]), [Name::StuckQueue]);
    assert_eq!(anomalies(&[shift_clock(60_000), locked()]), []);
    let ready = end(1, QueueCounts { ready: 1, ..QueueCounts::default() }, &[]);
    assert_eq!(anomalies(&[shift_clock(60_000), ready]), [Name::StuckQueue]);
}

#[test]
fn a_record_waits_for_the_earlier_ones_with_its_key() {
    let second = || [receive(1, 1), settle(Acknowledge, 1, ReceiptStatus::Ok)].concat();
    let last = || end(2, totals(2, 0, 0), &[]);
    assert_eq!(anomalies(&[unknown(Acknowledge), second(), last()]), []);
    assert_eq!(anomalies(&[second(), end(2, totals(1, 1, 0), &[DELIVERIES_MAX])]), []);
    assert_eq!(anomalies(&[trim(), second(), end(2, totals(1, 0, 1), &[])]), []);
    assert_eq!(anomalies(&[second(), confirmed(Acknowledge), last()]), [Name::KeyOutOfOrder]);
    assert_eq!(anomalies(&[receive(2, 1), receive(0, 1)]), [Name::KeyOutOfOrder]);
}

#[test]
fn a_dead_letter_needs_a_cause_and_is_written_once() {
    let wrong = [Name::WrongDeadLetter];
    assert_eq!(anomalies(&[end_dead(&[1])]), wrong);
    assert_eq!(anomalies(&[confirmed(Reject), end_dead(&[1, 1])]), wrong);
    assert_eq!(anomalies(&[receive(0, 2), unknown(Reject), end_dead(&[1])]), wrong);
    assert_eq!(
        anomalies(&[confirmed(Acknowledge), end(1, totals(1, 0, 0), &[DELIVERIES_MAX])]),
        wrong
    );
}

#[test]
fn a_delivery_has_the_value_that_was_produced() {
    let other = QueueStep::Received(1, vec![Delivery { job: 2, ..delivery(0, 1) }]);
    assert_eq!(anomalies(&[vec![other]]), [Name::InventedRecord]);
}

#[test]
fn a_run_without_dead_letters_is_inconclusive() {
    let reason = |letters: &[u16]| {
        let mut history = history(&[end(2, totals(1, 1, 0), letters)]);
        Workload::Queues.describe(&mut history.header);
        inconclusive_reason(&history.index())
    };
    assert!(reason(&[]).is_some());
    assert_eq!(reason(&[1]), None);
}
