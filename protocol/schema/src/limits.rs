//! The limits on schemas and records. `docs/reference/schema-registry.md` lists them for users.

/// The maximum size of a schema's text, including the schemas that it references.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The maximum number of schemas that one schema references, directly or indirectly.
pub const REFERENCES_MAX: usize = 100;
/// The maximum number of types, fields and enum symbols in a schema and its references.
pub const DEFINITIONS_MAX: usize = 20_000;
/// The maximum length of a name or a namespace in a schema.
pub const NAME_BYTES_MAX: usize = 512;
/// The maximum nesting depth of a schema and of a record.
pub const DEPTH_MAX: usize = 64;
/// The maximum nesting depth of the JSON text of an Avro schema or a JSON Schema. The JSON parser
/// allows no more.
pub const JSON_DEPTH_MAX: usize = 127;
/// The maximum number of steps for all comparisons of schemas in one request. A field takes a few
/// steps.
pub const COMPARISON_STEPS_MAX: usize = 10_000_000;
/// The maximum depth to which a comparison follows the subschemas and references of a JSON Schema.
pub const COMPARISON_DEPTH_MAX: usize = 500;
/// The maximum number of incompatibilities that one comparison reports.
pub const INCOMPATIBILITIES_MAX: usize = 50;
/// The maximum length of the path of an incompatibility. A longer path loses its start.
pub const PATH_BYTES_MAX: usize = 256;
/// The maximum size of a compiled pattern of a JSON Schema. A larger pattern is only compared as
/// text.
pub const PATTERN_BYTES_MAX: usize = 32 << 10;
/// The maximum size of a key or value, both before and after decoding.
pub const RECORD_BYTES_MAX: usize = 8 << 20;
/// The maximum estimated memory for the parsed form of one Protobuf record.
pub const MESSAGE_MEMORY_MAX: usize = 64 << 20;
/// The maximum size of the unscaled value of a decimal that is converted to digits, in bytes.
pub const DECIMAL_BYTES_MAX: usize = 512;
/// The maximum absolute scale of a decimal that is converted to digits.
pub const DECIMAL_SCALE_MAX: usize = 1000;
/// The maximum estimated memory for the parsed form of the JSON that is encoded.
pub const JSON_MEMORY_MAX: usize = 64 << 20;
/// The steps that encoding or validating any record may take. A step is about one look at one
/// value.
pub const ENCODE_STEPS_BASE: usize = 100_000;
/// The further steps that each byte of a record's JSON allows.
pub const ENCODE_STEPS_PER_BYTE: usize = 64;
/// The maximum number of steps for a record of any size.
pub const ENCODE_STEPS_MAX: usize = 20_000_000;
/// The maximum number of different regular expressions in a JSON Schema that validates records.
pub const PATTERNS_MAX: usize = 500;
/// The maximum memory for the compiled regular expressions of a JSON Schema. Each gets an equal
/// share.
pub const PATTERN_MEMORY_MAX: usize = 32 << 20;
/// The maximum product of a JSON Schema's `unevaluatedProperties` and `unevaluatedItems` keywords
/// and its references and branches. Each such keyword is compiled with all the schemas that it can
/// reach.
pub const UNEVALUATED_LINKS_MAX: usize = 500_000;
