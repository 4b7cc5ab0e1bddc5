//! Fresh evidence of which brokers are up, for decisions that must not rely on cached liveness.
//!
//! `Liveness::is_alive` can be almost two seconds old. A [`Survey`] contains only responses to
//! requests that were sent after it began.

use super::Census;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::liveness::GetStatus;
use server_broker::routing::{Call, NotServed, RetrySafety, Serve, Target, plain_messages};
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
pub(crate) struct Survey(pub(crate) BTreeMap<NodeId, Report>);

/// One broker's response to a survey.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) is_stopping: bool,
    /// The peers that responded to this broker.
    pub(crate) reached: Vec<NodeId>,
}

impl Survey {
    /// Returns whether `broker` responded and is not shutting down.
    pub(crate) fn stays_up(&self, broker: NodeId) -> bool {
        self.0.get(&broker).is_some_and(|report| !report.is_stopping)
    }

    /// Returns whether `broker` responded to this node or to any other broker.
    pub(crate) fn is_running(&self, broker: NodeId) -> bool {
        self.0.contains_key(&broker)
            || self.0.values().any(|report| report.reached.contains(&broker))
    }

    /// Returns whether `from` is known to be unable to reach `to`.
    pub(crate) fn is_partitioned(&self, from: NodeId, to: NodeId) -> bool {
        self.0.get(&from).is_some_and(|report| !report.reached.contains(&to))
    }
}

/// Queries whether a broker is shutting down, and which of `peers` it can reach.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) peers: Vec<NodeId>,
}

impl Call for Probe {
    type Reply = ProbeResponse;
    const KIND: u8 = 29;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

/// The response to a [`Probe`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProbeResponse {
    /// Whether the broker has begun to shut down, or is about to because its disk failed.
    pub(crate) is_stopping: bool,
    /// The requested peers that responded to the broker.
    pub(crate) reached: Vec<NodeId>,
}

plain_messages!(Probe, ProbeResponse);

impl Census {
    /// Queries whether each broker is shutting down, and which of `peers` it can reach.
    pub(crate) async fn survey(&self, image: &Image, peers: &[NodeId]) -> Survey {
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
        let survey = self.survey(&self.router.image(), brokers).await;
        // A recent response counts too: one missed ping does not show that a broker is gone.
        brokers
            .iter()
            .copied()
            .find(|broker| survey.is_running(*broker) || self.liveness.is_alive(*broker))
    }

    async fn probe(&self, peers: &[NodeId]) -> ProbeResponse {
        let image = self.router.image();
        let known: BTreeSet<NodeId> =
            peers.iter().copied().filter(|peer| image.broker(*peer).is_some()).collect();
        let pings = known.into_iter().map(async |peer| self.ping(peer).await.then_some(peer));
        let reached = join_all(pings).await.into_iter().flatten().collect();
        ProbeResponse { is_stopping: self.liveness.is_stopping(self.router.id()), reached }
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

impl Serve<Probe> for Census {
    async fn serve(&self, _: &Target, call: Probe, _: Instant) -> Result<ProbeResponse, NotServed> {
        Ok(self.probe(&call.peers).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::codec::encode;

    #[test]
    fn the_probe_messages_keep_their_encoding() {
        assert_eq!(encode(&Probe { peers: vec![NodeId(2), NodeId(3)] })[..], [1, 2, 2, 3]);
        let response = ProbeResponse { is_stopping: true, reached: vec![NodeId(3)] };
        assert_eq!(encode(&response)[..], [1, 1, 1, 3]);
    }
}
