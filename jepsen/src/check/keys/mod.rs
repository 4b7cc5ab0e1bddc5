//! The checks of the `keys` workload. Offsets order the records of a key and values identify their
//! writes, so linearizability needs no search: each request must take effect at or after the newest
//! record that was seen before it began, and before any write that began after its end.

mod register;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::anomaly::{Evidence, Findings, Name};
use super::outcomes::Outcomes;
use crate::history::keys::{Condition, KeyAnswer, KeyCoverage, KeyRequest, KeyStep};
use crate::index::Index;
use crate::workload::Workload;
use register::{Record, Register};

/// An anomaly, with the events that show it and its description.
type Problem = (Name, [u32; 3], String);

/// A request, from its beginning to its end.
#[derive(Clone, Copy)]
struct Call<'a> {
    began: u32,
    request: &'a KeyRequest,
    end: Option<(u32, &'a KeyAnswer)>,
}

#[derive(Default)]
struct Checker<'a> {
    calls: BTreeMap<u64, Call<'a>>,
    registers: BTreeMap<u8, Register>,
    has_final: bool,
    problems: Vec<Problem>,
}

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (name, events, what) in problems(index.key_steps()) {
        findings.add(index, name, None, &Evidence::events(&events.map(Some)), || what);
    }
    findings
}

/// Counts the requests by outcome. A conflict counts as a failure.
pub(super) fn outcomes(index: &Index) -> BTreeMap<&'static str, Outcomes> {
    let mut all = BTreeMap::<_, Outcomes>::new();
    for (_, step) in index.key_steps() {
        let KeyStep::Ended(_, request, answer) = step else { continue };
        let name = match request {
            KeyRequest::Get(_) => "get-key",
            KeyRequest::List(_) => "list-key",
            KeyRequest::Write(writes) if writes.len() > 1 => "key-transaction",
            KeyRequest::Write(_) => "write-key",
        };
        let outcomes = all.entry(name).or_default();
        match answer {
            KeyAnswer::Found(..)
            | KeyAnswer::Missing
            | KeyAnswer::Listed(_)
            | KeyAnswer::Written(_) => outcomes.ok += 1,
            KeyAnswer::Conflict | KeyAnswer::Failed(_) => outcomes.fail += 1,
            KeyAnswer::Unknown(_) => outcomes.info += 1,
        }
    }
    all
}

/// Returns why a history of this workload proves too little, if it does.
pub(super) fn inconclusive_reason(index: &Index) -> Option<String> {
    if index.header.workload != Workload::Keys.to_string() {
        return None;
    }
    let mut coverage = KeyCoverage::default();
    for (_, step) in index.key_steps() {
        coverage.add(step);
    }
    let has_final = index.key_steps().iter().any(|(_, step)| *step == KeyStep::Final);
    let unread = (!has_final).then(|| "the keys were not read on every node at the end".to_owned());
    coverage.shortfall().or(unread)
}

/// Returns the anomalies in steps that are in the order of their events.
fn problems(steps: &[(u32, KeyStep)]) -> Vec<Problem> {
    let mut checker = Checker::default();
    for (event, step) in steps {
        checker.add_step(*event, step);
    }
    let calls = std::mem::take(&mut checker.calls);
    for (id, call) in &calls {
        checker.settle_write(*id, *call);
    }
    for (id, call) in &calls {
        checker.check_placement(*id, *call);
        checker.check_answer(*id, *call);
    }
    checker.check_tombstones();
    checker.problems
}

impl Call<'_> {
    /// Returns the events of this request, and another one.
    fn events_with(self, other: u32) -> [u32; 3] {
        [self.began, self.end.map_or(self.began, |(ended, _)| ended), other]
    }
}

impl<'a> Checker<'a> {
    fn add_step(&mut self, event: u32, step: &'a KeyStep) {
        match step {
            KeyStep::Began(id, request) => {
                self.calls.insert(*id, Call { began: event, request, end: None });
            }
            KeyStep::Ended(id, request, answer) => {
                if let Some(call) = self.calls.get_mut(id) {
                    call.end = Some((event, answer));
                }
                self.add_answer(event, *id, request, answer);
            }
            KeyStep::Final => self.has_final = true,
        }
    }

    fn add_answer(&mut self, event: u32, id: u64, request: &KeyRequest, answer: &KeyAnswer) {
        match (request, answer) {
            (KeyRequest::Get(key), KeyAnswer::Found(offset, value)) => {
                self.observe(event, *key, (*offset, Some(*value)), Some(*value));
            }
            (KeyRequest::List(key), KeyAnswer::Listed(records)) => {
                for record in records {
                    self.observe(event, *key, *record, record.1);
                }
            }
            (KeyRequest::Write(writes), KeyAnswer::Written(offsets)) => {
                for (write, offset) in writes.iter().zip(offsets) {
                    let value = (!write.deletes).then_some(id);
                    self.observe(event, write.key, (*offset, value), Some(id));
                }
            }
            _ => {}
        }
    }

    /// Adds a record that a response has shown. Only earlier requests are known at this point.
    fn observe(&mut self, event: u32, key: u8, record: (u64, Option<u64>), writer: Option<u64>) {
        let (offset, value) = record;
        let call = writer.and_then(|id| self.calls.get(&id));
        let call = call.filter(|call| {
            call.request.writes().iter().any(|it| it.key == key && it.deletes == value.is_none())
        });
        let sent = call.map(|call| call.began);
        let register = self.registers.entry(key).or_default();
        if register.floors.last().is_none_or(|(_, floor)| *floor < offset) {
            register.floors.push((event, offset));
        }
        let known = register.records.entry(offset).or_insert(Record { value, seen: event, sent });
        let events = [known.seen, sent.unwrap_or(event), event];
        if known.value != value || known.sent.zip(sent).is_some_and(|(old, new)| old != new) {
            let what = format!("key {key} had two different records at offset {offset}");
            self.problems.push((Name::LostKeyWrite, events, what));
            return;
        }
        known.sent = known.sent.or(sent);
        let Some(id) = writer else { return };
        if sent.is_none() {
            let what = format!("key {key} had value {id} before any client had sent it");
            self.problems.push((Name::PhantomKeyRecord, events, what));
            return;
        }
        let first = *register.offsets.entry(id).or_insert(offset);
        if first != offset {
            let what = format!("write {id} of key {key} is at the offsets {first} and {offset}");
            self.problems.push((Name::PhantomKeyRecord, events, what));
        }
    }

    /// Decides from the whole history whether a write is committed, and updates its registers.
    fn settle_write(&mut self, id: u64, call: Call<'_>) {
        let is_refused = matches!(call.end, Some((_, KeyAnswer::Conflict | KeyAnswer::Failed(_))));
        // One visible record shows that its whole transaction is committed.
        let is_committed = matches!(call.end, Some((_, KeyAnswer::Written(_))))
            || self.registers.values().any(|register| register.offsets.contains_key(&id));
        for write in call.request.writes() {
            let key = write.key;
            let register = self.registers.entry(key).or_default();
            let offset = register.offsets.get(&id).copied();
            if is_refused {
                if let Some(record) = offset.and_then(|it| register.records.get(&it)) {
                    let what = format!("write {id} of key {key} was refused, but is visible");
                    let events = call.events_with(record.seen);
                    self.problems.push((Name::PhantomKeyRecord, events, what));
                }
                continue;
            }
            if offset.is_none() {
                register.unlocated.push((call.began, *write));
            }
            let Some(version) = write.version().filter(|_| is_committed) else { continue };
            if let Some(rival) = register.successors.insert(version, call.began) {
                let what = format!("two writes of key {key} succeeded from version {version}");
                self.problems.push((Name::BrokenCondition, call.events_with(rival), what));
            }
            if let Some(&(seen, newest)) = register.floors.last()
                && self.has_final
                && offset.is_none()
                && newest <= version
            {
                let what = format!("write {id} is committed, but key {key} ends at {newest}");
                self.problems.push((Name::LostKeyWrite, call.events_with(seen), what));
            }
        }
    }

    /// Checks the known records of a write against real time and against its conditions.
    fn check_placement(&mut self, id: u64, call: Call<'_>) {
        for write in call.request.writes() {
            let key = write.key;
            let Some(register) = self.registers.get(&key) else { continue };
            let Some(&offset) = register.offsets.get(&id) else { continue };
            let Some(record) = register.records.get(&offset) else { continue };
            if let Some((seen, floor)) = register.floor(call.began)
                && offset <= floor
            {
                let what = format!("key {key} had reached {floor}, but write {id} is at {offset}");
                self.problems.push((Name::LostKeyWrite, call.events_with(seen), what));
            }
            if let Some(condition) = write.condition
                && !register.may_hold(condition, offset, record.seen)
            {
                let previous = register.previous(offset);
                let seen = previous.and_then(|it| register.records.get(&it)).unwrap_or(record).seen;
                let what = format!(
                    "write {id} of key {key} required {condition:?}, but is at offset {offset} \
                     after {previous:?}"
                );
                self.problems.push((Name::BrokenCondition, call.events_with(seen), what));
            }
        }
    }

    /// Checks that some state during a request explains a read's result, or a conflict.
    fn check_answer(&mut self, id: u64, call: Call<'_>) {
        let Some((ended, answer)) = call.end else { return };
        let may_fail = |key: u8, condition: Condition| {
            self.registers.get(&key).is_none_or(|it| it.may_fail(condition, call.began, ended))
        };
        let floor = |key: u8| self.registers.get(&key).and_then(|it| it.floor(call.began));
        let problem = match (call.request, answer) {
            (&KeyRequest::Get(key), KeyAnswer::Found(offset, _)) => {
                floor(key).filter(|(_, newest)| offset < newest).map(|(seen, newest)| {
                    let what = format!("key {key} had reached {newest}, but a read got {offset}");
                    (Name::StaleKeyRead, call.events_with(seen), what)
                })
            }
            (&KeyRequest::Get(key), KeyAnswer::Missing) if !may_fail(key, Condition::Present) => {
                floor(key).map(|(seen, newest)| {
                    let what = format!("key {key} had a value at {newest}, but a read got 404");
                    (Name::StaleKeyRead, call.events_with(seen), what)
                })
            }
            (KeyRequest::Write(writes), KeyAnswer::Conflict) => {
                let is_explained = writes
                    .iter()
                    .any(|write| write.condition.is_some_and(|it| may_fail(write.key, it)));
                (!is_explained).then(|| {
                    let what = format!("write {id} got 412, but its conditions held throughout");
                    (Name::FalseConflict, call.events_with(ended), what)
                })
            }
            _ => None,
        };
        self.problems.extend(problem);
    }

    /// Checks that a delete from the preceding version explains each unacknowledged tombstone.
    fn check_tombstones(&mut self) {
        for (key, register) in &self.registers {
            for (offset, record) in &register.records {
                if record.value.is_some() || record.sent.is_some() {
                    continue;
                }
                let previous = register.previous(*offset);
                let is_explained = register.unlocated.iter().any(|(sent, write)| {
                    write.deletes && write.version() == previous && *sent < record.seen
                });
                if !is_explained {
                    let what = format!("no delete explains the tombstone of key {key} at {offset}");
                    self.problems.push((Name::PhantomKeyRecord, [record.seen; 3], what));
                }
            }
        }
    }
}
