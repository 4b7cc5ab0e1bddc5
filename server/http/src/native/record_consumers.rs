//! `GET /v1/topics/{topic}/partitions/{partition}/consumers`: the groups and queues that have
//! passed a record, and those that have not.

use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::records::Incarnation;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use futures::future::join;
use protocol::TopicPartition;
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::queue::RecordState;
use server_core::security::ResourceKind;
use uuid::Uuid;

/// The maximum number of groups in a response, and that of queues.
const LISTED_MAX: usize = 200;
const DEFAULT_TIMEOUT_MS: u64 = 5000;

/// The record to look up.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ConsumersParams {
    /// The offset of the record.
    #[param(example = 0)]
    offset: u64,
    /// The id of the topic that the record was read from. The request fails with 404 if the topic
    /// was recreated since.
    topic_id: Option<Uuid>,
    /// List only the groups and queues whose name contains this text.
    name: Option<String>,
    /// How long to wait for the coordinators and the partition's leader, in milliseconds. Defaults
    /// to 5000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// The consumers of a record that the caller may describe.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct RecordConsumers {
    /// Up to 200 groups that have committed in the partition or are assigned to it. Those that have
    /// not passed the record come first.
    groups: Vec<GroupAtRecord>,
    /// The number of groups beyond that limit.
    omitted_groups: usize,
    /// The number of coordinators that did not respond. Their groups are missing.
    unavailable_coordinators: usize,
    /// Up to 200 queues that read the topic, by name.
    queues: Vec<QueueAtRecord>,
    /// The number of queues beyond that limit.
    omitted_queues: usize,
    /// Why the states in the queues are unknown, if the partition's leader did not report them.
    queues_error: Option<String>,
}

/// The position of a group relative to a record.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct GroupAtRecord {
    /// The name of the group.
    group: String,
    /// The committed offset, or null if the group has none in the partition.
    committed: Option<u64>,
    /// Whether the committed offset is after the record. The group may also have skipped it.
    passed: bool,
}

/// The state of a record in a queue.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct QueueAtRecord {
    /// The name of the queue.
    queue: String,
    /// `before_start`, `waiting`, `scheduled`, `delayed`, `in_flight`, `dying`, `dead`,
    /// `cancelled`, `finished`, or `no_record` if the offset has no readable record. Null if
    /// unknown. `finished` includes dead and cancelled records that the queue has forgotten.
    #[schema(value_type = Option<String>)]
    state: Option<RecordState>,
    /// The number of deliveries, while the queue remembers it.
    delivery_count: Option<u16>,
    /// The end of the lock or the wait, in milliseconds since the Unix epoch.
    until: Option<i64>,
}

/// Reports which groups and queues have passed a record.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/partitions/{partition}/consumers", tag = "records",
    params(TopicPath, ("partition" = u32, Path, description = "The partition"), ConsumersParams),
    responses((status = 200, description = "The groups and queues", body = RecordConsumers))
)]
pub(super) async fn record_consumers(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<ConsumersParams>,
) -> Result<Json<RecordConsumers>, Error> {
    let ConsumersParams { offset, topic_id, name: name_part, timeout_ms } = query;
    let deadline = state.deadline(timeout_ms.or(Some(DEFAULT_TIMEOUT_MS)))?;
    let incarnation = Incarnation::of(&state, &topic)?;
    Incarnation::check(&state, &topic, topic_id)?;
    let image = state.broker.cluster().metadata();
    image.partition(&topic, partition)?;
    let at = TopicPartition::new(topic, partition);
    let is_listed = |name: &str| {
        name_part.as_deref().is_none_or(|part| name.contains(part))
            && principal.sees(ResourceKind::Group, name)
    };
    let mut names: Vec<String> = image
        .queues()
        .filter(|queue| queue.topics.contains_key(&incarnation.id) && is_listed(&queue.name))
        .map(|queue| queue.name.clone())
        .collect();
    let omitted_queues = truncate(&mut names);

    let (commits, progress) = join(
        state.broker.groups().partition_commits(&at, incarnation.id, deadline),
        state.broker.queues().record_progress(names.clone(), &at, offset, deadline),
    )
    .await;
    incarnation.confirm(&state, &at.topic)?;

    let commits = commits?;
    let unavailable_coordinators = commits.iter().filter(|it| it.is_none()).count();
    let commits = commits.into_iter().flatten().flatten().filter(|(name, _)| is_listed(name));
    let mut groups = groups_at(offset, commits);
    let queues = names.into_iter().map(|queue| {
        let known = progress.as_ref().ok().and_then(|progress| progress.get(&queue));
        QueueAtRecord {
            queue,
            state: known.map(|it| it.state),
            delivery_count: known.and_then(|it| it.deliveries),
            until: known.and_then(|it| it.until_ms),
        }
    });
    Ok(Json(RecordConsumers {
        omitted_groups: truncate(&mut groups),
        groups,
        unavailable_coordinators,
        queues: queues.collect(),
        omitted_queues,
        queues_error: progress.err().map(|error| error.message),
    }))
}

fn groups_at(
    offset: u64,
    commits: impl Iterator<Item = (String, Option<u64>)>,
) -> Vec<GroupAtRecord> {
    let row =
        |(group, committed)| GroupAtRecord { group, committed, passed: committed > Some(offset) };
    let mut groups: Vec<_> = commits.map(row).collect();
    groups.sort_unstable_by(|a, b| (a.passed, &a.group).cmp(&(b.passed, &b.group)));
    groups
}

/// Cuts a list to its limit, and returns the number of removed entries.
fn truncate<T>(list: &mut Vec<T>) -> usize {
    let omitted = list.len().saturating_sub(LISTED_MAX);
    list.truncate(LISTED_MAX);
    omitted
}
