//! The interface through which a copy tells its caller what it is doing.

use crate::error::Error;
use bucket::Wait;

/// Receives the messages of a backup, a restore or a mirror.
///
/// Messages contain names that clients have chosen, so an implementation must escape them for a
/// terminal.
pub trait Reporter: Sync {
    /// Reports an event that needs no action.
    fn note(&self, note: &str);

    /// Reports a problem that concerns the user's data.
    fn warn(&self, warning: &str);

    /// Reports lines of a plan. Each begins with `+` (create), `~` (change), `-` (remove), `=`
    /// (keep) or `!` (warning).
    ///
    /// An error ends the copy, unless it is a continuous mirror that has already started.
    fn plan(&self, lines: &[String]) -> Result<(), Error>;

    /// Begins to show the progress of a long step.
    fn progress(&self, message: &str) -> Box<dyn ProgressDisplay>;

    /// Begins a wait. `subject` completes the phrase "waiting for".
    fn wait(&self, subject: &str) -> Box<dyn Wait>;
}

/// Shows the progress of one step until it is dropped.
pub trait ProgressDisplay: Send + Sync {
    /// Replaces the description of the progress.
    fn set_message(&self, message: String);

    /// Returns whether nobody sees the display. A continuous mirror then reports its progress in
    /// occasional notes.
    fn is_hidden(&self) -> bool;
}
