//! A schema as the registry stores it, and the identity by which equal schemas share an id.

use super::error::RegistryError;
use schema::Format;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::sync::OnceLock;
use uuid::Uuid;

/// A hash that is equal for schemas that differ only in spelling. It is never stored, so a release
/// may refine it.
pub(super) type Identity = [u8; 32];

/// The language of a schema, under its name in the API and in the topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    #[default]
    Avro,
    Protobuf,
    Json,
}

/// A version of a subject that a schema depends on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SchemaReference {
    /// The name of an Avro type, the path of a Protobuf import, or the `$ref` of a JSON Schema.
    pub name: String,
    /// The subject of the referenced schema.
    pub subject: String,
    /// Its version, or -1 for the version that is the latest at the registration.
    pub version: i32,
}

/// Everything that an id stands for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    pub schema_type: SchemaType,
    pub text: String,
    pub references: Vec<SchemaReference>,
    /// The JSON of the `metadata` field.
    pub metadata: Option<String>,
    /// The JSON of the `ruleSet` field.
    pub rule_set: Option<String>,
}

/// A schema with its id.
#[derive(Debug, PartialEq, Eq)]
pub struct StoredSchema {
    pub id: i32,
    /// The id that serializers use if they name the schema in a record header.
    pub guid: Uuid,
    pub content: Content,
    pub(super) identity: Identity,
    /// The identity of its text alone.
    pub(super) fingerprint: Identity,
    /// The GUID that Confluent's registry computes. Records may carry it besides `guid`.
    pub(super) computed_guid: Uuid,
    /// Whether its record has no GUID.
    pub(super) lacks_guid: bool,
    /// Whether another registry has stored it first.
    pub(super) is_foreign: bool,
    pub(super) memo: ParseMemo,
}

/// The result of the first successful parse of a stored schema. It is no part of the schema's
/// value, so any two are equal.
#[derive(Debug, Default)]
pub(super) struct ParseMemo {
    pub(super) first: OnceLock<Parsed>,
    /// How often the schema was parsed, and how often it was compiled.
    #[cfg(test)]
    pub(super) counts: parking_lot::Mutex<(usize, usize)>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Parsed {
    /// The hash of the dependencies. Another registry can replace a version that is referenced.
    pub(super) dependencies: Identity,
    pub(super) normalized_fingerprint: Identity,
}

impl PartialEq for ParseMemo {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for ParseMemo {}

impl SchemaType {
    /// Parses the `schemaType` of a request.
    pub fn parse(name: &str) -> Result<Self, RegistryError> {
        serde_json::from_value(name.into()).map_err(|_unknown| {
            RegistryError::invalid_schema("schemaType must be AVRO, PROTOBUF or JSON")
        })
    }

    pub const fn format(self) -> Format {
        match self {
            Self::Avro => Format::Avro,
            Self::Protobuf => Format::Protobuf,
            Self::Json => Format::Json,
        }
    }

    /// Returns the value of the `schemaType` field, which is left out for Avro.
    pub fn unless_default(self) -> Option<Self> {
        (self != Self::Avro).then_some(self)
    }
}

impl Content {
    pub(super) fn fingerprint(&self) -> Identity {
        schema::fingerprint(self.schema_type.format(), &self.text)
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity_with(self.fingerprint())
    }

    fn identity_with(&self, fingerprint: Identity) -> Identity {
        let Self { schema_type, references, metadata, rule_set, .. } = self;
        let others = serde_json::to_vec(&(schema_type, references, metadata, rule_set));
        Sha256::new()
            .chain_update(fingerprint)
            .chain_update(others.expect("strings and numbers serialize"))
            .finalize()
            .into()
    }

    /// Returns the memory that the texts and references take.
    pub fn bytes(&self) -> usize {
        let reference = |reference: &SchemaReference| {
            size_of_val(reference) + reference.name.len() + reference.subject.len()
        };
        let references: usize = self.references.iter().map(reference).sum();
        let extras: usize = self.metadata.iter().chain(&self.rule_set).map(String::len).sum();
        self.text.len() + references + extras
    }
}

impl StoredSchema {
    /// Creates a schema. Without a GUID, it has the computed one.
    pub(super) fn new(id: i32, guid: Option<Uuid>, computed_guid: Uuid, content: Content) -> Self {
        let fingerprint = content.fingerprint();
        Self {
            id,
            guid: guid.unwrap_or(computed_guid),
            identity: content.identity_with(fingerprint),
            fingerprint,
            computed_guid,
            lacks_guid: guid.is_none(),
            is_foreign: guid.is_none(),
            memo: ParseMemo::default(),
            content,
        }
    }

    /// Returns the GUID that nodes of feature level 5 hand out and resolve.
    pub fn level5_guid(&self) -> Uuid {
        if self.lacks_guid { derived_guid(self.id, &self.content) } else { self.guid }
    }

    /// Returns every GUID that a record may carry for the schema.
    pub(super) fn guids(&self) -> BTreeSet<Uuid> {
        BTreeSet::from([self.guid, self.computed_guid, self.level5_guid()])
    }
}

/// Returns a GUID that no other id has.
pub(super) fn derived_guid(id: i32, content: &Content) -> Uuid {
    let hash = Sha256::new().chain_update(id.to_be_bytes()).chain_update(&content.text);
    Uuid::from_bytes(*hash.finalize().first_chunk().expect("a digest has 32 bytes"))
}
