//! The schema file that `ottla schema register` and `ottla schema check` send.

use super::registry::{LATEST, SchemaReference, SchemaType, parse_subject, parse_version};
use cli::exit::Exit;
use cli::failure::Failure;
use client::Call;
use reqwest::Method;
use schema::limits::SCHEMA_BYTES_MAX;
use serde::Serialize;
use std::path::{Path, PathBuf};

/// A subject, and the schema that is meant for it.
#[derive(Debug, clap::Args)]
pub(super) struct SchemaFileArgs {
    /// The subject, usually TOPIC-value or TOPIC-key
    #[arg(value_parser = parse_subject)]
    pub(super) subject: String,
    /// The file with the schema; pass - for standard input
    file: PathBuf,
    /// The language of the schema [default: avro for .avsc, protobuf for .proto, json for .json]
    #[arg(long = "type", value_name = "TYPE", value_enum, ignore_case = true)]
    schema_type: Option<SchemaType>,
    /// Resolve an Avro type, a Protobuf import or a $ref to this version, by default the latest;
    /// repeatable
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    references: Vec<SchemaReference>,
}

/// The body of a request that registers, finds or checks a schema.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewSchema<'a> {
    pub(super) schema: String,
    pub(super) schema_type: SchemaType,
    pub(super) references: &'a [SchemaReference],
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
}

impl SchemaFileArgs {
    /// Reads the file on a blocking thread, so that Ctrl-C interrupts a wait for standard input.
    pub(super) async fn read(&self) -> Result<NewSchema<'_>, Failure> {
        let name =
            if self.file == Path::new("-") { Path::new("standard input") } else { &self.file };
        let schema_type = self.schema_type.or_else(|| type_of(&self.file)).ok_or_else(|| {
            Failure::new(Exit::Usage, format!("the schema type of {} is unknown", name.display()))
                .hint("pass --type avro, --type protobuf or --type json")
        })?;
        let path = self.file.clone();
        let read = tokio::task::spawn_blocking(move || cli::input::read(&path)).await;
        let schema = read
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| Failure::file(name, &error))?;
        if schema.len() > SCHEMA_BYTES_MAX {
            let message = format!(
                "{} exceeds the limit of {SCHEMA_BYTES_MAX} bytes for a schema",
                name.display()
            );
            return Err(Failure::new(Exit::Conflict, message));
        }
        Ok(NewSchema { schema, schema_type, references: &self.references, id: None, version: None })
    }

    /// Returns a hint for an invalid schema whose type may be wrong. Avro schemas are often kept in
    /// `.json` files too.
    pub(super) fn type_hint(&self) -> Option<&'static str> {
        let is_guessed =
            self.schema_type.is_none() && type_of(&self.file) == Some(SchemaType::Json);
        is_guessed.then_some("the file was read as a JSON Schema; pass --type avro if it is Avro")
    }
}

impl NewSchema<'_> {
    /// Returns a request with this body. It is safe to retry, because a repeated registration finds
    /// the first one.
    pub(super) fn post(&self, target: String) -> Call {
        Call::new(Method::POST, target).json(self).repeatable()
    }
}

fn type_of(file: &Path) -> Option<SchemaType> {
    match file.extension()?.to_ascii_lowercase().to_str()? {
        "avsc" | "avro" => Some(SchemaType::Avro),
        "proto" => Some(SchemaType::Protobuf),
        "json" => Some(SchemaType::Json),
        _ => None,
    }
}

/// Parses `NAME=SUBJECT[:VERSION]`. A colon belongs to the subject unless a version follows it.
fn parse_reference(text: &str) -> Result<SchemaReference, String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, target) = parts.ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let versioned = target
        .rsplit_once(':')
        .and_then(|(subject, version)| Some((subject, parse_version(version).ok()?)));
    let (subject, version) = versioned.unwrap_or((target, LATEST));
    Ok(SchemaReference { name: name.to_owned(), subject: parse_subject(subject)?, version })
}
