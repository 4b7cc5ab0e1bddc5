//! Heals the damaged logs of this node, from other replicas and from the tier.
//!
//! Healing deletes nothing, so it starts at once. A replica that it cannot heal is
//! [replaced](crate::cluster), or waits until an operator accepts the loss.
//!
//! Invariants:
//! - A replica applies nothing past a hole. It stays stopped until the hole is filled.
//! - A loss is reported only after a search of the tier, and of the replicas that the controller's
//!   current metadata lists.

mod advice;
mod metadata;
pub(crate) mod tier;
mod verdict;

pub(crate) use metadata::open_metadata;
pub(crate) use verdict::{Manifest, Sources, Verdict};

use crate::replicas::Replicas;
use crate::routing::Router;
use raft::{Cut, GroupHealth, GroupId, NodeId};
use server_core::compaction::Progress;
use server_core::config::LiveConfig;
use server_core::metadata::{Image, METADATA_GROUP, Placement};
use server_core::tasks::blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::damage::Damage;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::{Instant, sleep};
use verdict::Awaited;

/// The interval between checks for damaged logs, and the first pause between attempts on one.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The longest pause while a log waits for its entries.
const WAITING_PAUSE_MAX: Duration = Duration::from_secs(4);
/// The longest pause after an attempt that has failed, or that found nothing to repair.
const FAILED_PAUSE_MAX: Duration = Duration::from_mins(1);

/// Heals the replicas on this node, one at a time.
pub(crate) struct Healer {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    live: LiveConfig,
    patching: Mutex<()>,
    /// The healed logs whose other segments are not verified yet.
    healed: parking_lot::Mutex<BTreeSet<GroupId>>,
    has_healed: Notify,
    verdicts: parking_lot::Mutex<BTreeMap<GroupId, Verdict>>,
}

impl Healer {
    pub(crate) fn new(router: Arc<Router>, replicas: Arc<Replicas>, live: LiveConfig) -> Self {
        Self {
            router,
            replicas,
            live,
            patching: Mutex::default(),
            healed: parking_lot::Mutex::default(),
            has_healed: Notify::new(),
            verdicts: parking_lot::Mutex::default(),
        }
    }

    /// Heals damaged logs for the lifetime of the broker.
    pub(crate) async fn run(self: Arc<Self>, sources: Arc<dyn Sources>) {
        // The time of each log's next attempt, and the pause before it.
        let mut retries: BTreeMap<GroupId, (Instant, Duration)> = BTreeMap::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            let damaged = self.router.node().in_need_of_healing();
            retries.retain(|group, _| damaged.contains(group));
            self.verdicts.lock().retain(|group, _| damaged.contains(group));
            for group in damaged {
                let (due, pause) =
                    retries.get(&group).copied().unwrap_or((Instant::now(), CHECK_INTERVAL));
                let started_at = Instant::now();
                if started_at < due {
                    continue;
                }
                let pause = match Box::pin(self.heal(group, &*sources)).await {
                    Ok(Verdict::Intact) if self.is_running(group) => continue,
                    Ok(Verdict::Intact) => pause.min(FAILED_PAUSE_MAX),
                    Ok(Verdict::Waiting { .. } | Verdict::Lost(_)) => pause.min(WAITING_PAUSE_MAX),
                    Err(error) => {
                        tracing::warn!("cannot heal {} yet: {error}", self.router.name_of(group));
                        pause.min(FAILED_PAUSE_MAX)
                    }
                };
                // An attempt may read a whole segment, which must leave time for other reads.
                retries
                    .insert(group, (Instant::now() + pause + 2 * started_at.elapsed(), 2 * pause));
            }
        }
    }

    /// Makes one attempt to heal the local replica of a group, and reopens it if that may help.
    pub(crate) async fn heal(&self, group: GroupId, sources: &dyn Sources) -> io::Result<Verdict> {
        self.attempt(group, sources, !self.live.current().repair_after.is_zero()).await
    }

    /// Heals for an operator's command, which uses the other replicas even if repair is off.
    pub(crate) async fn heal_on_request(
        &self,
        group: GroupId,
        sources: &dyn Sources,
    ) -> io::Result<Verdict> {
        self.attempt(group, sources, true).await
    }

    async fn attempt(
        &self,
        group: GroupId,
        sources: &dyn Sources,
        uses_peers: bool,
    ) -> io::Result<Verdict> {
        let _only_patch = self.lock().await;
        let store = self.replicas.store().clone();
        let found = blocking(move || store.damage(group)).await??;
        let verdict = if found.is_empty() {
            Verdict::Intact
        } else {
            self.repair(group, &found, sources, uses_peers).await?
        };
        let name = self.router.name_of(group);
        if verdict == Verdict::Intact {
            self.verdicts.lock().remove(&group);
            if !found.is_empty() {
                let text = format!(
                    "{name} was healed on node {}; the finding was: {found}",
                    self.router.id()
                );
                tracing::warn!("{text}");
                self.replicas.remote_tier().add_event("replica-healed", text);
                self.healed.lock().insert(group);
                self.has_healed.notify_one();
            }
            self.reopen(group);
        } else if self.verdicts.lock().insert(group, verdict.clone()).as_ref() != Some(&verdict) {
            tracing::error!("{name}: {}", self.advice(group, &verdict));
            // The remaining holes may be before the entries that the replica must apply.
            self.reopen(group);
        }
        Ok(verdict)
    }

    /// Repairs a log, and restarts its compaction if it may have received entries. Those can have
    /// records that this replica had already removed.
    async fn repair(
        &self,
        group: GroupId,
        found: &Damage,
        sources: &dyn Sources,
        uses_peers: bool,
    ) -> io::Result<Verdict> {
        let (Some(replica), Some(state)) =
            (self.router.node().group(group), self.replicas.replicated(group))
        else {
            return self.copy_entries(group, found, sources, uses_peers).await;
        };
        let mut repairs = state.repairs.lock().await;
        let verdict = self.copy_entries(group, found, sources, uses_peers).await;
        if verdict.is_err() || replica.log().known_damage() != *found {
            *repairs += 1;
            state.counts.forget_all();
            state.set_compaction_progress(Progress::load(
                replica.log(),
                replica.member().incarnation,
            )?);
        }
        verdict
    }

    async fn copy_entries(
        &self,
        group: GroupId,
        found: &Damage,
        sources: &dyn Sources,
        uses_peers: bool,
    ) -> io::Result<Verdict> {
        let image = self.router.image();
        let peers = self.peers(&image, group);
        if !uses_peers && !peers.is_empty() {
            return Ok(Verdict::Waiting {
                damage: found.clone(),
                awaited: Awaited::Replicas(peers),
            });
        }
        let has_records = group != METADATA_GROUP && !image.is_coordinator(group);
        let cut = if has_records { Cut::Never } else { Cut::Anywhere };
        let mut verdict = self.copy_from(group, &peers, cut).await?;
        let mut search = tier::Search::default();
        if has_records && let Some(damage) = verdict.damage() {
            search = self.search_tier(group, damage, sources).await?;
        }
        if search.has_filled {
            verdict = self.copy_from(group, &peers, cut).await?;
        }
        let is_open = self.replicas.local_replica(group).is_some();
        if has_records && !is_open && self.lacks_its_end(group, &verdict).await? {
            verdict = self.replace_end(group, &peers).await?;
        }
        let Verdict::Lost(damage) = &verdict else { return Ok(verdict) };
        // A later outage of the controller or the tier does not withdraw a confirmed loss.
        if self.verdicts.lock().get(&group) == Some(&verdict) {
            return Ok(verdict);
        }
        let awaited = if search.is_interrupted {
            Awaited::Tier
        } else if group == METADATA_GROUP || self.is_current(&image, group, sources).await {
            return Ok(verdict);
        } else {
            Awaited::Metadata
        };
        Ok(Verdict::Waiting { damage: damage.clone(), awaited })
    }

    /// Returns the other nodes that may have a replica of the group.
    fn peers(&self, image: &Image, group: GroupId) -> Vec<NodeId> {
        let mut peers: Vec<NodeId> = if group == METADATA_GROUP {
            image.brokers().map(|broker| broker.id).collect()
        } else {
            image.placement(group).map(Placement::candidates).unwrap_or_default()
        };
        peers.retain(|node| *node != self.router.id() && image.broker(*node).is_some());
        peers
    }

    /// Returns whether the controller confirms the sources that `searched` lists. A node that has
    /// just started may have missed a move, and the nodes that the group has left report an empty
    /// log.
    async fn is_current(&self, searched: &Image, group: GroupId, sources: &dyn Sources) -> bool {
        let sources_in = |image: &Image| {
            let is_tiered = image.group(group).map(|(_, _, topic, _)| topic.settings.is_tiered());
            (self.peers(image, group), is_tiered)
        };
        let current = sources.current_image().await;
        current.is_some_and(|current| sources_in(&current) == sources_in(searched))
    }

    async fn copy_from(&self, group: GroupId, peers: &[NodeId], cut: Cut) -> io::Result<Verdict> {
        let image = self.router.image();
        let own = image.member(group, self.router.id());
        let peers: Vec<_> = peers.iter().map(|node| image.member(group, *node)).collect();
        self.router.node().heal(group, own, &peers, cut).await.map(Verdict::from)
    }

    /// Fills holes from the tier. A stopped replica has not applied the commands after its hole,
    /// which list the objects, so it uses the manifest.
    async fn search_tier(
        &self,
        group: GroupId,
        damage: &Damage,
        sources: &dyn Sources,
    ) -> io::Result<tier::Search> {
        let objects = match self.replicas.local_replica(group).filter(|_| self.is_running(group)) {
            Some(partition) => partition.tier().snapshot(),
            None => match sources.manifest(group).await {
                Manifest::Lists(objects) => objects,
                Manifest::Absent => return Ok(tier::Search::default()),
                Manifest::Unreadable => {
                    return Ok(tier::Search { has_filled: false, is_interrupted: true });
                }
            },
        };
        tier::fill(&self.replicas, group, &damage.holes, &objects).await
    }

    /// Cuts the hole at the end of a stopped log, if the leader has replaced or purged its entries.
    async fn replace_end(&self, group: GroupId, peers: &[NodeId]) -> io::Result<Verdict> {
        let verdict = self.copy_from(group, peers, Cut::AtEnd).await?;
        // Opening the log of a replica that was just removed would create it again.
        let is_hosted =
            self.router.image().placement(group).is_some_and(|it| it.is_on(self.router.id()));
        let is_cut = match verdict.damage() {
            Some(damage) => !self.is_at_end(group, damage).await?,
            None => true,
        };
        if is_cut && is_hosted && !self.is_running(group) {
            // A commit position within the cut would report the accepted loss again, as replaced
            // entries. The vote floor protects the entries until the leader has sent them.
            let store = self.replicas.store().clone();
            let name = self.router.name_of(group);
            blocking(move || {
                let log = store.named_log(group, &name)?;
                log.save_committed(log.committed()?)
            })
            .await??;
        }
        Ok(verdict)
    }

    /// Returns whether a waiting log has a hole at its end. A cut there deletes no record, so the
    /// leader may replace those entries like a lost tail. Nothing else can fill the hole if the
    /// leader's stand-ins for discarded entries have a later term or other offsets. Earlier holes
    /// must not delay the cut, because a checkpoint may cover them.
    async fn lacks_its_end(&self, group: GroupId, verdict: &Verdict) -> io::Result<bool> {
        let Verdict::Waiting { damage, .. } = verdict else { return Ok(false) };
        self.is_at_end(group, damage).await
    }

    async fn is_at_end(&self, group: GroupId, damage: &Damage) -> io::Result<bool> {
        let store = self.replicas.store().clone();
        let outline = blocking(move || store.outline(group)).await??;
        Ok(damage.at_end(&outline).is_some())
    }

    /// Waits until a healed replica runs again, and returns its group.
    pub(crate) async fn next_healed(&self) -> GroupId {
        loop {
            let image = self.router.image();
            let is_hosted = |group: &GroupId| {
                *group == METADATA_GROUP
                    || image.placement(*group).is_some_and(|it| it.is_on(self.router.id()))
            };
            self.healed.lock().retain(is_hosted);
            let healed = self.healed.lock().clone();
            if let Some(group) = healed.iter().find(|group| self.is_running(**group)) {
                self.healed.lock().remove(group);
                return *group;
            }
            if healed.is_empty() {
                self.has_healed.notified().await;
            } else {
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// Excludes other changes to damaged segments.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, ()> {
        self.patching.lock().await
    }

    fn is_running(&self, group: GroupId) -> bool {
        self.router.node().group(group).is_some_and(|it| it.health() == GroupHealth::Running)
    }

    /// Schedules a replica to be reopened, if damage has stopped it or kept it from opening.
    pub(crate) fn reopen(&self, group: GroupId) {
        if group != METADATA_GROUP && !self.is_running(group) {
            self.replicas.reopen_repaired(group);
        }
    }

    /// Returns the latest verdict on each log that is still damaged.
    pub(crate) fn verdicts(&self) -> BTreeMap<GroupId, Verdict> {
        self.verdicts.lock().clone()
    }

    /// Returns whether the other replicas have purged the damaged entries of a log.
    pub(crate) fn is_purged_elsewhere(&self, group: GroupId) -> bool {
        matches!(
            self.verdicts.lock().get(&group),
            Some(Verdict::Waiting { awaited: Awaited::Purge, .. })
        )
    }

    /// Adds the offsets and the remedy to the reasons why replicas are stopped or damaged.
    pub(crate) fn explain(&self, reasons: &mut [(GroupId, String)]) {
        let verdicts = self.verdicts.lock();
        for (group, reason) in reasons {
            if let Some(verdict) = verdicts.get(group) {
                // A lost pack has records, although its entry takes no offsets.
                let may_be_pack = matches!(verdict, Verdict::Lost(damage)
                    if damage.holes.first().is_some_and(|hole| hole.offsets.is_empty()));
                let named = self.router.describe_loss(*group).filter(|_| may_be_pack);
                let text = named.unwrap_or_else(|| self.advice(*group, verdict));
                *reason = format!("{reason}; {text}");
            }
        }
    }

    fn advice(&self, group: GroupId, verdict: &Verdict) -> String {
        // Only a running replica reads from the tier.
        let running = self.replicas.local_replica(group).filter(|_| self.is_running(group));
        let uploaded_end = running.map_or(0, |partition| partition.tier().snapshot().end);
        advice::explain(&self.router.image(), group, verdict, uploaded_end)
    }
}
