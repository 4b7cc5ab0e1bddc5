//! Judges a run. The checks are pure functions of the history and the final state. They report only
//! what was observed, and anything that they cannot check prevents a pass.

mod attempts;
mod fate;
mod finding;
pub(super) mod mistakes;
mod progress;
mod reads;
#[cfg(test)]
mod tests;
mod writes;

pub(super) use finding::{Conclusion, Finding, FindingKind, Verdict};
pub(super) use progress::{Ending, interruptions};

use super::final_state::FinalState;
use super::history::{Effect, Fault, History, OperationKind};
use super::recorder::OBSERVATIONS_MAX;
use crate::cli::size::pluralize;
use std::collections::BTreeSet;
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
    check_coverage(history, state, &mut verdict);
    verdict
}

/// Returns the reason why a truncated history cannot be judged.
pub(super) fn too_much_traffic() -> String {
    let limit = pluralize(OBSERVATIONS_MAX, "record");
    format!("The program exceeded {limit} and requests. Slow it down, or shorten --for.")
}

/// Adds the reasons why the run proves less than a pass would claim.
fn check_coverage(history: &History, state: &FinalState, verdict: &mut Verdict) {
    let mut undecoded = BTreeSet::new();
    for exchange in &history.exchanges {
        if let Some(Effect::Undecoded(what)) = exchange.operation.effect {
            undecoded.insert(format!("The program used {what}, so those records are not checked."));
        }
    }
    verdict.unchecked.extend(undecoded);
    for topic in &state.deleted_topics {
        verdict
            .unchecked
            .push(format!("The program deleted {topic}, so its records are not checked."));
    }

    let traffic =
        || history.exchanges.iter().filter(|it| it.operation.kind != OperationKind::Other);
    let met_traffic = |fault: &Fault| traffic().any(|exchange| fault.overlaps(exchange));
    let mut errors = traffic().filter_map(|it| it.operation.error.as_ref());
    if let Some(error) = errors.find(|error| !error.is_retriable) {
        verdict.notes.push(format!("The first permanent error was: {}", error.message));
    }
    if !verdict.unchecked.is_empty() {
        return;
    }
    if history.exchanges.is_empty() {
        let reason = "The program sent no request to the cluster. It must connect to OTTLA_URL, \
                      OTTLA_URLS or KAFKA_BOOTSTRAP_SERVERS; for fixed addresses, pass --demo-ports.";
        verdict.unchecked.push(reason.into());
    } else if verdict.acknowledged + verdict.delivered == 0 && verdict.findings.is_empty() {
        let reason = "The program neither wrote nor read a record. --topic creates a topic, and \
                      --feed also fills it.";
        verdict.unchecked.push(reason.into());
    } else if !history.faults.iter().any(met_traffic) {
        verdict
            .unchecked
            .push("No fault met a write or a read. Let the program run longer.".into());
    } else if !history.faults.iter().filter(|fault| fault.node.is_some()).any(met_traffic) {
        verdict.notes.push("No node failed while the program wrote or read.".into());
    }
}
