//! The partition operations that maintain a [tier](crate::tier): objects to upload, commands, and
//! checks.

use super::isolation::StoredBatches;
use super::machine::Entry;
use super::{Partition, PartitionReadError};
use crate::tasks::{blocking, boxed};
use crate::tier::{
    BLOCK_BYTES, ObjectBuilder, ObjectError, Piece, PlannedObject, ReplicaTier, Tier, TierChange,
    TierCommand, Upload,
};
use raft::{Group, Offset, Outcome, Proposal};
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

/// The reason why a change of the tier is not known to have taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unconfirmed {
    /// This replica was deposed, or the proposal timed out and may still commit.
    NotCommitted,
    /// The state on which the change was decided is no longer current.
    Outdated,
}

/// The block, object, page or gap at which a read fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    pub offsets: Range<u64>,
    pub cause: ObjectError,
    /// Whether only the page that lists the objects of these offsets is known to be unreadable.
    pub is_page: bool,
}

impl Partition {
    pub fn tier(&self) -> &ReplicaTier {
        &self.state.tier
    }

    pub fn raft_group(&self) -> &Group {
        &self.group
    }

    /// Proposes a change that was decided on `tier`.
    #[boxed]
    pub async fn change_tier(
        &self,
        tier: &Tier,
        change: TierChange,
        deadline: Instant,
    ) -> Result<(), Unconfirmed> {
        let command =
            storage::codec::encode(&Entry::Tier(TierCommand { revision: tier.revision, change }));
        let outcome = self.group.propose(Proposal::command(command), deadline).await;
        let Outcome::Appended(appended) = outcome else { return Err(Unconfirmed::NotCommitted) };
        if appended.answer == [u8::from(true)] { Ok(()) } else { Err(Unconfirmed::Outdated) }
    }

    /// Reads the next object of `tier` from the log. Returns `None` if its records were trimmed or
    /// evicted meanwhile.
    #[boxed]
    pub async fn build_object(
        &self,
        tier: &Tier,
        planned: PlannedObject,
        bytes_max: u64,
    ) -> Result<Option<Upload>, PartitionReadError> {
        let term = self.leader_term()?;
        let mut builder =
            ObjectBuilder::new(tier.end, tier.revision, term.get(), planned.appended_ms);
        while builder.next_offset() < planned.end && !builder.is_full(bytes_max) {
            let from = Offset::new(builder.next_offset());
            let StoredBatches { batches, aborted } =
                self.read_with_aborts(from, Offset::new(planned.end), BLOCK_BYTES).await?;
            if batches.is_empty() {
                return Ok(None);
            }
            let added = blocking(move || {
                builder.add_block(&batches, aborted);
                builder
            });
            builder = added.await.map_err(|error| PartitionReadError::Broken(error.to_string()))?;
        }
        let mut epochs = self.epoch_starts(builder.next_offset()).await?;
        let begun = epochs.partition_point(|it| it.start_offset <= tier.end);
        epochs.drain(..begun.saturating_sub(1));
        // A purge may have removed the epochs of records that were read before it.
        let is_intact = self.local_start() <= tier.end;
        Ok(is_intact.then(|| builder.finish(epochs)))
    }

    /// Returns the offsets that neither the tier nor this replica has. On a leader, only a recovery
    /// leaves any.
    pub fn tier_gap(&self) -> Option<Range<u64>> {
        let local_start = self.local_start();
        let start = self.tier().snapshot().end.max(self.group.watermark().log_start.get());
        (start < local_start).then_some(start..local_start)
    }

    /// Returns the offsets that are known to be unreadable, each with the reason.
    pub fn unreadable_offsets(&self) -> Vec<(Range<u64>, String)> {
        let log_start = self.group.watermark().log_start.get();
        let mut unreadable = self.tier().unreadable();
        unreadable.retain_mut(|(offsets, _)| {
            offsets.start = offsets.start.max(log_start);
            !offsets.is_empty()
        });
        let reason = "the records are not on this replica, and no listed object has them";
        unreadable.extend(self.tier_gap().map(|gap| (gap, reason.to_owned())));
        unreadable
    }

    /// Returns whether any of these offsets, which may be trimmed, is known to have neither a local
    /// copy nor an intact object.
    pub fn has_lost(&self, offsets: &Range<u64>) -> bool {
        let tier = self.tier().snapshot();
        let unlisted = [0..tier.start, tier.end..self.local_start()];
        let mut lost = self.tier().lost().into_iter().chain(unlisted);
        lost.any(|lost| lost.start.max(offsets.start) < lost.end.min(offsets.end))
    }

    /// Returns the offsets that cannot be read if the read of an evicted offset has just failed.
    pub fn failing_with(&self, offset: u64) -> Range<u64> {
        let failed = self.tier().failed().into_iter().find(|it| it.contains(&offset));
        let local_start = self.local_start();
        failed.map_or(0..local_start, |it| it.start..it.end.min(local_start))
    }

    /// Downloads the block at an evicted offset anew, and updates what is known to be unreadable.
    #[boxed]
    pub async fn find_loss(&self, tier: &Tier, offset: u64) -> Option<Loss> {
        let Piece::Object(mut object) = tier.piece_at(offset) else {
            self.tier().clear_failure(offset);
            let offsets = self.tier_gap().filter(|gap| gap.contains(&offset))?;
            return Some(Loss { offsets, cause: ObjectError::Missing, is_page: false });
        };
        let remote = self.tier().remote()?;
        let mut offsets = object.offsets();
        let download = async {
            if object.page.is_some() {
                let paged = Arc::clone(remote).download_page(tier.path_of(&object), object).await?;
                let Some(found) = paged.iter().find(|it| it.name.next > offset) else {
                    return Ok(());
                };
                object = *found;
                offsets = object.offsets();
            }
            let path = tier.path_of(&object);
            let index = Arc::clone(remote).download_index(path.clone(), object).await?;
            let Some(block) = index.blocks_from(offset).first() else { return Ok(()) };
            offsets = block.offsets.clone();
            Arc::clone(remote).download_block(path, block.clone()).await.map(drop)
        };
        let Err(cause) = download.await else {
            self.tier().clear_failure(offset);
            return None;
        };
        self.report(&tier.path_of(&object), &offsets, &cause);
        Some(Loss { offsets, cause, is_page: object.page.is_some() })
    }
}
