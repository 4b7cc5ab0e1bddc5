//! The routes that deliver finished records again, and the one that discards dead records instead.

use super::queue::QueueDescription;
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{QueryParams, QueuePath};
use crate::native::guard::{GuardParams, Guarded};
use crate::native::time::Time;
use crate::native::topic::TimeParams;
use crate::records::topic_partition;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::{PartitionId, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use server_admin::GuardedChange;
use server_broker::{FetchFrom, QueueEdit};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, Queue};
use server_core::security::Operation;
use std::collections::BTreeMap;
use std::ops::Range;

/// One of the two ends of a partition.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum QueueStart {
    /// The log start offset.
    Earliest,
    /// The last stable offset.
    Latest,
}

/// The offset at which a queue starts in a partition.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueOffset {
    /// The topic of the partition.
    topic: String,
    /// The number of the partition.
    partition: u32,
    /// The first offset to deliver. One outside the log is moved to its nearer end.
    offset: u64,
}

/// A request to reset a queue. It has exactly one of `to`, `timestamp` and `offsets`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueReset {
    /// Start at this end of each partition.
    to: Option<QueueStart>,
    /// Start at the first record at or after this time.
    timestamp: Option<Time>,
    /// Limits `to` or `timestamp` to one topic.
    topic: Option<String>,
    /// Start at these offsets. Other partitions do not change.
    offsets: Option<Vec<QueueOffset>>,
}

/// A selection of dead records. Defaults to all of them.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueRedrive {
    /// The topic of `partition`.
    topic: Option<String>,
    /// Only the records of this partition.
    partition: Option<u32>,
    /// Only the record at this offset of the partition.
    offset: Option<u64>,
}

/// The result of a redrive.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct QueueRedriven {
    /// The number of records that will be delivered again.
    redriven: u64,
}

/// The result of a discard.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct QueueDiscarded {
    /// The number of dead records that the queue has forgotten.
    discarded: u64,
}

impl QueueRedrive {
    /// Returns the selected partition and offset, if the caller may read them.
    fn selection(
        &self,
        principal: &RequestPrincipal,
    ) -> Result<Option<(TopicPartition, Option<u64>)>, Error> {
        match (&self.topic, self.partition, self.offset) {
            (None, None, None) => Ok(None),
            (Some(topic), Some(partition), offset) => {
                let partition = topic_partition(topic, partition)?;
                principal.check_topic(Operation::Read, topic)?;
                Ok(Some((partition, offset)))
            }
            _ => Err(invalid("specify both topic and partition, or no field for all dead records")),
        }
    }
}

fn with_range((at, offset): (TopicPartition, Option<u64>)) -> (TopicPartition, Range<u64>) {
    (at, offset.map_or(0..u64::MAX, |it| it..it.saturating_add(1)))
}

type Positions = BTreeMap<TopicPartition, FetchFrom>;

impl From<QueueStart> for FetchFrom {
    fn from(start: QueueStart) -> Self {
        match start {
            QueueStart::Earliest => Self::Earliest,
            QueueStart::Latest => Self::Latest,
        }
    }
}

/// Validates a list of offsets.
pub(super) fn positions(offsets: &[QueueOffset]) -> Result<Positions, Error> {
    let mut positions = Positions::new();
    for QueueOffset { topic, partition, offset } in offsets {
        if positions
            .insert(topic_partition(topic, *partition)?, FetchFrom::Offset(*offset))
            .is_some()
        {
            return Err(invalid(&format!("offsets lists {topic}-{partition} twice")));
        }
    }
    Ok(positions)
}

impl QueueReset {
    fn positions(&self, image: &Image, queue: &Queue) -> Result<Positions, Error> {
        let from = match (self.to, &self.timestamp, &self.offsets) {
            (Some(start), None, None) => start.into(),
            (None, Some(time), None) => FetchFrom::Timestamp(time.to_millis()?),
            (None, None, Some(offsets)) if self.topic.is_none() => return positions(offsets),
            _ => {
                return Err(invalid(
                    "specify exactly one of to, timestamp and offsets; topic goes with the first two",
                ));
            }
        };
        let only = self.topic.as_deref().map(TopicName::new).transpose()?;
        let mut positions = Positions::new();
        for (name, topic) in queue.topics.keys().filter_map(|id| image.topic_of(*id)) {
            if only.as_ref().is_none_or(|only| only == name) {
                let partitions = (0..topic.partition_count()).map(PartitionId);
                positions
                    .extend(partitions.map(|it| (TopicPartition::new(name.clone(), it), from)));
            }
        }
        match only {
            Some(topic) if positions.is_empty() => {
                Err(invalid(&format!("queue {} does not read topic {topic}", queue.name)))
            }
            Some(_) | None => Ok(positions),
        }
    }
}

/// Delivers dead records again, with new delivery counts.
///
/// The records are read from the queue's own topics. Their dead letters stay in the dead-letter
/// topic.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/redrive", tag = "queues", params(QueuePath, TimeParams),
    request_body = QueueRedrive,
    responses((status = 200, description = "The records are ready", body = QueueRedriven))
)]
pub(super) async fn redrive(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(request): JsonBody<QueueRedrive>,
) -> Result<Json<QueueRedriven>, Error> {
    let queue = principal.readable_queue(&state, name.as_str())?;
    let only = request.selection(&principal)?.map(with_range);
    let redriven =
        state.broker.queues().redrive(&queue, only, state.deadline(query.timeout_ms)?).await?;
    Ok(Json(QueueRedriven { redriven }))
}

/// Forgets dead records, so that they can no longer be redriven.
///
/// Their records and dead letters stay in their topics. A dry run discards nothing.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/discard", tag = "queues", params(QueuePath, GuardParams),
    request_body = QueueRedrive,
    responses((status = 200, description = "The records are forgotten", body = QueueDiscarded))
)]
pub(super) async fn discard(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    query: GuardParams,
    JsonBody(request): JsonBody<QueueRedrive>,
) -> Result<Json<Guarded<QueueDiscarded>>, Error> {
    let queue = principal.readable_queue(&state, name.as_str())?;
    let only = request.selection(&principal)?;
    let deadline = state.deadline(query.timeout_ms)?;
    let change = GuardedChange::DiscardDead(name, only.clone());
    let report = query.check(&state, &principal, &[change]).await?;
    let mut discarded = 0;
    if !query.is_dry_run() {
        discarded = state.broker.queues().discard(&queue, only.map(with_range), deadline).await?;
    }
    Ok(report.with(QueueDiscarded { discarded }))
}

/// Restarts a queue at another position.
///
/// The affected partitions lose their locks, delivery counts, dead records, cancellations and
/// totals. A dry run returns the unchanged queue.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/reset", tag = "queues", params(QueuePath, GuardParams),
    request_body = QueueReset,
    responses((status = 200, description = "The queue after the reset", body = QueueDescription))
)]
pub(super) async fn reset(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    query: GuardParams,
    JsonBody(request): JsonBody<QueueReset>,
) -> Result<Json<Guarded<QueueDescription>>, Error> {
    let mut queue = principal.readable_queue(&state, name.as_str())?;
    let reset = request.positions(&state.broker.cluster().metadata(), &queue)?;
    principal.check_partitions(Operation::Read, reset.keys())?;
    let deadline = state.deadline(query.timeout_ms)?;
    let queues = state.broker.queues();
    let mut edit = QueueEdit { reset, validate_only: query.is_dry_run(), ..QueueEdit::default() };
    queues.validate(&name, &edit)?;
    let change = GuardedChange::ResetQueue(name.clone(), queues.fix_resets(&mut edit).await?);
    let report = query.check(&state, &principal, &[change]).await?;
    let changed = queues.edit(&name, edit, deadline).await?;
    if !query.is_dry_run() {
        queue = changed;
    }
    Ok(report.with(QueueDescription::of(&state, &principal, &queue).await))
}

fn invalid(message: &str) -> Error {
    Error::new(ErrorKind::InvalidRequest, message)
}
