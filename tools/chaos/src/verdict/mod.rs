//! Judges a run. The checks are pure functions of the history and the final state. They report only
//! what was observed, and anything that they cannot check prevents a pass.

mod attempts;
mod coverage;
mod fate;
mod finding;
pub(super) mod mistakes;
mod producer;
mod progress;
mod reads;
mod removal;
#[cfg(test)]
mod tests;
mod writes;

pub(super) use coverage::{excuse_overload, note_missing_faults, too_much_traffic};
pub(super) use finding::{Conclusion, Finding, FindingKind, Verdict};
pub(super) use progress::{Ending, interruptions};

use super::final_state::FinalState;
use super::history::History;
use std::time::Duration;

pub(super) fn judge(
    history: &History,
    state: &FinalState,
    ending: Ending,
    stall_after: Duration,
) -> Verdict {
    let mut verdict = Verdict::default();
    writes::check(history, state, &mut verdict);
    reads::check(history, state, &mut verdict);
    progress::check(history, ending, stall_after, &mut verdict);
    coverage::check(history, state, &mut verdict);
    verdict
}
