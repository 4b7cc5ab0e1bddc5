//! `POST /v1/queues/{queue}/ack`, `release`, `reject` and `extend`: what a worker does with the
//! records that it holds.

use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{QueryParams, QueuePath};
use crate::native::topic::TimeParams;
use crate::response::with_results;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use protocol::api::ReceiptStatus;
use serde::{Deserialize, Serialize};
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::queue::{DeliveryReceipt, Disposition};

/// The deliveries to acknowledge.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueAcknowledge {
    /// The `receipt` of each record.
    #[schema(max_items = 1000)]
    receipts: Vec<String>,
}

/// The deliveries to release.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueRelease {
    /// The `receipt` of each record.
    #[schema(max_items = 1000)]
    receipts: Vec<String>,
    /// The delay before the next delivery, in milliseconds. Defaults to the queue's back-off.
    #[schema(maximum = 604_800_000)]
    delay_ms: Option<u64>,
    /// With false, the delivery does not count toward `deliveries_max`, and only `delay_ms` delays
    /// the record. Use it for records that the worker has not tried to process, for example when it
    /// shuts down or meets a rate limit. Defaults to true.
    count_delivery: Option<bool>,
}

/// The deliveries to reject.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueReject {
    /// The `receipt` of each record.
    #[schema(max_items = 1000)]
    receipts: Vec<String>,
    /// The reason for the header of the dead letters, of at most 256 bytes.
    #[schema(max_length = 256)]
    reason: Option<String>,
}

/// The locks to extend.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueExtend {
    /// The `receipt` of each record.
    #[schema(max_items = 1000)]
    receipts: Vec<String>,
    /// The duration of the locks from now, in milliseconds. Defaults to the queue's setting.
    #[schema(minimum = 100, maximum = 43_200_000)]
    lock_ms: Option<u64>,
}

/// The results of a worker's decision.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ReceiptResults {
    /// The result for each receipt, in the order of the request.
    results: Vec<ReceiptStatus>,
}

/// Acknowledges records, which are then never delivered again.
///
/// It also succeeds after the lock has expired, unless the record has died. It can be repeated.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/ack", tag = "queues", params(QueuePath, TimeParams),
    request_body = QueueAcknowledge,
    responses((status = 200, description = "The result for each receipt", body = ReceiptResults))
)]
pub(super) async fn acknowledge(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(QueueAcknowledge { receipts }): JsonBody<QueueAcknowledge>,
) -> Result<Json<ReceiptResults>, Error> {
    settle(&state, &principal, &name, &query, &receipts, &Disposition::Acknowledge).await
}

/// Releases records for another delivery.
///
/// By default the delivery counts as failed, so a record dies if it was its last.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/release", tag = "queues", params(QueuePath, TimeParams),
    request_body = QueueRelease,
    responses((status = 200, description = "The result for each receipt", body = ReceiptResults))
)]
pub(super) async fn release(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(QueueRelease { receipts, delay_ms, count_delivery }): JsonBody<QueueRelease>,
) -> Result<Json<ReceiptResults>, Error> {
    let disposition = match (count_delivery, delay_ms) {
        (Some(false), None | Some(0)) => Disposition::Unlock,
        (Some(false), Some(delay_ms)) => Disposition::Postpone { delay_ms },
        (Some(true) | None, _) => Disposition::Release { delay_ms },
    };
    settle(&state, &principal, &name, &query, &receipts, &disposition).await
}

/// Rejects records, which die without further deliveries.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/reject", tag = "queues", params(QueuePath, TimeParams),
    request_body = QueueReject,
    responses((status = 200, description = "The result for each receipt", body = ReceiptResults))
)]
pub(super) async fn reject(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(QueueReject { receipts, reason }): JsonBody<QueueReject>,
) -> Result<Json<ReceiptResults>, Error> {
    settle(&state, &principal, &name, &query, &receipts, &Disposition::Reject { reason }).await
}

/// Extends the locks of records.
///
/// The receipts stay valid. Unless every lock is extended, the response is an error that also has
/// `results`: 409 if a lock is lost, or else 504.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/extend", tag = "queues", params(QueuePath, TimeParams),
    request_body = QueueExtend,
    responses((status = 200, description = "The result for each receipt", body = ReceiptResults))
)]
pub(super) async fn extend(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(QueueExtend { receipts, lock_ms }): JsonBody<QueueExtend>,
) -> Result<Response, Error> {
    let extension = Disposition::Extend { lock_ms };
    let body = settle(&state, &principal, &name, &query, &receipts, &extension).await?;
    let count = |status| body.results.iter().filter(|it| **it == status).count();
    let (kind, problem) = match (count(ReceiptStatus::LockLost), count(ReceiptStatus::Unknown)) {
        (0, 0) => return Ok(body.into_response()),
        (0, unknown) => (ErrorKind::OutcomeUnknown, format!("{unknown} may not be extended")),
        (lost, _) => (ErrorKind::LockLost, format!("{lost} had ended")),
    };
    let message = format!("of {} locks, {problem}; `results` names them", receipts.len());
    let results = serde_json::to_vec(&*body).expect("statuses are plain names");
    Ok(with_results(Error::new(kind, message), kind.row().retriable, results.into()))
}

async fn settle(
    state: &HttpState,
    principal: &RequestPrincipal,
    name: &GroupName,
    query: &TimeParams,
    receipts: &[String],
    disposition: &Disposition,
) -> Result<Json<ReceiptResults>, Error> {
    let queue = principal.readable_queue(state, name.as_str())?;
    let receipts = parse_receipts(receipts)?;
    let deadline = state.deadline(query.timeout_ms)?;
    let results = state.broker.queues().settle(&queue, &receipts, disposition, deadline).await?;
    Ok(Json(ReceiptResults { results }))
}

pub(super) fn parse_receipts(receipts: &[String]) -> Result<Vec<DeliveryReceipt>, Error> {
    receipts.iter().map(|receipt| receipt.parse()).collect()
}
