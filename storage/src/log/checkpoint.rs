//! State machine checkpoints of up to 16 MiB, split into rows.
//!
//! Row 0 holds the term, the total length and the CRC-32C of the rows that follow, so an incomplete
//! checkpoint is treated as absent. Checkpoints are listed and read by key, so that no operation
//! holds more than one in memory.

use super::core::LogCore;
use crate::fault::with_log_name;
use crate::state::{Change, group_key};
use crate::{GroupId, Index, Position, State, Table, Term, codec};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::{ControlFlow, Range};

/// The maximum size of a checkpoint.
const CHECKPOINT_BYTES_MAX: usize = 16 << 20;
/// The number of checkpoint bytes per row. The rest of the row limit is left for the key.
const CHUNK_BYTES: usize = State::ROW_BYTES_MAX - 64;

/// Every index at which a checkpoint can be.
pub(super) const ALL_INDEXES: Range<Index> = Index::ZERO..Index::new(u64::MAX);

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

    pub(super) fn checkpoint(&self, index: Index) -> io::Result<Option<(Position, Vec<u8>)>> {
        read_checkpoint(&self.shared.state, self.group(), index)
    }

    /// Removes checkpoints that are ahead of the log. They occur when a power loss discards entries
    /// that a relaxed flush policy had not synced. If the state machine were ahead of the log, Raft
    /// would discard the log to close the gap, so the checkpoint is removed instead.
    pub(super) fn drop_checkpoints_beyond_the_log(&self) -> io::Result<()> {
        let next = self.lock().next_index();
        drop_checkpoints(&self.shared.state, self.group(), next..ALL_INDEXES.end)
    }
}

pub(crate) fn read_checkpoint(
    state: &State,
    group: GroupId,
    index: Index,
) -> io::Result<Option<(Position, Vec<u8>)>> {
    Ok(assemble(index, state.scan(Table::Checkpoints, &checkpoint_prefix(group, index))?))
}

/// Returns the position and the size of each checkpoint of a group, in ascending order. It reads
/// only their first rows.
pub(crate) fn checkpoint_sizes(state: &State, group: GroupId) -> io::Result<Vec<(Position, u64)>> {
    let mut sizes = Vec::new();
    let mut from = Index::ZERO;
    loop {
        let keys = checkpoint_keys(group, from..ALL_INDEXES.end);
        let mut first_row = None;
        state.visit(Table::Checkpoints, &keys.start[..]..&keys.end[..], |key, row| {
            first_row = Some((key.to_vec(), codec::decode::<CheckpointHeader>(row).ok()));
            Ok(ControlFlow::Break(()))
        })?;
        let Some((key, header)) = first_row else { return Ok(sizes) };
        let Some(index) = key.get(8..16).and_then(|index| index.try_into().ok()) else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a checkpoint key is too short",
            ));
        };
        let index = Index::new(u64::from_be_bytes(index));
        // An interrupted removal leaves rows without their header.
        if let Some(header) = header.filter(|_| key == chunk_key(group, index, 0)) {
            sizes.push((Position::new(header.term, index), header.bytes));
        }
        from = index.next();
    }
}

/// Removes the checkpoints of a group in a range. Each loses its header first, so a crash leaves it
/// complete or absent.
pub(super) fn drop_checkpoints(
    state: &State,
    group: GroupId,
    indexes: Range<Index>,
) -> io::Result<()> {
    let keys = checkpoint_keys(group, indexes);
    state.delete_range(Table::Checkpoints, &keys.start[..]..&keys.end[..])
}

/// Returns the keys of the rows of a group's checkpoints in a range.
pub(crate) fn checkpoint_keys(group: GroupId, indexes: Range<Index>) -> Range<Vec<u8>> {
    checkpoint_prefix(group, indexes.start)..checkpoint_prefix(group, indexes.end)
}

fn assemble(index: Index, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Option<(Position, Vec<u8>)> {
    let mut rows = rows.into_iter().map(|(_, row)| row);
    let header: CheckpointHeader = codec::decode(&rows.next()?).ok()?;
    let bytes = rows.collect::<Vec<_>>().concat();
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
