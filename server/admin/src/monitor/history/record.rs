//! The records of the history, as they are stored and sent between nodes.

use protocol::api::EventView;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The order in which a node recorded its events: a time that never decreases, and the event's
/// number. The number alone would repeat after a node has lost the end of its file.
pub(crate) type Key = (i64, u64);

/// The meaning of a record for the merge. New variants need a new call between brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fact {
    /// An event that only one node reports.
    Plain,
    /// `node` stopped responding. Without confirmation, the fault may be the observer's.
    Down {
        node: u64,
        is_confirmed: bool,
    },
    /// `node` responds.
    Up {
        node: u64,
    },
    Started,
    /// The observer's previous process ended without a shutdown.
    Crashed,
    /// The observer did not run, from `from_ms` at the earliest until the time of the record.
    Absent {
        from_ms: i64,
    },
    /// The observer has lost its events from `from_ms` until the time of the record.
    Lost {
        from_ms: Option<i64>,
    },
    /// `node` has left the cluster, and its events with it.
    Removed {
        node: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The first part of the [`Key`]. It is later than the event if that took time to detect.
    pub(super) recorded_ms: i64,
    pub(super) event: EventView,
    pub(super) fact: Fact,
}

impl Record {
    pub(super) fn key(&self) -> Key {
        (self.recorded_ms, self.event.number)
    }
}

/// The records that a reader needs from one node.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub(crate) since_ms: i64,
    pub(crate) after: Option<Key>,
    pub(crate) limit: usize,
}

/// One node's response to a [`Selection`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The selected plain records and all others, in the order of their keys.
    pub(super) records: Vec<Record>,
    /// The last evicted record of each class.
    pub(super) evicted: Vec<Record>,
    /// The key of the node's last record.
    pub(super) head: Option<Key>,
    /// Always false. Release 0.6.0 expects the byte.
    pub(super) reserved: bool,
}

/// The reports of all members by node id, with `None` for a node that did not respond.
pub(super) type Reports = BTreeMap<u64, Option<Report>>;

/// The position of a reader in the history, which is valid on every node and across restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventPosition {
    pub(super) since_ms: i64,
    /// The last record of each node that the reader has passed.
    pub(super) last: BTreeMap<u64, Key>,
}

impl EventPosition {
    /// Returns the position before the events from `since_ms` on.
    pub fn since(since_ms: i64) -> Self {
        Self { since_ms, last: BTreeMap::new() }
    }

    /// Parses the displayed form, `SINCE_MS,NODE:MS:NUMBER,…`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(',');
        let since_ms = parts.next()?.parse().ok()?;
        let last = parts.map(|part| {
            let (node, rest) = part.split_once(':')?;
            let (ms, number) = rest.split_once(':')?;
            Some((node.parse().ok()?, (ms.parse().ok()?, number.parse().ok()?)))
        });
        Some(Self { since_ms, last: last.collect::<Option<_>>()? })
    }

    pub(crate) fn select(&self, node: u64, limit: usize) -> Selection {
        Selection { since_ms: self.since_ms, after: self.last.get(&node).copied(), limit }
    }

    pub(super) fn has_passed(&self, record: &Record) -> bool {
        self.last.get(&record.event.node).is_some_and(|last| record.key() <= *last)
    }
}

impl fmt::Display for EventPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.since_ms)?;
        self.last.iter().try_for_each(|(node, (ms, number))| write!(f, ",{node}:{ms}:{number}"))
    }
}
