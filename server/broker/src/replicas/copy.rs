//! Appends the batches of another log at their original offsets. Backup restores and mirrors use
//! this.
//!
//! ```text
//!   local log      │ 0 … 41 │ ends at 42
//!   incoming                [40, 44) rejected: 40 and 41 may be different records
//!                  [30, 42)          skipped: already present
//!                           [42, 50) appended
//!                                    [60, 70) appended after an empty filler batch, [50, 60)
//! ```
//!
//! A request can therefore be retried safely. Records from other writers would occupy the offsets,
//! so a mirror or a restore first claims the topic, and passes its session ID with each request.

use super::Replicas;
use super::copied_batches::{check_with_transaction, match_markers};
use super::leader_append::await_in_sync;
use super::normalize::validate_copies;
use crate::disks::Priority;
use crate::routing::{Call, Lateness, Message, NotServed, RetrySafety, Serve, Target};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use protocol::{PartitionId, TopicName};
use raft::{NotAppended, Offset, Outcome};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::settings::BATCH_BYTES_MAX;
use server_core::partition::{Freshness, LogEnds, Partition};
use server_core::tasks::boxed;
use std::convert::identity;
use std::io;
use tokio::time::Instant;
use uuid::Uuid;

/// The maximum total size of the batches in one call to the leader, unless a single batch is
/// larger.
const CALL_BYTES_MAX: usize = 8 << 20;
/// The maximum number of offsets that an empty filler batch can span, because a batch counts them
/// in 31 bits.
const FILLER_SPAN_MAX: u32 = i32::MAX.cast_unsigned();
/// The maximum number of filler batches for one gap. That allows a gap of 2^42 offsets, which is
/// more than a hundred years at a thousand records per second.
const FILLERS_MAX: u64 = 2048;

/// Appends batches of another log at their original offsets.
#[derive(Debug, Clone)]
pub struct CopyBatches {
    batches: Vec<RecordBatch>,
}

impl Call for CopyBatches {
    type Reply = LogEnds;
    const KIND: u8 = 7;

    /// A late attempt is harmless, because the batches specify their offsets.
    fn lateness(&self) -> Lateness<Self::Reply> {
        Lateness::Harmless
    }

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }
}

impl Message for CopyBatches {
    type Control = ();

    fn into_parts(self) -> ((), Vec<RecordBatch>) {
        ((), self.batches)
    }

    fn from_parts((): (), batches: Bytes) -> io::Result<Self> {
        let batches = RecordBatch::split_stored(batches);
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        Ok(Self { batches: batches.map_err(invalid)? })
    }
}

impl CopyBatches {
    /// Returns the total size of the batches in bytes.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.bytes().len()).sum()
    }
}

impl Replicas {
    /// Appends batches of another log to a partition at their original offsets, and returns the new
    /// ends of the log. Batches that are already present are skipped. A claimed topic treats the
    /// caller like any other writer.
    #[boxed]
    pub async fn copy(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        batches: Vec<RecordBatch>,
        deadline: Instant,
    ) -> Result<LogEnds, Error> {
        let target = self.router.partition(topic, partition)?;
        let image = self.router.image();
        let topic = image.topic(topic)?;
        topic.settings.check_not_registry("write to")?;
        self.copies.admit_writer(&target.name, topic.id, deadline).await?;
        self.copy_to(&target, batches, identity, deadline).await
    }

    /// Appends batches of another log at their original offsets, on behalf of the session that has
    /// claimed the topic.
    #[boxed]
    pub async fn copy_claimed(
        &self,
        session: Uuid,
        (topic, partition): (&TopicName, PartitionId),
        batches: Vec<RecordBatch>,
        deadline: Instant,
    ) -> Result<LogEnds, Error> {
        let target = self.claimed_partition(session, topic, partition)?;
        self.copy_to(&target, batches, identity, deadline).await
    }

    /// Returns a partition of a topic that `session` has claimed.
    pub(super) fn claimed_partition(
        &self,
        session: Uuid,
        topic: &TopicName,
        partition: PartitionId,
    ) -> Result<Target, Error> {
        let image = self.router.image();
        let (metadata, placement) = image.partition(topic, partition)?;
        if !image.origins().get(metadata.id).is_some_and(|origin| origin.is_claimed_by(session)) {
            let message = format!("this session no longer holds the claim on topic {topic}");
            return Err(Error::new(ErrorKind::IllegalState, message));
        }
        Ok(Target::from_placement(format!("{topic}-{partition}"), placement))
    }

    /// Sends batches to the leader, in the calls that `to_call` makes of them.
    pub(super) async fn copy_to<C: Call<Reply = LogEnds>>(
        &self,
        target: &Target,
        batches: Vec<RecordBatch>,
        to_call: fn(CopyBatches) -> C,
        deadline: Instant,
    ) -> Result<LogEnds, Error>
    where
        Self: Serve<C>,
    {
        let bytes_max = usize::try_from(BATCH_BYTES_MAX).unwrap_or(usize::MAX);
        let mut batches = batches.into_iter().peekable();
        loop {
            let mut call = CopyBatches { batches: Vec::new() };
            let mut bytes = 0;
            while let Some(batch) =
                batches.next_if(|batch| bytes == 0 || bytes + batch.bytes().len() <= CALL_BYTES_MAX)
            {
                bytes += batch.bytes().len();
                call.batches.push(batch);
            }
            if call.batches.is_empty() {
                let message = "no batches: at least one is needed";
                return Err(Error::new(ErrorKind::InvalidRequest, message));
            }
            super::check_batch_size(&target.name, bytes, bytes_max)?;
            let _permit = self.admission.produce(bytes)?;
            let ends = self.router.route(self, target, to_call(call), deadline).await?;
            if batches.peek().is_none() {
                return Ok(ends);
            }
        }
    }
}

impl Serve<CopyBatches> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: CopyBatches,
        deadline: Instant,
    ) -> Result<LogEnds, NotServed> {
        self.append_copy(target, call, false, deadline).await
    }
}

impl Replicas {
    /// Appends batches to a partition that this node leads. Without `keeps_transactions`, they
    /// become plain batches.
    pub(super) async fn append_copy(
        &self,
        target: &Target,
        call: CopyBatches,
        keeps_transactions: bool,
        deadline: Instant,
    ) -> Result<LogEnds, NotServed> {
        let (partition, topic) = self.partition(target)?;
        let to_error = |error| self.router.read_error(target, error);
        if partition.is_leader() {
            self.disks.check_disk_space(target, Priority::Normal)?;
        }
        await_in_sync(target, &partition, topic.settings.in_sync_min(), deadline).await?;
        let check =
            if keeps_transactions { check_with_transaction } else { RecordBatch::check_copied };
        let batches = validate_copies(&target.name, call.batches, check).await?;
        loop {
            let ends =
                partition.log_ends(Freshness::Linearizable, deadline).await.map_err(to_error)?;
            let mut missing = missing_batches(&target.name, ends, batches.clone())?;
            if missing.is_empty() {
                return Ok(ends);
            }
            check_continuable(&target.name, &partition, ends, keeps_transactions)?;
            match_markers(&target.name, partition.copied_spans(), &mut missing)?;
            let data = missing.iter().filter(|batch| !batch.is_control());
            let records = data.map(RecordBatch::record_count).sum();
            let bytes = missing.iter().map(|batch| batch.bytes().len()).sum();
            let end = Offset::new(ends.high_watermark);
            let outcome = partition.append_copied(missing, end, deadline).await;
            if matches!(outcome, Outcome::NotAppended(NotAppended::Conflict { .. })) {
                // A duplicate of this request, retried after a lost response, was appended first.
                continue;
            }
            self.router.check_appended(target, outcome)?;
            self.traffic.record_produced(topic.id, records, bytes);
        }
    }
}

/// Checks that more batches would not leave the copy with part of a transaction.
fn check_continuable(
    name: &str,
    partition: &Partition,
    ends: LogEnds,
    keeps_transactions: bool,
) -> Result<(), Error> {
    let reason = if partition.is_cut_at(ends.high_watermark) {
        "ends with transactions that were copied in part and then aborted, so the copy cannot continue"
    } else if !keeps_transactions && partition.has_unfinished_copy() {
        "has part of a transaction, which only a copy with transactions=true can continue"
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorKind::IllegalState, format!("{name} {reason}")))
}

/// Returns the batches that the log lacks, with filler batches for gaps in the offsets.
fn missing_batches(
    name: &str,
    ends: LogEnds,
    batches: Vec<RecordBatch>,
) -> Result<Vec<RecordBatch>, Error> {
    let mut end = ends.high_watermark;
    let mut missing = Vec::with_capacity(batches.len());
    let mut previous_end = 0;
    for batch in batches {
        let [first, next] = [batch.base_offset(), batch.next_offset()]
            .map(|offset| u64::try_from(offset).unwrap_or(0));
        if first < previous_end {
            let message = format!(
                "{name}: a batch starts at offset {first}, but the previous batch ends at {previous_end}"
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        previous_end = next;
        if next <= end {
            continue;
        }
        if first < end {
            let message = format!(
                "{name} ends at offset {end}, within the batch from {first} to {next}: it is not a copy of that log"
            );
            let error = Error::new(ErrorKind::EndMoved, message);
            return Err(error.with_range(ends.log_start, end));
        }
        if first - end > FILLERS_MAX * u64::from(FILLER_SPAN_MAX) {
            let message =
                format!("{name} ends at offset {end}; the gap to offset {first} is too large");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        while end < first {
            let span = u32::try_from(first - end).unwrap_or(FILLER_SPAN_MAX).min(FILLER_SPAN_MAX);
            missing.push(RecordBatch::hole(i64::try_from(end).unwrap_or(0), span));
            end += u64::from(span);
        }
        missing.push(batch);
        end = next;
    }
    Ok(missing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record};
    use raft::NodeId;

    /// Builds a batch of `count` records at offset `base`.
    fn batch(base: u64, count: usize) -> RecordBatch {
        let built = RecordBatch::build(&vec![Record::default(); count], Compression::None);
        let mut bytes = built.into_bytes().to_vec();
        bytes[..8].copy_from_slice(&base.to_be_bytes());
        RecordBatch::stored(bytes.into()).unwrap()
    }

    fn missing_of(end: u64, batches: &[(u64, usize)]) -> Result<Vec<(u32, u32)>, ErrorKind> {
        let ends =
            LogEnds { log_start: 0, high_watermark: end, leader: NodeId(1), leader_epoch: 1 };
        let batches = batches.iter().map(|(base, count)| batch(*base, *count)).collect();
        let missing = missing_batches("t-0", ends, batches).map_err(|error| error.kind)?;
        Ok(missing.iter().map(|batch| (batch.record_count(), batch.span())).collect())
    }

    #[test]
    fn copy_skips_existing_batches_and_fills_gaps_with_holes() {
        assert_eq!(missing_of(42, &[(30, 12)]), Ok(vec![]));
        assert_eq!(missing_of(42, &[(30, 12), (42, 8)]), Ok(vec![(8, 8)]));
        assert_eq!(missing_of(42, &[(42, 8), (60, 10)]), Ok(vec![(8, 8), (0, 10), (10, 10)]));
        let far = 2 * u64::from(FILLER_SPAN_MAX) + 5;
        assert_eq!(
            missing_of(0, &[(far, 1)]),
            Ok(vec![(0, FILLER_SPAN_MAX), (0, FILLER_SPAN_MAX), (0, 5), (1, 1)])
        );
    }

    #[test]
    fn copy_with_overlapping_or_out_of_range_offsets_is_rejected() {
        assert_eq!(missing_of(42, &[(40, 4)]), Err(ErrorKind::EndMoved));
        assert_eq!(missing_of(0, &[(5, 4), (8, 1)]), Err(ErrorKind::InvalidRequest));
        assert_eq!(missing_of(0, &[(1 << 62, 1)]), Err(ErrorKind::InvalidRequest));
    }

    #[test]
    fn copy_batches_call_round_trips() {
        let call = CopyBatches { batches: vec![batch(3, 2), RecordBatch::hole(5, 7)] };
        let ((), batches) = call.clone().into_parts();
        let joined = batches.into_iter().map(RecordBatch::into_bytes).collect::<Vec<_>>().concat();
        let decoded = CopyBatches::from_parts((), joined.clone().into()).unwrap();
        assert_eq!((decoded.bytes(), &decoded.batches), (call.bytes(), &call.batches));
        assert!(CopyBatches::from_parts((), Bytes::from(joined).slice(1..)).is_err());
    }
}
