//! `/v1/queues/{queue}/scheduled`: lists and cancels scheduled jobs, and runs them early.

use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::document::JsonBody;
use crate::extract::{QueryParams, QueuePath};
use crate::native::topic::TimeParams;
use crate::records::{Incarnation, recreated, topic_partition};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use protocol::api::{JobResult, ScheduledJobs};
use protocol::{TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use server_broker::JobFilter;
use server_core::error::{Error, ErrorKind};
use server_core::queue::Mark;
use server_core::security::Operation;
use uuid::Uuid;

const DEFAULT_JOBS: usize = 100;
/// The maximum size of the key that selects jobs. It is sent to each partition.
const KEY_BYTES_MAX: usize = 64 << 10;

/// The query parameters of a list of scheduled jobs.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ScheduledParams {
    /// Where the page starts. Pass the `next` of the previous page.
    from: Option<String>,
    /// The maximum number of jobs. Defaults to 100.
    #[param(minimum = 1, maximum = 1000)]
    max: Option<usize>,
    /// Only the jobs of this topic.
    topic: Option<String>,
    /// Only the jobs with this key.
    key: Option<String>,
    /// Only the jobs with this key, in Base64.
    key_base64: Option<String>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// The place of a job in the log.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct JobPlace {
    /// The topic of the record.
    topic: String,
    /// The partition of the record.
    partition: u32,
    /// The offset of the record.
    offset: u64,
    /// The id of the topic that the offset came from. The request fails with 404 if the topic was
    /// recreated since.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = "uuid")]
    topic_id: Option<Uuid>,
}

/// Up to 1,000 scheduled jobs. It has exactly one of `jobs`, `key` and `key_base64`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct JobSelection {
    /// The jobs at these offsets. Such a request can be repeated, and gets the same results.
    jobs: Option<Vec<JobPlace>>,
    /// All jobs with this key that still wait.
    key: Option<String>,
    /// All jobs with this key that still wait, in Base64.
    key_base64: Option<String>,
    /// Limits a key to one topic.
    topic: Option<String>,
}

/// The statuses of the selected jobs.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct JobResults {
    /// A result for each job, in the order of the request. It is empty if no waiting job has the
    /// key.
    results: Vec<JobResult>,
}

/// Lists the jobs that wait for their delivery time.
///
/// A due job is listed until the queue takes it for delivery.
#[openapi_macros::operation(
    get, path = "/v1/queues/{queue}/scheduled", tag = "queues", params(QueuePath, ScheduledParams),
    responses((status = 200, description = "A page of jobs, the earliest first", body = ScheduledJobs))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<ScheduledParams>,
) -> Result<Json<ScheduledJobs>, Error> {
    let queue = principal.readable_queue(&state, name.as_str())?;
    let from = query.from.as_deref().map(parse_position).transpose()?;
    let filter =
        JobFilter { from, ..filter(&principal, query.topic, query.key, query.key_base64)? };
    let max = query.max.unwrap_or(DEFAULT_JOBS);
    let deadline = state.deadline(query.timeout_ms)?;
    let (jobs, next) = state.broker.queues().list_jobs(&queue, &filter, max, deadline).await?;
    let mut page = ScheduledJobs::default();
    for job in &jobs {
        let name = TopicName::new(&job.topic)?;
        let topic = Incarnation::of(&state, &name)?;
        if !queue.topics.contains_key(&topic.id) {
            return Err(recreated(&name));
        }
        page.topic_ids.insert(job.topic.clone(), topic.id);
    }
    page.jobs = jobs;
    page.next = next.map(|cursor| {
        format!("{}:{}:{}:{}", cursor.due_at, cursor.topic, cursor.partition, cursor.offset)
    });
    Ok(Json(page))
}

/// Cancels scheduled jobs.
///
/// No worker receives a job whose status is `cancelled`. Its record stays in the topic, and other
/// queues deliver it.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/scheduled/cancel", tag = "queues", params(QueuePath, TimeParams),
    request_body = JobSelection,
    responses((status = 200, description = "The status of each job", body = JobResults))
)]
pub(super) async fn cancel(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(selection): JsonBody<JobSelection>,
) -> Result<Json<JobResults>, Error> {
    mark(&state, &principal, name.as_str(), query.timeout_ms, selection, Mark::Cancelled).await
}

/// Makes scheduled jobs ready before their delivery time.
///
/// They are not delivered again at that time.
#[openapi_macros::operation(
    post, path = "/v1/queues/{queue}/scheduled/run", tag = "queues", params(QueuePath, TimeParams),
    request_body = JobSelection,
    responses((status = 200, description = "The status of each job", body = JobResults))
)]
pub(super) async fn run(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(selection): JsonBody<JobSelection>,
) -> Result<Json<JobResults>, Error> {
    mark(&state, &principal, name.as_str(), query.timeout_ms, selection, Mark::Hastened).await
}

async fn mark(
    state: &HttpState,
    principal: &RequestPrincipal,
    name: &str,
    timeout_ms: Option<u64>,
    selection: JobSelection,
    mark: Mark,
) -> Result<Json<JobResults>, Error> {
    let queue = principal.readable_queue(state, name)?;
    let deadline = state.deadline(timeout_ms)?;
    let JobSelection { jobs, key, key_base64, topic } = selection;
    let filter = filter(principal, topic, key, key_base64)?;
    let queues = state.broker.queues();
    let results = match (jobs, &filter) {
        (None, JobFilter { key: Some(_), .. }) => {
            queues.mark_matching(&queue, &filter, mark, deadline).await?
        }
        (Some(jobs), JobFilter { key: None, topic: None, .. }) => {
            let place =
                |job: &JobPlace| Ok((topic_partition(&job.topic, job.partition)?, job.offset));
            let places: Vec<_> = jobs.iter().map(place).collect::<Result<_, Error>>()?;
            principal.check_partitions(Operation::Read, places.iter().map(|(at, _)| at))?;
            for ((at, _), job) in places.iter().zip(&jobs) {
                Incarnation::check(state, &at.topic, job.topic_id)?;
            }
            queues.mark_jobs(&queue, &places, mark, deadline).await?
        }
        _ => {
            return Err(invalid(
                "specify exactly one of jobs, key and key_base64; topic goes with the last two",
            ));
        }
    };
    Ok(Json(JobResults { results }))
}

fn filter(
    principal: &RequestPrincipal,
    topic: Option<String>,
    key: Option<String>,
    key_base64: Option<String>,
) -> Result<JobFilter, Error> {
    let topic = topic.map(|name| TopicName::new(&name)).transpose()?;
    if let Some(topic) = &topic {
        principal.check_topic(Operation::Read, topic.as_str())?;
    }
    let key = match (key, key_base64) {
        (Some(_), Some(_)) => return Err(invalid("specify either key or key_base64")),
        (None, Some(text)) => {
            Some(STANDARD.decode(text).map_err(|error| invalid(&format!("key_base64: {error}")))?)
        }
        (text, None) => text.map(String::into_bytes),
    };
    if key.as_ref().is_some_and(|key| key.len() > KEY_BYTES_MAX) {
        return Err(invalid(&format!("a key that selects jobs has at most {KEY_BYTES_MAX} bytes")));
    }
    Ok(JobFilter { topic, key, from: None })
}

fn parse_position(text: &str) -> Result<(i64, TopicPartition, u64), Error> {
    if let [due_ms, topic, partition, offset] = text.splitn(4, ':').collect::<Vec<_>>().as_slice()
        && let (Ok(due_ms), Ok(partition), Ok(offset)) =
            (due_ms.parse(), partition.parse(), offset.parse())
    {
        return Ok((due_ms, topic_partition(topic, partition)?, offset));
    }
    Err(invalid(&format!("from: {text:?} is not the `next` of a page of scheduled jobs")))
}

fn invalid(message: &str) -> Error {
    Error::new(ErrorKind::InvalidRequest, message)
}
