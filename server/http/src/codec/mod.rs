//! Parsing and formatting of media types, headers, offsets and records.

pub(super) mod decompress;
pub(super) mod idempotence;
pub(super) mod key;
pub(super) mod media;
pub(super) mod offset;
pub(super) mod record;
pub(crate) mod unique_names;
