//! Records the running time of the cluster, and the holds of mirrors.

use super::Controller;
use raft::Role;
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::config::LiveConfig;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Refusal;
use server_core::metadata::image::HoldChange;
use server_core::removal::Beat;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const BEAT_TIMEOUT: Duration = Duration::from_secs(5);
/// The bounds on the interval between checks for a due beat, which follows that of retention.
const CHECK_INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));

/// Asks the controller to renew or release the holds of a mirror.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ChangeHolds(pub(crate) HoldChange);

// A late renewal moves a hold back or brings it back, which only keeps records for longer.
declare_call!(ChangeHolds => (), 147, Idempotent);

plain_messages!(ChangeHolds);

impl Serve<ChangeHolds> for Controller {
    async fn serve(
        &self,
        _: &Target,
        ChangeHolds(change): ChangeHolds,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        self.change_holds(&change, deadline).await
    }
}

impl Controller {
    /// Records beats while this node is the controller. Runs for the lifetime of the broker.
    pub(crate) async fn record_running_time(self: Arc<Self>, live: LiveConfig) {
        let mut images = self.router.images();
        // Every node keeps this time, because any of them can become the controller.
        let mut available_since_ms = None;
        while images.wait_for(|image| image.needs_beats()).await.is_ok() {
            if self.liveness.controller().is_none() || !self.liveness.has_compared_clocks() {
                available_since_ms = None;
                tokio::time::sleep(CHECK_INTERVAL.0).await;
                continue;
            }
            let at_ms = self.liveness.now_ms();
            let since_ms = *available_since_ms.get_or_insert(at_ms);
            if self.router.image().running_time().is_beat_due(at_ms) {
                let beat = HoldChange::Beat(Beat { since_ms, at_ms });
                // A follower is refused at once, and the controller repeats a failed beat.
                self.change_holds(&beat, Instant::now() + BEAT_TIMEOUT).await.ok();
            }
            live.pause(|it| it.retention_check.clamp(CHECK_INTERVAL.0, CHECK_INTERVAL.1)).await;
        }
    }

    async fn change_holds(&self, change: &HoldChange, deadline: Instant) -> Result<(), NotServed> {
        if !matches!(self.metadata.role(), Role::Leading { .. }) {
            return Err(self.router.not_leader(self.metadata.leader()));
        }
        // A change that is being planned would become stale by this one.
        let _permit = self.lock_changes(deadline).await?;
        match self.propose_entry(change.encode(), deadline).await? {
            Ok(_revision) => Ok(()),
            Err(Refusal::Rejected(error)) => Err(error.into()),
            Err(Refusal::Stale) => {
                Err(Error::new(ErrorKind::NotReady, "the metadata has changed").into())
            }
        }
    }
}
