//! What the controller does for a requested change of the metadata.

use super::request::Created;
use crate::metadata::Command;
use raft::GroupId;

/// The command that makes a change, as of an image.
#[derive(Debug)]
pub(super) enum Plan {
    /// The command to propose, and what it creates.
    Propose { command: Command, created: Option<Created> },
    /// Nothing to do.
    Done { created: Option<Created>, groups: Vec<GroupId> },
}
