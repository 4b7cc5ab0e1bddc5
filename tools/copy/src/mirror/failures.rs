//! Reports the failures of several topics or groups as one.

use crate::error::Error;
use crate::text::pluralize;

/// The maximum number of failures that the final error lists.
const FAILURES_MAX: usize = 20;

/// Fails with the first failures, one on each line.
pub(super) fn combine_failures(failures: Vec<Error>) -> Result<(), Error> {
    let unlisted = failures.len().saturating_sub(FAILURES_MAX);
    let Some(mut combined) = failures.into_iter().take(FAILURES_MAX).reduce(Error::and) else {
        return Ok(());
    };
    if unlisted > 0 {
        combined.message =
            format!("{}\nand {}", combined.message, pluralize(unlisted, "more failure"));
    }
    Err(combined)
}
