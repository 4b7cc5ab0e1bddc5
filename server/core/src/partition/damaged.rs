//! The operations of a partition that has, or had, a damaged replica.

use super::isolation::{ReadView, StoredBatches, hide_batches};
use super::losses::Adoption;
use super::machine::Entry;
use super::{Partition, PartitionReadError};
use crate::memory::attach;
use crate::tasks::boxed;
use protocol::api::Isolation;
use protocol::batch::RecordBatch;
use raft::{Captured, Offset, Outcome};
use std::ops::Range;
use tokio::time::Instant;

impl Partition {
    /// Reads the batches that the leader cannot read from its own log. They are committed, so this
    /// needs no lease. The result is empty if this replica has not applied them.
    #[boxed]
    pub async fn read_for_leader(
        &self,
        offsets: Range<u64>,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Vec<RecordBatch>, PartitionReadError> {
        let below = Offset::new(offsets.end.min(self.local_ends().end(isolation)));
        if offsets.start >= below.get() {
            return Ok(Vec::new());
        }
        let planned = self.plan_below(Offset::new(offsets.start), below, bytes_max, isolation);
        let (loaded, reservation) = self.reserve_and_load(planned.await?, true).await?;
        let StoredBatches { mut batches, aborted } = self.read_stored(loaded, isolation).await?;
        hide_batches(&mut batches, &aborted, ReadView::filtered(isolation));
        attach(&mut batches, vec![reservation]);
        Ok(batches)
    }

    /// Returns the offsets that an operator has given up, in the log or in the tier.
    pub fn discarded(&self) -> Vec<Range<u64>> {
        self.state.discarded()
    }

    /// Records discarded offsets, and has all replicas adopt this leader's state (see `losses`).
    #[boxed]
    pub async fn settle_loss(&self, discarded: &[Range<u64>], deadline: Instant) -> Outcome {
        // Repeat the last trim, because its entry may be among the lost ones.
        let log_start = self.group.watermark().log_start;
        if log_start > Offset::ZERO {
            let trimmed = self.group.trim(log_start, deadline).await;
            if !matches!(trimmed, Outcome::Appended(_)) {
                return trimmed;
            }
        }
        let encode = |captured: Captured| {
            storage::codec::encode(&Entry::Adopt(Adoption {
                index: captured.next_index,
                next_offset: captured.next_offset.get(),
                state: captured.machine,
                discarded: discarded.to_vec(),
            }))
        };
        loop {
            let outcome = self.group.propose_from_state(&encode, deadline).await;
            if !matches!(&outcome, Outcome::Appended(it) if it.answer == [u8::from(false)]) {
                return outcome;
            }
        }
    }
}
