//! The results of the checks.

use crate::history::FaultId;
use clap::ValueEnum;
use cli::size::pluralize;
use serde::Serialize;

/// The number of examples of one finding beyond which only a new cause adds one.
const EXAMPLES_MAX: usize = 20;

/// The results of all checks.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Verdict {
    /// The records whose acknowledgement reached the program.
    pub(crate) acknowledged: u64,
    /// The acknowledged records that the final logs contain.
    pub(crate) kept: u64,
    /// The acknowledged records that a later record of their key, retention or a trim has removed.
    pub(crate) removed: u64,
    /// The records that reached the program, counted once per group or queue.
    pub(crate) delivered: u64,
    /// The mistakes of the program.
    pub(crate) findings: Vec<Finding>,
    /// The mistakes that `--allow` accepts.
    pub(crate) allowed: Vec<Finding>,
    /// The guarantees that Ottla broke.
    pub(crate) violations: Vec<Finding>,
    /// The reasons why the run cannot count as a pass.
    pub(crate) unchecked: Vec<String>,
    /// Observations that are no mistakes.
    pub(crate) notes: Vec<String>,
}

/// The result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Conclusion {
    Passed,
    ProgramFailed,
    OttlaFailed,
    Inconclusive,
}

/// The occurrences of one mistake with one remedy.
#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) kind: FindingKind,
    pub(crate) count: u64,
    pub(crate) summary: String,
    pub(crate) remedy: &'static str,
    pub(crate) examples: Vec<Example>,
}

/// One occurrence of a mistake.
#[derive(Debug, Serialize)]
pub(crate) struct Example {
    pub(crate) text: String,
    /// The number of the fault that caused it, counted from 1.
    pub(crate) fault: Option<usize>,
}

/// The kinds of findings. Those that `--allow` does not accept are Ottla's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FindingKind {
    Duplicates,
    GaveUp,
    FalseConflict,
    Skipped,
    OneAddress,
    Stalled,
    Exited,
    CheckFailed,
    #[value(skip)]
    Lost,
    #[value(skip)]
    NotDeduplicated,
    #[value(skip)]
    RetryRefused,
    #[value(skip)]
    ClusterFailed,
}

impl FindingKind {
    fn summary(self, count: u64) -> String {
        let records = pluralize(count, "record");
        match self {
            Self::Duplicates => format!("Your program stored {records} more than once."),
            Self::GaveUp => {
                format!("Your program gave up {records} that the cluster never stored.")
            }
            Self::FalseConflict => {
                format!("Your program stored {records}, and then got a conflict on the retry.")
            }
            Self::Skipped => format!("Your program moved past {records} that it had not received."),
            Self::OneAddress => {
                "Your program uses only one node, and fails while it is down.".into()
            }
            Self::Stalled => format!("Your program stalled {}.", pluralize(count, "time")),
            Self::Exited => "Your program exited with an error.".into(),
            Self::CheckFailed => "Your check command failed.".into(),
            Self::Lost => format!("Ottla lost {records} that it had acknowledged."),
            Self::NotDeduplicated => {
                format!("Ottla stored {records} again on an idempotent retry.")
            }
            Self::RetryRefused => {
                format!("Ottla stored {records}, and refused the idempotent retry as a conflict.")
            }
            Self::ClusterFailed => "The cluster did not recover.".into(),
        }
    }
}

impl Verdict {
    /// Adds `count` occurrences of a mistake, with one example.
    pub(crate) fn report(
        &mut self,
        (kind, remedy): (FindingKind, &'static str),
        count: u64,
        text: String,
        cause: Option<FaultId>,
    ) {
        let is_ottlas = kind.to_possible_value().is_none();
        let list = if is_ottlas { &mut self.violations } else { &mut self.findings };
        let example = Example { text, fault: cause.map(|fault| fault + 1) };
        let Some(finding) = list.iter_mut().find(|it| (it.kind, it.remedy) == (kind, remedy))
        else {
            let summary = kind.summary(count);
            return list.push(Finding { kind, count, summary, remedy, examples: vec![example] });
        };
        finding.count += count;
        finding.summary = kind.summary(finding.count);
        let is_new_cause = || finding.examples.iter().all(|it| it.fault != example.fault);
        if finding.examples.len() < EXAMPLES_MAX || is_new_cause() {
            finding.examples.push(example);
        }
    }

    pub(crate) fn allow(&mut self, kinds: &[FindingKind]) {
        self.allowed.extend(self.findings.extract_if(.., |it| kinds.contains(&it.kind)));
    }

    pub(crate) fn conclusion(&self) -> Conclusion {
        if !self.violations.is_empty() {
            Conclusion::OttlaFailed
        } else if !self.findings.is_empty() {
            Conclusion::ProgramFailed
        } else if !self.unchecked.is_empty() {
            Conclusion::Inconclusive
        } else {
            Conclusion::Passed
        }
    }
}
