//! Parks the jobs that wait long before a removal reaches them. [`server_core::queue`] decides
//! which ones.

use super::Queues;
use super::leader::QueueLeader;
use super::reader::LogRecord;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicPartition;
use protocol::levels::PARKING_LEVEL;
use raft::{GroupId, Offset};
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::queue::{Candidate, ParkedCount};
use server_core::removal::Rules;
use server_core::tasks::boxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time for one queue in one partition. The next check continues from there.
const PARK_TIMEOUT: Duration = Duration::from_secs(10);

/// Requests the number of parked jobs of a queue in a partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CountParked(String);

#[derive(Debug, Serialize, Deserialize)]
pub struct CountedParked(ParkedCount);

plain_messages!(CountParked, CountedParked);

declare_call!(CountParked => CountedParked, 143, Safe);

impl Queues {
    /// Parks the jobs that keep a removal from reaching `end` in a partition that this node leads.
    /// Their records were appended by `appended_by_ms`. A job that cannot be parked keeps its hold.
    #[boxed]
    pub async fn park(&self, group: GroupId, end: Offset, appended_by_ms: i64) {
        let image = self.router.image();
        let Some((_, _, topic, _)) = image.group(group) else { return };
        let would_expire = appended_by_ms <= self.expire_by_ms(Rules::of(&topic.settings));
        if would_expire || !image.has_level(PARKING_LEVEL) {
            return;
        }
        for queue in image.queues().filter(|queue| queue.topics.contains_key(&topic.id)) {
            let Ok(leader) = self.leader(&queue.name, group) else { continue };
            if let Err(error) = self.park_jobs(&leader, end.get(), appended_by_ms).await {
                let (queue, partition) = (&queue.name, &leader.target.name);
                tracing::debug!(queue, partition, ?error, "cannot park jobs");
            }
        }
    }

    async fn park_jobs(
        &self,
        leader: &Arc<QueueLeader>,
        end: u64,
        appended_by_ms: i64,
    ) -> Result<(), NotServed> {
        let deadline = Instant::now() + PARK_TIMEOUT;
        let mut previous = None;
        while let Some(from) = leader.update(|dispatcher, _| dispatcher.next_to_park(end)) {
            let is_full = previous.replace(from) == Some(from);
            if is_full || Instant::now() >= deadline {
                break;
            }
            let chunk = self.inspect(leader, from).await?;
            let records = chunk.records().iter().map(|stored: &LogRecord| Candidate {
                offset: stored.offset,
                due_ms: stored.arrival().due_ms,
                copy: || {
                    stored.batch.excerpt(stored.offset.cast_signed(), [&stored.record].into_iter())
                },
            });
            let offsets = from..chunk.offsets.end.min(end);
            let has_changes = leader.update(|dispatcher, _| {
                dispatcher.park(offsets, records, appended_by_ms);
                dispatcher.has_changes()
            });
            // Holds follow the applied progress, so a removal passes a job only once its copy is
            // committed. Waiting here also bounds the size of an update.
            if has_changes {
                leader.commit().wait(deadline).await?;
            }
        }
        Ok(())
    }

    /// Drops the copies of finished jobs, and of those that an explicit limit removes.
    #[boxed]
    pub async fn unpark(&self) {
        let mut leaders: Vec<_> = self.leaders.lock().values().cloned().collect();
        leaders.retain(|leader| leader.state.lock().dispatcher.has_parked());
        if leaders.is_empty() {
            return;
        }
        // A limit may have been raised, or a dead-letter topic removed, since the local metadata.
        let Ok(image) = self.router.confirm_image(Instant::now() + PARK_TIMEOUT).await else {
            return;
        };
        for leader in leaders {
            let Some((_, _, topic, _)) = image.group(leader.group()) else { continue };
            // This lookup also refreshes the settings of the queue.
            let Ok(leader) = self.leader(&leader.queue_name, leader.group()) else { continue };
            let expired_by_ms = self.expire_by_ms(Rules::of(&topic.settings));
            leader.update(|dispatcher, _| dispatcher.unpark(expired_by_ms));
        }
    }

    fn expire_by_ms(&self, rules: Rules) -> i64 {
        let liveness = self.cluster.liveness();
        let rules = if liveness.has_compared_clocks() { rules } else { rules.without_age_limit() };
        rules.parked_expire_by(liveness.now_ms())
    }

    /// Counts the parked jobs of a queue in a partition.
    #[boxed]
    pub async fn count_parked(
        &self,
        queue: &str,
        at: &TopicPartition,
        deadline: Instant,
    ) -> Result<ParkedCount, Error> {
        if !self.router.image().has_level(PARKING_LEVEL) {
            return Ok(ParkedCount::default());
        }
        let target = self.router.partition(&at.topic, at.partition)?;
        let call = CountParked(queue.to_owned());
        Ok(Box::pin(self.router.route(self, &target, call, deadline)).await?.0)
    }
}

impl Serve<CountParked> for Queues {
    async fn serve(
        &self,
        target: &Target,
        CountParked(queue): CountParked,
        _: Instant,
    ) -> Result<CountedParked, NotServed> {
        let leader = self.current_leader(&queue, target)?;
        Ok(CountedParked(leader.update(|dispatcher, _| dispatcher.count_parked())))
    }
}
