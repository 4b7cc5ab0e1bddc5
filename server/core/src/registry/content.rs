//! A schema as the registry stores it, and the identity by which equal schemas share an id.

use super::error::RegistryError;
use schema::Format;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use utoipa::ToSchema;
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
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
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
    /// The JSON of the `metadata` field, which the registry does not interpret.
    pub metadata: Option<String>,
    /// The JSON of a `ruleSet` that another registry has stored.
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
}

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
    pub(super) fn identity(&self) -> Identity {
        let Self { schema_type, text, references, metadata, rule_set } = self;
        let others = serde_json::to_vec(&(schema_type, references, metadata, rule_set));
        Sha256::new()
            .chain_update(schema::fingerprint(schema_type.format(), text))
            .chain_update(others.expect("strings and numbers serialize"))
            .finalize()
            .into()
    }

    /// Returns the memory that the texts and references take.
    pub fn bytes(&self) -> usize {
        let reference = |it: &SchemaReference| size_of_val(it) + it.name.len() + it.subject.len();
        let references: usize = self.references.iter().map(reference).sum();
        let extras: usize = self.metadata.iter().chain(&self.rule_set).map(String::len).sum();
        self.text.len() + references + extras
    }
}

impl StoredSchema {
    /// Creates a schema. Without a GUID, it gets one that every node and release derives alike.
    pub(super) fn new(id: i32, guid: Option<Uuid>, content: Content) -> Self {
        let guid = guid.unwrap_or_else(|| {
            let hash = Sha256::new().chain_update(id.to_be_bytes()).chain_update(&content.text);
            Uuid::from_bytes(*hash.finalize().first_chunk().expect("a digest has 32 bytes"))
        });
        Self { id, guid, identity: content.identity(), content }
    }
}
