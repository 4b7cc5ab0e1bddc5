//! Prints the result of a mirror.

use cli::output::Output;
use cli::size::pluralize;
use copy::mirror::{Outcome, Totals};
use std::io;

/// Prints the totals of a single pass, or the result of a dry run.
pub(super) fn print(outcome: &Outcome, output: &mut Output) -> io::Result<()> {
    match outcome {
        Outcome::Promoted => Ok(()),
        Outcome::Copied(totals) => output.done(totals, Totals::summary),
        Outcome::Planned(planned) => output.result(planned, |planned| {
            format!("{} can be mirrored; nothing was changed", pluralize(planned.topics, "topic"))
        }),
    }
}
