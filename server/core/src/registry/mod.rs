//! The state of the built-in schema registry, and the rules by which it changes.
//!
//! ```text
//!   change         decides which records a request appends
//!   registration   decides the version and the id of a new schema
//!   compatibility  compares a schema with the versions of a subject
//!   matching       finds the version that has a schema
//!   parsed         parses a stored schema, and remembers that it is valid
//!   review         what a topic of another registry loses here
//!   catalog        the subjects and schemas, as of one offset of the topic
//!   record         the records of the topic, in the format of Confluent's registry and Karapace
//!   content        a schema and its identity
//!   extras         its metadata and data rules
//!   guid           the GUID that Confluent's registry computes for it
//!   policy         compatibility levels and modes
//!   error limits
//! ```
//!
//! The state is the topic `_schemas`. Every node replays it into a [`Catalog`], whose module lists
//! its own invariants. While the topic belongs to the built-in registry, these hold as well:
//!
//! - A change is appended in one batch, and only at the offset of the catalog that it was decided
//!   on.
//! - An id never stands for two schemas, even after a permanent deletion. The topic is not
//!   compacted, so a replay sees every id that was ever assigned.
//! - A version that another version references is not deleted, so every id can be compiled.
//!
//! Records state results, not requests. A release may therefore change a rule or a limit without a
//! feature level.

mod catalog;
mod change;
mod compatibility;
mod content;
mod error;
mod extras;
mod guid;
pub mod limits;
mod matching;
mod parsed;
mod policy;
mod record;
mod registration;
mod review;
#[cfg(test)]
mod tests;

pub use catalog::{Catalog, Deleted, Version, VersionSelector};
pub use change::{Change, ChangeOutcome, Decision, Registration};
pub use compatibility::Candidate;
pub use content::{Content, SchemaReference, SchemaType, StoredSchema};
pub use error::{RegistryError, RegistryErrorCode};
pub use policy::{Config, Level, Mode};
pub use record::Record;
pub use review::Review;

use protocol::TopicName;

/// The name of the topic that stores the registry.
pub const TOPIC: &str = "_schemas";

/// The header in which a record names a restore or recovery for which its id has skipped ahead.
pub const ROLLBACK_HEADER: &str = "ottla-rollback";

/// Returns [`TOPIC`] as a topic name.
pub fn topic_name() -> TopicName {
    TopicName::new(TOPIC).expect("the name is valid")
}

/// Returns the name of the topic whose ACLs apply to a subject.
pub fn topic_of(subject: &str) -> &str {
    let topic = subject.strip_suffix("-key").or_else(|| subject.strip_suffix("-value"));
    topic.filter(|topic| !topic.is_empty()).unwrap_or(subject)
}

/// Returns a subject without the prefix of the default context. Fails for a subject of one of
/// Confluent's other contexts, each of which has its own ids.
pub fn default_context_subject(subject: &str) -> Result<&str, RegistryError> {
    let subject = subject.strip_prefix(":.:").unwrap_or(subject);
    if subject.starts_with(":.") {
        let message = "Invalid subject: schema contexts are not supported";
        return Err(RegistryErrorCode::InvalidSubject.with(message));
    }
    Ok(subject)
}
