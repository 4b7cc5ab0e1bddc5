//! `GET /v1/cluster/health/topics`: the unhealthy partitions of the topics that the caller may
//! describe.

use super::cluster::HealthParams;
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::QueryParams;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use futures::future::join;
use protocol::TopicPartition;
use protocol::api::RaftGroupName;
use serde::Serialize;
use server_core::security::ResourceKind;
use std::collections::BTreeMap;

/// The topics that have unhealthy partitions.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct UnhealthyTopics {
    /// The topics, ordered by name. A topic whose partitions are all healthy is not listed.
    topics: Vec<TopicHealth>,
}

/// The unhealthy partitions of a topic. Each partition is listed under the most severe problem of
/// its replicas.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct TopicHealth {
    /// The name of the topic.
    topic: String,
    /// The partitions that have no leader.
    leaderless: Vec<u32>,
    /// The partitions whose leader cannot reach a quorum of replicas. They accept no writes.
    without_quorum: Vec<u32>,
    /// The partitions that have fewer in-sync replicas than replicas.
    under_replicated: Vec<u32>,
    /// The partitions in which an old open transaction holds back the readers of committed records.
    /// Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    blocked: Vec<BlockedByTransaction>,
}

/// A partition, and the open transaction at its last stable offset.
#[derive(Debug, Serialize, ToSchema)]
struct BlockedByTransaction {
    /// The number of the partition.
    partition: u32,
    /// The transactional id, or null if the caller may not describe it.
    transactional_id: Option<String>,
    /// The time since the transaction reached the partition, in milliseconds.
    age_ms: u64,
}

/// Lists the topics that have unhealthy partitions.
///
/// Queries every broker. Unlike the cluster's health report, it requires no permission on the
/// cluster.
#[openapi_macros::operation(
    get, path = "/v1/cluster/health/topics", tag = "cluster", params(HealthParams),
    responses((status = 200, description = "The unhealthy topics that the caller may describe", body = UnhealthyTopics))
)]
pub(super) async fn topic_health(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<HealthParams>,
) -> Json<UnhealthyTopics> {
    let (health, blockers) = join(
        state.broker.health().replication_health(),
        state.broker.health().blockers(query.blocking_age_ms()),
    )
    .await;
    let mut topics: BTreeMap<String, TopicHealth> = BTreeMap::new();
    let mut add = |names: &[RaftGroupName], list: fn(&mut TopicHealth) -> &mut Vec<u32>| {
        for TopicPartition { topic, partition } in names.iter().filter_map(RaftGroupName::partition)
        {
            let topic = topic.as_str();
            if principal.sees(ResourceKind::Topic, topic) {
                let new = || TopicHealth { topic: topic.to_owned(), ..TopicHealth::default() };
                list(topics.entry(topic.to_owned()).or_insert_with(new)).push(partition.0);
            }
        }
    };
    add(&health.leaderless, |topic| &mut topic.leaderless);
    add(&health.without_quorum, |topic| &mut topic.without_quorum);
    add(&health.under_replicated, |topic| &mut topic.under_replicated);
    for blocker in blockers {
        let TopicPartition { topic, partition } = &blocker.at;
        if principal.sees(ResourceKind::Topic, topic.as_str()) {
            let is_visible = principal.sees(ResourceKind::TransactionalId, blocker.id.as_str());
            let new = || TopicHealth { topic: topic.to_string(), ..TopicHealth::default() };
            topics.entry(topic.to_string()).or_insert_with(new).blocked.push(
                BlockedByTransaction {
                    partition: partition.0,
                    transactional_id: is_visible.then(|| blocker.id.to_string()),
                    age_ms: blocker.age_ms,
                },
            );
        }
    }
    Json(UnhealthyTopics { topics: topics.into_values().collect() })
}
