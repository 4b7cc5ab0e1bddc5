//! `GET`, `PUT` and `DELETE /v1/groups/{group}/offsets`, and `POST …/members/{member}/offsets`: a
//! group's committed offsets.

use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::document::JsonBody;
use crate::extract::{GroupPath, MemberPath, QueryParams};
use crate::native::guard::GuardParams;
#[cfg(test)]
use crate::native::guard::Preview;
use crate::native::topic::TimeParams;
use crate::records::{Incarnation, parse_partition_list, topic_partition};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use protocol::TopicPartition;
use protocol::api::CommittedOffset;
use serde::{Deserialize, Serialize};
use server_admin::{GuardedChange, NewStarts};
use server_broker::{CommitOffsets, Confirmation, NewOffset};
use server_core::coordinator::{Committer, GroupName, MemberId};
use server_core::error::{Error, ErrorKind};
use server_core::security::{Operation, ResourceKind};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The committed offsets of a group.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Committed {
    /// The offsets, ordered by topic and partition.
    offsets: Vec<CommittedOffset>,
}

/// The query parameters that select partitions.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct PartitionFilterParams {
    /// The partitions, as `topic:partition,…`. Defaults to all partitions with a committed offset.
    #[param(example = "orders:0,orders:1")]
    partitions: Option<String>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// The query parameters of a deletion of offsets.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct DeletionParams {
    /// The partitions, as `topic:partition,…`. Defaults to all partitions with a committed offset.
    #[param(example = "orders:0,orders:1")]
    partitions: Option<String>,
    /// Change nothing, and report in `impact` what the deletion would destroy.
    dry_run: Option<bool>,
    /// The `confirm` of a dry run, which accepts the losses that it has shown.
    confirm: Option<String>,
    /// Accept any loss. Without this or `confirm`, the deletion fails with 409 if the group has
    /// unread records there.
    accept_loss: Option<bool>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// The query parameters of a member's commit.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct MemberCommitParams {
    /// The number of the last delivery that the client has processed. Required unless the body has
    /// offsets, which take precedence.
    delivery: Option<u64>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// Offsets to commit atomically.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Commit {
    /// The offsets to store.
    #[schema(min_items = 1)]
    offsets: Vec<CommitIn>,
    /// The committing member. If omitted, the commit is accepted only for partitions that are not
    /// assigned to a member.
    #[serde(default)]
    member_id: Option<String>,
    /// The generation that the member has acknowledged. If omitted, the generation is not checked.
    #[serde(default)]
    generation: Option<u32>,
}

/// A commit by a member. An empty body commits the records up to `delivery`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct MemberCommit {
    /// The offsets to store. Defaults to the offsets after the records up to `delivery`.
    offsets: Option<Vec<CommitIn>>,
    /// The generation that the member has acknowledged.
    generation: Option<u32>,
}

/// An offset to commit.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::native) struct CommitIn {
    /// The topic that the offset belongs to.
    topic: String,
    /// The number of the partition within its topic.
    partition: u32,
    /// The next offset to read.
    #[schema(maximum = 9_223_372_036_854_775_807_u64)]
    offset: u64,
    /// Arbitrary text to store with the offset.
    #[serde(default)]
    #[schema(max_length = 4096)]
    metadata: String,
    /// The leader epoch of the record before the offset.
    #[serde(default)]
    leader_epoch: Option<u64>,
    /// The id of the topic that the offset came from. The request fails with 404 if the topic was
    /// recreated since.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = "uuid")]
    topic_id: Option<Uuid>,
}

impl CommitIn {
    fn validate(self) -> Result<NewOffset, Error> {
        let Self { topic, partition, offset, metadata, leader_epoch, topic_id: _ } = self;
        if i64::try_from(offset).is_err() {
            let message = format!(
                "offset {offset} of {topic}-{partition} exceeds the largest possible offset"
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(NewOffset { at: topic_partition(&topic, partition)?, offset, metadata, leader_epoch })
    }
}

/// Validates the offsets of a commit, and checks that the caller may read their topics.
pub(in crate::native) fn validate_offsets(
    state: &HttpState,
    principal: &RequestPrincipal,
    offsets: Vec<CommitIn>,
) -> Result<Vec<NewOffset>, Error> {
    if offsets.is_empty() {
        let message = "no offsets: at least one is needed";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let topic_ids: Vec<_> = offsets.iter().map(|offset| offset.topic_id).collect();
    let offsets = offsets.into_iter().map(CommitIn::validate).collect::<Result<Vec<_>, _>>()?;
    let mut partitions = BTreeSet::new();
    if let Some(repeated) = offsets.iter().find(|offset| !partitions.insert(&offset.at)) {
        let message = format!("the offsets name {} twice", repeated.at);
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    principal.check_partitions(Operation::Read, partitions)?;
    for (offset, topic_id) in offsets.iter().zip(topic_ids) {
        Incarnation::check(state, &offset.at.topic, topic_id)?;
    }
    Ok(offsets)
}

/// Returns the partitions in which a group has committed offsets, of the topics that the caller may
/// describe.
pub(super) async fn visible_partitions(
    state: &HttpState,
    principal: &RequestPrincipal,
    group: &GroupName,
) -> Result<Vec<TopicPartition>, Error> {
    let rows = state.broker.groups().committed_offsets(group, None).await?;
    let visible = rows.iter().filter(|row| principal.sees(ResourceKind::Topic, &row.topic));
    visible.map(|row| topic_partition(&row.topic, row.partition)).collect()
}

/// Returns a group's committed offsets.
///
/// If a transaction is about to change one of them, the request waits briefly for it to end, and
/// then fails with the retriable error 50309.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}/offsets", tag = "groups",
    params(("group" = String, Path, description = "The group"), PartitionFilterParams),
    responses((status = 200, description = "The committed offsets; null for requested partitions that have none",
        body = Committed))
)]
pub(super) async fn committed(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    GroupPath(group): GroupPath,
    QueryParams(query): QueryParams<PartitionFilterParams>,
) -> Result<Json<Committed>, Error> {
    let partitions = query.partitions.as_deref().map(parse_partition_list).transpose()?;
    principal.check_partitions(Operation::Describe, partitions.iter().flatten())?;
    let offsets = state.broker.groups().committed_offsets(&group, partitions);
    let offsets = tokio::time::timeout_at(state.deadline(query.timeout_ms)?, offsets).await;
    let mut offsets = offsets.map_err(|_elapsed| {
        Error::new(ErrorKind::ReadTimedOut, "the coordinator did not respond in time")
    })??;
    offsets.retain(|offset| principal.sees(ResourceKind::Topic, &offset.topic));
    Ok(Json(Committed { offsets }))
}

/// Commits offsets, with or without a member.
#[openapi_macros::operation(
    put, path = "/v1/groups/{group}/offsets", tag = "groups",
    params(("group" = String, Path, description = "The group; created if it does not exist"), TimeParams),
    request_body = Commit,
    responses((status = 204, description = "The offsets were committed"))
)]
pub(super) async fn commit(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    GroupPath(group): GroupPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(Commit { offsets, member_id, generation }): JsonBody<Commit>,
) -> Result<StatusCode, Error> {
    let by = match member_id {
        Some(id) => Committer::Member { id: MemberId::new(&id)?, generation },
        None if generation.is_some() => {
            return Err(Error::new(ErrorKind::InvalidRequest, "generation needs a member_id"));
        }
        None => Committer::Nobody,
    };
    let commit =
        CommitOffsets { group, by, offsets: validate_offsets(&state, &principal, offsets)? };
    state.broker.groups().commit_offsets(commit, state.deadline(query.timeout_ms)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Deletes the committed offsets of partitions that are not assigned to a member.
#[openapi_macros::operation(
    delete, path = "/v1/groups/{group}/offsets", tag = "groups",
    params(("group" = String, Path, description = "The group"), DeletionParams),
    responses((status = 200, description = "The result of a dry run", body = Preview), (status = 204, description = "The offsets were deleted"))
)]
pub(super) async fn delete(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    GroupPath(group): GroupPath,
    QueryParams(query): QueryParams<DeletionParams>,
) -> Result<Response, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let partitions = if let Some(list) = query.partitions.as_deref() {
        parse_partition_list(list)?
    } else {
        visible_partitions(&state, &principal, &group).await?
    };
    principal.check_partitions(Operation::Read, &partitions)?;
    let change = forgetting(&state, &group, Some(&partitions)).await?;
    let deletion = state.broker.groups().delete_offsets(&group, partitions, deadline);
    let DeletionParams { dry_run, confirm, accept_loss, timeout_ms, .. } = query;
    let guard = GuardParams { dry_run, confirm, accept_loss, timeout_ms };
    guard.delete(&state, &principal, change, deletion).await
}

/// Returns the change that deletes all offsets of a group, or those of some partitions.
pub(super) async fn forgetting(
    state: &HttpState,
    group: &GroupName,
    only: Option<&[TopicPartition]>,
) -> Result<GuardedChange, Error> {
    let mut ends = NewStarts::new();
    let mut remaining = BTreeSet::new();
    for row in state.broker.groups().committed_offsets(group, None).await? {
        let at = topic_partition(&row.topic, row.partition)?;
        if only.is_none_or(|only| only.contains(&at)) {
            ends.insert(at, u64::MAX);
        } else {
            remaining.insert(at.topic);
        }
    }
    // With its last offset in a topic, the group also gives up the partitions without a commit.
    let image = state.broker.cluster().metadata();
    let topics: BTreeSet<_> = ends.keys().map(|at| at.topic.clone()).collect();
    for topic in topics.difference(&remaining) {
        for number in 0..image.topic(topic)?.partition_count() {
            ends.insert(topic_partition(topic.as_str(), number)?, u64::MAX);
        }
    }
    Ok(GuardedChange::MoveOffsets(group.clone(), ends))
}

/// Fails as the change itself would, so that nobody accepts its losses in vain.
pub(super) fn check_no_members(members: usize) -> Result<(), Error> {
    if members == 0 {
        return Ok(());
    }
    Err(Error::new(ErrorKind::GroupNotEmpty, format!("the group has members: {members}")))
}

/// Commits offsets as a member; an empty body commits the records up to `delivery`.
#[openapi_macros::operation(
    post, path = "/v1/groups/{group}/members/{member}/offsets", tag = "groups",
    params(
        ("group" = String, Path, description = "The group"),
        ("member" = String, Path, description = "The member"),
        MemberCommitParams
    ),
    request_body = MemberCommit,
    responses((status = 204, description = "The offsets were committed"))
)]
pub(super) async fn commit_as_member(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    MemberPath(group, member): MemberPath,
    QueryParams(query): QueryParams<MemberCommitParams>,
    uri: Uri,
    JsonBody(MemberCommit { offsets, generation }): JsonBody<MemberCommit>,
) -> Result<StatusCode, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    match (offsets, query.delivery) {
        (None, Some(_)) if generation.is_some() => {
            let message = "generation applies only to offsets, so nothing was committed";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        (None, Some(number)) => {
            principal.check_member(&state, &group, &member).await?;
            let confirmation = Confirmation::Delivery(number);
            state.broker.groups().commit_delivery(&group, &member, confirmation, deadline).await?;
        }
        (None, None) => {
            let message = format!(
                "the commit names no records: send offsets, or POST to {}?delivery=N with the \
                 `delivery` of the last poll that you have processed",
                uri.path()
            );
            return Err(Error::new(ErrorKind::Unconfirmed, message));
        }
        (Some(offsets), _) => {
            let by = Committer::Member { id: member, generation };
            let commit = CommitOffsets {
                group,
                by,
                offsets: validate_offsets(&state, &principal, offsets)?,
            };
            state.broker.groups().commit_offsets(commit, deadline).await?;
        }
    }
    Ok(StatusCode::NO_CONTENT)
}
