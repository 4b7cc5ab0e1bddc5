//! Inter-broker calls that a partition leader serves.

use super::{Fetched, Produced};
use crate::routing::{
    Call, Lateness, Message, RetrySafety, declare_call, plain_messages, reject_trailing_bytes,
};
use bytes::Bytes;
use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use raft::{Acks, Offset};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ExpectedProducerState};
use server_core::partition::{FetchFrom, Freshness, KeyCheck, LogEnds, PartitionRead, StableEnds};
use server_core::producers::ProducerId;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Appends a batch.
#[derive(Debug, Clone)]
pub struct AppendBatch {
    pub batch: RecordBatch,
    pub(crate) acks: Acks,
    /// Append only if the next record would get this offset.
    pub(crate) expected_end: Option<Offset>,
    /// The conditions on keys, which only the leader sets.
    pub check: Option<Arc<KeyCheck>>,
}

impl AppendBatch {
    /// Returns whether the batch has an idempotency key.
    pub(super) fn is_one_shot(&self) -> bool {
        ProducerId::new(self.batch.producer_id()).is_some_and(ProducerId::is_one_shot)
    }
}

impl Call for AppendBatch {
    type Reply = Produced;
    const KIND: u8 = 2;

    /// A late attempt is harmless, because the producer table recognizes its batch.
    fn lateness(&self) -> Lateness<Self::Reply> {
        Lateness::Harmless
    }

    fn retry_safety(&self) -> RetrySafety {
        match self.batch.sequenced() {
            Some(_) => RetrySafety::Idempotent,
            None => RetrySafety::NonIdempotent,
        }
    }

    /// A sequence gap before the batch proves that no earlier attempt was appended.
    fn rules_out_earlier_attempts(&self, error: &Error) -> bool {
        match (self.batch.sequenced(), error.due) {
            (None, _) => true,
            (Some(batch), Some(ExpectedProducerState::Sequence(due))) => batch.is_ahead_of(due),
            (Some(_), Some(ExpectedProducerState::Epoch(_)) | None) => false,
        }
    }
}

impl Message for AppendBatch {
    type Control = (Acks, Option<Offset>);

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        ((self.acks, self.expected_end), vec![self.batch])
    }

    fn from_parts((acks, expected_end): Self::Control, batches: Bytes) -> io::Result<Self> {
        Ok(Self { batch: decode_batch(batches)?, acks, expected_end, check: None })
    }
}

/// Reads batches, and waits up to `wait` for at least `bytes_min` bytes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct FetchBatches {
    pub from: FetchFrom,
    pub bytes_max: u64,
    pub bytes_min: u64,
    pub wait: Duration,
    pub freshness: Freshness,
}

impl Call for FetchBatches {
    type Reply = Fetched;
    const KIND: u8 = 3;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        self.wait
    }

    fn without_wait(&self) -> Option<Self> {
        Some(Self { wait: Duration::ZERO, ..*self })
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

impl Message for Fetched {
    /// The first requested offset, the ends of the log, and the length of each batch.
    type Control = (u64, LogEnds, Vec<u32>);

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        let length = |batch: &RecordBatch| {
            u32::try_from(batch.bytes().len()).expect("a batch is far below 4 GiB")
        };
        let lengths = self.batches.iter().map(length).collect();
        ((self.from, self.tail, lengths), self.batches)
    }

    fn from_parts((from, tail, lengths): Self::Control, mut rest: Bytes) -> io::Result<Self> {
        let mut batches = Vec::new();
        for length in lengths {
            let length = usize::try_from(length).map_err(io::Error::other)?;
            if length > rest.len() {
                let message = format!("{length} bytes of a batch, {} left", rest.len());
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            batches.push(decode_batch(rest.split_to(length))?);
        }
        reject_trailing_bytes(&rest)?;
        Ok(Self { from, batches, tail })
    }
}

/// Reads batches like [`FetchBatches`] with an isolation level, and also returns the last stable
/// offset.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReadBatches {
    pub fetch: FetchBatches,
    pub(super) isolation: Isolation,
}

impl Call for ReadBatches {
    type Reply = PartitionRead;
    const KIND: u8 = 9;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        self.fetch.wait
    }

    fn without_wait(&self) -> Option<Self> {
        Some(Self { fetch: self.fetch.without_wait()?, ..*self })
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

/// Reads batches like [`ReadBatches`] from the called broker's replica, which may be a follower.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ReadReplica(pub ReadBatches);

impl Call for ReadReplica {
    type Reply = PartitionRead;
    const KIND: u8 = 12;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        self.0.wait()
    }

    fn without_wait(&self) -> Option<Self> {
        self.0.without_wait().map(Self)
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

/// The replica has already skipped the aborted transactions of a read that is sent to another
/// broker.
impl Message for PartitionRead {
    type Control = (<Fetched as Message>::Control, u64);

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        let (control, batches) = self.fetched.into_parts();
        ((control, self.last_stable_offset), batches)
    }

    fn from_parts((control, last_stable_offset): Self::Control, rest: Bytes) -> io::Result<Self> {
        Ok(Self {
            fetched: Fetched::from_parts(control, rest)?,
            last_stable_offset,
            aborted: Vec::new(),
        })
    }
}

/// Requests the offset range and the last stable offset.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct GetStableEnds {
    pub freshness: Freshness,
}

declare_call!(GetStableEnds => StableEnds, 10, Safe);

/// Requests the log start offset and the high watermark.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct GetTail {
    pub freshness: Freshness,
}

declare_call!(GetTail => LogEnds, 4, Safe);

/// Advances the log start offset.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct TrimLog {
    pub offset: u64,
}

declare_call!(TrimLog => LogEnds, 5, NonIdempotent);

plain_messages!(FetchBatches, GetTail, TrimLog, Produced, LogEnds);
plain_messages!(ReadBatches, ReadReplica, GetStableEnds, StableEnds);

fn decode_batch(bytes: Bytes) -> io::Result<RecordBatch> {
    RecordBatch::stored(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression};
    use raft::NodeId;
    use server_core::error::ErrorKind;

    const ENDS: LogEnds =
        LogEnds { log_start: 3, high_watermark: 9, leader: NodeId(2), leader_epoch: 5 };

    fn batch(value: &[u8], sequence: Option<i32>) -> RecordBatch {
        let mut builder = BatchBuilder::new();
        if let Some(first) = sequence {
            builder = builder.producer(7, 0, first);
        }
        builder.push(0, None, Some(value), []);
        builder.finish(Compression::None)
    }

    fn joined(batches: Vec<RecordBatch>) -> Bytes {
        batches.into_iter().map(RecordBatch::into_bytes).collect::<Vec<_>>().concat().into()
    }

    #[test]
    fn fetched_batches_round_trip_through_the_peer_encoding() {
        let batches = vec![batch(b"a", None), batch(b"a longer one", None)];
        let fetched = || Fetched { from: 4, batches: batches.clone(), tail: ENDS };
        let (control, raw) = fetched().into_parts();
        let body = joined(raw);
        let decoded = Fetched::from_parts(control.clone(), body.clone()).unwrap();
        assert_eq!((decoded.from, decoded.batches, decoded.tail), (4, batches.clone(), ENDS));
        let truncated = body.slice(..body.len() - 1);
        assert!(Fetched::from_parts(control, truncated).is_err());
    }

    #[test]
    fn a_batch_of_an_idempotent_producer_may_be_sent_again() {
        let append = |sequence| {
            let batch = batch(b"x", sequence);
            AppendBatch { batch, acks: Acks::Quorum, expected_end: None, check: None }
        };
        assert_eq!(append(None).retry_safety(), RetrySafety::NonIdempotent);
        let fifth = append(Some(5));
        assert_eq!(fifth.retry_safety(), RetrySafety::Idempotent);
        let due = |due| {
            Error::new(ErrorKind::OutOfOrderSequence, "")
                .with_expected(ExpectedProducerState::Sequence(due))
        };
        assert!(fifth.rules_out_earlier_attempts(&due(3)), "the batch before it is missing");
        assert!(!fifth.rules_out_earlier_attempts(&due(9)));
        let fenced = Error::new(ErrorKind::ProducerFenced, "")
            .with_expected(ExpectedProducerState::Epoch(4));
        assert!(!fifth.rules_out_earlier_attempts(&fenced));
    }
}
