//! Lists the scheduled jobs of a queue, cancels them, and runs them before their time.

use super::Queues;
use super::calls::{ListJobs, MarkJobs};
use super::leader::QueueLeader;
use super::reader::arrival_of;
use super::settle::{CALLS_IN_FLIGHT_MAX, check_range};
use crate::routing::{NotServed, Serve, Target};
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{JOB_KEY_BYTES_MAX, JobResult, JobStatus, QUEUE_RECORDS_MAX, ScheduledJob};
use protocol::batch::RecordRef;
use protocol::partitioner::murmur2;
use protocol::{PartitionId, TopicName, TopicPartition};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::metadata::{Origin, Queue};
use server_core::queue::{Arrival, Mark, Slot};
use server_core::tasks::boxed;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for an open transaction that may hide its jobs.
const TRANSACTION_WAIT_MAX: Duration = Duration::from_secs(10);

/// The scheduled jobs that a request refers to.
#[derive(Debug, Clone, Default)]
pub struct JobFilter {
    /// Only the jobs of this topic.
    pub topic: Option<TopicName>,
    /// Only the jobs with this key.
    pub key: Option<Vec<u8>>,
    /// Only the jobs from this delivery time, partition and offset on.
    pub from: Option<(i64, TopicPartition, u64)>,
}

impl Queues {
    /// Returns up to `max` waiting jobs, ordered by delivery time, topic, partition and offset, and
    /// the job after them.
    #[boxed]
    pub async fn list_jobs(
        &self,
        queue: &Queue,
        filter: &JobFilter,
        max: usize,
        deadline: Instant,
    ) -> Result<(Vec<ScheduledJob>, Option<ScheduledJob>), Error> {
        check_range("max", Some(max), &(1..=QUEUE_RECORDS_MAX))?;
        let partitions = self.partitions_of(queue, filter.topic.as_ref())?;
        let lists = stream::iter(partitions).map(|at: TopicPartition| async move {
            let target = self.router.partition(&at.topic, at.partition)?;
            let from = filter.from.as_ref().map(|(due_ms, first, offset)| match at.cmp(first) {
                Ordering::Less => Slot { due_ms: due_ms.saturating_add(1), offset: 0 },
                Ordering::Equal => Slot { due_ms: *due_ms, offset: *offset },
                Ordering::Greater => Slot { due_ms: *due_ms, offset: 0 },
            });
            let key = filter.key.clone();
            let call = ListJobs { queue: queue.name.clone(), key, from, max: max + 1 };
            Box::pin(self.router.route(self, &target, call, deadline)).await
        });
        let mut lists = lists.in_any_order(CALLS_IN_FLIGHT_MAX);
        let mut jobs: Vec<ScheduledJob> = Vec::new();
        while let Some(list) = lists.try_next().await? {
            jobs.extend(list);
            jobs.sort_by(|a, b| {
                (a.due_at, &a.topic, a.partition, a.offset).cmp(&(
                    b.due_at,
                    &b.topic,
                    b.partition,
                    b.offset,
                ))
            });
            jobs.truncate(max + 1);
        }
        let next = jobs.get(max).cloned();
        jobs.truncate(max);
        Ok((jobs, next))
    }

    /// Marks all waiting jobs that pass a filter.
    #[boxed]
    pub async fn mark_matching(
        &self,
        queue: &Queue,
        filter: &JobFilter,
        mark: Mark,
        deadline: Instant,
    ) -> Result<Vec<JobResult>, Error> {
        let (found, next) = self.list_jobs(queue, filter, QUEUE_RECORDS_MAX, deadline).await?;
        if next.is_some() {
            let message = format!(
                "more than {QUEUE_RECORDS_MAX} scheduled jobs have this key; list them, and name them by their offsets"
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        let place = |job: ScheduledJob| {
            let topic = TopicName::new(&job.topic)?;
            Ok((TopicPartition::new(topic, PartitionId(job.partition)), job.offset))
        };
        let jobs: Vec<_> = found.into_iter().map(place).collect::<Result<_, Error>>()?;
        self.mark_jobs(queue, &jobs, mark, deadline).await
    }

    /// Marks the jobs at some offsets, and returns a result for each, in the same order.
    #[boxed]
    pub async fn mark_jobs(
        &self,
        queue: &Queue,
        jobs: &[(TopicPartition, u64)],
        mark: Mark,
        deadline: Instant,
    ) -> Result<Vec<JobResult>, Error> {
        check_range("the number of jobs", Some(jobs.len()), &(0..=QUEUE_RECORDS_MAX))?;
        let mut offsets: BTreeMap<TopicPartition, BTreeSet<u64>> = BTreeMap::new();
        for (at, offset) in jobs {
            offsets.entry(at.clone()).or_default().insert(*offset);
        }
        let mut calls = Vec::new();
        for (at, offsets) in offsets {
            self.check_reads(queue, &at.topic)?;
            self.check_is_no_copy(&at.topic)?;
            let target = self.router.partition(&at.topic, at.partition)?;
            calls.push((at, target, MarkJobs { queue: queue.name.clone(), offsets, mark }));
        }
        let replies =
            stream::iter(calls).map(|(at, target, call): (_, Target, MarkJobs)| async move {
                (at, Box::pin(self.router.route(self, &target, call, deadline)).await)
            });
        let replies: BTreeMap<TopicPartition, Result<_, Error>> =
            replies.in_any_order(CALLS_IN_FLIGHT_MAX).collect().await;
        if replies.values().all(Result::is_err)
            && let Some(error) = replies
                .values()
                .filter_map(|it| it.as_ref().err())
                .max_by_key(|error| error.kind == ErrorKind::OutcomeUnknown)
        {
            return Err(error.clone());
        }
        let result = |(at, offset): &(TopicPartition, u64)| {
            let statuses = replies.get(at).and_then(|reply| reply.as_ref().ok());
            let mut result = JobResult::default();
            result.topic = at.topic.to_string();
            result.partition = at.partition.0;
            result.offset = *offset;
            result.status = *statuses.and_then(|it| it.get(offset)).unwrap_or(&JobStatus::Unknown);
            result
        };
        Ok(jobs.iter().map(result).collect())
    }

    /// Refuses a topic whose next copy would replace the queue's progress, and with it the change.
    fn check_is_no_copy(&self, topic: &TopicName) -> Result<(), Error> {
        let image = self.router.image();
        if image.origins().get(image.topic(topic)?.id).is_some_and(Origin::is_guarded) {
            let message = format!(
                "topic {topic} is a copy that a mirror or a restore writes; change the job in its source, or promote the copy first"
            );
            return Err(Error::new(ErrorKind::IllegalState, message));
        }
        Ok(())
    }

    fn check_reads(&self, queue: &Queue, topic: &TopicName) -> Result<(), Error> {
        if queue.topics.contains_key(&self.router.image().topic(topic)?.id) {
            return Ok(());
        }
        let message = format!("queue {} does not read topic {topic}", queue.name);
        Err(Error::new(ErrorKind::InvalidRequest, message))
    }

    /// Returns the partitions of a queue, or those in one of its topics.
    fn partitions_of(
        &self,
        queue: &Queue,
        only: Option<&TopicName>,
    ) -> Result<Vec<TopicPartition>, Error> {
        only.map(|topic| self.check_reads(queue, topic)).transpose()?;
        let image = self.router.image();
        let mut partitions = Vec::new();
        for (name, topic) in queue.topics.keys().filter_map(|id| image.topic_of(*id)) {
            if only.is_none_or(|only| only == name) {
                let numbers = (0..topic.partition_count()).map(PartitionId);
                partitions.extend(numbers.map(|it| TopicPartition::new(name.clone(), it)));
            }
        }
        Ok(partitions)
    }

    /// Returns the first `max` waiting jobs from a slot on whose key has a hash.
    async fn first_waiting(
        &self,
        leader: &QueueLeader,
        from: Slot,
        key_hash: Option<u32>,
        max: usize,
        deadline: Instant,
    ) -> Result<BTreeSet<Slot>, NotServed> {
        let ranges = leader.update(|dispatcher, end| {
            let spans =
                dispatcher.scheduled_ranges().filter(|(_, last_ms)| *last_ms >= from.due_ms);
            spans.map(|(offsets, _)| offsets).chain([dispatcher.unread(end).offsets]).collect()
        });
        let mut first = BTreeSet::new();
        let visited = self.visit_jobs(leader, ranges, deadline, |dispatcher, job| {
            if job.slot >= from
                && (key_hash.is_none() || key_hash == job.key_hash)
                && (first.len() < max || first.last().is_some_and(|last| job.slot < *last))
                && dispatcher.is_waiting(job.slot)
            {
                first.insert(job.slot);
                if first.len() > max {
                    first.pop_last();
                }
            }
        });
        visited.await?;
        Ok(first)
    }
}

impl Serve<ListJobs> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: ListJobs,
        deadline: Instant,
    ) -> Result<Vec<ScheduledJob>, NotServed> {
        let leader = self.current_leader(&call.queue, target)?;
        if call.key.is_some() {
            // A cancellation by key must not miss a job that a newer leader has accepted.
            leader.commit().wait(deadline).await.map_err(|_unconfirmed| NotServed::no_leader())?;
            await_transactions(&leader, u64::MAX, deadline).await?;
        }
        let max = call.max.clamp(1, QUEUE_RECORDS_MAX + 1);
        let key_hash = call.key.as_deref().map(murmur2);
        let describe = move |record: &RecordRef<'_>| {
            let mut job = ScheduledJob::default();
            job.timestamp = record.timestamp;
            job.key = record.key.map(|key| {
                String::from_utf8_lossy(key.get(..JOB_KEY_BYTES_MAX).unwrap_or(key)).into_owned()
            });
            (call.key.is_none() || call.key.as_deref() == record.key).then_some(job)
        };
        let mut from = call.from.unwrap_or(Slot { due_ms: i64::MIN, offset: 0 });
        let mut jobs = Vec::new();
        // A round yields fewer jobs than it finds if keys share a hash, or after a compaction.
        while jobs.len() < max {
            let wanted = max - jobs.len();
            let slots = self.first_waiting(&leader, from, key_hash, wanted, deadline).await?;
            let offsets = slots.iter().map(|slot| slot.offset).collect();
            let mut found = self.select_at(&leader, offsets, deadline, describe.clone()).await?;
            for slot in &slots {
                let Some(mut job) = found.remove(&slot.offset) else { continue };
                job.topic = leader.partition.topic.to_string();
                job.partition = leader.partition.partition.0;
                job.offset = slot.offset;
                job.due_at = slot.due_ms;
                jobs.push(job);
            }
            let Some(last) = slots.last().filter(|_| slots.len() == wanted) else { break };
            from = Slot { offset: last.offset + 1, ..*last };
        }
        Ok(jobs)
    }
}

impl Serve<MarkJobs> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: MarkJobs,
        deadline: Instant,
    ) -> Result<BTreeMap<u64, JobStatus>, NotServed> {
        let MarkJobs { queue, offsets, mark } = call;
        let leader = self.leader(&queue, target.group)?;
        let committed_end = leader.replica.watermark().high_watermark.get();
        let stable: BTreeSet<u64> = offsets.range(..committed_end).copied().collect();
        await_transactions(&leader, stable.last().map_or(0, |last| last + 1), deadline).await?;
        let times = |record: &RecordRef<'_>| {
            let Arrival { key, due_ms, .. } = arrival_of(record);
            Some((key.map(murmur2), due_ms))
        };
        let records = self.select_at(&leader, stable, deadline, times).await?;
        let statuses = leader.update(|dispatcher, _| {
            let status = |offset: u64| match records.get(&offset) {
                Some((key_hash, Some(due_ms))) => {
                    dispatcher.mark(Slot { due_ms: *due_ms, offset }, *key_hash, mark)
                }
                Some(_) => JobStatus::NotScheduled,
                None => JobStatus::NotFound,
            };
            offsets.iter().copied().zip(offsets.iter().copied().map(status)).collect()
        });
        // Wait for all pending changes to commit, because a status may also depend on an earlier
        // one, such as a delivery or this request's first attempt.
        leader.commit_decisions().wait(deadline).await?;
        Ok(statuses)
    }
}

/// Waits for the open transactions that hide records below `end`, or fails.
async fn await_transactions(
    leader: &QueueLeader,
    end: u64,
    deadline: Instant,
) -> Result<(), Error> {
    let now = Instant::now();
    let wait = TRANSACTION_WAIT_MAX.min(deadline.saturating_duration_since(now) / 2);
    if leader.await_stable(end, now + wait).await {
        return Ok(());
    }
    let message = format!(
        "{}: an open transaction hides the jobs from offset {} on; repeat the request once it has ended",
        leader.target.name,
        leader.update(|_, stable_end| stable_end)
    );
    Err(Error::new(ErrorKind::ReadTimedOut, message))
}
