//! State machine checkpoints of up to 16 MiB, split into rows.
//!
//! Row 0 holds the term, the total length and the CRC-32C of the rows that follow, so an incomplete
//! checkpoint is treated as absent.

use super::core::LogCore;
use crate::fault::with_log_name;
use crate::state::{Change, group_key};
use crate::{GroupId, Index, Position, State, Table, Term, codec};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

/// The maximum size of a checkpoint.
const CHECKPOINT_BYTES_MAX: usize = 16 << 20;
/// The number of checkpoint bytes per row. The rest of the row limit is left for the key.
const CHUNK_BYTES: usize = State::ROW_BYTES_MAX - 64;

/// The first row of a checkpoint.
#[derive(Serialize, Deserialize)]
struct CheckpointHeader {
    term: Term,
    bytes: u64,
    crc: u32,
}

impl LogCore {
    pub(super) fn put_checkpoint(&self, position: Position, bytes: &[u8]) -> io::Result<()> {
        self.check()?;
        if bytes.len() > CHECKPOINT_BYTES_MAX {
            let message = format!(
                "a checkpoint of {} bytes at {position}; at most {CHECKPOINT_BYTES_MAX}",
                bytes.len()
            );
            return Err(with_log_name(
                self.name(),
                &io::Error::new(io::ErrorKind::InvalidInput, message),
            ));
        }
        let state = &self.shared.state;
        let old =
            state.scan(Table::Checkpoints, &checkpoint_prefix(self.group(), position.index))?;
        let mut changes: Vec<Change> = old.into_iter().map(|(key, _)| (key, None)).collect();
        let header = CheckpointHeader {
            term: position.term,
            bytes: u64::try_from(bytes.len()).unwrap_or(u64::MAX),
            crc: crc32c::crc32c(bytes),
        };
        changes.push((chunk_key(self.group(), position.index, 0), Some(codec::encode(&header))));
        for (number, bytes) in (1..).zip(bytes.chunks(CHUNK_BYTES)) {
            changes.push((chunk_key(self.group(), position.index, number), Some(bytes.to_vec())));
        }
        state.change(Table::Checkpoints, changes)?;
        state.durable_flush()
    }

    pub(super) fn checkpoints(&self) -> io::Result<Vec<(Position, Vec<u8>)>> {
        let rows = self.shared.state.scan(Table::Checkpoints, &group_key(self.group()))?;
        let mut rows_by_index: BTreeMap<Index, Vec<Vec<u8>>> = BTreeMap::new();
        for (key, row) in rows {
            let index = key.get(8..16).and_then(|index| index.try_into().ok());
            let Some(index) = index.map(u64::from_be_bytes) else { continue };
            rows_by_index.entry(Index::new(index)).or_default().push(row);
        }
        Ok(rows_by_index.into_iter().filter_map(|(index, rows)| assemble(index, &rows)).collect())
    }

    pub(super) fn drop_checkpoints_below(&self, index: Index) -> io::Result<()> {
        self.drop_checkpoints(|checkpoint| checkpoint < index)
    }

    /// Removes checkpoints that are ahead of the log. They occur when a power loss discards entries
    /// that a relaxed flush policy had not synced. If the state machine were ahead of the log, Raft
    /// would discard the log to close the gap, so the checkpoint is removed instead.
    pub(super) fn drop_checkpoints_beyond_the_log(&self) -> io::Result<()> {
        let next = self.lock().next_index();
        self.drop_checkpoints(|checkpoint| checkpoint >= next)
    }

    fn drop_checkpoints(&self, should_drop: impl Fn(Index) -> bool) -> io::Result<()> {
        let state = &self.shared.state;
        let mut changes: Vec<Change> = Vec::new();
        for (key, _) in state.scan(Table::Checkpoints, &group_key(self.group()))? {
            let index = key.get(8..16).and_then(|index| index.try_into().ok());
            if index.map(u64::from_be_bytes).is_some_and(|index| should_drop(Index::new(index))) {
                changes.push((key, None));
            }
        }
        if changes.is_empty() { Ok(()) } else { state.change(Table::Checkpoints, changes) }
    }
}

fn assemble(index: Index, rows: &[Vec<u8>]) -> Option<(Position, Vec<u8>)> {
    let (header, chunks) = rows.split_first()?;
    let header: CheckpointHeader = codec::decode(header).ok()?;
    let bytes = chunks.concat();
    let is_complete = u64::try_from(bytes.len()).is_ok_and(|bytes| bytes == header.bytes)
        && crc32c::crc32c(&bytes) == header.crc;
    is_complete.then_some((Position::new(header.term, index), bytes))
}

fn checkpoint_prefix(group: GroupId, index: Index) -> Vec<u8> {
    [group_key(group), index.get().to_be_bytes()].concat()
}

fn chunk_key(group: GroupId, index: Index, number: u32) -> Vec<u8> {
    [checkpoint_prefix(group, index).as_slice(), &number.to_be_bytes()].concat()
}
