//! `GET /v1/queues/{queue}/dead`: the dead records of a queue.

use crate::auth::RequestPrincipal;
use crate::derives::IntoParams;
use crate::extract::{QueryParams, QueuePath};
use crate::records::topic_partition;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::TopicPartition;
use protocol::api::DeadRecords;
use serde::Deserialize;
use server_core::error::{Error, ErrorKind};

const DEFAULT_RECORDS: usize = 100;

/// The query parameters of a list of dead records.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct DeadParams {
    /// Where the page starts, as `TOPIC:PARTITION:OFFSET`. Pass the `next` of the previous page.
    #[param(example = "emails:0:15")]
    from: Option<String>,
    /// The maximum number of records. Defaults to 100.
    #[param(minimum = 1, maximum = 1000)]
    max: Option<usize>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// Lists the dead records that a redrive would deliver again.
///
/// Read a record from its topic, partition and offset.
#[openapi_macros::operation(
    get, path = "/v1/queues/{queue}/dead", tag = "queues", params(QueuePath, DeadParams),
    responses((status = 200, description = "A page of dead records", body = DeadRecords))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<DeadParams>,
) -> Result<Json<DeadRecords>, Error> {
    let queue = principal.readable_queue(&state, name.as_str())?;
    let from = query.from.as_deref().map(parse_position).transpose()?;
    let max = query.max.unwrap_or(DEFAULT_RECORDS);
    let (records, next) = state
        .broker
        .queues()
        .list_dead(&queue, from, max, state.deadline(query.timeout_ms)?)
        .await?;
    let mut page = DeadRecords::default();
    page.records = records;
    page.next =
        next.map(|cursor| format!("{}:{}:{}", cursor.topic, cursor.partition, cursor.offset));
    Ok(Json(page))
}

fn parse_position(text: &str) -> Result<(TopicPartition, u64), Error> {
    if let [topic, partition, offset] = text.splitn(3, ':').collect::<Vec<_>>().as_slice()
        && let (Ok(partition), Ok(offset)) = (partition.parse(), offset.parse())
    {
        return Ok((topic_partition(topic, partition)?, offset));
    }
    let message =
        format!("from: {text:?} is not a topic, a partition and an offset, such as emails:0:15");
    Err(Error::new(ErrorKind::InvalidRequest, message))
}
