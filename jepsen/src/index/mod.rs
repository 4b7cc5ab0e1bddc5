//! A compact in-memory form of a history, built in one pass and shared by all checks.
//!
//! ```text
//!   operations   the invocation and completion of each, in completion order; unfinished ones come
//!                last
//!   logs         per key: offset → the first value observed there, and any conflicting values
//!   readings     the records that an operation read: runs of offsets that match the log, and
//!                single records that do not
//!   copies       the contents of each replica at the end, as readings
//! ```
//!
//! - Memory grows with the number of operations and distinct records, not with how often a record
//!   is read. A poll of a thousand records is one run of 24 bytes unless it contradicts other
//!   observations.
//! - Points in time are event indices. `a.completed < b.invoked` means that `a` completed before
//!   `b` began.

mod builder;
mod copies;
mod groups;
mod log;
mod names;
mod op;
mod reading;

use std::collections::BTreeMap;
use std::io::BufRead;

pub use builder::{Builder, FINAL_PROCESS_FIRST};
pub use copies::{ReplicaCopy, Source};
pub use groups::{GroupBody, GroupOp, MetadataBody, MetadataOp};
pub use log::{Duplicate, Log, Slot, ValueInfo};
pub use names::Names;
pub use op::{IndexedSend, Mark, MarkKind, Op, OpId, OpKind, SendDetail};
pub use reading::Reading;

use crate::history::growth::Growth;
use crate::history::keys::KeyStep;
use crate::history::queue::{QueueNote, QueueStep};
use crate::history::schema::SchemaStep;
use crate::history::transaction::Step;
use crate::history::{
    Entry, Fault, Header, InvalidRecord, Key, Outcome, Reader, ReaderError, State, Tail,
};

/// A compact in-memory form of a history.
#[derive(Default)]
pub struct Index {
    /// The header of the history.
    pub header: Header,
    /// The state of the file's last line.
    pub tail: Tail,
    /// The number of events.
    pub events: u64,
    /// The time of the last event, in nanoseconds.
    pub ended: u64,
    /// All client operations. An [`OpId`] is an index into this vector.
    pub ops: Vec<Op>,
    /// The replicas' copies that were read at the end of the run.
    pub copies: Vec<ReplicaCopy>,
    /// The fault events, each with its event index and time.
    pub faults: Vec<(u32, u64, Fault)>,
    /// The observer's events, each with its time.
    pub states: Vec<(u64, State)>,
    /// The high watermarks and log start offsets in responses, in completion order.
    pub marks: Vec<Mark>,
    /// The operations on consumer groups.
    pub groups: Vec<GroupOp>,
    /// The operations on topics and settings.
    pub metadata: Vec<MetadataOp>,
    /// The records that were read but failed payload validation.
    pub aliens: Vec<(OpId, InvalidRecord)>,
    /// The offsets that were rejected as out of range.
    pub out_of_range: Vec<(OpId, Key, u64)>,
    /// Names of nodes, groups and members.
    pub names: Names,
    /// The reads that returned the expected value with different bytes: operation, key and offset.
    pub clashes: Vec<(OpId, Key, u64)>,
    logs: BTreeMap<Key, Log>,
    trimmed: BTreeMap<Key, u64>,
    /// The offset of the latest record for each partition and record key. It is filled only for a
    /// compacted topic.
    latest: BTreeMap<(Key, u64), u64>,
    sends: Vec<IndexedSend>,
    readings: Vec<Reading>,
    op_keys: Vec<(OpId, Vec<Key>)>,
    send_details: Vec<(OpId, SendDetail)>,
    group_polls: Vec<(OpId, u32, u32)>,
    transaction_steps: Vec<(u32, Step)>,
    queue_steps: Vec<(u32, QueueStep)>,
    queue_notes: Vec<(u32, QueueNote)>,
    schema_steps: Vec<(u32, SchemaStep)>,
    key_steps: Vec<(u32, KeyStep)>,
    /// The topics that grew between attempts, each with its event index.
    pub(crate) growths: Vec<(u32, Growth)>,
}

impl Index {
    /// Reads a history to its end.
    pub fn read<R: BufRead>(mut reader: Reader<R>) -> Result<Index, ReaderError> {
        let mut builder = Builder::new(reader.header().clone());
        while let Some(entry) = reader.next_entry() {
            match entry? {
                Entry::Event(event) => builder.event(&event),
                Entry::Note { index, note, .. } => builder.note(index, note),
            }
        }
        Ok(builder.finish(reader.tail()))
    }

    /// Returns the operation with this ID.
    pub fn op(&self, id: OpId) -> &Op {
        self.ops.get(id.index()).expect("an operation's ID is its index in `ops`")
    }

    /// Returns all operations with their IDs, in completion order.
    pub fn numbered(&self) -> impl Iterator<Item = (OpId, &Op)> {
        self.ops.iter().enumerate().map(|(index, op)| (OpId::from_index(index), op))
    }

    /// Returns the records that an operation sent.
    pub fn sends(&self, op: &Op) -> &[IndexedSend] {
        self.sends.get(op.sends.clone()).unwrap_or_default()
    }

    /// Returns the records that an operation read.
    pub fn readings(&self, op: &Op) -> &[Reading] {
        self.readings.get(op.readings.clone()).unwrap_or_default()
    }

    /// Returns the log of a partition, if the history mentions any of its records or copies.
    pub fn log(&self, key: Key) -> Option<&Log> {
        self.logs.get(&key)
    }

    /// Returns the logs of all partitions.
    pub fn logs(&self) -> impl Iterator<Item = (Key, &Log)> {
        self.logs.iter().map(|(key, log)| (*key, log))
    }

    /// Returns the keys of an assignment or subscription, or the keys that were rebalanced during a
    /// poll.
    pub fn keys_of(&self, id: OpId) -> &[Key] {
        match self.op_keys.binary_search_by_key(&id, |(op, _)| *op) {
            Ok(index) => self.op_keys.get(index).map_or(&[], |(_, keys)| keys.as_slice()),
            Err(_) => &[],
        }
    }

    /// Returns the producer stamp, batch flag and attempts of a send, if it has any of them.
    pub fn send_detail(&self, id: OpId) -> Option<&SendDetail> {
        let index = self.send_details.binary_search_by_key(&id, |(op, _)| *op).ok()?;
        self.send_details.get(index).map(|(_, detail)| detail)
    }

    /// Returns all sends that have a producer stamp, a batch flag or recorded attempts.
    pub fn send_details(&self) -> &[(OpId, SendDetail)] {
        &self.send_details
    }

    /// Returns the polls by group members, as operation, group and member.
    pub fn group_polls(&self) -> &[(OpId, u32, u32)] {
        &self.group_polls
    }

    /// Returns the steps of the `transactions` workload, each with its event index.
    pub fn transaction_steps(&self) -> &[(u32, Step)] {
        &self.transaction_steps
    }

    /// Returns the steps of the `queues` workload, each with its event index.
    pub fn queue_steps(&self) -> &[(u32, QueueStep)] {
        &self.queue_steps
    }

    /// Returns the notes of the `queues` workload, each with its event index.
    pub(crate) fn queue_notes(&self) -> &[(u32, QueueNote)] {
        &self.queue_notes
    }

    /// Returns the steps of the `schemas` workload, each with its event index.
    pub(crate) fn schema_steps(&self) -> &[(u32, SchemaStep)] {
        &self.schema_steps
    }

    /// Returns the steps of the `keys` workload, each with its event index.
    pub(crate) fn key_steps(&self) -> &[(u32, KeyStep)] {
        &self.key_steps
    }

    /// Returns the first value that was observed at an offset of a partition.
    pub fn value_at(&self, key: Key, offset: u64) -> Option<u64> {
        self.log(key)?.primary(offset)
    }

    /// Returns whether a send must have committed, because it was acknowledged or one of its
    /// records was read.
    pub fn must_have_committed(&self, op: &Op) -> bool {
        match op.outcome {
            Outcome::Ok => true,
            Outcome::Fail => false,
            Outcome::Info => self.sends(op).iter().any(|sent| {
                self.log(sent.key)
                    .and_then(|log| log.value_info(sent.value))
                    .is_some_and(|info| info.read_ok)
            }),
        }
    }

    /// Returns the reference copy of a partition, against which all other copies and all reads are
    /// compared. Among the complete served copies of the last round, it is the one with the highest
    /// high watermark.
    pub fn final_copy(&self, key: Key) -> Option<&ReplicaCopy> {
        self.copies
            .iter()
            .filter(|copy| copy.key == key && copy.source == Source::Served && copy.complete)
            .max_by_key(|copy| (copy.round, copy.high_watermark))
    }

    /// Returns the highest log start offset that was ever reported or requested for a partition.
    /// Records below it may have been deleted legitimately at any time.
    pub fn trimmed_below(&self, key: Key) -> u64 {
        self.trimmed.get(&key).copied().unwrap_or_default()
    }

    /// Returns whether a record may legitimately be missing from a log that begins at `start`. In a
    /// compacted topic the record must be superseded, whatever `start` is. In any other topic its
    /// offset must be below `start`.
    pub fn may_be_removed(&self, key: Key, (offset, value): (u64, u64), start: u64) -> bool {
        match self.header.compacted {
            Some(_) => self.is_superseded(key, offset, value),
            None => offset < start,
        }
    }

    /// Returns whether the topic is compacted and a later record has the same record key.
    pub fn is_superseded(&self, key: Key, offset: u64, value: u64) -> bool {
        let Some(keys) = self.header.compacted else { return false };
        let record_key = value.checked_rem(keys).unwrap_or_default();
        self.latest.get(&(key, record_key)).is_some_and(|latest| *latest > offset)
    }

    fn find_latest(&mut self) {
        let Some(keys) = self.header.compacted else { return };
        for (key, log) in &self.logs {
            for slot in log.slots() {
                let record_key = slot.value.checked_rem(keys).unwrap_or_default();
                self.latest.insert((*key, record_key), slot.offset);
            }
        }
    }

    fn find_trims(&mut self) {
        let starts = self.marks.iter().filter(|mark| mark.kind == MarkKind::LogStart);
        let starts = starts.map(|mark| (mark.key, mark.offset));
        let trims = self.metadata.iter().filter_map(|act| match act.body {
            MetadataBody::Trimmed { key, offset } => Some((key, offset)),
            MetadataBody::Exists { .. }
            | MetadataBody::Described { .. }
            | MetadataBody::Set { .. }
            | MetadataBody::Got { .. } => None,
        });
        let copies = self.copies.iter().map(|copy| (copy.key, copy.log_start));
        for (key, offset) in starts.chain(trims).chain(copies) {
            let below = self.trimmed.entry(key).or_default();
            *below = (*below).max(offset);
        }
    }

    /// Returns the invocation and completion events of these operations, in ascending order.
    pub fn events_of(&self, ops: &[OpId]) -> Vec<u64> {
        let mut events: Vec<u64> = ops
            .iter()
            .map(|id| self.op(*id))
            .flat_map(|op| [Some(op.invoked), op.completed])
            .flatten()
            .map(u64::from)
            .collect();
        events.sort_unstable();
        events.dedup();
        events
    }
}
