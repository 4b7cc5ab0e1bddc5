//! `GET /v1/held-back`, and the field `held_back` of the responses that an open transaction can
//! limit.

use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::records::check_selection_size;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::TopicName;
use protocol::api::HeldPartition;
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::security::ResourceKind;
use std::collections::BTreeSet;

/// The maximum number of partitions in the field `held_back` of another response.
const EMBEDDED_MAX: usize = 100;

/// The topics to look at.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct HeldBackParams {
    /// The topics, separated by commas. Defaults to all.
    #[param(example = "orders,payments")]
    topics: Option<String>,
}

/// All partitions that are held back.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct HeldPartitions {
    /// The partitions, ordered by topic and number.
    partitions: Vec<HeldPartition>,
}

/// The open transactions that limit a response.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct HeldBack {
    /// Up to 100 of the partitions in which an open transaction hides records. Omitted if there are
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) held_back: Vec<HeldPartition>,
}

impl HeldBack {
    /// Looks at all partitions of topics.
    pub(super) async fn of_topics(
        state: &HttpState,
        principal: &RequestPrincipal,
        topics: &[String],
    ) -> Self {
        let topics = parse_distinct(topics.iter().map(String::as_str));
        let mut held_back = find_visible(state, principal, Some(&topics)).await;
        held_back.truncate(EMBEDDED_MAX);
        Self { held_back }
    }

    /// Looks at some partitions, each given by its topic and its number.
    pub(super) async fn of_partitions(
        state: &HttpState,
        principal: &RequestPrincipal,
        partitions: BTreeSet<(&str, u32)>,
    ) -> Self {
        let topics = parse_distinct(partitions.iter().map(|(topic, _)| *topic));
        let mut held_back = find_visible(state, principal, Some(&topics)).await;
        held_back.retain(|it| partitions.contains(&(it.topic.as_str(), it.partition)));
        held_back.truncate(EMBEDDED_MAX);
        Self { held_back }
    }

    /// Describes partitions that were held back earlier, with the transactions that still hold them
    /// at the same offset.
    pub(super) async fn with_causes(
        state: &HttpState,
        principal: &RequestPrincipal,
        mut held_back: Vec<HeldPartition>,
    ) -> Self {
        held_back.truncate(EMBEDDED_MAX);
        let topics = parse_distinct(held_back.iter().map(|it| it.topic.as_str()));
        for current in find_visible(state, principal, Some(&topics)).await {
            let is_same = |earlier: &&mut HeldPartition| {
                earlier.topic == current.topic
                    && earlier.partition == current.partition
                    && earlier.last_stable_offset == current.last_stable_offset
            };
            if let Some(earlier) = held_back.iter_mut().find(is_same) {
                *earlier = current;
            }
        }
        Self { held_back }
    }

    /// Returns the field with a leading comma, for a response that is written by hand. It is empty
    /// if nothing is held back.
    pub(super) fn to_json_field(&self) -> String {
        if self.held_back.is_empty() {
            return String::new();
        }
        let list = serde_json::to_string(&self.held_back).expect("partitions serialize to JSON");
        format!(",\"held_back\":{list}")
    }
}

fn parse_distinct<'a>(topics: impl Iterator<Item = &'a str>) -> Vec<TopicName> {
    let distinct: BTreeSet<&str> = topics.collect();
    distinct.into_iter().filter_map(|name| TopicName::new(name).ok()).collect()
}

/// Returns the held partitions that the caller may describe, without the transactional ids that it
/// may not.
async fn find_visible(
    state: &HttpState,
    principal: &RequestPrincipal,
    topics: Option<&[TopicName]>,
) -> Vec<HeldPartition> {
    let mut held = state.broker.replicas().held_back(topics).await;
    held.retain(|it| principal.sees(ResourceKind::Topic, &it.topic));
    for partition in &mut held {
        partition.transactional_id.take_if(|id| !principal.sees(ResourceKind::TransactionalId, id));
    }
    held
}

/// Lists the partitions in which an open transaction hides records from committed reads.
///
/// The list has the topics that the caller may describe. It omits partitions whose leader does not
/// respond within a second.
#[openapi_macros::operation(
    get, path = "/v1/held-back", tag = "transactions",
    params(HeldBackParams),
    responses((status = 200, description = "The partitions, each with its oldest open transaction", body = HeldPartitions))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<HeldBackParams>,
) -> Result<Json<HeldPartitions>, Error> {
    let parse = |list: String| list.split(',').map(TopicName::new).collect::<Result<Vec<_>, _>>();
    let mut topics = query.topics.map(parse).transpose()?;
    if let Some(topics) = &mut topics {
        check_selection_size(topics.len())?;
        topics.sort_unstable();
        topics.dedup();
    }
    let partitions = find_visible(&state, &principal, topics.as_deref()).await;
    Ok(Json(HeldPartitions { partitions }))
}
