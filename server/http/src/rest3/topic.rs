//! `/v3/clusters/{cluster}/topics` and `…/topics/{topic}`.

use super::link::{Links, List};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::TopicPath;
use crate::extract::document::JsonBody;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use protocol::TopicName;
use protocol::api::TopicSummary;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_admin::GuardedChange;
use server_broker::{Created, NewTopic};
use server_core::error::{Error, ErrorKind};
use server_core::security::ResourceKind;
use server_core::strict_json::SettingText;
use std::collections::BTreeMap;

/// A request to create a topic.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateTopicRequest {
    topic_name: String,
    /// The number of partitions, from 1 to 4000. Defaults to 1.
    #[schema(minimum = 1, maximum = 4000)]
    partitions_count: Option<u32>,
    /// The number of replicas per partition: 1, 3 or 5.
    #[schema(minimum = 1, maximum = 5)]
    replication_factor: Option<u32>,
    /// The brokers of each partition, starting with partition 0: 1, 3 or 5 brokers, with the
    /// preferred leader first. If this is empty or omitted, the cluster places the replicas.
    #[serde(default)]
    replicas_assignments: Vec<ReplicaAssignment>,
    #[serde(default)]
    configs: Vec<ConfigValue>,
    /// Validate the request without creating the topic.
    #[serde(default)]
    validate_only: bool,
}

/// A setting of the new topic.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ConfigValue {
    name: String,
    /// The value: a string, a number or a boolean.
    #[schema(value_type = String)]
    value: SettingText,
}

/// The brokers of one partition.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ReplicaAssignment {
    partition_id: u32,
    broker_ids: Vec<u64>,
}

/// A request to increase a topic's partition count.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UpdatePartitionCountRequest {
    /// The new number of partitions, which must be greater than the current number.
    #[schema(minimum = 1, maximum = 4000)]
    partitions_count: u32,
}

/// A `KafkaTopic`. A cluster can have thousands, so it is not built as a [`serde_json::Value`] like
/// the other resources. Its fields are in the same, alphabetical order.
#[derive(Serialize)]
pub(super) struct TopicResource {
    authorized_operations: &'static [&'static str],
    cluster_id: String,
    configs: Related,
    is_internal: bool,
    kind: &'static str,
    metadata: Metadata,
    partition_reassignments: Related,
    partitions: Related,
    partitions_count: u32,
    replication_factor: u32,
    topic_name: String,
}

#[derive(Serialize)]
struct Related {
    related: String,
}

#[derive(Serialize)]
struct Metadata {
    resource_name: String,
    #[serde(rename = "self")]
    url: String,
}

fn topic_resource(links: &Links, topic: TopicSummary) -> TopicResource {
    let name = topic.name.as_str();
    let url = links.url(&["/topics/", name].concat());
    let related = |suffix: &str| Related { related: [url.as_str(), suffix].concat() };
    let resource_name = ["crn:///kafka=", links.cluster.as_str(), "/topic=", name].concat();
    TopicResource {
        authorized_operations: &[],
        cluster_id: links.cluster.clone(),
        configs: related("/configs"),
        is_internal: false,
        kind: "KafkaTopic",
        partition_reassignments: related("/partitions/-/reassignment"),
        partitions: related("/partitions"),
        metadata: Metadata { resource_name, url },
        partitions_count: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_name: topic.name,
    }
}

/// Lists the topics.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    responses((status = 200, description = "A KafkaTopicList", body = serde_json::Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
) -> Result<Json<List<TopicResource>>, Error> {
    let mut topics = state.broker.cluster().topics()?;
    topics.retain(|topic| principal.sees(ResourceKind::Topic, &topic.name));
    let resources =
        topics.into_iter().map(|topic| topic_resource(&links, topic)).collect::<Vec<_>>();
    Ok(Json(links.list("KafkaTopicList", "/topics", resources)))
}

/// Creates a topic.
#[openapi_macros::operation(
    post, path = "/v3/clusters/{cluster}/topics", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    request_body = CreateTopicRequest,
    responses(
        (status = 201, description = "A KafkaTopic", body = serde_json::Value),
        (status = 200, description = "The request is valid (validate_only)", body = serde_json::Value),
    )
)]
pub(super) async fn create(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    JsonBody(request): JsonBody<CreateTopicRequest>,
) -> Result<(StatusCode, HeaderMap, Json<TopicResource>), Error> {
    principal.check_create(&request.topic_name)?;
    let partition = |row: ReplicaAssignment| {
        (row.partition_id, row.broker_ids.into_iter().map(NodeId).collect())
    };
    let assigned: Vec<_> = request.replicas_assignments.into_iter().map(partition).collect();
    let assignment = (!assigned.is_empty())
        .then(|| server_broker::ReplicaAssignment::numbered(assigned))
        .transpose()?;
    let mut config = BTreeMap::new();
    for ConfigValue { name, value: SettingText(value) } in request.configs {
        if config.insert(name.clone(), value).is_some() {
            let message = format!("configs names {name} twice");
            return Err(Error::new(ErrorKind::InvalidSettings, message));
        }
    }
    let topic = NewTopic {
        name: TopicName::new(&request.topic_name)?,
        partitions: request.partitions_count,
        replication_factor: request.replication_factor,
        config,
        validate_only: request.validate_only,
    };
    let deadline = state.deadline(None)?;
    let created = state
        .broker
        .access()
        .create_assigned_topic(principal.requester(), topic, assignment, deadline)
        .await;
    match created.map_err(as_body_error)? {
        Created::New(summary) if request.validate_only => {
            Ok((StatusCode::OK, HeaderMap::new(), Json(topic_resource(&links, summary))))
        }
        Created::New(summary) => {
            let mut headers = HeaderMap::new();
            let location = links.url(&format!("/topics/{}", summary.name));
            if let Ok(location) = location.parse() {
                headers.insert(header::LOCATION, location);
            }
            Ok((StatusCode::CREATED, headers, Json(topic_resource(&links, summary))))
        }
        // Unlike the native API's idempotent PUT, this POST requires the topic to be new.
        Created::Existed(summary) => {
            let message = format!("topic {} exists", summary.name);
            Err(Error::new(ErrorKind::TopicExists, message))
        }
    }
}

/// Describes a topic.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    responses((status = 200, description = "A KafkaTopic", body = serde_json::Value))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    links: Links,
    TopicPath(topic): TopicPath,
) -> Result<Json<TopicResource>, Error> {
    Ok(Json(topic_resource(&links, state.broker.cluster().topic(&topic)?)))
}

/// Increases a topic's partition count.
#[openapi_macros::operation(
    patch, path = "/v3/clusters/{cluster}/topics/{topic}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    request_body = UpdatePartitionCountRequest,
    responses((status = 200, description = "A KafkaTopic", body = serde_json::Value))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    TopicPath(topic): TopicPath,
    JsonBody(change): JsonBody<UpdatePartitionCountRequest>,
) -> Result<Json<TopicResource>, Error> {
    let deadline = state.deadline(None)?;
    let count = change.partitions_count;
    state.broker.cluster().check_growth(&topic, count)?;
    let growth = GuardedChange::AddPartitions(topic.clone());
    state.broker.guard().admit_as_in_kafka(growth, principal.permissions()).await?;
    let summary =
        state.broker.add_partitions(principal.requester(), (&topic, count), None, deadline).await?;
    Ok(Json(topic_resource(&links, summary)))
}

/// Deletes a topic and all its records.
#[openapi_macros::operation(
    delete, path = "/v3/clusters/{cluster}/topics/{topic}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    responses((status = 204, description = "The topic was deleted"))
)]
pub(super) async fn delete(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    _links: Links,
    TopicPath(topic): TopicPath,
) -> Result<StatusCode, Error> {
    let deadline = state.deadline(None)?;
    let change = GuardedChange::DeleteTopic(topic.clone());
    state.broker.guard().admit_as_in_kafka(change, principal.permissions()).await?;
    state.broker.access().delete_topic(principal.requester(), &topic, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}
