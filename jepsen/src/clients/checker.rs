//! Checks the events of the client programs as they arrive.
//!
//! A run is valid if no client reports a fatal error or a failed send, every consumer keeps
//! reading, every group reads every acknowledged record at its acknowledged offset, and the records
//! of an idempotent producer are in the log once and in order.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::event::Event;

/// The maximum number of violations that are kept. One fatal error usually causes hundreds of
/// failed sends.
const VIOLATIONS_MAX: usize = 20;

/// A producer's name and a sequence number, which together are a record's value.
type RecordId = (String, u64);

/// The state of the producers, consumers and log, built from the events so far.
#[derive(Default)]
pub(super) struct Tally {
    /// The number of programs that have not announced their clients yet.
    starting: usize,
    producers: BTreeMap<String, Producer>,
    consumers: BTreeMap<String, Consumer>,
    /// The records that each group has read.
    groups: BTreeMap<String, HashSet<RecordId>>,
    /// The record at each partition and offset, according to acknowledgements and reads.
    log: HashMap<(u32, u64), RecordId>,
    /// How often each client reported each recoverable error.
    recoverable: BTreeMap<(String, String), u64>,
    violations: Vec<String>,
    violation_count: usize,
}

#[derive(Default)]
struct Producer {
    is_idempotent: bool,
    /// The number of records sent, which is also the next sequence number.
    sent: u64,
    unacknowledged: BTreeSet<u64>,
    has_stopped: bool,
    /// For each partition, the offset of each sequence number.
    offsets: BTreeMap<u32, BTreeMap<u64, u64>>,
}

struct Consumer {
    group: String,
    /// The highest sequence number read of each producer.
    latest: BTreeMap<String, u64>,
}

/// The number of records that each producer had sent at some moment.
pub(super) struct SentCountsSnapshot(BTreeMap<String, u64>);

impl SentCountsSnapshot {
    fn sent_by(&self, producer: &str) -> u64 {
        self.0.get(producer).copied().unwrap_or(0)
    }
}

impl Tally {
    /// Creates the tally of a run with `programs` client programs.
    pub(super) fn new(programs: usize) -> Self {
        Self { starting: programs, ..Self::default() }
    }

    /// Adds an event.
    pub(super) fn record(&mut self, event: Event) {
        match event {
            Event::Producer { producer, idempotent } => {
                self.producers.entry(producer).or_default().is_idempotent = idempotent;
            }
            Event::Consumer { consumer, group } => {
                self.groups.entry(group.clone()).or_default();
                self.consumers.insert(consumer, Consumer { group, latest: BTreeMap::new() });
            }
            Event::Ready => self.starting = self.starting.saturating_sub(1),
            Event::Sent { producer, sequence } => {
                let producer = self.producers.entry(producer).or_default();
                producer.sent = sequence + 1;
                producer.unacknowledged.insert(sequence);
            }
            Event::Acknowledged { producer, sequence, partition, offset } => {
                let state = self.producers.entry(producer.clone()).or_default();
                state.unacknowledged.remove(&sequence);
                if let Some(offset) = offset {
                    self.record_position((producer, sequence), partition, offset);
                }
            }
            Event::SendFailed { producer, sequence, error } => {
                self.add_violation(format!("{producer} failed to send record {sequence}: {error}"));
            }
            Event::Stopped { producer } => {
                self.producers.entry(producer).or_default().has_stopped = true;
            }
            Event::Read { consumer, partition, offset, value } => {
                if self.record_read(&consumer, partition, offset, &value).is_none() {
                    self.add_violation(format!("{consumer} read the unknown record {value:?}"));
                }
            }
            Event::Recoverable { source, error } => {
                *self.recoverable.entry((source, error)).or_default() += 1;
            }
            Event::Fatal { source, error } => {
                self.add_violation(format!("{source} failed: {error}"));
            }
        }
    }

    /// Returns `None` if the consumer was not announced or the value is not that of a record.
    fn record_read(
        &mut self,
        consumer: &str,
        partition: u32,
        offset: u64,
        value: &str,
    ) -> Option<()> {
        let (producer, sequence) = value.rsplit_once(':')?;
        let producer = producer.to_owned();
        let sequence = sequence.parse::<u64>().ok()?;
        let consumer = self.consumers.get_mut(consumer)?;
        let latest = consumer.latest.entry(producer.clone()).or_default();
        *latest = sequence.max(*latest);
        self.groups.get_mut(&consumer.group)?.insert((producer.clone(), sequence));
        self.record_position((producer, sequence), partition, offset);
        Some(())
    }

    /// Checks the position of a record against those that are known.
    fn record_position(&mut self, record: RecordId, partition: u32, offset: u64) {
        let (name, sequence) = record.clone();
        let position = format_args!("offset {offset} of partition {partition}");
        match self.log.insert((partition, offset), record) {
            None => {}
            Some((other, other_sequence)) if other == name && other_sequence == sequence => return,
            Some((other, other_sequence)) => {
                return self.add_violation(format!(
                    "{position} holds {other}:{other_sequence} and {name}:{sequence}"
                ));
            }
        }
        let producer = self.producers.entry(name.clone()).or_default();
        if !producer.is_idempotent {
            return;
        }
        let offsets = producer.offsets.entry(partition).or_default();
        let duplicate = offsets.insert(sequence, offset);
        let follows_previous =
            offsets.range(..sequence).next_back().is_none_or(|(_, it)| *it < offset);
        let precedes_next =
            offsets.range(sequence + 1..).next().is_none_or(|(_, next)| *next > offset);
        if let Some(first) = duplicate {
            self.add_violation(format!(
                "{name}:{sequence} is at offset {first} and again at {position}"
            ));
        } else if !follows_previous || !precedes_next {
            self.add_violation(format!("{name}:{sequence} is out of order at {position}"));
        }
    }

    /// Records a violation.
    pub(super) fn add_violation(&mut self, violation: String) {
        self.violation_count += 1;
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(violation);
        }
    }

    /// Returns whether there has been no violation.
    pub(super) fn is_valid(&self) -> bool {
        self.violation_count == 0
    }

    /// Returns the first violations and the number of the others.
    pub(super) fn violations(&self) -> Vec<String> {
        let more = self.violation_count - self.violations.len();
        let more = (more > 0).then(|| format!("and {more} more"));
        self.violations.iter().cloned().chain(more).collect()
    }

    /// Returns how many records each producer has sent.
    pub(super) fn snapshot(&self) -> SentCountsSnapshot {
        SentCountsSnapshot(
            self.producers.iter().map(|(name, it)| (name.clone(), it.sent)).collect(),
        )
    }

    /// Checks that all records before `mark` and a later one of each producer are acknowledged, and
    /// that every consumer has read a record from after `mark`.
    pub(super) fn check_caught_up(&self, mark: &SentCountsSnapshot) -> Result<(), String> {
        if self.starting > 0 {
            return Err(format!("{} programs have not started their clients", self.starting));
        }
        for (name, producer) in &self.producers {
            let next = producer.unacknowledged.first().copied().unwrap_or(producer.sent);
            if next <= mark.sent_by(name) {
                return Err(format!("record {next} of {name} is not acknowledged"));
            }
        }
        for (name, consumer) in &self.consumers {
            if !consumer.latest.iter().any(|(producer, read)| *read >= mark.sent_by(producer)) {
                return Err(format!("{name} has not read a new record"));
            }
        }
        Ok(())
    }

    /// Checks that all producers have stopped, and that each of their records is acknowledged and
    /// was read by every group.
    pub(super) fn check_drained(&self) -> Result<(), String> {
        for (name, producer) in &self.producers {
            if !producer.has_stopped {
                return Err(format!("{name} has not stopped"));
            }
            if let Some(sequence) = producer.unacknowledged.first() {
                return Err(format!("record {sequence} of {name} is not acknowledged"));
            }
            for (group, read) in &self.groups {
                let mut sequences = 0..producer.sent;
                if let Some(lost) = sequences.find(|it| !read.contains(&(name.clone(), *it))) {
                    return Err(format!("group {group} has not read {name}:{lost}"));
                }
            }
        }
        Ok(())
    }

    /// Returns a line for each producer, each group and each recoverable error.
    pub(super) fn summary(&self) -> Vec<String> {
        let producers = self.producers.iter().map(|(name, producer)| {
            let sent = producer.sent;
            let pending = producer.unacknowledged.len();
            format!("producer {name}: {sent} records sent, {pending} not acknowledged")
        });
        let groups = self
            .groups
            .iter()
            .map(|(name, read)| format!("group {name}: {} records read", read.len()));
        let errors = self.recoverable.iter().map(|((source, error), count)| {
            format!("{source} recovered {count} times from {error:?}")
        });
        producers.chain(groups).chain(errors).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tally of an idempotent producer `p` that has sent three records, and of a
    /// consumer `c`.
    fn started_tally() -> Tally {
        let mut tally = Tally::new(1);
        tally.record(Event::Producer { producer: "p".into(), idempotent: true });
        tally.record(Event::Consumer { consumer: "c".into(), group: "g".into() });
        tally.record(Event::Ready);
        for sequence in 0..3 {
            tally.record(Event::Sent { producer: "p".into(), sequence });
        }
        tally
    }

    fn acknowledged(sequence: u64, offset: u64) -> Event {
        Event::Acknowledged { producer: "p".into(), sequence, partition: 0, offset: Some(offset) }
    }

    fn read(sequence: u64, offset: u64) -> Event {
        Event::Read { consumer: "c".into(), partition: 0, offset, value: format!("p:{sequence}") }
    }

    #[test]
    fn a_run_is_drained_when_every_record_is_acknowledged_and_read() {
        let mut tally = started_tally();
        tally.record(Event::Stopped { producer: "p".into() });
        assert_eq!(tally.check_drained().unwrap_err(), "record 0 of p is not acknowledged");
        (0..3).for_each(|offset| tally.record(acknowledged(offset, offset)));
        for offset in [0, 2, 2] {
            tally.record(read(offset, offset));
        }
        assert_eq!(tally.check_drained().unwrap_err(), "group g has not read p:1");
        tally.record(read(1, 1));
        assert_eq!((tally.check_drained(), tally.violations()), (Ok(()), vec![]));
    }

    #[test]
    fn a_consumer_that_has_stopped_reading_never_catches_up() {
        let mut tally = started_tally();
        let mark = tally.snapshot();
        tally.record(Event::Sent { producer: "p".into(), sequence: 3 });
        (0..3).for_each(|offset| tally.record(acknowledged(offset, offset)));
        assert_eq!(tally.check_caught_up(&mark).unwrap_err(), "record 3 of p is not acknowledged");
        tally.record(acknowledged(3, 3));
        tally.record(read(2, 2));
        assert_eq!(tally.check_caught_up(&mark).unwrap_err(), "c has not read a new record");
        tally.record(read(3, 3));
        assert_eq!(tally.check_caught_up(&mark), Ok(()));
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        let error = || "boom".to_owned();
        for (event, expected) in [
            (read(1, 6), "p:1 is at offset 5 and again at offset 6"),
            (acknowledged(2, 4), "p:2 is out of order"),
            (acknowledged(0, 6), "p:0 is out of order"),
            (read(2, 5), "holds p:1 and p:2"),
            (Event::Fatal { source: "c".into(), error: error() }, "c failed: boom"),
            (Event::SendFailed { producer: "p".into(), sequence: 2, error: error() }, "record 2"),
        ] {
            let mut tally = started_tally();
            tally.record(acknowledged(1, 5));
            assert!(tally.is_valid());
            tally.record(event);
            assert!(tally.violations().concat().contains(expected), "{:?}", tally.violations());
        }
    }
}
