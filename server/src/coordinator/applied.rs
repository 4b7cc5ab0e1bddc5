//! The answers to commands.

use super::member::MemberAssignment;
use crate::error::Error;
use serde::{Deserialize, Serialize};

/// What a command did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// It is so now, or was before.
    Done,
    /// The member is in, or was before by the same attempt.
    Joined(MemberAssignment),
    /// What the member has after its acknowledgement.
    Acknowledged(MemberAssignment),
    /// The state moved on since the leader decided: decide again.
    Stale,
}

/// The answer to a command.
pub type Answer = Result<Applied, Error>;
