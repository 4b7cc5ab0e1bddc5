//! The guard of all changes that can destroy data. Every interface calls it before such a change,
//! and has no rules of its own.
//!
//! ```text
//!   scope    which records a change reaches, from the metadata
//!   mod      looks up the state of those partitions and of their readers
//!   losses   what that destroys, and whether the request accepts it
//! ```
//!
//! The guard is a check and not a lock: it does not see work that arrives between its count and
//! the change.

mod losses;
mod scope;

pub use losses::Consent;
pub use scope::{GuardedChange, NewStarts};

use futures::{StreamExt, stream};
use losses::{Amount, Effect, LogState, PartitionState, QueueState, Severity, Tally};
use protocol::TopicPartition;
use protocol::api::{Impact, JobsAtRisk, LossKind, QueuePartitionView};
use protocol::batch::RecordBatch;
use scope::{Cut, End, ParkedFate, Scope, shorter_offset_retention};
use server_broker::cluster::Cluster;
use server_broker::groups::ConsumerGroups;
use server_broker::queues::Queues;
use server_broker::replicas::{Fetch, Replicas};
use server_broker::routing::{ConfirmedImage, Router};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::maps::CollectMap;
use server_core::metadata::{Image, Queue};
use server_core::partition::{FetchFrom, Freshness};
use server_core::queue::ParkedCount;
use server_core::security::{Operation, Permissions, ResourceKind};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Lowering a retention counts as destroying the records or offsets that it would remove within
/// this time. A shorter horizon would miss a backlog that waits overnight, and without a horizon
/// all records would count.
const RETENTION_HORIZON: Duration = Duration::from_hours(24);
/// The time for the lookups of all readers, and again for those of all partitions.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of partitions that are looked up concurrently.
const LOOKUPS_IN_FLIGHT_MAX: usize = 32;
/// The maximum decompressed size of a batch that is searched for keys.
const SAMPLE_BYTES_MAX: usize = 1 << 20;

/// Reports what changes would destroy, and refuses them unless the request accepts that.
pub struct Guard {
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    replicas: Arc<Replicas>,
    groups: Arc<ConsumerGroups>,
    queues: Arc<Queues>,
}

/// The readers of the partitions in a scope.
#[derive(Default)]
struct Readers {
    /// The responding partitions of each queue, by topic and partition.
    queues: BTreeMap<String, BTreeMap<(String, u32), QueuePartitionView>>,
    /// The next offset of each group in each partition, unless a coordinator did not respond.
    groups: Option<BTreeMap<TopicPartition, BTreeMap<String, u64>>>,
}

impl Readers {
    fn row(&self, queue: &str, at: &TopicPartition) -> Option<&QueuePartitionView> {
        self.queues.get(queue)?.get(&(at.topic.to_string(), at.partition.0))
    }
}

impl Guard {
    pub(crate) fn new(
        router: Arc<Router>,
        cluster: Arc<Cluster>,
        replicas: Arc<Replicas>,
        groups: Arc<ConsumerGroups>,
        queues: Arc<Queues>,
    ) -> Self {
        Self { router, cluster, replicas, groups, queues }
    }

    /// Brings this node's metadata up to date. A caller that builds its changes from the metadata
    /// must call this first, or it may not know that it changes a queue at all.
    pub async fn confirm_metadata(&self) -> Result<(), Error> {
        self.confirm_image().await.map(drop)
    }

    async fn confirm_image(&self) -> Result<ConfirmedImage, Error> {
        self.router.confirm_image(Instant::now() + LOOKUP_TIMEOUT).await
    }

    /// Returns everything that `changes` would destroy, as far as `permissions` may describe it.
    pub async fn preview(
        &self,
        changes: &[GuardedChange],
        permissions: &Permissions,
    ) -> Result<Impact, Error> {
        Box::pin(self.assess(changes, Severity::Records, permissions)).await
    }

    /// Fails unless `consent` covers what `changes` would destroy. Returns the scheduled jobs that
    /// they would destroy.
    pub async fn admit(
        &self,
        changes: &[GuardedChange],
        consent: Consent<'_>,
        permissions: &Permissions,
    ) -> Result<JobsAtRisk, Error> {
        if consent == Consent::All {
            return Box::pin(self.scheduled_jobs(changes, permissions)).await;
        }
        let impact = Box::pin(self.assess(changes, consent.counts_from(), permissions)).await?;
        losses::admit(&impact, consent)?;
        Ok(impact.scheduled_jobs())
    }

    /// Fails if a request of Kafka's protocol or of the REST Proxy would destroy jobs.
    #[boxed]
    pub async fn admit_as_in_kafka(
        &self,
        change: GuardedChange,
        permissions: &Permissions,
    ) -> Result<(), Error> {
        self.admit(&[change], Consent::AsInKafka, permissions).await.map(drop)
    }

    /// Counts the scheduled jobs that `changes` take away. Only their queues are asked, so no
    /// other reader or partition can delay a request that accepts every loss.
    async fn scheduled_jobs(
        &self,
        changes: &[GuardedChange],
        permissions: &Permissions,
    ) -> Result<JobsAtRisk, Error> {
        let image = self.confirm_image().await?;
        let mut cuts = self.scope(&image, changes)?.cuts;
        cuts.retain(|it| {
            permissions.may(Operation::Describe, ResourceKind::Topic, it.at.topic.as_str())
        });
        let mut lookups: Vec<(String, Cut)> = Vec::new();
        for cut in &cuts {
            for queue in image.queues() {
                if concerns(cut, queue) && cut.effect.takes_scheduled_jobs() {
                    lookups.push((queue.name.clone(), cut.clone()));
                }
            }
        }
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let counts = stream::iter(lookups).map(|(queue, cut)| async move {
            let removal = cut.end.removal();
            let mut count = self.queues.count_scheduled(&queue, &cut.at, removal, deadline).await;
            count.is_complete &= count.jobs == 0 || !cut.is_upper_bound();
            count
        });
        let counts: Vec<JobsAtRisk> = counts.in_any_order(LOOKUPS_IN_FLIGHT_MAX).collect().await;
        Ok(counts.into_iter().sum())
    }

    async fn assess(
        &self,
        changes: &[GuardedChange],
        lowest: Severity,
        permissions: &Permissions,
    ) -> Result<Impact, Error> {
        let image = self.confirm_image().await?;
        let Scope { cuts, certain: mut tallies, offset_retention, subject } =
            self.scope(&image, changes)?;
        let readers = Box::pin(self.readers(&image, &cuts, lowest)).await;
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let (image, readers) = (&*image, &readers);
        let counts = stream::iter(cuts).map(|cut| async move {
            let (tallies, open) = futures::join!(
                Box::pin(self.tally(image, &cut, readers, lowest, deadline)),
                Box::pin(self.tally_open_transactions(&cut, lowest, deadline)),
            );
            let with_topic = |tally: Tally| (Some(cut.at.topic.to_string()), tally);
            tallies.into_iter().chain(open).map(with_topic).collect::<Vec<_>>()
        });
        tallies.extend(counts.in_any_order(LOOKUPS_IN_FLIGHT_MAX).concat().await);
        if let Some(retention) = offset_retention {
            // Report one sum for each group, which bounds the response.
            let unread = Box::pin(self.tally_expiring_offsets(retention, permissions)).await;
            tallies.extend(unread.into_iter().map(|tally| (None, tally)));
        }
        tallies.retain(|(_, tally)| Severity::of(tally.kind) >= lowest);
        // Check the scope again, because a topic or queue may have been created or recreated during
        // the lookups.
        let after = self.confirm_image().await?;
        let later = self.scope(&after, changes)?;
        let is_new = |queue: &&Arc<Queue>| !image.has_queue(&queue.name);
        let mut new_queues = after.queues().filter(is_new);
        if later.subject != subject
            || new_queues.any(|queue| later.cuts.iter().any(|cut| concerns(cut, queue)))
        {
            let message = "a topic or queue was created or reset during the request";
            return Err(Error::new(ErrorKind::NotReady, message));
        }
        let sees = |kind, name: &str| permissions.may(Operation::Describe, kind, name);
        Ok(losses::impact(&subject, tallies, sees))
    }

    fn scope(&self, image: &ConfirmedImage, changes: &[GuardedChange]) -> Result<Scope, Error> {
        let mut scope = Scope::default();
        for change in changes {
            scope.add(image, change, |name, changes| {
                self.cluster.settings_after(image.topic(name)?, changes)
            })?;
            if let GuardedChange::ClusterSettings(settings) = change {
                let current = self.cluster.config_after(&BTreeMap::new())?.offset_retention;
                let planned = self.cluster.config_after(settings)?.offset_retention;
                scope.offset_retention = shorter_offset_retention(current, planned);
            }
        }
        Ok(scope)
    }

    /// Counts the unread records behind the offsets that `retention` deletes within
    /// [`RETENTION_HORIZON`].
    async fn tally_expiring_offsets(
        &self,
        retention: Duration,
        permissions: &Permissions,
    ) -> Vec<Tally> {
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let used_by_ms =
            self.cluster.liveness().now_ms().saturating_add(ms(RETENTION_HORIZON) - ms(retention));
        let lookup = self.groups.expiring_offsets(used_by_ms, Instant::now() + LOOKUP_TIMEOUT);
        let Ok(partitions) = lookup.await else {
            return vec![Tally {
                kind: LossKind::Unread,
                reader: None,
                amount: Amount::Unknown,
                has_dead: false,
            }];
        };
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let counts = stream::iter(partitions).map(|(at, groups)| async move {
            let offsets: Vec<u64> = groups.values().copied().chain([u64::MAX]).collect();
            let log = timeout_at(deadline, Box::pin(self.log_state(&at, offsets))).await;
            let log = log.ok().and_then(Result::ok);
            let state = PartitionState { log, groups: Some(groups), ..PartitionState::default() };
            let mut tallies = losses::tally(&Effect::OffsetsExpire, u64::MAX, &state);
            if !permissions.may(Operation::Describe, ResourceKind::Topic, at.topic.as_str()) {
                for tally in &mut tallies {
                    tally.amount = Amount::Unknown;
                }
            }
            tallies
        });
        counts.in_any_order(LOOKUPS_IN_FLIGHT_MAX).concat().await
    }

    async fn readers(&self, image: &Image, cuts: &[Cut], lowest: Severity) -> Readers {
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let queues: Vec<Arc<Queue>> = image
            .queues()
            .filter(|queue| cuts.iter().any(|cut| concerns(cut, queue)))
            .cloned()
            .collect();
        let queues = stream::iter(queues).map(|queue| async move {
            let view = timeout_at(deadline, self.queues.describe(&queue)).await;
            let rows = view.map_or_default(|view| view.partitions).into_iter();
            let rows = rows.map(|row| ((row.topic.clone(), row.partition), row));
            (queue.name.clone(), rows.collect_map())
        });
        let has_groups = |cut: &&Cut| {
            cut.effect.concerns_all_groups() || matches!(cut.effect, Effect::GroupSkips(_))
        };
        let partitions: BTreeMap<_, _> =
            cuts.iter().filter(has_groups).map(|cut| (cut.at.clone(), cut.topic_id)).collect_map();
        let only = cuts.iter().find_map(|cut| {
            if let Effect::GroupSkips(group) = &cut.effect { Some(group.as_str()) } else { None }
        });
        let groups = async {
            if lowest > Severity::Work || partitions.is_empty() {
                return Some(BTreeMap::new());
            }
            timeout_at(deadline, self.groups.next_offsets(partitions, only)).await.ok()?.ok()
        };
        let (queues, groups) =
            futures::join!(queues.in_any_order(LOOKUPS_IN_FLIGHT_MAX).collect(), groups);
        Readers { queues, groups }
    }

    async fn tally(
        &self,
        image: &Image,
        cut: &Cut,
        readers: &Readers,
        lowest: Severity,
        deadline: Instant,
    ) -> Vec<Tally> {
        let Cut { at, effect, .. } = cut;
        if let Effect::DeadReleased(name) = effect {
            let selected = if cut.end == End::Offset(u64::MAX) { u64::MAX } else { 1 };
            let dead = readers.row(name, at).map(|row| row.counts.dead.min(selected));
            let amount = dead.map_or(Amount::Unknown, Amount::UpTo);
            let tally =
                Tally { kind: LossKind::Jobs, reader: Some(name.clone()), amount, has_dead: true };
            return Vec::from_iter((dead != Some(0)).then_some(tally));
        }
        let queues: Vec<&Arc<Queue>> = image.queues().filter(|it| concerns(cut, it)).collect();
        let groups = readers.groups.as_ref().map(|all| all.get(at).cloned().unwrap_or_default());
        let has_own_loss = match effect {
            Effect::KeysMove { is_compacted: true } => lowest <= Severity::Work,
            Effect::Removal | Effect::Expiry(_) | Effect::KeysMove { .. } => {
                lowest == Severity::Records
            }
            Effect::QueueSkips(_)
            | Effect::DeadReleased(_)
            | Effect::GroupSkips(_)
            | Effect::OffsetsExpire => false,
        };
        let mut state = PartitionState { groups, ..PartitionState::default() };
        if !has_own_loss
            && queues.is_empty()
            && state.groups.as_ref().is_some_and(BTreeMap::is_empty)
        {
            return Vec::new();
        }
        let end = match cut.end {
            End::Offset(end) => end,
            End::Retention(retention) => {
                let end = self.replicas.expiry_end(at, retention, RETENTION_HORIZON, deadline);
                // If the leader does not respond, any record may expire.
                end.await.unwrap_or(u64::MAX)
            }
        };
        for queue in queues {
            let row = readers.row(&queue.name, at);
            state.queues.push(Box::pin(self.queue_state(queue, cut, row, deadline)).await);
        }
        let firsts = state.queues.iter().filter_map(|queue| Some(queue.backlog?.0));
        let nexts = state.groups.iter().flat_map(BTreeMap::values).copied();
        let offsets = firsts.chain(nexts).chain([0, end, u64::MAX]).collect();
        let log = timeout_at(deadline, Box::pin(self.log_state(at, offsets))).await;
        state.log = log.ok().and_then(Result::ok);
        if lowest == Severity::Records && *effect == (Effect::KeysMove { is_compacted: false }) {
            let sample = timeout_at(deadline, Box::pin(self.may_have_keys(at))).await;
            state.may_have_keys = sample.unwrap_or(true);
        }
        losses::tally(effect, end, &state)
    }

    async fn tally_open_transactions(
        &self,
        cut: &Cut,
        lowest: Severity,
        deadline: Instant,
    ) -> Option<Tally> {
        let Cut { at, end: End::Offset(end), effect: Effect::Removal, .. } = cut else {
            return None;
        };
        if lowest > Severity::of(LossKind::OpenTransactions) {
            return None;
        }
        // Every trim waits for this lookup, so it must not depend on followers, whose full disks
        // may be the reason for the trim.
        let ends = self.replicas.stable_ends(&at.topic, at.partition, Freshness::Leader);
        let ends = timeout_at(deadline, ends).await.ok().and_then(Result::ok);
        let unstable = ends.map(|it| it.last_stable_offset..it.ends.high_watermark);
        losses::tally_open_transactions(*end, unstable)
    }

    /// Looks up a queue in the partition of a cut. `row` is `None` if its leader did not respond.
    async fn queue_state(
        &self,
        queue: &Queue,
        cut: &Cut,
        row: Option<&QueuePartitionView>,
        deadline: Instant,
    ) -> QueueState {
        let Cut { at, effect, end, .. } = cut;
        let has_dead = row.is_some_and(|row| holds_dead_jobs(queue, row));
        let jobs = row.map(|it| it.counts.backlog() + if has_dead { it.counts.dead } else { 0 });
        let parked = match jobs {
            None => None,
            Some(0) => Some(ParkedCount::default()),
            Some(_) => self.queues.count_parked(&queue.name, at, deadline).await.ok(),
        };
        let first = match (row, parked) {
            (Some(_), Some(parked)) if parked.jobs > 0 => Some(parked.first_needed),
            (Some(row), Some(_)) if has_dead => {
                let first_dead = self.queues.first_dead(&queue.name, at, deadline).await.ok();
                first_dead.map(|dead| dead.unwrap_or(u64::MAX).min(row.start_offset))
            }
            (Some(row), Some(_)) => Some(row.start_offset),
            (None, _) | (_, None) => None,
        };
        let in_log = jobs.zip(parked).map(|(jobs, parked)| jobs.saturating_sub(parked.jobs));
        let mut scheduled = JobsAtRisk::default();
        if effect.takes_scheduled_jobs() {
            scheduled = self.queues.count_scheduled(&queue.name, at, end.removal(), deadline).await;
        }
        let parked = match (cut.parked_fate(), parked) {
            (ParkedFate::Kept, _) | (_, Some(ParkedCount { jobs: 0, .. })) => Amount::Exactly(0),
            (_, None) => Amount::Unknown,
            (ParkedFate::Lost, Some(parked)) => Amount::Exactly(parked.jobs),
            (ParkedFate::Forgotten, Some(parked)) => {
                scheduled.jobs += parked.scheduled;
                Amount::UpTo(parked.jobs)
            }
        };
        let (name, is_ordered) = (queue.name.clone(), is_ordered(queue));
        QueueState { name, is_ordered, backlog: first.zip(in_log), parked, has_dead, scheduled }
    }

    async fn log_state(&self, at: &TopicPartition, offsets: Vec<u64>) -> Result<LogState, Error> {
        let ends = self.replicas.stable_ends(&at.topic, at.partition, Freshness::Linearizable);
        let ends = ends.await?;
        let counted = self.replicas.count_from_each(at, offsets.clone()).await?;
        Ok(LogState {
            records_from: offsets.into_iter().zip(counted.records).collect(),
            unstable: ends.last_stable_offset..ends.ends.high_watermark,
        })
    }

    /// Returns false if the first and the last batch of a partition have no keys.
    async fn may_have_keys(&self, at: &TopicPartition) -> bool {
        let has_keys = |batch: &RecordBatch| {
            let records = batch.decode(SAMPLE_BYTES_MAX);
            !batch.is_control()
                && records.map_or(true, |records| {
                    records.iter().any(|record| record.map_or(true, |it| it.key.is_some()))
                })
        };
        for from in [FetchFrom::Last(1), FetchFrom::Earliest] {
            let fetch = Fetch {
                topic: at.topic.clone(),
                partition: at.partition,
                from,
                bytes_max: 1,
                bytes_min: 0,
                wait: Duration::ZERO,
                freshness: Freshness::Leader,
            };
            if self
                .replicas
                .fetch(fetch)
                .await
                .map_or(true, |fetched| fetched.batches.iter().any(has_keys))
            {
                return true;
            }
        }
        false
    }
}

fn concerns(cut: &Cut, queue: &Queue) -> bool {
    queue.topics.contains_key(&cut.topic_id)
        && cut.effect.concerns_queue(&queue.name, is_ordered(queue))
}

/// Returns whether a partition has the only copies of some dead jobs.
fn holds_dead_jobs(queue: &Queue, row: &QueuePartitionView) -> bool {
    row.counts.dead > 0 && !queue.settings.keeps_dead_letters()
}

fn is_ordered(queue: &Queue) -> bool {
    queue.settings.config().order_by_key == Some(true)
}
