//! The HTML report: the verdict, the evidence for it, and the timeline of the run.

use std::cmp::Reverse;

use maud::{DOCTYPE, Markup, PreEscaped, html};
use plotters::style::ShapeStyle;

use super::availability::{Gap, gaps, seconds, spans};
use super::failover::{Failovers, failovers};
use super::{Report, chart, palette, timeline};
use crate::check::{Anomaly, Name, Summary, Verdict};
use crate::fault::{Kind, describe_counter};
use crate::history::{NodeState, Outcome};
use crate::index::Index;

const STYLE: &str = include_str!("page.css");
/// The maximum number of anomalies of each kind that are shown with their history lines.
const ANOMALIES_MAX: usize = 4;
/// The maximum number of gaps that are listed, longest first.
const GAPS_MAX: usize = 20;

pub(super) fn page(report: &Report<'_>) -> Markup {
    let Report { index, summary, .. } = report;
    let gaps = gaps(index);
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { (summary.verdict) " · " (summary.workload) " · seed " (summary.seed) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                (overview(index, summary))
                (faults(summary))
                (anomalies(report))
                (timelines(index, &gaps))
                (failover(index))
                (unavailability(index, gaps))
                (operations(summary))
            }
        }
    }
}

/// Returns an explanation of a verdict for first-time readers.
fn explanation(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => {
            "No client observation violates the cluster's guarantees, and every kind of injected fault had a measurable effect."
        }
        Verdict::Invalid => {
            "The cluster violated its guarantees. The operations that demonstrate this are listed below."
        }
        Verdict::Unknown => "The run is inconclusive: it is neither a pass nor a failure.",
    }
}

fn overview(index: &Index, summary: &Summary) -> Markup {
    let injected: u64 = summary.faults.values().map(|fault| fault.injected).sum();
    let anomalies: u64 = summary.anomalies.values().sum();
    html! {
        header class=(summary.verdict) {
            h1 { (summary.verdict) }
            p { (explanation(summary.verdict)) }
            p {
                (index.header.nodes.len()) " nodes, workload " (summary.workload)
                ", seed " (summary.seed)
            }
        }
        section.facts {
            div { b { (summary.acknowledged) } "records acknowledged" }
            div { b { (summary.lost) } "acknowledged records lost" }
            div { b { (anomalies) } "anomalies" }
            div { b { (injected) } "faults injected" }
            div { b { (format!("{:.1} s", summary.seconds)) } "run time" }
            div { b { (summary.events) } "history events" }
        }
        @if !summary.reasons.is_empty() {
            section.inconclusive {
                h2 { "Why this run is inconclusive" }
                ul { @for reason in &summary.reasons { li { (reason) } } }
            }
        }
        @if !index.header.environment.is_empty() {
            section {
                h2 { "Environment" }
                table {
                    @for (name, value) in &index.header.environment {
                        tr { th { (name) } td { (value) } }
                    }
                }
            }
        }
    }
}

fn faults(summary: &Summary) -> Markup {
    html! {
        section {
            h2 { "Faults and their effects" }
            @if summary.faults.is_empty() {
                p { "No fault was injected." }
            } @else {
                table {
                    tr {
                        th { "fault" } th { "description" } th.n { "injected" }
                        th.n { "with effect" } th.n { "skipped" } th { "measured effect" }
                    }
                    @for (name, fault) in &summary.faults {
                        @let effects = fault.effect.iter();
                        @let effects = effects.map(|(name, value)| describe_counter(name, *value));
                        @let effects = effects.chain(fault.reasons.iter().cloned());
                        tr.bad[fault.injected > 0 && fault.effective == 0] {
                            td { (name) }
                            td { (name.parse::<Kind>().map_or("", Kind::about).replace('`', "")) }
                            td.n { (fault.injected) }
                            td.n { (fault.effective) }
                            td.n { (fault.skipped) }
                            td { (effects.collect::<Vec<_>>().join(", ")) }
                        }
                    }
                }
            }
        }
    }
}

fn anomalies(report: &Report<'_>) -> Markup {
    let summary = report.summary;
    html! {
        section {
            h2 { "Anomalies" }
            @if summary.anomalies.is_empty() {
                p { "None found among the " (Name::ALL.len()) " kinds checked." }
            }
            @for (name, count) in &summary.anomalies {
                h3 { (name) " " span.count { (count) } }
                p { (name.meaning()) }
                @let examples = summary.shown.iter().filter(|anomaly| anomaly.name == *name);
                @for anomaly in examples.take(ANOMALIES_MAX) { (counterexample(report, anomaly)) }
            }
            @if !summary.allowed.is_empty() {
                h3 { "Allowed anomalies" }
                table {
                    @for (name, count) in &summary.allowed {
                        tr { td { (name) } td.n { (count) } td { (name.meaning()) } }
                    }
                }
            }
        }
    }
}

/// Renders one anomaly with the history lines that demonstrate it.
fn counterexample(report: &Report<'_>, anomaly: &Anomaly) -> Markup {
    html! {
        div.anomaly {
            p {
                @if let Some(key) = anomaly.key { (report.index.header.name_of(key)) ": " }
                (anomaly.what)
            }
            table.lines {
                tr {
                    th.n { "event" } th.n { "time" } th { "process" } th { "type" }
                    th { "operation" } th { "node" } th { "value" }
                }
                @for event in &anomaly.events {
                    @if let Some(line) = report.excerpt.lines.get(event) {
                        tr class=(line.kind) {
                            td.n { (event) }
                            td.n { (format!("{:.4} s", seconds(line.time))) }
                            td { (line.process) }
                            td { (line.kind) }
                            td { (line.f) }
                            td { (line.node) }
                            td { (line.value) }
                        }
                    }
                }
            }
        }
    }
}

fn legend<'a>(entries: impl IntoIterator<Item = (ShapeStyle, &'a str)>) -> Markup {
    html! {
        p.legend { @for (style, label) in entries { i style=(palette::css(style)) {} (label) " " } }
    }
}

fn timelines(index: &Index, gaps: &[Gap]) -> Markup {
    let faults = spans(index);
    let outcomes = [Outcome::Ok, Outcome::Info, Outcome::Fail].map(palette::outcome);
    let states =
        [NodeState::Up, NodeState::Down, NodeState::Paused, NodeState::Cut, NodeState::DiskFault];
    let nodes = &index.header.nodes;
    let labels: Vec<String> = nodes.iter().map(|node| format!("led by {node}")).collect();
    let leaders = nodes.iter().map(|node| palette::leader(nodes, node));
    let leaders = leaders.zip(labels.iter().map(String::as_str));
    let outages =
        [(palette::NO_LEADER, "no leader"), (palette::UNAVAILABLE, "no acknowledgements")];
    html! {
        section {
            h2 { "Timeline" }
            (legend(outcomes.into_iter().chain([(palette::FAULT, "active fault")])))
            h3 { "Operations per second" }
            (chart::throughput(index, &faults))
            h3 { "Latency" }
            (chart::latency(index, &faults))
            h3 { "Nodes" }
            (legend(states.map(palette::node_state)))
            (timeline::nodes(index, &faults))
            h3 { "Partitions" }
            (legend(leaders.chain(outages)))
            (timeline::partitions(index, &faults, gaps))
        }
    }
}

fn failover(index: &Index) -> Markup {
    let Failovers { all, by_fault } = Failovers::of(index);
    html! {
        @if all.count > 0 {
            section {
                h2 { "Failover" }
                p {
                    "A failover lasts from a fault on a partition's leader to the first "
                    "acknowledgement of a record sent after the fault. All failovers: " (all) "."
                }
                table {
                    tr {
                        th { "fault" } th.n { "failovers" } th.n { "median" } th.n { "p99" }
                        th.n { "max" }
                    }
                    @for (name, times) in &by_fault {
                        tr {
                            td { (name) }
                            td.n { (times.count) }
                            @for millis in [times.p50_ms, times.p99_ms, times.max_ms] {
                                td.n { (format!("{millis:.0} ms")) }
                            }
                        }
                    }
                }
                h3 { "Share of failovers completed within a given time" }
                (chart::failover_distribution(&failovers(index)))
            }
        }
    }
}

fn unavailability(index: &Index, mut gaps: Vec<Gap>) -> Markup {
    gaps.sort_by_key(|gap| Reverse(gap.to - gap.from));
    html! {
        @if !gaps.is_empty() {
            section {
                h2 { "Unavailability" }
                p {
                    "Periods in which a partition went much longer than usual without an "
                    "acknowledgement: " (gaps.len()) ". The longest are listed first."
                }
                table {
                    tr { th { "partition" } th.n { "start" } th.n { "duration" } th { "cause" } }
                    @for gap in gaps.iter().take(GAPS_MAX) {
                        tr {
                            td { (index.header.name_of(gap.key)) }
                            td.n { (format!("{:.2} s", seconds(gap.from))) }
                            td.n { (format!("{:.0} ms", seconds(gap.to - gap.from) * 1e3)) }
                            td {
                                @if gap.causes.is_empty() { "unknown" }
                                @else { (gap.causes.join(", ")) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn operations(summary: &Summary) -> Markup {
    html! {
        section {
            h2 { "Operations" }
            table {
                tr { th { "operation" } th.n { "ok" } th.n { "unknown (info)" } th.n { "failed" } }
                @for (name, outcomes) in &summary.operations {
                    tr {
                        td { (name) }
                        td.n { (outcomes.ok) }
                        td.n { (outcomes.info) }
                        td.n { (outcomes.fail) }
                    }
                }
            }
        }
    }
}
