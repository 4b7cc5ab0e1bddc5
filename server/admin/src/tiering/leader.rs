//! Begins and ends the tiering of the partitions that this node leads, uploads their sealed
//! segments, and evicts them.
//!
//! Each step decides on one revision of the tier, and its command applies to no other. A step may
//! therefore be abandoned at any point, and a deposed leader does no harm. No step deletes an
//! object; the sweep does that.

use super::error::TieringError;
use super::{Tiering, check_interval};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raft::{GroupId, Offset, Outcome};
use server_broker::routing::ConfirmedImage;
use server_core::partition::{Partition, PartitionReadError, Unconfirmed};
use server_core::retention::Extent;
use server_core::tasks::blocking;
use server_core::tier::{OBJECTS_MAX, ObjectError, Paging, Tier, TierChange, TierPolicy, Upload};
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

/// The outcome of a step that has not failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The tier has changed, so more may be due at once.
    Changed,
    /// Nothing is due, or the step has to wait for a queue or for the location.
    Idle,
    /// The step was abandoned. That needs no operator, because the next check decides again.
    Abandoned(Unconfirmed),
}

type StepResult = Result<Step, TieringError>;

/// Returns the offset below which an eviction lets the log be purged beyond its uploaded holes. A
/// purge cannot replay them, so it needs a later checkpoint, and everything uploaded is evicted.
fn damaged_below(partition: &Partition, uploaded: u64) -> Option<Offset> {
    let damage = partition.raft_group().log().known_damage();
    let uploaded = Offset::new(uploaded);
    damage.holes.first().is_some_and(|hole| hole.offsets.end <= uploaded).then_some(uploaded)
}

impl Tiering {
    /// Starts the maintenance of every partition at each check, unless it is still running. So a
    /// slow upload delays no other partition. Partitions on a low disk start every second.
    pub(super) async fn maintain_all(&self) {
        let turns = Semaphore::new(CONCURRENT_PARTITIONS_MAX);
        let mut running = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        loop {
            let mut pause = pin!(self.live.pause(check_interval));
            loop {
                tokio::select! {
                    biased;
                    Some(group) = running.next() => {
                        let was_busy = busy.remove(&group);
                        debug_assert!(was_busy, "invariant violated: {group} was maintained twice");
                    }
                    () = &mut pause => break,
                    () = self.replicas.disks().await_low_disk() => {
                        for partition in self.led_partitions() {
                            let group = partition.raft_group().id();
                            // A failed step keeps its usual retry interval.
                            let has_failed = partition.tier().upload_error.lock().is_some();
                            let is_due = !has_failed && self.replicas.disks().is_on_low_disk(group);
                            if is_due && busy.insert(group) {
                                running.push(self.catch_up(partition, &turns));
                            }
                        }
                    }
                }
            }
            let partitions = self.led_partitions();
            let led: BTreeSet<GroupId> = partitions.iter().map(|it| it.raft_group().id()).collect();
            self.manifests.lock().retain(|group, _| led.contains(group));
            for partition in partitions {
                if busy.insert(partition.raft_group().id()) {
                    running.push(self.catch_up(partition, &turns));
                }
            }
        }
    }

    /// Takes steps until nothing is due. Each uploads at most one object, so partitions with a
    /// backlog take turns.
    async fn catch_up(&self, partition: Partition, turns: &Semaphore) -> GroupId {
        loop {
            let _turn = turns.acquire().await;
            // The leadership may have ended during the wait for a turn.
            if !partition.is_leader() {
                break;
            }
            let result = Box::pin(self.step(&partition)).await;
            report(&partition, &result);
            // Only progress repeats at once, so a failing location is not called in a busy loop.
            if !matches!(result, Ok(Step::Changed)) {
                break;
            }
        }
        partition.raft_group().id()
    }

    /// Takes one step towards the state that the topic's settings ask for.
    async fn step(&self, partition: &Partition) -> StepResult {
        let is_active = partition.tier().evicted().is_some();
        match self.policy_of(partition) {
            Some(policy) if is_active => self.advance(partition, policy).await,
            Some(policy) => Ok(self.begin(partition, policy).await),
            None if is_active => Ok(self.end(partition).await),
            None => {
                if self.is_location_usable() && self.inspect(partition).await? {
                    self.describe(partition).await?;
                }
                Ok(Step::Idle)
            }
        }
    }

    pub(super) fn policy_of(&self, partition: &Partition) -> Option<TierPolicy> {
        let image = self.router.image();
        let (_, _, topic, _) = image.group(partition.raft_group().id())?;
        topic.settings.tier_policy()
    }

    /// Returns the current metadata if it has this policy. With older metadata, a leader could end
    /// a tier that is wanted, or evict records that the end of the tier then deletes.
    async fn confirm(
        &self,
        partition: &Partition,
        policy: Option<TierPolicy>,
    ) -> Option<ConfirmedImage> {
        let image = self.router.confirm_image(deadline()).await.ok()?;
        let (_, _, topic, _) = image.group(partition.raft_group().id())?;
        (topic.settings.tier_policy() == policy).then_some(image)
    }

    async fn begin(&self, partition: &Partition, policy: TierPolicy) -> Step {
        let Some(image) = self.confirm(partition, Some(policy)).await else {
            return Step::Abandoned(Unconfirmed::Outdated);
        };
        let group = partition.raft_group();
        let Some((_, number, topic, _)) = image.group(group.id()) else {
            // The topic was deleted.
            return Step::Abandoned(Unconfirmed::Outdated);
        };
        let tier = partition.tier().snapshot();
        let start = group.watermark().log_start.get();
        // Require the log start, or the tier would begin with offsets that this replica cannot
        // upload.
        if !partition.is_leader() || !group.has_log_start() {
            return Step::Abandoned(Unconfirmed::NotCommitted);
        }
        // If a recovery loses the whole tier, its objects stay untouched in their own directory.
        let directory =
            format!("{}/{}/{number}-{:08x}", image.cluster(), topic.id, rand::random::<u32>());
        propose(partition, &tier, TierChange::Begin { directory, start }).await
    }

    /// Deletes the records that only the tier has, and then ends it.
    async fn end(&self, partition: &Partition) -> Step {
        // Take the snapshot before the confirmation, so that the command fails if the tier changes
        // later.
        let tier = partition.tier().snapshot();
        let Some(image) = self.confirm(partition, None).await else {
            return Step::Abandoned(Unconfirmed::Outdated);
        };
        // The trim below would delete this replica's missing records from the intact replicas.
        if partition.raft_group().missing_records().is_some_and(|it| !it.is_lost_everywhere()) {
            return Step::Idle;
        }
        // Include the local log's first offset, because after a recovery the log may begin above
        // the last eviction that it has applied.
        let below = tier.evicted.max(partition.raft_group().log().first_offset().get());
        if below <= tier.start {
            return propose(partition, &tier, TierChange::End).await;
        }
        // The trim comes first, so that no readable offset is ever without its records.
        let is_trimmed = partition.raft_group().watermark().log_start.get() >= below;
        if !is_trimmed && !trim(&image, partition, below).await {
            return Step::Abandoned(Unconfirmed::NotCommitted);
        }
        // Ending the tier is the only way to abandon a lost location, so it does not wait for
        // queues in that case.
        let can_forget =
            self.first_needed(partition) >= below || self.check_location().await.is_err();
        if !can_forget {
            return Step::Idle;
        }
        propose(partition, &tier, TierChange::Forget { below }).await
    }

    /// Returns the log start offset, or the first trimmed offset that a queue has yet to count as
    /// expired.
    fn first_needed(&self, partition: &Partition) -> u64 {
        let group = partition.raft_group();
        let log_start = group.watermark().log_start.get();
        let unread =
            self.replicas.replicated(group.id()).and_then(|state| state.queues.first_unread());
        unread.map_or(log_start, |unread| unread.min(log_start))
    }

    async fn advance(&self, partition: &Partition, policy: TierPolicy) -> StepResult {
        // Retention needs no access to the location, so it continues during an outage.
        self.forget_trimmed(partition).await;
        // The node reports an unusable location once, instead of once for each partition.
        if !self.is_location_usable() {
            return Ok(Step::Idle);
        }
        self.recheck_failures(partition).await;
        if !Box::pin(self.inspect(partition)).await? {
            return Ok(Step::Abandoned(Unconfirmed::Outdated));
        }
        let paged = Box::pin(self.page(partition)).await;
        let uploaded = Box::pin(self.upload(partition, policy)).await;
        let described = Box::pin(self.describe(partition)).await;
        // Evict even if the writes above failed, because eviction still frees the disk.
        let evicted = Box::pin(self.evict(partition, policy)).await;
        // Ignore a paging error while uploads progress. An unreadable page would otherwise limit
        // them to one step in each check.
        if uploaded.as_ref().is_ok_and(|step| *step == Step::Changed) && described.is_ok() {
            return evicted.and(uploaded);
        }
        let steps = [evicted?, uploaded?, paged?];
        described?;
        let busy = steps.into_iter().find(|step| *step != Step::Idle).unwrap_or(Step::Idle);
        Ok(if steps.contains(&Step::Changed) { Step::Changed } else { busy })
    }

    /// Reads the offsets again that have failed. An operator may have put an object back, and one
    /// that keeps failing while the location responds is reported.
    async fn recheck_failures(&self, partition: &Partition) {
        for offsets in partition.tier().failed() {
            let loss = partition.find_loss(&partition.tier().snapshot(), offsets.start).await;
            if !loss.is_some_and(|loss| matches!(loss.cause, ObjectError::Unavailable(_))) {
                continue;
            }
            if self.check_location().await.is_err() {
                return;
            }
            if let Some(reason) = partition.tier().confirm_failure(offsets.start) {
                let partition = partition.raft_group().name();
                tracing::error!(partition, ?offsets, reason, "tiered records cannot be read");
            }
        }
    }

    /// Moves a run of objects from the list to a page, or back.
    async fn page(&self, partition: &Partition) -> StepResult {
        let tier = partition.tier().snapshot();
        let change = match tier.next_paging().filter(|_| tier.uploads_below > 0) {
            None => return Ok(Step::Idle),
            Some(Paging::In(page)) => {
                let path = tier.path_of(page);
                let read = Arc::clone(self.remote()).download_page(path.clone(), *page).await;
                let objects = read.map_err(|cause| TieringError::Unreadable { path, cause })?;
                TierChange::Unpage { objects }
            }
            Some(Paging::Out(objects)) => {
                let term = partition.raft_group().role().term().get();
                let ((path, contents), change) = tier.build_page(objects, term);
                self.check_location().await?;
                self.remote()
                    .put(&path, vec![contents.clone()])
                    .await
                    .map_err(TieringError::Upload)?;
                // Verify the page, because it becomes the only list of its objects.
                let verified = self.remote().check_contents(&path, &contents).await;
                verified.map_err(|cause| TieringError::Unreadable { path, cause })?;
                change
            }
        };
        Ok(propose(partition, &tier, change).await)
    }

    async fn forget_trimmed(&self, partition: &Partition) {
        let tier = partition.tier().snapshot();
        let below = self.first_needed(partition);
        // A trim within the evicted part of the first object frees nothing, and needs no command.
        let frees_object = tier.objects.first().is_some_and(|first| first.name.next <= below);
        if frees_object || below > tier.evicted {
            propose(partition, &tier, TierChange::Forget { below }).await;
        }
    }

    async fn upload(&self, partition: &Partition, policy: TierPolicy) -> StepResult {
        let tier = partition.tier().snapshot();
        let (sealed, _) = segments(partition).await?;
        // Upload only below the last stable offset, because an object lists the aborted
        // transactions of its batches.
        let mut stable = partition.local_ends().last_stable_offset;
        if planted!(UploadPastLso) {
            stable = partition.local_ends().ends.high_watermark;
        }
        let Some(planned) = policy.next_object(&tier, &sealed, stable) else {
            return Ok(Step::Idle);
        };
        if let Some(gap) = partition.tier_gap() {
            return Err(TieringError::Gap { offset: gap.start });
        }
        if tier.objects.len() >= OBJECTS_MAX {
            return Err(TieringError::TooManyObjects);
        }
        // The permit bounds the memory of objects, so it is taken before this one is built.
        let permit = self.upload_permits.acquire().await;
        // In a directory that is no longer mounted, the upload would succeed on the local disk.
        self.check_location().await?;
        let Upload { object, chunks, epochs } =
            match partition.build_object(&tier, planned, self.object_bytes_max).await {
                Ok(Some(upload)) => upload,
                Err(PartitionReadError::Broken(reason) | PartitionReadError::Damaged(reason)) => {
                    return Err(TieringError::Log(reason));
                }
                // The records were trimmed, or this replica was deposed.
                Ok(None) | Err(_) => return Ok(Step::Abandoned(Unconfirmed::Outdated)),
            };
        debug_assert!(object.name.first == tier.end, "invariant violated: an upload leaves a gap");
        // The object is written before it is listed. If the command is lost, the sweep deletes it.
        let written = self.remote().put(&tier.path_of(&object), chunks).await;
        written.map_err(TieringError::Upload)?;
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
        // On a low disk, evict all uploaded records. Keep them if the topic's uploads are stopped,
        // because its tier may be about to end, which deletes the evicted records.
        let needs_space =
            policy.uploads && self.replicas.disks().is_on_low_disk(partition.raft_group().id());
        // Evict a segment with a hole that could not be healed, which removes the hole from the
        // log.
        let unhealed = || self.census.diagnoses()?.of_damage(partition.raft_group().id());
        let damaged_below =
            damaged_below(partition, tier.end).filter(|_| policy.uploads && unhealed().is_some());
        let is_urgent = needs_space || damaged_below.is_some();
        // Equal limits need no eviction, because retention deletes the records from both tiers at
        // once.
        if start >= tier.end || (policy.local_retention == policy.retention && !is_urgent) {
            return Ok(Step::Idle);
        }
        // Do not evict while replicas differ. The objects may come from the wrong replica, and an
        // eviction deletes every other copy.
        if !partition.raft_group().differences().is_empty() {
            return Ok(Step::Idle);
        }
        let (sealed, active) = segments(partition).await?;
        let local = Extent {
            sealed: &sealed,
            active,
            log_start: Offset::new(start),
            high_watermark: watermark.high_watermark,
        };
        let due = if needs_space {
            Some(Offset::new(tier.end))
        } else {
            policy
                .local_retention
                .trim_to(local, self.cluster.liveness().now_ms())
                .max(damaged_below)
        };
        let Some(due) = due else {
            return Ok(Step::Idle);
        };
        // Check the location first. In a wrong one every object appears to be missing, and would be
        // retracted.
        self.check_location().await?;
        let mut below = start;
        let objects = tier.objects_from(start).iter().take(EVICTED_OBJECTS_MAX);
        for object in objects.take_while(|it| it.name.first < due.get() && it.page.is_none()) {
            // Verify the object, because a lost one cannot be uploaded again after its eviction. If
            // it is partly evicted, read only the next part, or its last blocks would be read many
            // times.
            let is_untouched = below <= tier.needed_from(object);
            let offsets = below..if is_untouched { object.name.next } else { due.get() };
            match self.remote().check_object(&tier, object, offsets).await {
                Ok(()) => below = object.name.next.min(due.get()),
                Err(error @ ObjectError::Unavailable(_)) => {
                    return Err(TieringError::Unavailable(error));
                }
                Err(cause) => {
                    // Retract the object so that it is uploaded again, if the log still has its
                    // records.
                    let from = tier.needed_from(object);
                    if from >= partition.local_start() {
                        propose(partition, &tier, TierChange::Retract { from }).await;
                    }
                    let path = tier.path_of(object);
                    return Err(TieringError::ObjectLost { offset: below, path, cause });
                }
            }
        }
        debug_assert!(below <= tier.end, "invariant violated: an eviction passes the last object");
        if below <= start {
            return Ok(Step::Idle);
        }
        Ok(match self.confirm(partition, Some(policy)).await {
            Some(image) => propose_eviction(&image, partition, &tier, below).await,
            None => Step::Abandoned(Unconfirmed::Outdated),
        })
    }
}

/// Returns the sealed segments and the active one, with the size of their batches.
async fn segments(
    partition: &Partition,
) -> Result<(Vec<SealedEnd>, Option<SealedEnd>), TieringError> {
    let log = partition.raft_group().log().clone();
    let read = blocking(move || log.record_ends()).await;
    let read = read.map_err(|error| TieringError::Log(error.to_string()))?;
    read.map_err(|error| TieringError::Log(error.to_string()))
}

async fn propose(partition: &Partition, tier: &Tier, change: TierChange) -> Step {
    match partition.change_tier(tier, change, deadline()).await {
        Ok(()) => Step::Changed,
        Err(cause) => Step::Abandoned(cause),
    }
}

async fn propose_eviction(
    _: &ConfirmedImage,
    partition: &Partition,
    tier: &Tier,
    below: u64,
) -> Step {
    propose(partition, tier, TierChange::Evict { below }).await
}

/// Keeps a failure for the status report. Only the first of consecutive failures is logged.
fn report(partition: &Partition, result: &StepResult) {
    let name = partition.raft_group().name();
    if let Ok(Step::Abandoned(cause)) = result {
        tracing::debug!(partition = name, ?cause, "a tiering step was abandoned");
    }
    let error = result.as_ref().err().map(ToString::to_string);
    let previous = std::mem::replace(&mut *partition.tier().upload_error.lock(), error.clone());
    if let (None, Some(error)) = (previous, error) {
        tracing::warn!(partition = name, error, "tiering has stalled");
    }
}

async fn trim(_: &ConfirmedImage, partition: &Partition, below: u64) -> bool {
    let outcome = partition.raft_group().trim(Offset::new(below), deadline()).await;
    matches!(outcome, Outcome::Appended(_))
}

pub(super) fn deadline() -> Instant {
    Instant::now() + PROPOSAL_TIMEOUT
}
