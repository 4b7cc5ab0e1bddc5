//! `POST /topics/{topic}` and `POST /topics/{topic}/partitions/{partition}`.
//!
//! As in the Confluent REST Proxy, each record carries its own error. Unlike there, the response
//! then has an error status, because few clients look beyond the status.

use super::negotiate;
use super::schema_formats::{SchemaFormat, UsedSchemas};
use crate::codec::idempotence;
use crate::codec::media::MediaType;
use crate::codec::record::shape::{V2Offsets, V2Records};
use crate::extract::body;
use crate::extract::{PartitionPath, TopicPath};
use crate::records::{BodyFormat, Encoder, Submission, Submitted, hold_results};
use crate::response::{with_content_type, with_results, with_unknown_outcome};
use crate::state::HttpState;
use axum::extract::{Request, State};
use axum::response::Response;
use protocol::batch::Compression;
use protocol::{PartitionId, TopicName};
use raft::Acks;
use serde::Serialize;
use server_broker::{Append, AppendOptions};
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

/// The embedded format of a request.
#[derive(Clone, Copy)]
enum V2Format {
    Plain(MediaType),
    Schema(SchemaFormat),
}

impl BodyFormat for V2Format {
    type Summary = UsedSchemas;

    fn media(self) -> MediaType {
        match self {
            Self::Plain(media) => media,
            Self::Schema(_) => MediaType::V2,
        }
    }

    async fn read<'a>(
        self,
        request: &Submission<'_>,
        encoder: &mut Encoder<'_>,
        mut append: Append<'a>,
    ) -> Result<(Append<'a>, UsedSchemas), Error> {
        let format = match self {
            Self::Plain(media) => {
                return Ok((media.read(request, encoder, append).await?.0, UsedSchemas::default()));
            }
            Self::Schema(format) => format,
        };
        let (body, depth_max) = (&request.received.bytes, request.state.limits.json_depth_max);
        loop {
            let reading = format.read_records(encoder, body, depth_max, &mut append);
            let schemas = Box::pin(reading).await?;
            if !encoder.end_preview() {
                return Ok((append, schemas));
            }
            append.clear();
        }
    }
}

/// Appends records to a topic.
#[openapi_macros::operation(
    post, path = "/topics/{topic}", tag = "v2",
    params(
        TopicPath,
        ("async" = Option<bool>, Query, description = "Strimzi's permission to respond early; the response still waits for the acknowledgement"),
        ("Idempotency-Key" = Option<String>, Header, description = "Identifies the request for deduplication; 1 to 256 bytes"),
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
    responses((status = 200, description = "The offset of each record", content(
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
        ("async" = Option<bool>, Query, description = "Strimzi's permission to respond early; the response still waits for the acknowledgement"),
        ("Idempotency-Key" = Option<String>, Header, description = "Identifies the request for deduplication; 1 to 256 bytes"),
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
    responses((status = 200, description = "The offset of each record", content(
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
    let format = if let Some(format) = SchemaFormat::of_request(&parts.headers) {
        V2Format::Schema(format)
    } else {
        let media = MediaType::from_content_type(&parts.headers, CONTENT_TYPES)?;
        V2Format::Plain(if media == MediaType::Json { MediaType::V2Json } else { media })
    };
    let idempotence = idempotence::parse(&parts.headers, partition.is_some())?;
    let append =
        state.broker.replicas().append(topic, partition, Compression::None, idempotence)?;
    let received = body::receive(state, &parts, body).await?;
    let acks = Acks::Quorum;
    let terms = AppendOptions { acks, expected_end: None, deadline: state.deadline(None)? };
    let submission = Submission { state, parts: &parts, received, terms };
    let (result, schemas, memory) = match submission.send(format, append).await? {
        Submitted::Sent(sent) => sent,
        Submitted::Unrepeatable(error) => return Ok(with_unknown_outcome(error)),
    };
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
    let body = hold_results(body.into(), memory);
    Ok(match result.failure() {
        Some((error, is_retriable)) => with_results(error, is_retriable, body),
        None => with_content_type(response_type.name(), body),
    })
}
