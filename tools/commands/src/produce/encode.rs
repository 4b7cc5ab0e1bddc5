//! Encodes keys and values with schemas of the built-in registry.
//!
//! | the record has | without a schema flag | with one |
//! |---|---|---|
//! | bytes | the bytes | the bytes, read as JSON and encoded |
//! | a decoded form | the form, encoded with the schema that it names | the form, encoded with the flag's schema |
//! | both | the bytes | the form, encoded with the flag's schema |
//! | neither | null | null |

use super::schema_args::{SchemaArgs, SchemaChoice};
use crate::schema::load::{LoadedSchema, SchemaSelector};
use crate::schema::registry::Registry;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::record::ParsedRecord;
use client::Client;
use protocol::TopicName;
use schema::{Format, KEY_HEADER, SchemaId, VALUE_HEADER};
use serde::de::IgnoredAny;
use server_core::decoded_form::DecodedForm;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// The maximum number of schemas that are kept for the keys, and for the values.
const CACHED_SCHEMAS_MAX: usize = 256;

/// Encodes the records of one topic.
pub(super) struct RecordEncoder {
    key: FieldEncoder,
    value: FieldEncoder,
}

struct FieldEncoder {
    /// `key` or `value`.
    field: &'static str,
    registry: Registry,
    default_subject: String,
    /// The schema and the Protobuf message that the flags select.
    chosen: Option<(LoadedSchema, Option<String>)>,
    /// The schemas that records have named.
    cache: HashMap<SchemaSelector, LoadedSchema>,
}

impl RecordEncoder {
    /// Loads the schemas that the flags select, so that a missing one fails before any input is
    /// read.
    pub(super) async fn new(
        args: &SchemaArgs,
        topic: &TopicName,
        client: &Client,
    ) -> Result<Self, Failure> {
        Ok(Self {
            key: FieldEncoder::new("key", args.key(), topic, client).await?,
            value: FieldEncoder::new("value", args.value(), topic, client).await?,
        })
    }

    /// Returns whether `line` is a blank line between JSON values. One that stands for a tombstone
    /// is kept.
    pub(super) fn skips(&self, line: &[u8], record: &ParsedRecord<'_>) -> bool {
        self.value.chosen.is_some() && record.value.is_some() && line.trim_ascii().is_empty()
    }

    /// Encodes the key and the value in place. An error completes a sentence that starts with the
    /// line number.
    ///
    /// Returns the headers to drop. Readers would prefer the id in such a header, and take the new
    /// one for data.
    pub(super) async fn encode(
        &mut self,
        record: &mut ParsedRecord<'_>,
    ) -> Result<Vec<&'static str>, Failure> {
        let mut stale_headers = Vec::new();
        if let Some(key) = self.key.encode(record.key.as_deref(), record.key_schema).await? {
            record.key = Some(key.into());
            stale_headers.push(KEY_HEADER);
        }
        if let Some(value) = self.value.encode(record.value.as_deref(), record.value_schema).await?
        {
            record.value = Some(value.into());
            stale_headers.push(VALUE_HEADER);
        }
        Ok(stale_headers)
    }
}

impl FieldEncoder {
    async fn new(
        field: &'static str,
        choice: Option<SchemaChoice>,
        topic: &TopicName,
        client: &Client,
    ) -> Result<Self, Failure> {
        let registry = Registry::new(client);
        let default_subject = format!("{topic}-{field}");
        let mut chosen = None;
        if let Some(SchemaChoice { subject, version, id, message }) = choice {
            let subject = subject.unwrap_or_else(|| default_subject.clone());
            let selector = SchemaSelector { subject, version, id: id.map(SchemaId::Number) };
            chosen = Some((selector.load(&registry).await?, message));
        }
        Ok(Self { field, registry, default_subject, chosen, cache: HashMap::new() })
    }

    /// Returns the encoded field, or `None` if it is sent as it is.
    async fn encode(
        &mut self,
        bytes: Option<&[u8]>,
        form: Option<&str>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let field = self.field;
        let Some((loaded, message)) = &self.chosen else {
            let Some(form) = form.filter(|_| bytes.is_none()) else { return Ok(None) };
            let form = parse_form(field, form)?;
            let loaded = Box::pin(self.schema_of(&form)).await?;
            return encode_json(
                field,
                loaded,
                form.message.as_deref(),
                form.decoded.get().as_bytes(),
            )
            .map(Some);
        };
        match (form.map(|form| parse_form(field, form)), bytes) {
            (Some(Ok(form)), _) => {
                let own = form.message.filter(|_| loaded.schema.format() == Format::Protobuf);
                let message = message.as_deref().or(own.as_deref());
                encode_json(field, loaded, message, form.decoded.get().as_bytes()).map(Some)
            }
            (_, Some(bytes)) => encode_json(field, loaded, message.as_deref(), bytes).map(Some),
            (Some(Err(failure)), None) => Err(failure),
            (None, None) => Ok(None),
        }
    }

    async fn schema_of(&mut self, form: &DecodedForm<'_>) -> Result<&LoadedSchema, Failure> {
        if self.cache.len() >= CACHED_SCHEMAS_MAX {
            self.cache.clear();
        }
        let subject = form.subject.as_ref().unwrap_or(&self.default_subject).clone();
        match self.cache.entry(SchemaSelector { subject, version: form.version, id: form.id }) {
            Entry::Occupied(entry) => Ok(entry.into_mut()),
            Entry::Vacant(entry) => {
                let loaded = entry.key().load(&self.registry).await.map_err(|failure| {
                    let message = format!(
                        "has a {} whose schema cannot be loaded: {}",
                        self.field, failure.message
                    );
                    Failure { message, ..failure }
                })?;
                Ok(entry.insert(loaded))
            }
        }
    }
}

fn parse_form<'a>(field: &str, json: &'a str) -> Result<DecodedForm<'a>, Failure> {
    let json = serde_json::from_str(json).map_err(|error| error.to_string());
    json.and_then(|json| DecodedForm::parse(field, json).map_err(|error| error.to_string()))
        .map_err(|reason| Failure::new(Exit::Failed, reason))
}

fn encode_json(
    field: &str,
    LoadedSchema { id, schema }: &LoadedSchema,
    message: Option<&str>,
    json: &[u8],
) -> Result<Vec<u8>, Failure> {
    let invalid =
        |problem: String| Failure::new(Exit::Failed, format!("has a {field} that {problem}"));
    let json = str::from_utf8(json).map_err(|error| invalid(format!("is not JSON: {error}")))?;
    schema.encode(*id, message, json).map_err(|mismatch| {
        match serde_json::from_str::<IgnoredAny>(json) {
            Ok(_) => invalid(format!("does not match schema {id}: {mismatch}")),
            Err(error) => invalid(format!("is not JSON: {error}"))
                .hint("a schema encodes JSON, in which a string has double quotes"),
        }
    })
}
