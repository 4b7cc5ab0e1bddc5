//! A schema of any format, compiled from its text.

use crate::avro::AvroSchema;
use crate::error::Error;
use crate::frame::Frame;
use crate::limits::{DEPTH_MAX, RECORD_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX};
use crate::protobuf::ProtobufSchema;
use crate::reference::Reference;
use protocol::canonical;
use serde::de::IgnoredAny;
use std::thread;

/// The stack size for compiling a schema. The parsers are recursive, and have large frames in unoptimized builds.
pub(crate) const COMPILE_STACK_BYTES: usize = 16 << 20;

/// The language of a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

/// A schema that is ready to decode records.
#[derive(Debug)]
pub struct Schema(Compiled);

#[derive(Debug)]
enum Compiled {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    /// The payload is JSON already, and is not validated against the schema.
    Json,
}

impl Format {
    /// Returns the name of the format in lower case.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
            Self::Json => "json",
        }
    }
}

impl Schema {
    /// Compiles a schema. Each of the `references` must come after those that it depends on. This call blocks.
    pub fn compile(format: Format, text: &str, references: &[Reference]) -> Result<Self, Error> {
        let total: usize = references.iter().map(|reference| reference.text.len()).sum();
        check_size(text.len() + total, references.len())?;
        let compile = || match format {
            Format::Avro => AvroSchema::compile(text, references).map(Compiled::Avro),
            Format::Protobuf => ProtobufSchema::compile(text, references).map(Compiled::Protobuf),
            Format::Json => Ok(Compiled::Json),
        };
        let compiled = thread::scope(|scope| {
            let builder = thread::Builder::new().name("schema".into());
            let running = builder.stack_size(COMPILE_STACK_BYTES).spawn_scoped(scope, compile);
            running.map_err(Error::new)?.join().map_err(|_panic| Error::new("the parser failed"))?
        });
        compiled.map(Self).map_err(|error| {
            Error::new(format_args!("cannot compile the {} schema: {error}", format.name()))
        })
    }

    /// Returns the language of the schema.
    pub const fn format(&self) -> Format {
        match self.0 {
            Compiled::Avro(_) => Format::Avro,
            Compiled::Protobuf(_) => Format::Protobuf,
            Compiled::Json => Format::Json,
        }
    }

    /// Decodes a key or value to compact JSON without line breaks. Large records take long, so asynchronous servers
    /// should call this on a blocking thread.
    pub fn decode(&self, frame: &Frame<'_>) -> Result<String, Error> {
        let decoded = match &self.0 {
            _ if frame.payload.len() > RECORD_BYTES_MAX => {
                Err(Error::new(format_args!("it exceeds the limit of {RECORD_BYTES_MAX} bytes")))
            }
            Compiled::Avro(schema) => schema.decode(frame.payload),
            Compiled::Protobuf(schema) => schema.decode(frame),
            Compiled::Json => compact_json(frame.payload),
        };
        decoded.map_err(|error| {
            Error::new(format_args!("cannot decode the {} data: {error}", self.format().name()))
        })
    }
}

/// Checks the total size of a schema and the number of its references.
pub(crate) fn check_size(bytes: usize, references: usize) -> Result<(), Error> {
    if bytes > SCHEMA_BYTES_MAX {
        return Err(Error::new(format_args!(
            "the schema and its references exceed the limit of {SCHEMA_BYTES_MAX} bytes"
        )));
    }
    if references > REFERENCES_MAX {
        return Err(Error::new(format_args!(
            "the schema exceeds the limit of {REFERENCES_MAX} references"
        )));
    }
    Ok(())
}

fn compact_json(payload: &[u8]) -> Result<String, Error> {
    let text = std::str::from_utf8(payload).map_err(Error::new)?;
    serde_json::from_str::<IgnoredAny>(text).map_err(Error::new)?;
    if canonical::scan(text).depth > DEPTH_MAX {
        return Err(Error::too_deep());
    }
    Ok(canonical::canonicalize(text).map_err(Error::new)?.into_owned())
}
