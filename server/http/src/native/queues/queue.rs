//! `GET /v1/queues`, and `GET` and `DELETE /v1/queues/{queue}`.

use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::QueuePath;
use crate::native::guard::GuardParams;
#[cfg(test)]
use crate::native::guard::Preview;
use crate::native::held_back::HeldBack;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use protocol::api::{QueueSummary, QueueTiming, QueueView};
use serde::Serialize;
use server_admin::GuardedChange;
use server_core::error::Error;
use server_core::metadata::Queue;
use server_core::security::ResourceKind;

/// A list of queues.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct QueueList {
    /// The queues, sorted by name.
    queues: Vec<QueueEntry>,
    /// The open transactions in the topics of the queues.
    #[serde(flatten)]
    held_back: HeldBack,
}

/// A queue in a list.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct QueueEntry {
    /// The settings and the totals.
    #[serde(flatten)]
    summary: QueueSummary,
    /// The age of its oldest ready record.
    #[serde(flatten)]
    timing: QueueTiming,
    /// The earliest delivery time of its scheduled jobs, in milliseconds since the Unix epoch.
    next_due_at: Option<i64>,
    /// How long after its timestamp a record is first delivered, in milliseconds.
    delay_ms: u64,
}

/// A queue, with the open transactions whose records it neither counts nor delivers yet.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct QueueDescription {
    /// The settings, the totals and the partitions.
    #[serde(flatten)]
    view: QueueView,
    /// The age of its oldest ready record.
    #[serde(flatten)]
    timing: QueueTiming,
    /// The earliest delivery time of its scheduled jobs, in milliseconds since the Unix epoch.
    next_due_at: Option<i64>,
    /// How long after its timestamp a record is first delivered, in milliseconds.
    delay_ms: u64,
    /// The open transactions in the queue's topics.
    #[serde(flatten)]
    held_back: HeldBack,
}

impl QueueDescription {
    pub(super) async fn of(state: &HttpState, principal: &RequestPrincipal, queue: &Queue) -> Self {
        let (view, details) = principal.describe_queue_with_details(state, queue).await;
        let held_back = HeldBack::of_topics(state, principal, &view.summary.topics).await;
        let mut next_due = state.broker.queues().next_due_times(Some(&queue.name)).await;
        let is_visible = principal.sees_topics_of(&state.broker.cluster().metadata(), queue);
        Self {
            view,
            next_due_at: next_due.remove(&queue.name).filter(|_| is_visible),
            timing: details.iter().map(|it| it.timing).sum(),
            delay_ms: queue.settings.delay_ms,
            held_back,
        }
    }
}

/// Lists the queues that the caller may describe.
#[openapi_macros::operation(
    get, path = "/v1/queues", tag = "queues",
    responses((status = 200, description = "The queues with their totals", body = QueueList))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
) -> Result<Json<QueueList>, Error> {
    if !principal.sees_any(ResourceKind::Group) {
        return Ok(Json(QueueList { queues: Vec::new(), held_back: HeldBack::default() }));
    }
    let image = state.broker.cluster().metadata();
    let mut queues = Vec::new();
    let sees = |topic: &str| principal.sees(ResourceKind::Topic, topic);
    let listed = state.broker.queues().list_with_timing(&sees).await?;
    let mut next_due = state.broker.queues().next_due_times(None).await;
    for (summary, timing) in listed {
        if principal.sees(ResourceKind::Group, &summary.name) {
            let Ok(queue) = image.queue(&summary.name) else { continue };
            let delay_ms = queue.settings.delay_ms;
            let is_visible = principal.sees_topics_of(&image, queue);
            let next_due_at = next_due.remove(&summary.name).filter(|_| is_visible);
            queues.push(QueueEntry { summary, timing, next_due_at, delay_ms });
        }
    }
    let topics: Vec<String> =
        queues.iter().flat_map(|queue| queue.summary.topics.clone()).collect();
    let held_back = HeldBack::of_topics(&state, &principal, &topics).await;
    Ok(Json(QueueList { queues, held_back }))
}

/// Describes a queue and its partitions.
#[openapi_macros::operation(
    get, path = "/v1/queues/{queue}", tag = "queues", params(QueuePath),
    responses((status = 200, description = "The queue", body = QueueDescription))
)]
pub(super) async fn describe(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
) -> Result<Json<QueueDescription>, Error> {
    let queue = state.broker.queues().get(name.as_str())?;
    Ok(Json(QueueDescription::of(&state, &principal, &queue).await))
}

/// Deletes a queue and its progress.
///
/// Its topics keep their records.
#[openapi_macros::operation(
    delete, path = "/v1/queues/{queue}", tag = "queues", params(QueuePath, GuardParams),
    responses((status = 200, description = "The result of a dry run", body = Preview), (status = 204, description = "The queue is deleted"))
)]
pub(super) async fn delete(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    query: GuardParams,
) -> Result<Response, Error> {
    let deletion = state.broker.queues().delete(&name, state.deadline(query.timeout_ms)?);
    query.delete(&state, &principal, GuardedChange::DeleteQueue(name.clone()), deletion).await
}
