//! `POST` and `GET …/offsets`: the committed offsets of an instance's group.

use super::instance::{COMMITS_KEY, COMMITS_NEXT};
use super::{InstancePath, respond, v2_error};
use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::records::{parse_partition_list, topic_partition, topic_partitions};
use crate::state::HttpState;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use protocol::api::PlaceView;
use serde::{Deserialize, Serialize};
use server_broker::{CommitOffsets, Confirmation, NewOffset};
use server_core::coordinator::Committer;
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation;

/// The offsets to commit. An empty body commits all records that the instance has read.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = V2Commit)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Commit {
    /// The offset of the last processed record in each partition. For an instance created with
    /// `enable.auto.commit`, the next offset to read instead, as in the Strimzi bridge.
    offsets: Option<Vec<OffsetIn>>,
    /// The next offset to read in each partition, as in Redpanda.
    partitions: Option<Vec<OffsetIn>>,
}

/// An offset of a partition.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = V2OffsetOf)]
#[serde(deny_unknown_fields)]
struct OffsetIn {
    /// The topic that the offset belongs to.
    topic: String,
    /// The number of the partition within its topic.
    partition: u32,
    /// The offset to commit. As the last processed offset, -1 stands for the start of the
    /// partition.
    offset: i64,
    /// Arbitrary text to store with the offset.
    #[serde(default)]
    metadata: Option<String>,
}

/// The partitions whose committed offsets are requested.
#[derive(Debug, Default, Deserialize, ToSchema, Serialize)]
#[schema(as = V2Which)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Which {
    /// The partitions. Defaults to those assigned to the instance.
    partitions: Option<Vec<PlaceView>>,
}

/// The partitions as a query parameter, for clients that cannot send a body with `GET`.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct PartitionsParams {
    /// The partitions, as `topic:partition,…`.
    #[param(example = "orders:0,orders:1")]
    partitions: Option<String>,
}

/// The query parameters of a commit.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct CommitParams {
    /// Accepted but has no effect: the response is always sent after the commit completes.
    #[serde(rename = "async")]
    #[param(rename = "async")]
    _async: Option<String>,
    /// Without offsets, the `Delivery` header of the last response that the client received. The
    /// records of a later response are not committed.
    delivery: Option<u64>,
}

/// The committed offsets of a group.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = V2Committed)]
pub(super) struct Committed {
    /// One entry per partition that has a committed offset.
    offsets: Vec<CommittedIn>,
}

/// The committed offset of a partition.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = V2CommittedOffset)]
struct CommittedIn {
    /// The topic that the offset belongs to.
    topic: String,
    /// The number of the partition within its topic.
    partition: u32,
    /// The next offset to read.
    offset: u64,
    /// The metadata stored with the offset.
    metadata: String,
}

fn parse_offsets(offsets: Vec<OffsetIn>, increment: i64) -> Result<Vec<NewOffset>, Error> {
    let convert = |entry: OffsetIn| {
        let offset = entry.offset.checked_add(increment).and_then(|next| u64::try_from(next).ok());
        let offset = offset.ok_or_else(|| {
            let message =
                format!("offset {} is outside the range of possible offsets", entry.offset);
            Error::new(ErrorKind::InvalidRequest, message)
        })?;
        let at = topic_partition(&entry.topic, entry.partition)?;
        let metadata = entry.metadata;
        Ok(NewOffset { at, offset, metadata: metadata.unwrap_or_default(), leader_epoch: None })
    };
    offsets.into_iter().map(convert).collect()
}

/// Commits offsets; an empty body commits all records that the instance has read.
///
/// Each entry in `offsets` is the offset of the last processed record. The offset that is
/// committed, and later read back, is one higher.
#[openapi_macros::operation(
    post, path = "/consumers/{group}/instances/{instance}/offsets", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
        CommitParams
    ),
    request_body(description = "The offsets to commit", content(
        (Commit = "application/vnd.kafka.v2+json"), (Commit = "application/json"),
    )),
    responses(
        (status = 200, description = "The offsets were committed", content(
            (Vec<CommittedIn> = "application/vnd.kafka.v2+json"),
            (Vec<CommittedIn> = "application/json"),
        )),
        (status = 204, description = "The offsets were committed (for a request with `partitions`, or a Strimzi-style instance)"),
    )
)]
pub(super) async fn commit(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    InstancePath { group, member }: InstancePath,
    QueryParams(query): QueryParams<CommitParams>,
    headers: HeaderMap,
    JsonBody(Commit { offsets, partitions }): JsonBody<Commit>,
) -> Result<Response, Error> {
    let deadline = state.deadline(None)?;
    let response = respond(&headers, &Vec::<CommittedIn>::new())?;
    let (offsets, response) = match (offsets, partitions) {
        (Some(_), _) | (_, Some(_)) if query.delivery.is_some() => {
            let message = "delivery excludes offsets and partitions, so nothing was committed";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        (None, None) => {
            principal.check_member(&state, &group, &member).await.map_err(v2_error)?;
            let confirmation =
                query.delivery.map_or(Confirmation::Connection, Confirmation::Delivery);
            let result = state
                .broker
                .groups()
                .commit_delivery(&group, &member, confirmation, deadline)
                .await;
            return result.map(|()| response).map_err(v2_error);
        }
        (Some(offsets), None) => {
            let view = state.broker.groups().member(&group, &member).await.map_err(v2_error)?;
            if view.settings.get(COMMITS_KEY).is_some_and(|commits| commits == COMMITS_NEXT) {
                (parse_offsets(offsets, 0)?, StatusCode::NO_CONTENT.into_response())
            } else {
                (parse_offsets(offsets, 1)?, response)
            }
        }
        (None, Some(partitions)) => {
            (parse_offsets(partitions, 0)?, StatusCode::NO_CONTENT.into_response())
        }
        (Some(_), Some(_)) => {
            let message = "specify only one of offsets and partitions";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    };
    principal.check_partitions(Operation::Read, offsets.iter().map(|offset| &offset.at))?;
    let by = Committer::Member { id: member, generation: None };
    let commit = CommitOffsets { group, by, offsets };
    state.broker.groups().commit_offsets(commit, deadline).await.map_err(v2_error)?;
    Ok(response)
}

/// Returns the committed offsets of the instance's group.
#[openapi_macros::operation(
    get, path = "/consumers/{group}/instances/{instance}/offsets", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
        PartitionsParams
    ),
    request_body(description = "The partitions to query", content(
        (Which = "application/vnd.kafka.v2+json"), (Which = "application/json"),
    )),
    responses((status = 200, description = "The offsets", content(
        (Committed = "application/vnd.kafka.v2+json"), (Committed = "application/json"),
    )))
)]
pub(super) async fn committed(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    InstancePath { group, member }: InstancePath,
    QueryParams(query): QueryParams<PartitionsParams>,
    headers: HeaderMap,
    JsonBody(selection): JsonBody<Which>,
) -> Result<Response, Error> {
    let view = state.broker.groups().member(&group, &member).await.map_err(v2_error)?;
    let selection = match (selection.partitions, query.partitions.as_deref()) {
        (Some(_), Some(_)) => {
            let message = "name the partitions in the query or in the body, not in both";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        (Some(listed), None) => topic_partitions(&listed)?,
        (None, Some(listed)) => parse_partition_list(listed)?,
        (None, None) => topic_partitions(&principal.visible(view).assigned)?,
    };
    principal.check_partitions(Operation::Describe, &selection)?;
    let rows =
        state.broker.groups().committed_offsets(&group, Some(selection)).await.map_err(v2_error)?;
    let row = |row: protocol::api::CommittedOffset| {
        let offset = row.offset?;
        Some(CommittedIn {
            topic: row.topic,
            partition: row.partition,
            offset,
            metadata: row.metadata,
        })
    };
    respond(&headers, &Committed { offsets: rows.into_iter().filter_map(row).collect() })
}
