//! The report as one HTML file. It has no scripts and loads nothing.

use super::summary::{Report, seconds};
use super::timeline;
use crate::history::{History, clock};
use crate::verdict::{Conclusion, Finding};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use server_core::security::terminal::{escape_line, escape_text};

pub(super) fn render(report: &Report, history: &History) -> String {
    let verdict = &report.verdict;
    let tone = match report.outcome {
        Conclusion::Passed => "good",
        Conclusion::Inconclusive => "warning",
        Conclusion::ProgramFailed | Conclusion::OttlaFailed => "bad",
    };
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy"
                    content="default-src 'none'; style-src 'unsafe-inline'";
                title { "ottla chaos: " (report.headline()) }
                style { (PreEscaped(include_str!("page.css"))) }
            }
            body {
                h1 class=(tone) { (report.headline()) }
                p.muted {
                    "Ottla " (env!("CARGO_PKG_VERSION")) ", seed " (report.seed) ", "
                    @if report.program.is_empty() { "built-in workload" }
                    code { (escape_line(&report.program.join(" "))) }
                }
                p { (report.guarantees()) }
                @for note in &verdict.notes { p { (escape_line(note)) } }
                @for reason in &verdict.unchecked {
                    p.warning { "Not checked: " (escape_line(reason)) }
                }
                h2 { "Timeline" }
                (timeline::render(history, verdict))
                @for found in verdict.violations.iter().chain(&verdict.findings) {
                    h2.bad { (found.summary) }
                    (finding(report, found))
                }
                @for found in &verdict.allowed {
                    h2 { "Allowed: " (found.summary) }
                    (finding(report, found))
                }
                h2 { "Faults" }
                (faults(report))
                (output("End of the program's output", &report.output))
                (output("End of the check's output", &report.check_output))
            }
        }
    };
    page.into_string()
}

fn finding(report: &Report, finding: &Finding) -> Markup {
    html! {
        p.remedy { (finding.remedy) }
        table {
            tr { th { "Example" } th { "Cause" } }
            @for example in &finding.examples {
                tr {
                    td { code { (escape_line(&example.text)) } }
                    td {
                        @if let Some((number, cause)) = example.fault.zip(report.cause(example.fault)) {
                            a href={ "#fault-" (number) } { (escape_line(&cause)) }
                        }
                    }
                }
            }
        }
    }
}

fn faults(report: &Report) -> Markup {
    html! {
        table {
            tr {
                th.number { "No." }
                th.number { "Time" }
                th { "Fault" }
                th.number { "Failed requests" }
                th.number { "Failover" }
                th.number { "Program resumed" }
            }
            @for fault in &report.faults {
                tr id={ "fault-" (fault.number) } {
                    td.number { (fault.number) }
                    td.number { (clock(fault.at)) }
                    td { (escape_line(&fault.description)) }
                    td.number { (fault.affected_requests) }
                    td.number { (fault.failover_ms.map_or_default(seconds)) }
                    td.number {
                        @if fault.never_resumed { "never" }
                        (fault.resumed_after_ms.map_or_default(seconds))
                    }
                }
            }
        }
        p.muted { "Both durations count from the start of the fault." }
    }
}

fn output(title: &str, text: &str) -> Markup {
    html! {
        @if !text.is_empty() {
            h2 { (title) }
            pre tabindex="0" { (escape_text(text)) }
        }
    }
}
