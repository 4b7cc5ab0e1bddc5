//! The state that the entries of a log produce, without the effects that they have on a replica.
//!
//! Invariants, also checked in release builds (a violation stops the group):
//! - applied indices are consecutive;
//! - an entry's base offset equals the next offset after the previously applied entry;
//! - `log_start <= next_offset`, and neither decreases.

use crate::Machine;
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config::{ApplyResult, Entry, ProposedData, StoredMembership, position};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use parking_lot::Mutex;
use protocol::batch::{self, HEADER_BYTES, RecordBatch};
use std::io;
use storage::{EntryKind, Index, Offset, Position, pack};
use twox_hash::XxHash3_64;

/// A machine, and what Raft itself derives from the entries that it has applied.
pub(crate) struct AppliedState {
    /// The name of the log in errors.
    name: String,
    /// Locked only because openraft requires `Sync`.
    pub(crate) machine: Mutex<Box<dyn Machine>>,
    /// The last applied entry.
    pub(crate) last: Option<Position>,
    pub(crate) membership: StoredMembership,
    /// The log start offset that the trims have set.
    pub(crate) log_start: Offset,
    pub(crate) next_offset: Offset,
}

impl AppliedState {
    pub(crate) fn new(name: &str, machine: Box<dyn Machine>) -> Self {
        Self {
            name: name.to_owned(),
            machine: Mutex::new(machine),
            last: None,
            membership: StoredMembership::default(),
            log_start: Offset::ZERO,
            next_offset: Offset::ZERO,
        }
    }

    pub(crate) fn restore(&mut self, checkpoint: &Checkpoint) -> io::Result<()> {
        self.machine.get_mut().restore(&checkpoint.machine)?;
        self.last = checkpoint.at;
        self.membership = checkpoint.membership.clone();
        self.next_offset = checkpoint.next_offset;
        self.log_start = self.log_start.max(checkpoint.log_start);
        Ok(())
    }

    /// Returns a hash that is equal on all replicas at the same entry.
    pub(crate) fn digest(&self) -> u64 {
        let machine = XxHash3_64::oneshot(&self.machine.lock().comparable_state());
        let parts = [machine, self.log_start.get(), self.next_offset.get()];
        XxHash3_64::oneshot(parts.map(u64::to_le_bytes).as_flattened())
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            at: self.last,
            membership: self.membership.clone(),
            log_start: self.log_start,
            next_offset: self.next_offset,
            machine: self.machine.lock().checkpoint(),
        }
    }

    /// Returns the index of the entry that is applied next.
    pub(crate) fn next_index(&self) -> Index {
        self.last.map_or(Index::ZERO, |last| last.index.next())
    }

    /// Applies one entry after checking that it is the next in sequence.
    pub(crate) fn apply(&mut self, entry: Entry) -> io::Result<ApplyResult> {
        let at = position(&entry.log_id());
        let expected = self.next_index();
        if at.index != expected {
            return Err(self.apply_error(at, &format!("expected entry {expected}")));
        }
        let base_offset = self.next_offset;
        let reply = match entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Vec::new()
            }
            EntryPayload::Normal(data) => self.apply_data(at, &data)?,
        };
        self.last = Some(at);
        Ok(ApplyResult { base_offset, reply, committed: None })
    }

    fn apply_data(&mut self, position: Position, data: &ProposedData) -> io::Result<Vec<u8>> {
        let Some(offsets) = data.placed else {
            return Err(self.apply_error(position, "the log assigned no offsets"));
        };
        if offsets.base_offset != self.next_offset {
            let reason =
                format!("expected offset {}, got {}", self.next_offset, offsets.base_offset);
            return Err(self.apply_error(position, &reason));
        }
        match data.kind {
            EntryKind::Data => {
                let Some(header) = data.payload.get(..HEADER_BYTES) else {
                    let reason = format!("batch header has only {} bytes", data.payload.len());
                    return Err(self.apply_error(position, &reason));
                };
                let machine = self.machine.get_mut();
                if batch::is_control(header) {
                    let marker = RecordBatch::stored(data.payload.clone());
                    let marker = marker.map_err(|error| invalid_data(error.to_string()))?;
                    machine.marker(position, offsets.base_offset, &marker)?;
                } else {
                    machine.data(position, offsets.base_offset, header);
                }
                self.next_offset = self.next_offset.plus(u64::from(offsets.record_count));
                Ok(Vec::new())
            }
            // Packs and their indexes leave the applied state unchanged, because they affect only
            // where a replica reads its records.
            EntryKind::Trim
                if pack::is_pack(data.kind, &data.payload)
                    || pack::is_index(data.kind, &data.payload) =>
            {
                Ok(Vec::new())
            }
            EntryKind::Trim => {
                let upto = trim_offset(&data.payload)?;
                self.log_start = self.log_start.max(upto.min(self.next_offset));
                Ok(Vec::new())
            }
            EntryKind::Command => self.machine.get_mut().apply(position, &data.payload),
            EntryKind::Blank | EntryKind::Membership => {
                Err(self.apply_error(position, "a normal entry has the kind blank or membership"))
            }
        }
    }

    fn apply_error(&self, position: Position, reason: &str) -> io::Error {
        invalid_data(format!("{}: cannot apply {position}: {reason}", self.name))
    }
}

/// Returns the error for a violated invariant or corrupt data, which stops the group.
pub(crate) fn invalid_data(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Encodes the payload of a trim entry.
pub(crate) fn trim_payload(offset: Offset) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&offset.get().to_be_bytes())
}

fn trim_offset(payload: &[u8]) -> io::Result<Offset> {
    let bytes = payload.try_into().map_err(|_wrong_length| {
        invalid_data(format!("a trim payload must be 8 bytes, got {}", payload.len()))
    })?;
    Ok(Offset::new(u64::from_be_bytes(bytes)))
}
