//! Finds the reasons why a run proves less than its result would claim.

use super::finding::{Finding, FindingKind, Verdict};
use crate::final_state::FinalState;
use crate::history::{Effect, Fault, FaultKind, History, OperationKind};
use crate::recorder::OBSERVATIONS_MAX;
use clap::ValueEnum;
use cli::size::pluralize;
use std::collections::BTreeSet;
use std::time::Duration;

/// A recovery that takes this long shows that the machine is overloaded.
const SLOW_RECOVERY: Duration = Duration::from_secs(20);

/// Returns the reason why a truncated history cannot be judged.
pub(crate) fn too_much_traffic() -> String {
    let limit = pluralize(OBSERVATIONS_MAX, "record");
    format!("The program exceeded {limit} and requests. Slow it down, or shorten --for.")
}

/// Adds the reasons why the run cannot count as a pass.
pub(super) fn check(history: &History, state: &FinalState, verdict: &mut Verdict) {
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

/// Names the selected faults that did not occur although they apply to the program.
pub(crate) fn note_missing_faults(
    history: &History,
    selected: &[FaultKind],
    verdict: &mut Verdict,
) {
    let uses = |kind| history.exchanges.iter().any(|it| it.operation.kind == kind);
    let applies = |kind| match kind {
        FaultKind::LoseWriteResponse | FaultKind::LoseWriteRequest => uses(OperationKind::Write),
        FaultKind::LoseReadResponse => uses(OperationKind::Read),
        FaultKind::LoseCommitResponse => uses(OperationKind::Commit),
        FaultKind::Kill | FaultKind::Pause | FaultKind::Isolate | FaultKind::KillProgram => {
            !history.faults.is_empty()
        }
    };
    let missing = selected
        .iter()
        .filter(|kind| applies(**kind) && history.faults.iter().all(|it| it.kind != **kind));
    let names = missing.map(|kind| {
        kind.to_possible_value().map_or("kill-program".into(), |it| it.get_name().to_owned())
    });
    let names: Vec<String> = names.collect();
    if !names.is_empty() {
        verdict.notes.push(format!(
            "Not tested, because the run or its traffic was too short: {}.",
            names.join(", ")
        ));
    }
}

/// Withdraws the findings that only show that the program's patience ran out during an outage that
/// was far longer than planned.
pub(crate) fn excuse_overload(history: &History, outage: Duration, verdict: &mut Verdict) {
    let is_slow = |fault: &Fault| {
        fault.node.is_some()
            && fault.ended.is_some_and(|ended| ended > fault.began + outage + SLOW_RECOVERY)
    };
    let is_excused = |finding: &mut Finding| {
        let mut causes = finding.examples.iter().map(|it| history.faults.get(it.fault? - 1));
        matches!(finding.kind, FindingKind::GaveUp | FindingKind::Exited)
            && causes.all(|cause| cause.is_some_and(is_slow))
    };
    for finding in verdict.findings.extract_if(.., is_excused) {
        verdict.unchecked.push(format!(
"{} However, the cluster needed over {} s to recover, so the machine may be overloaded.", finding.summary, SLOW_RECOVERY.as_secs()));
    }
}
