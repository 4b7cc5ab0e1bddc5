//! The rules for producing a record that was read with `decode`. The HTTP API and `ottla produce`
//! share them.

use crate::strict_json;
use protocol::canonical::canonicalize;
use schema::SchemaId;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The `key_schema` or `value_schema` of a record that has no bytes for its key or value, and must
/// be encoded.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DecodedForm<'a> {
    /// The schema. Without it, `subject` and `version` select one.
    pub id: Option<SchemaId>,
    /// The subject, by default `TOPIC-key` or `TOPIC-value`.
    pub subject: Option<String>,
    /// The version of the subject, by default the latest.
    pub version: Option<i32>,
    /// The full name of the Protobuf message, by default the first of the schema.
    pub message: Option<String>,
    /// The JSON to encode.
    #[serde(borrow)]
    pub decoded: &'a RawValue,
    #[serde(rename = "format")]
    _format: Option<IgnoredAny>,
}

/// The reason why the `key` or `value` that `field` names cannot be encoded.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum InvalidForm {
    /// The form is not the expected JSON.
    #[error("has no {field}, and its {field}_schema cannot be encoded: {cause}")]
    Malformed { field: String, cause: serde_json::Error },
    /// The form selects its schema twice.
    #[error("has a {field}_schema with both an id and a subject or version")]
    TwoSchemas { field: String },
    /// The record has plain data beside the form.
    #[error(
        "to encode the {field}, move it to {field}_schema.decoded; otherwise remove {field}_schema"
    )]
    Ambiguous { field: String },
}

impl<'a> DecodedForm<'a> {
    /// Parses the decoded form of `field`, which is `key` or `value`.
    pub fn parse(field: &str, json: &'a RawValue) -> Result<Self, InvalidForm> {
        let form: Self = strict_json::from_slice(json.get().as_bytes())
            .map_err(|cause| InvalidForm::Malformed { field: field.to_owned(), cause })?;
        if form.id.is_some() && (form.subject.is_some() || form.version.is_some()) {
            return Err(InvalidForm::TwoSchemas { field: field.to_owned() });
        }
        Ok(form)
    }
}

/// Deserializes a field that is present, so that a JSON `null` differs from an absent field.
pub fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

/// Returns whether `source`, the `value_source` of a record, is still a spelling of its JSON
/// `value`. If it is not, the client has edited the value.
pub fn is_source_of(source: &str, value: &RawValue) -> bool {
    serde_json::from_str::<IgnoredAny>(source).is_ok()
        && matches!((canonicalize(source), canonicalize(value.get())), (Ok(a), Ok(b)) if a == b)
}

/// Rejects plain data beside a `key_schema` or `value_schema` that no read has returned. Its sender
/// expects the data to be encoded, but it would be stored as it is.
pub fn check_unambiguous(
    field: &str,
    bytes: Option<&[u8]>,
    form: Option<&RawValue>,
) -> Result<(), InvalidForm> {
    let Some((_, form)) = bytes.zip(form) else { return Ok(()) };
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(form.get()).unwrap_or_default();
    if fields.contains_key("decoded") || fields.contains_key("error") {
        return Ok(());
    }
    Err(InvalidForm::Ambiguous { field: field.to_owned() })
}
