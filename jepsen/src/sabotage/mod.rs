//! Validates the harness: bugs are planted in the server, and the harness must detect every one of
//! them.
//!
//! ```text
//!   Trial       a planted bug, the faults that expose it, and its expected symptoms
//!   BugSearch   repeats a trial with new seeds until the bug is detected or time runs out
//!   Table       the results of all trials
//! ```
//!
//! An undetected bug reveals a blind spot in the harness, and fails the command. So does a control
//! run that is not valid. A control run uses the same build and the same faults with no bug
//! enabled, to rule out false positives.

mod hunt;
mod table;
mod trial;

pub use hunt::{BugSearch, SearchResult, TrialSetup};
pub use table::Table;
pub use trial::{Symptom, TRIALS, Trial};
