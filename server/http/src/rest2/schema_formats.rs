//! The embedded formats `avro`, `protobuf` and `jsonschema`, whose records the node encodes and
//! decodes.

use crate::codec::media;
use crate::codec::record::{IncomingRecord, JsonRecordFormat, RecordParser, SCHEMA_FIELDS};
use crate::extract::document::check_utf8;
use crate::records::{Encoder, ProxySchema, push_encoded};
use axum::http::HeaderMap;
use serde::Deserialize;
use server_broker::Append;
use server_core::client_limits::block_if_large;
use server_core::error::{Error, ErrorKind};
use server_core::registry::{SchemaType, Version};
use server_core::strict_json;

/// An embedded format that needs schemas.
#[derive(Clone, Copy)]
pub(super) struct SchemaFormat {
    pub(super) name: &'static str,
    pub(super) media_type: &'static str,
    schema_type: SchemaType,
}

const FORMATS: [SchemaFormat; 3] = [
    SchemaFormat {
        name: "avro",
        media_type: "application/vnd.kafka.avro.v2+json",
        schema_type: SchemaType::Avro,
    },
    SchemaFormat {
        name: "protobuf",
        media_type: "application/vnd.kafka.protobuf.v2+json",
        schema_type: SchemaType::Protobuf,
    },
    SchemaFormat {
        name: "jsonschema",
        media_type: "application/vnd.kafka.jsonschema.v2+json",
        schema_type: SchemaType::Json,
    },
];

/// The fields of a produce request other than its records.
#[derive(Deserialize)]
struct Envelope {
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
}

/// The ids of the schemas that a request was encoded with.
#[derive(Default)]
pub(super) struct UsedSchemas {
    pub(super) key: Option<i32>,
    pub(super) value: Option<i32>,
}

impl SchemaFormat {
    pub(super) fn named(name: &str) -> Option<Self> {
        FORMATS.into_iter().find(|format| format.name == name)
    }

    pub(super) fn of_request(headers: &HeaderMap) -> Option<Self> {
        FORMATS.into_iter().find(|format| media::has_content_type(headers, format.media_type))
    }

    /// Encodes the records of a body into `append`.
    pub(super) async fn read_records(
        self,
        encoder: &mut Encoder<'_>,
        body: &[u8],
        depth_max: usize,
        append: &mut Append<'_>,
    ) -> Result<UsedSchemas, Error> {
        let body = check_utf8(body)?;
        let envelope: Envelope = block_if_large(body.len(), || strict_json::from_slice(body))
            .map_err(|error| Error::new(ErrorKind::MalformedJson, error.to_string()))?;
        let topic = append.topic_name();
        let key = self
            .resolve(encoder, format!("{topic}-key"), envelope.key_schema_id, envelope.key_schema)
            .await?;
        let value = self
            .resolve(
                encoder,
                format!("{topic}-value"),
                envelope.value_schema_id,
                envelope.value_schema,
            )
            .await?;
        let parse = |encoder: &mut Encoder<'_>| {
            let push = |record: IncomingRecord<'_>| {
                if record.decoded_key.or(record.decoded_value).is_some() {
                    let message =
                        "key_schema and value_schema belong beside `records`, not in a record";
                    return Err(Error::new(ErrorKind::NotConvertible, message));
                }
                let key = encode(encoder, "key", key.as_ref(), record.key)?;
                let value = encode(encoder, "value", value.as_ref(), record.value)?;
                push_encoded(&record, key.as_deref(), value.as_deref(), append)
            };
            RecordParser::new(JsonRecordFormat::V2Json, depth_max, push)
                .parse_document_ignoring(body, &SCHEMA_FIELDS)
        };
        encoder.run(body.len(), parse).await?;
        Ok(UsedSchemas { key: key.map(|it| it.schema.id), value: value.map(|it| it.schema.id) })
    }

    async fn resolve(
        self,
        encoder: &mut Encoder<'_>,
        subject: String,
        id: Option<i32>,
        text: Option<String>,
    ) -> Result<Option<Version>, Error> {
        if id.is_none() && text.is_none() {
            return Ok(None);
        }
        let schema_type = Some(self.schema_type);
        let named = ProxySchema { subject, schema_type, id, version: None, text: text.as_deref() };
        encoder.resolve(named).await.map(Some)
    }
}

fn encode(
    encoder: &mut Encoder<'_>,
    field: &str,
    schema: Option<&Version>,
    json: Option<&[u8]>,
) -> Result<Option<Vec<u8>>, Error> {
    let Some(json) = json else { return Ok(None) };
    let schema = schema.ok_or_else(|| {
        let message = format!("a {field} needs {field}_schema or {field}_schema_id in the request");
        Error::new(ErrorKind::NotConvertible, message)
    })?;
    encoder.encode_proxy(field, schema, json).map(Some)
}
