//! Keeps this node's key indexes up to date, and removes unused ones.
//!
//! A leader notifies its followers that its index is in use. They keep one too, so that a
//! failover does not wait for a build. A node without indexes has no timer here.

use crate::replicas::Replicas;
use crate::routing::{NotServed, Router, Serve, Target, declare_call, plain_messages};
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::fan_out::join_all;
use server_core::metadata::Image;
use server_core::tasks::Tasks;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval between index updates. It bounds the indexing backlog of a new leader.
const INTERVAL: Duration = Duration::from_millis(500);
/// The time without a request after which an index is removed.
const UNUSED_TIME_MAX: Duration = Duration::from_hours(7 * 24);
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests that a replica maintain an index.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct KeepIndex;

declare_call!(KeepIndex => (), 129, Safe);
plain_messages!(KeepIndex);

impl Serve<KeepIndex> for Replicas {
    async fn serve(&self, target: &Target, _: KeepIndex, _: Instant) -> Result<(), NotServed> {
        self.partition(target)?;
        self.key_indexes.keep(target.group);
        Ok(())
    }
}

pub(crate) struct Indexer {
    pub router: Arc<Router>,
    pub replicas: Arc<Replicas>,
    pub tasks: Tasks,
}

impl Indexer {
    /// Runs for the lifetime of the broker.
    pub(crate) async fn run(self) {
        let indexes = &self.replicas.key_indexes;
        let mut images = self.router.images();
        images.mark_changed();
        loop {
            if images.has_changed().unwrap_or(false) {
                let image = Arc::clone(&images.borrow_and_update());
                self.keep_configured(&image);
            }
            let kept = indexes.idle_times();
            let mut has_backlog = false;
            for (group, idle) in &kept {
                has_backlog |= Box::pin(self.maintain(*group, *idle)).await;
            }
            if has_backlog {
                tokio::task::yield_now().await;
            } else if !kept.is_empty() {
                sleep(INTERVAL).await;
            } else {
                tokio::select! {
                    biased;
                    () = indexes.started.notified() => {}
                    Ok(()) = images.changed() => images.mark_changed(),
                }
            }
        }
    }

    fn keep_configured(&self, image: &Image) {
        let topics = image.topics().filter(|(_, topic)| topic.settings.always_indexes_keys());
        for (_, topic) in topics {
            let local = topic.partitions.iter().filter(|it| it.is_on(self.router.id()));
            local.for_each(|placement| self.replicas.key_indexes.keep(placement.group));
        }
    }

    /// Returns whether the index has more work.
    async fn maintain(&self, group: GroupId, idle: Duration) -> bool {
        let image = self.router.image();
        let is_wanted = match image.group(group) {
            Some((_, _, topic, placement)) => {
                let is_used = idle < UNUSED_TIME_MAX || topic.settings.always_indexes_keys();
                is_used && placement.is_on(self.router.id())
            }
            // Keep the index of an unknown partition, because a starting node's metadata may not
            // have the partition yet.
            None => !image.is_deleted(group),
        };
        if !is_wanted {
            match self.replicas.remove_key_index(group).await {
                Ok(()) => self.replicas.key_indexes.forget(group),
                Err(error) => tracing::debug!(%error, "cannot remove an index of keys"),
            }
            return false;
        }
        if self.replicas.key_indexes.take_announcement(group) {
            self.announce(&image, group);
        }
        let Some(partition) = self.replicas.local_replica(group) else { return false };
        self.replicas.keys_of(partition).maintain().await.unwrap_or_else(|error| {
            // Log at debug level, because a lookup reports the same error to its client.
            tracing::debug!(?error, "cannot update an index of keys");
            false
        })
    }

    fn announce(&self, image: &Image, group: GroupId) {
        let Some(placement) = image.placement(group) else { return };
        let mut others = [placement.replicas.as_slice(), &placement.joining].concat();
        others.retain(|node| *node != self.router.id());
        let router = Arc::clone(&self.router);
        self.tasks.spawn("announce index", async move {
            // Failures are ignored, because the notification is periodic.
            let deadline = Instant::now() + ANNOUNCEMENT_TIMEOUT;
            let call = |node| router.call_broker(node, group, KeepIndex, deadline);
            join_all(others.into_iter().map(call)).await;
        });
    }
}
