//! Creates, changes, resets and deletes queues.

use super::Queues;
use super::settle::{CALLS_IN_FLIGHT_MAX, check_range};
use crate::cluster::{Change, QUEUE_TOPICS_MAX, QueueChange, QueueOffsets};
use crate::replicas::Fetch;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::Isolation;
use protocol::{PartitionId, TopicName, TopicPartition};
use server_core::config::share_defaults;
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::maps::CollectMap;
use server_core::metadata::{Image, Queue};
use server_core::partition::{FetchFrom, Freshness};
use server_core::queue::{InitialOffset, QueueSettings, SettingChanges, names};
use server_core::tasks::boxed;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A change to a queue, which takes effect as a whole or not at all.
#[derive(Debug, Clone, Default)]
pub struct QueueEdit {
    /// Whether the queue is created if it does not exist.
    pub creates: bool,
    /// The changes to its settings.
    pub settings: SettingChanges,
    /// The topics to add. A topic that the queue already reads keeps its progress.
    pub subscribe: BTreeSet<TopicName>,
    /// Where the queue starts in the added topics. The default is its `share.auto.offset.reset`.
    pub start: Option<FetchFrom>,
    /// The topics to remove, with their progress.
    pub unsubscribe: BTreeSet<TopicName>,
    /// The partitions that start again at a position, without their locks, counts and dead records.
    /// An offset outside the log is moved to its nearer end.
    pub reset: BTreeMap<TopicPartition, FetchFrom>,
    /// Whether the change is only validated.
    pub validate_only: bool,
}

impl Queues {
    /// Changes a queue and returns its new definition. The start offsets are fixed now, so the
    /// queue misses no record that is produced afterwards.
    #[boxed]
    pub async fn edit(
        &self,
        name: &GroupName,
        edit: QueueEdit,
        deadline: Instant,
    ) -> Result<Arc<Queue>, Error> {
        self.submit(name, edit, Change::Queue, deadline).await
    }

    /// Validates an edit against this node's metadata. It precedes the guard, so that nobody
    /// accepts the losses of an invalid change.
    pub fn validate(&self, name: &GroupName, edit: &QueueEdit) -> Result<(), Error> {
        self.cluster.check_caught_up()?;
        validated_change(&self.router.image(), name, edit).map(drop)
    }

    /// Replaces the positions to which an edit resets a queue with their offsets, so that the guard
    /// judges what is applied. Returns those offsets.
    #[boxed]
    pub async fn fix_resets(
        &self,
        edit: &mut QueueEdit,
    ) -> Result<BTreeMap<TopicPartition, u64>, Error> {
        let lookups = stream::iter(edit.reset.clone()).map(|(at, from)| async move {
            Box::pin(self.resolve(&at, from)).await.map(|offset| (at, offset))
        });
        let offsets: BTreeMap<TopicPartition, u64> =
            lookups.in_any_order(CALLS_IN_FLIGHT_MAX).try_collect().await?;
        edit.reset =
            offsets.iter().map(|(at, it)| (at.clone(), FetchFrom::Offset(*it))).collect_map();
        Ok(offsets)
    }

    /// Creates a queue, and fails if a different one has its name.
    #[boxed]
    pub async fn create(
        &self,
        name: &GroupName,
        edit: QueueEdit,
        deadline: Instant,
    ) -> Result<Arc<Queue>, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        if let Ok(queue) = image.queue(name.as_str()) {
            unresolved_change(&image, name, &edit)?.check_is_new(&image)?;
            return Ok(Arc::clone(queue));
        }
        self.submit(name, edit, Change::CreateQueue, deadline).await
    }

    /// Changes a queue for a Kafka client, with the cluster's defaults for share groups.
    #[boxed]
    pub async fn edit_share_group(
        &self,
        name: &GroupName,
        mut edit: QueueEdit,
        deadline: Instant,
    ) -> Result<Arc<Queue>, Error> {
        self.add_share_defaults(name, &mut edit);
        self.edit(name, edit, deadline).await
    }

    /// Applies the cluster's defaults for share groups to a queue that an edit creates, and to the
    /// settings that it resets.
    pub fn add_share_defaults(&self, name: &GroupName, edit: &mut QueueEdit) {
        let image = self.router.image();
        let is_new = !image.has_queue(name.as_str());
        for (setting, default) in share_defaults::of(image.settings()) {
            if is_new || edit.settings.contains_key(&setting) {
                edit.settings.entry(setting).or_default().get_or_insert(default);
            }
        }
    }

    /// Resolves the offsets of an edit, and sends it to the controller as the given kind of
    /// request.
    async fn submit(
        &self,
        name: &GroupName,
        edit: QueueEdit,
        request: fn(QueueChange) -> Change,
        deadline: Instant,
    ) -> Result<Arc<Queue>, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        let (mut change, planned) = validated_change(&image, name, &edit)?;
        let current = image.queue(name.as_str()).ok();
        if current.is_none() {
            Box::pin(self.check_name_is_free(&image, name)).await?;
        }
        let start = edit.start.unwrap_or_else(|| self.initial_position(&planned.settings));
        let mut starts = BTreeMap::new();
        for name in &edit.subscribe {
            let topic = image.topic(name)?;
            if current.is_some_and(|queue| queue.topics.contains_key(&topic.id)) {
                change.subscribe.remove(&topic.id);
            } else {
                let partitions = (0..topic.partition_count()).map(PartitionId);
                starts.extend(
                    partitions
                        .map(|partition| (TopicPartition::new(name.clone(), partition), start)),
                );
            }
        }
        change.subscribe.extend(self.resolve_all(&image, starts).await?);
        change.reset = self.resolve_all(&image, edit.reset).await?;
        if edit.validate_only {
            return change.applied_to(&image).map(Arc::new);
        }
        let result = Box::pin(self.cluster.change_and_propagate(request(change), deadline)).await?;
        if self.router.image().revision() < result.revision {
            let message =
                format!("queue {name} was changed, but this broker has not seen the change yet");
            return Err(Error::new(ErrorKind::OutcomeUnknown, message));
        }
        self.get(name.as_str())
    }

    /// Deletes a queue and its progress. Its topics keep their records.
    #[boxed]
    pub async fn delete(&self, name: &GroupName, deadline: Instant) -> Result<(), Error> {
        let change = Change::DeleteQueue(name.to_string());
        Box::pin(self.cluster.change_and_propagate(change, deadline)).await.map(drop)
    }

    /// Rejects the name of a consumer group, since both kinds share their names and ACLs.
    async fn check_name_is_free(&self, image: &Image, name: &GroupName) -> Result<(), Error> {
        if image.coordinators().next().is_none() {
            return Ok(());
        }
        match self.groups.members_with_hosts(name).await {
            Ok(_) => {
                let message = format!(
                    "{name} is a consumer group; delete it or choose another name for the queue"
                );
                Err(Error::new(ErrorKind::WrongGroupType, message))
            }
            Err(error) if error.kind == ErrorKind::UnknownGroup => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn initial_position(&self, settings: &QueueSettings) -> FetchFrom {
        match settings.get(names::INITIAL_OFFSET) {
            InitialOffset::Earliest => FetchFrom::Earliest,
            InitialOffset::Latest => FetchFrom::Latest,
            InitialOffset::Age(age) => {
                let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                FetchFrom::Timestamp(self.cluster.liveness().now_ms().saturating_sub(age_ms).max(0))
            }
        }
    }

    async fn resolve_all(
        &self,
        image: &Image,
        positions: BTreeMap<TopicPartition, FetchFrom>,
    ) -> Result<QueueOffsets, Error> {
        let lookups = stream::iter(positions)
            .map(|(at, from)| async move { (Box::pin(self.resolve(&at, from)).await, at) });
        let mut lookups = lookups.in_any_order(CALLS_IN_FLIGHT_MAX);
        let mut offsets = QueueOffsets::new();
        while let Some((offset, at)) = lookups.next().await {
            offsets.entry(image.topic(&at.topic)?.id).or_default().insert(at.partition.0, offset?);
        }
        Ok(offsets)
    }

    async fn resolve(&self, at: &TopicPartition, from: FetchFrom) -> Result<u64, Error> {
        let topic = at.topic.clone();
        let partition = at.partition;
        let freshness = Freshness::Linearizable;
        let stable = self.replicas.stable_ends(&topic, partition, freshness).await?;
        let offset = match from {
            FetchFrom::Earliest => 0,
            FetchFrom::Latest => stable.last_stable_offset,
            FetchFrom::Last(count) => {
                self.replicas.offset_of_last(at, count, Isolation::Committed).await?
            }
            FetchFrom::Offset(offset) => offset,
            FetchFrom::Timestamp(_) => {
                let fetch = Fetch {
                    topic,
                    partition,
                    from,
                    bytes_max: 1,
                    bytes_min: 0,
                    wait: Duration::ZERO,
                    freshness,
                };
                self.replicas.fetch(fetch).await?.from
            }
        };
        Ok(offset.min(stable.ends.high_watermark).max(stable.ends.log_start))
    }
}

/// Validates an edit. Returns its change and the resulting queue, both without the new offsets.
fn validated_change(
    image: &Image,
    name: &GroupName,
    edit: &QueueEdit,
) -> Result<(QueueChange, Queue), Error> {
    let change = unresolved_change(image, name, edit)?;
    let planned = change.applied_to(image)?;
    for at in edit.reset.keys() {
        if !planned.topics.contains_key(&image.partition(&at.topic, at.partition)?.0.id) {
            let message = format!("queue {name} does not read topic {}", at.topic);
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    }
    Ok((change, planned))
}

/// Returns the change for an edit without its offsets, which is enough to validate it.
fn unresolved_change(
    image: &Image,
    name: &GroupName,
    edit: &QueueEdit,
) -> Result<QueueChange, Error> {
    check_range("the number of topics", Some(edit.subscribe.len()), &(0..=QUEUE_TOPICS_MAX))?;
    let subscribe = edit.subscribe.iter().map(|name| Ok((image.topic(name)?.id, BTreeMap::new())));
    Ok(QueueChange {
        name: name.to_string(),
        creates: edit.creates,
        settings: edit.settings.clone(),
        subscribe: subscribe.collect::<Result<_, Error>>()?,
        unsubscribe: edit
            .unsubscribe
            .iter()
            .filter_map(|name| Some(image.topic(name).ok()?.id))
            .collect(),
        reset: QueueOffsets::new(),
    })
}
