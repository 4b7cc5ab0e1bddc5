//! Replaces the lost entries of a local replica with stand-ins.

use super::Losses;
use super::calls::{AcceptedLoss, Discard, DiscardEntries, HealAt};
use super::receipts::Receipt;
use super::refusal::Refusal;
use super::salvage::salvage;
use crate::healing::Verdict;
use crate::routing::{NotServed, Serve, Target, outcome_unknown};
use raft::{EntryKind, GroupId, Index, Offset};
use server_core::fan_out::join_all;
use server_core::loss::{SKIPPED_OFFSETS, merged};
use server_core::partition::stand_ins::{DamagedReplica, LostRun, Planned};
use server_core::tasks::blocking;
use server_core::tier::Tier;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// The number of stand-ins that are written at a time.
const WRITE_ENTRIES: usize = 4096;
/// How long a discard waits for the partition to continue. It is then settled in the background.
const SETTLE_WAIT: Duration = Duration::from_secs(15);

impl Serve<DiscardEntries> for Arc<Losses> {
    async fn serve(
        &self,
        target: &Target,
        call: DiscardEntries,
        deadline: Instant,
    ) -> Result<Discard, NotServed> {
        let (losses, group) = (Arc::clone(self), target.group);
        let (reply, result) = oneshot::channel();
        // Reading a large log can outlast the request, so only the wait for the lock ends with it.
        self.tasks.spawn("discard", async move {
            let Ok(mut reviewed) = timeout_at(deadline, losses.reviewed.lock()).await else {
                return;
            };
            let mut result = Box::pin(losses.discard_here(group, call)).await;
            if let Ok(Discard::Done(loss)) = &mut result {
                losses.router.set_lost(group, Vec::new());
                reviewed.remove(&group);
                Box::pin(losses.review(&mut reviewed)).await;
                let next = losses.router.describe_loss(group);
                loss.notes.extend(next.map(|next| format!("further damage remains: {next}")));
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

impl Serve<HealAt> for Losses {
    async fn serve(&self, target: &Target, call: HealAt, _: Instant) -> Result<(), NotServed> {
        let healed = Box::pin(self.heal_at(target.group, call.0)).await;
        healed.map(drop).map_err(|error| outcome_unknown(target, &error.to_string()).into())
    }
}

impl Losses {
    async fn heal_at(&self, group: GroupId, offset: u64) -> io::Result<Verdict> {
        let id = self.router.id();
        if !self.router.image().group(group).is_some_and(|(.., placement)| placement.is_on(id)) {
            return Ok(Verdict::Intact);
        }
        // Damage in a sealed segment is unknown until something reads it.
        if let Some(replica) = self.router.node().group(group) {
            drop(replica.read(Offset::new(offset), 1).await);
        }
        Box::pin(self.healer.heal_on_request(group, &*self.tiering)).await
    }

    async fn discard_here(&self, group: GroupId, call: DiscardEntries) -> io::Result<Discard> {
        let offset = call.offset;
        let running = self.replicas.local_replica(group).filter(|_| self.is_running(group));
        // An evicted offset is a matter for the tier, whatever the log has or had there.
        if running.as_ref().is_some_and(|it| offset < it.local_start()) {
            return Ok(Discard::Intact);
        }
        let (damage, is_lost) = match self.heal_at(group, offset).await? {
            Verdict::Intact => return self.earlier_discard(group, offset).await,
            Verdict::Waiting { damage, .. } => (damage, false),
            Verdict::Lost(damage) => (damage, true),
        };
        // Healing takes this lock too, so the discard must release it before it resumes the
        // replica.
        let patching = self.healer.lock().await;
        let replica = self.damaged_replica(group, damage).await;
        let (planned, mut replica) = blocking(move || (plan_at(&replica, offset), replica)).await?;
        let mut planned = planned?;
        if planned.is_empty() {
            return self.earlier_discard(group, offset).await;
        }
        if let Err(reason) = check(&planned, is_lost, call) {
            return Ok(Discard::Refused(reason));
        }
        // Until it applies an entry of the current leader, a replica may not know of every upload.
        let current = running.filter(|partition| {
            let group = partition.raft_group();
            group.leader().is_some() && group.watermark().term == group.role().term()
        });
        let mut tier = match &current {
            Some(partition) => Some(partition.tier().snapshot()),
            None => match Box::pin(self.tiering.stored_list(group)).await {
                Ok(tier) => tier,
                Err(_) if call.ignores_silence => None,
                Err(error) => return Ok(Discard::Refused(Refusal::Risky(error.message))),
            },
        };
        if let Some(manifest) = tier.as_ref().filter(|it| it.is_active && current.is_none()) {
            let has_tail = planned.iter().any(|it| it.filling.is_tail());
            let saved = Box::pin(salvage(replica, &self.replicas, manifest, has_tail)).await?;
            let plan = move || io::Result::Ok((replan(&saved, &planned)?, saved));
            (planned, replica) = blocking(plan).await??;
            if planned.is_empty() {
                drop(patching);
                return Box::pin(self.resume_salvaged(group, offset)).await.map(Discard::Done);
            }
            // The salvage has changed the holes, so the new plan may have other doubts.
            if let Err(reason) = check(&planned, is_lost, call) {
                return Ok(Discard::Refused(reason));
            }
        }
        omit_uploaded(&mut planned, tier.as_ref().map_or(0, |tier| tier.end));
        if let Some(uploaded) = protect_uploaded(&mut tier, &planned)
            && !call.ignores_silence
        {
            let (first, last) = (uploaded.start, uploaded.end - 1);
            return Ok(Discard::Refused(Refusal::Risky(format!(
                "the tier has offsets {first} to {last}, and a discard would hide them; they are \
                 readable once the partition runs, so discard its other damaged offsets"
            ))));
        }
        let write = move || {
            io::Result::Ok((replica.runs()?, write(replica, planned, offset, tier.as_deref())?))
        };
        let (runs, receipt) = blocking(write).await??;
        drop(patching);
        self.router.set_lost(group, runs.into_iter().flat_map(|run| run.parts).collect());
        self.announce(&receipt, offset);
        Box::pin(self.resume(receipt, offset)).await.map(Discard::Done)
    }

    async fn earlier_discard(&self, group: GroupId, offset: u64) -> io::Result<Discard> {
        let state = self.replicas.store().state().clone();
        let receipt = blocking(move || Receipt::find(&state, group, offset)).await??;
        Ok(receipt.map_or(Discard::Intact, |receipt| Discard::Done(receipt.loss)))
    }

    fn announce(&self, receipt: &Receipt, offset: u64) {
        let name = self.router.name_of(receipt.group);
        let AcceptedLoss { offsets, notes } = &receipt.loss;
        let ranges: Vec<_> =
            offsets.iter().map(|it| format!("{} to {}", it.start, it.end - 1)).collect();
        let text = if ranges.is_empty() {
            format!("damaged entries before offset {offset} of {name} were discarded")
        } else {
            format!("offsets {} of {name} were discarded", ranges.join(", "))
        };
        tracing::warn!(?notes, "{text}");
        self.replicas.remote_tier().add_event("offsets-discarded", text);
    }

    /// Lets all replicas continue with the entries that the tier has provided.
    async fn resume_salvaged(&self, group: GroupId, offset: u64) -> io::Result<AcceptedLoss> {
        let (name, node) = (self.router.name_of(group), self.router.id());
        let text = format!("{name} was healed from the tier at offset {offset} on node {node}");
        tracing::warn!("{text}");
        self.replicas.remote_tier().add_event("replica-healed", text.clone());
        self.reopen_patched(group).await?;
        self.heal_peers(group, offset, Instant::now() + SETTLE_WAIT).await;
        Ok(AcceptedLoss { offsets: Vec::new(), notes: vec![text] })
    }

    /// Reopens the local replica, and returns whether its log is intact.
    async fn reopen_patched(&self, group: GroupId) -> io::Result<bool> {
        if let Some(replicated) = self.replicas.replicated(group) {
            replicated.counts.forget_all();
        }
        let is_intact = Box::pin(self.healer.heal(group, &*self.tiering)).await? == Verdict::Intact;
        self.healer.reopen(group);
        Ok(is_intact)
    }

    async fn heal_peers(&self, group: GroupId, offset: u64, deadline: Instant) {
        let mut peers = self.target(group).map(|it| it.candidates).unwrap_or_default();
        peers.retain(|peer| *peer != self.router.id());
        let heal = |peer| self.router.call_broker(peer, group, HealAt(offset), deadline);
        join_all(peers.into_iter().map(heal)).await;
    }

    /// Lets all replicas continue with the stand-ins.
    async fn resume(&self, receipt: Receipt, offset: u64) -> io::Result<AcceptedLoss> {
        let group = receipt.group;
        let mut loss = receipt.loss.clone();
        let is_intact = self.reopen_patched(group).await?;
        let deadline = Instant::now() + SETTLE_WAIT;
        self.heal_peers(group, offset, deadline).await;
        // A replica that further damage keeps closed leaves its receipt to `keep_settling`.
        if (is_intact || self.is_running(group))
            && let Err(error) = self.settle(receipt, deadline).await
        {
            loss.notes.push(format!("the partition has not continued yet: {error}"));
        }
        Ok(loss)
    }
}

fn plan_at(replica: &DamagedReplica, offset: u64) -> io::Result<Vec<Planned>> {
    let is_named = |run: &LostRun| run.parts.iter().any(|part| part.is_at(offset));
    let mut runs = replica.runs()?;
    // Lost packs have other offsets than the one at which they lie.
    let has_named = runs.iter().any(is_named);
    runs.retain(|run| if has_named { is_named(run) } else { run.offset == offset });
    replica.plan(|first| runs.iter().any(|run| run.entries.contains(&first)))
}

/// Plans the holes of an earlier plan again, as far as they remain.
fn replan(replica: &DamagedReplica, earlier: &[Planned]) -> io::Result<Vec<Planned>> {
    replica.plan(|first| earlier.iter().any(|it| it.filling.entries.start == first))
}

/// Removes the uploaded holes from a plan that has others. Without those others, the replica can
/// open and read these from the tier.
fn omit_uploaded(planned: &mut Vec<Planned>, uploaded_end: u64) {
    let stays = |it: &Planned| {
        let offsets = &it.filling.offsets;
        !offsets.is_empty()
            && offsets.end <= uploaded_end
            && it.filling.markers.is_empty()
            && !loses_commands(it)
    };
    if !planned.iter().all(stays) {
        planned.retain(|it| !stays(it));
    }
}

/// Returns the reason to refuse a discard, if there is one.
fn check(planned: &[Planned], is_lost: bool, call: DiscardEntries) -> Result<(), Refusal> {
    if !is_lost && !call.ignores_silence {
        return Err(Refusal::Unconfirmed);
    }
    if planned.iter().any(|it| it.filling.is_overfull) {
        let reason = "more transactions may have ended in the damaged entries than these have \
                      room for, so a discard could expose aborted records; salvage the records \
                      with `ottla log dump`";
        return Err(Refusal::Impossible(reason.to_owned()));
    }
    let doubts = doubts(planned);
    if doubts.is_empty() || call.accepts_doubts {
        return Ok(());
    }
    Err(Refusal::Risky(doubts.join("; ")))
}

/// Turns the list of objects into the one that the stand-ins carry, if they need one. It evicts the
/// uploaded holes, which are then read from the tier. Returns uploaded offsets that it cannot save.
fn protect_uploaded(tier: &mut Option<Arc<Tier>>, planned: &[Planned]) -> Option<Range<u64>> {
    let mut list = tier.take().filter(|tier| tier.is_active)?;
    let holes = || planned.iter().map(|it| &it.filling);
    let ranges = merged(holes().flat_map(|it| it.packed.iter().chain([&it.offsets]).cloned()));
    let mut uploaded = ranges.iter().map(|it| it.start.max(list.evicted)..it.end.min(list.end));
    let uploaded = uploaded.rfind(|it| !it.is_empty());
    let has_bridge = |it: &Planned| !it.was_applied && it.filling.may_have(EntryKind::Command);
    // A list that ends inside a hole would not end at a batch.
    if !planned.iter().any(has_bridge)
        || holes().any(|it| it.offsets.start < list.end && list.end < it.offsets.end)
    {
        return uploaded;
    }
    if let Some(uploaded) = uploaded {
        Arc::make_mut(&mut list).evicted = uploaded.end;
    }
    *tier = Some(list);
    None
}

fn doubts(planned: &[Planned]) -> Vec<String> {
    let mut doubts: Vec<_> = planned.iter().flat_map(|it| it.filling.doubts.clone()).collect();
    doubts.sort();
    doubts.dedup();
    doubts
}

fn loses_commands(planned: &Planned) -> bool {
    planned.filling.is_tail()
        || (!planned.was_applied && planned.filling.may_have(EntryKind::Command))
}

/// Returns the consequences of a discard, and the offsets that are known to have been in use.
fn consequences(
    planned: &[Planned],
    evicted: u64,
    has_queues: bool,
) -> (AcceptedLoss, Vec<Range<u64>>) {
    let holes = || planned.iter().map(|it| &it.filling);
    let own = holes().filter(|it| !it.is_tail()).map(|it| it.offsets.clone());
    let used = merged(
        holes().flat_map(|it| it.packed.clone()).chain(own).map(|it| it.start.max(evicted)..it.end),
    );
    let tail = holes().find(|it| it.is_tail()).map(|it| it.offsets.clone());
    let mut notes = Vec::from_iter(tail.as_ref().map(|Range { start, end }| {
        format!(
            "the log's end after offset {start} is unknown; so that no offset is reused, the next \
             record gets offset {end}"
        )
    }));
    if has_queues && planned.iter().any(loses_commands) {
        notes.push(
            "commands may be lost: queues return to their progress before the damage, and deliver \
             later jobs again"
                .to_owned(),
        );
    }
    let loses_trim = |it: &Planned| !it.was_applied && it.filling.may_have(EntryKind::Trim);
    if tail.is_some() || planned.iter().any(loses_trim) {
        notes.push(
            "if you have trimmed the partition, check that its start has not moved back".to_owned(),
        );
    }
    notes.extend(doubts(planned));
    (AcceptedLoss { offsets: merged(used.iter().cloned().chain(tail)), notes }, used)
}

fn write(
    mut replica: DamagedReplica,
    mut planned: Vec<Planned>,
    offset: u64,
    tier: Option<&Tier>,
) -> io::Result<Receipt> {
    let (store, group) = (replica.store.clone(), replica.group);
    // The damage was found before the caller took the healer's lock, so the plan may be stale.
    if store.damage(group)? != replica.damage {
        return Err(io::Error::other("the damage has changed"));
    }
    if replica.damage.tail.is_some() && planned.iter().any(|it| it.filling.is_tail()) {
        // Stand-ins can fill only a hole, and a tail becomes one once it has an end.
        store.skip_lost_tail(group, SKIPPED_OFFSETS)?;
        replica.damage = store.damage(group)?;
        planned = replan(&replica, &planned)?;
    }
    let (loss, used) =
        consequences(&planned, tier.map_or(0, |tier| tier.evicted), replica.has_queues);
    let first = Index::new(planned.first().map_or(0, |it| it.filling.entries.start));
    let receipt = Receipt::create(store.state(), group, first, offset, loss, used)?;
    if let Err(error) = fill_holes(&replica, &planned, tier) {
        receipt.remove_if_void(&store)?;
        return Err(error);
    }
    Ok(receipt)
}

fn fill_holes(
    replica: &DamagedReplica,
    planned: &[Planned],
    tier: Option<&Tier>,
) -> io::Result<()> {
    for hole in &replica.damage.holes {
        let mut fillings = planned.iter().map(|it| &it.filling);
        let Some(filling) = fillings.find(|it| it.entries.start == hole.entries.start.get()) else {
            continue;
        };
        let mut patch = replica.store.patch(replica.group, hole.segment)?;
        let mut stand_ins =
            filling.stand_ins(|index| hole.stand_in(index).header.position, tier).peekable();
        while stand_ins.peek().is_some() {
            patch.add(stand_ins.by_ref().take(WRITE_ENTRIES).collect::<io::Result<_>>()?)?;
        }
        patch.finish()?;
    }
    Ok(())
}
