//! Judges small histories, including those of a faulty cluster, which no real run produces.

use super::*;
use crate::final_state::TopicLog;
use crate::history::{
    Content, Effect, End, Endpoint, Exchange, Fault, FaultKind, Operation, OperationKind, Outcome,
    Position, Reader, Refusal, SentRecord, hash,
};
use FindingKind::{
    Duplicates, FalseConflict, GaveUp, Lost, NotDeduplicated, OneAddress, RetryRefused, Skipped,
    Stalled,
};
use client::Acks;
use std::ops::Range;

fn at(offset: u64) -> Position {
    Position { partition: 0, offset }
}

fn exchange(kind: OperationKind, reader: Reader) -> Exchange {
    Exchange { operation: Operation::new(kind, reader), ..Exchange::default() }
}

fn write(value: u8, offset: u64) -> Exchange {
    let mut write = exchange(OperationKind::Write, Reader::Unnamed);
    write.operation.records.push(SentRecord::new(&"t".into(), None, Some(&[value])));
    write.with(|record| record.outcome = Outcome::Appended(Some(at(offset))))
}

fn fetch(offsets: Range<u64>) -> Exchange {
    let mut fetch = exchange(OperationKind::Read, Reader::Unnamed);
    fetch.operation.deliver("t", 0, offsets);
    fetch
}

fn poll(offsets: Range<u64>) -> Exchange {
    let mut poll = fetch(offsets);
    poll.operation.reader = Reader::Group("g".into());
    poll
}

fn commit(offset: u64) -> Exchange {
    let mut commit = exchange(OperationKind::Commit, Reader::Group("g".into()));
    commit.operation.commits.push(("t".into(), at(offset)));
    commit
}

fn end(epoch: i16, commits: bool) -> Exchange {
    let mut end = exchange(OperationKind::Commit, Reader::Unnamed);
    end.operation.effect =
        Some(Effect::EndsTransaction { id: "x".into(), producer: (1, epoch), commits });
    end
}

fn kill(seconds: u64) -> Fault {
    Fault {
        kind: FaultKind::Kill,
        node: Some(1),
        description: String::new(),
        began: Duration::ZERO,
        ended: Some(Duration::from_secs(seconds)),
        failover: None,
    }
}

impl Exchange {
    fn with(mut self, change: impl FnOnce(&mut SentRecord)) -> Self {
        change(&mut self.operation.records[0]);
        self
    }

    fn keyed(self) -> Self {
        self.with(|record| record.retry_token = Some(1))
    }

    fn in_epoch(self, epoch: i16) -> Self {
        self.with(|record| record.transaction = Some((1, epoch)))
    }

    fn dropped(self) -> Self {
        Self { end: End::Dropped(0), cause: Some(0), ..self }
    }

    fn through(self, node: u64, end: End) -> Self {
        Self { endpoint: Endpoint::Http(node), end, cause: (end == End::Cut).then_some(0), ..self }
    }
}

/// Judges one request per second against a log with one record per letter. A space is an offset
/// without a record, and a `~` one that was trimmed. Node 1 is dead during the first second.
fn verdict(exchanges: Vec<Exchange>, letters: &str) -> Verdict {
    verdict_with(exchanges, letters, |_| {})
}

fn verdict_with(mut exchanges: Vec<Exchange>, letters: &str, change: fn(&mut History)) -> Verdict {
    let mut now = Duration::ZERO;
    for exchange in &mut exchanges {
        (exchange.sent, exchange.ended) = (now, now);
        now += Duration::from_secs(1);
    }
    let mut log = TopicLog::default();
    for (offset, letter) in (0..).zip(letters.bytes()) {
        if letter == b'~' {
            log.starts.insert(0, offset + 1);
        } else if letter != b' ' {
            log.records.insert(at(offset), Content::of(None, Some(&[letter])));
        }
    }
    let mut history = History { exchanges, faults: vec![kill(1)], ..History::default() };
    change(&mut history);
    let state = FinalState { topics: [("t".into(), log)].into(), ..FinalState::default() };
    let ending = Ending { at: now, code: Some(0), was_stopped: true };
    judge(&history, &state, ending, Duration::from_secs(5))
}

#[track_caller]
fn expect<const N: usize>(exchanges: [Exchange; N], log: &str, expected: &[(FindingKind, u64)]) {
    let verdict = verdict(exchanges.into(), log);
    let found = verdict.violations.iter().chain(&verdict.findings);
    assert_eq!(found.map(|it| (it.kind, it.count)).collect::<Vec<_>>(), expected);
}

#[test]
fn a_missing_record_is_blamed_on_ottla_only_if_ottla_promised_to_keep_it() {
    expect([write(b'a', 0)], "a", &[]);
    expect([write(b'a', 0)], "", &[(Lost, 1)]);
    expect([write(b'a', 0)], "ba", &[(Lost, 1)]);
    expect([write(b'a', 0), write(b'b', 1)], "~", &[(Lost, 1)]);
    expect(
        [write(b'a', 0).with(|record| record.outcome = Outcome::Appended(None))],
        "b",
        &[(Lost, 1)],
    );
    for (endpoint, acks, finding) in [
        (Endpoint::Http(1), Acks::Leader, GaveUp),
        (Endpoint::Http(1), Acks::None, GaveUp),
        (Endpoint::Kafka(1), Acks::Leader, Lost),
        (Endpoint::Kafka(1), Acks::None, GaveUp),
    ] {
        let write = Exchange { endpoint, ..write(b'a', 0).with(|record| record.acks = acks) };
        expect([write], "", &[(finding, 1)]);
    }
    expect([write(b'a', 0).keyed().dropped(), write(b'b', 0).keyed()], "a", &[(GaveUp, 1)]);
    let rejected = || write(b'b', 0).with(|record| record.outcome = Outcome::Rejected);
    expect([write(b'a', 0).keyed(), rejected()], "a", &[]);
    expect([write(b'a', 0).keyed(), rejected().keyed()], "a", &[(GaveUp, 1)]);
    assert_eq!(verdict(vec![write(b'a', 0)], "").conclusion(), Conclusion::OttlaFailed);
}

#[test]
fn a_duplicate_is_blamed_on_ottla_only_if_the_retry_was_idempotent() {
    expect([write(b'a', 0).keyed().dropped(), write(b'a', 0).keyed()], "a", &[]);
    expect(
        [write(b'a', 0).keyed().dropped(), write(b'a', 1).keyed()],
        "aa",
        &[(NotDeduplicated, 1)],
    );
    expect([write(b'a', 0).dropped(), write(b'a', 1)], "aa", &[(Duplicates, 1)]);
    expect([write(b'a', 0).dropped(), write(b'a', 1)], "~a", &[(Duplicates, 1)]);

    let encoded =
        |offset| write(b'a', offset).with(|record| record.content = Content::Unencoded(1));
    expect([encoded(0).dropped(), encoded(1)], "xx", &[(Duplicates, 1)]);

    let unsent = write(b'b', 0).with(|record| record.outcome = Outcome::NotSent).dropped();
    expect([write(b'a', 0), unsent, write(b'a', 1), write(b'b', 2)], "aab", &[(Duplicates, 1)]);

    let mut partial = write(b'a', 0);
    partial.operation.error = Some(Refusal { message: String::new(), is_retriable: true });
    expect([partial.clone()], "a", &[]);
    expect([partial.clone().keyed(), write(b'a', 0).keyed()], "a", &[]);
    expect([partial.clone().keyed(), write(b'a', 1)], "aa", &[(Duplicates, 1)]);
    expect([partial, write(b'a', 1)], "aa", &[(Duplicates, 1)]);
}

#[test]
fn a_conflict_with_the_programs_own_write_is_a_finding() {
    let stored = || write(b'a', 0).dropped();
    let conflict = || write(b'a', 0).with(|record| record.outcome = Outcome::Conflict);
    let unknown = || stored().with(|it| it.outcome = Outcome::Unknown);
    let in_transaction = stored().with(|it| it.outcome = Outcome::Appended(None));
    expect([stored(), conflict()], "a", &[(FalseConflict, 1)]);
    expect([stored(), conflict()], "~", &[(FalseConflict, 1)]);
    expect([unknown(), conflict()], "a", &[(FalseConflict, 1)]);
    expect([in_transaction, conflict()], "a", &[(FalseConflict, 1)]);
    expect([stored().keyed(), conflict()], "a", &[(FalseConflict, 1)]);
    expect([stored().keyed(), conflict().keyed()], "a", &[(RetryRefused, 1)]);
    expect([unknown().keyed(), conflict().keyed()], "a", &[]);
    expect([unknown(), conflict()], "b", &[]);

    let kill = |history: &mut History| history.faults[0].kind = FaultKind::KillProgram;
    assert!(verdict_with(vec![stored(), conflict()], "a", kill).findings.is_empty());
}

#[test]
fn an_ordinary_conflict_is_not_reported() {
    let conflict = write(b'a', 0).with(|record| record.outcome = Outcome::Conflict);
    let verdict = verdict(vec![conflict.keyed(), write(b'b', 0).keyed()], "b");
    assert_eq!(verdict.conclusion(), Conclusion::Passed);
    assert!(verdict.notes.is_empty(), "{:?}", verdict.notes);
}

#[test]
fn a_transactional_record_counts_once_its_commit_is_acknowledged() {
    let first = || write(b'a', 0).in_epoch(0);
    expect([first()], "", &[]);
    expect([first().dropped(), end(0, false)], "", &[(GaveUp, 1)]);
    expect([first(), end(0, true)], "", &[(Lost, 1)]);
    expect([first(), end(0, false), write(b'a', 2).in_epoch(0), end(0, true)], "  a", &[]);
    expect([first(), end(0, true).dropped(), end(0, true)], "a", &[]);
    let again = write(b'a', 2).in_epoch(1);
    expect([first(), end(0, true).dropped(), again, end(1, true)], "a a", &[(Duplicates, 1)]);
}

#[test]
fn a_reader_must_not_pass_records_that_it_has_not_received() {
    expect([poll(0..2).dropped(), poll(0..4), commit(4)], "abcd", &[]);
    expect([poll(0..2).dropped(), poll(2..4), commit(4)], "abcd", &[(Skipped, 2)]);
    expect([poll(0..2).dropped(), fetch(0..4), poll(2..4), commit(4)], "abcd", &[(Skipped, 2)]);
    expect([poll(2..4), commit(4)], "abcd", &[]);
    expect([fetch(0..1), commit(4)], "abcd", &[(Skipped, 3)]);
    expect([poll(0..1), poll(3..4), commit(5)], "a  d ", &[]);
    expect([poll(0..1), commit(2), poll(1..2)], "ab", &[(Skipped, 1)]);
    expect([fetch(3..4), commit(4)], "abcd", &[]);
    expect([fetch(0..1), fetch(3..4)], "abcd", &[(Skipped, 2)]);
    expect(
        [fetch(0..1), commit(1), fetch(1..2).dropped(), fetch(3..4), commit(4)],
        "abcd",
        &[(Skipped, 2)],
    );
    expect([fetch(0..1).dropped(), fetch(1..2)], "ab", &[(Skipped, 1)]);
    expect([fetch(0..1), fetch(1..2).dropped()], "ab", &[]);

    let by_key = |offsets| {
        let mut read = fetch(offsets);
        read.operation.reader = Reader::Keys;
        read
    };
    expect([by_key(0..1), by_key(1..2).dropped(), by_key(3..4)], "abcd", &[]);
    expect([fetch(0..1), by_key(1..3), fetch(3..4)], "abcd", &[(Skipped, 2)]);
}

#[test]
fn a_program_must_fail_over_and_resume() {
    let cut = || fetch(0..0).through(1, End::Cut);
    expect([cut(), fetch(0..1).through(2, End::Answered)], "a", &[]);
    expect([cut(), fetch(0..1).through(1, End::Answered)], "a", &[(OneAddress, 1)]);

    let idle = Exchange::default;
    let lost = || fetch(0..1).dropped();
    let mut expired = poll(0..0);
    expired.operation.error = Some(Refusal { message: String::new(), is_retriable: false });
    expect([poll(0..1).dropped(), expired, idle(), idle(), idle(), idle()], "a", &[(Stalled, 1)]);
    let long_poll = |history: &mut History| history.exchanges[1].ended = Duration::from_secs(30);
    assert!(verdict_with(vec![lost(), fetch(0..1)], "a", long_poll).findings.is_empty());

    expect([lost(), idle(), idle(), idle(), idle(), fetch(0..1)], "a", &[]);
    expect([lost(), idle(), idle(), idle(), idle(), write(b'a', 0)], "a", &[(Stalled, 1)]);
    expect(
        [commit(0).dropped(), idle(), idle(), idle(), idle(), fetch(0..1)],
        "a",
        &[(Stalled, 1)],
    );
}

#[test]
fn a_run_that_cannot_be_checked_does_not_pass() {
    let idle = Exchange::default;
    let mut undecoded = idle();
    undecoded.operation.effect = Some(Effect::Undecoded("something"));
    for (exchanges, log, conclusion) in [
        (vec![write(b'a', 0)], "a", Conclusion::Passed),
        (vec![], "", Conclusion::Inconclusive),
        (vec![fetch(0..0)], "", Conclusion::Inconclusive),
        (vec![idle(), idle(), write(b'a', 0)], "a", Conclusion::Inconclusive),
        (vec![write(b'a', 0), undecoded], "a", Conclusion::Inconclusive),
        (
            vec![write(b'a', 0), write(b'a', 1).dropped(), write(b'a', 2)],
            "aaa",
            Conclusion::Inconclusive,
        ),
    ] {
        assert_eq!(verdict(exchanges.clone(), log).conclusion(), conclusion, "{exchanges:?}");
    }
}

#[test]
fn a_record_of_the_feed_is_no_duplicate_of_the_program() {
    let requeued = vec![write(b'a', 1).keyed().dropped(), write(b'a', 1).keyed()];
    let verdict = verdict_with(requeued, "aa", |history| history.fed.extend([("t".into(), at(0))]));
    assert_eq!(verdict.conclusion(), Conclusion::Passed);
}

#[test]
fn a_killed_program_need_not_retry_but_must_not_start_over() {
    let kill = |history: &mut History| history.faults[0].kind = FaultKind::KillProgram;
    let mut input = fetch(0..1);
    input.operation.deliveries[0].topic = "input".into();
    let unsent = write(b'a', 0).with(|record| record.outcome = Outcome::NotSent).dropped();
    for (exchanges, log, findings) in [
        (vec![unsent], "", 0),
        (vec![write(b'a', 0), write(b'a', 1)], "aa", 1),
        (vec![write(b'a', 0), write(b'a', 1), write(b'a', 2)], "aaa", 0),
        (vec![write(b'a', 0), input, write(b'a', 1)], "aa", 0),
    ] {
        assert_eq!(
            verdict_with(exchanges.clone(), log, kill).findings.len(),
            findings,
            "{exchanges:?}"
        );
    }
}

#[test]
fn giving_up_during_an_unplanned_long_outage_is_inconclusive() {
    for (seconds, conclusion) in [(6, Conclusion::ProgramFailed), (60, Conclusion::Inconclusive)] {
        let mut verdict =
            verdict(vec![write(b'a', 0).with(|it| it.outcome = Outcome::NotSent).dropped()], "");
        let history = History { faults: vec![kill(seconds)], ..History::default() };
        excuse_overload(&history, Duration::from_secs(4), &mut verdict);
        assert_eq!(verdict.conclusion(), conclusion);
    }
}

/// Returns the key and the value of `k=v`, or of the tombstone `k`.
fn key_and_value(text: &str) -> (Option<&[u8]>, Option<&[u8]>) {
    let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
    (Some(key.as_bytes()), value.map(str::as_bytes))
}

/// Judges acknowledged writes against a compacted log, in which `-` is an offset without a record.
fn judge_compacted(written: &str, stored: &str, change: fn(&mut SentRecord)) -> Conclusion {
    let exchanges = (0..).zip(written.split(' ')).map(|(offset, text)| {
        let (key, value) = key_and_value(text);
        let outcome = Outcome::Appended(Some(at(offset)));
        let record = SentRecord { outcome, ..SentRecord::new(&"t".into(), key, value) };
        let time = Duration::from_secs(offset);
        let write = write(0, offset).with(|sent| *sent = record).with(change);
        Exchange { sent: time, ended: time, ..write }
    });
    let mut log = TopicLog { is_compacted: true, ..TopicLog::default() };
    for (offset, text) in (0..).zip(stored.split(' ')).filter(|(_, text)| *text != "-") {
        let (key, value) = key_and_value(text);
        log.add(at(offset), key, value);
    }
    let history =
        History { exchanges: exchanges.collect(), faults: vec![kill(1)], ..History::default() };
    let state = FinalState { topics: [("t".into(), log)].into(), ..FinalState::default() };
    let ending = Ending { at: Duration::from_secs(9), code: Some(0), was_stopped: true };
    judge(&history, &state, ending, Duration::from_secs(5)).conclusion()
}

#[test]
fn a_missing_record_of_a_compacted_topic_needs_a_later_one_with_its_key() {
    let without_acks = |record: &mut SentRecord| {
        (record.acks, record.outcome) = (Acks::None, Outcome::Appended(None));
    };
    for (written, stored, passes) in [
        ("a=1 a=2", "- a=2", true),
        ("a=1 a=2 a=1", "- - a=1", true),
        ("a=1 a", "- a", true),
        ("a=1 a b=1", "- - b=1", true),
        ("a=1 b=1", "- b=1", false),
        ("a=1 a=2", "a=1 -", false),
        ("a=1 a=2", "- -", false),
        ("a=1 a", "a=1 -", false),
        ("a a=1", "- -", false),
    ] {
        let expected = |failure| if passes { Conclusion::Passed } else { failure };
        let case = format!("{written} stored as {stored}");
        let acknowledged = judge_compacted(written, stored, |_| {});
        assert_eq!(acknowledged, expected(Conclusion::OttlaFailed), "{case}");
        let unacknowledged = judge_compacted(written, stored, without_acks);
        assert_eq!(unacknowledged, expected(Conclusion::ProgramFailed), "{case}");
    }
}

#[test]
fn a_record_whose_fate_the_log_cannot_show_prevents_a_pass() {
    let encode = |it: &mut SentRecord| it.content = Content::Unencoded(hash(it.content));
    assert_eq!(judge_compacted("a=1 a=2", "- x=y", encode), Conclusion::Passed);
    assert_eq!(judge_compacted("a=1 b=1", "- x=y", encode), Conclusion::Inconclusive);
    expect([write(b'a', 0).with(encode), write(b'b', 0).with(encode)], "x", &[(Lost, 1)]);

    let unplaced = write(b'a', 0).with(|record| record.outcome = Outcome::Appended(None));
    for (exchanges, conclusion) in [
        (vec![write(b'a', 0)], Conclusion::Passed),
        (vec![unplaced], Conclusion::Inconclusive),
        (vec![poll(0..1).dropped(), poll(0..2), commit(2)], Conclusion::Passed),
        (vec![poll(0..1).dropped(), poll(1..2), commit(2)], Conclusion::Inconclusive),
    ] {
        assert_eq!(verdict(exchanges.clone(), "~b").conclusion(), conclusion, "{exchanges:?}");
    }
}

#[test]
fn the_examples_of_a_finding_show_every_cause() {
    let mut verdict = Verdict::default();
    for cause in [[0; 50].as_slice(), &[1, 1, 2]].concat() {
        verdict.report(mistakes::NO_HTTP_RETRY, 1, String::new(), Some(cause));
    }
    let mut causes: Vec<_> = verdict.findings[0].examples.iter().map(|it| it.fault).collect();
    assert!(causes.len() < 50);
    causes.dedup();
    assert_eq!(causes, [Some(1), Some(2), Some(3)]);
}

#[test]
fn only_a_request_after_a_failure_resumes_the_program() {
    let during = |sent, ended, exchange| Exchange {
        sent: Duration::from_secs(sent),
        ended: Duration::from_secs(ended),
        ..exchange
    };
    let resumed = |later: Vec<Exchange>| -> Vec<_> {
        let exchanges = [vec![during(1, 2, fetch(0..1).dropped())], later].concat();
        let history = History { exchanges, ..History::default() };
        interruptions(&history)
            .iter()
            .map(|interruption| interruption.resumed.map(|at| at.as_secs()))
            .collect()
    };
    let concurrent = || during(1, 2, fetch(0..0));
    assert_eq!(resumed(vec![concurrent(), during(4, 5, fetch(0..1))]), [Some(5)]);
    assert_eq!(resumed(vec![concurrent()]), [None]);
    assert_eq!(resumed(vec![during(1, 30, fetch(0..0))]), [], "a long poll went on");
}
