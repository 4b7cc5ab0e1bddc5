//! Leads a cluster that an old release has left to the lowest feature level that this build serves.
//!
//! Below that level a node replicates the metadata and registers, and does nothing else: it opens
//! no other log and routes no request. The previous binary can therefore still start on its
//! directory. The level rises once every broker runs this release, which needs a full stop.

use super::Cluster;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::levels::{FLOOR_LEVEL, FLOOR_VERSION};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_core::fan_out::join_all;
use server_core::metadata::{Command, METADATA_GROUP, Software};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time that a broker has to answer a roll call, and the controller to raise the level.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between roll calls.
const ROLL_CALL_INTERVAL: Duration = Duration::from_millis(250);

/// Checks that a broker runs 0.7.0 or later. An older one fails the call as unknown, and no
/// other broker ever fails it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RollCall;

declare_call!(RollCall => (), 253, Safe);

plain_messages!(RollCall);

impl Serve<RollCall> for Cluster {
    async fn serve(&self, _: &Target, _: RollCall, _: Instant) -> Result<(), NotServed> {
        Ok(())
    }
}

/// One broker's state, according to a roll call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Upgraded,
    Older,
    Absent,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// This broker serves clients at the old level, in formats that this build no longer writes.
    StopFor(NodeId),
    /// These brokers may be running an older release behind a cut link.
    WaitFor(Vec<NodeId>),
    Raise,
}

fn next_step(brokers: &[(NodeId, Presence)]) -> Step {
    let with =
        |wanted| brokers.iter().filter(move |(_, state)| *state == wanted).map(|(id, _)| *id);
    let absent: Vec<NodeId> = with(Presence::Absent).collect();
    match with(Presence::Older).next() {
        Some(older) => Step::StopFor(older),
        None if absent.is_empty() => Step::Raise,
        None => Step::WaitFor(absent),
    }
}

impl Cluster {
    /// Returns once the cluster has reached the floor, or this node must stop.
    pub(crate) async fn reach_floor(self: Arc<Self>) {
        // Catch up first, because a low feature level may only mean that this node's metadata is
        // behind.
        self.await_caught_up().await;
        let mut reported = None;
        while self.image().is_below_floor() {
            let step = next_step(&self.roll_call().await);
            let image = self.image();
            let level = image.software().level;
            match &step {
                // A new cluster needs no upgrade, because the node that bootstraps it sets its
                // level.
                _ if image.cluster().is_nil() || !image.is_below_floor() => {}
                Step::StopFor(older) => {
                    return self.shut_down_rejected(format!(
                        "broker {older} runs an older version at feature level {level}, and this \
                         version needs level {FLOOR_LEVEL}. Start this node with its previous \
                         version, upgrade all nodes to {FLOOR_VERSION}, and run `ottla cluster \
                         finalize`. Or stop all nodes, and then start them with this version"
                    ));
                }
                Step::WaitFor(absent) if reported.as_ref() != Some(&step) => {
                    tracing::info!(?absent, level, "the upgrade waits for all brokers to start");
                    reported = Some(step);
                }
                Step::Raise if self.controller() == Some(self.router.id()) => {
                    self.raise_to_floor().await;
                }
                Step::WaitFor(_) | Step::Raise => {}
            }
            sleep(ROLL_CALL_INTERVAL).await;
        }
    }

    async fn raise_to_floor(&self) {
        let command = Command::Finalize { software: Software::floor() };
        match self.propose(&command, Instant::now() + CALL_TIMEOUT).await {
            Ok(_) => tracing::info!(level = FLOOR_LEVEL, "the cluster's feature level was raised"),
            Err(error) => tracing::debug!(why = ?error, "the feature level is not raised yet"),
        }
    }

    async fn roll_call(&self) -> Vec<(NodeId, Presence)> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let ask = async |broker| {
            let reply = self.router.call_broker(broker, METADATA_GROUP, RollCall, deadline).await;
            let presence = match reply {
                Ok(Ok(())) => Presence::Upgraded,
                Ok(Err(NotServed::Failed(_))) => Presence::Older,
                Ok(Err(NotServed::NotLeader { .. } | NotServed::Removed(_))) | Err(_) => {
                    Presence::Absent
                }
            };
            (broker, presence)
        };
        join_all(self.other_brokers().into_iter().map(ask)).await
    }
}

#[cfg(test)]
mod tests {
    use super::Presence::{Absent, Older, Upgraded};
    use super::*;

    #[test]
    fn the_level_rises_only_if_every_broker_is_upgraded() {
        let table: [(&[Presence], Step); 5] = [
            (&[], Step::Raise),
            (&[Upgraded, Upgraded], Step::Raise),
            (&[Absent, Upgraded, Absent], Step::WaitFor(vec![NodeId(2), NodeId(4)])),
            (&[Upgraded, Older], Step::StopFor(NodeId(3))),
            (&[Absent, Older], Step::StopFor(NodeId(3))),
        ];
        for (others, expected) in table {
            let brokers: Vec<_> = (2..).map(NodeId).zip(others.iter().copied()).collect();
            assert_eq!(next_step(&brokers), expected, "{others:?}");
        }
    }
}
