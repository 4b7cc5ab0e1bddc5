//! Tracks which brokers are stopping or have an [`impairment`].
//!
//! Each broker assesses itself, and the others poll its verdict, so that all of them agree. The
//! result is passed to the Raft layer, which applies it to every list of in-sync replicas and to
//! every leadership transfer.

mod disk_probe;
mod impairment;

use super::Liveness;
use crate::routing::{Call, NotServed, RetrySafety, Serve, Target, plain_messages};
use disk_probe::DiskProbe;
use futures::future::join;
use impairment::{
    DISK_SLOW, DISK_STALLED, DelayWindow, Delays, Impairment, SAMPLE_INTERVAL, assess,
};
use parking_lot::Mutex;
use protocol::api::{HealthProblemKind, HealthReport};
use raft::{NodeId, Unfit};
use serde::{Deserialize, Serialize};
use server_core::fan_out::join_all;
use server_core::maps::CollectMap;
use server_core::metadata::METADATA_GROUP;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a peer's report stays valid. A starved broker may miss several polls.
const REPORT_TTL: Duration = Duration::from_secs(5);
/// How long leadership transfers wait for fresh reports.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
/// The time a broker has to confirm a flush.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests a broker's [`Condition`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetCondition {
    /// Whether the broker flushes to its disk first.
    flushes: bool,
}

impl Call for GetCondition {
    type Reply = Condition;
    const KIND: u8 = 224;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

/// A broker's report on itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    is_stopping: bool,
    impairment: Option<Impairment>,
    /// `None` if the broker's version does not measure them.
    delays: Option<Delays>,
    /// Whether a requested flush has completed.
    has_flushed: bool,
    data_dir: String,
}

plain_messages!(GetCondition, Condition);

impl Condition {
    fn unfit(&self) -> Option<Unfit> {
        match self.impairment {
            Some(Impairment::StalledDisk) => Some(Unfit::ToStore),
            Some(Impairment::Starved) => Some(Unfit::ToLead),
            None => self.is_stopping.then_some(Unfit::ToLead),
        }
    }

    /// Describes an impairment, or a stall that the peers share. The text has no measurements, so
    /// that it changes only when the condition does.
    fn describe(&self, node: NodeId) -> Option<String> {
        let dir = &self.data_dir;
        match self.impairment {
            Some(Impairment::StalledDisk) => Some(format!(
                "the disk of node {node} ({dir}) has stalled: writes or flushes do not complete"
            )),
            Some(Impairment::Starved) => Some(format!("node {node} is starved of CPU time")),
            None => (self.delays?.disk >= DISK_STALLED).then(|| {
                let seconds = DISK_STALLED.as_secs();
                format!("the disk of node {node} ({dir}) takes over {seconds} s to write or flush")
            }),
        }
    }
}

/// The conditions of all brokers.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    /// The latest report of each broker, including this one, and when it was requested.
    reports: Mutex<BTreeMap<NodeId, (Instant, Condition)>>,
    probe: DiskProbe,
}

impl Conditions {
    fn read<T>(&self, broker: NodeId, read: impl FnOnce(&Condition) -> Option<T>) -> Option<T> {
        read(&self.reports.lock().get(&broker)?.1)
    }
}

impl Liveness {
    /// Returns whether the disk of `broker` has stalled, or it is starved unlike its peers.
    pub fn is_impaired(&self, broker: NodeId) -> bool {
        self.conditions.read(broker, |it| it.impairment).is_some()
    }

    /// Returns whether `broker` has begun to shut down, or is about to because its disk failed.
    pub fn is_stopping(&self, broker: NodeId) -> bool {
        if broker == self.router.id() {
            return self.standing.is_shutting_down() || self.replicas.store().failure().is_some();
        }
        self.conditions.read(broker, |it| Some(it.is_stopping)) == Some(true)
    }

    /// Returns whether the disk of `broker` has stalled.
    pub fn is_stalled(&self, broker: NodeId) -> bool {
        self.conditions.read(broker, |it| it.impairment) == Some(Impairment::StalledDisk)
    }

    /// Returns whether `broker` is starved of CPU time, unlike its peers.
    pub fn is_starved(&self, broker: NodeId) -> bool {
        self.conditions.read(broker, |it| it.impairment) == Some(Impairment::Starved)
    }

    /// Returns whether optional work should avoid this node's disk.
    pub fn is_disk_slow(&self) -> bool {
        self.conditions
            .read(self.router.id(), |it| it.delays)
            .is_some_and(|it| it.disk >= DISK_SLOW)
    }

    /// Describes the impairment of this node, if it has one.
    pub(crate) fn describe_impairment(&self) -> Option<String> {
        let node = self.router.id();
        self.conditions.read(node, |it| it.impairment.and(it.describe(node)))
    }

    pub fn add_impairments(&self, health: &mut HealthReport) {
        for (node, (_, condition)) in &*self.conditions.reports.lock() {
            let Some(message) = condition.describe(*node) else { continue };
            match condition.impairment {
                Some(Impairment::StalledDisk) => {
                    health.add_problem(HealthProblemKind::Disk, message);
                }
                Some(Impairment::Starved) => {
                    health.add_problem(HealthProblemKind::Starved, message);
                }
                None => health.warnings.push(message),
            }
        }
    }

    /// Measures and assesses this node for the lifetime of the broker.
    pub(crate) async fn watch_condition(self: Arc<Self>) {
        join(self.conditions.probe.run(self.replicas.store()), self.sample_delays()).await;
    }

    async fn sample_delays(&self) {
        let store = self.replicas.store();
        let mut window = DelayWindow::default();
        loop {
            let commits = store.commit_progress();
            let probe = self.conditions.probe.running();
            let due = Instant::now() + SAMPLE_INTERVAL;
            sleep(SAMPLE_INTERVAL).await;
            let is_stuck = [
                store.commit_progress().is_stuck_since(commits),
                probe.is_some() && self.conditions.probe.running() == probe,
            ];
            self.assess_self(window.record(due.elapsed(), is_stuck));
        }
    }

    fn assess_self(&self, delays: Delays) {
        let node = self.router.id();
        let peers: Vec<Delays> = {
            let mut reports = self.conditions.reports.lock();
            reports.retain(|id, (at, _)| *id == node || at.elapsed() < REPORT_TTL);
            let peers = reports.iter().filter(|(id, _)| **id != node);
            peers.filter_map(|(_, (_, condition))| condition.delays).collect()
        };
        let mut condition = self.own_condition();
        let previous = condition.describe(node);
        condition.impairment = assess(condition.impairment, delays, &peers);
        condition.delays = Some(delays);
        match condition.describe(node) {
            current if current == previous => {}
            Some(message) => tracing::warn!(%node, "{message}"),
            None => tracing::info!(%node, "this node is no longer stalled or starved"),
        }
        self.record_condition(node, Instant::now(), condition);
    }

    fn own_condition(&self) -> Condition {
        let node = self.router.id();
        let known =
            self.conditions.read(node, |it| Some(it.clone())).unwrap_or_else(|| Condition {
                data_dir: self.replicas.store().dir().display().to_string(),
                ..Condition::default()
            });
        Condition { is_stopping: self.is_stopping(node), ..known }
    }

    fn record_condition(&self, broker: NodeId, requested_at: Instant, condition: Condition) {
        let mut reports = self.conditions.reports.lock();
        if reports.get(&broker).is_none_or(|(at, _)| *at <= requested_at) {
            reports.insert(broker, (requested_at, condition));
        }
        let unfit = reports.iter().filter_map(|(id, (_, it))| Some((*id, it.unfit()?)));
        self.router.node().set_unfit(unfit.collect_map());
    }

    /// Updates the condition of a peer.
    pub(crate) async fn poll_condition(&self, broker: NodeId, deadline: Instant) {
        let sent_at = Instant::now();
        let condition = self.query_broker(broker, GetCondition { flushes: false }, deadline).await;
        if let Some(condition) = condition {
            self.record_condition(broker, sent_at, condition);
        }
    }

    /// Polls all live peers now, because one may have begun to stop since the last poll.
    pub async fn refresh_conditions(&self) {
        let image = self.router.image();
        let deadline = Instant::now() + REFRESH_TIMEOUT;
        let peers = image.brokers().map(|broker| broker.id);
        let peers = peers.filter(|id| *id != self.router.id() && self.is_alive(*id));
        join_all(peers.map(|peer| self.poll_condition(peer, deadline))).await;
    }

    /// Returns those of `brokers` that are impaired or do not complete a flush now, each with the
    /// end of a sentence about it.
    pub async fn unreliable_brokers(&self, brokers: &[NodeId]) -> BTreeMap<NodeId, &'static str> {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let check = |broker: NodeId| async move {
            let condition = if broker == self.router.id() {
                self.condition_after_flush(deadline).await
            } else {
                let call = GetCondition { flushes: true };
                self.query_broker(broker, call, deadline).await.unwrap_or_default()
            };
            let problem = match condition.impairment {
                Some(Impairment::StalledDisk) => "has a stalled disk",
                Some(Impairment::Starved) => "is starved of CPU time",
                None if condition.has_flushed => return None,
                None => "has not confirmed a flush to its disk",
            };
            Some((broker, problem))
        };
        join_all(brokers.iter().copied().map(check)).await.into_iter().flatten().collect()
    }

    async fn condition_after_flush(&self, deadline: Instant) -> Condition {
        let flush = timeout_at(deadline, self.conditions.probe.confirm(self.replicas.store()));
        let has_flushed = !self.is_impaired(self.router.id()) && flush.await == Ok(true);
        Condition { has_flushed, ..self.own_condition() }
    }

    async fn query_broker<C: Call>(
        &self,
        broker: NodeId,
        call: C,
        deadline: Instant,
    ) -> Option<C::Reply> {
        self.router.call_broker(broker, METADATA_GROUP, call, deadline).await.ok()?.ok()
    }
}

impl Serve<GetCondition> for Liveness {
    async fn serve(
        &self,
        _: &Target,
        call: GetCondition,
        deadline: Instant,
    ) -> Result<Condition, NotServed> {
        Ok(if call.flushes {
            self.condition_after_flush(deadline).await
        } else {
            self.own_condition()
        })
    }
}
