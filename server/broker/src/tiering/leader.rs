//! Begins and ends the tiering of the partitions that this node leads, uploads their sealed segments, and evicts them.
//!
//! Each step decides on one revision of the tier, and its command applies to no other. A step may therefore be abandoned at
//! any point, and a deposed leader does no harm. No step deletes an object; the sweep does that.

use super::{Tiering, check_interval};
use crate::cluster::has_tiered_topic;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raft::{GroupId, Offset, Outcome};
use server_core::partition::{Partition, PartitionReadError};
use server_core::retention::Extent;
use server_core::tasks::blocking;
use server_core::tier::{OBJECTS_MAX, ObjectError, Tier, TierChange, TierPolicy, Upload};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use storage::{SealedEnd, planted};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The maximum number of partitions that are maintained at a time.
const CONCURRENT_PARTITIONS_MAX: usize = 8;
/// The maximum number of objects that one step checks and evicts.
const EVICTED_OBJECTS_MAX: usize = 16;
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a step has changed the tier, so that more may be due at once, or the reason why it has failed.
type StepResult = Result<bool, String>;

impl Tiering {
    /// Runs for the lifetime of the broker.
    pub(crate) async fn run(self: Arc<Self>) {
        // A cluster without tiering pays nothing for it.
        let mut images = self.router.images();
        if images.wait_for(|image| self.has_store() || has_tiered_topic(image)).await.is_err() {
            return;
        }
        tokio::join!(
            self.watch_location(),
            Box::pin(self.maintain_all()),
            Box::pin(self.keep_sweeping())
        );
    }

    /// Starts the maintenance of every partition at each check, unless it is still running. So a slow upload delays no other
    /// partition.
    async fn maintain_all(&self) {
        let turns = Semaphore::new(CONCURRENT_PARTITIONS_MAX);
        let mut running = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        loop {
            let mut pause = pin!(self.live.pause(check_interval));
            loop {
                tokio::select! {
                    biased;
                    Some(group) = running.next() => busy.remove(&group),
                    () = &mut pause => break,
                };
            }
            for partition in self.led_partitions() {
                if busy.insert(partition.raft_group().id()) {
                    running.push(self.catch_up(partition, &turns));
                }
            }
        }
    }

    /// Takes steps until nothing is due. Each uploads at most one object, so partitions with a backlog take turns.
    async fn catch_up(&self, partition: Partition, turns: &Semaphore) -> GroupId {
        loop {
            let _turn = turns.acquire().await;
            if !partition.is_leader() || !Box::pin(self.maintain(&partition)).await {
                return partition.raft_group().id();
            }
        }
    }

    async fn maintain(&self, partition: &Partition) -> bool {
        let is_active = partition.tier().evicted().is_some();
        let result = match self.policy_of(partition) {
            Some(policy) if is_active => self.advance(partition, policy).await,
            Some(policy) => {
                Ok(self.is_current(partition, Some(policy)).await && self.begin(partition).await)
            }
            None if is_active => Ok(self.end(partition).await),
            None => Ok(false),
        };
        let error = result.clone().err();
        let previous = std::mem::replace(&mut *partition.tier().upload_error.lock(), error.clone());
        if let (None, Some(error)) = (previous, error) {
            tracing::warn!(partition = partition.raft_group().name(), error, "tiering has stalled");
        }
        result == Ok(true)
    }

    fn policy_of(&self, partition: &Partition) -> Option<TierPolicy> {
        let image = self.router.image();
        let (_, _, topic, _) = image.group(partition.raft_group().id())?;
        topic.settings.tier_policy()
    }

    /// Confirms a policy with the controller. With older metadata, a leader could end a tier that is wanted, or evict records
    /// that the end of the tier then deletes.
    async fn is_current(&self, partition: &Partition, policy: Option<TierPolicy>) -> bool {
        let has_caught_up =
            Box::pin(self.replicas.await_current_metadata(deadline())).await.is_ok();
        has_caught_up && self.policy_of(partition) == policy
    }

    async fn begin(&self, partition: &Partition) -> bool {
        let group = partition.raft_group();
        let image = self.router.image();
        let Some((_, number, topic, _)) = image.group(group.id()) else { return false };
        let tier = partition.tier().snapshot();
        let start = group.watermark().log_start.get();
        // Only on a leader is a missing start of the log final. An earlier recovery has then lost its trim.
        if !partition.is_leader() || (!group.has_log_start() && !trim(partition, start).await) {
            return false;
        }
        // If a recovery loses the whole tier, its objects stay untouched in their own directory.
        let directory =
            format!("{}/{}/{number}-{:08x}", image.cluster(), topic.id, rand::random::<u32>());
        propose(partition, &tier, TierChange::Begin { directory, start }).await
    }

    /// Deletes the records that only the tier has, and then ends it.
    async fn end(&self, partition: &Partition) -> bool {
        let tier = partition.tier().snapshot();
        if !self.is_current(partition, None).await {
            return false;
        }
        let below = tier.evicted.max(partition.raft_group().log().first_offset().get());
        if below <= tier.start {
            return propose(partition, &tier, TierChange::End).await;
        }
        let is_trimmed = partition.raft_group().watermark().log_start.get() >= below;
        if !is_trimmed && !trim(partition, below).await {
            return false;
        }
        // Ending the tier is the only way to abandon a lost location, so it does not wait for queues in that case.
        let can_forget =
            self.first_needed(partition) >= below || self.location_error.lock().is_some();
        can_forget && propose(partition, &tier, TierChange::Forget { below }).await
    }

    /// Returns the log start offset, or the first trimmed offset that a queue has yet to count as expired.
    fn first_needed(&self, partition: &Partition) -> u64 {
        let group = partition.raft_group();
        let log_start = group.watermark().log_start.get();
        let unread = self.replicas.replicated(group.id()).and_then(|it| it.queues.first_unread());
        unread.map_or(log_start, |unread| unread.min(log_start))
    }

    async fn advance(&self, partition: &Partition, policy: TierPolicy) -> StepResult {
        self.forget_trimmed(partition).await;
        if self.location_error.lock().is_some() {
            return Ok(false);
        }
        // An operator may have put a missing object back.
        for (offsets, _) in partition.unreadable_offsets() {
            if partition.find_loss(&partition.tier().snapshot(), offsets.start).await != Ok(None) {
                break;
            }
        }
        let uploaded = Box::pin(self.upload(partition, policy)).await;
        // Eviction frees the disk even if no further object can be written.
        let has_evicted = self.evict(partition, policy).await?;
        Ok(uploaded? || has_evicted)
    }

    async fn forget_trimmed(&self, partition: &Partition) {
        let tier = partition.tier().snapshot();
        let below = self.first_needed(partition);
        let frees_object = tier.objects.first().is_some_and(|first| first.name.next <= below);
        if frees_object || below > tier.evicted {
            propose(partition, &tier, TierChange::Forget { below }).await;
        }
    }

    async fn upload(&self, partition: &Partition, policy: TierPolicy) -> StepResult {
        let tier = partition.tier().snapshot();
        let (sealed, _) = segments(partition).await?;
        let mut stable = partition.local_ends().last_stable_offset;
        if planted!(UploadPastLso) {
            stable = partition.local_ends().ends.high_watermark;
        }
        let Some(planned) = policy.next_object(&tier, &sealed, stable) else { return Ok(false) };
        if let Some(gap) = partition.tier_gap() {
            return Err(format!(
                "uploads continue once the lost offset {} is discarded",
                gap.start
            ));
        }
        if tier.objects.len() >= OBJECTS_MAX {
            return Err(format!(
                "the partition has the maximum of {OBJECTS_MAX} objects; lower its retention"
            ));
        }
        let permit = self.upload_permits.acquire().await;
        self.check_location().await?;
        let Upload { object, chunks, epochs } = match partition.build_object(&tier, planned).await {
            Ok(Some(upload)) => upload,
            Err(PartitionReadError::Broken(reason) | PartitionReadError::Damaged(reason)) => {
                return Err(format!("cannot read the log: {reason}"));
            }
            Ok(None) | Err(_) => return Ok(false),
        };
        let written = self.remote().put(&tier.path_of(&object), chunks).await;
        written.map_err(|error| format!("cannot upload: {error}"))?;
        drop(permit);
        if planted!(EvictWithoutAdd) {
            return Ok(
                propose(partition, &tier, TierChange::Evict { below: object.name.next }).await
            );
        }
        Ok(propose(partition, &tier, TierChange::Add { object, epochs }).await)
    }

    async fn evict(&self, partition: &Partition, policy: TierPolicy) -> StepResult {
        let tier = partition.tier().snapshot();
        let watermark = partition.raft_group().watermark();
        let start = tier.evicted.max(watermark.log_start.get());
        // With equal limits, retention deletes the records from both tiers at once.
        if start >= tier.end || policy.local_retention == policy.retention {
            return Ok(false);
        }
        let (sealed, active) = segments(partition).await?;
        let local = Extent {
            sealed: &sealed,
            active,
            log_start: Offset::new(start),
            high_watermark: watermark.high_watermark,
        };
        let Some(due) = policy.local_retention.trim_to(local, self.cluster.now_ms()) else {
            return Ok(false);
        };
        self.check_location().await?;
        let mut below = start;
        let objects = tier.objects_from(start).iter().take(EVICTED_OBJECTS_MAX);
        for object in objects.take_while(|it| it.name.first < due.get()) {
            // This is the last moment at which a lost object can be uploaded again.
            match self.remote().check_object(&tier, object).await {
                Ok(()) => below = object.name.next.min(due.get()),
                Err(ObjectError::Unavailable(reason)) => return Err(reason),
                Err(lost) => {
                    let from = tier.needed_from(object);
                    if from >= partition.local_start() {
                        propose(partition, &tier, TierChange::Retract { from }).await;
                    }
                    return Err(format!(
                        "cannot evict offset {below}: {lost} ({})",
                        tier.path_of(object)
                    ));
                }
            }
        }
        let is_due = below > start && self.is_current(partition, Some(policy)).await;
        Ok(is_due && propose(partition, &tier, TierChange::Evict { below }).await)
    }
}

/// Returns the sealed segments and the active one, with the size of their batches.
async fn segments(partition: &Partition) -> Result<(Vec<SealedEnd>, Option<SealedEnd>), String> {
    let log = partition.raft_group().log().clone();
    let read = blocking(move || log.record_ends()).await.map_err(|error| error.to_string())?;
    read.map_err(|error| format!("cannot read the log: {error}"))
}

/// Returns whether the change has taken effect. If not, the next round decides again.
async fn propose(partition: &Partition, tier: &Tier, change: TierChange) -> bool {
    partition.change_tier(tier, change, deadline()).await
}

async fn trim(partition: &Partition, below: u64) -> bool {
    let outcome = partition.raft_group().trim(Offset::new(below), deadline()).await;
    matches!(outcome, Outcome::Appended(_))
}

pub(super) fn deadline() -> Instant {
    Instant::now() + PROPOSAL_TIMEOUT
}
