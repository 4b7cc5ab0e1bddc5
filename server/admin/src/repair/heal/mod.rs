//! Heals the damaged logs of this node, one at a time. Healing deletes no record, so it starts at
//! once, and it continues after a loss has been reported.

mod attempt;
mod metadata;
mod tier;

pub(crate) use metadata::open_metadata;

use super::plan::{Answer, Awaited, Cut, Facts, Step};
use super::{Repairs, on_disk};
use attempt::Attempt;
use raft::{GroupId, NodeId};
use server_broker::routing::METADATA_TIMEOUT;
use server_core::compaction::Progress;
use server_core::metadata::{Image, METADATA_GROUP, Placement};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::damage::Damage;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep};

/// The interval between checks for damaged logs, and the first pause between attempts on one.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The longest pause while a log waits for its entries.
const WAITING_PAUSE_MAX: Duration = Duration::from_secs(4);
/// The longest pause after an attempt that has failed, or that found nothing to repair.
const FAILED_PAUSE_MAX: Duration = Duration::from_mins(1);

/// The damage that an attempt has left, and the event that it waits for.
pub(super) type Wait = (Damage, Awaited);

#[derive(Default)]
pub(super) struct Healing {
    /// Excludes other changes to damaged segments.
    pub(super) patching: Mutex<()>,
    pub(super) waits: parking_lot::Mutex<BTreeMap<GroupId, Wait>>,
    /// The healed logs whose other segments are not verified yet.
    healed: parking_lot::Mutex<BTreeSet<GroupId>>,
    has_healed: Notify,
}

impl Healing {
    pub(super) fn wait_of(&self, group: GroupId) -> Option<Wait> {
        self.waits.lock().get(&group).cloned()
    }
}

impl Repairs {
    pub(super) async fn keep_healing(self: Arc<Self>) {
        // The time of each log's next attempt, and the pause before it.
        let mut retries: BTreeMap<GroupId, (Instant, Duration)> = BTreeMap::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            let damaged = self.router.node().in_need_of_healing();
            retries.retain(|group, _| damaged.contains(group));
            self.healing.waits.lock().retain(|group, _| damaged.contains(group));
            self.try_name_losses().await;
            for group in damaged {
                let now = Instant::now();
                let (due, pause) = retries.get(&group).copied().unwrap_or((now, CHECK_INTERVAL));
                if now < due {
                    continue;
                }
                let uses_peers = !self.cluster.config().repair_after.is_zero();
                let pause = pause.min(match Box::pin(self.heal(group, uses_peers)).await {
                    Ok(None) if self.is_running(group) => continue,
                    Ok(None) => FAILED_PAUSE_MAX,
                    Ok(Some(_)) => WAITING_PAUSE_MAX,
                    Err(error) => {
                        tracing::warn!("cannot heal {} yet: {error}", self.router.name_of(group));
                        FAILED_PAUSE_MAX
                    }
                });
                // Add twice the attempt's duration, because an attempt may read a whole segment and
                // must leave disk time for other reads.
                retries.insert(group, (Instant::now() + pause + 2 * now.elapsed(), 2 * pause));
                self.try_name_losses().await;
            }
        }
    }

    /// Makes one attempt to heal the local replica of a group, and reopens it if that may help.
    pub(super) async fn heal(&self, group: GroupId, uses_peers: bool) -> io::Result<Option<Wait>> {
        let _only_patch = self.healing.patching.lock().await;
        let found = on_disk(self.replicas.store(), move |store| store.damage(group)).await?;
        let wait =
            if found.is_empty() { None } else { self.patch(group, found, uses_peers).await? };
        let earlier = match &wait {
            Some(wait) => self.healing.waits.lock().insert(group, wait.clone()),
            None => self.healing.waits.lock().remove(&group),
        };
        if let Some((damage, awaited)) = &wait {
            if earlier == wait {
                return Ok(wait);
            }
            let advice = self.advise(group, |context| context.on_damage(damage, awaited));
            tracing::error!("{}: {}", self.router.name_of(group), advice.reason);
        }
        // Reopen even if holes remain, because they may precede the entries that the replica must
        // apply.
        self.reopen(group);
        Ok(wait)
    }

    /// Follows the plan, and restarts the log's compaction if the log may have received entries.
    /// Copied entries can have records that this replica's compaction had already removed.
    async fn patch(
        &self,
        group: GroupId,
        found: Damage,
        uses_peers: bool,
    ) -> io::Result<Option<Wait>> {
        let open = self.router.node().group(group).zip(self.replicas.replicated(group));
        let Some((replica, state)) = open else {
            return self.follow_plan(group, &found, uses_peers).await;
        };
        let mut repairs = state.repairs.lock().await;
        let wait = self.follow_plan(group, &found, uses_peers).await;
        if wait.is_err() || replica.log().known_damage() != found {
            *repairs += 1;
            state.counts.forget_all();
            state.set_compaction_progress(Progress::load(
                replica.log(),
                replica.member().incarnation,
            )?);
            self.replicas.remove_key_index(group).await?;
        }
        wait
    }

    async fn follow_plan(
        &self,
        group: GroupId,
        found: &Damage,
        uses_peers: bool,
    ) -> io::Result<Option<Wait>> {
        let (image, node) = (self.router.image(), self.router.node());
        let nodes = self.peers(&image, group);
        if !uses_peers && !nodes.is_empty() {
            return Ok(Some((found.clone(), Awaited::Replicas(nodes))));
        }
        let (cut, tier) = match self.replicas.local_replica(group) {
            _ if group == METADATA_GROUP || image.is_coordinator(group) => {
                (Cut::Anywhere, Answer::NoSource)
            }
            // Cut only a hosted replica, because a cut opens the log and would recreate the log of
            // a removed replica.
            None if self.is_hosted(group) => (Cut::AtEnd, Answer::NotAsked),
            Some(_) | None => (Cut::Never, Answer::NotAsked),
        };
        let (store, own) = (self.replicas.store(), image.member(group, node.id()));
        let peers = nodes.iter().map(|node| image.member(group, *node)).collect();
        let facts = Facts { cut, tier, ..Facts::default() };
        let mut attempt = Attempt { node, store, group, own, peers, facts, has_stand_ins: false };
        loop {
            let step = attempt.advance().await?;
            let facts = &mut attempt.facts;
            // Keep a confirmed loss confirmed, even if the controller or the tier does not respond
            // later.
            let was_lost =
                self.healing.wait_of(group) == Some((facts.damage.clone(), Awaited::Consent));
            let answer =
                |is_heard| if is_heard || was_lost { Answer::NoSource } else { Answer::Silent };
            match step {
                Step::CopyFromTier => {
                    let search = self.search_tier(group, &facts.damage.holes).await?;
                    facts.tier = answer(!search.is_interrupted);
                    if search.has_filled {
                        // The remaining holes are new ones, so the replicas are searched again.
                        facts.holders = None;
                    }
                }
                Step::AskController => {
                    facts.controller = answer(was_lost || self.is_current(&image, group).await);
                }
                Step::Wait(awaited) => return Ok(Some((attempt.facts.damage, awaited))),
                Step::Done | Step::CopyFromReplicas | Step::Cut { .. } | Step::ExtendTail(_) => {
                    break;
                }
            }
        }
        let (name, id) = (image.name_of(group), node.id());
        // A discard writes empty batches, but so does compaction. They indicate a discard only if
        // the entries were known to be lost.
        let was_lost =
            self.healing.wait_of(group).is_some_and(|(_, awaited)| awaited == Awaited::Consent);
        if was_lost && attempt.has_stand_ins {
            tracing::warn!(
                "{name} has taken over a discard on node {id}; the finding was: {found}"
            );
        } else {
            let text = format!("{name} was healed on node {id}; the finding was: {found}");
            self.add_event("replica-healed", text);
        }
        self.healing.healed.lock().insert(group);
        self.healing.has_healed.notify_one();
        Ok(None)
    }

    /// Returns the other nodes that may have a replica of the group.
    pub(super) fn peers(&self, image: &Image, group: GroupId) -> Vec<NodeId> {
        let mut peers: Vec<NodeId> = if group == METADATA_GROUP {
            image.brokers().map(|broker| broker.id).collect()
        } else {
            image.placement(group).map_or_default(Placement::candidates)
        };
        peers.retain(|node| *node != self.router.id() && image.broker(*node).is_some());
        peers
    }

    /// Returns whether the controller confirms the sources that `searched` lists. A node that has
    /// just started may have missed a move, and the nodes that the group has left report an empty
    /// log.
    async fn is_current(&self, searched: &Image, group: GroupId) -> bool {
        let sources_in = |image: &Image| {
            let is_tiered = image.group(group).map(|(_, _, topic, _)| topic.settings.is_tiered());
            (self.peers(image, group), is_tiered)
        };
        if group == METADATA_GROUP {
            return true;
        }
        let current = self.router.confirm_image(Instant::now() + METADATA_TIMEOUT).await;
        current.is_ok_and(|current| sources_in(&current) == sources_in(searched))
    }

    /// Waits until a healed replica runs again, and returns its group.
    pub(crate) async fn next_healed(&self) -> GroupId {
        let Healing { healed, has_healed, .. } = &self.healing;
        loop {
            healed.lock().retain(|group| *group == METADATA_GROUP || self.is_hosted(*group));
            if let Some(group) = healed.lock().extract_if(.., |it| self.is_running(*it)).next() {
                return group;
            }
            let is_idle = healed.lock().is_empty();
            if is_idle { has_healed.notified().await } else { sleep(CHECK_INTERVAL).await }
        }
    }

    /// Schedules a replica to be reopened, if damage has stopped it or kept it from opening.
    pub(super) fn reopen(&self, group: GroupId) {
        if group != METADATA_GROUP && !self.is_running(group) {
            self.replicas.reopen_repaired(group);
        }
    }
}
