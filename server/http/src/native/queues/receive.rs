//! `POST /v1/queues/{queue}/receive`: locking records for a worker, with a long poll.

use super::page::QueuePage;
use super::settle::parse_receipts;
use crate::auth::RequestPrincipal;
use crate::codec::record::shape::TopicRecord;
use crate::decoding::Decode;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::document::JsonBody;
use crate::extract::{QueryParams, QueuePath};
use crate::native::held_back::HeldBack;
use crate::response::json;
use crate::state::{HttpState, ResponseBudget};
use axum::extract::State;
use axum::response::Response;
use futures::future::{BoxFuture, join};
use protocol::api::ReceiptStatus;
use serde::{Deserialize, Serialize};
use server_broker::{Queues, RECEIVE_BYTES_MAX, Receive};
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Queue;
use server_core::queue::Disposition;
use std::time::Duration;
use tokio::time::Instant;

const DEFAULT_BYTES: usize = 1 << 20;
/// How long a response waits for other records to be settled. It is short, because the locks of its
/// own are running.
const SETTLE_TIMEOUT_MS: u64 = 5000;

/// The query parameters of a receive.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ReceiveParams {
    /// `json` returns a value that is valid JSON as JSON. `schema` adds `key_schema` and
    /// `value_schema` to records in the wire format of the node's schema registry.
    #[param(inline)]
    decode: Option<Decode>,
    /// The timeout of `ack` in milliseconds. Defaults to 5000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// A request for records of a queue.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueReceive {
    /// The maximum number of records. Defaults to 1.
    #[schema(minimum = 1, maximum = 1000)]
    max: Option<usize>,
    /// The size of keys, values and headers at which no more records are added. Defaults
    /// to 1048576.
    #[schema(minimum = 1, maximum = 8_388_608)]
    max_bytes: Option<usize>,
    /// How long to wait for the first record, in milliseconds. Defaults to 0.
    #[schema(maximum = 30_000)]
    wait_ms: Option<u64>,
    /// How long the records stay locked, in milliseconds. Defaults to the queue's setting.
    #[schema(minimum = 100, maximum = 43_200_000)]
    lock_ms: Option<u64>,
    /// The receipts of earlier records to acknowledge.
    #[schema(max_items = 1000)]
    ack: Option<Vec<String>>,
}

/// The records that a worker has locked.
#[derive(Serialize, ToSchema)]
#[allow(dead_code, reason = "the fields are used only by the OpenAPI description")]
pub(super) struct QueueReceived {
    /// The records, in offset order within each partition.
    records: Vec<QueueRecord>,
    /// The result for each receipt in `ack`.
    acks: Vec<ReceiptStatus>,
    /// In a response without records, the open transactions in the queue's topics.
    #[serde(flatten)]
    held_back: HeldBack,
}

/// One delivery of a record.
#[derive(Serialize, ToSchema)]
#[allow(dead_code, reason = "the fields are used only by the OpenAPI description")]
struct QueueRecord {
    /// The fields of a fetched record.
    #[serde(flatten)]
    record: TopicRecord,
    /// The token with which to acknowledge, release or reject the record, or to extend its lock.
    receipt: String,
    /// The number of this delivery, from 1.
    delivery_count: u16,
    /// When the lock ends, in milliseconds since the Unix epoch.
    locked_until: i64,
}

impl QueueReceive {
    fn checked(&self, state: &HttpState) -> Result<Receive, Error> {
        let bytes_max = self.max_bytes.unwrap_or(DEFAULT_BYTES);
        if !(1..=RECEIVE_BYTES_MAX).contains(&bytes_max) {
            let message = format!("max_bytes is {bytes_max}, but must be 1 to {RECEIVE_BYTES_MAX}");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        let wait = state.wait(self.wait_ms.unwrap_or(0))?;
        let receive =
            Receive { records_max: self.max.unwrap_or(1), bytes_max, lock_ms: self.lock_ms, wait };
        receive.check().map(|()| receive)
    }
}

/// Receives records and locks them.
///
/// Responds as soon as records are available, or without records after `wait_ms`. A record that is
/// not acknowledged before its lock ends is delivered again.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/receive", tag = "queues", params(QueuePath, ReceiveParams),
    request_body = QueueReceive,
    responses((status = 200, description = "Records, possibly none", body = QueueReceived))
)]
pub(super) async fn receive(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<ReceiveParams>,
    ResponseBudget(budget): ResponseBudget,
    JsonBody(request): JsonBody<QueueReceive>,
) -> Result<Response, Error> {
    let queues = state.broker.queues();
    let queue = principal.readable_queue(&state, name.as_str())?;
    let parameters = request.checked(&state)?;
    let receipts = parse_receipts(&request.ack.unwrap_or_default())?;
    Queues::check_settle(&queue, &receipts, &Disposition::Acknowledge)?;
    let deadline = state.deadline(query.timeout_ms.or(Some(SETTLE_TIMEOUT_MS)))?;
    let mut page = QueuePage::new(&budget, &state.limits)?;

    let acknowledging = queues.settle(&queue, &receipts, &Disposition::Acknowledge, deadline);
    // Acknowledge and receive concurrently, so that they share a replication round. With key
    // ordering, acknowledge first, because that decides which records are available.
    let acks;
    let mut result;
    if queue.settings.order_by_key {
        acks = acknowledging.await;
        result = fill(&state, &principal, &name, parameters, query.decode, &mut page).await;
    } else {
        (acks, result) = join(
            acknowledging,
            fill(&state, &principal, &name, parameters, query.decode, &mut page),
        )
        .await;
        if result.is_ok() && page.records == 0 && !receipts.is_empty() && parameters.wait.is_zero()
        {
            // Try again, because the locks that were just released may have used up the limit.
            result = fill(&state, &principal, &name, parameters, query.decode, &mut page).await;
        }
    }
    // Hide an error of the receive if there were acknowledgements, because it would suggest that
    // they failed. If it persists, the next request reports it.
    if receipts.is_empty() {
        result?;
    }
    let records = page.records;
    let held_back = if records == 0 {
        find_held_back(&state, &principal, &queue).await
    } else {
        HeldBack::default()
    };
    let body = page.finish(&acks?, &held_back);
    state.metrics.record_fetch(records, body.len());
    Ok(json(body))
}

/// Receives records into `page`. A long poll starts again when the queue's topics change, because
/// the caller must be authorized for the new ones.
fn fill<'a>(
    state: &'a HttpState,
    principal: &'a RequestPrincipal,
    name: &'a GroupName,
    mut parameters: Receive,
    decode: Option<Decode>,
    page: &'a mut QueuePage,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let queues = state.broker.queues();
        let wait_until = Instant::now() + parameters.wait;
        loop {
            let queue = principal.readable_queue(state, name.as_str())?;
            let interrupted = async {
                state.stopping.run_until_cancelled(queues.topics_changed(&queue)).await;
            };
            let acquired = queues.receive(&queue, parameters, interrupted).await?;
            if acquired.is_empty() && state.stopping.is_cancelled() {
                return Err(HttpState::shutting_down_error());
            }
            parameters.wait = wait_until.saturating_duration_since(Instant::now());
            if !acquired.is_empty() || parameters.wait.is_zero() {
                let filled = page.fill(state, &acquired, decode).await;
                return_omitted(queues, &queue, page).await;
                return filled;
            }
        }
    })
}

async fn find_held_back(
    state: &HttpState,
    principal: &RequestPrincipal,
    queue: &Queue,
) -> HeldBack {
    let image = state.broker.cluster().metadata();
    let topics = queue.topics.keys().filter_map(|id| Some(image.topic_of(*id)?.0.to_string()));
    let topics: Vec<String> = topics.collect();
    HeldBack::of_topics(state, principal, &topics).await
}

/// Frees the records that were locked but are not in the response. If that fails, their locks
/// expire.
async fn return_omitted(queues: &Queues, queue: &Queue, page: &QueuePage) {
    for (receipts, disposition) in [
        (&page.postponed, Disposition::Unlock),
        (&page.failed, Disposition::Release { delay_ms: None }),
    ] {
        if !receipts.is_empty() {
            let deadline = Instant::now() + Duration::from_millis(SETTLE_TIMEOUT_MS);
            drop(Box::pin(queues.settle(queue, receipts, &disposition, deadline)).await);
        }
    }
}
