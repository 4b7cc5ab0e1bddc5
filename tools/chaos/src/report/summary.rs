//! The contents of a report, and the sentences that its forms share.

use crate::history::{FaultKind, History, clock};
use crate::verdict::{Conclusion, Verdict, interruptions};
use cli::size::{Count, pluralize};
use serde::{Serialize, Serializer};
use std::time::Duration;

/// The result of a run. Its fields are those of `report.json`.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) outcome: Conclusion,
    pub(super) seed: u64,
    /// The command line, which is empty for the built-in workload.
    pub(super) program: Vec<String>,
    #[serde(flatten)]
    pub(super) verdict: Verdict,
    pub(super) faults: Vec<FaultRow>,
    /// The end of the program's output.
    #[serde(skip)]
    pub(crate) output: String,
    #[serde(skip)]
    pub(crate) check_output: String,
}

/// A fault and its effect.
#[derive(Debug, Serialize)]
pub(super) struct FaultRow {
    pub(super) number: usize,
    pub(super) kind: FaultKind,
    #[serde(rename = "at_ms", serialize_with = "as_millis")]
    pub(super) at: Duration,
    pub(super) description: String,
    /// The number of requests that failed because of it.
    pub(super) affected_requests: usize,
    /// The time until other nodes served the program's partitions.
    pub(super) failover_ms: Option<u64>,
    /// The time until the program wrote and read again, if the fault interrupted it and it did.
    pub(super) resumed_after_ms: Option<u64>,
    /// Whether any work that the fault interrupted had not resumed when the program ended.
    pub(super) never_resumed: bool,
}

impl Report {
    pub(crate) fn new(
        seed: u64,
        program: Vec<String>,
        history: &History,
        verdict: Verdict,
    ) -> Self {
        let rows = (1..).zip(&history.faults).map(|(number, fault)| FaultRow {
            number,
            kind: fault.kind,
            at: fault.began,
            description: fault.description.clone(),
            affected_requests: 0,
            failover_ms: fault.failover.map(millis),
            resumed_after_ms: None,
            never_resumed: false,
        });
        let mut faults: Vec<FaultRow> = rows.collect();
        for cause in history.exchanges.iter().filter_map(|exchange| exchange.cause) {
            if let Some(row) = faults.get_mut(cause) {
                row.affected_requests += 1;
            }
        }
        for interruption in interruptions(history) {
            if let Some(row) = faults.get_mut(interruption.cause) {
                let wait = interruption.resumed.map(|at| millis(at.saturating_sub(row.at)));
                row.never_resumed |= wait.is_none();
                row.resumed_after_ms =
                    row.resumed_after_ms.max(wait).filter(|_| !row.never_resumed);
            }
        }
        let (output, check_output) = Default::default();
        Self { outcome: verdict.conclusion(), seed, program, verdict, faults, output, check_output }
    }

    pub(super) fn headline(&self) -> &'static str {
        match self.outcome {
            Conclusion::Passed if self.verdict.allowed.is_empty() => {
                "Passed: no mistake was found."
            }
            Conclusion::Passed => "Passed: all findings are allowed.",
            Conclusion::ProgramFailed => "Failed: your program made mistakes.",
            Conclusion::OttlaFailed => "Failed: Ottla broke a guarantee.",
            Conclusion::Inconclusive => "Inconclusive: the run could not be checked completely.",
        }
    }

    /// Returns the sentences about the cluster's part.
    pub(super) fn guarantees(&self) -> String {
        let Verdict { acknowledged, kept, removed, .. } = self.verdict;
        let records = pluralize(acknowledged, "acknowledged record");
        let mut sentences = vec![format!("{}.", pluralize(self.faults.len(), "fault"))];
        if acknowledged > 1 && kept == acknowledged {
            sentences.push(format!("Ottla kept all {records}."));
        } else if removed > 0 && kept + removed == acknowledged {
            sentences.push(format!(
                "Ottla kept {} of {records}. The rest were replaced by later records of their keys, or trimmed.",
                Count(kept)
            ));
        } else if acknowledged > 0 {
            sentences.push(format!("The logs have {} of {records}.", Count(kept)));
        }
        if let Some(slowest) = self.faults.iter().filter_map(|fault| fault.failover_ms).max() {
            sentences.push(format!("The slowest failover took {}.", seconds(slowest)));
        }
        sentences.join(" ")
    }

    /// Describes the fault with this number.
    pub(super) fn cause(&self, number: Option<usize>) -> Option<String> {
        let fault = self.faults.get(number?.checked_sub(1)?)?;
        Some(format!("fault {} at {}, {}", fault.number, clock(fault.at), fault.description))
    }
}

/// Formats a duration. A short one is in milliseconds, so that it is not rounded to nothing.
pub(super) fn seconds(millis: u64) -> String {
    if millis < 100 {
        return format!("{} ms", millis.max(1));
    }
    format!("{:.1} s", Duration::from_millis(millis).as_secs_f64())
}

fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

fn as_millis<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(millis(*time))
}
