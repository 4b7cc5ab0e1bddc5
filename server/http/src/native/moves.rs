//! `GET`, `POST` and `DELETE /v1/moves`: reassignment of replicas between brokers.

use super::topic::TimeParams;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::{MoveView, PlannedMove};
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::{MoveRequest, PartitionMove};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::MoveCause;
use std::collections::BTreeSet;

/// A reassignment request. It moves specific partitions, moves all replicas off some brokers, or
/// changes a topic's replication factor.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct MovesWanted {
    /// The partitions to move.
    partitions: Vec<PartitionWanted>,
    /// The brokers to move all replicas away from.
    away_from: Vec<u64>,
    /// The broker that receives the replicas of `away_from`, where possible.
    to: Option<u64>,
    /// The topic whose replication factor changes.
    topic: Option<String>,
    /// The new replication factor of `topic`: 1, 3 or 5.
    replication_factor: Option<u32>,
    /// Report the planned moves without changing anything.
    dry_run: bool,
    /// The version of a plan written by Kafka's reassignment tool. Must be 1.
    version: Option<u32>,
}

/// The options of a balance request.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct BalanceWanted {
    /// Report the planned moves without changing anything.
    dry_run: bool,
}

/// The target replicas of one partition.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PartitionWanted {
    /// The topic of the partition to move.
    topic: String,
    /// The number of the partition to move.
    partition: u32,
    /// The ids of 1, 3 or 5 brokers, with the preferred leader first.
    replicas: Vec<u64>,
    /// The log directories in a plan written by Kafka's reassignment tool. Ignored, because a node
    /// has one data directory.
    #[serde(default)]
    log_dirs: Option<Vec<String>>,
}

/// The planned replica moves.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Planned {
    /// The moves. Partitions that already have the requested replicas are omitted.
    moves: Vec<PlannedMove>,
    /// For a balance request, the reasons why further moves cannot start. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    obstacles: Vec<String>,
}

/// The reasons why necessary moves cannot start.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MoveObstacles {
    /// One sentence for each reason. The wording may change.
    obstacles: Vec<String>,
}

/// The replica moves in progress.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Moves {
    /// One entry per partition or group coordinator that is being moved.
    moves: Vec<MoveView>,
}

/// The query parameters that select the moves to cancel.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CancelMovesParams {
    /// The topic whose move is cancelled, together with `partition`. If both are omitted, all moves
    /// are cancelled, except those off a broker that is being decommissioned.
    topic: Option<String>,
    /// The partition whose move is cancelled.
    partition: Option<u32>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// Lists the replica moves in progress, with the progress of each.
#[openapi_macros::operation(
    get, path = "/v1/moves", tag = "cluster",
    responses((status = 200, description = "The moves", body = Moves))
)]
pub(super) async fn list(State(state): State<HttpState>) -> Json<Moves> {
    Json(Moves { moves: state.broker.moves().moves().await })
}

/// Lists the reasons why necessary moves cannot start.
///
/// Covers repairs, the spread over racks and the relief of low disks. Queries every broker.
#[openapi_macros::operation(
    get, path = "/v1/moves/obstacles", tag = "cluster",
    responses((status = 200, description = "The obstacles", body = MoveObstacles))
)]
pub(super) async fn obstacles(State(state): State<HttpState>) -> Json<MoveObstacles> {
    Json(MoveObstacles { obstacles: state.broker.health().placement_obstacles().await })
}

/// Starts moving partitions to other brokers.
///
/// Responds once the reassignment is recorded; `GET /v1/moves` reports its progress. During the
/// move, a partition stays available for produce and fetch, and keeps at least as many replicas as
/// it had. Repeating the request has no effect. A different target replaces the previous one.
#[openapi_macros::operation(
    post, path = "/v1/moves", tag = "cluster", params(TimeParams), request_body = MovesWanted,
    responses((status = 200, description = "The moves that were started, or would be in a dry run", body = Planned))
)]
pub(super) async fn begin(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(body): JsonBody<MovesWanted>,
) -> Result<Json<Planned>, Error> {
    if let Some(version) = body.version.filter(|version| *version != 1) {
        let message = format!("the plan has version {version}; only version 1 is supported");
        return Err(as_body_error(Error::new(ErrorKind::InvalidRequest, message)));
    }
    let dry_run = body.dry_run;
    let request = move_request(body).map_err(as_body_error)?;
    let moves = if dry_run {
        state.broker.moves().preview_moves(&request).await.map_err(as_body_error)?
    } else {
        let deadline = state.deadline(query.timeout_ms)?;
        state.broker.moves().move_replicas(request, deadline).await.map_err(as_body_error)?
    };
    Ok(Json(Planned { moves, obstacles: Vec::new() }))
}

fn move_request(body: MovesWanted) -> Result<MoveRequest, Error> {
    let MovesWanted { partitions, away_from, to, topic, replication_factor, .. } = body;
    let mut listed = BTreeSet::new();
    if let Some(repeated) = partitions.iter().find(|it| !listed.insert((&it.topic, it.partition))) {
        let message = format!("{}-{} is listed twice", repeated.topic, repeated.partition);
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let to_move = |body: PartitionWanted| {
        Ok(PartitionMove {
            topic: TopicName::new(&body.topic)?,
            partition: PartitionId(body.partition),
            replicas: body.replicas.into_iter().map(NodeId).collect(),
        })
    };
    match (partitions.is_empty(), away_from.is_empty(), topic, replication_factor) {
        (_, true, None, None) if to.is_none() => {
            let partitions: Result<_, Error> = partitions.into_iter().map(to_move).collect();
            partitions.map(MoveRequest::Partitions)
        }
        (true, false, None, None) => {
            let brokers = away_from.into_iter().map(NodeId).collect();
            Ok(MoveRequest::Away { brokers, to: to.map(NodeId), cause: MoveCause::Operator })
        }
        (true, true, Some(topic), Some(factor)) if to.is_none() => {
            Ok(MoveRequest::ReplicationFactor { topic: TopicName::new(&topic)?, factor })
        }
        _ => {
            let message = "specify either partitions, or away_from (with to, if all replicas go to one broker), or topic \
            with replication_factor";
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
    }
}

/// Moves replicas to less loaded brokers.
///
/// The cluster also does this automatically.
#[openapi_macros::operation(
    post, path = "/v1/cluster/balance", tag = "cluster", params(TimeParams), request_body = BalanceWanted,
    responses((status = 200, description = "The moves that were started, or would be in a dry run", body = Planned))
)]
pub(super) async fn balance(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(body): JsonBody<BalanceWanted>,
) -> Result<Json<Planned>, Error> {
    let request = state.broker.moves().plan_balance().await;
    let moves = if body.dry_run {
        state.broker.moves().plan_moves(&request)?
    } else {
        state.broker.moves().move_replicas(request, state.deadline(query.timeout_ms)?).await?
    };
    Ok(Json(Planned { moves, obstacles: state.broker.health().placement_obstacles().await }))
}

/// Cancels moves, leaving the replicas on their original brokers.
#[openapi_macros::operation(
    delete, path = "/v1/moves", tag = "cluster", params(CancelMovesParams),
    responses((status = 200, description = "The moves that were cancelled", body = Planned))
)]
pub(super) async fn call_off(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<CancelMovesParams>,
) -> Result<Json<Planned>, Error> {
    let partitions = match (query.topic, query.partition) {
        (Some(topic), Some(partition)) => vec![(TopicName::new(&topic)?, PartitionId(partition))],
        (None, None) => Vec::new(),
        (Some(_), None) | (None, Some(_)) => {
            let message = "topic and partition must be given together";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    };
    let deadline = state.deadline(query.timeout_ms)?;
    let request = MoveRequest::CallOff(partitions);
    let moves = state.broker.moves().move_replicas(request, deadline).await?;
    Ok(Json(Planned { moves, obstacles: Vec::new() }))
}
