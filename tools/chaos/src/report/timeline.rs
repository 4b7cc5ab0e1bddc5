//! Draws the faults and the program's requests on one time axis, as inline SVG.

use crate::history::{Fault, FaultKind, History, OperationKind, clock};
use crate::proxy::NODES;
use crate::verdict::Verdict;
use cli::size::to_f64;
use maud::{Markup, html};
use server_core::security::terminal::escape_line;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The geometry, in units of the picture.
const LEFT: f64 = 100.0;
const PLOT_WIDTH: f64 = 880.0;
const LANE_HEIGHT: f64 = 26.0;
const BARS_HEIGHT: f64 = 44.0;
/// The baselines of the two bar charts, which follow the five lanes of faults.
const WRITES_BASE: f64 = 5.0 * LANE_HEIGHT + BARS_HEIGHT + 8.0;
const READS_BASE: f64 = WRITES_BASE + BARS_HEIGHT + 8.0;
/// The width that a label within a bar needs.
const LABEL_WIDTH: f64 = 48.0;
const BARS: u32 = 120;
const TICKS_MAX: u64 = 14;

/// Maps the times of a run to horizontal positions.
#[derive(Clone, Copy)]
struct Axis {
    end: Duration,
}

impl Axis {
    fn x(self, time: Duration) -> f64 {
        (LEFT + PLOT_WIDTH * time.div_duration_f64(self.end)).round()
    }

    fn ticks(self) -> impl Iterator<Item = Duration> {
        let total = self.end.as_secs();
        let step =
            [1, 2, 5, 10, 30, 60, 300, 1800].into_iter().find(|step| total / step <= TICKS_MAX);
        let step = step.unwrap_or(7200);
        (0..=total / step).map(move |tick| Duration::from_secs(tick * step))
    }
}

pub(super) fn render(history: &History, verdict: &Verdict) -> Markup {
    let faults = history.faults.iter().map(|fault| fault.ended.unwrap_or(fault.began));
    let last = faults.chain(history.exchanges.last().map(|it| it.ended)).max();
    let axis = Axis { end: last.unwrap_or_default() + Duration::from_secs(1) };
    let findings = verdict.violations.iter().chain(&verdict.findings);
    let causes: BTreeSet<usize> =
        findings.flat_map(|it| &it.examples).filter_map(|example| example.fault).collect();
    let lanes = ["Program".to_owned()]
        .into_iter()
        .chain(NODES.map(|id| format!("Node {id}")))
        .chain(["Lost messages".to_owned()]);
    html! {
        div.timeline {
            svg viewBox={ "0 0 1000 " (READS_BASE + 20.0) } aria-label="Faults and requests over time" {
                @for tick in axis.ticks() {
                    line x1=(axis.x(tick)) x2=(axis.x(tick)) y1="0" y2=(READS_BASE) {}
                    text x=(axis.x(tick)) y=(READS_BASE + 15.0) text-anchor="middle" { (clock(tick)) }
                }
                @for (lane, name) in (0..).zip(lanes) {
                    text x="0" y=(lane_middle(lane) + 4.0) { (name) }
                }
                @for (number, it) in (1..).zip(&history.faults) {
                    (fault(number, it, causes.contains(&number), axis))
                }
                (bars("Writes", history, OperationKind::Write, WRITES_BASE, axis))
                (bars("Reads", history, OperationKind::Read, READS_BASE, axis))
            }
        }
        p.legend {
            span { i.fault {} "fault" }
            span { i.cause {} "fault behind an example below" }
            span { i.succeeded {} "successful requests" }
            span { i.failed {} "failed requests" }
        }
    }
}

fn lane_middle(lane: u64) -> f64 {
    (to_f64(lane) + 0.5) * LANE_HEIGHT
}

fn fault(number: usize, fault: &Fault, is_cause: bool, axis: Axis) -> Markup {
    let x = axis.x(fault.began);
    let width = (axis.x(fault.ended.unwrap_or(axis.end)) - x).max(4.0);
    let y =
        lane_middle(fault.node.unwrap_or(if fault.kind == FaultKind::KillProgram { 0 } else { 4 }));
    let verb = fault.description.split(' ').next().unwrap_or_default();
    html! {
        a href={ "#fault-" (number) } class=(if is_cause { "cause" } else { "fault" }) {
            title { (clock(fault.began)) " " (escape_line(&fault.description)) }
            @if fault.kind.is_message_loss() {
                circle cx=(x) cy=(y) r="5" {}
            } @else {
                rect x=(x) y=(y - 9.0) width=(width) height="18" rx="3" {}
                @if width >= LABEL_WIDTH {
                    text x=(x + width / 2.0) y=(y + 4.0) text-anchor="middle" { (verb) }
                }
            }
        }
    }
}

/// Draws the number of requests that ended in each interval, with the failed ones on top.
fn bars(name: &str, history: &History, kind: OperationKind, base: f64, axis: Axis) -> Markup {
    let interval = axis.end / BARS;
    let mut counts = BTreeMap::<u32, (u32, u32)>::new();
    for exchange in history.exchanges.iter().filter(|it| it.operation.kind == kind) {
        let bar = u32::try_from(exchange.ended.as_nanos() / interval.as_nanos()).unwrap_or(BARS);
        let (succeeded, failed) = counts.entry(bar).or_default();
        *if exchange.has_failed() { failed } else { succeeded } += 1;
    }
    let highest = counts.values().map(|(succeeded, failed)| succeeded + failed).max().unwrap_or(1);
    // Bars have a minimum height, so that a single request stays visible beside thousands.
    let height = |count: u32| {
        let share = f64::from(count) / f64::from(highest);
        if count == 0 { 0.0 } else { (BARS_HEIGHT * share).max(2.0).round() }
    };
    let width = (PLOT_WIDTH / f64::from(BARS) - 1.0).floor();
    html! {
        text x="0" y=(base - 4.0) { (name) }
        line x1=(LEFT) x2=(LEFT + PLOT_WIDTH) y1=(base) y2=(base) {}
        @for (bar, (succeeded, failed)) in counts {
            @let x = axis.x(interval * bar);
            @let top = base - height(succeeded);
            g {
                title { (clock(interval * bar)) ": " (succeeded) " succeeded, " (failed) " failed" }
                rect.succeeded x=(x) y=(top) width=(width) height=(height(succeeded)) {}
                rect.failed x=(x) y=(top - height(failed)) width=(width) height=(height(failed)) {}
            }
        }
    }
}
