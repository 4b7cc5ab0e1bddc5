//! The records and names that the `transactions` workload uses with both protocols.

use crate::history::Key;
use crate::history::transaction::RecordId;

/// The size of a record's value. Values are padded, so that segments fill and are compacted within
/// a short run.
const VALUE_BYTES: usize = 1000;

/// A record of a transaction.
#[derive(Clone, Copy, Debug)]
pub struct TransactionRecord {
    /// The partition of the record.
    pub partition: Key,
    /// The record key, which matters to compaction.
    pub key: RecordId,
    /// The identity of the record, which is stored as its value.
    pub id: RecordId,
}

impl TransactionRecord {
    pub(super) fn value(&self) -> String {
        format!("{:<VALUE_BYTES$}", self.id.to_string())
    }
}

/// Returns the topic and partition of `key`. The names derive from the name of the main topic.
pub(super) fn locate(main: &str, key: Key) -> (String, u32) {
    (format!("{main}-{}", if key.0 < 2 { "in" } else { "out" }), key.0 % 2)
}

/// Returns the consumer group of the copier that reads `input`.
pub(super) fn group_of(main: &str, input: Key) -> String {
    format!("{main}-copier-{}", input.0)
}
