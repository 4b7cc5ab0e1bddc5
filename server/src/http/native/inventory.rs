//! The requests with which backups and mirrors read a cluster: its inventory, and the history of a partition.

use crate::broker::LoginPolicy;
use crate::error::Error;
use crate::http::auth::RequestPrincipal;
use crate::http::extract::{PartitionPath, TopicPath};
use crate::http::state::HttpState;
use crate::security::{Operation, ResourceKind};
use axum::Json;
use axum::extract::State;
use protocol::api::{Inventory, PartitionHistory};

/// Describes all topics in one response.
///
/// Each topic has its settings, the offsets of its partitions and, if it is a copy, its origin.
#[utoipa::path(
    get, path = "/v1/inventory", tag = "copies",
    responses((status = 200, description = "The topics that the caller may describe", body = Inventory))
)]
pub(super) async fn inventory(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
) -> Result<Json<Inventory>, Error> {
    let mut inventory = state.broker.cluster().inventory().await?;
    let topics = &mut inventory.topics;
    let hidden =
        topics.extract_if(.., |topic| !principal.sees(ResourceKind::Topic, &topic.name)).count();
    for topic in topics {
        if principal.check_topic(Operation::DescribeConfigs, &topic.name).is_err() {
            topic.config = None;
        }
    }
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
    Ok(Json(inventory))
}

/// Returns the leader epochs and the compaction of a partition.
///
/// Within one topic id, an offset and its leader epoch identify a record. A reader that has stored both can tell whether the
/// log still has the records that it has read. Requires feature level 2.
#[utoipa::path(
    get, path = "/v1/topics/{topic}/partitions/{partition}/history", tag = "copies",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    responses((status = 200, description = "The history", body = PartitionHistory))
)]
pub(super) async fn history(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
) -> Result<Json<PartitionHistory>, Error> {
    state.broker.replicas().history(&topic, partition).await.map(Json)
}
