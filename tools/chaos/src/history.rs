//! The observations of a run: the program's requests with their results, and the faults. All times
//! count from the start of the program.

use clap::ValueEnum;
use client::Acks;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The maximum length of the text that identifies a record in a report.
const PREVIEW_BYTES_MAX: usize = 80;

/// The name of a topic, group or queue.
pub(super) type Name = Arc<str>;
/// The index of a fault in [`History::faults`].
pub(super) type FaultId = usize;

/// Everything that was observed in one run.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The requests, in the order in which they ended.
    pub(super) exchanges: Vec<Exchange>,
    /// The faults, in the order in which they began.
    pub(super) faults: Vec<Fault>,
    /// The records that `--feed` wrote.
    pub(super) fed: HashSet<(Name, Position)>,
    /// Whether requests are missing because the history reached its limit.
    pub(super) is_truncated: bool,
}

/// One request and its result. Each part of a stream counts as a request.
#[derive(Debug, Clone, Default)]
pub(super) struct Exchange {
    pub(super) endpoint: Endpoint,
    pub(super) sent: Duration,
    pub(super) ended: Duration,
    pub(super) end: End,
    /// The fault that explains a failure.
    pub(super) cause: Option<FaultId>,
    pub(super) operation: Operation,
}

/// An address that the program connects to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Endpoint {
    /// The HTTP address that survives any node.
    #[default]
    Balanced,
    /// The HTTP address of one node.
    Http(u64),
    /// The Kafka address of one node.
    Kafka(u64),
}

/// How a request ended for the program.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum End {
    /// The response was passed on, or the request needs none.
    #[default]
    Answered,
    /// The proxy closed the connection on purpose.
    Dropped(FaultId),
    /// The connection to the node failed.
    Cut,
    /// The program closed the connection first.
    Abandoned,
}

/// The meaning of a request and of the node's response, whichever protocol carried them. It
/// includes a response that never reached the program.
#[derive(Debug, Clone, Default)]
pub(super) struct Operation {
    pub(super) kind: OperationKind,
    pub(super) reader: Reader,
    pub(super) records: Vec<SentRecord>,
    pub(super) deliveries: Vec<Span>,
    /// The explicit offsets that the node accepted for the group in `reader`.
    pub(super) commits: Vec<(Name, Position)>,
    pub(super) effect: Option<Effect>,
    /// The first error in the response.
    pub(super) error: Option<Refusal>,
}

/// The main purpose of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OperationKind {
    Write,
    Read,
    /// Commits offsets or a transaction, or settles records of a queue.
    Commit,
    #[default]
    Other,
}

/// The party for which a request reads or commits.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reader {
    /// The request names none. The fetches of Kafka consumers never do.
    #[default]
    Unnamed,
    Group(Name),
    Queue(Name),
    /// The request selects records by key, so it passes the others on purpose.
    Keys,
}

/// A part of the program's work that can stall on its own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Writing(Name),
    Reading(Reader),
}

/// An effect of a request that changes how other requests are judged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Effect {
    EndsTransaction {
        id: Name,
        producer: ProducerEpoch,
        commits: bool,
    },
    DeletesTopics(Vec<Name>),
    /// The groups are reset or deleted, so their offsets may jump.
    ResetsGroups(Vec<Name>),
    /// The request may have carried records that the proxy could not decode. The text completes
    /// "The program used".
    Undecoded(&'static str),
}

/// An error that a node returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) message: String,
    pub(super) is_retriable: bool,
}

/// A producer id and its epoch.
pub(super) type ProducerEpoch = (i64, i16);

/// The place of a record in its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
pub(super) struct Position {
    pub(super) partition: u32,
    pub(super) offset: u64,
}

/// Consecutive offsets in a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) topic: Name,
    pub(super) partition: u32,
    pub(super) offsets: Range<u64>,
}

/// One record of a write.
#[derive(Debug, Clone)]
pub(super) struct SentRecord {
    pub(super) topic: Name,
    pub(super) content: Content,
    /// A hash of the key, before any encoding by the node.
    pub(super) key: Option<u64>,
    pub(super) is_tombstone: bool,
    pub(super) preview: Box<str>,
    /// A hash of the idempotency key or sequence number by which Ottla recognizes a retry.
    pub(super) retry_token: Option<u64>,
    /// The producer whose Kafka transaction contains the record.
    pub(super) transaction: Option<ProducerEpoch>,
    /// The acknowledgement that the request asks for. `Leader` is `acks=1` in Kafka.
    pub(super) acks: Acks,
    pub(super) outcome: Outcome,
}

/// Identifies a record by its key and value. A retry may have other headers and another timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Content {
    /// A hash of the bytes that the log stores.
    Stored(u64),
    /// A hash of the input that the node encodes with a schema.
    Unencoded(u64),
}

/// The node's result for one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The record was appended. Not every response has its position.
    Appended(Option<Position>),
    /// The record never reached a node.
    NotSent,
    /// There was no response, or an error that calls for a retry.
    Unknown,
    /// The node rejected the record for good.
    Rejected,
    /// The condition of the write did not hold. That is a regular result, and not an error.
    Conflict,
}

/// A fault that was injected.
#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    /// The node that was unavailable.
    pub(super) node: Option<u64>,
    pub(super) description: String,
    pub(super) began: Duration,
    /// When the fault was over and the cluster healthy.
    pub(super) ended: Option<Duration>,
    /// How long the other nodes needed to serve the program's partitions that `node` led.
    pub(super) failover: Option<Duration>,
}

/// The kinds of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum FaultKind {
    LoseWriteResponse,
    LoseWriteRequest,
    LoseReadResponse,
    LoseCommitResponse,
    Kill,
    Pause,
    Isolate,
    #[value(skip)]
    KillProgram,
}

impl Exchange {
    /// Returns the activities that the request belongs to, and whether it failed for each.
    pub(super) fn activities(&self) -> BTreeMap<Activity, bool> {
        let Operation { kind, reader, records, error, .. } = &self.operation;
        let mut activities = BTreeMap::new();
        for record in records {
            let has_failed = self.end != End::Answered || record.outcome == Outcome::Unknown;
            *activities.entry(Activity::Writing(Arc::clone(&record.topic))).or_default() |=
                has_failed;
        }
        let is_kafka = matches!(self.endpoint, Endpoint::Kafka(_));
        let is_reading = match kind {
            OperationKind::Read => true,
            // A Kafka client commits in the background, which shows no progress of the program.
            OperationKind::Commit => !is_kafka,
            OperationKind::Write | OperationKind::Other => false,
        };
        // A permanent error is neither progress nor the effect of a fault.
        if is_reading && error.as_ref().is_none_or(|error| error.is_retriable) {
            // A consumer abandons its last poll when it closes. Only HTTP programs time out polls
            // themselves.
            let is_closing = self.end == End::Abandoned && (is_kafka || self.cause.is_none());
            activities.insert(Activity::Reading(reader.clone()), self.has_failed() && !is_closing);
        }
        activities
    }

    /// Returns whether the program received no final result.
    pub(super) fn has_failed(&self) -> bool {
        self.end != End::Answered
            || self.operation.error.as_ref().is_some_and(|error| error.is_retriable)
    }
}

impl Operation {
    pub(super) fn new(kind: OperationKind, reader: Reader) -> Self {
        Self { kind, reader, ..Self::default() }
    }

    /// Adds delivered offsets, and merges them with the previous ones if they are adjacent.
    pub(super) fn deliver(&mut self, topic: &str, partition: u32, offsets: Range<u64>) {
        if let Some(last) = self.deliveries.last_mut()
            && (&*last.topic, last.partition, last.offsets.end) == (topic, partition, offsets.start)
        {
            last.offsets.end = offsets.end;
        } else {
            self.deliveries.push(Span { topic: topic.into(), partition, offsets });
        }
    }

    /// Sets the outcome of all records.
    pub(super) fn set_outcome(&mut self, outcome: Outcome) {
        for record in &mut self.records {
            record.outcome = outcome;
        }
    }
}

impl Refusal {
    /// Returns the outcome of the records that failed with this error.
    pub(super) fn outcome(&self) -> Outcome {
        if self.is_retriable { Outcome::Unknown } else { Outcome::Rejected }
    }
}

impl SentRecord {
    pub(super) fn new(topic: &Name, key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        let shown = value.or(key).unwrap_or_default();
        let preview = match shown.split_at_checked(PREVIEW_BYTES_MAX) {
            Some((start, [_, ..])) => format!("{}…", String::from_utf8_lossy(start)).into(),
            _ => String::from_utf8_lossy(shown).into(),
        };
        Self {
            topic: Arc::clone(topic),
            content: Content::of(key, value),
            key: key.map(hash),
            is_tombstone: value.is_none(),
            preview,
            retry_token: None,
            transaction: None,
            acks: Acks::Quorum,
            outcome: Outcome::Unknown,
        }
    }
}

impl Content {
    pub(super) fn of(key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        Self::Stored(hash((key, value)))
    }
}

impl Fault {
    /// Returns whether the fault was in effect at some time during a request.
    pub(super) fn overlaps(&self, exchange: &Exchange) -> bool {
        self.began <= exchange.ended && self.ended.is_none_or(|ended| exchange.sent <= ended)
    }
}

impl FaultKind {
    /// Returns whether the fault loses a single message, instead of lasting for some time.
    pub(super) fn is_message_loss(self) -> bool {
        !matches!(self, Self::Kill | Self::Pause | Self::Isolate | Self::KillProgram)
    }
}

/// Returns a hash that is comparable within one process.
pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Formats a time of the run as minutes and seconds.
pub(super) fn clock(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
