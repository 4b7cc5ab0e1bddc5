//! Replaces the lost entries of a local replica with stand-ins.

use super::calls::{AcceptedLoss, Discard, DiscardEntries, HealAt, Refusal};
use super::receipts::Receipt;
use super::rules::{check, consequences, spare_uploaded};
use crate::repair::heal::Wait;
use crate::repair::plan::Awaited;
use crate::repair::{Repairs, on_disk};
use raft::{GroupId, Index, Offset};
use server_broker::routing::{NotServed, Serve, Target, outcome_unknown};
use server_core::fan_out::join_all;
use server_core::loss::SKIPPED_OFFSETS;
use server_core::partition::stand_ins::{DamagedReplica, LostRun, Planned};
use server_core::tasks::blocking;
use server_core::tier::Tier;
use std::io;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// The number of stand-ins that are written at a time.
const WRITE_ENTRIES: usize = 4096;
/// How long a discard waits for the partition to continue. It is then settled in the background.
const SETTLE_WAIT: Duration = Duration::from_secs(15);
/// The stand-ins of a tail need one entry for the skipped offsets, and one for the list of objects.
const TAIL_ENTRIES_MIN: u64 = 2;

/// The change that a discard has made to the log.
enum Replaced {
    Nothing,
    /// The tier had all entries.
    Healed,
    Discarded(Receipt),
    Refused(Refusal),
}

impl Serve<DiscardEntries> for Repairs {
    async fn serve(
        &self,
        target: &Target,
        call: DiscardEntries,
        deadline: Instant,
    ) -> Result<Discard, NotServed> {
        let (repairs, group) =
            (self.this.upgrade().ok_or_else(NotServed::no_leader)?, target.group);
        let (reply, result) = oneshot::channel();
        // Run in a separate task, because reading a large log can outlast the request. The deadline
        // bounds only the wait for the lock.
        self.tasks.spawn("discard", async move {
            let Ok(mut named) = timeout_at(deadline, repairs.named.lock()).await else { return };
            let mut result = Box::pin(repairs.discard_here(group, call)).await;
            if let Ok(Discard::Done(loss)) = &mut result {
                repairs.router.set_lost(group, Vec::new());
                named.remove(&group);
                Box::pin(repairs.name_losses(&mut named)).await;
                let next = repairs.router.find_loss(group, None);
                loss.notes.extend(next.map(|(_, next)| format!("further damage remains: {next}")));
            }
            drop(reply.send(result));
        });
        let reason = match timeout_at(deadline, result).await {
            Ok(Ok(Ok(discard))) => return Ok(discard),
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(_)) | Err(_) => "the discard has not finished in time".to_owned(),
        };
        Err(outcome_unknown(target, &format!("{reason}; repeat the discard")).into())
    }
}

impl Serve<HealAt> for Repairs {
    async fn serve(&self, target: &Target, call: HealAt, _: Instant) -> Result<(), NotServed> {
        let healed = Box::pin(self.heal_at(target.group, call.0)).await;
        healed.map(drop).map_err(|error| outcome_unknown(target, &error.to_string()).into())
    }
}

impl Repairs {
    /// Heals for an operator's command, which uses the other replicas even if repair is off.
    async fn heal_at(&self, group: GroupId, offset: u64) -> io::Result<Option<Wait>> {
        if !self.is_hosted(group) {
            return Ok(None);
        }
        // Read the offset first, because damage in a sealed segment is unknown until it is read.
        if let Some(replica) = self.router.node().group(group) {
            drop(replica.read(Offset::new(offset), 1).await);
        }
        Box::pin(self.heal(group, true)).await
    }

    async fn discard_here(&self, group: GroupId, call: DiscardEntries) -> io::Result<Discard> {
        let (offset, name) = (call.offset, self.router.name_of(group));
        let running = self.replicas.local_replica(group).filter(|_| self.is_running(group));
        // Leave an evicted offset to the tier's discard, whatever the local log has or had there.
        if running.is_some_and(|it| offset < it.local_start()) {
            return Ok(Discard::Intact);
        }
        let replaced = match self.heal_at(group, offset).await? {
            Some(wait) => Box::pin(self.replace(group, wait, call)).await?,
            None => Replaced::Nothing,
        };
        let (mut loss, receipt) = match replaced {
            Replaced::Refused(reason) => return Ok(Discard::Refused(reason)),
            Replaced::Nothing => {
                let find =
                    move |store: &storage::Store| Receipt::find(store.state(), group, offset);
                let earlier = on_disk(self.replicas.store(), find).await?;
                return Ok(earlier.map_or(Discard::Intact, |receipt| Discard::Done(receipt.loss)));
            }
            Replaced::Healed => {
                let node = self.router.id();
                let text =
                    format!("{name} was healed from the tier at offset {offset} on node {node}");
                self.add_event("replica-healed", text.clone());
                (AcceptedLoss { offsets: Vec::new(), notes: vec![text] }, None)
            }
            Replaced::Discarded(receipt) => {
                let ranges =
                    receipt.loss.offsets.iter().map(|it| format!("{} to {}", it.start, it.end - 1));
                let subject = match ranges.collect::<Vec<_>>().join(", ") {
                    ranges if ranges.is_empty() => {
                        format!("damaged entries before offset {offset}")
                    }
                    ranges => format!("offsets {ranges}"),
                };
                self.add_event("offsets-discarded", format!("{subject} of {name} were discarded"));
                receipt.loss.notes.iter().for_each(|note| tracing::warn!("{name}: {note}"));
                (receipt.loss.clone(), Some(receipt))
            }
        };
        self.replicas.replicated(group).inspect(|state| state.counts.forget_all());
        let is_intact = Box::pin(self.heal(group, true)).await?.is_none();
        self.reopen(group);
        let deadline = Instant::now() + SETTLE_WAIT;
        let heal = |peer| self.router.call_broker(peer, group, HealAt(offset), deadline);
        join_all(self.peers(&self.router.image(), group).into_iter().map(heal)).await;
        // If further damage keeps the replica closed, `keep_settling` settles the receipt later.
        if let Some(receipt) = receipt.filter(|_| is_intact || self.is_running(group))
            && let Err(error) = self.settle(receipt, deadline).await
        {
            // Do not pass the error on. It still names the loss, which would read as advice to
            // repeat the discard.
            tracing::debug!(%error, "the discard in {name} is not settled");
            let hint = format!("see `ottla cluster diagnose {name}`");
            loss.notes.push(format!("the partition has not continued yet; {hint}"));
        }
        Ok(Discard::Done(loss))
    }

    async fn replace(
        &self,
        group: GroupId,
        wait: Wait,
        call: DiscardEntries,
    ) -> io::Result<Replaced> {
        let _only_patch = self.healing.patching.lock().await;
        let (offset, is_lost) = (call.offset, wait.1 == Awaited::Consent);
        let replica = self.damaged_replica(group, wait.0).await;
        let plan = move || plan_at(&replica, offset).map(|planned| (planned, replica));
        let (mut planned, mut replica) = blocking(plan).await??;
        if planned.is_empty() {
            return Ok(Replaced::Nothing);
        }
        if let Err(reason) = check(&planned, is_lost, call) {
            return Ok(Replaced::Refused(reason));
        }
        // Trust the replica's own list of uploads only once it has applied an entry of the current
        // leader. Until then, it may not know of every upload.
        let current = self.replicas.local_replica(group).filter(|partition| {
            let replica = partition.raft_group();
            self.is_running(group)
                && replica.leader().is_some()
                && replica.watermark().term == replica.role().term()
        });
        let tier = match &current {
            Some(partition) => Some(partition.tier().snapshot()),
            None => match Box::pin(self.tiering.stored_list(group)).await {
                Err(error) if !call.ignores_silence => {
                    return Ok(Replaced::Refused(Refusal::Risky(error.message)));
                }
                listed => listed.unwrap_or_default(),
            },
        };
        // Fill the holes from the tier first. The lost entries may include the commands that listed
        // the last objects, which then appear only in the manifest, and the next leader would set
        // the manifest aside as an abandoned history.
        if let Some(manifest) = tier.as_ref().filter(|it| it.is_active && current.is_none()) {
            // An interrupted search is harmless, because `spare_uploaded` protects the uploaded
            // offsets.
            self.fill_from_tier(group, &replica.damage.holes, manifest).await?;
            let plan = move || {
                if let Some(tail) = replica.damage.tail.filter(|_| has_tail(&planned)) {
                    replica.store.extend_lost_tail(group, tail.from.plus(TAIL_ENTRIES_MIN))?;
                }
                replan(&mut replica, &planned).map(|planned| (planned, replica))
            };
            (planned, replica) = blocking(plan).await??;
            if planned.is_empty() {
                return Ok(Replaced::Healed);
            }
        }
        let tier = match check(&planned, is_lost, call)
            .and_then(|()| spare_uploaded(&mut planned, tier, call))
        {
            Ok(tier) => tier,
            Err(reason) => return Ok(Replaced::Refused(reason)),
        };
        let write = move || {
            io::Result::Ok((replica.runs()?, write(replica, planned, offset, tier.as_deref())?))
        };
        let (runs, receipt) = blocking(write).await??;
        self.router.set_lost(group, runs.into_iter().flat_map(|run| run.parts).collect());
        Ok(Replaced::Discarded(receipt))
    }
}

fn has_tail(planned: &[Planned]) -> bool {
    planned.iter().any(|it| it.filling.is_tail())
}

fn plan_at(replica: &DamagedReplica, offset: u64) -> io::Result<Vec<Planned>> {
    let is_named = |run: &LostRun| run.parts.iter().any(|part| part.is_at(offset));
    let mut runs = replica.runs()?;
    // Prefer the runs whose records include `offset`. The records of a lost pack have other offsets
    // than its position in the log.
    let has_named = runs.iter().any(is_named);
    runs.retain(|run| if has_named { is_named(run) } else { run.offset == offset });
    replica.plan(|first| runs.iter().any(|run| run.entries.contains(&first)))
}

/// Examines the log again, and plans the holes of an earlier plan that remain.
fn replan(replica: &mut DamagedReplica, earlier: &[Planned]) -> io::Result<Vec<Planned>> {
    replica.damage = replica.store.damage(replica.group)?;
    replica.plan(|first| earlier.iter().any(|it| it.filling.entries.start == first))
}

fn write(
    mut replica: DamagedReplica,
    mut planned: Vec<Planned>,
    offset: u64,
    tier: Option<&Tier>,
) -> io::Result<Receipt> {
    let (store, group) = (replica.store.clone(), replica.group);
    // The damage was found before the caller began to patch, so the plan may be stale.
    if store.damage(group)? != replica.damage {
        return Err(io::Error::other("the damage has changed"));
    }
    if replica.damage.tail.is_some() && has_tail(&planned) {
        // Give the lost tail an end, which turns it into a hole, because stand-ins can fill only a
        // hole.
        store.skip_lost_tail(group, SKIPPED_OFFSETS)?;
        planned = replan(&mut replica, &planned)?;
    }
    let (loss, used) =
        consequences(&planned, tier.map_or(0, |tier| tier.evicted), replica.has_queues);
    let first = Index::new(planned.first().map_or(0, |it| it.filling.entries.start));
    let receipt = Receipt::create(store.state(), group, first, offset, loss, used)?;
    let filled = replica.damage.holes.iter().try_for_each(|hole| {
        let is_for_hole = |it: &&Planned| it.filling.entries.start == hole.entries.start.get();
        let Some(Planned { filling, .. }) = planned.iter().find(is_for_hole) else { return Ok(()) };
        let mut patch = store.patch(group, hole.segment)?;
        let mut stand_ins =
            filling.stand_ins(|it| hole.stand_in(it).header.position, tier).peekable();
        while stand_ins.peek().is_some() {
            patch.add(stand_ins.by_ref().take(WRITE_ENTRIES).collect::<io::Result<_>>()?)?;
        }
        patch.finish()
    });
    filled.or_else(|error| receipt.remove_if_void(&store).and(Err(error))).map(|()| receipt)
}
