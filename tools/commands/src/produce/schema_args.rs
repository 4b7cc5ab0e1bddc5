//! The flags of `ottla produce` that select schemas. Each of them turns the encoding of its field
//! on.

use crate::schema::registry::{parse_number, parse_subject, parse_version};

/// The schemas of the keys and the values.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Schema options")]
pub(super) struct SchemaArgs {
    /// Encode each JSON value with the latest schema of the subject TOPIC-value
    #[arg(long)]
    value_schema: bool,
    /// Encode the values with a schema of this subject
    #[arg(long, value_name = "SUBJECT", value_parser = parse_subject)]
    value_schema_subject: Option<String>,
    /// Encode the values with this version of the subject
    #[arg(long, value_name = "N", value_parser = parse_version)]
    value_schema_version: Option<i32>,
    /// Encode the values with the schema that has this id
    #[arg(long, value_name = "N", value_parser = parse_number)]
    #[arg(conflicts_with_all = ["value_schema_subject", "value_schema_version"])]
    value_schema_id: Option<i32>,
    /// Encode the values as the Protobuf message with this full name [default: the first of the
    /// schema]
    #[arg(long, value_name = "NAME")]
    value_schema_message: Option<String>,
    /// Encode each JSON key with the latest schema of the subject TOPIC-key
    #[arg(long)]
    key_schema: bool,
    /// Encode the keys with a schema of this subject
    #[arg(long, value_name = "SUBJECT", value_parser = parse_subject)]
    key_schema_subject: Option<String>,
    /// Encode the keys with this version of the subject
    #[arg(long, value_name = "N", value_parser = parse_version)]
    key_schema_version: Option<i32>,
    /// Encode the keys with the schema that has this id
    #[arg(long, value_name = "N", value_parser = parse_number)]
    #[arg(conflicts_with_all = ["key_schema_subject", "key_schema_version"])]
    key_schema_id: Option<i32>,
    /// Encode the keys as the Protobuf message with this full name [default: the first of the
    /// schema]
    #[arg(long, value_name = "NAME")]
    key_schema_message: Option<String>,
}

/// What the flags say about the schema of the keys or of the values.
#[derive(Default, PartialEq, Eq)]
pub(super) struct SchemaChoice {
    pub(super) subject: Option<String>,
    pub(super) version: Option<i32>,
    pub(super) id: Option<i32>,
    pub(super) message: Option<String>,
}

impl SchemaArgs {
    /// Returns the schema of the keys, if they are to be encoded.
    pub(super) fn key(&self) -> Option<SchemaChoice> {
        let choice = SchemaChoice {
            subject: self.key_schema_subject.clone(),
            version: self.key_schema_version,
            id: self.key_schema_id,
            message: self.key_schema_message.clone(),
        };
        (self.key_schema || choice != SchemaChoice::default()).then_some(choice)
    }

    /// Returns the schema of the values, if they are to be encoded.
    pub(super) fn value(&self) -> Option<SchemaChoice> {
        let choice = SchemaChoice {
            subject: self.value_schema_subject.clone(),
            version: self.value_schema_version,
            id: self.value_schema_id,
            message: self.value_schema_message.clone(),
        };
        (self.value_schema || choice != SchemaChoice::default()).then_some(choice)
    }
}
