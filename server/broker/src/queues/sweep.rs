//! Keeps the leaders of queues in step with the metadata and with this node's leaderships, also
//! without requests.

use super::{Queues, placements};
use futures::{StreamExt, stream};
use raft::{Group, GroupId, Proposal, Role};
use server_core::metadata::Image;
use server_core::partition::encode_queue_command;
use server_core::queue::QueueCommand;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between searches for the progress of deleted queues.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(30);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
const CLEANUPS_IN_FLIGHT_MAX: usize = 16;

impl Queues {
    /// Starts and stops leaders for the lifetime of the broker.
    pub async fn sweep(self: Arc<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            self.stop_old_leaders();
            let image = self.router.image();
            let now_ms = self.cluster.liveness().now_ms();
            for queue in image.queues() {
                for leader in self.leaders_among(
                    &queue.name,
                    placements(&image, queue).map(|placement| placement.group),
                ) {
                    // Update each leader periodically, because retention does not notify queues of
                    // a trim.
                    leader.set_wall_clock(now_ms);
                    let start = leader.update(|dispatcher, _| dispatcher.start_offset());
                    leader.should_scan.notify_one();
                    if let Ok(mut reader) = leader.reader.try_lock() {
                        reader.evict_if_idle();
                    }
                    if let Ok(mut index) = leader.job_index.try_lock() {
                        index.prune(start);
                    }
                }
            }
            self.watchers.lock().retain(|_, watcher| Arc::strong_count(watcher) > 1);
        }
    }

    /// Drops the progress of deleted and reset queues for the lifetime of the broker.
    pub(crate) async fn clean_up(self: Arc<Self>) {
        loop {
            sleep(CLEANUP_INTERVAL).await;
            let this = &*self;
            let replicas = stream::iter(self.router.node().groups());
            let clean = |replica: Group| async move { this.drop_old_cursors(&replica).await };
            replicas.for_each_concurrent(CLEANUPS_IN_FLIGHT_MAX, clean).await;
        }
    }

    fn stop_old_leaders(&self) {
        let mut leaders = self.leaders.lock();
        let image = self.router.image();
        leaders.retain(|(group, cursor), leader| {
            let is_current = current_cursor(&image, &leader.queue_name, *group) == Some(*cursor)
                && leader.replica.role() == Role::Leading { term: leader.term };
            if !is_current {
                leader.closed.cancel();
            }
            is_current
        });
    }

    /// Makes one attempt to drop the cursors that the metadata no longer has, if this node leads
    /// the partition.
    pub(super) async fn drop_old_cursors(&self, replica: &Group) {
        let stored = self
            .replicas
            .replicated(replica.id())
            .map_or_else(Vec::new, |state| state.queues.cursors());
        if stored.is_empty() || !matches!(replica.role(), Role::Leading { .. }) {
            return;
        }
        let image = self.router.image();
        let Some((_, partition, topic, _)) = image.group(replica.id()) else { return };
        let cursors: BTreeSet<u64> = image
            .queues()
            .filter_map(|queue| Some(queue.cursor(topic.id, partition.0)?.id))
            .collect();
        let revision = image.revision();
        if stored.iter().any(|id| *id <= revision && !cursors.contains(id)) {
            let command = encode_queue_command(QueueCommand::Retain { revision, cursors });
            Box::pin(replica.propose(Proposal::command(command), Instant::now() + CLEANUP_TIMEOUT))
                .await;
        }
    }
}

/// Returns the id of a queue's cursor in the partition of `group`.
pub(super) fn current_cursor(image: &Image, queue: &str, group: GroupId) -> Option<u64> {
    let (_, partition, topic, _) = image.group(group)?;
    Some(image.queue(queue).ok()?.cursor(topic.id, partition.0)?.id)
}
