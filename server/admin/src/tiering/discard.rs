//! Gives up offsets whose only copy is lost, so that readers can pass them. Only an operator
//! decides this.

use super::Tiering;
use protocol::TopicPartition;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::error::{Error, ErrorCause, ErrorKind};
use server_core::partition::{Freshness, Loss};
use server_core::tasks::boxed;
use server_core::tier::{
    DISCARDS_MAX, MESSAGE_PREFIX, ObjectError, Tier, TierChange, manifest_directory,
};
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

/// Discards the unreadable offsets around this one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DiscardOffsets(u64);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Discarded(Range<u64>);

declare_call!(DiscardOffsets => Discarded, 152, Idempotent);

/// Discards the offsets around this one if they cannot be read now, whatever the cause.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ForceDiscard(u64);

declare_call!(ForceDiscard => Discarded, 154, Idempotent);

plain_messages!(DiscardOffsets, ForceDiscard, Discarded);

impl Tiering {
    /// Gives up the damaged block, the missing object or the gap that contains an offset, and
    /// returns its offsets. Fails unless the leader confirms that they are lost or, with `force`,
    /// that they cannot be read.
    #[boxed]
    pub async fn discard(
        &self,
        at: &TopicPartition,
        offset: u64,
        force: bool,
        deadline: Instant,
    ) -> Result<Range<u64>, Error> {
        let target = self.router.partition(&at.topic, at.partition)?;
        if !self.router.image().topic(&at.topic)?.settings.is_tiered() {
            return Err(Error::new(
                ErrorKind::IllegalState,
                format!("topic {} is not tiered", at.topic),
            ));
        }
        let Discarded(offsets) = if force {
            Box::pin(self.router.route(self, &target, ForceDiscard(offset), deadline)).await?
        } else {
            Box::pin(self.router.route(self, &target, DiscardOffsets(offset), deadline)).await?
        };
        Ok(offsets)
    }

    /// Returns the list of objects in the newest manifest of a partition, if it is tiered.
    pub(crate) async fn stored_list(&self, group: GroupId) -> Result<Option<Arc<Tier>>, Error> {
        let image = self.router.image();
        let tiered = image.group(group).filter(|(_, _, topic, _)| topic.settings.is_tiered());
        let Some((_, number, topic, _)) = tiered else { return Ok(None) };
        let directory = manifest_directory(image.cluster(), topic.id, number.0);
        let failure = |error: &dyn Display| {
            Error::new(ErrorKind::NotReady, format!("{MESSAGE_PREFIX}{error}"))
        };
        self.check_location().await.map_err(|error| failure(&error))?;
        let listing = self.list_manifests(&directory).await.map_err(|error| failure(&error))?;
        let Some(&name) = listing.names.last() else { return Ok(None) };
        let manifest =
            self.read_manifest(&directory, name).await.map_err(|error| failure(&error))?;
        Ok(manifest.map(|manifest| manifest.tier))
    }

    async fn discard_here(
        &self,
        target: &Target,
        offset: u64,
        force: bool,
        deadline: Instant,
    ) -> Result<Discarded, NotServed> {
        let (partition, _) = self.replicas.partition(target)?;
        let to_error = |error| self.router.read_error(target, error);
        let refusal = |kind, reason: &str| Error::new(kind, format!("{}: {reason}", target.name));
        let needs_force = |reason: &str| {
            refusal(ErrorKind::IllegalState, reason).with_cause(ErrorCause::NeedsForce)
        };
        let ends = partition.log_ends(Freshness::Linearizable, deadline).await.map_err(to_error)?;
        let tier = partition.tier().snapshot();
        if let Some(earlier) = tier.discarded.iter().find(|it| it.contains(&offset)) {
            return Ok(Discarded(earlier.clone()));
        }
        let local_start = partition.local_start();
        let mut lost = None;
        if (ends.log_start..local_start).contains(&offset) {
            lost = partition.find_loss(&tier, offset).await;
        }
        let Some(Loss { offsets: lost, cause, is_page }) = lost else {
            let reason = format!(
                "offset {offset} is not in a missing or damaged object, so nothing is discarded"
            );
            return Err(refusal(ErrorKind::IllegalState, &reason).into());
        };
        if let Some(missing) = partition.raft_group().missing_records()
            && lost.end > missing.offsets.start.get()
            && !missing.is_lost_everywhere()
            && !force
        {
            let reason = format!("{missing}; to give them up anyway, force the discard");
            return Err(needs_force(&reason).into());
        }
        // Check the location first, because every object appears to be missing in a wrong one.
        let reached = self.check_location().await;
        reached.map_err(|error| {
            refusal(ErrorKind::NotReady, &format!("{MESSAGE_PREFIX}{error}"))
                .with_cause(ErrorCause::TieredStorage)
        })?;
        if !force && (is_page || matches!(cause, ObjectError::Unavailable(_))) {
            let subject =
                if is_page { "the page that lists their objects" } else { "their object" };
            let reason = format!(
                "offsets {} to {} may still exist, although {subject} cannot be read ({cause}); to \
                 give them up anyway, force the discard",
                lost.start,
                lost.end - 1
            );
            return Err(needs_force(&reason).into());
        }
        if tier.discarded.len() >= DISCARDS_MAX {
            let reason =
                format!("{DISCARDS_MAX} ranges are discarded already; trim the partition instead");
            return Err(refusal(ErrorKind::IllegalState, &reason).into());
        }
        // Discard only the evicted offsets, because the rest of a partly evicted object is still
        // local.
        let offsets = lost.start..lost.end.min(local_start);
        if partition
            .change_tier(&tier, TierChange::Discard { offsets: offsets.clone() }, deadline)
            .await
            .is_err()
        {
            return Err(refusal(
                ErrorKind::OutcomeUnknown,
                "the partition changed during the request",
            )
            .into());
        }
        partition.find_loss(&partition.tier().snapshot(), offset).await;
        let (name, first, highest) = (&target.name, offsets.start, offsets.end - 1);
        let text = format!("offsets {first} to {highest} of {name} were discarded");
        tracing::warn!(%cause, "{text}");
        self.remote().add_event("offsets-discarded", text);
        Ok(Discarded(offsets))
    }
}

impl Serve<DiscardOffsets> for Tiering {
    async fn serve(
        &self,
        target: &Target,
        DiscardOffsets(offset): DiscardOffsets,
        deadline: Instant,
    ) -> Result<Discarded, NotServed> {
        self.discard_here(target, offset, false, deadline).await
    }
}

impl Serve<ForceDiscard> for Tiering {
    async fn serve(
        &self,
        target: &Target,
        ForceDiscard(offset): ForceDiscard,
        deadline: Instant,
    ) -> Result<Discarded, NotServed> {
        self.discard_here(target, offset, true, deadline).await
    }
}
