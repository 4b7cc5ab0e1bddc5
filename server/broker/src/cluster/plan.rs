//! The controller's plan for a requested metadata change.

use super::Created;
use raft::GroupId;
use server_core::metadata::Command;

/// The action that implements a change, given the current metadata.
#[derive(Debug)]
pub enum Plan {
    /// The command to propose, and what it creates.
    Propose { command: Command, created: Option<Created> },
    /// Nothing to do.
    Done { created: Option<Created>, groups: Vec<GroupId> },
}
