//! The retained history of this node, and the part of it that the file still lacks. No I/O.

use super::file::{Batch, Line, Stored};
use super::record::{Fact, Key, Record, Report, Selection};
use protocol::api::{ActivitySample, EventView};
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of events that a node retains, and that a response contains.
pub(crate) const EVENTS_MAX: usize = 10_000;
/// The part of [`EVENTS_MAX`] for starts and outages.
const OUTAGE_EVENTS_MAX: usize = 2_000;
/// The part of [`EVENTS_MAX`] for leaders, moves and slow requests.
pub(super) const FREQUENT_EVENTS_MAX: usize = 5_000;
/// The length at which the text of an event is cut.
const TEXT_BYTES_MAX: usize = 1_200;
/// The number of lines at which the file is rewritten.
pub(super) const FILE_LINES_MAX: usize = 2 * EVENTS_MAX;
/// The number of traffic samples that are retained.
const SAVED_SAMPLES_MAX: usize = 120;
/// The distance to which traffic samples are thinned.
const SAMPLE_DISTANCE_MS: i64 = 5_000;

/// Each class has its own limit, so that a flood of elections cannot evict its cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Outages,
    Frequent,
    Other,
}

impl Class {
    pub(super) fn of(record: &Record) -> Self {
        match record.event.kind.as_str() {
            _ if record.fact != Fact::Plain => Self::Outages,
            "leader" | "move-begun" | "move-ended" | "move-cancelled" | "slow-requests"
            | "traces-dropped" => Self::Frequent,
            _ => Self::Other,
        }
    }

    pub(super) fn limit(self) -> usize {
        match self {
            Self::Outages => OUTAGE_EVENTS_MAX,
            Self::Frequent => FREQUENT_EVENTS_MAX,
            Self::Other => EVENTS_MAX - OUTAGE_EVENTS_MAX - FREQUENT_EVENTS_MAX,
        }
    }

    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Outages => "starts and outages",
            Self::Frequent => "leaders, moves and slow requests",
            Self::Other => "topics, disks and other changes",
        }
    }
}

/// An event without a time and a number.
#[derive(Debug)]
pub(crate) struct Observation {
    pub(crate) kind: &'static str,
    pub(crate) text: String,
    pub(crate) fact: Fact,
}

impl Observation {
    /// Describes a fact that `observer` records. Clients parse the texts of outages.
    pub(crate) fn of(fact: Fact, observer: u64) -> Self {
        let (kind, text) = match fact {
            Fact::Down { node, .. } => ("broker-silent", format!("not responding: node {node}")),
            Fact::Up { node } => ("broker-back", format!("responding again: node {node}")),
            Fact::Started => {
                let version = server_core::metadata::Software::current(0).version;
                ("started", format!("node {observer} runs version {version}"))
            }
            Fact::Crashed => (
                "crashed",
                format!("node {observer} had ended without a shutdown, at an unknown time"),
            ),
            Fact::Plain | Fact::Absent { .. } | Fact::Lost { .. } | Fact::Removed { .. } => {
                ("", String::new())
            }
        };
        Self { kind, text, fact }
    }
}

#[derive(Debug, Default)]
pub(crate) struct EventLog {
    node: u64,
    classes: BTreeMap<Class, VecDeque<Record>>,
    evicted: BTreeMap<Class, Record>,
    head: Option<Key>,
    samples: VecDeque<(i64, ActivitySample)>,
    stopped_ms: Option<i64>,
    /// The lines to append, or `None` if the file must be rewritten.
    unsaved: Option<Vec<Line>>,
    /// The number of lines in the file, including the unsaved ones.
    file_lines: usize,
}

impl EventLog {
    /// Restores the log of a node that started at `started_ms`, and records the start.
    pub(crate) fn restore(node: u64, Stored(lines): Stored, started_ms: i64) -> Self {
        let is_intact = !lines.is_empty() && lines.iter().all(Option::is_some);
        let has_crashed = matches!(lines.last(), Some(Some(Line::Record(_) | Line::Sample(..))));
        let unsaved = is_intact.then(Vec::new);
        let mut log = Self { node, unsaved, file_lines: lines.len(), ..Self::default() };
        let mut alive_ms = None;
        let mut last_event_ms = None;
        // The times of the events before the first lost line and after the last one.
        let mut lost: Option<(Option<i64>, Option<i64>)> = None;
        for line in lines {
            match line {
                None => lost = Some((lost.map_or(last_event_ms, |(from, _)| from), None)),
                Some(Line::Record(record)) => {
                    last_event_ms = Some(record.event.at_ms);
                    alive_ms = alive_ms.max(last_event_ms);
                    lost = lost.map(|(from, to)| (from, to.or(Some(record.recorded_ms))));
                    // Skip the records of another node, which come from a copied file, and repeated
                    // records, which come from a misplaced block.
                    if record.event.node == node && Some(record.key()) > log.head {
                        log.retain(record);
                    }
                }
                Some(Line::Evicted(record)) => drop(log.evicted.insert(Class::of(&record), record)),
                Some(Line::Sample(at_ms, sample)) => {
                    alive_ms = alive_ms.max(Some(at_ms));
                    log.retain_sample(at_ms, sample);
                }
                Some(Line::Stopped(at_ms)) => alive_ms = Some(at_ms),
            }
        }
        // Advance the head, because readers may already have seen records that never reached the
        // file.
        log.head = log.head.map(|(ms, number)| (ms.saturating_add(1), number));
        let mut add = |fact, at_ms| log.add(Observation::of(fact, node), at_ms, started_ms);
        if let Some((from_ms, to_ms)) = lost {
            add(Fact::Lost { from_ms }, to_ms.unwrap_or(started_ms));
        }
        if let Some(alive_ms) = alive_ms {
            add(Fact::Absent { from_ms: alive_ms.min(started_ms - 1) }, started_ms);
        }
        if has_crashed {
            add(Fact::Crashed, started_ms);
        }
        add(Fact::Started, started_ms);
        log
    }

    pub(crate) fn add(&mut self, observation: Observation, at_ms: i64, now_ms: i64) {
        let Observation { kind, mut text, fact } = observation;
        if let Some((end, _)) = text.char_indices().find(|(index, _)| *index >= TEXT_BYTES_MAX) {
            text.replace_range(end.., "…");
        }
        let (recorded_ms, number) = self
            .head
            .map_or((now_ms, 0), |(ms, number)| (ms.max(now_ms), number.saturating_add(1)));
        let event = EventView { at_ms, node: self.node, number, kind: kind.to_owned(), text };
        let record = Record { recorded_ms, event, fact };
        self.queue(Line::Record(record.clone()));
        self.retain(record);
    }

    fn retain(&mut self, record: Record) {
        let class = Class::of(&record);
        self.head = Some(record.key());
        let records = self.classes.entry(class).or_default();
        records.push_back(record);
        if records.len() > class.limit() {
            self.evicted.extend(records.pop_front().map(|oldest| (class, oldest)));
        }
    }

    pub(crate) fn add_sample(&mut self, now_ms: i64, sample: ActivitySample) {
        self.queue(Line::Sample(now_ms, sample));
        self.retain_sample(now_ms, sample);
    }

    /// Thins the samples, but keeps those on both sides of a restart or an idle period.
    fn retain_sample(&mut self, at_ms: i64, sample: ActivitySample) {
        let continues = |a: &ActivitySample, b: &ActivitySample| {
            b.at_ms.saturating_sub(a.at_ms) < SAMPLE_DISTANCE_MS
                && a.produced_bytes <= b.produced_bytes
                && a.fetched_bytes <= b.fetched_bytes
        };
        if let [.., (_, before), (_, last)] = self.samples.make_contiguous()
            && continues(before, last)
            && continues(last, &sample)
        {
            self.samples.pop_back();
        }
        self.samples.push_back((at_ms, sample));
        if self.samples.len() > SAVED_SAMPLES_MAX {
            self.samples.pop_front();
        }
    }

    pub(crate) fn samples(&self) -> Vec<ActivitySample> {
        self.samples.iter().map(|(_, sample)| *sample).collect()
    }

    /// Records a shutdown, which ends the next batch.
    pub(crate) fn stop(&mut self, now_ms: i64) {
        self.stopped_ms = Some(now_ms);
    }

    fn queue(&mut self, line: Line) {
        self.file_lines += 1;
        match &mut self.unsaved {
            Some(lines) if self.file_lines < FILE_LINES_MAX => lines.push(line),
            Some(_) | None => self.require_rewrite(),
        }
    }

    pub(crate) fn require_rewrite(&mut self) {
        self.unsaved = None;
    }

    /// Returns the write that brings the file up to date, if one is needed.
    pub(crate) fn take_batch(&mut self) -> Option<Batch> {
        let unsaved = self.unsaved.replace(Vec::new());
        let is_rewrite = unsaved.is_none();
        let mut lines = unsaved.unwrap_or_else(|| {
            let evicted = self.evicted.values().cloned().map(Line::Evicted);
            let samples = self.samples.iter().map(|(at_ms, sample)| Line::Sample(*at_ms, *sample));
            let records = self.records(|_| true).into_iter().cloned().map(Line::Record);
            evicted.chain(samples).chain(records).collect()
        });
        if is_rewrite {
            self.file_lines = lines.len();
        }
        lines.extend(self.stopped_ms.take().map(Line::Stopped));
        (!lines.is_empty()).then_some(Batch { lines, is_rewrite })
    }

    fn records(&self, filter: impl Fn(&&Record) -> bool) -> Vec<&Record> {
        let mut records: Vec<&Record> = self.classes.values().flatten().filter(filter).collect();
        records.sort_by_key(|record| record.key());
        records
    }

    pub(crate) fn report(&self, Selection { since_ms, after, limit }: Selection) -> Report {
        // Ignore a position beyond the head, because it belongs to a history that this node has
        // lost.
        let after = after.filter(|after| Some(*after) <= self.head);
        let mut selected = self.records(|record| {
            record.fact == Fact::Plain
                && record.event.at_ms >= since_ms
                && Some(record.key()) > after
        });
        // Keep one record more than the limit, so that the merge can detect the truncation.
        selected.drain(..selected.len().saturating_sub(limit.saturating_add(1)));
        selected.extend(self.records(|record| record.fact != Fact::Plain));
        selected.sort_by_key(|record| record.key());
        Report {
            records: selected.into_iter().cloned().collect(),
            evicted: self.evicted.values().cloned().collect(),
            head: self.head,
            reserved: false,
        }
    }
}
