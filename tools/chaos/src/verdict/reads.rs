//! Compares the records that reached the program with the offsets that it committed.
//!
//! A fetch names no group, so a group that does not poll over HTTP is credited with all fetches of
//! the partition. Two such groups can therefore hide each other's mistakes.

use super::finding::Verdict;
use super::mistakes::{self, Mistake};
use crate::final_state::{FinalState, TopicLog};
use crate::history::{Effect, End, FaultId, History, Name, Position, Reader, Span};
use cli::size::{Count, pluralize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of records in all responses.
const DELIVERIES_MAX: u64 = 10_000_000;

/// A reader, a topic and a partition.
type Key = (Reader, Name, u32);
/// The offsets that a group committed for one partition, each with its time.
type Commits = Vec<(Duration, u64)>;

/// The records of one partition that the nodes sent to one reader.
#[derive(Debug, Default)]
struct Deliveries {
    /// The offset at which the first response began.
    start: Option<u64>,
    /// When each record first reached the program.
    received: BTreeMap<u64, Duration>,
    repeated: BTreeSet<u64>,
    /// The records of the dropped responses.
    dropped: BTreeMap<u64, FaultId>,
}

pub(super) fn check(history: &History, state: &FinalState, verdict: &mut Verdict) {
    let Some(deliveries) = deliveries(history, state) else {
        let limit = pluralize(DELIVERIES_MAX, "record");
        return verdict.unchecked.push(format!("The program read more than {limit}."));
    };
    let mut reported = BTreeSet::new();
    let none = Deliveries::default();
    let all_commits = commits(history, state, verdict);
    for (key, commits) in &all_commits {
        let (_, topic, partition) = key;
        let Some(log) = state.topics.get(topic) else { continue };
        let unnamed = (Reader::Unnamed, Arc::clone(topic), *partition);
        let polled = deliveries.get(key);
        let read = polled.or(deliveries.get(&unnamed)).unwrap_or(&none);
        let groups = all_commits.keys().filter(|key| (&key.1, &key.2) == (topic, partition));
        let start = match (polled, commits.first()) {
            (Some(polled), _) => polled.start,
            // If only one group commits here, the unnamed fetches show its position before its
            // first commit.
            (None, Some(&(time, offset))) if groups.count() == 1 => read.last_before(time, offset),
            (None, _) => None,
        };
        let skipped = passed_unread(log, *partition, start, commits, read);
        if polled.is_none() && !skipped.is_empty() {
            reported.insert(unnamed);
        }
        let wrong_read =
            if polled.is_some() { mistakes::UNCONFIRMED_POLL } else { mistakes::COMMIT_TOO_FAR };
        report(key, &skipped, read, wrong_read, verdict);
    }
    for (key, read) in &deliveries {
        if let (Reader::Unnamed, topic, partition) = key
            && let Some(log) = state.topics.get(topic)
            && !reported.contains(key)
        {
            report(key, &read.holes(log, *partition), read, mistakes::RESUMED_TOO_LATE, verdict);
        }
    }
    check_trimmed_losses(history, state, verdict);
    add_counts(&deliveries, state, verdict);
}

/// Finds the dropped responses that were never repeated, and whose records are trimmed. The other
/// checks see only the records of the final log, so they cannot tell whether those were skipped.
fn check_trimmed_losses(history: &History, state: &FinalState, verdict: &mut Verdict) {
    let spans = |is_dropped: bool| {
        let reads = history.exchanges.iter().filter(move |exchange| {
            matches!(exchange.end, End::Dropped(_)) == is_dropped
                && matches!(exchange.operation.reader, Reader::Unnamed | Reader::Group(_))
        });
        reads
            .map(|it| &it.operation)
            .flat_map(|operation| operation.deliveries.iter().map(|span| (&operation.reader, span)))
    };
    let mut topics = BTreeSet::new();
    for (reader, Span { topic, partition, offsets }) in spans(true) {
        let first = Position { partition: *partition, offset: offsets.start };
        let repeats = |(other, span): (&Reader, &Span)| {
            (other, &span.topic, span.partition) == (reader, topic, first.partition)
                && span.offsets.contains(&first.offset)
        };
        if state.topics.get(topic).is_some_and(|log| log.is_trimmed(first))
            && !spans(false).any(repeats)
        {
            topics.insert(topic);
        }
    }
    verdict.unchecked.extend(topics.into_iter().map(|topic| {
        format!("Records of {topic} were trimmed after a lost response, which hides skipped ones.")
    }));
}

/// Returns the deliveries to each reader, unless there are too many.
fn deliveries(history: &History, state: &FinalState) -> Option<BTreeMap<Key, Deliveries>> {
    let mut room = DELIVERIES_MAX;
    let mut all = BTreeMap::<Key, Deliveries>::new();
    for exchange in &history.exchanges {
        for span in &exchange.operation.deliveries {
            let Some(log) = state.topics.get(&span.topic) else { continue };
            let key = (exchange.operation.reader.clone(), Arc::clone(&span.topic), span.partition);
            let read = all.entry(key).or_default();
            read.start.get_or_insert(span.offsets.start);
            for offset in log.offsets(span.partition, span.offsets.clone()) {
                room = room.checked_sub(1)?;
                if let End::Dropped(fault) = exchange.end {
                    read.dropped.insert(offset, fault);
                } else if let Entry::Vacant(entry) = read.received.entry(offset) {
                    entry.insert(exchange.ended);
                } else {
                    read.repeated.insert(offset);
                }
            }
        }
    }
    Some(all)
}

/// Returns the explicit commits, followed by the final offsets, which cover all other commits.
fn commits(history: &History, state: &FinalState, verdict: &mut Verdict) -> BTreeMap<Key, Commits> {
    let mut all = BTreeMap::<Key, Commits>::new();
    let mut used = BTreeSet::new();
    let mut reset = BTreeSet::new();
    for exchange in &history.exchanges {
        let operation = &exchange.operation;
        for (topic, position) in &operation.commits {
            let key = (operation.reader.clone(), Arc::clone(topic), position.partition);
            all.entry(key).or_default().push((exchange.sent, position.offset));
        }
        if let Reader::Group(group) = &operation.reader {
            used.insert(group);
        }
        if let Some(Effect::ResetsGroups(groups)) = &operation.effect {
            reset.extend(groups.iter().filter(|group| used.contains(group)));
        }
    }
    for (group, offsets) in &state.committed {
        for (topic, position) in offsets {
            let key = (Reader::Group(Arc::clone(group)), Arc::clone(topic), position.partition);
            all.entry(key).or_default().push((Duration::MAX, position.offset));
        }
    }
    for group in reset {
        all.retain(|(reader, ..), _| *reader != Reader::Group(Arc::clone(group)));
        let reason =
            format!("The program reset or deleted group {group}, which hides skipped records.");
        verdict.unchecked.push(reason);
    }
    all
}

/// Returns the records that a commit passed before they had reached the program. The group may
/// begin anywhere: at `start`, or else at its first commit.
fn passed_unread(
    log: &TopicLog,
    partition: u32,
    start: Option<u64>,
    commits: &[(Duration, u64)],
    read: &Deliveries,
) -> Vec<u64> {
    let mut skipped = BTreeSet::new();
    let mut position = start;
    for &(time, committed) in commits {
        let passed = log.offsets(partition, position.unwrap_or(committed)..committed);
        skipped.extend(passed.filter(|it| read.received.get(it).is_none_or(|at| *at > time)));
        position = Some(committed);
    }
    skipped.into_iter().collect()
}

impl Deliveries {
    /// Returns the highest offset below `end` that had reached the program at `time`.
    fn last_before(&self, time: Duration, end: u64) -> Option<u64> {
        self.received.range(..end).rfind(|(_, at)| **at <= time).map(|(offset, _)| *offset)
    }

    /// Returns the records that never arrived, although earlier and later ones were sent.
    fn holes(&self, log: &TopicLog, partition: u32) -> Vec<u64> {
        let last = self.received.keys().next_back().copied().unwrap_or_default();
        let passed = log.offsets(partition, self.start.unwrap_or(last)..last);
        passed.filter(|offset| !self.received.contains_key(offset)).collect()
    }
}

/// Reports each run of skipped offsets, as `wrong_read` unless only a commit explains it.
fn report(
    key: &Key,
    skipped: &[u64],
    read: &Deliveries,
    wrong_read: Mistake,
    verdict: &mut Verdict,
) {
    let (reader, topic, partition) = key;
    let arrived = |offset: &u64| read.received.contains_key(offset);
    let causes_differ =
        |a, b| read.dropped.get(&a).zip(read.dropped.get(&b)).is_some_and(|(a, b)| a != b);
    for run in
        skipped.chunk_by(|a, b| a + 1 == *b && arrived(a) == arrived(b) && !causes_differ(*a, *b))
    {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
        let offsets = if first == last {
            format!("offset {first}")
        } else {
            format!("offsets {first} to {last}")
        };
        let consequence = match (reader, arrived(first)) {
            (Reader::Group(group), true) => {
                format!(
                    "committed by group {group} before the delivery, so a crash would lose data"
                )
            }
            (Reader::Group(group), false) => {
                format!("committed by group {group}, but never received")
            }
            _ => "never received".to_owned(),
        };
        let cause =
            run.iter().find_map(|it| read.dropped.get(it)).copied().filter(|_| !arrived(first));
        let is_commit = cause.is_none() && *reader != Reader::Unnamed;
        let mistake = if is_commit { mistakes::COMMIT_TOO_FAR } else { wrong_read };
        let text = format!("{topic}-{partition} {offsets}: {consequence}");
        verdict.report(mistake, last - first + 1, text, cause);
    }
}

/// Counts deliveries and redeliveries. At-least-once delivery allows the latter.
fn add_counts(deliveries: &BTreeMap<Key, Deliveries>, state: &FinalState, verdict: &mut Verdict) {
    let mut totals = BTreeMap::<_, (usize, usize)>::new();
    for ((reader, topic, _), read) in deliveries {
        let (received, repeated) = totals.entry((reader, topic)).or_default();
        *received += read.received.len();
        *repeated += read.repeated.len();
    }
    for ((reader, topic), (received, repeated)) in totals {
        verdict.delivered += u64::try_from(received).unwrap_or_default();
        let subject = match reader {
            Reader::Unnamed => "The program fetched".to_owned(),
            Reader::Keys => "Reads by key returned".to_owned(),
            Reader::Group(group) => format!("Group {group} received"),
            Reader::Queue(queue) => format!("The workers of queue {queue} received"),
        };
        let stored =
            pluralize(state.topics.get(topic).map_or(0, |log| log.records.len()), "record");
        let repeats = match (reader, repeated) {
            (Reader::Keys, _) | (_, 0) => String::new(),
            _ => format!(
                ", and {} more than once, as at-least-once delivery allows",
                pluralize(repeated, "record")
            ),
        };
        let received = Count(u64::try_from(received).unwrap_or_default());
        verdict.notes.push(format!("{subject} {received} of {stored} in {topic}{repeats}."));
    }
    for queue in &state.queues {
        let counts = &queue.counts;
        verdict.notes.push(format!(
            "Queue {}: {} acknowledged, {} dead, {} expired, {} unfinished.",
            queue.name,
            Count(counts.acknowledged_total),
            Count(counts.dead_total),
            Count(counts.expired_total),
            Count(counts.backlog()),
        ));
    }
}
