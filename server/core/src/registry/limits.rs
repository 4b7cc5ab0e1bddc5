//! The limits of the registry. `schema::limits` has those of a single schema.

/// The maximum length of a subject, and of the name of a reference.
pub const SUBJECT_BYTES_MAX: usize = schema::limits::NAME_BYTES_MAX;
/// The maximum number of versions of one subject, including soft-deleted ones.
pub const VERSIONS_MAX: usize = 10_000;
/// The maximum size of a schema's `metadata`, and of its `ruleSet`.
pub const METADATA_BYTES_MAX: usize = 64 << 10;
/// The size of the catalog at which it accepts only changes that do not enlarge it.
pub const CATALOG_BYTES_MAX: usize = 256 << 20;
/// The size of the catalog at which a node stops loading it. Only another registry can write that
/// much.
pub const LOADED_BYTES_MAX: usize = 2 * CATALOG_BYTES_MAX;
/// The maximum total size of the earlier versions that one request parses.
pub const COMPARED_BYTES_MAX: usize = 32 << 20;
/// The maximum number of reasons that a verdict lists.
pub const REASONS_MAX: usize = 20;
