//! `GET`, `POST` and `DELETE /v1/moves`: replicas that move from broker to broker.

use super::topic::TimeParams;
use crate::broker::{MoveRequest, PartitionMove};
use crate::error::{Error, ErrorKind};
use crate::http::document::Document;
use crate::http::extract::QueryParams;
use crate::http::response::in_body;
use crate::http::state::HttpState;
use crate::metadata::MoveCause;
use axum::Json;
use axum::extract::State;
use protocol::api::{MoveView, PlannedMove};
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// What is to move: partitions, or all of some brokers, or what gives a topic so many replicas.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct MovesWanted {
    /// The partitions to move.
    partitions: Vec<PartitionWanted>,
    /// Brokers whose replicas are to go to others.
    away_from: Vec<u64>,
    /// The broker that gets those, where it can.
    to: Option<u64>,
    /// The topic whose partitions are to have other numbers of replicas.
    topic: Option<String>,
    /// How many replicas each of them is to have: 1, 3 or 5.
    replication_factor: Option<u32>,
    /// Says what would move, and changes nothing.
    dry_run: bool,
    /// Of a plan as Kafka's tools write it: 1.
    version: Option<u32>,
}

/// Whether to move replicas, or to say which would move.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct BalanceWanted {
    /// Says what would move, and changes nothing.
    dry_run: bool,
}

/// Where one partition is to have its replicas.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PartitionWanted {
    /// The topic of the partition to move.
    topic: String,
    /// The number of the partition to move.
    partition: u32,
    /// The brokers, the preferred leader first: 1, 3 or 5.
    replicas: Vec<u64>,
    /// Of a plan as Kafka's tools write it: directories, of which a node has one.
    #[serde(default)]
    log_dirs: Option<Vec<String>>,
}

/// Moves that are planned.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Planned {
    /// What moves; what is where it is to be is left out.
    moves: Vec<PlannedMove>,
}

/// Moves that are under way.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Moves {
    /// Each partition, or coordinator of consumer groups, that moves.
    moves: Vec<MoveView>,
}

/// Which moves to call off, and how long that may take.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CallOffParams {
    /// The topic; all moves if missing.
    topic: Option<String>,
    /// The partition whose move is cancelled.
    partition: Option<u32>,
    /// How long the request may take, at most 120000; 30000 if missing.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// The moves that are under way, with how far each is.
#[utoipa::path(
    get, path = "/v1/moves", tag = "cluster",
    responses((status = 200, description = "The moves", body = Moves))
)]
pub(super) async fn list(State(state): State<HttpState>) -> Json<Moves> {
    Json(Moves { moves: state.broker.cluster().moves().await })
}

/// Has partitions moved to other brokers.
///
/// The answer comes once that is noted; `GET /v1/moves` says how far it is. A partition is produced to and read from all the
/// while, and keeps at least as many replicas as it had. The same again changes nothing; another place replaces the last one.
#[utoipa::path(
    post, path = "/v1/moves", tag = "cluster", params(TimeParams), request_body = MovesWanted,
    responses((status = 200, description = "What moves, or would", body = Planned))
)]
pub(super) async fn begin(
    State(state): State<HttpState>,
    QueryParams(asks): QueryParams<TimeParams>,
    Document(wanted): Document<MovesWanted>,
) -> Result<Json<Planned>, Error> {
    if let Some(version) = wanted.version.filter(|version| *version != 1) {
        let message = format!("the plan has version {version}; 1 is understood");
        return Err(in_body(Error::new(ErrorKind::InvalidRequest, message)));
    }
    let dry_run = wanted.dry_run;
    let request = request(wanted).map_err(in_body)?;
    let cluster = state.broker.cluster();
    let moves = if dry_run {
        cluster.plan_moves(&request).map_err(in_body)?
    } else {
        let deadline = state.deadline(asks.timeout_ms)?;
        cluster.move_replicas(request, deadline).await.map_err(in_body)?
    };
    Ok(Json(Planned { moves }))
}

fn request(wanted: MovesWanted) -> Result<MoveRequest, Error> {
    let MovesWanted { partitions, away_from, to, topic, replication_factor, .. } = wanted;
    let partition = |wanted: PartitionWanted| {
        Ok(PartitionMove {
            topic: TopicName::new(&wanted.topic)?,
            partition: PartitionId(wanted.partition),
            replicas: wanted.replicas.into_iter().map(NodeId).collect(),
        })
    };
    match (partitions.is_empty(), away_from.is_empty(), topic, replication_factor) {
        (_, true, None, None) if to.is_none() => {
            let partitions: Result<_, Error> = partitions.into_iter().map(partition).collect();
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
            let message = "name partitions, or away_from (with to, if all go to one broker), or topic with \
                           replication_factor";
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
    }
}

/// Moves replicas to brokers that have less.
///
/// The cluster does that by itself, while all its brokers are there and nothing else moves.
#[utoipa::path(
    post, path = "/v1/cluster/balance", tag = "cluster", params(TimeParams), request_body = BalanceWanted,
    responses((status = 200, description = "What moves, or would", body = Planned))
)]
pub(super) async fn balance(
    State(state): State<HttpState>,
    QueryParams(asks): QueryParams<TimeParams>,
    Document(wanted): Document<BalanceWanted>,
) -> Result<Json<Planned>, Error> {
    let cluster = state.broker.cluster();
    let request = cluster.plan_balance().await;
    let moves = if wanted.dry_run {
        cluster.plan_moves(&request)?
    } else {
        cluster.move_replicas(request, state.deadline(asks.timeout_ms)?).await?
    };
    Ok(Json(Planned { moves }))
}

/// Calls moves off: replicas stay where they were.
#[utoipa::path(
    delete, path = "/v1/moves", tag = "cluster", params(CallOffParams),
    responses((status = 200, description = "What stays where it was", body = Planned))
)]
pub(super) async fn call_off(
    State(state): State<HttpState>,
    QueryParams(asks): QueryParams<CallOffParams>,
) -> Result<Json<Planned>, Error> {
    let partitions = match (asks.topic, asks.partition) {
        (Some(topic), Some(partition)) => vec![(TopicName::new(&topic)?, PartitionId(partition))],
        (None, None) => Vec::new(),
        (Some(_), None) | (None, Some(_)) => {
            let message = "topic and partition name a move together";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    };
    let deadline = state.deadline(asks.timeout_ms)?;
    let request = MoveRequest::CallOff(partitions);
    let moves = state.broker.cluster().move_replicas(request, deadline).await?;
    Ok(Json(Planned { moves }))
}
