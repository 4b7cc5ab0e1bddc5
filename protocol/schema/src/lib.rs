//! Decodes and encodes records whose schemas are stored in a Confluent-compatible schema registry.
//!
//! ```text
//!   frame      the wire format: a schema id in front of the payload, or in a header
//!   registry   the registry's client and the cache of compiled schemas
//!   compile    a schema of any format, compiled from its text
//!   definition a schema as a registry sees it: its stored text, identity and compatibility
//!   avro       Avro schemas and data
//!   protobuf   Protobuf schemas and messages
//!   json       JSON Schema and its validation
//!   encoding   the parts that the encoders share
//!   dialect    the two JSON forms of a record
//!   stack      a large stack for recursive libraries
//!   reference  a schema that another schema depends on
//!   input      bounds-checked reading of binary data
//!   output     JSON output within the size and depth limits
//!   limits     the limits on schemas and records
//! ```
//!
//! Neither records nor schemas are trusted. Input that exceeds the [`limits`] produces an
//! [`Error`].

mod avro;
mod compile;
mod definition;
mod dialect;
mod encoding;
mod error;
mod frame;
mod input;
mod json;
pub mod limits;
mod output;
mod protobuf;
mod reference;
mod registry;
mod stack;

pub use compile::{Format, Schema};
pub use definition::{
    Budget, Definition, Incompatibility, fingerprint, inline_avro_references, on_parser_thread,
};
pub use error::Error;
pub use frame::{Frame, KEY_HEADER, SchemaId, VALUE_HEADER};
pub use reference::Reference;
pub use registry::{Lookup, Registry, check_url};
