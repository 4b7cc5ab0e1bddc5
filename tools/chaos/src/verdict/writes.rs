//! Compares the program's writes with the final logs.

use super::attempts::{self, Sent};
use super::fate::{self, Attempt, Fate, Status};
use super::finding::Verdict;
use super::mistakes::{self, Mistake};
use super::producer::Producer;
use super::removal::{Removal, Removals};
use crate::final_state::{FinalState, TopicLog};
use crate::history::{Content, FaultId, History, Name, Outcome, Position, clock};
use cli::size::pluralize;
use copy::text::first_names;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// The check of one topic.
struct TopicCheck<'a> {
    producer: &'a Producer,
    topic: &'a Name,
    log: &'a TopicLog,
    /// The places of all copies of each record, except those that a feed wrote.
    places: HashMap<Content, Vec<Position>>,
    removals: Removals<'a>,
    /// The last content that was acknowledged at each position, among those that the node encodes.
    encoded: HashMap<Position, (usize, Content)>,
    /// The retry tokens that the program used for different records.
    reused_tokens: HashSet<u64>,
    /// Whether the program repeats any record without a fault.
    repeats_on_purpose: bool,
    /// The number of records that each remark applies to.
    notes: BTreeMap<&'static str, u64>,
    unchecked: BTreeMap<&'static str, u64>,
}

pub(super) fn check(history: &History, state: &FinalState, verdict: &mut Verdict) {
    let never_created = TopicLog::default();
    let spans = history.exchanges.iter().flat_map(|it| &it.operation.deliveries);
    let inputs: BTreeSet<&Name> = spans.map(|span| &span.topic).collect();
    for (topic, sent) in attempts::by_topic(history) {
        if state.deleted_topics.contains(topic) {
            continue;
        }
        let log = state.topics.get(topic).unwrap_or(&never_created);
        let producer = Producer::new(history, &sent, inputs.iter().any(|input| *input != topic));
        let mut check = TopicCheck::new(history, &producer, topic, log, &sent);
        let mut records: Vec<_> =
            sent.chunk_by(|a, b| a.record.content == b.record.content).collect();
        records.sort_by_key(|attempts| attempts.first().map(|first| first.exchange.sent));
        check.repeats_on_purpose = records.iter().any(|attempts| {
            let mut acknowledged =
                attempts.iter().filter(|it| it.attempt.status == Status::Acknowledged);
            let first = acknowledged.next().map(|it| it.attempt.write);
            acknowledged.any(|it| Some(it.attempt.write) != first)
                && producer.batch_retry(attempts).or(producer.replay(attempts)).is_none()
        });
        for attempts in records {
            check.check_kept(attempts, verdict);
            check.check_fate(attempts, verdict);
        }
        let line = |(text, count)| format!("{} of {topic}: {text}", pluralize(count, "record"));
        verdict.notes.extend(check.notes.into_iter().map(line));
        verdict.unchecked.extend(check.unchecked.into_iter().map(line));
    }
}

impl<'a> TopicCheck<'a> {
    fn new(
        history: &History,
        producer: &'a Producer,
        topic: &'a Name,
        log: &'a TopicLog,
        sent: &'a [Sent<'a>],
    ) -> Self {
        let mut places = HashMap::<_, Vec<_>>::new();
        for (position, content) in &log.records {
            if !history.fed.contains(&(Arc::clone(topic), *position)) {
                places.entry(*content).or_default().push(*position);
            }
        }
        let mut first_uses = HashMap::new();
        let mut reused_tokens = HashSet::new();
        for Sent { record, .. } in sent {
            if let Some(token) = record.retry_token
                && *first_uses.entry(token).or_insert(record.content) != record.content
            {
                reused_tokens.insert(token);
            }
        }
        let mut encoded = HashMap::new();
        for write in sent.iter().filter(|it| matches!(it.record.content, Content::Unencoded(_))) {
            if let Some(position) = write.position() {
                let claim = (write.attempt.request, write.record.content);
                let last = encoded.entry(position).or_insert(claim);
                *last = claim.max(*last);
            }
        }
        Self {
            removals: Removals::new(log, sent),
            encoded,
            producer,
            topic,
            log,
            places,
            reused_tokens,
            repeats_on_purpose: false,
            notes: BTreeMap::new(),
            unchecked: BTreeMap::new(),
        }
    }

    /// Checks that the log has each acknowledged write of one record, at the acknowledged offset.
    fn check_kept(&mut self, attempts: &[Sent<'_>], verdict: &mut Verdict) {
        let mut seen = HashSet::new();
        for sent in attempts.iter().filter(|it| it.attempt.status == Status::Acknowledged) {
            if !seen.insert(sent.attempt.write) {
                continue;
            }
            verdict.acknowledged += 1;
            let content = sent.record.content;
            let found = sent.position().and_then(|position| self.log.records.get(&position));
            let is_kept = match (sent.position(), content) {
                (Some(_), Content::Stored(_)) => found == Some(&content),
                // Check which write was acknowledged last at this position, because a later record
                // can take the position of a lost one.
                (Some(position), Content::Unencoded(_)) => {
                    found.is_some()
                        && self.encoded.get(&position).is_some_and(|claim| claim.1 == content)
                }
                (None, Content::Stored(_)) => {
                    self.places.get(&content).map_or(0, Vec::len) >= seen.len()
                }
                (None, Content::Unencoded(_)) => {
                    count(&mut self.unchecked, "encoded by the node, at an unknown offset.");
                    continue;
                }
            };
            if is_kept {
                verdict.kept += 1;
                continue;
            }
            let removal =
                if found.is_none() { self.removals.judge(sent) } else { Removal::Impossible };
            if removal == Removal::Explained {
                verdict.removed += 1;
            } else if removal == Removal::Unknown {
                count(&mut self.unchecked, "missing, and either lost or removed on purpose.");
            } else {
                let mistake = if !sent.waits_for_quorum(self.log) {
                    mistakes::WEAK_ACKS
                } else if self.reused_tokens.contains(&sent.attempt.write) {
                    mistakes::REUSED_TOKEN
                } else {
                    mistakes::LOST
                };
                verdict.report(mistake, 1, self.describe(sent, sent.position()), sent.cause);
            }
        }
    }

    /// Checks how the program handled the failed attempts to write one record.
    fn check_fate(&mut self, attempts: &[Sent<'_>], verdict: &mut Verdict) {
        let copies = self.copies(attempts);
        let judged: Vec<Attempt> = attempts.iter().map(Sent::for_retries).collect();
        let evidence = |index: usize| attempts.get(index).expect("the fate names an attempt");
        match fate::judge(&judged, copies.len()) {
            Fate::Fine => {}
            Fate::FalseConflict(first, retry)
                if let Some(mistake) = self.false_conflict(evidence(first), evidence(retry)) =>
            {
                let sent = evidence(first);
                verdict.report(mistake, 1, self.describe(sent, copies), sent.cause);
            }
            Fate::Unconfirmed | Fate::FalseConflict(..) => {
                count(&mut self.notes, "stored, although the program got no acknowledgement.");
            }
            Fate::Repeated | Fate::Ambiguous
                if let Some((mistake, fault)) = self.repetition(attempts) =>
            {
                verdict.report(mistake, 1, self.describe(evidence(0), copies), Some(fault));
            }
            Fate::Repeated => count(
                &mut self.notes,
                "written more than once without a failed write, so perhaps on purpose or after a \
                 redelivery.",
            ),
            Fate::Ambiguous => count(
                &mut self.unchecked,
                "written many times, so a retry looks like a new record. Put a unique id in each \
                 key or value.",
            ),
            Fate::Withdrawn(index) => self.check_withdrawn(evidence(index), verdict),
            Fate::Duplicated(index) => {
                // Prefer an attempt that is known to have stored a copy.
                let stored =
                    attempts.iter().find(|it| it.position().is_some() && it.cause.is_some());
                let sent = stored.unwrap_or(evidence(index));
                let mistake = match (sent.is_kafka(), sent.record.retry_token) {
                    (false, None) => mistakes::RETRY_WITHOUT_KEY,
                    (false, Some(_)) => mistakes::RETRY_WITH_NEW_KEY,
                    (true, None) => mistakes::NO_IDEMPOTENCE,
                    (true, Some(_)) => mistakes::SENT_AS_NEW,
                };
                verdict.report(mistake, 1, self.describe(sent, copies), sent.cause);
            }
            Fate::GivenUp(index) if self.producer.was_killed_after(evidence(index)) => count(
                &mut self.notes,
                "unacknowledged when the program was killed, and not sent again.",
            ),
            Fate::GivenUp(_) if self.may_have_hidden_copy(attempts) => count(
                &mut self.unchecked,
                "not retried after an unknown outcome, and the final log cannot show the result.",
            ),
            Fate::GivenUp(index) => {
                let sent = evidence(index);
                let mistake = match (sent.waits_for_quorum(self.log), sent.is_kafka()) {
                    (false, _) => mistakes::WEAK_ACKS,
                    (true, true) => mistakes::NO_KAFKA_RETRY,
                    (true, false) => mistakes::NO_HTTP_RETRY,
                };
                verdict.report(mistake, 1, self.describe(sent, None), sent.cause);
            }
            Fate::NotDeduplicated => {
                let sent = evidence(0);
                verdict.report(
                    mistakes::NOT_DEDUPLICATED,
                    1,
                    self.describe(sent, copies),
                    sent.cause,
                );
            }
        }
    }

    /// Returns the mistake that explains why the retry of a stored write got a conflict.
    fn false_conflict(&self, first: &Sent<'_>, retry: &Sent<'_>) -> Option<Mistake> {
        if first.attempt.write == retry.attempt.write {
            // Require proof that the first attempt was stored before the retry was sent. An attempt
            // without a response may have been stored later.
            let was_stored = matches!(first.record.outcome, Outcome::Appended(_))
                && first.exchange.ended <= retry.exchange.sent;
            return was_stored.then_some(mistakes::RETRY_REFUSED);
        }
        // A restarted program cannot know that it repeats a write.
        (!self.producer.was_killed_after(first)).then_some(mistakes::CONDITION_WITHOUT_KEY)
    }

    /// Returns the mistake and the fault that explain why an acknowledged record was sent again.
    fn repetition(&self, attempts: &[Sent<'_>]) -> Option<(Mistake, FaultId)> {
        if self.repeats_on_purpose {
            return None;
        }
        let replay =
            self.producer.replay(attempts).map(|kill| (mistakes::REPLAY_AFTER_RESTART, kill));
        replay.or_else(|| Some((mistakes::BATCH_RETRY, self.producer.batch_retry(attempts)?)))
    }

    /// Checks the last attempt of a record that was rejected, or whose transaction did not commit.
    fn check_withdrawn(&mut self, sent: &Sent<'_>, verdict: &mut Verdict) {
        let is_rejected = sent.record.outcome == Outcome::Rejected;
        if is_rejected && self.reused_tokens.contains(&sent.attempt.write) {
            verdict.report(mistakes::REUSED_TOKEN, 1, self.describe(sent, None), sent.cause);
        } else if is_rejected {
            count(&mut self.notes, "rejected with a permanent error.");
        } else if self.producer.abandoned_transaction(sent) {
            verdict.report(mistakes::NO_KAFKA_RETRY, 1, self.describe(sent, None), sent.cause);
        } else {
            count(&mut self.notes, "written only in transactions that were not committed.");
        }
    }

    /// Returns the places at which a record is stored, or was until it was compacted or trimmed.
    fn copies(&self, attempts: &[Sent<'_>]) -> BTreeSet<Position> {
        let stored = attempts.iter().find_map(|sent| match sent.record.content {
            Content::Stored(_) => Some(&sent.record.content),
            Content::Unencoded(_) => self.log.records.get(&sent.position()?),
        });
        let present = stored.and_then(|content| self.places.get(content)).into_iter().flatten();
        let removed = attempts
            .iter()
            .filter(|sent| sent.record.transaction.is_none())
            .filter(|sent| self.removals.judge(sent) != Removal::Impossible)
            .filter_map(Sent::position)
            .filter(|position| !self.log.records.contains_key(position));
        present.copied().chain(removed).collect()
    }

    /// Returns whether an attempt may have stored a copy that `copies` cannot find.
    fn may_have_hidden_copy(&self, attempts: &[Sent<'_>]) -> bool {
        attempts.iter().filter(|sent| sent.attempt.status == Status::Uncertain).any(|sent| {
            self.removals.judge(sent) != Removal::Impossible
                || matches!(sent.record.content, Content::Unencoded(_))
        })
    }

    fn describe(&self, sent: &Sent<'_>, places: impl IntoIterator<Item = Position>) -> String {
        let topic = self.topic;
        let place = |it: Position| format!("{topic}-{} offset {}", it.partition, it.offset);
        let places: Vec<String> = places.into_iter().map(place).collect();
        let places = if places.is_empty() { topic.to_string() } else { first_names(&places) };
        format!("{places}, sent at {}: {}", clock(sent.exchange.sent), sent.record.preview)
    }
}

fn count(remarks: &mut BTreeMap<&'static str, u64>, text: &'static str) {
    *remarks.entry(text).or_default() += 1;
}
