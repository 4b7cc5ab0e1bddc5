//! The delivery result of a record that was passed to a producer.

use crate::Error;
use futures::FutureExt as _;
use futures::future::Shared;
use protocol::{PartitionId, WriteOutcome};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot;

/// The partition and offset of an acknowledged record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// The partition that the record was appended to.
    pub partition: PartitionId,
    /// The record's offset in that partition, or [`Sent::UNKNOWN_OFFSET`].
    pub offset: u64,
}

impl Sent {
    /// The offset of a record that was sent with [`Acks::None`](crate::Acks::None), for which
    /// brokers report none.
    pub const UNKNOWN_OFFSET: u64 = u64::MAX;
}

/// The error for a record that was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendError {
    /// The outcome across all attempts: certainly not appended, or unknown.
    pub outcome: WriteOutcome,
    /// Why the last attempt failed.
    pub error: Error,
}

impl SendError {
    /// Returns whether the producer gave up the record without sending it: the producer was closed,
    /// the record was [discarded](super::TopicWriter::discard_open_batches), or its partition had
    /// [stopped](super::ProducerBuilder::stop_on_error).
    pub fn is_cancelled(&self) -> bool {
        self.outcome == WriteOutcome::NotAppended && self.error == Error::Closed
    }
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match self.outcome {
            WriteOutcome::NotAppended => "not appended",
            WriteOutcome::Unknown => "may or may not have been appended",
        };
        write!(f, "{outcome}: {}", self.error)
    }
}

impl std::error::Error for SendError {}

/// Converts the error of a record's only attempt.
impl From<Error> for SendError {
    fn from(error: Error) -> Self {
        Self { outcome: error.outcome(), error }
    }
}

/// The base offset of an appended batch, or the reason why it failed.
pub(super) type Outcome = Result<u64, SendError>;
/// A future for the outcome of a batch, shared by its records.
pub(super) type OutcomeFuture = Shared<oneshot::Receiver<Outcome>>;

/// Creates the sender and the shared future for the outcome of a batch.
pub(super) fn outcome_channel() -> (oneshot::Sender<Outcome>, OutcomeFuture) {
    let (sender, receiver) = oneshot::channel();
    (sender, receiver.shared())
}

/// A future that resolves to the partition and offset of a buffered record, or to the reason why it
/// failed. Dropping the future does not cancel the send.
#[derive(Debug, Clone)]
pub struct Delivery {
    pub(super) outcome: OutcomeFuture,
    pub(super) partition: PartitionId,
    /// The record's index in its batch.
    pub(super) index: u32,
}

impl Delivery {
    /// Returns the partition that the record is sent to.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns whether the record is the first of its batch.
    ///
    /// The partition's following records share its outcome, up to the next record that starts a
    /// batch. An application can therefore keep one `Delivery` per batch instead of one per record.
    pub fn starts_batch(&self) -> bool {
        self.index == 0
    }
}

impl Future for Delivery {
    type Output = Result<Sent, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let base_offset = match ready!(self.outcome.poll_unpin(context)) {
            Ok(outcome) => outcome?,
            // The producer was dropped, possibly while the batch was in flight.
            Err(_dropped) => {
                let outcome = WriteOutcome::Unknown;
                let error = Error::Closed;
                return Poll::Ready(Err(SendError { outcome, error }));
            }
        };
        // Saturation preserves `Sent::UNKNOWN_OFFSET`.
        let offset = base_offset.saturating_add(u64::from(self.index));
        Poll::Ready(Ok(Sent { partition: self.partition, offset }))
    }
}
