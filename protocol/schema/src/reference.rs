//! References between schemas.

/// A schema that another schema depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The name of an Avro type, the path of a Protobuf import, or the target of a `$ref` in a JSON
    /// Schema.
    pub name: String,
    /// The text of the schema.
    pub text: String,
}
