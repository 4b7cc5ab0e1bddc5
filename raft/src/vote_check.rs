//! Detects a vote that went back, which a release without a second copy of its state can leave.

use crate::offline::{read_membership, read_vote};
use std::io;
use storage::Log;

/// Fails if a log has an entry of a later term than its vote. A replica saves the vote of a term
/// before it accepts any entry of it, so it may have forgotten a vote and must not cast another.
pub fn check_vote(log: &Log) -> io::Result<()> {
    let (Some(vote), Some(last)) = (read_vote(log)?, log.state().last) else { return Ok(()) };
    // A sole voter is exempt, because it cannot have voted for another candidate.
    if vote.term >= last.term || read_membership(log)?.voters.len() <= 1 {
        return Ok(());
    }
    let message = format!(
        "its vote went back to term {}, below the term {} of its log, so state/ was damaged; keep \
         the data directory, and replace this node with `ottla broker replace`",
        vote.term, last.term
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}
