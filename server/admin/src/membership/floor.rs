//! Holds a cluster that an old release has left below the lowest feature level of this build.
//!
//! Below that level a node replicates the metadata and registers, and does nothing else: it opens
//! no other log and routes no request. The previous binary can therefore still start on its
//! directory. Only `ottla cluster finalize` raises the level, because that rules out a rollback,
//! and can triple the disk space of topics with a single replica.

use super::Membership;
use protocol::levels::{FLOOR_LEVEL, FLOOR_VERSION};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time that a broker has to answer a roll call.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between roll calls.
const ROLL_CALL_INTERVAL: Duration = Duration::from_millis(250);

/// Checks that a broker has the same floor as this one. An older one fails the call as unknown, and
/// no other broker ever fails it. A release that raises the floor must give the call a new kind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RollCall;

declare_call!(RollCall => (), 254, Safe);

plain_messages!(RollCall);

impl Serve<RollCall> for Membership {
    async fn serve(&self, _: &Target, _: RollCall, _: Instant) -> Result<(), NotServed> {
        Ok(())
    }
}

impl Membership {
    /// Returns once the cluster has reached the floor, or this node must stop.
    pub(crate) async fn reach_floor(self: Arc<Self>) {
        // Catch up first, because a low feature level may only mean that this node's metadata is
        // behind.
        self.standing.await_caught_up().await;
        let mut has_reported = false;
        while self.router.image().is_below_floor() {
            let older = self.find_older_broker().await;
            let image = self.router.image();
            // A new cluster needs no upgrade, because the node that bootstraps it sets its level.
            if let Err(error) = image.check_floor()
                && !image.cluster().is_nil()
            {
                // That broker serves clients, in formats that this build no longer writes.
                if let Some(older) = older {
                    return self.standing.shut_down_rejected(format!(
                        "broker {older} runs an older version at feature level {}, and this \
                         version needs level {FLOOR_LEVEL}. Start this node with its previous \
                         version, upgrade all nodes to {FLOOR_VERSION}, and run `ottla cluster \
                         finalize`. Or stop all nodes, start them with this version, and run that \
                         command",
                        image.software().level
                    ));
                }
                if !has_reported {
                    tracing::warn!("{error}");
                    has_reported = true;
                }
            }
            sleep(ROLL_CALL_INTERVAL).await;
        }
    }

    async fn find_older_broker(&self) -> Option<NodeId> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let ask = async |broker| {
            let reply = self.router.call_broker(broker, METADATA_GROUP, RollCall, deadline).await;
            matches!(reply, Ok(Err(NotServed::Failed(_)))).then_some(broker)
        };
        join_all(self.liveness.other_brokers().into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .next()
    }
}
