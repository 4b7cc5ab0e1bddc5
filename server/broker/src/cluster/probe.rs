//! Fresh evidence of which brokers are up, for decisions that must not rely on cached liveness.
//!
//! [`Cluster::is_alive`] can be almost two seconds old. A [`Survey`] contains only responses to
//! requests that were sent after it began.

use super::Cluster;
use super::calls::{GetStatus, Probe, ProbeResponse};
use crate::routing::{NotServed, Serve, Target};
use raft::NodeId;
use server_core::fan_out::join_all;
use server_core::metadata::{Image, METADATA_GROUP};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The time a broker has to respond to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The time a broker has to respond to a [`Probe`], which includes its own pings.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The reports of the brokers that responded to a survey.
#[derive(Debug, Default)]
pub(super) struct Survey(pub(super) BTreeMap<NodeId, Report>);

/// One broker's response to a survey.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) is_stopping: bool,
    /// The peers that responded to this broker.
    pub(super) reached: Vec<NodeId>,
}

impl Survey {
    /// Returns whether `broker` responded and is not shutting down.
    pub(super) fn stays_up(&self, broker: NodeId) -> bool {
        self.0.get(&broker).is_some_and(|report| !report.is_stopping)
    }

    /// Returns whether `broker` responded to this node or to any other broker.
    pub(super) fn is_running(&self, broker: NodeId) -> bool {
        self.0.contains_key(&broker)
            || self.0.values().any(|report| report.reached.contains(&broker))
    }

    /// Returns whether `from` is known to be unable to reach `to`.
    pub(super) fn is_partitioned(&self, from: NodeId, to: NodeId) -> bool {
        self.0.get(&from).is_some_and(|report| !report.reached.contains(&to))
    }
}

impl Cluster {
    /// Queries whether each broker is shutting down, and which of `peers` it can reach.
    pub(super) async fn survey(&self, image: &Image, peers: &[NodeId]) -> Survey {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let reports = image.brokers().map(|broker| broker.id).map(|broker| async move {
            let ProbeResponse { is_stopping, reached } = if broker == self.router.id() {
                self.probe(peers).await
            } else {
                let probe = Probe { peers: peers.to_vec() };
                self.router.call_broker(broker, METADATA_GROUP, probe, deadline).await.ok()?.ok()?
            };
            Some((broker, Report { is_stopping, reached }))
        });
        Survey(join_all(reports).await.into_iter().flatten().collect())
    }

    /// Returns the first of `brokers` that is still running, if any is.
    pub(crate) async fn first_running(&self, brokers: &[NodeId]) -> Option<NodeId> {
        if brokers.is_empty() {
            return None;
        }
        let survey = self.survey(&self.image(), brokers).await;
        // A recent response counts too: one missed ping does not show that a broker is gone.
        brokers.iter().copied().find(|broker| survey.is_running(*broker) || self.is_alive(*broker))
    }

    async fn probe(&self, peers: &[NodeId]) -> ProbeResponse {
        let image = self.image();
        let known: BTreeSet<NodeId> =
            peers.iter().copied().filter(|peer| image.broker(*peer).is_some()).collect();
        let pings = known.into_iter().map(async |peer| self.ping(peer).await.then_some(peer));
        let reached = join_all(pings).await.into_iter().flatten().collect();
        ProbeResponse { is_stopping: self.is_stopping(self.router.id()), reached }
    }

    async fn ping(&self, broker: NodeId) -> bool {
        if broker == self.router.id() {
            return true;
        }
        let ping = GetStatus { groups: Some(Vec::new()) };
        let deadline = Instant::now() + PING_TIMEOUT;
        matches!(self.router.call_broker(broker, METADATA_GROUP, ping, deadline).await, Ok(Ok(_)))
    }
}

impl Serve<Probe> for Cluster {
    async fn serve(&self, _: &Target, call: Probe, _: Instant) -> Result<ProbeResponse, NotServed> {
        Ok(self.probe(&call.peers).await)
    }
}
