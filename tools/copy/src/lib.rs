//! Backups, restores and mirrors: copies of topics that preserve their offsets.
//!
//! ```text
//!   backup       saves a cluster in a directory or a bucket, and restores it
//!   mirror       keeps copies of another cluster's topics, and fails over to them
//!   kafka        reads a Kafka cluster as the source of a mirror
//!   declaration  the configuration of a cluster as a document
//!   transfer     reads a source, plans the changes to a target, and applies them
//!   acl held_back error report text
//! ```
//!
//! The crate reaches Ottla clusters through their HTTP API, and uses the server's validators to
//! check a plan before it changes anything. It prints nothing and handles no signals: the caller
//! supplies a [`Reporter`], and a future that stops the work.
//!
//! It is private to the workspace, so its API may change in any release.

pub mod acl;
pub mod backup;
pub mod declaration;
mod error;
pub mod held_back;
mod kafka;
pub mod mirror;
mod report;
pub mod text;
pub mod transfer;

pub use bucket::Wait;
pub use error::{Error, ErrorKind};
pub use kafka::KafkaCluster;
pub use report::{ProgressDisplay, Reporter};
pub use transfer::cluster_state::ClusterStateKind;
pub use transfer::remote::RemoteCluster;
pub use transfer::session::SessionOptions;
pub use transfer::source::TopicPattern;
