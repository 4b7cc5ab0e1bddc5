//! The operations that a log queues for the commit threads.

use super::catalogue::{SealedSegmentMeta, TruncationEffect};
use crate::engine::{Frame, SegmentId};
use crate::{FlushPolicy, Index, Marker, Offset};
use std::io;

/// Identifies an open log. A log that is opened again after a failure has a new key.
pub(crate) type LogKey = u64;

/// One operation on one log.
pub(crate) struct Op {
    pub(crate) kind: OpKind,
    /// Payload bytes, reserved in the queue until the operation is done.
    pub(crate) bytes: usize,
    pub(crate) completion: Completion,
}

/// The kind of an operation, with its arguments.
pub(crate) enum OpKind {
    /// Writes entries. An append without entries is queued only for its completion.
    Append {
        /// The steps to execute, in order.
        steps: Vec<AppendStep>,
        /// The policy that determines when the entries count as flushed.
        policy: FlushPolicy,
        /// The index after the last entry.
        next: Index,
        /// The number of records in the entries.
        records: u64,
    },
    /// Persists the encoded vote once all earlier operations are durable.
    Vote(Vec<u8>),
    /// Truncates the end of the log.
    Truncate {
        /// The index after the last retained entry.
        next: Index,
        /// The resulting changes to the segments.
        truncation: TruncationEffect,
    },
    /// Removes a prefix of the log.
    Purge {
        /// The new start of the log.
        marker: Marker,
        /// The first indexes of the segments to remove entirely.
        remove: Vec<Index>,
    },
    /// Seals the active segment.
    Seal(SealedSegmentMeta),
    /// Makes all earlier writes durable, regardless of the flush policy.
    Sync,
    /// Removes the log.
    Remove,
}

/// How an operation is ordered with the syncs of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpClass {
    /// It completes after a barrier.
    Durable,
    /// It may complete after its write.
    Buffered,
    /// It changes the log's segments.
    Exclusive,
}

impl OpKind {
    pub(crate) fn class(&self) -> OpClass {
        let creates = |step: &AppendStep| matches!(step, AppendStep::Create { .. });
        match self {
            Self::Append { steps, .. } if steps.iter().any(creates) => OpClass::Exclusive,
            Self::Append { policy: FlushPolicy::Always, .. } | Self::Vote(_) | Self::Sync => {
                OpClass::Durable
            }
            Self::Append { .. } => OpClass::Buffered,
            Self::Truncate { .. } | Self::Purge { .. } | Self::Seal(_) | Self::Remove => {
                OpClass::Exclusive
            }
        }
    }
}

/// A step of an append.
pub(crate) enum AppendStep {
    /// Creates a new segment once the previous one is durable.
    Create {
        /// The segment to create.
        segment: SegmentId,
        /// The offset of its first record.
        base_offset: Offset,
        /// The previous segment, if this step seals it.
        seals: Option<SealedSegmentMeta>,
    },
    /// Writes frames to a segment.
    Write {
        /// The segment that is written to.
        segment: SegmentId,
        /// The frames to write to the log.
        frames: Vec<Frame>,
    },
}

/// A callback that a commit thread calls once, when an operation is flushed according to the
/// log's policy.
pub type CompletionCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A callback that is called exactly once. If it is dropped without being called, it reports an
/// error.
pub(crate) struct Completion(Option<CompletionCallback>);

impl Completion {
    pub(crate) fn new(done: CompletionCallback) -> Self {
        Self(Some(done))
    }

    /// Returns a completion without a callback, for operations that no caller waits for.
    pub(crate) fn noop() -> Self {
        Self(None)
    }

    pub(crate) fn complete(mut self, result: io::Result<()>) {
        if let Some(done) = self.0.take() {
            done(result);
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(io::Error::other("the commit threads ended before this was flushed")));
        }
    }
}
