//! The calls for idempotency keys, and how a partition's leader serves them.

use crate::disks::Priority;
use crate::replicas::leader_append::{durability, out_of_sequence};
use crate::replicas::request::Writer;
use crate::replicas::{AppendBatch, Appending, GetTail, Produced, Replicas};
use crate::routing::{
    Call, Lateness, Message, NotServed, RetrySafety, Serve, Target, declare_call, plain_messages,
};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use raft::{Acks, Outcome};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::partition::{Freshness, KeyCheck, Receipt};
use server_core::producers::{IdempotencyClaim, ProducerStateManager, SequenceRejection, Stamp};
use std::io;
use std::sync::Arc;
use tokio::time::Instant;

/// Appends a one-shot batch. It needs a permit, because a partition forgets a key in time.
#[derive(Debug, Clone)]
pub struct AppendIdempotent {
    pub append: AppendBatch,
    /// The id under which an unstamped attempt was stored.
    pub(in crate::replicas) bare_id: i64,
}

/// Reserves a key in its home.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ClaimIdempotencyKey {
    pub(super) claim: IdempotencyClaim,
    /// The id of an unstamped attempt that would have had another layout.
    pub(super) unless_known: Option<i64>,
}

/// Asks a key's home which request has used the key.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct FindIdempotencyKey {
    pub id: i64,
    pub(super) bare_id: i64,
}

/// The earlier use of a key.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum IdempotencyKeyUse {
    None,
    Unstamped,
    Stamped(Stamp),
}

plain_messages!(ClaimIdempotencyKey, FindIdempotencyKey, IdempotencyKeyUse, (Produced, bool));

impl Call for AppendIdempotent {
    /// The result, and whether the stored batch is unstamped.
    type Reply = (Produced, bool);
    const KIND: u8 = 201;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }

    /// The leader looks for an earlier attempt before it rejects a batch for good.
    fn rules_out_earlier_attempts(&self, error: &Error) -> bool {
        !error.row().retriable
    }
}

impl Appending for AppendIdempotent {
    const CONDITIONAL_KIND: u8 = 127;

    fn parts(&mut self) -> (&RecordBatch, &mut Option<Arc<KeyCheck>>) {
        self.append.parts()
    }
}

impl Message for AppendIdempotent {
    type Control = (<AppendBatch as Message>::Control, i64);

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        let (control, batches) = self.append.into_parts();
        ((control, self.bare_id), batches)
    }

    fn from_parts((control, bare_id): Self::Control, batches: Bytes) -> io::Result<Self> {
        Ok(Self { append: AppendBatch::from_parts(control, batches)?, bare_id })
    }
}

impl Call for ClaimIdempotencyKey {
    type Reply = ();
    const KIND: u8 = 202;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }

    /// A late attempt is harmless, because a claim never replaces what the home knows about its
    /// key.
    fn lateness(&self) -> Lateness<()> {
        Lateness::Harmless
    }
}

declare_call!(FindIdempotencyKey => IdempotencyKeyUse, 203, Safe);

impl Replicas {
    /// Returns the producers of a partition once this node leads it, and so knows all its keys.
    async fn led_producers(
        &self,
        target: &Target,
        deadline: Instant,
    ) -> Result<Arc<ProducerStateManager>, NotServed> {
        self.partition(target)?;
        let group = self.router.node().group(target.group).ok_or_else(NotServed::no_leader)?;
        if let Err(reason) = group.leading(deadline).await {
            self.router.check_appended(target, Outcome::NotAppended(reason))?;
        }
        let state = self.replicated(target.group).ok_or_else(NotServed::no_leader)?;
        Ok(Arc::clone(&state.producers))
    }
}

impl Serve<AppendIdempotent> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        AppendIdempotent { mut append, bare_id }: AppendIdempotent,
        deadline: Instant,
    ) -> Result<(Produced, bool), NotServed> {
        let is_unstamped = self.led_producers(target, deadline).await?.knows(bare_id);
        if is_unstamped {
            append.batch = append.batch.with_producer(bare_id, 0, 0);
        }
        let sequenced = append.batch.sequenced();
        let rejection = match self.append_local(target, append, Writer::Client, deadline).await {
            Err(NotServed::Failed(error))
                if !error.row().retriable || error.kind == ErrorKind::DiskFull =>
            {
                error
            }
            result => return Ok((result?.produced, is_unstamped)),
        };
        let (base_offset, term) =
            Box::pin(self.reject_unless_appended(target, sequenced, rejection, deadline)).await?;
        let produced = Produced {
            base_offset: base_offset.get(),
            leader: self.router.id(),
            leader_epoch: term.get(),
            durability: durability(Acks::Quorum, self.partition(target)?.1.settings.flush()),
            duplicate: true,
        };
        Ok((produced, is_unstamped))
    }
}

impl Serve<ClaimIdempotencyKey> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        ClaimIdempotencyKey { claim, unless_known }: ClaimIdempotencyKey,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let producers = self.led_producers(target, deadline).await?;
        let (partition, topic) = self.partition(target)?;
        let batch = claim.as_batch();
        let _recalled = self.prepare_archive(target, &producers, &batch, deadline).await?;
        if producers.stamp_of(&batch).map_err(Error::from)?.is_none() {
            if unless_known.is_some_and(|id| producers.knows(id)) {
                let rejection = SequenceRejection::OtherRequest { records: 0 };
                return Err(out_of_sequence(target, rejection).into());
            }
            topic.settings.check_not_registry("write to")?;
            // Use high priority, because a claim is small and may precede a dead letter or records
            // for another partition.
            self.disks.check_disk_space(target, Priority::High)?;
            self.copies.admit_writer(&target.name, topic.id, deadline).await?;
        }
        match partition.claim_key(claim, &producers, deadline).await {
            Receipt::Outcome(outcome) => self.router.check_appended(target, outcome).map(drop),
            Receipt::Duplicate { .. } => Ok(()),
            Receipt::Refused(rejection) => Err(out_of_sequence(target, rejection).into()),
        }
    }
}

impl Serve<FindIdempotencyKey> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        FindIdempotencyKey { id, bare_id }: FindIdempotencyKey,
        deadline: Instant,
    ) -> Result<IdempotencyKeyUse, NotServed> {
        self.serve(target, GetTail { freshness: Freshness::Linearizable }, deadline).await?;
        let producers = self.led_producers(target, deadline).await?;
        let batch = IdempotencyClaim { producer_id: id, stamp: Stamp::default() }.as_batch();
        let _recalled = self.prepare_archive(target, &producers, &batch, deadline).await?;
        Ok(match producers.stamp_of(&batch).map_err(Error::from)? {
            Some(stamp) => IdempotencyKeyUse::Stamped(stamp),
            None if producers.knows(bare_id) => IdempotencyKeyUse::Unstamped,
            None => IdempotencyKeyUse::None,
        })
    }
}
