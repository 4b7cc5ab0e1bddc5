//! Retention. Periodically, this node checks the partitions that it leads and proposes the trims
//! that their topics' settings require. Every replica then deletes its own segments.
//!
//! A partition with a replica on a low disk is checked every second, by the same rules.

use crate::cluster::Cluster;
use crate::replicas::Replicas;
use crate::routing::Router;
use futures::StreamExt;
use futures::stream;
use raft::{Group, NotAppended, Offset, Outcome, Role};
use server_core::config::LiveConfig;
use server_core::retention::{Extent, Retention};
use server_core::tasks::blocking;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum delay before the first check after a start.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(10);
/// The maximum number of concurrent trim proposals. Each is a log entry with its own flush, which
/// competes with producers.
const TRIMS_IN_FLIGHT_MAX: usize = 16;
/// The timeout of a trim. A failed one is repeated at the next check.
const TRIM_TIMEOUT: Duration = Duration::from_secs(10);

/// Trims logs that exceed their retention time or size.
pub(crate) struct RetentionEnforcer {
    pub(crate) router: Arc<Router>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) cluster: Arc<Cluster>,
    /// The live settings, which include the interval between checks.
    pub(crate) live: LiveConfig,
}

impl RetentionEnforcer {
    /// Enforces retention for the lifetime of the broker.
    pub(crate) async fn run(self) {
        // Sleep first, so that the other brokers' clock readings have arrived before the first
        // check.
        self.live.pause(|config| config.retention_check.min(FIRST_CHECK_DELAY)).await;
        tokio::join!(Box::pin(self.check_periodically()), Box::pin(self.relieve_low_disks()));
    }

    async fn check_periodically(&self) {
        loop {
            let due = self.due_trims(self.router.node().groups(), |group, error| {
                tracing::warn!(partition = group.name(), %error, "cannot check retention");
            });
            self.trim_all(due.await).await;
            self.live.pause(|config| config.retention_check).await;
        }
    }

    async fn relieve_low_disks(&self) {
        loop {
            self.replicas.await_low_disk().await;
            let mut groups = self.router.node().groups();
            groups.retain(|group| self.replicas.is_on_low_disk(group.id()));
            // The periodic check reports unreadable logs.
            let due = self.due_trims(groups, |_, _| {}).await;
            // Checks this frequent would otherwise act on a limit that has just been raised.
            let deadline = Instant::now() + TRIM_TIMEOUT;
            if !due.is_empty() && self.replicas.await_current_metadata(deadline).await.is_ok() {
                let groups = due.into_iter().map(|(group, _)| group).collect();
                self.trim_all(self.due_trims(groups, |_, _| {}).await).await;
            }
        }
    }

    async fn due_trims(
        &self,
        groups: Vec<Group>,
        on_error: fn(&Group, &io::Error),
    ) -> Vec<(Group, Offset)> {
        let image = self.router.image();
        let mut due = Vec::new();
        for group in groups {
            let Some((_, _, topic, _)) = image.group(group.id()) else { continue };
            let has_queue = image.queues().any(|queue| queue.topics.contains_key(&topic.id));
            match self.trim_offset(&group, topic.settings.retention(), has_queue).await {
                Ok(to) => due.extend(to.map(|to| (group, to))),
                Err(error) => on_error(&group, &error),
            }
        }
        due
    }

    async fn trim_all(&self, due: Vec<(Group, Offset)>) {
        stream::iter(due)
            .for_each_concurrent(TRIMS_IN_FLIGHT_MAX, |(group, to)| self.trim(group, to))
            .await;
    }

    async fn trim(&self, group: Group, to: Offset) {
        let name = self.router.name_of(group.id());
        match group.trim(to, Instant::now() + TRIM_TIMEOUT).await {
            Outcome::Appended(_) => tracing::debug!(partition = name, %to, "retention trimmed"),
            // The new leader runs the same check.
            Outcome::NotAppended(NotAppended::NotLeader { .. } | NotAppended::ShuttingDown) => {}
            // If the trim did not take effect, the next check repeats it.
            outcome @ (Outcome::NotAppended(_) | Outcome::Unknown(_)) => {
                tracing::warn!(partition = name, %to, ?outcome, "the retention trim failed");
            }
        }
    }

    /// Returns the new log start offset of a group, if this node leads it and retention requires a
    /// trim.
    async fn trim_offset(
        &self,
        group: &Group,
        retention: Retention,
        has_queue: bool,
    ) -> io::Result<Option<Offset>> {
        let ms = retention.ms.filter(|_| self.cluster.has_compared_clocks());
        let retention = Retention { ms, ..retention };
        let has_limit = retention.ms.is_some() || retention.bytes.is_some();
        if !has_limit || !matches!(group.role(), Role::Leading { .. }) {
            return Ok(None);
        }
        let watermark = group.watermark();
        let log = group.log().clone();
        let read_ends = move || {
            // Only a queue's updates are large enough to be worth reading the segments of an
            // earlier release.
            if has_queue && retention.bytes.is_some() {
                log.measure_batches()?;
            }
            log.record_ends()
        };
        let local_start = group.log().first_offset().get();
        let (sealed, active) = blocking(read_ends).await??;
        // The tier comes last, so that it has whatever was evicted meanwhile.
        let Some(replica) = self.replicas.local_replica(group.id()) else { return Ok(None) };
        let (sealed, active) = replica.tier().snapshot().extent_with(local_start, &sealed, active);
        // Records that this replica lacks expire only together with a later one that it has.
        let missing = group.missing_records().filter(|_| replica.tier().evicted().is_none());
        let extent = Extent {
            sealed: &sealed,
            active,
            log_start: missing.map_or(watermark.log_start, |missing| missing.offsets.end),
            high_watermark: watermark.high_watermark,
        };
        Ok(retention.trim_to(extent, self.cluster.now_ms()))
    }
}
