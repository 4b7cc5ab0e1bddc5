//! `POST /topics/{topic}` and `POST /topics/{topic}/partitions/{partition}`.
//!
//! As in the Confluent REST Proxy, the status is 200 even if records failed, and each record
//! carries its own error. An error that rejects the whole request, such as an unknown topic or
//! invalid JSON, has its own status.

use super::negotiate;
use super::schema_formats::{SchemaFormat, UsedSchemas};
use crate::auth::RequestPrincipal;
use crate::codec::media::MediaType;
use crate::codec::record::shape::{V2Offsets, V2Records};
use crate::extract::body;
use crate::extract::{PartitionPath, TopicPath};
use crate::records::{Encoder, hold_results, read_records, reserve_results};
use crate::response::with_content_type;
use crate::state::HttpState;
use axum::extract::{Request, State};
use axum::response::Response;
use protocol::batch::Compression;
use protocol::{PartitionId, TopicName};
use raft::Acks;
use serde::Serialize;
use server_broker::{AppendOptions, Idempotence};
use server_core::error::Error;

/// The accepted content types. They include `application/json`, which many clients send and the
/// Confluent REST Proxy rejects.
const CONTENT_TYPES: &[MediaType] =
    &[MediaType::V2Json, MediaType::V2Binary, MediaType::V2Text, MediaType::Json];
/// The v2 code of a non-retriable Kafka error. It applies to a record, not to a request.
const NOT_RETRIABLE: u32 = 50002;
const RETRIABLE: u32 = 50003;

#[derive(Serialize)]
struct V2ProduceResponse<'a> {
    offsets: Vec<RecordOutcome<'a>>,
    key_schema_id: Option<i32>,
    value_schema_id: Option<i32>,
}

#[derive(Serialize)]
struct RecordOutcome<'a> {
    partition: u32,
    offset: Option<u64>,
    error_code: Option<u32>,
    error: Option<&'a str>,
}

/// Appends records to a topic.
#[openapi_macros::operation(
    post, path = "/topics/{topic}", tag = "v2",
    params(TopicPath),
    request_body(description = "Records", content(
        (V2Records = "application/vnd.kafka.json.v2+json"),
        (V2Records = "application/vnd.kafka.binary.v2+json"),
        (V2Records = "application/vnd.kafka.text.v2+json"),
        (V2Records = "application/vnd.kafka.avro.v2+json"),
        (V2Records = "application/vnd.kafka.protobuf.v2+json"),
        (V2Records = "application/vnd.kafka.jsonschema.v2+json"),
        (V2Records = "application/json"),
    )),
    responses((status = 200, description = "An offset or an error for each record", content(
        (V2Offsets = "application/vnd.kafka.v2+json"), (V2Offsets = "application/json"),
    )))
)]
pub(super) async fn to_topic(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
    request: Request,
) -> Result<Response, Error> {
    produce(&state, topic, None, request).await
}

/// Appends records to a partition.
#[openapi_macros::operation(
    post, path = "/topics/{topic}/partitions/{partition}", tag = "v2",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    request_body(description = "Records", content(
        (V2Records = "application/vnd.kafka.json.v2+json"),
        (V2Records = "application/vnd.kafka.binary.v2+json"),
        (V2Records = "application/vnd.kafka.text.v2+json"),
        (V2Records = "application/vnd.kafka.avro.v2+json"),
        (V2Records = "application/vnd.kafka.protobuf.v2+json"),
        (V2Records = "application/vnd.kafka.jsonschema.v2+json"),
        (V2Records = "application/json"),
    )),
    responses((status = 200, description = "An offset or an error for each record", content(
        (V2Offsets = "application/vnd.kafka.v2+json"), (V2Offsets = "application/json"),
    )))
)]
pub(super) async fn to_partition(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    request: Request,
) -> Result<Response, Error> {
    produce(&state, topic, Some(partition), request).await
}

async fn produce(
    state: &HttpState,
    topic: TopicName,
    partition: Option<PartitionId>,
    request: Request,
) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    let response_type = negotiate(&parts.headers)?;
    let schema_format = SchemaFormat::of_request(&parts.headers);
    let request_type = match schema_format {
        Some(_) => MediaType::V2Json,
        None => MediaType::from_content_type(&parts.headers, CONTENT_TYPES)?,
    };
    let format = if request_type == MediaType::Json { MediaType::V2Json } else { request_type };
    let replicas = state.broker.replicas();
    let mut append = replicas.append(topic, partition, Compression::None, Idempotence::None)?;
    let received = body::receive(state, &parts, body).await?;
    let deadline = state.deadline(None)?;
    let budget = received.reservation().budget();
    let mut encoder = Encoder::new(state, RequestPrincipal::of(&parts)?, budget, deadline);
    let mut schemas = UsedSchemas::default();
    if let Some(format) = schema_format {
        let depth_max = state.limits.json_depth_max;
        schemas =
            Box::pin(format.read_records(&mut encoder, &received.bytes, depth_max, &mut append))
                .await?;
    } else {
        (append, _) =
            read_records(state, &mut encoder, append, format, &parts.headers, &received).await?;
    }
    drop(encoder);
    let memory = reserve_results(received, &append)?;
    let acks = Acks::Quorum;
    let terms = AppendOptions { acks, expected_end: None, deadline };
    let result = append.send(terms).await?;
    state.metrics.record_produce(result.record_count(), result.bytes);
    let offsets = result.records(acks).map(|record| {
        let partition = record.partition;
        let error = record.offset.err();
        let code = |error: &Error| if error.row().retriable { RETRIABLE } else { NOT_RETRIABLE };
        RecordOutcome {
            partition,
            offset: record.offset.ok().flatten(),
            error_code: error.map(code),
            error: error.map(|error| error.message.as_str()),
        }
    });
    let response = V2ProduceResponse {
        offsets: offsets.collect(),
        key_schema_id: schemas.key,
        value_schema_id: schemas.value,
    };
    let body = serde_json::to_vec(&response).expect("a response body serializes to JSON");
    Ok(with_content_type(response_type.name(), hold_results(body.into(), memory)))
}
