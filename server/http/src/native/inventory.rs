//! The requests with which backups and mirrors read a cluster: its inventory, and the history of a
//! partition.

use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::response::IntoResponse;
use futures::{StreamExt, stream};
use protocol::api::{Inventory, PartitionHistory, TransactionHistory, TransactionState};
use serde::{Deserialize, Serialize};
use server_broker::LoginPolicy;
use server_core::error::Error;
use server_core::fan_out::FanOut;
use server_core::security::{Operation, ResourceKind};
use server_core::transaction::TransactionalId;

/// The maximum number of open transactions whose coordinators are asked concurrently.
const CHECKS_IN_FLIGHT_MAX: usize = 16;

/// The query parameters of a history.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct HistoryParams {
    /// Asks the coordinators of the open transactions, so that `commits_end` also covers commits
    /// whose marker is not written yet.
    decided: Option<bool>,
}

/// The history of a partition, with its transactions.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct HistoryWithTransactions {
    /// The offsets, the leader epochs and the compaction.
    #[serde(flatten)]
    history: PartitionHistory,
    /// The transactions.
    transactions: TransactionHistory,
}

/// Describes all topics in one response.
///
/// Each topic has its settings, the offsets of its partitions and, if it is a copy, its origin.
#[openapi_macros::operation(
    get, path = "/v1/inventory", tag = "copies",
    responses((status = 200, description = "The topics that the caller may describe", body = Inventory))
)]
pub(super) async fn inventory(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
) -> Result<impl IntoResponse, Error> {
    let mut inventory = state.broker.census().inventory().await?;
    let topics = &mut inventory.topics;
    let hidden =
        topics.extract_if(.., |topic| !principal.sees(ResourceKind::Topic, &topic.name)).count();
    for topic in topics {
        if principal.check_topic(Operation::DescribeConfigs, &topic.name).is_err() {
            topic.config = None;
        }
    }
    inventory.unchosen_factors.retain(|name| principal.sees(ResourceKind::Topic, name));
    inventory.hidden_topics = principal.hidden_count(hidden);
    let image = state.broker.cluster().metadata();
    let hidden = image.queues().filter(|it| !principal.sees(ResourceKind::Group, &it.name)).count();
    inventory.hidden_queues = principal.hidden_count(hidden);
    if state.broker.access().policy() != LoginPolicy::Open {
        inventory.user = Some(principal.identity.user.to_string());
    }
    let operations = [(Operation::Alter, "alter"), (Operation::AlterConfigs, "alter-configs")];
    let denied = operations.into_iter().filter(|(operation, _)| !principal.may_cluster(*operation));
    inventory.denied = denied.map(|(_, name)| name.to_owned()).collect();
    Ok(([("body-bytes-max", state.limits.body_bytes_max)], Json(inventory)))
}

/// Returns the leader epochs, the compaction and the transactions of a partition.
///
/// Within one topic id, an offset and its leader epoch identify a record. A reader that has stored
/// both can tell whether the log still has the records that it has read.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/partitions/{partition}/history", tag = "copies",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        HistoryParams
    ),
    responses((status = 200, description = "The history", body = HistoryWithTransactions))
)]
pub(super) async fn history(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<HistoryParams>,
) -> Result<Json<HistoryWithTransactions>, Error> {
    let replicas = state.broker.replicas();
    let mut found =
        replicas.transaction_history(&topic, partition, query.decided.unwrap_or(false)).await?;
    if !found.open.is_empty() {
        let is_committing = may_be_committing(&state, found.open).await;
        // A commit that the coordinator has completed in the meantime has its marker in the log
        // now.
        found = replicas.transaction_history(&topic, partition, false).await?;
        if is_committing {
            found.transactions.commits_end = found.history.ends.high_watermark;
        }
    }
    Ok(Json(HistoryWithTransactions { history: found.history, transactions: found.transactions }))
}

/// Returns whether any of the transactions is committing, or cannot be described.
async fn may_be_committing(state: &HttpState, ids: Vec<TransactionalId>) -> bool {
    let checks = stream::iter(ids).map(|id| async move {
        let view = Box::pin(state.broker.transactions().describe(&id)).await;
        view.map_or(true, |view| view.summary.state == TransactionState::Committing)
    });
    checks.in_any_order(CHECKS_IN_FLIGHT_MAX).any(std::future::ready).await
}
