//! A read that starts in a damaged part of the leader's log, and that the tier cannot serve.
//!
//! Another replica serves it if it can. Otherwise it waits briefly for the repair, and then fails:
//! for good if no copy is left, and with a retriable error if that is not known.

use super::serve::fetch_params;
use super::{FetchBatches, Fetched, Replicas};
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use serde::{Deserialize, Serialize};
use server_core::client_limits::MemoryReservation;
use server_core::error::{Error, ErrorKind};
use server_core::memory::memory_of;
use server_core::partition::{PartitionRead, PartitionReadError, ReadView};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a read waits for the repair. A broker that has forwarded it waits twice as long.
const REPAIR_WAIT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum size of a read from another replica, apart from its first batch.
const PEER_BYTES_MAX: u64 = 256 << 10;

/// Reads committed batches from a follower, for a leader whose own copy is damaged.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadForLeader {
    offsets: Range<u64>,
    bytes_max: u64,
    isolation: Isolation,
}

declare_call!(ReadForLeader => Fetched, 238, Safe);

plain_messages!(ReadForLeader);

impl Replicas {
    pub(super) async fn read_damaged(
        &self,
        target: &Target,
        call: FetchBatches,
        view: ReadView,
        reason: &str,
        deadline: Instant,
    ) -> Result<(PartitionRead, Vec<MemoryReservation>), NotServed> {
        let (partition, topic) = self.partition(target)?;
        let call = FetchBatches { wait: Duration::ZERO, ..call };
        let read = |call| partition.read_reserved(fetch_params(call, &topic, deadline), view, None);
        let to_error = |error| self.router.read_error(target, error);
        let (mut found, _) = read(FetchBatches { bytes_max: 0, ..call }).await.map_err(to_error)?;
        let offsets = found.from..found.end(view.isolation);
        let broken =
            |loss| Error::new(ErrorKind::PartitionBroken, format!("{}: {loss}", target.name));
        let check_lost = || {
            self.router.loss_error(target.group, Some(offsets.start), broken).map_or(Ok(()), Err)
        };
        check_lost()?;
        let wait_until = deadline.min(Instant::now() + REPAIR_WAIT);
        // Do not read from peers for a backup or a mirror, which relies on how far the leader
        // itself has compacted.
        if view != ReadView::COPIED {
            let (offsets, isolation) = (offsets.clone(), view.isolation);
            let call = ReadForLeader { offsets, bytes_max: call.bytes_max, isolation };
            if let Some(batches) = self.read_from_peers(target, call, deadline).await {
                let memory = self.memory.reads.charge(memory_of(&batches));
                found.fetched.batches = batches;
                return Ok((found, vec![memory]));
            }
        }
        // The wait would delay the other partitions of a Kafka fetch, whose client retries anyway.
        while !view.is_raw && Instant::now() + RETRY_INTERVAL < wait_until {
            sleep(RETRY_INTERVAL).await;
            match read(call).await {
                Err(PartitionReadError::Damaged(_)) => check_lost()?,
                result => return result.map_err(to_error),
            }
        }
        let message = format!("{}: waiting for the repair of the log: {reason}", target.name);
        Err(Error::new(ErrorKind::NotReady, message).into())
    }

    async fn read_from_peers(
        &self,
        target: &Target,
        call: ReadForLeader,
        deadline: Instant,
    ) -> Option<Vec<RecordBatch>> {
        let image = self.router.image();
        let group = self.router.node().group(target.group)?;
        let differences = group.differences();
        for &peer in &image.placement(target.group)?.replicas {
            // Check the differences here too, because a follower refuses the read only if it has
            // learned that it is outvoted.
            if peer != self.router.id()
                && !differences.forbids_read(image.member(target.group, peer), &call.offsets)
                && !self.router.node().is_silent(peer)
                && let Ok(Ok(Fetched { batches, .. })) =
                    self.router.call_broker(peer, target.group, call.clone(), deadline).await
                && !batches.is_empty()
            {
                return Some(batches);
            }
        }
        None
    }
}

impl Serve<ReadForLeader> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        ReadForLeader { offsets, bytes_max, isolation }: ReadForLeader,
        _: Instant,
    ) -> Result<Fetched, NotServed> {
        let _permit = self.admission.fetch()?;
        let (partition, _) = self.partition(target)?;
        let from = offsets.start;
        let bytes_max = usize::try_from(bytes_max.clamp(1, PEER_BYTES_MAX)).unwrap_or(1);
        let batches = Box::pin(partition.read_for_leader(offsets, bytes_max, isolation)).await;
        let batches = batches.map_err(|error| self.router.read_error(target, error))?;
        Ok(Fetched { from, batches, tail: partition.local_ends().ends })
    }
}
