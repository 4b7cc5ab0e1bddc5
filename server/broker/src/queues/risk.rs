//! Counts the scheduled jobs that retention, a trim or a reset removes before their time.

use super::Queues;
use super::calls::{CountAtRisk, GetSchedules, Removal, ScheduleStatus};
use super::leader::QueueLeader;
use crate::replicas;
use crate::routing::{NotServed, Serve, Target};
use protocol::api::JobsAtRisk;
use protocol::{TopicName, TopicPartition};
use server_core::error::Error;
use server_core::fan_out::join_all;
use server_core::metadata::Settings;
use server_core::queue::SCHEDULE_MS_MAX;
use server_core::retention::{Removals, Retention};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// The time that a broker spends on the status of its schedules.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The part of it in which it searches backlogs. The next request continues that search.
const BACKLOG_TIME: Duration = Duration::from_millis(200);
/// The time that a reply may take to arrive.
const REPLY_TIME: Duration = Duration::from_millis(500);
/// The share of `retention.bytes` after a job at which health warns.
const WARNING_PERCENT: u64 = 80;

impl Queues {
    /// Counts the jobs of a queue in one partition that a removal takes away before their time.
    #[boxed]
    pub async fn count_scheduled(
        &self,
        queue: &str,
        at: &TopicPartition,
        removal: Removal,
        deadline: Instant,
    ) -> JobsAtRisk {
        let Ok(target) = self.router.partition(&at.topic, at.partition) else {
            return JobsAtRisk::unknown();
        };
        let call = CountAtRisk { queue: queue.to_owned(), removal };
        let count = Box::pin(self.router.route(self, &target, call, deadline)).await;
        count.unwrap_or(JobsAtRisk::unknown())
    }

    /// Returns the next delivery time of each queue that has one, by the name of the queue.
    #[boxed]
    pub async fn next_due_times(&self, queue: Option<&str>) -> BTreeMap<String, i64> {
        let call = GetSchedules { queue: queue.map(str::to_owned), counts_risks: false };
        let mut times = BTreeMap::new();
        for ScheduleStatus { queue, next_due_ms, .. } in self.gather_schedules(call).await {
            let Some(next_due_ms) = next_due_ms else { continue };
            let time = times.entry(queue).or_insert(next_due_ms);
            *time = next_due_ms.min(*time);
        }
        times
    }

    /// Returns a warning for each queue and topic in which retention is about to remove jobs, or
    /// a maximum compaction lag can.
    #[boxed]
    pub async fn schedule_warnings(&self) -> Vec<String> {
        let mut totals: BTreeMap<(String, String), u64> = BTreeMap::new();
        for status in self.gather_schedules(GetSchedules { queue: None, counts_risks: true }).await
        {
            *totals.entry((status.queue, status.topic)).or_default() += status.at_risk;
        }
        let image = self.router.image();
        let mut warnings = Vec::new();
        for ((queue, topic), jobs) in totals {
            if jobs > 0 {
                warnings.push(format!(
                    "the retention of topic {topic} may remove {jobs} of the scheduled jobs of queue {queue} before their time; raise its retention.ms or retention.bytes"
                ));
            }
            // Warn about compaction without a count, because it can remove a job before a queue
            // reads it.
            let stored = TopicName::new(&topic).ok().and_then(|name| image.topic(&name).ok());
            let has_deadline =
                |it: &Settings| it.cleaning().is_some() && it.compaction_lag().max_ms.is_some();
            if stored.is_some_and(|stored| has_deadline(&stored.settings)) {
                warnings.push(format!(
                    "the compaction of topic {topic} removes each scheduled job of queue {queue} that has a later record with its key; remove its max.compaction.lag.ms"
                ));
            }
        }
        warnings
    }

    async fn gather_schedules(&self, call: GetSchedules) -> Vec<ScheduleStatus> {
        let image = self.router.image();
        if image.queues().next().is_none() {
            return Vec::new();
        }
        let deadline = Instant::now() + STATUS_TIMEOUT + REPLY_TIME;
        let calls: Vec<_> =
            image.brokers().map(|it| self.call_broker(it.id, call.clone(), deadline)).collect();
        join_all(calls).await.into_iter().flatten().flatten().collect()
    }

    /// Counts the jobs among `ranges` that are not due yet and are removed before they are.
    async fn count_removed(
        &self,
        leader: &QueueLeader,
        ranges: Vec<TimedRange>,
        (removals, removes_parked): (&Removals, bool),
        deadline: Instant,
    ) -> JobsAtRisk {
        let now_ms = leader.wall_ms();
        let endangered = |(offsets, last_due_ms): TimedRange| {
            let end = offsets.end.min(removals.end_before(last_due_ms));
            (last_due_ms > now_ms).then_some(offsets.start..end)
        };
        let ranges = ranges.into_iter().filter_map(endangered).collect();
        let mut jobs = 0;
        let visited = self.visit_jobs(leader, ranges, deadline, |dispatcher, job| {
            let is_removed = job.slot.due_ms > now_ms.max(removals.time_of(job.slot.offset));
            let is_kept = !removes_parked && dispatcher.is_parked(job.slot.offset);
            jobs += u64::from(is_removed && !is_kept && dispatcher.is_waiting(job.slot));
        });
        let is_complete = visited.await.is_ok();
        counted(jobs, is_complete)
    }

    /// Counts the jobs that the retention of a leader's topic is about to remove. Of the backlog,
    /// it searches only the local part, and only until `backlog_deadline`.
    async fn count_endangered(
        &self,
        leader: &QueueLeader,
        backlog_deadline: Instant,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let (spans, (mut unread, latest_ms)) = search_ranges(leader);
        if spans.is_empty() && unread.is_empty() {
            return Ok(0);
        }
        let Retention { ms, bytes } =
            self.router.image().topic(&leader.partition.topic)?.settings.chosen_retention();
        let early = Retention { ms, bytes: bytes.map(|limit| limit / 100 * WARNING_PERCENT) };
        let removals = removals_of(leader, early).await?;
        unread.start = unread.start.max(leader.log.local_start());
        let backlog = vec![(unread, latest_ms)];
        let removal = (&removals, ms.is_some());
        let in_backlog = self.count_removed(leader, backlog, removal, backlog_deadline).await;
        Ok(in_backlog.jobs + self.count_removed(leader, spans, removal, deadline).await.jobs)
    }
}

impl Serve<CountAtRisk> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: CountAtRisk,
        deadline: Instant,
    ) -> Result<JobsAtRisk, NotServed> {
        let leader = self.current_leader(&call.queue, target)?;
        let removals = match call.removal {
            Removal::Below(end) => Removals::below(end),
            Removal::Retention { ms, bytes } => {
                removals_of(&leader, Retention { ms, bytes }).await?
            }
        };
        let deadline = deadline - REPLY_TIME;
        let patience = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        let is_stable = leader.await_stable(removals.end_before(i64::MAX), patience).await;
        let (mut ranges, unread) = search_ranges(&leader);
        ranges.push(unread);
        let count = self
            .count_removed(&leader, ranges, (&removals, call.removal.removes_parked()), deadline)
            .await;
        Ok(counted(count.jobs, count.is_complete && is_stable))
    }
}

impl Serve<GetSchedules> for Queues {
    async fn serve(
        &self,
        _: &Target,
        call: GetSchedules,
        _: Instant,
    ) -> Result<Vec<ScheduleStatus>, NotServed> {
        let image = self.router.image();
        let queues = image.queues().filter(|it| call.queue.as_ref().is_none_or(|q| *q == it.name));
        let leaders: Vec<_> = queues.flat_map(|queue| self.local_leaders(queue)).collect();
        let deadline = Instant::now() + STATUS_TIMEOUT;
        let backlog_deadline = Instant::now() + BACKLOG_TIME;
        let mut statuses = Vec::new();
        for leader in leaders {
            let mut at_risk = 0;
            if call.counts_risks {
                let count = Box::pin(self.count_endangered(&leader, backlog_deadline, deadline));
                // Ignore an error, because the health report lists an unreadable partition
                // separately.
                at_risk = count.await.unwrap_or(0);
            }
            let next_due_ms = leader.update(|dispatcher, _| dispatcher.next_due_ms());
            if next_due_ms.is_some() || at_risk > 0 {
                let (queue, topic) =
                    (leader.queue_name.clone(), leader.partition.topic.to_string());
                statuses.push(ScheduleStatus { queue, topic, next_due_ms, at_risk });
            }
        }
        Ok(statuses)
    }
}

/// A range of offsets, and an upper bound on the delivery times in it.
type TimedRange = (Range<u64>, i64);

/// Returns the ranges of a leader's schedule, and its unread one.
fn search_ranges(leader: &QueueLeader) -> (Vec<TimedRange>, TimedRange) {
    let latest_ms = leader.wall_ms().saturating_add_unsigned(SCHEDULE_MS_MAX);
    leader.update(|dispatcher, end| {
        (dispatcher.scheduled_ranges().collect(), (dispatcher.unread(end).offsets, latest_ms))
    })
}

fn counted(jobs: u64, is_complete: bool) -> JobsAtRisk {
    let mut count = JobsAtRisk::default();
    count.jobs = jobs;
    count.is_complete = is_complete;
    count
}

async fn removals_of(leader: &QueueLeader, retention: Retention) -> Result<Removals, Error> {
    replicas::removals_of(&leader.replica, &leader.log.tier().snapshot(), retention).await
}
