//! The JSON bodies of the registry's requests and responses.

use super::request::{RegistryRequest, Reply};
use crate::derives::{IntoParams, ToSchema};
use schema::SchemaId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server_core::registry::RegistryErrorCode;
use server_core::registry::{
    Catalog, ChangeOutcome, Config, Content, Level, Mode, RegistryError, SchemaReference,
    SchemaType, StoredSchema, Version, default_context_subject,
};
use server_core::security::Operation;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The part of a list to return. This type only describes the parameters.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "the fields are used only by the OpenAPI description")]
pub(super) struct ListParams {
    /// The number of items to skip.
    offset: Option<i32>,
    /// The maximum number of items. By default, all are returned.
    limit: Option<i32>,
    /// Whether soft-deleted versions are included.
    deleted: Option<bool>,
}

/// A schema to register, find or check.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewSchema {
    /// The text of the schema. Protobuf may also be a file descriptor in base64.
    #[schema(example = "\"string\"", required = true, nullable = false)]
    schema: Option<String>,
    /// `AVRO` (default), `PROTOBUF` or `JSON`.
    #[schema(example = "AVRO")]
    schema_type: Option<String>,
    /// The schemas that it depends on.
    references: Option<Vec<SchemaReference>>,
    /// Tags and properties, which are stored with the schema and are part of its identity. By
    /// default, a new version has those of the previous one.
    metadata: Option<Value>,
    /// The data rules that serializers apply. They are stored and inherited like `metadata`.
    rule_set: Option<Value>,
    /// In `IMPORT` mode, the id that the schema gets.
    pub(super) id: Option<i32>,
    /// In `IMPORT` mode, the GUID that the schema gets.
    pub(super) guid: Option<String>,
    /// The number that the version gets, or -1 to add a version unless the latest one has the
    /// schema.
    pub(super) version: Option<i32>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

/// The fields of a stored schema that a registration may repeat.
const ROUND_TRIP_FIELDS: [&str; 5] = ["subject", "deleted", "maxId", "ts", "schemaTags"];

/// Refuses a field that asks for something, unless it is one of `round_trip`.
pub(super) fn check_other_fields(
    others: &BTreeMap<String, Value>,
    round_trip: &[&str],
) -> Result<(), RegistryError> {
    let is_request = |(name, value): &(&String, &Value)| {
        !round_trip.contains(&name.as_str()) && has_content(value)
    };
    match others.iter().find(is_request) {
        None => Ok(()),
        Some((name, _)) => {
            Err(RegistryErrorCode::NotPermitted.with(format!("The field {name} is not supported")))
        }
    }
}

/// A stored schema.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct RegisteredSchema<'a> {
    /// The subject, unless the schema was read by its id.
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
    /// The version within the subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    /// The id, unless the schema was read by it.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<i32>,
    /// The GUID, unless the schema was read by its id.
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<Uuid>,
    /// `PROTOBUF` or `JSON`. Omitted for Avro.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    schema_type: Option<SchemaType>,
    /// The schemas that it depends on.
    #[serde(skip_serializing_if = "Option::is_none")]
    references: Option<Vec<SchemaReference>>,
    /// The metadata that it was registered with.
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Value>,
    /// The data rules that it was registered with.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<Value>,
    /// The text of the schema.
    pub(super) schema: Cow<'a, str>,
    /// Present if the version is soft-deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    /// With `fetchMaxId=true`, the highest id of the registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_id: Option<i32>,
}

/// The result of a registration.
#[derive(Serialize, ToSchema)]
pub(super) struct RegisteredId {
    /// The id of the schema.
    id: i32,
    /// The version within the subject.
    version: i32,
    /// The GUID, for serializers that name the schema in a record header.
    guid: Uuid,
}

/// The settings of a subject or of the registry.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct RegistryConfig {
    /// The compatibility level.
    #[schema(value_type = String)]
    compatibility_level: Level,
    /// Whether every registration behaves as with `normalize=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    normalize: Option<bool>,
}

/// The settings that a request has changed.
#[derive(Serialize, ToSchema)]
pub(super) struct ChangedRegistryConfig {
    /// The compatibility level.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    compatibility: Option<Level>,
    /// Whether every registration behaves as with `normalize=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    normalize: Option<bool>,
}

/// The mode of a subject or of the registry.
#[derive(Serialize, ToSchema)]
pub(super) struct RegistryMode {
    /// `READWRITE`, `READONLY`, `READONLY_OVERRIDE` or `IMPORT`.
    #[schema(value_type = String)]
    pub(super) mode: Mode,
}

impl NewSchema {
    /// Returns the schema, if the caller may read those that it references.
    pub(super) fn into_content(self, request: &RegistryRequest) -> Result<Content, RegistryError> {
        check_other_fields(&self.others, &ROUND_TRIP_FIELDS)?;
        let text = self.schema.filter(|text| !text.trim().is_empty());
        let text = text.ok_or_else(|| {
            RegistryError::invalid_schema("the field `schema` is missing or empty")
        })?;
        let mut references = self.references.unwrap_or_default();
        for SchemaReference { subject, .. } in &mut references {
            *subject = default_context_subject(subject)?.to_owned();
            request.principal.check_subject(Operation::Describe, subject)?;
        }
        // Keep an empty object, because it stops a new version from inheriting the previous
        // version's value.
        let json = |value: Value| match value {
            _ if has_content(&value) => Some(value.to_string()),
            Value::Object(_) => Some("{}".to_owned()),
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Array(_) => None,
        };
        let schema_type = self.schema_type.as_deref().filter(|name| !name.is_empty());
        Ok(Content {
            schema_type: schema_type.map(SchemaType::parse).transpose()?.unwrap_or_default(),
            text,
            references,
            metadata: self.metadata.and_then(json),
            rule_set: self.rule_set.and_then(json),
        })
    }
}

/// Returns false for the nulls and empty values that clients send for the features that they do not
/// use.
fn has_content(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Bool(true) | Value::Number(_) => true,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(has_content),
    }
}

impl<'a> RegisteredSchema<'a> {
    pub(super) fn of_schema(
        request: &RegistryRequest,
        catalog: &Catalog,
        schema: &'a StoredSchema,
    ) -> Self {
        let Content { schema_type, text, references, metadata, rule_set } = &schema.content;
        Self {
            subject: None,
            version: None,
            id: None,
            guid: None,
            schema_type: schema_type.unless_default(),
            references: Some(references.clone()).filter(|list| !list.is_empty()),
            metadata: metadata.as_ref().and_then(|json| json.parse().ok()),
            rule_set: rule_set.as_ref().and_then(|json| json.parse().ok()),
            schema: text.into(),
            deleted: None,
            max_id: request.flag("fetchMaxId").then(|| catalog.last_id()),
        }
    }

    pub(super) fn of_version(
        request: &RegistryRequest,
        catalog: &Catalog,
        version: &'a Version,
    ) -> Self {
        Self {
            subject: Some(&version.subject),
            version: Some(version.number),
            id: Some(version.schema.id),
            // Without a GUID, Confluent's Java serializers make one up, and their records cannot be
            // decoded.
            guid: Some(version.schema.guid),
            deleted: version.is_deleted.then_some(true),
            ..Self::of_schema(request, catalog, &version.schema)
        }
    }
}

impl From<Config> for RegistryConfig {
    fn from(Config { level, normalize }: Config) -> Self {
        Self { compatibility_level: level.unwrap_or_default(), normalize }
    }
}

/// What a response shows of a version.
#[derive(Clone, Copy)]
pub(super) enum Detail {
    Text,
    Schema,
    Version,
}

/// Responds with a version, in the `format` that the request asks for.
pub(super) async fn respond_version(
    request: RegistryRequest,
    catalog: &Catalog,
    version: &Version,
    detail: Detail,
) -> Reply {
    let content = &version.schema.content;
    let is_protobuf = content.schema_type == SchemaType::Protobuf;
    let is_formatted = match (content.schema_type, request.parameter("format")) {
        (SchemaType::Protobuf, Some("serialized")) => true,
        (SchemaType::Avro, Some("resolved")) => !content.references.is_empty(),
        _ => false,
    };
    let mut formatted = None;
    if is_formatted {
        let catalog = catalog.clone();
        let schema = Arc::clone(&version.schema);
        let format = move || {
            if is_protobuf {
                Ok(catalog.definition(&schema.content)?.serialized())
            } else {
                catalog.inlined(&schema.content).map(Some)
            }
        };
        formatted = request.state.broker.schemas().evaluate(request.deadline, format).await?;
    }
    let mut body = match detail {
        Detail::Version => RegisteredSchema::of_version(&request, catalog, version),
        Detail::Text | Detail::Schema => {
            RegisteredSchema::of_schema(&request, catalog, &version.schema)
        }
    };
    if let Some(formatted) = formatted {
        body.schema = formatted.into();
    }
    match detail {
        Detail::Text => request.respond_text(&body.schema, !is_protobuf),
        Detail::Schema | Detail::Version => request.respond(&body),
    }
}

/// Responds with the outcome of a change.
pub(super) fn respond_outcome(request: &RegistryRequest, outcome: ChangeOutcome) -> Reply {
    match outcome {
        ChangeOutcome::Registered { id, guid, version } => {
            let catalog = request.state.broker.schemas().cached();
            let stored = catalog.schema(SchemaId::Number(id)).filter(|schema| schema.guid == guid);
            let guid = stored.map_or(guid, |schema| schema.guid);
            request.respond(&RegisteredId { id, version, guid })
        }
        ChangeOutcome::VersionDeleted(number) => request.respond(&number),
        ChangeOutcome::SubjectDeleted(numbers) => request.respond(&numbers),
        ChangeOutcome::ConfigSet(Config { level, normalize }) => {
            request.respond(&ChangedRegistryConfig { compatibility: level, normalize })
        }
        ChangeOutcome::ConfigReset(previous) => request.respond(&RegistryConfig::from(previous)),
        ChangeOutcome::Mode(mode) => request.respond(&RegistryMode { mode }),
    }
}
