//! What was written and decided, and what follows from that for readers.

use crate::harness::records::now_ms;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

/// An upper bound on what a record's batch and marker add to its value.
const RECORD_OVERHEAD_BYTES: u64 = 250;

/// A topic's name and a partition.
pub type At = (&'static str, usize);

#[derive(Clone, Default)]
pub struct Model {
    /// The text of each schema, from id 1 on.
    pub schemas: Vec<String>,
    pub logs: BTreeMap<At, Log>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Open,
    Committed,
    Aborted,
}

#[derive(Debug, Clone)]
pub struct Write {
    pub offset: u64,
    pub key: String,
    /// Unique in a run, or `None` for a tombstone.
    pub value: Option<String>,
    pub timestamp: i64,
    pub transaction: Option<u64>,
    pub fate: Fate,
    pub sent_at: Instant,
    /// The number of the copier's output for this record.
    pub output: Option<i64>,
    /// The delivery time, in milliseconds since the Unix epoch.
    pub due_ms: Option<i64>,
    /// Whether the queue was told to run it before that time.
    pub is_hastened: bool,
    pub job: Job,
    pub deliveries: u64,
}

/// The state of a record in the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Job {
    Ready,
    Locked {
        receipt: String,
    },
    /// It waits for a delay or a delivery time that outlasts the run.
    Delayed,
    Acknowledged,
    Dead,
    Cancelled,
}

/// The settings that let a log lose records.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cleanup {
    pub is_compacted: bool,
    pub bytes: Option<u64>,
    pub age: Option<Duration>,
}

#[derive(Debug, Clone, Default)]
pub struct Log {
    pub cleanup: Cleanup,
    pub writes: Vec<Write>,
    /// The timestamps of the records in refused transactions, whose offsets nobody was told.
    pub refused: BTreeSet<i64>,
    pub trimmed: u64,
    /// The offsets that were lost in the tier. A copy may still have them.
    pub discarded: Vec<Range<u64>>,
    /// For each node that has got its replica in a move, the end of the records at that time.
    pub moved_below: BTreeMap<u64, u64>,
    /// The committed offset of each group.
    pub offsets: BTreeMap<&'static str, u64>,
    /// The highest high watermark that was seen in each leader epoch.
    pub epoch_ends: BTreeMap<u64, u64>,
    /// The offsets of the jobs that may have been removed before a decision or a redrive reached
    /// them.
    pub finished_late: BTreeSet<u64>,
    /// The offsets of the jobs that were ever rejected.
    pub rejected: BTreeSet<u64>,
}

/// The result of a committed read of a whole partition.
#[derive(Debug)]
pub struct Page {
    pub start: u64,
    pub records: Vec<Value>,
}

impl Page {
    pub fn offsets(&self) -> BTreeSet<u64> {
        self.records.iter().map(|record| record["offset"].as_u64().unwrap()).collect()
    }
}

impl Model {
    pub fn log(&mut self, at: At) -> &mut Log {
        self.logs.get_mut(&at).unwrap()
    }

    /// Returns the partition that a JSON object names with `topic` and `partition`.
    pub fn locate(&self, object: &Value) -> At {
        let is_named = |at: &&At| object["topic"] == at.0 && object["partition"] == at.1;
        *self.logs.keys().find(is_named).unwrap_or_else(|| panic!("no such partition: {object}"))
    }

    pub fn end_transaction(&mut self, transaction: u64, fate: Fate) {
        for write in self.logs.values_mut().flat_map(|log| &mut log.writes) {
            if write.transaction == Some(transaction) {
                write.fate = fate;
            }
        }
    }

    /// Returns the model of a copy that has aborted the open transactions, as a restore does.
    pub fn without_open_transactions(&self) -> Self {
        let mut model = self.clone();
        let writes = model.logs.values_mut().flat_map(|log| &mut log.writes);
        writes.filter(|write| write.fate == Fate::Open).for_each(|it| it.fate = Fate::Aborted);
        model
    }

    pub fn has_open_transaction(&self) -> bool {
        self.logs.values().flat_map(|log| &log.writes).any(|write| write.fate == Fate::Open)
    }
}

impl Log {
    /// Returns the writes that a committed read may return.
    pub fn readable(&self) -> impl Iterator<Item = &Write> {
        let stable = self.writes.iter().take_while(|write| write.fate != Fate::Open);
        stable.filter(|write| write.fate == Fate::Committed)
    }

    /// Returns the writes that neither compaction, retention nor a discard may have removed.
    pub fn required(&self) -> impl Iterator<Item = &Write> {
        self.readable()
            .filter(|write| !self.may_be_compacted(write) && !self.may_have_expired(write))
            .filter(|write| !self.is_discarded(write))
    }

    pub fn discarded_below(&self) -> u64 {
        self.discarded.iter().map(|offsets| offsets.end).max().unwrap_or(0)
    }

    pub fn is_discarded(&self, write: &Write) -> bool {
        self.discarded.iter().any(|offsets| offsets.contains(&write.offset))
    }

    pub fn may_be_compacted(&self, write: &Write) -> bool {
        let replaces = |later: &Write| later.offset > write.offset && later.key == write.key;
        self.cleanup.is_compacted && (write.value.is_none() || self.readable().any(replaces))
    }

    pub fn may_have_expired(&self, write: &Write) -> bool {
        let later = self.writes.iter().filter(|later| later.offset > write.offset);
        let later_bytes: u64 = later.map(Write::bytes_max).sum();
        write.offset < self.trimmed
            || self.cleanup.bytes.is_some_and(|bytes| later_bytes >= bytes)
            || self.cleanup.age.is_some_and(|age| write.sent_at.elapsed() >= age)
    }

    /// Returns the write that a consumer has received as `record`. Panics if no committed read may
    /// return it.
    pub fn identify(&mut self, at: At, record: &Value) -> &mut Write {
        self.assert_readable(at, record);
        self.writes.iter_mut().find(|write| record["offset"] == write.offset).unwrap()
    }

    /// Returns the write at the offset of `record`. Panics if they differ.
    pub fn write_of(&self, at: At, record: &Value) -> &Write {
        let write = self.writes.iter().find(|write| record["offset"] == write.offset);
        let write = write.unwrap_or_else(|| panic!("{at:?}: nobody has written {record}"));
        let is_equal = record["key"] == write.key
            && record["value"].as_str() == write.value.as_deref()
            && record["timestamp"] == write.timestamp;
        assert!(is_equal, "{at:?}: {record} differs from {write:?}");
        write
    }

    pub fn assert_readable(&self, at: At, record: &Value) {
        let write = self.write_of(at, record);
        let is_readable = self.readable().any(|it| it.offset == write.offset);
        assert!(is_readable, "{at:?}: a committed read has returned {write:?}");
    }

    /// Checks that `page` has everything below the offset `end` that it must have.
    pub fn check_complete(&self, page: &Page, end: u64) -> Result<(), String> {
        let offsets = page.offsets();
        for write in self.readable().filter(|it| it.offset < end && !offsets.contains(&it.offset)) {
            if self.is_discarded(write) {
                continue;
            }
            let has_expired = write.offset < page.start && self.may_have_expired(write);
            if !has_expired && !self.may_be_compacted(write) {
                return Err(format!("{write:?} is missing from {offsets:?}"));
            }
            let is_older =
                |it: &Value| it["key"] == write.key && it["offset"].as_u64() < Some(write.offset);
            let is_last =
                self.readable().all(|it| it.key != write.key || it.offset <= write.offset);
            if is_last && page.records.iter().any(is_older) {
                return Err(format!("a deleted key is back, because {write:?} is missing"));
            }
        }
        Ok(())
    }
}

impl Write {
    /// Returns the state in which a queue first finds the record.
    pub fn first_job(&self) -> Job {
        if self.due_ms.is_some_and(|due_ms| due_ms > now_ms() + 600_000) {
            Job::Delayed
        } else {
            Job::Ready
        }
    }

    pub fn is_due(&self) -> bool {
        self.is_hastened || self.due_ms <= Some(now_ms())
    }

    pub fn bytes_max(&self) -> u64 {
        self.value.as_ref().map_or(0, String::len) as u64 + RECORD_OVERHEAD_BYTES
    }
}
