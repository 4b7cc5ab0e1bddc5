//! The state machine interface that the upper layer implements for a group.

use protocol::batch::RecordBatch;
use storage::{Offset, Position};

/// A state machine that applies committed commands. It must be deterministic: the same commands and
/// batches in the same order produce the same state on every replica. Trims are never passed to it;
/// they only move watermarks.
pub trait Machine: Send + 'static {
    /// Applies a committed command and returns the response for its proposer. An error means that
    /// this version does not know the command; the replica then stops before its state can diverge
    /// from the others.
    fn apply(&mut self, at: Position, command: &[u8]) -> std::io::Result<Vec<u8>>;
    /// Observes a committed record batch through its header as proposed. The fields that the log
    /// stamps, base offset and leader epoch, may or may not be set. This runs for every batch, so
    /// it must be fast.
    fn data(&mut self, _at: Position, _base_offset: Offset, _batch_header: &[u8]) {}
    /// Applies a committed transaction marker, which is not passed to [`Machine::data`]. An error
    /// stops the replica.
    fn marker(
        &mut self,
        _at: Position,
        _offset: Offset,
        _marker: &RecordBatch,
    ) -> std::io::Result<()> {
        Ok(())
    }
    /// Returns the first offset that the machine's owner may still read after it was trimmed. The
    /// log is not purged beyond it, so it must soon follow a trim.
    fn retained_from(&self) -> Option<Offset> {
        None
    }
    /// Returns the first entry that the machine's owner may still read. The log is not purged
    /// beyond it.
    fn first_retained_entry(&self) -> Option<storage::Index> {
        None
    }
    /// Returns the offset below which the machine's owner reads records from other storage, or
    /// `None` if it has none. The log is purged up to this offset, while the log start offset stays
    /// where the trims have put it.
    fn offloaded_below(&self) -> Option<Offset> {
        None
    }

    /// Returns a machine in the initial state whose effects reach nothing outside it.
    ///
    /// A replica keeps a bounded number of checkpoints. To purge its log up to a segment without
    /// one, it replays the entries into such a machine. If there is none, it purges in larger
    /// steps.
    fn detached(&self) -> Option<Box<dyn Machine>> {
        None
    }

    /// Serializes the complete state so that it can be restored on any replica.
    fn checkpoint(&self) -> Vec<u8>;
    /// Serializes the part of the state that is the same on all replicas after the same entry.
    fn comparable_state(&self) -> Vec<u8> {
        self.checkpoint()
    }

    /// Replaces the state with a checkpoint. An error indicates corruption and stops the group.
    fn restore(&mut self, state: &[u8]) -> std::io::Result<()>;
}

/// A state machine without commands, for a plain partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoCommands;

impl Machine for NoCommands {
    fn apply(&mut self, _position: Position, _command: &[u8]) -> std::io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    fn detached(&self) -> Option<Box<dyn Machine>> {
        Some(Box::new(Self))
    }
    fn checkpoint(&self) -> Vec<u8> {
        Vec::new()
    }
    fn restore(&mut self, _state: &[u8]) -> std::io::Result<()> {
        Ok(())
    }
}
