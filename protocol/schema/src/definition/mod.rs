//! A schema as a registry sees it: the text to store, its identity, and its compatibility with
//! other schemas.
//!
//! ```text
//!   avro, protobuf, json   the parser and the rules of each format
//!   document               the JSON text of an Avro schema or a JSON Schema
//!   report                 the findings and the budget of a comparison
//! ```
//!
//! Invariants: a stored text compiles, parses to the same text again, and can read its own data.

mod avro;
mod document;
mod json;
mod protobuf;
mod report;

use crate::avro::resolve::{Resolver, without_comments};
use crate::compile::{COMPILE_STACK_BYTES, Format, Schema, check_size};
use crate::error::Error;
use crate::reference::Reference;
use crate::stack::{sharing_stack, with_stack};
use report::{Path, Report};
use sha2::{Digest, Sha256};

pub use report::{Budget, Incompatibility};

/// A schema that is valid for registration, with its references resolved.
#[derive(Debug)]
pub struct Definition {
    text: String,
    model: Model,
}

#[derive(Debug)]
enum Model {
    Avro(avro::Graph),
    Protobuf(Box<protobuf::LinkedFile>),
    Json(json::Graph),
}

impl Definition {
    /// Validates a schema. Each of the `references` must come after those that it depends on. A
    /// Protobuf schema is source text or a descriptor in base64. Nothing is fetched from a URL or a
    /// file. This call blocks.
    pub fn parse(format: Format, text: &str, references: &[Reference]) -> Result<Self, Error> {
        let definition = Self::parse_again(format, text, references)?;
        Schema::compile(format, text, references)?;
        // Check the printed text too, because printing a Protobuf schema can push it over the size
        // limit. The other formats are only compacted.
        if format == Format::Protobuf && definition.text != text {
            Schema::compile(format, &definition.text, references)?;
        }
        Ok(definition)
    }

    /// Parses a schema that [`Self::parse`] has accepted with the same references, without checking
    /// again that it compiles. This call blocks.
    pub fn parse_again(
        format: Format,
        text: &str,
        references: &[Reference],
    ) -> Result<Self, Error> {
        let total: usize = references.iter().map(|reference| reference.text.len()).sum();
        check_size(text.len() + total, references.len())?;
        on_large_stack(|| match format {
            Format::Avro => {
                let model = Model::Avro(avro::Graph::parse(text, references)?);
                Ok(Self { text: document::compact(&without_comments(text))?, model })
            }
            Format::Protobuf => {
                let text = protobuf::stored_text(text, references)?;
                let file = protobuf::LinkedFile::parse(&text, references)?;
                Ok(Self { text, model: Model::Protobuf(Box::new(file)) })
            }
            Format::Json => {
                let model = Model::Json(json::parse(text, references)?);
                Ok(Self { text: document::compact(text)?, model })
            }
        })
        .map_err(|error| {
            Error::new(format_args!("cannot parse the {} schema: {error}", format.name()))
        })
    }

    /// Returns the language of the schema.
    pub const fn format(&self) -> Format {
        match self.model {
            Model::Avro(_) => Format::Avro,
            Model::Protobuf(_) => Format::Protobuf,
            Model::Json(_) => Format::Json,
        }
    }

    /// Returns the text to store and to serve: compact JSON, or formatted Protobuf source without
    /// comments.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the `FileDescriptorProto` of a Protobuf schema in base64.
    pub fn serialized(&self) -> Option<String> {
        let Model::Protobuf(file) = &self.model else { return None };
        Some(file.serialized())
    }

    /// Returns a coarser identity than [`fingerprint`], which also leaves out the references. For
    /// Protobuf, it ignores how types and options are spelled, and the order of everything but
    /// messages and enum values.
    pub fn normalized_fingerprint(&self) -> [u8; 32] {
        match &self.model {
            Model::Protobuf(file) => file.normalized_fingerprint,
            Model::Avro(_) | Model::Json(_) => fingerprint(self.format(), &self.text),
        }
    }

    /// Returns a coarser identity than [`Self::normalized_fingerprint`] for Protobuf, which ignores
    /// the custom options that Confluent's registry drops from a descriptor. This call blocks.
    pub fn fingerprint_without_custom_options(&self) -> Option<[u8; 32]> {
        let Model::Protobuf(file) = &self.model else { return None };
        on_large_stack(|| file.fingerprint_without_custom_options()).ok()
    }

    /// Returns the reasons why this schema cannot read data that was written with `writer`. This
    /// call blocks.
    ///
    /// # Errors
    ///
    /// Fails if the comparison exhausts the budget or is too deep.
    pub fn can_read(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, Error> {
        let mut report = Report::new(budget);
        match (&self.model, &writer.model) {
            (Model::Avro(reader), Model::Avro(writer)) => {
                avro::compare(reader, writer, &mut report)?;
            }
            (Model::Protobuf(reader), Model::Protobuf(writer)) => {
                protobuf::compare(reader, writer, &mut report)?;
            }
            (Model::Json(reader), Model::Json(writer)) => {
                on_large_stack(|| json::compare(reader, writer, &mut report))?;
            }
            _ => {
                let reader = self.format().name();
                let writer = writer.format().name();
                let message =
                    format_args!("the reader's format is {reader}, but the writer's is {writer}");
                report.add(&Path::root(), "SCHEMA_TYPE_CHANGED", message);
            }
        }
        Ok(report.finish())
    }
}

/// Returns the identity of a stored text, without its references. Whitespace, comments and the
/// order of keys do not count, and neither does anything else that clients change when they print a
/// schema that they have parsed. Text that does not parse is hashed as it is.
///
/// A later version may compute other values, so they must not be stored.
pub fn fingerprint(format: Format, text: &str) -> [u8; 32] {
    let canonical = check_size(text.len(), 0).and_then(|()| match format {
        Format::Avro => avro::canonical_text(text),
        Format::Protobuf => protobuf::canonical_text(text),
        Format::Json => document::parse(text).map(document::canonical_text),
    });
    hash(format, canonical.as_deref().unwrap_or(text))
}

/// Returns an Avro schema with the types of its references inline. Each of the `references` must
/// come after those that it depends on. This call blocks.
pub fn inline_avro_references(text: &str, references: &[Reference]) -> Result<String, Error> {
    let total: usize = references.iter().map(|reference| reference.text.len()).sum();
    check_size(text.len() + total, references.len())?;
    on_large_stack(|| {
        let mut resolver = Resolver::default();
        for reference in references {
            resolver.collect(&mut document::parse(&without_comments(&reference.text))?)?;
        }
        Ok(resolver.resolve(document::parse(&without_comments(text))?)?.to_string())
    })
}

/// Runs `work` on one thread whose stack suits all the schemas that it parses and compares. Each
/// such call otherwise starts a thread of its own. This call blocks.
pub fn on_parser_thread<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, Error> {
    sharing_stack(COMPILE_STACK_BYTES, work)
}

fn hash(format: Format, text: &str) -> [u8; 32] {
    Sha256::new().chain_update(format.name()).chain_update(text).finalize().into()
}

/// Runs recursive code, whose frames are large in unoptimized builds.
fn on_large_stack<T: Send>(work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    with_stack(COMPILE_STACK_BYTES, work).flatten()
}
