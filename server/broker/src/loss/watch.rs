//! Names the losses that the healer reports, for the errors of clients.

use super::Losses;
use crate::healing::Verdict;
use raft::{GroupHealth, GroupId};
use server_core::tasks::blocking;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::damage::Damage;
use tokio::time::sleep;

const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

impl Losses {
    /// Reviews the verdicts for the lifetime of the broker.
    pub(crate) async fn watch(self: Arc<Self>) {
        loop {
            sleep(REVIEW_INTERVAL).await;
            self.review(&mut *self.reviewed.lock().await).await;
        }
    }

    pub(super) async fn review(&self, reviewed: &mut BTreeMap<GroupId, (Damage, bool)>) {
        let mut earlier = std::mem::take(reviewed);
        for (group, verdict) in self.healer.verdicts() {
            let Verdict::Lost(damage) = verdict else { continue };
            if self.router.image().group(group).is_none() {
                continue;
            }
            let current = (damage.clone(), self.is_running(group));
            if earlier.remove(&group).as_ref() != Some(&current)
                && let Err(error) = Box::pin(self.review_loss(group, damage)).await
            {
                tracing::warn!(%error, "cannot examine the loss in {}", self.router.name_of(group));
            }
            reviewed.insert(group, current);
        }
        for group in earlier.into_keys() {
            self.router.set_lost(group, Vec::new());
        }
    }

    async fn review_loss(&self, group: GroupId, damage: Damage) -> io::Result<()> {
        let replica = self.damaged_replica(group, damage).await;
        let runs = blocking(move || replica.runs()).await??;
        // Uploaded records are read from the tier, and their hole leaves the log with its eviction.
        let uploaded = self
            .replicas
            .local_replica(group)
            .filter(|_| self.is_running(group))
            .map_or(0, |it| it.tier().snapshot().end);
        let parts = runs.into_iter().flat_map(|run| run.parts);
        let parts = parts.filter(|it| it.offsets.is_empty() || it.offsets.end > uploaded).collect();
        self.router.set_lost(group, parts);
        // A Kafka response has no room for this message.
        if let Some(loss) = self.router.describe_loss(group) {
            tracing::error!("{}: {loss}", self.router.name_of(group));
        }
        Ok(())
    }

    pub(super) fn is_running(&self, group: GroupId) -> bool {
        self.router.node().group(group).is_some_and(|it| it.health() == GroupHealth::Running)
    }
}
