//! A schema of any format, compiled from its text.

use crate::avro::AvroSchema;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::frame::Frame;
use crate::json::{self, JsonSchema};
use crate::limits::{RECORD_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX};
use crate::protobuf::ProtobufSchema;
use crate::reference::Reference;
use crate::stack::with_stack;

/// The stack size for compiling a schema. The parsers are recursive, and have large frames in
/// unoptimized builds.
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

/// A schema that is ready to decode and encode records.
#[derive(Debug)]
pub struct Schema(Compiled);

#[derive(Debug)]
enum Compiled {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(JsonSchema),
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
    /// Compiles a schema. Each of the `references` must come after those that it depends on. This
    /// call blocks.
    pub fn compile(format: Format, text: &str, references: &[Reference]) -> Result<Self, Error> {
        let total: usize = references.iter().map(|reference| reference.text.len()).sum();
        check_size(text.len() + total, references.len())?;
        let compile = || match format {
            Format::Avro => AvroSchema::compile(text, references).map(Compiled::Avro),
            Format::Protobuf => ProtobufSchema::compile(text, references).map(Compiled::Protobuf),
            Format::Json => Ok(Compiled::Json(JsonSchema::new(text, references))),
        };
        let compiled = with_stack(COMPILE_STACK_BYTES, compile).flatten();
        compiled.map(Self).map_err(|error| {
            Error::new(format_args!("cannot compile the {} schema: {error}", format.name()))
        })
    }

    /// Returns the language of the schema.
    pub const fn format(&self) -> Format {
        match self.0 {
            Compiled::Avro(_) => Format::Avro,
            Compiled::Protobuf(_) => Format::Protobuf,
            Compiled::Json(_) => Format::Json,
        }
    }

    /// Decodes a key or value to compact JSON without line breaks. Large records take long, so
    /// asynchronous servers should call this on a blocking thread.
    pub fn decode(&self, frame: &Frame<'_>) -> Result<String, Error> {
        self.read(frame, Dialect::Native).map_err(|error| self.cannot("decode", &error))
    }

    /// Decodes to the JSON of Confluent's REST Proxy: Avro's JSON encoding, or Protobuf's standard
    /// JSON mapping.
    pub fn decode_rest_proxy(&self, frame: &Frame<'_>) -> Result<String, Error> {
        self.read(frame, Dialect::Standard).map_err(|error| self.cannot("decode", &error))
    }

    /// Encodes the JSON that [`decode`](Self::decode) returns to the wire format, with the schema
    /// id `id`. `message` is the full name of a Protobuf message, by default the first of the file.
    /// This call blocks.
    ///
    /// # Errors
    ///
    /// Fails with the path of a value that does not match the schema, or that would be dropped or
    /// rounded.
    pub fn encode(&self, id: i32, message: Option<&str>, json: &str) -> Result<Vec<u8>, Error> {
        self.write(id, message, json, Dialect::Native)
            .map_err(|error| self.cannot("encode", &error))
    }

    /// Encodes the JSON that [`decode_rest_proxy`](Self::decode_rest_proxy) returns. A Protobuf
    /// record holds the first message of the file. This call blocks.
    pub fn encode_rest_proxy(&self, id: i32, json: &str) -> Result<Vec<u8>, Error> {
        self.write(id, None, json, Dialect::Standard).map_err(|error| self.cannot("encode", &error))
    }

    /// Compiles the patterns that encoding needs, and returns the sum of their size limits, which
    /// is at most [`PATTERN_MEMORY_MAX`](crate::limits::PATTERN_MEMORY_MAX). This call blocks.
    pub fn compile_patterns(&self) -> usize {
        match &self.0 {
            Compiled::Json(schema) => schema.pattern_bytes(),
            Compiled::Avro(_) | Compiled::Protobuf(_) => 0,
        }
    }

    /// Returns the full name of the Protobuf message that a record holds. Returns `None` for the
    /// other formats, and if the record names no message of the schema.
    pub fn message_name(&self, frame: &Frame<'_>) -> Option<String> {
        match &self.0 {
            Compiled::Protobuf(schema) => schema.message_name(frame),
            Compiled::Avro(_) | Compiled::Json(_) => None,
        }
    }

    fn read(&self, frame: &Frame<'_>, dialect: Dialect) -> Result<String, Error> {
        match &self.0 {
            _ if frame.payload.len() > RECORD_BYTES_MAX => {
                Err(Error::new(format_args!("it exceeds the limit of {RECORD_BYTES_MAX} bytes")))
            }
            Compiled::Avro(schema) => schema.decode(frame.payload, dialect),
            Compiled::Protobuf(schema) => schema.decode(frame, dialect),
            Compiled::Json(_) => json::decode(frame.payload),
        }
    }

    fn write(
        &self,
        id: i32,
        message: Option<&str>,
        json: &str,
        dialect: Dialect,
    ) -> Result<Vec<u8>, Error> {
        let (payload, is_readable) = match &self.0 {
            Compiled::Protobuf(schema) => (schema.encode(message, json, dialect)?, false),
            _ if message.is_some() => {
                return Err(Error::new("only a Protobuf schema has messages to name"));
            }
            Compiled::Avro(schema) => schema.encode(json, dialect)?,
            // A JSON record is always readable, because encoding never enlarges the input, which
            // has met the decoder's limits.
            Compiled::Json(schema) => (schema.encode(json)?, true),
        };
        let record = [[0].as_slice(), &id.to_be_bytes(), &payload].concat();
        let invalid_id = || Error::new(format_args!("the schema id {id} is not positive"));
        let frame = Frame::parse(&record, None).ok_or_else(invalid_id)?;
        // Defaults make a record grow, and one that exceeds the decoder's limits could be stored
        // but never shown.
        if !is_readable {
            self.read(&frame, dialect)?;
        }
        Ok(record)
    }

    fn cannot(&self, verb: &str, error: &Error) -> Error {
        Error::new(format_args!("cannot {verb} the {} data: {error}", self.format().name()))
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
