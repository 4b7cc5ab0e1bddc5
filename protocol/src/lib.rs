//! Ottla's wire formats and data types. The server, the client and the CLI share these definitions,
//! so they always interpret a message in the same way.
//!
//! ```text
//!   batch        Kafka's RecordBatch v2: view, builder, records, compression
//!   topic        topic names, partition ids and topic-partition pairs
//!   partitioner  maps a record key to a partition
//!   assignor     the partition assignment strategies of consumer groups
//!   error        every client-visible error: status, code, Kafka name, write outcome
//!   api          the JSON response types of the HTTP API
//!   kafka        the messages of the Kafka protocol, in all supported versions
//!   guard        the result of a check that precedes a possible loss
//!   levels       the feature level that each feature needs
//!   canonical    the canonical form of JSON that is used as a key
//!   json_field   finds a field in JSON text without building a tree
//!   timestamp    parses and formats timestamps
//!   path         percent-encodes a URL path segment
//!   text         reads the text files that users supply
//! ```
//!
//! No module in this crate uses the network or a clock, and only `text` reads files.

pub mod api;
mod assignor;
pub mod batch;
pub mod canonical;
mod error;
pub mod guard;
#[doc(hidden)]
pub mod json_field;
pub mod kafka;
pub mod levels;
pub mod partitioner;
pub mod path;
#[doc(hidden)]
pub mod text;
pub mod timestamp;
mod topic;

pub use assignor::Assignor;
pub use error::{
    ErrorCause, ErrorKind, ErrorProperties, InvalidValue, PLAINTEXT_REJECTION, WriteOutcome,
};
pub use topic::{PARTITIONS_MAX, PartitionId, TOPIC_NAME_BYTES_MAX, TopicName, TopicPartition};
