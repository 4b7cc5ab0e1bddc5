//! The context of one fault injection: the cluster, the fault budget, a random number generator,
//! and the history.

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
use crate::environment::{Host, Layer, ProcessState};
use crate::history::{Detail, Fault, FaultStage, Guarantee, Key, Operation, Process, schema};
use crate::recorder::Recorder;
use crate::timeouts::ScaledDeadline;
use crate::workload::GROUPS;

/// How long a fault waits to claim its nodes.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for a new leader to appear.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the cluster may take to recover after a fault, with all replicas on one small machine.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_mins(1);

/// The reason why a fault injection did not complete.
#[derive(Debug)]
pub enum InjectionError {
    /// The fault could not be injected at this time, and had no effect.
    Skipped(String),
    /// The fault can never be injected in this run, and had no effect.
    Impossible(String),
    /// The harness itself failed, so the run is inconclusive.
    Harness(io::Error),
    /// The cluster did not recover, so the run fails.
    Lasting(String),
}

impl From<io::Error> for InjectionError {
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
pub struct FaultInjection {
    /// The state shared with other injections.
    pub(super) context: Arc<FaultContext>,
    /// The fault's id in the history.
    pub(super) id: u64,
    /// The kind of fault.
    pub(super) kind: Kind,
    /// How long the fault stays active, for faults that have a duration.
    pub(super) hold: Duration,
    /// The random number generator of this injection, which is deterministic for a given seed.
    pub(super) rng: ChaCha8Rng,
    targets: Option<(Vec<String>, Vec<Key>)>,
    violations: BTreeMap<Guarantee, String>,
}

impl FaultInjection {
    /// Creates the injection with fault id `id`.
    pub(crate) fn new(
        context: Arc<FaultContext>,
        id: u64,
        kind: Kind,
        hold: Duration,
        rng: ChaCha8Rng,
    ) -> Self {
        Self { context, id, kind, hold, rng, targets: None, violations: BTreeMap::new() }
    }

    /// Returns the history recorder.
    pub(crate) fn recorder(&self) -> &Arc<Recorder> {
        &self.context.recorder
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.context.cluster
    }

    /// Claims `nodes` from the fault budget. On timeout, the fault is skipped.
    pub(super) async fn claim(&self, nodes: &[u8]) -> Result<Claim, InjectionError> {
        self.claim_with(nodes, false).await
    }

    /// Claims `nodes` exclusively, so that no other claim is held at the same time.
    pub(super) async fn claim_exclusive(&self, nodes: &[u8]) -> Result<Claim, InjectionError> {
        self.claim_with(nodes, true).await
    }

    async fn claim_with(&self, nodes: &[u8], exclusive: bool) -> Result<Claim, InjectionError> {
        let claim = self.context.budget.claim(nodes, exclusive, CLAIM_TIMEOUT).await;
        let claim = claim.ok_or_else(|| {
            InjectionError::Skipped(format!(
                "the fault budget does not allow claiming nodes {nodes:?}"
            ))
        })?;
        for node in nodes {
            if self.cluster().process_state(*node).await != ProcessState::Runs {
                return Err(InjectionError::Lasting(format!("{} is not running", name_of(*node))));
            }
        }
        Ok(claim)
    }

    /// Picks a random partition whose leader is unclaimed, and returns it with its leader and term.
    /// It prefers one whose leader also leads the schema registry, so that the fault hits both.
    pub(super) async fn pick_partition(&mut self) -> Result<(Key, u8, u64), InjectionError> {
        let mut deadline = ScaledDeadline::after(LEADER_TIMEOUT);
        let registry_leader = self.registry_leader().await;
        let context = Arc::clone(&self.context);
        let found = deadline.until(async || {
            let view = context.cluster.view().await;
            let candidates = view.iter().filter_map(|(key, view)| {
                let leader = u8::try_from(view.leader?).ok()?;
                let free = context.budget.is_free(leader);
                free.then_some((*key, leader, view.leader_epoch?))
            });
            let preferred =
                candidates.clone().filter(|(_, leader, _)| Some(*leader) == registry_leader);
            let picked =
                preferred.choose(&mut self.rng).or_else(|| candidates.choose(&mut self.rng));
            picked.ok_or_else(|| "no leader is unclaimed".to_owned())
        });
        found.await.map_err(InjectionError::Skipped)
    }

    /// Returns the leader of the schema registry's topic, if the workload uses it.
    async fn registry_leader(&self) -> Option<u8> {
        if self.recorder().schema_ids().is_empty() {
            return None;
        }
        self.cluster().view_of(schema::TOPIC).await.get(&Key(0))?.leader?.try_into().ok()
    }

    /// Picks one of the workload's groups whose coordinator is unclaimed, and returns it with its
    /// coordinator.
    pub(super) async fn pick_coordinator(&mut self) -> Result<(&'static str, u8), InjectionError> {
        let mut groups = GROUPS;
        groups.shuffle(&mut self.rng);
        for group in groups {
            let coordinator = self.cluster().admin.coordinator(group).await;
            if let Some(node) = coordinator.filter(|node| self.context.budget.is_free(*node)) {
                return Ok((group, node));
            }
        }
        Err(InjectionError::Skipped("no group coordinator is unclaimed".to_owned()))
    }

    /// Waits for a node other than `previous` to become the group's coordinator. Returns 1 if one
    /// does, or 0 on timeout.
    pub(super) async fn wait_new_coordinator(&self, group: &str, previous: u8) -> u64 {
        let mut deadline = ScaledDeadline::after(LEADER_TIMEOUT);
        let moved = deadline.until(async || match self.cluster().admin.coordinator(group).await {
            Some(current) if current != previous => Ok(()),
            _ => Err(String::new()),
        });
        u64::from(moved.await.is_ok())
    }

    /// Picks an unclaimed node that leads the fewest partitions.
    pub(super) async fn pick_follower(&mut self) -> Result<u8, InjectionError> {
        let view = self.cluster().view().await;
        let leads = |id: u8| {
            view.values().filter(|partition| partition.leader == Some(u64::from(id))).count()
        };
        let mut ids: Vec<u8> = self.cluster().ids().collect();
        ids.retain(|id| self.context.budget.is_free(*id));
        ids.shuffle(&mut self.rng);
        let follower = ids.into_iter().min_by_key(|id| leads(*id));
        follower.ok_or_else(|| InjectionError::Skipped("all nodes are claimed".to_owned()))
    }

    /// Picks a random unclaimed node.
    pub(super) fn pick_node(&mut self) -> Result<u8, InjectionError> {
        let free: Vec<u8> =
            self.cluster().ids().filter(|id| self.context.budget.is_free(*id)).collect();
        let node = free.choose(&mut self.rng).copied();
        node.ok_or_else(|| InjectionError::Skipped("all nodes are claimed".to_owned()))
    }

    /// Returns all node ids in random order.
    pub(super) fn shuffled_nodes(&mut self) -> Vec<u8> {
        let mut ids: Vec<u8> = self.cluster().ids().collect();
        ids.shuffle(&mut self.rng);
        ids
    }

    /// Records the start of the fault in the history.
    pub(super) fn record_start(&mut self, nodes: &[u8], keys: &[Key]) {
        let nodes: Vec<String> = nodes.iter().copied().map(name_of).collect();
        self.targets = Some((nodes.clone(), keys.to_vec()));
        self.record(FaultStage::Inject, nodes, keys.to_vec(), &super::Effect::default(), "");
    }

    /// Notes that a guarantee was violated during this fault. The violation is recorded when the
    /// fault ends.
    pub(super) fn add_violation(&mut self, guarantee: Guarantee, detail: impl Into<String>) {
        self.violations.insert(guarantee, detail.into());
    }

    /// Records the outcome of the fault in the history.
    pub(crate) fn record_end(&mut self, outcome: &Result<super::Effect, InjectionError>) {
        let started = self.targets.take();
        match (outcome, started) {
            (Ok(effect), Some((nodes, keys))) => {
                self.record(FaultStage::Heal, nodes, keys, effect, "");
            }
            (Ok(effect), None) => {
                self.record(FaultStage::Once, Vec::new(), Vec::new(), effect, "");
            }
            (Err(error), Some((nodes, keys))) => {
                let reason = error.to_string();
                self.record(FaultStage::Heal, nodes, keys, &super::Effect::default(), &reason);
            }
            (Err(error), None) => {
                let reason = error.to_string();
                self.record(
                    FaultStage::Skip,
                    Vec::new(),
                    Vec::new(),
                    &super::Effect::default(),
                    &reason,
                );
            }
        }
    }

    fn record(
        &self,
        stage: FaultStage,
        nodes: Vec<String>,
        keys: Vec<Key>,
        effect: &super::Effect,
        reason: &str,
    ) {
        let fault = Fault {
            name: self.kind.name().to_owned(),
            id: self.id,
            stage,
            nodes,
            keys,
            effect: effect.amounts(),
            why: reason.to_owned(),
            broken: if stage == FaultStage::Inject {
                BTreeMap::new()
            } else {
                self.violations.clone()
            },
        };
        let process = Process::Nemesis;
        let kind = crate::history::Kind::Info;
        self.context.recorder.record(process, kind, Operation::Fault(fault), Detail::default());
    }

    /// Sleeps for the planned duration of the fault.
    pub(super) async fn hold(&self) {
        sleep(self.hold).await;
    }

    /// Adds this fault's layer to the links in `pairs`.
    pub(super) fn add_layer(&self, pairs: &[(Host, Host)], layer: Layer) {
        self.cluster().links.add_layer(self.id, pairs, layer);
    }

    /// Removes this fault's layers from all links.
    pub(super) fn remove_layers(&self) {
        self.cluster().links.remove_layers(self.id);
    }

    /// Waits for a partition's term to exceed `term`, and returns the difference, or 0 on timeout.
    pub(super) async fn wait_new_term(&self, key: Key, term: u64) -> u64 {
        let mut deadline = ScaledDeadline::after(LEADER_TIMEOUT);
        let advanced = deadline.until(async || match self.cluster().leader_of(key).await {
            Some((_, current)) if current > term => Ok(current - term),
            _ => Err(String::new()),
        });
        advanced.await.unwrap_or(0)
    }

    /// Restarts `nodes` and waits until every replica is in sync.
    pub(super) async fn restart(&self, nodes: &[u8]) -> Result<(), InjectionError> {
        for node in nodes {
            self.cluster().start(*node).await?;
        }
        self.wait_in_sync().await
    }

    /// Waits until every replica is in sync.
    pub(super) async fn wait_in_sync(&self) -> Result<(), InjectionError> {
        let mut deadline = ScaledDeadline::after(RECOVERY_TIMEOUT);
        let in_sync = self.cluster().wait_in_sync(&mut deadline).await;
        in_sync.map_err(|reason| InjectionError::Lasting(format!("after {}: {reason}", self.kind)))
    }
}

impl std::fmt::Display for InjectionError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Skipped(reason) | Self::Impossible(reason) | Self::Lasting(reason) => {
                f.write_str(reason)
            }
            Self::Harness(error) => write!(f, "the harness failed: {error}"),
        }
    }
}
