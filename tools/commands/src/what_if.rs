//! `ottla cluster what-if`: predicts the effects of broker and rack failures.

use super::moves::format_ids;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Size;
use cli::table::Table;
use client::Client;
use protocol::api::{FailureReport, FailureScenario, RaftGroupName, RepairOutlook};
use server_core::tasks::boxed;

/// The maximum number of partitions that a line of text output names.
const NAMES_SHOWN_MAX: usize = 8;

/// Flags of `ottla cluster what-if`.
#[derive(Debug, Args)]
pub struct WhatIfArgs {
    /// The id of a broker that fails; may be repeated
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    broker: Vec<u64>,
    /// A rack whose brokers all fail; may be repeated
    #[arg(long, value_name = "NAME")]
    rack: Vec<String>,
}

/// Runs `ottla cluster what-if`.
#[boxed(?Send)]
pub(crate) async fn run(
    args: &WhatIfArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let report = client.what_if(&args.broker, &args.rack).await?;
    output.result(&report, format_report)?;
    Ok(verdict(&report.scenarios))
}

/// Returns the name of the rack or the brokers that fail.
pub(crate) fn subject(scenario: &FailureScenario) -> String {
    match (&scenario.rack, scenario.brokers.as_slice()) {
        (Some(rack), _) => format!("rack {rack}"),
        (None, [broker]) => format!("broker {broker}"),
        (None, brokers) => format!("brokers {}", format_ids(brokers)),
    }
}

fn verdict(scenarios: &[FailureScenario]) -> Exit {
    let is_harmful = |scenario: &FailureScenario| {
        scenario.metadata_stops
            || scenario.stopped_count > 0
            || scenario.repair == RepairOutlook::LacksSpace
    };
    if scenarios.iter().any(is_harmful) {
        Exit::Unhealthy
    } else if scenarios.iter().any(|it| it.repair == RepairOutlook::Unknown) {
        Exit::Failed
    } else {
        Exit::Done
    }
}

fn format_report(report: &FailureReport) -> String {
    let headers = ["FAILURE", "METADATA", "STOPPED", "NO COPY", "UNDER-REPLICATED", "REPAIR"];
    let mut table = Table::new(headers).right_align([2, 3, 4]);
    let mut details = Vec::new();
    for scenario in &report.scenarios {
        let subject = subject(scenario);
        for (effect, names, count) in [
            ("would accept no writes", &scenario.stopped, scenario.stopped_count),
            ("would have no replica left", &scenario.without_copy, scenario.without_copy_count),
        ] {
            if count > 0 {
                details.push(format!("without {subject}, {} {effect}", format_names(names, count)));
            }
        }
        table.row([
            subject,
            if scenario.metadata_stops { "stops" } else { "continues" }.to_owned(),
            scenario.stopped_count.to_string(),
            scenario.without_copy_count.to_string(),
            scenario.under_replicated.to_string(),
            format_repair(scenario),
        ]);
    }
    if details.is_empty() {
        return table.render();
    }
    format!("{}\n\n{}", table.render(), details.join("\n"))
}

fn format_names(names: &[RaftGroupName], count: u64) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_SHOWN_MAX).map(ToString::to_string).collect();
    match count.saturating_sub(shown.len().try_into().unwrap_or(u64::MAX)) {
        0 => shown.join(", "),
        _ if shown.is_empty() => "partitions that you may not describe".to_owned(),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

fn format_repair(scenario: &FailureScenario) -> String {
    let missing = Size(scenario.missing_bytes);
    match scenario.repair {
        RepairOutlook::Fits => format!("fits: {} to copy", Size(scenario.repair_bytes)),
        RepairOutlook::LacksSpace => format!("does not fit: no room for {missing}"),
        RepairOutlook::LacksBrokers => "waits: no spare broker".to_owned(),
        RepairOutlook::NeedsRecovery if scenario.missing_bytes > 0 => {
            format!("needs recovery: a quorum is lost; no room for {missing}")
        }
        RepairOutlook::NeedsRecovery => "needs recovery: a quorum is lost".to_owned(),
        RepairOutlook::Unknown | _ => "unknown: a broker reports no sizes".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_that_is_known_to_be_harmless_passes() {
        for (metadata_stops, stopped_count, repair, expected) in [
            (false, 0, RepairOutlook::Fits, Exit::Done),
            (false, 0, RepairOutlook::LacksBrokers, Exit::Done),
            (false, 0, RepairOutlook::LacksSpace, Exit::Unhealthy),
            (false, 0, RepairOutlook::Unknown, Exit::Failed),
            (false, 1, RepairOutlook::Unknown, Exit::Unhealthy),
            (true, 0, RepairOutlook::NeedsRecovery, Exit::Unhealthy),
        ] {
            let mut scenario = FailureScenario::default();
            scenario.metadata_stops = metadata_stops;
            scenario.stopped_count = stopped_count;
            scenario.repair = repair;
            assert_eq!(verdict(&[scenario]), expected, "{stopped_count} stopped, {repair:?}");
        }
    }
}
