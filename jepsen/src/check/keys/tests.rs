//! Checks small histories of the keys 0 and 1.

use std::collections::BTreeSet;

use super::*;
use crate::history::keys::KeyWrite;
use crate::history::{Operation, Process};
use crate::model::builder::HistoryBuilder;
use Condition::{Absent, Present, Version};
use KeyAnswer::{Conflict, Found, Missing};
use Name::{BrokenCondition, FalseConflict, LostKeyWrite, PhantomKeyRecord, StaleKeyRead};

type Steps = Vec<KeyStep>;

fn call(id: u64, request: KeyRequest, answer: KeyAnswer) -> Steps {
    vec![KeyStep::Began(id, request.clone()), KeyStep::Ended(id, request, answer)]
}

fn get(id: u64, answer: KeyAnswer) -> Steps {
    call(id, KeyRequest::Get(0), answer)
}

fn list(id: u64, records: &[(u64, Option<u64>)]) -> Steps {
    call(id, KeyRequest::List(0), KeyAnswer::Listed(records.to_vec()))
}

fn record(key: u8, condition: Option<Condition>) -> KeyWrite {
    KeyWrite { key, deletes: false, condition }
}

fn put(id: u64, answer: KeyAnswer) -> Steps {
    call(id, KeyRequest::Write(vec![record(0, None)]), answer)
}

fn put_if(id: u64, condition: Condition, answer: KeyAnswer) -> Steps {
    call(id, KeyRequest::Write(vec![record(0, Some(condition))]), answer)
}

fn delete(id: u64, version: u64, answer: KeyAnswer) -> Steps {
    let write = KeyWrite { deletes: true, ..record(0, Some(Version(version))) };
    call(id, KeyRequest::Write(vec![write]), answer)
}

/// Returns a transaction that requires version 10 of key 0, and that key 1 has no value.
fn transaction(id: u64, answer: KeyAnswer) -> Steps {
    let writes = vec![record(0, Some(Version(10))), record(1, Some(Absent))];
    call(id, KeyRequest::Write(writes), answer)
}

fn at(offset: u64) -> KeyAnswer {
    KeyAnswer::Written(vec![offset])
}

fn unknown() -> KeyAnswer {
    KeyAnswer::Unknown(String::new())
}

/// Runs `inner` between the beginning and the end of `outer`.
fn during(mut outer: Steps, inner: Steps) -> Steps {
    let end = outer.pop();
    outer.into_iter().chain(inner).chain(end).collect()
}

/// Asserts the kinds of anomaly in a history in which write 1 puts key 0 at offset 10, followed by
/// `calls`.
#[track_caller]
fn expect(calls: &[Steps], expected: &[Name]) {
    let steps = put(1, at(10)).into_iter().chain(calls.concat());
    let steps: Vec<(u32, KeyStep)> = (0..).zip(steps).collect();
    let found = problems(&steps);
    let names: BTreeSet<Name> = found.iter().map(|problem| problem.0).collect();
    assert_eq!(names, expected.iter().copied().collect::<BTreeSet<_>>(), "{found:?}");
}

#[test]
fn a_read_returns_a_state_from_its_own_duration() {
    expect(&[get(2, Found(10, 1))], &[]);
    expect(&[during(put(2, at(11)), get(3, Found(10, 1)))], &[]);
    expect(&[during(put(2, at(11)), get(3, Found(11, 2)))], &[]);
    expect(&[put(2, unknown()), get(3, Found(10, 1)), get(4, Found(11, 2))], &[]);
    expect(&[put(2, at(11)), get(3, Found(10, 1))], &[StaleKeyRead]);
    expect(&[put(2, unknown()), get(3, Found(11, 2)), get(4, Found(10, 1))], &[StaleKeyRead]);
    expect(&[get(2, Found(11, 3)), put(3, unknown())], &[PhantomKeyRecord]);
}

#[test]
fn a_key_is_missing_only_after_a_delete() {
    expect(&[delete(2, 10, at(11)), get(3, Missing)], &[]);
    expect(&[delete(2, 10, unknown()), get(3, Missing)], &[]);
    expect(&[during(get(2, Missing), delete(3, 10, at(11)))], &[]);
    expect(&[get(2, Missing)], &[StaleKeyRead]);
    expect(&[get(2, Missing), delete(3, 10, at(11))], &[StaleKeyRead]);
    expect(&[delete(2, 10, unknown()), put(3, at(12)), get(4, Missing)], &[StaleKeyRead]);
}

#[test]
fn a_conditional_write_directly_follows_its_condition() {
    expect(&[put_if(2, Version(10), at(15)), put_if(3, Present, at(16))], &[]);
    expect(&[delete(2, 10, at(11)), put_if(3, Absent, at(12))], &[]);
    expect(&[delete(2, 10, unknown()), put_if(3, Absent, at(12))], &[]);
    expect(&[delete(2, 10, at(11)), put(3, unknown()), put_if(4, Present, at(13))], &[]);
    for calls in [
        vec![during(put_if(2, Version(10), at(11)), put_if(3, Version(10), at(12)))],
        vec![put(2, unknown()), put_if(3, Version(10), at(12)), list(4, &[(11, Some(2))])],
        vec![transaction(2, KeyAnswer::Written(Vec::new())), put_if(3, Version(10), at(12))],
        vec![put_if(2, Absent, at(11))],
        vec![delete(2, 10, at(11)), put_if(3, Present, at(12))],
    ] {
        expect(&calls, &[BrokenCondition]);
    }
}

#[test]
fn a_conflict_needs_a_condition_that_can_have_failed() {
    expect(&[put_if(2, Absent, Conflict)], &[]);
    expect(&[put(2, at(11)), transaction(3, Conflict)], &[]);
    expect(&[put(2, unknown()), put_if(3, Version(10), Conflict)], &[]);
    expect(&[during(put_if(2, Version(10), Conflict), put_if(3, Version(10), at(11)))], &[]);
    for calls in [
        vec![put_if(2, Version(10), Conflict), put(3, at(11))],
        vec![put_if(2, Present, Conflict)],
        vec![transaction(2, Conflict)],
        vec![delete(2, 10, at(11)), put_if(3, Absent, Conflict)],
        vec![put(2, KeyAnswer::Failed(String::new())), put_if(3, Version(10), Conflict)],
        vec![put(2, unknown()), put_if(3, Version(10), Conflict), put_if(4, Version(10), at(11))],
    ] {
        expect(&calls, &[FalseConflict]);
    }
}

#[test]
fn each_record_has_one_write_that_was_not_refused() {
    let failed = || KeyAnswer::Failed(String::new());
    expect(&[delete(2, 10, unknown()), list(3, &[(11, None), (10, Some(1))])], &[]);
    for calls in [
        vec![put(2, failed()), get(3, Found(11, 2))],
        vec![transaction(2, failed()), get(3, Found(11, 2))],
        vec![delete(2, 10, failed()), list(3, &[(11, None)])],
        vec![put(2, at(12)), list(3, &[(11, Some(2))])],
    ] {
        expect(&calls, &[PhantomKeyRecord]);
    }
}

#[test]
fn a_committed_write_is_not_lost() {
    let other_key = || call(3, KeyRequest::Get(1), Found(5, 2));
    let end = || vec![KeyStep::Final];
    expect(&[transaction(2, unknown()), other_key(), get(4, Found(11, 2)), end()], &[]);
    expect(&[transaction(2, unknown()), get(4, Found(10, 1)), end()], &[]);
    for calls in [
        vec![put(2, at(10))],
        vec![put(2, at(9))],
        vec![transaction(2, unknown()), other_key(), get(4, Found(10, 1)), end()],
    ] {
        expect(&calls, &[LostKeyWrite]);
    }
}

#[test]
fn a_verdict_needs_every_kind_of_result_and_the_final_reads() {
    let kinds = [
        get(1, Found(10, 1)),
        put_if(2, Present, at(11)),
        put_if(3, Absent, Conflict),
        transaction(4, KeyAnswer::Written(Vec::new())),
        vec![KeyStep::Final],
    ];
    for omitted in 0..=kinds.len() {
        let mut history = HistoryBuilder::new();
        for (_, steps) in kinds.iter().enumerate().filter(|(kind, _)| *kind != omitted) {
            for step in steps.iter().cycle().take(400) {
                history = history.info_event(Process::Observer, Operation::Keys(step.clone()));
            }
        }
        let mut index = history.index();
        Workload::Keys.describe(&mut index.header);
        assert_eq!(inconclusive_reason(&index).is_none(), omitted == kinds.len(), "{omitted}");
    }
}
