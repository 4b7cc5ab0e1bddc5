//! A key or a value in REST Proxy v3.
//!
//! | `type` | `data` |
//! |---|---|
//! | `BINARY`, or none | a base64 string |
//! | `STRING` | a string, stored as its UTF-8 text |
//! | `JSON` | any JSON, stored as its source text |
//! | `AVRO`, `JSONSCHEMA`, `PROTOBUF` | JSON, which is encoded with a schema |
//!
//! Data without a type is also encoded if a field names its schema, or if it is not a string. If
//! `data` is `null`, the key or value is null.

use crate::codec::record::{BASE64, json_bytes};
use crate::derives::ToSchema;
use crate::records::{Encoder, ProxySchema};
use base64::Engine;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use server_core::error::{Error, ErrorKind};
use server_core::registry::{SchemaType, Version};

/// A key or a value.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct EntryData {
    /// `BINARY` (default), `STRING`, `JSON`, `AVRO`, `JSONSCHEMA` or `PROTOBUF`.
    #[serde(rename = "type")]
    #[schema(example = "JSON")]
    kind: Option<String>,
    /// The content, encoded as `type` specifies.
    #[schema(value_type = Option<serde_json::Value>)]
    data: Option<Box<RawValue>>,
    /// The subject of the schema. Defaults to `TOPIC-key` or `TOPIC-value`.
    subject: Option<String>,
    /// Only `TOPIC_NAME` is supported. For other strategies, set `subject`.
    subject_name_strategy: Option<String>,
    /// The id of the schema.
    schema_id: Option<i32>,
    /// The version of the subject. Defaults to the latest.
    schema_version: Option<i32>,
    /// A schema to register under the subject.
    schema: Option<String>,
    /// The schema that these fields name, once it is found.
    #[serde(skip)]
    resolved: Option<Version>,
}

/// A key or a value in the report of its record.
#[derive(Debug, Serialize)]
pub(super) struct DataSummary {
    #[serde(rename = "type")]
    kind: &'static str,
    size: usize,
    #[serde(flatten)]
    schema: Option<SchemaSummary>,
}

#[derive(Debug, Serialize)]
struct SchemaSummary {
    subject: String,
    schema_id: i32,
    schema_version: i32,
}

/// The encoding of `data`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DataEncoding {
    Binary,
    String,
    Json,
    Schema(Option<SchemaType>),
}

impl EntryData {
    fn encoding(&self) -> Result<DataEncoding, Error> {
        let names_schema = [&self.subject, &self.subject_name_strategy, &self.schema]
            .iter()
            .any(|field| field.is_some())
            || self.schema_id.or(self.schema_version).is_some();
        let Some(name) = self.kind.as_deref() else {
            let is_json = self.data.as_ref().is_some_and(|data| !data.get().starts_with('"'));
            return Ok(if names_schema || is_json {
                DataEncoding::Schema(None)
            } else {
                DataEncoding::Binary
            });
        };
        let reason = match name.to_ascii_uppercase().as_str() {
            "BINARY" | "STRING" | "JSON" if names_schema => "takes no schema",
            "BINARY" => return Ok(DataEncoding::Binary),
            "STRING" => return Ok(DataEncoding::String),
            "JSON" => return Ok(DataEncoding::Json),
            "AVRO" => return Ok(DataEncoding::Schema(Some(SchemaType::Avro))),
            "JSONSCHEMA" => return Ok(DataEncoding::Schema(Some(SchemaType::Json))),
            "PROTOBUF" => return Ok(DataEncoding::Schema(Some(SchemaType::Protobuf))),
            _ => "is not supported: use BINARY, STRING, JSON, AVRO, JSONSCHEMA or PROTOBUF",
        };
        Err(Error::new(ErrorKind::NotConvertible, format!("type {name:?} {reason}")))
    }

    /// Finds the schema, if the data needs one.
    pub(super) async fn resolve(
        &mut self,
        encoder: &mut Encoder<'_>,
        topic: &str,
        field: &str,
    ) -> Result<(), Error> {
        let DataEncoding::Schema(schema_type) = self.encoding()? else { return Ok(()) };
        let strategy = self.subject_name_strategy.as_deref();
        if self.subject.is_none() && strategy.is_some_and(|name| name != "TOPIC_NAME") {
            let message =
                "only the subject_name_strategy TOPIC_NAME is supported; set subject instead";
            return Err(Error::new(ErrorKind::NotConvertible, message));
        }
        let named = ProxySchema {
            subject: self.subject.clone().unwrap_or_else(|| format!("{topic}-{field}")),
            schema_type,
            id: self.schema_id,
            version: self.schema_version,
            text: self.schema.as_deref(),
        };
        let version = Box::pin(encoder.resolve(named)).await?;
        // An id is also found in other subjects, which is wrong only if the request names one.
        if let (Some(id), Some(subject)) = (self.schema_id, &self.subject)
            && **subject != *version.subject
        {
            let message = format!("subject {subject:?} has no version with schema {id}");
            return Err(Error::new(ErrorKind::NotConvertible, message));
        }
        self.resolved = Some(version);
        Ok(())
    }

    pub(super) fn has_schema(&self) -> bool {
        self.resolved.is_some()
    }

    /// Returns whether the data is stored as JSON without a schema.
    pub(super) fn is_plain_json(&self) -> bool {
        self.encoding().is_ok_and(|encoding| encoding == DataEncoding::Json)
    }

    /// Returns the bytes to store. The schema must have been resolved.
    pub(super) fn to_bytes(
        &self,
        encoder: &mut Encoder<'_>,
        field: &str,
        depth_max: usize,
    ) -> Result<Option<Vec<u8>>, Error> {
        match (&self.resolved, &self.data) {
            (Some(version), Some(data)) => {
                encoder.encode_proxy(field, version, data.get().as_bytes()).map(Some)
            }
            _ => self.decode(depth_max),
        }
    }

    /// Returns the bytes of data that has no schema.
    fn decode(&self, depth_max: usize) -> Result<Option<Vec<u8>>, Error> {
        let encoding = self.encoding()?;
        let Some(data) = &self.data else { return Ok(None) };
        if encoding == DataEncoding::Json {
            return json_bytes(data, depth_max).map(Some);
        }
        let invalid = || {
            let start: String = data.get().chars().take(40).collect();
            let expected =
                if encoding == DataEncoding::String { "a string" } else { "a base64 string" };
            Error::new(ErrorKind::NotConvertible, format!("data={start} is not {expected}"))
        };
        let text: String = serde_json::from_str(data.get()).map_err(|_other| invalid())?;
        if encoding == DataEncoding::String {
            return Ok(Some(text.into_bytes()));
        }
        BASE64.decode(text).map(Some).map_err(|_invalid| invalid())
    }

    /// Returns the description of this key or value for the response, such as
    /// `{"type":"JSON","size":15}`.
    pub(super) fn summary(&self, size: usize) -> DataSummary {
        let schema_type = self.resolved.as_ref().map(|it| it.schema.content.schema_type);
        let kind = match (schema_type, self.encoding()) {
            (Some(SchemaType::Avro), _) => "AVRO",
            (Some(SchemaType::Protobuf), _) => "PROTOBUF",
            (Some(SchemaType::Json), _) => "JSONSCHEMA",
            (None, Ok(DataEncoding::String)) => "STRING",
            (None, Ok(DataEncoding::Json)) => "JSON",
            (None, Ok(DataEncoding::Binary | DataEncoding::Schema(_)) | Err(_)) => "BINARY",
        };
        let schema = self.resolved.as_ref().map(|version| SchemaSummary {
            subject: version.subject.to_string(),
            schema_id: version.schema.id,
            schema_version: version.number,
        });
        DataSummary { kind, size, schema }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(data: &str) -> Result<Option<Vec<u8>>, Error> {
        let data: EntryData = serde_json::from_str(data).unwrap();
        data.decode(2)
    }

    #[test]
    fn each_data_type_decodes_to_the_expected_bytes() {
        let cases: &[(&str, Option<&[u8]>)] = &[
            (r#"{"type":"BINARY","data":"Zm9v"}"#, Some(b"foo")),
            (r#"{"type":"binary","data":"Zm9v"}"#, Some(b"foo")),
            (r#"{"data":"Zm9v"}"#, Some(b"foo")),
            (r#"{"type":"STRING","data":"a\"b"}"#, Some(b"a\"b")),
            (r#"{"type":"JSON","data":{"a": [1]}}"#, Some(b"{\"a\":[1]}")),
            (r#"{"type":"JSON","data":"\u00e9"}"#, Some("\"é\"".as_bytes())),
            (r#"{"type":"JSON","data":"x"}"#, Some(b"\"x\"")),
            (r#"{"type":"JSON","data":null}"#, None),
            (r#"{"type":"STRING"}"#, None),
            ("{}", None),
        ];
        for (data, expected) in cases {
            assert_eq!(decode(data).unwrap().as_deref(), *expected, "{data}");
        }
        for (data, expected) in [
            (r#"{"type":"BINARY","data":1}"#, "data=1 is not a base64 string"),
            (r#"{"type":"BINARY","data":"?"}"#, "not a base64 string"),
            (r#"{"type":"STRING","data":{}}"#, "data={} is not a string"),
            (r#"{"type":"XML","data":{}}"#, "is not supported"),
            (r#"{"type":"JSON","schema_id":1,"data":{}}"#, "takes no schema"),
            (r#"{"type":"JSON","data":[[[]]]}"#, "deeper than 2"),
        ] {
            let message = decode(data).unwrap_err().message;
            assert!(message.contains(expected), "{data}: {message}");
        }
    }
}
