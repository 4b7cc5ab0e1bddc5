//! Checks that the cluster would survive the failure of any one broker or rack.
//!
//! The checklist already reports small clusters and topics with one replica, so this omits them.

use super::{Finding, Level};
use crate::what_if::subject;
use cli::size::Size;
use client::Client;
use copy::text::first_names;
use protocol::api::{ClusterView, FailureScenario, RepairOutlook};

/// The subject of all findings.
const FAILURES: &str = "failures";
/// The size of the smallest cluster that can survive a failure.
const BROKERS_MIN: usize = 3;

pub(super) async fn check(client: &Client, view: &ClusterView) -> Vec<Finding> {
    if view.brokers.len() < BROKERS_MIN {
        return Vec::new();
    }
    match client.what_if(&[], &[]).await {
        Ok(report) => check_scenarios(report.scenarios, view.brokers.len()),
        Err(error) => vec![Finding::not_checked(FAILURES, error.into())],
    }
}

fn note(found: String, advice: &str) -> Finding {
    Finding::new(FAILURES, found).with_advice(Level::Note, advice)
}

fn check_scenarios(mut scenarios: Vec<FailureScenario>, brokers: usize) -> Vec<Finding> {
    // A cluster in one rack is not meant to survive the loss of that rack.
    scenarios.retain(|scenario| scenario.brokers.len() < brokers);
    let affected = |is_affected: fn(&FailureScenario) -> bool| {
        let names: Vec<_> = scenarios.iter().filter(|it| is_affected(it)).map(subject).collect();
        let any = if names.len() > 1 { "any of " } else { "" };
        (!names.is_empty()).then(|| format!("the failure of {any}{}", first_names(&names)))
    };
    let spread = "keep all brokers up, in one rack or at least three; see ottla cluster what-if";
    let mut findings = Vec::new();
    if let Some(failure) = affected(|scenario| scenario.metadata_stops) {
        findings.push(note(format!("{failure} would stop the metadata group"), spread));
    }
    if let Some(failure) = affected(|scenario| scenario.stopped_count > scenario.unreplicated_count)
    {
        findings.push(note(format!("{failure} would stop replicated partitions"), spread));
    }
    if let Some(failure) = affected(lacks_space) {
        let missing = scenarios.iter().filter(|it| lacks_space(it)).map(|it| it.missing_bytes);
        let missing = Size(missing.max().unwrap_or(0));
        findings.push(note(
            format!("the repair after {failure} would not fit: no room for up to {missing}"),
            "add a broker or disk space, or shorten retention; see ottla cluster what-if",
        ));
    }
    if scenarios.iter().any(|it| it.repair == RepairOutlook::Unknown) {
        let found = "the space for repairs was not checked: a broker reports no sizes";
        findings.push(note(found.to_owned(), "run `ottla doctor` again once all brokers are up"));
    }
    if findings.is_empty() {
        let has_racks = scenarios.iter().any(|it| it.rack.is_some());
        let unit = if has_racks { "broker or rack" } else { "broker" };
        let found = format!("replicated partitions survive the failure of any one {unit}");
        findings.push(Finding::new(FAILURES, found));
    }
    findings
}

/// One unreplicated partition needs recovery, which must not hide that the others would not fit.
fn lacks_space(scenario: &FailureScenario) -> bool {
    scenario.repair == RepairOutlook::LacksSpace
        || (scenario.repair == RepairOutlook::NeedsRecovery && scenario.missing_bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use RepairOutlook::{Fits, LacksBrokers, LacksSpace, NeedsRecovery, Unknown};

    #[test]
    fn only_unexpected_effects_are_noted() {
        for (brokers, stopped, unreplicated, repair, missing_bytes, expected) in [
            (1, 0, 0, Fits, 0, "survive"),
            (1, 0, 0, LacksBrokers, 0, "survive"),
            (1, 2, 2, NeedsRecovery, 0, "survive"),
            (3, 9, 0, NeedsRecovery, 0, "survive"),
            (2, 3, 2, NeedsRecovery, 0, "would stop replicated partitions"),
            (1, 0, 0, LacksSpace, 5, "would not fit"),
            (1, 2, 2, NeedsRecovery, 5, "would not fit"),
            (1, 0, 0, Unknown, 0, "not checked"),
        ] {
            let mut scenario = FailureScenario::default();
            scenario.brokers = (1..=brokers).collect();
            scenario.stopped_count = stopped;
            scenario.unreplicated_count = unreplicated;
            scenario.repair = repair;
            scenario.missing_bytes = missing_bytes;
            let findings = check_scenarios(vec![scenario], 3);
            assert!(findings.len() == 1 && findings[0].found.contains(expected), "{findings:?}");
        }
    }
}
