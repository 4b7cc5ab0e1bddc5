//! The report for the terminal.

use super::summary::Report;
use crate::verdict::{Conclusion, Finding, FindingKind};
use server_core::security::terminal::escape_line;
use std::collections::BTreeSet;

/// The number of lines, and of characters in each, that are shown from the end of an output.
const OUTPUT_LINES: usize = 8;
const OUTPUT_LINE_CHARS_MAX: usize = 200;

pub(crate) fn render(report: &Report) -> String {
    let verdict = &report.verdict;
    let mut lines = vec![String::new(), report.guarantees()];
    lines.extend(verdict.notes.iter().cloned());
    for finding in verdict.violations.iter().chain(&verdict.findings) {
        lines.extend([String::new(), finding.summary.clone()]);
        lines.extend(details(report, finding));
    }
    for finding in &verdict.allowed {
        lines.extend([String::new(), format!("Allowed: {}", finding.summary)]);
    }
    for reason in &verdict.unchecked {
        lines.extend([String::new(), format!("Not checked: {reason}")]);
    }
    if report.outcome == Conclusion::Inconclusive {
        lines.extend(last_lines(&report.output));
    }
    lines.extend([String::new(), report.headline().to_owned()]);
    // A line break in a record or a name must not start a line of the report.
    lines.iter().map(|line| escape_line(line)).collect::<Vec<_>>().join("\n")
}

fn details(report: &Report, finding: &Finding) -> Vec<String> {
    let mut lines = Vec::new();
    // The text report shows one example for each kind of fault. The other formats show one for each
    // fault.
    let mut kinds = BTreeSet::new();
    for example in &finding.examples {
        let fault = example.fault.and_then(|number| report.faults.get(number - 1));
        if kinds.insert(fault.map(|fault| fault.kind)) {
            lines.push(format!("  Example: {}", example.text));
            lines.extend(report.cause(example.fault).map(|cause| format!("  Cause:   {cause}")));
        }
    }
    lines.push(format!("  Remedy:  {}", finding.remedy));
    if finding.kind == FindingKind::Exited {
        lines.extend(last_lines(&report.output));
    } else if finding.kind == FindingKind::CheckFailed {
        lines.extend(last_lines(&report.check_output));
    }
    lines
}

fn last_lines(output: &str) -> impl Iterator<Item = String> {
    let lines = output.lines().skip(output.lines().count().saturating_sub(OUTPUT_LINES));
    lines.map(|line| format!("  | {line:.OUTPUT_LINE_CHARS_MAX$}"))
}
