//! This node's copy of the offsets at which members without a commit have started.
//!
//! Invariant: an entry only falls, so updates may arrive twice, late or in any order.

use super::definition::ReadStart;
use super::first_reads::Key;
use parking_lot::Mutex;
use server_core::tasks::blocking;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use storage::{State, Table, codec};
use tokio::time::Instant;

/// The maximum number of entries. Beyond it, those that were confirmed longest ago are dropped.
pub(super) const READ_STARTS_MAX: usize = 50_000;
/// How long an entry is kept after a coordinator last confirmed it, or this node started.
const UNCONFIRMED_MAX: Duration = Duration::from_hours(1);
const ROW_PREFIX: &[u8] = b"read-start/";

pub(super) struct StartTable {
    state: State,
    /// Each start offset, and when it was last confirmed.
    entries: Mutex<BTreeMap<Key, (ReadStart, Instant)>>,
    /// Keeps the writes to the disk in the order of the changes.
    writing: tokio::sync::Mutex<()>,
}

impl StartTable {
    /// Reads the table. Other brokers have copies, so an unreadable one does not stop the node.
    pub(super) fn open(state: State) -> Self {
        let entries = read_rows(&state).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the start offsets of consumers");
            BTreeMap::new()
        });
        Self { state, entries: Mutex::new(entries), writing: tokio::sync::Mutex::default() }
    }

    pub(super) fn get(&self, key: Key) -> Option<ReadStart> {
        self.entries.lock().get(&key).map(|(start, _)| *start)
    }

    /// Adds or confirms `starts`, and drops the entries that have expired.
    pub(super) async fn merge(&self, starts: &[(Key, ReadStart)]) {
        let _writing = self.writing.lock().await;
        let changes = self.apply(starts);
        if changes.is_empty() {
            return;
        }
        let state = self.state.clone();
        if let Ok(Err(error)) = blocking(move || write_rows(&state, changes)).await {
            tracing::warn!(%error, "cannot store the start offsets of consumers");
        }
    }

    /// Returns the new value of each entry that has changed.
    fn apply(&self, starts: &[(Key, ReadStart)]) -> BTreeMap<Key, Option<ReadStart>> {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        let mut changes = BTreeMap::new();
        for &(key, start) in starts {
            let known = entries.get(&key).map(|(known, _)| *known);
            let start = known.map_or(start, |known| known.min(start));
            entries.insert(key, (start, now));
            if known != Some(start) {
                changes.insert(key, Some(start));
            }
        }
        let mut by_age: Vec<_> = entries.iter().map(|(key, (_, at))| (*at, *key)).collect();
        by_age.sort_unstable();
        for (confirmed_at, key) in by_age {
            if entries.len() > READ_STARTS_MAX || now - confirmed_at > UNCONFIRMED_MAX {
                entries.remove(&key);
                changes.insert(key, None);
            }
        }
        changes
    }
}

fn read_rows(state: &State) -> io::Result<BTreeMap<Key, (ReadStart, Instant)>> {
    let rows = state.scan(Table::Node, ROW_PREFIX)?;
    let entry = |(key, start)| (key, (start, Instant::now()));
    rows.iter().map(|(_, row)| codec::decode(row).map(entry)).collect()
}

fn write_rows(state: &State, changes: BTreeMap<Key, Option<ReadStart>>) -> io::Result<()> {
    for (key, start) in changes {
        let row_key = [ROW_PREFIX, &key.0].concat();
        match start {
            Some(start) => state.put(Table::Node, &row_key, &codec::encode(&(key, start)))?,
            None => state.delete(Table::Node, &row_key)?,
        }
    }
    state.durable_flush()
}
