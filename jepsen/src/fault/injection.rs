//! The context of one fault injection: the cluster, the fault budget, a random number generator, and the history.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use tokio::time::sleep;

use super::{Budget, Claim, Kind};
use crate::cluster::{Cluster, name_of};
use crate::environment::{Host, Layer, Life};
use crate::history::{Detail, Fault, FaultStage, Key, Operation, Process, Promise};
use crate::recorder::Recorder;
use crate::timeouts::Patience;
use crate::workload::GROUPS;

/// How long a fault waits to claim its nodes.
const CLAIM_PATIENCE: Duration = Duration::from_secs(20);
/// How long to wait for a new leader to appear.
const LEADER_PATIENCE: Duration = Duration::from_secs(15);
/// How long the cluster may take to recover after a fault, with all replicas on one small machine.
pub(super) const RECOVERY_PATIENCE: Duration = Duration::from_mins(1);

/// The reason why a fault injection did not complete.
#[derive(Debug)]
pub enum Trouble {
    /// The fault could not be injected at this time, and had no effect.
    Skipped(String),
    /// The fault can never be injected in this run, and had no effect.
    Impossible(String),
    /// The harness itself failed, so the run is inconclusive.
    Harness(io::Error),
    /// The cluster did not recover, so the run fails.
    Lasting(String),
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        Self::Harness(error)
    }
}

/// The state shared by all fault injections of a run.
pub struct FaultContext {
    /// The cluster under test.
    pub cluster: Arc<Cluster>,
    /// The recorder of the run's history.
    pub recorder: Arc<Recorder>,
    /// The limit on concurrently faulty nodes.
    pub budget: Arc<Budget>,
    /// The directory for the faults' scratch files.
    pub dir: PathBuf,
}

/// One injection of a fault.
pub struct Strike {
    /// The state shared with other injections.
    pub(super) arena: Arc<FaultContext>,
    /// The fault's id in the history.
    pub(super) id: u64,
    /// The kind of fault.
    pub(super) kind: Kind,
    /// How long the fault stays active, for faults that have a duration.
    pub(super) hold: Duration,
    /// The random number generator of this injection, which is deterministic for a given seed.
    pub(super) dice: ChaCha8Rng,
    begun: Option<(Vec<String>, Vec<Key>)>,
    broken: BTreeMap<Promise, String>,
}

impl Strike {
    /// Creates the injection with fault id `id`.
    pub(crate) fn new(
        arena: Arc<FaultContext>,
        id: u64,
        kind: Kind,
        hold: Duration,
        dice: ChaCha8Rng,
    ) -> Self {
        Self { arena, id, kind, hold, dice, begun: None, broken: BTreeMap::new() }
    }

    /// Returns the history recorder.
    pub(crate) fn recorder(&self) -> &Arc<Recorder> {
        &self.arena.recorder
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.arena.cluster
    }

    /// Claims `nodes` from the fault budget. On timeout, the fault is skipped.
    pub(super) async fn claim(&self, nodes: &[u8]) -> Result<Claim, Trouble> {
        self.claim_as(nodes, false).await
    }

    /// Claims `nodes` exclusively, so that no other claim is held at the same time.
    pub(super) async fn claim_alone(&self, nodes: &[u8]) -> Result<Claim, Trouble> {
        self.claim_as(nodes, true).await
    }

    async fn claim_as(&self, nodes: &[u8], alone: bool) -> Result<Claim, Trouble> {
        let claim = self.arena.budget.claim(nodes, alone, CLAIM_PATIENCE).await;
        let claim = claim.ok_or_else(|| {
            Trouble::Skipped(format!("the fault budget does not allow claiming nodes {nodes:?}"))
        })?;
        for node in nodes {
            if self.cluster().life(*node).await != Life::Runs {
                return Err(Trouble::Lasting(format!("{} is not running", name_of(*node))));
            }
        }
        Ok(claim)
    }

    /// Picks a random partition whose leader is unclaimed, and returns it with its leader and term.
    pub(super) async fn a_led_partition(&mut self) -> Result<(Key, u8, u64), Trouble> {
        let mut patience = Patience::of(LEADER_PATIENCE);
        let arena = Arc::clone(&self.arena);
        let found = patience.until(async || {
            let view = arena.cluster.view().await;
            let led = view.iter().filter_map(|(key, view)| {
                let leader = u8::try_from(view.leader?).ok()?;
                let free = arena.budget.is_free(leader);
                free.then_some((*key, leader, view.leader_epoch?))
            });
            led.choose(&mut self.dice).ok_or_else(|| "no leader is unclaimed".to_owned())
        });
        found.await.map_err(Trouble::Skipped)
    }

    /// Picks one of the workload's groups whose coordinator is unclaimed, and returns it with its coordinator.
    pub(super) async fn a_coordinator(&mut self) -> Result<(&'static str, u8), Trouble> {
        let mut groups = GROUPS;
        groups.shuffle(&mut self.dice);
        for group in groups {
            let coordinator = self.cluster().admin.coordinator(group).await;
            if let Some(node) = coordinator.filter(|node| self.arena.budget.is_free(*node)) {
                return Ok((group, node));
            }
        }
        Err(Trouble::Skipped("no group coordinator is unclaimed".to_owned()))
    }

    /// Waits for a node other than `before` to become the group's coordinator. Returns 1 if one does, or 0 on timeout.
    pub(super) async fn coordinators_since(&self, group: &str, before: u8) -> u64 {
        let mut patience = Patience::of(LEADER_PATIENCE);
        let moved = patience.until(async || match self.cluster().admin.coordinator(group).await {
            Some(now) if now != before => Ok(()),
            _ => Err(String::new()),
        });
        u64::from(moved.await.is_ok())
    }

    /// Picks an unclaimed node that leads the fewest partitions.
    pub(super) async fn a_follower(&mut self) -> Result<u8, Trouble> {
        let view = self.cluster().view().await;
        let leads = |id: u8| view.values().filter(|one| one.leader == Some(u64::from(id))).count();
        let mut ids: Vec<u8> = self.cluster().ids().collect();
        ids.retain(|id| self.arena.budget.is_free(*id));
        ids.shuffle(&mut self.dice);
        let follower = ids.into_iter().min_by_key(|id| leads(*id));
        follower.ok_or_else(|| Trouble::Skipped("all nodes are claimed".to_owned()))
    }

    /// Picks a random unclaimed node.
    pub(super) fn a_node(&mut self) -> Result<u8, Trouble> {
        let free: Vec<u8> =
            self.cluster().ids().filter(|id| self.arena.budget.is_free(*id)).collect();
        let node = free.choose(&mut self.dice).copied();
        node.ok_or_else(|| Trouble::Skipped("all nodes are claimed".to_owned()))
    }

    /// Returns all node ids in random order.
    pub(super) fn shuffled(&mut self) -> Vec<u8> {
        let mut ids: Vec<u8> = self.cluster().ids().collect();
        ids.shuffle(&mut self.dice);
        ids
    }

    /// Records the start of the fault in the history.
    pub(super) fn begins(&mut self, nodes: &[u8], keys: &[Key]) {
        let nodes: Vec<String> = nodes.iter().copied().map(name_of).collect();
        self.begun = Some((nodes.clone(), keys.to_vec()));
        self.tell(FaultStage::Inject, nodes, keys.to_vec(), &super::Effect::default(), "");
    }

    /// Notes that a guarantee was violated during this fault. The violation is recorded when the fault ends.
    pub(super) fn broke(&mut self, promise: Promise, seen: impl Into<String>) {
        self.broken.insert(promise, seen.into());
    }

    /// Records the outcome of the fault in the history.
    pub(crate) fn ends(&mut self, outcome: &Result<super::Effect, Trouble>) {
        let begun = self.begun.take();
        match (outcome, begun) {
            (Ok(effect), Some((nodes, keys))) => {
                self.tell(FaultStage::Heal, nodes, keys, effect, "");
            }
            (Ok(effect), None) => {
                self.tell(FaultStage::Once, Vec::new(), Vec::new(), effect, "");
            }
            (Err(trouble), Some((nodes, keys))) => {
                let why = trouble.to_string();
                self.tell(FaultStage::Heal, nodes, keys, &super::Effect::default(), &why);
            }
            (Err(trouble), None) => {
                let why = trouble.to_string();
                self.tell(
                    FaultStage::Skip,
                    Vec::new(),
                    Vec::new(),
                    &super::Effect::default(),
                    &why,
                );
            }
        }
    }

    fn tell(
        &self,
        stage: FaultStage,
        nodes: Vec<String>,
        keys: Vec<Key>,
        effect: &super::Effect,
        why: &str,
    ) {
        let fault = Fault {
            name: self.kind.name().to_owned(),
            id: self.id,
            stage,
            nodes,
            keys,
            effect: effect.amounts(),
            why: why.to_owned(),
            broken: if stage == FaultStage::Inject { BTreeMap::new() } else { self.broken.clone() },
        };
        let (process, kind) = (Process::Nemesis, crate::history::Kind::Info);
        self.arena.recorder.record(process, kind, Operation::Fault(fault), Detail::default());
    }

    /// Sleeps for the planned duration of the fault.
    pub(super) async fn hold(&self) {
        sleep(self.hold).await;
    }

    /// Adds this fault's layer to the links in `pairs`.
    pub(super) fn impose(&self, pairs: &[(Host, Host)], layer: Layer) {
        self.cluster().links.impose(self.id, pairs, layer);
    }

    /// Removes this fault's layers from all links.
    pub(super) fn lift(&self) {
        self.cluster().links.lift(self.id);
    }

    /// Waits for a partition's term to exceed `term`, and returns the difference, or 0 on timeout.
    pub(super) async fn terms_since(&self, key: Key, term: u64) -> u64 {
        let mut patience = Patience::of(LEADER_PATIENCE);
        let advanced = patience.until(async || match self.cluster().leader_of(key).await {
            Some((_, now)) if now > term => Ok(now - term),
            _ => Err(String::new()),
        });
        advanced.await.unwrap_or(0)
    }

    /// Restarts `nodes` and waits until every replica is in sync.
    pub(super) async fn revive(&self, nodes: &[u8]) -> Result<(), Trouble> {
        for node in nodes {
            self.cluster().start(*node).await?;
        }
        self.until_whole().await
    }

    /// Waits until every replica is in sync.
    pub(super) async fn until_whole(&self) -> Result<(), Trouble> {
        let mut patience = Patience::of(RECOVERY_PATIENCE);
        let whole = self.cluster().until_in_sync(&mut patience).await;
        whole.map_err(|why| Trouble::Lasting(format!("after {}: {why}", self.kind)))
    }
}

impl std::fmt::Display for Trouble {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Skipped(why) | Self::Impossible(why) | Self::Lasting(why) => f.write_str(why),
            Self::Harness(error) => write!(f, "the harness failed: {error}"),
        }
    }
}
