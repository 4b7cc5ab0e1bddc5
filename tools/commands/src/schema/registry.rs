//! Requests to the registry, its documents, and the exit codes and hints of its refusals.

use clap::ValueEnum;
use cli::exit::Exit;
use cli::failure::Failure;
use client::{Call, Client, Error};
use protocol::path::segment;
use schema::Format;
use schema::limits::NAME_BYTES_MAX;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The version number that stands for the latest one.
pub(crate) const LATEST: i32 = -1;

/// The error codes of Confluent's API. Other routes give the same numbers other meanings.
pub(super) mod code {
    pub(crate) const NO_ROUTE: u32 = 404;
    pub(crate) const NO_SUBJECT: u32 = 40401;
    pub(crate) const NO_VERSION: u32 = 40402;
    pub(crate) const SUBJECT_DELETED: u32 = 40404;
    pub(crate) const VERSION_DELETED: u32 = 40406;
    pub(crate) const NO_OWN_LEVEL: u32 = 40408;
    pub(crate) const NO_OWN_MODE: u32 = 40409;
    pub(crate) const INCOMPATIBLE: u32 = 409;
    pub(crate) const INVALID_SCHEMA: u32 = 42201;
    pub(crate) const NOT_PERMITTED: u32 = 42205;
}

/// The schema registry of a cluster.
pub(crate) struct Registry(Client);

/// The language of a schema.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum SchemaType {
    #[default]
    Avro,
    #[value(alias = "proto")]
    Protobuf,
    #[value(alias = "json-schema")]
    Json,
}

/// A version that a schema depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SchemaReference {
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) version: i32,
}

/// A schema as the registry returns it. One that was read by its id has no subject and no version.
#[derive(Serialize, Deserialize)]
pub(super) struct RegisteredSchema {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<i32>,
    #[serde(default)]
    pub(super) id: i32,
    pub(super) guid: Option<Uuid>,
    #[serde(default, rename(deserialize = "schemaType", serialize = "type"))]
    pub(super) schema_type: SchemaType,
    #[serde(default)]
    pub(super) references: Vec<SchemaReference>,
    pub(super) schema: String,
}

impl SchemaType {
    pub(super) const fn format(self) -> Format {
        match self {
            Self::Avro => Format::Avro,
            Self::Protobuf => Format::Protobuf,
            Self::Json => Format::Json,
        }
    }
}

impl Registry {
    pub(crate) fn new(client: &Client) -> Self {
        Self(client.clone())
    }

    pub(super) async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<T, Failure> {
        Ok(Box::pin(self.0.call(&call)).await.map_err(explain)?.json()?)
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, target: String) -> Result<T, Failure> {
        self.call(Call::get(target)).await
    }

    /// Reads a version that is not deleted.
    pub(super) async fn live_version(
        &self,
        subject: &str,
        version: i32,
    ) -> Result<RegisteredSchema, Failure> {
        self.get(version_path(subject, version)).await
    }

    /// Reads a version, even if it is soft-deleted.
    pub(super) async fn any_version(
        &self,
        subject: &str,
        version: i32,
    ) -> Result<RegisteredSchema, Failure> {
        self.get(format!("{}?deleted=true", version_path(subject, version))).await
    }

    /// Reads the schema with an id. If another registry has used the id twice, `subject` tells the
    /// schemas apart.
    pub(super) async fn by_id(
        &self,
        id: i32,
        subject: Option<&str>,
    ) -> Result<RegisteredSchema, Failure> {
        let query = subject.map_or_default(|it| format!("?subject={}", segment(it)));
        Ok(RegisteredSchema { id, ..self.get(format!("/schemas/ids/{id}{query}")).await? })
    }
}

pub(super) fn subject_path(subject: &str) -> String {
    format!("/subjects/{}", segment(subject))
}

pub(super) fn version_path(subject: &str, version: i32) -> String {
    format!("{}/versions/{version}", subject_path(subject))
}

/// Turns a refusal with one of `codes` into `None`.
pub(super) fn tolerate<T>(codes: &[u32], result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(Failure { error_code: Some(code), .. }) if codes.contains(&code) => Ok(None),
        result => result.map(Some),
    }
}

/// Parses a subject. A name that no subject can have would pass every check, and `..` would change
/// the request's path.
pub(crate) fn parse_subject(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > NAME_BYTES_MAX || text.contains(char::is_control) {
        Err(format!("a subject has 1 to {NAME_BYTES_MAX} bytes and no control characters"))
    } else if matches!(text, "." | "..") || text.starts_with(":.") {
        Err("a subject cannot be `.` or `..`, or start with the `:.` of a schema context"
            .to_owned())
    } else {
        Ok(text.to_owned())
    }
}

/// Parses an id or a version number.
pub(crate) fn parse_number(text: &str) -> Result<i32, String> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| format!("expected a number from 1 to {}", i32::MAX))
}

/// Parses a version number or `latest`.
pub(crate) fn parse_version(text: &str) -> Result<i32, String> {
    if text == "latest" { Ok(LATEST) } else { parse_number(text) }
}

fn explain(error: Error) -> Failure {
    let Error::Refused { status: status @ (404 | 409 | 422), .. } = error else {
        return error.into();
    };
    let exit = if status == 404 { Exit::NotFound } else { Exit::Conflict };
    // Clear the outcome: a rejected request has changed nothing, although the body does not state
    // that.
    let failure = Failure { exit, outcome: None, ..error.into() };
    let hint = match failure.error_code {
        Some(code::NO_ROUTE) if failure.hint.is_none() => {
            "this node is too old to have a schema registry; upgrade all nodes, then run `ottla cluster finalize`"
        }
        Some(code::NO_SUBJECT) => {
            "`ottla schema list` shows the subjects, and `ottla schema register` adds one"
        }
        Some(code::NO_VERSION) => "`ottla schema describe SUBJECT` shows the versions",
        Some(code::SUBJECT_DELETED | code::VERSION_DELETED) => "pass --permanent to remove it",
        Some(code::INCOMPATIBLE) => {
            "change the schema, or the level with `ottla schema compatibility SUBJECT --set LEVEL`"
        }
        Some(code::NOT_PERMITTED) => {
            "if the mode forbids this, `ottla schema mode` shows and changes it"
        }
        _ => return failure,
    };
    failure.hint(hint)
}
