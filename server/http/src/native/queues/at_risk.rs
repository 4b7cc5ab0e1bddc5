//! `POST /v1/topics/{topic}/scheduled/at-risk`: the scheduled jobs that a change would remove.

use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::TopicPath;
use crate::extract::document::JsonBody;
use crate::native::topic::settings_as_strings;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::JobsAtRisk;
use protocol::{PartitionId, TopicPartition};
use serde::Deserialize;
use server_admin::{Consent, GuardedChange};
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use server_core::security::ResourceKind;
use server_core::strict_json::SettingText;
use std::collections::BTreeMap;

/// A change to a topic. It has exactly one of `config` and `before`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PlannedRemoval {
    /// The changes to the topic's settings.
    #[schema(value_type = Option<BTreeMap<String, Option<String>>>)]
    config: Option<BTreeMap<String, Option<SettingText>>>,
    /// The offsets of a trim, or those of a reset of `queue`.
    before: Option<Vec<FirstKept>>,
    /// Count only the jobs of this queue. It goes with `before`.
    queue: Option<String>,
}

/// The first offset that a partition keeps.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FirstKept {
    /// The number of the partition.
    partition: u32,
    /// The offset.
    offset: u64,
}

/// Counts the scheduled jobs that a change would remove before their delivery time.
///
/// Changes nothing. The dry run of the change itself also reports its other losses.
#[openapi_macros::operation(
    post, path = "/v1/topics/{topic}/scheduled/at-risk", tag = "queues", params(TopicPath),
    request_body = PlannedRemoval,
    responses((status = 200, description = "The number of jobs", body = JobsAtRisk))
)]
pub(super) async fn count(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(topic): TopicPath,
    JsonBody(planned): JsonBody<PlannedRemoval>,
) -> Result<Json<JobsAtRisk>, Error> {
    let change = match planned {
        PlannedRemoval { config: Some(changes), before: None, queue: None } => {
            GuardedChange::Settings(topic, settings_as_strings(changes))
        }
        PlannedRemoval { config: None, before: Some(offsets), queue } => {
            if let Some(name) = queue.as_ref().filter(|it| !principal.sees(ResourceKind::Group, it))
            {
                return Err(Error::new(
                    ErrorKind::UnknownQueue,
                    format!("no queue named {name:?}"),
                ));
            }
            let place = |kept: &FirstKept| {
                (TopicPartition::new(topic.clone(), PartitionId(kept.partition)), kept.offset)
            };
            let starts = offsets.iter().map(place).collect_map();
            match queue {
                Some(queue) => GuardedChange::ResetQueue(GroupName::new(&queue)?, starts),
                None => GuardedChange::Trim(starts),
            }
        }
        _ => {
            let message = "specify exactly one of config and before; queue goes with before";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    };
    let count = state.broker.guard().admit(&[change], Consent::All, principal.permissions()).await;
    count.map(Json).map_err(as_body_error)
}
