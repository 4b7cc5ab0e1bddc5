//! The records of the topic `_schemas`. Keys and values are JSON.
//!
//! | `keytype` | key | value | no value |
//! |---|---|---|---|
//! | `SCHEMA` | subject, version | the schema, its id, and whether it is soft-deleted | deletes the version permanently |
//! | `DELETE_SUBJECT` | subject | the version up to which the subject is soft-deleted | |
//! | `CONFIG` | subject, or null | the compatibility level | resets it |
//! | `MODE` | subject, or null | the mode | resets it |
//!
//! A schema without a `guid`, or with an `md5`, comes from another registry. Both fields keep that
//! form when its version is written again.
//!
//! Keys have the field order of Confluent's registry, because compaction compares their bytes once
//! another registry owns the topic. Karapace writes an empty value where Confluent writes none.

use super::content::{Content, SchemaReference, SchemaType, StoredSchema};
use super::policy::{Config, Level, Mode};
use super::{default_context_subject, guid};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;
use uuid::Uuid;

/// A change of the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    Version { subject: String, number: i32, schema: Arc<StoredSchema>, is_deleted: bool },
    RemoveVersion { subject: String, number: i32 },
    DeleteSubject { subject: String, up_to: i32 },
    Config { subject: Option<String>, config: Option<Config> },
    Mode { subject: Option<String>, mode: Option<Mode> },
}

#[derive(Serialize, Deserialize)]
struct Key {
    keytype: KeyType,
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(default)]
    magic: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum KeyType {
    Schema,
    DeleteSubject,
    Config,
    Mode,
    /// Confluent's registry writes these two for its own bookkeeping.
    Noop,
    ClearSubject,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaValue {
    subject: String,
    version: i32,
    id: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<Uuid>,
    /// The GUID in base64, if it is not the hash of the other fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<SchemaType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    references: Option<Vec<SchemaReference>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<Value>,
    schema: String,
    deleted: Option<bool>,
}

#[derive(Serialize, Deserialize)]
struct DeleteSubjectValue {
    subject: String,
    version: i32,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConfigValue {
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility_level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    normalize: Option<bool>,
}

#[derive(Serialize, Deserialize)]
struct ModeValue {
    mode: Mode,
}

/// The reason why a record of the topic is not understood.
#[derive(Debug, thiserror::Error)]
pub enum UnknownRecord {
    #[error("its key: {0}")]
    Key(serde_json::Error),
    #[error("its value: {0}")]
    Value(serde_json::Error),
    #[error("its key has no subject or version")]
    IncompleteKey,
    #[error("id {id} or version {version} is out of range")]
    OutOfRange { id: i32, version: i32 },
    #[error("schema contexts are not supported")]
    InContext,
}

impl Record {
    /// Parses a record of the topic. Returns `None` for one that changes nothing, and the reason if
    /// it is not understood.
    pub(super) fn parse(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, UnknownRecord> {
        let Key { keytype, subject, version, .. } =
            serde_json::from_slice(key).map_err(UnknownRecord::Key)?;
        let subject =
            subject.as_deref().map(plain_subject).transpose()?.filter(|name| !name.is_empty());
        Ok(match keytype {
            KeyType::Schema => match (parse_value::<SchemaValue>(value)?, subject.zip(version)) {
                (Some(value), _) => Some(value.into_record()?),
                (None, Some((subject, number))) => Some(Self::RemoveVersion { subject, number }),
                (None, None) => return Err(UnknownRecord::IncompleteKey),
            },
            KeyType::DeleteSubject => match parse_value::<DeleteSubjectValue>(value)? {
                Some(deletion) => Some(Self::DeleteSubject {
                    subject: plain_subject(&deletion.subject)?,
                    up_to: deletion.version,
                }),
                None => None,
            },
            KeyType::Config => {
                let config = parse_value::<ConfigValue>(value)?.map(|parsed| Config {
                    level: parsed.compatibility_level,
                    normalize: parsed.normalize,
                });
                Some(Self::Config { subject, config })
            }
            KeyType::Mode => {
                let mode = parse_value::<ModeValue>(value)?.map(|parsed| parsed.mode);
                Some(Self::Mode { subject, mode })
            }
            KeyType::Noop | KeyType::ClearSubject => None,
        })
    }

    /// Returns the key of the record.
    pub fn key(&self) -> Vec<u8> {
        let (keytype, subject, version) = match self {
            Self::Version { subject, number, .. } | Self::RemoveVersion { subject, number } => {
                (KeyType::Schema, Some(subject), Some(*number))
            }
            Self::DeleteSubject { subject, .. } => (KeyType::DeleteSubject, Some(subject), None),
            Self::Config { subject, .. } => (KeyType::Config, subject.as_ref(), None),
            Self::Mode { subject, .. } => (KeyType::Mode, subject.as_ref(), None),
        };
        let magic = i32::from(keytype == KeyType::Schema);
        to_json(&Key { keytype, subject: subject.cloned(), version, magic })
    }

    /// Returns the value of the record, or `None` for a tombstone.
    pub fn value(&self) -> Option<Vec<u8>> {
        match self {
            Self::Version { subject, number, schema, is_deleted } => {
                let Content { schema_type, text, references, metadata, rule_set } = &schema.content;
                Some(to_json(&SchemaValue {
                    subject: subject.clone(),
                    version: *number,
                    id: schema.id,
                    guid: (!schema.lacks_guid).then_some(schema.guid),
                    md5: schema.is_foreign.then(|| BASE64_STANDARD.encode(schema.computed_guid)),
                    schema_type: schema_type.unless_default(),
                    references: Some(references.clone()).filter(|list| !list.is_empty()),
                    metadata: metadata.as_ref().and_then(|json| json.parse().ok()),
                    rule_set: rule_set.as_ref().and_then(|json| json.parse().ok()),
                    schema: text.clone(),
                    deleted: Some(*is_deleted),
                }))
            }
            Self::RemoveVersion { .. } => None,
            Self::DeleteSubject { subject, up_to } => {
                Some(to_json(&DeleteSubjectValue { subject: subject.clone(), version: *up_to }))
            }
            Self::Config { config, .. } => config.map(|Config { level, normalize }| {
                to_json(&ConfigValue { compatibility_level: level, normalize })
            }),
            Self::Mode { mode, .. } => mode.map(|mode| to_json(&ModeValue { mode })),
        }
    }
}

impl SchemaValue {
    fn into_record(self) -> Result<Record, UnknownRecord> {
        if self.id < 0 || self.version < 1 {
            return Err(UnknownRecord::OutOfRange { id: self.id, version: self.version });
        }
        let mut content = Content {
            schema_type: self.schema_type.unwrap_or_default(),
            text: self.schema,
            references: self.references.unwrap_or_default(),
            metadata: self.metadata.as_ref().map(Value::to_string),
            rule_set: self.rule_set.as_ref().map(Value::to_string),
        };
        let md5 =
            self.md5.and_then(|md5| Uuid::from_slice(&BASE64_STANDARD.decode(md5).ok()?).ok());
        let computed_guid = md5.unwrap_or_else(|| guid::compute(&content));
        for SchemaReference { subject, .. } in &mut content.references {
            // Keep a reference into a context unchanged. It fails later, when it is followed.
            *subject = plain_subject(subject).unwrap_or_else(|_context| subject.clone());
        }
        let mut schema = StoredSchema::new(self.id, self.guid, computed_guid, content);
        schema.is_foreign |= md5.is_some();
        Ok(Record::Version {
            subject: plain_subject(&self.subject)?,
            number: self.version,
            schema: Arc::new(schema),
            is_deleted: self.deleted.unwrap_or(false),
        })
    }
}

fn plain_subject(subject: &str) -> Result<String, UnknownRecord> {
    let plain = default_context_subject(subject).map(str::to_owned);
    plain.map_err(|_context| UnknownRecord::InContext)
}

/// Returns the subject of a version in a context, without the name of the context, and its id.
pub(super) fn context_use(value: &[u8]) -> Option<(String, i32)> {
    let SchemaValue { subject, id, .. } = serde_json::from_slice(value).ok()?;
    Some((subject.strip_prefix(":.")?.split_once(':')?.1.to_owned(), id))
}

/// Returns the schema id in a value that is not understood otherwise.
pub(super) fn id_in(value: &[u8]) -> Option<i32> {
    serde_json::from_slice::<Value>(value).ok()?.get("id")?.as_i64()?.try_into().ok()
}

fn parse_value<T: DeserializeOwned>(value: Option<&[u8]>) -> Result<Option<T>, UnknownRecord> {
    match value {
        None | Some(b"" | b"\"\"") => Ok(None),
        Some(json) => serde_json::from_slice(json).map_err(UnknownRecord::Value),
    }
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("a record serializes to JSON")
}
