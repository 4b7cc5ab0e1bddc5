//! Finds the periods for which events may be missing.

use super::log::Class;
use super::outages::{Outage, START_TOLERANCE_MS};
use super::record::{EventPosition, Fact, Record, Report, Reports};
use jiff::Timestamp;
use serde::Serialize;
use server_core::event_gaps::GapReason;
use server_core::maps::CollectMap;
use std::collections::BTreeMap;

/// A period for which events may be missing. It has all fields of an event, so that a stream can
/// carry both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EventGap {
    /// The end of the period, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The start of the period, or null if any earlier event may be missing.
    pub from_ms: Option<i64>,
    /// The node whose events are missing, or 0 if the gap concerns all nodes.
    pub node: u64,
    /// Always 0.
    pub number: u64,
    /// Always `gap`.
    pub kind: &'static str,
    /// `unobserved`, `unreachable`, `evicted`, `lost`, `unsaved`, `removed`, `truncated` or
    /// `unknown-id`.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub reason: GapReason,
    /// A human-readable description of the gap.
    pub text: String,
}

impl EventGap {
    pub(crate) fn new(reason: GapReason, node: u64, at_ms: i64, text: String) -> Self {
        Self { at_ms, from_ms: None, node, number: 0, kind: "gap", reason, text }
    }

    fn starting_at(mut self, from_ms: Option<i64>) -> Self {
        self.from_ms = from_ms;
        if let Some(from) = from_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok()) {
            self.text = format!("{} (since {from:.3})", self.text);
        }
        self
    }

    /// Returns whether the gap closes when its node responds again. Every response repeats it.
    pub fn is_temporary(&self) -> bool {
        self.reason == GapReason::Unreachable
    }
}

/// Returns the gaps that a reader at `position` has not received. `records` are those of all
/// reports, sorted by time.
pub(super) fn find(
    reports: &Reports,
    records: &[&Record],
    outages: &[Outage<'_>],
    position: &EventPosition,
    now_ms: i64,
) -> Vec<EventGap> {
    let mut gaps = unobserved(reports, position);
    gaps.extend(removed(reports, records, position));
    for (node, report) in reports {
        if let Some(report) = report {
            gaps.extend(of_node(*node, report, outages, position));
        } else {
            let text = format!("the events of node {node} are missing: it does not return them");
            gaps.push(EventGap::new(GapReason::Unreachable, *node, now_ms, text));
        }
    }
    gaps.retain(|gap| gap.at_ms >= position.since_ms || gap.is_temporary());
    gaps
}

fn of_node(
    node: u64,
    report: &Report,
    outages: &[Outage<'_>],
    position: &EventPosition,
) -> Vec<EventGap> {
    let is_new = |record: &&Record| !position.has_passed(record);
    let lost = |record: &Record, cause: &str| {
        let text = format!("earlier events of node {node} are lost: {cause}");
        EventGap::new(GapReason::Lost, node, record.event.at_ms, text)
    };
    let mut gaps = Vec::new();
    for record in report.evicted.iter().filter(is_new) {
        let class = Class::of(record);
        let (limit, subject) = (class.limit(), class.describe());
        let text = format!("node {node} keeps only its last {limit} events of {subject}");
        gaps.push(EventGap::new(GapReason::Evicted, node, record.event.at_ms, text));
    }
    // Whether other nodes saw this node return during a period of which it has no record.
    let has_run_between = |from_ms: i64, to_ms: i64| {
        let to_ms = to_ms.saturating_sub(START_TOLERANCE_MS);
        let mut own = outages.iter().filter(|it| it.node == node && it.is_proven());
        own.any(|it| it.from_ms >= from_ms && it.to_ms.is_some_and(|end| end < to_ms))
    };
    for record in report.records.iter().filter(is_new) {
        if let Fact::Lost { from_ms } = record.fact {
            let cause = match from_ms {
                Some(_) => "its history file was damaged or not writable",
                None => "it ran version 0.5 or earlier, or its history file was damaged",
            };
            gaps.push(lost(record, cause).starting_at(from_ms));
        } else if let Fact::Absent { from_ms } = record.fact
            && has_run_between(from_ms, record.event.at_ms)
        {
            gaps.push(lost(record, "it ran without storing them").starting_at(Some(from_ms)));
        } else if let Fact::Absent { from_ms } = record.fact
            && let Some(crash) =
                outages.iter().find(|it| it.node == node && it.is_crash_before(record.event.at_ms))
        {
            // A node that was isolated before its crash has saved events after the start of its
            // outage, so that gap ends at the restart.
            let to_ms = if from_ms <= crash.from_ms { crash.from_ms } else { record.event.at_ms };
            let text = format!("node {node} may not have saved its last events before a crash");
            gaps.push(
                EventGap::new(GapReason::Unsaved, node, to_ms, text).starting_at(Some(from_ms)),
            );
        }
    }
    gaps
}

/// Returns the periods in which all responding nodes were absent.
fn unobserved(reports: &Reports, position: &EventPosition) -> Vec<EventGap> {
    // For each node, the start of each absence and the record that ends it.
    let mut nodes: Vec<Vec<(Option<i64>, &Record)>> = Vec::new();
    for report in reports.values().flatten() {
        let first = report.records.iter().find(|it| it.fact != Fact::Plain);
        let mut absences: Vec<_> =
            first.filter(|it| it.event.number == 0).map(|it| (None, it)).into_iter().collect();
        for record in &report.records {
            if let Fact::Absent { from_ms } = record.fact {
                absences.push((Some(from_ms), record));
            }
        }
        absences.sort_by_key(|(_, end)| end.event.at_ms);
        nodes.push(absences);
    }
    let gap_until = |at_ms: i64| {
        let mut from_ms = None;
        for absences in &nodes {
            let next = absences.partition_point(|(_, end)| end.event.at_ms < at_ms);
            let (from, _) = absences.get(next).filter(|(_, end)| !position.has_passed(end))?;
            from_ms = from_ms.max(*from);
        }
        let text = "no reachable node observed the cluster".to_owned();
        (from_ms? < at_ms)
            .then(|| EventGap::new(GapReason::Unobserved, 0, at_ms, text).starting_at(from_ms))
    };
    let ends = nodes.iter().flatten().map(|(_, end)| end.event.at_ms);
    let gaps: BTreeMap<i64, EventGap> =
        ends.filter_map(|at| Some((at, gap_until(at)?))).collect_map();
    gaps.into_values().collect()
}

/// Returns a gap for each node that others have observed and that is no longer a member.
fn removed(reports: &Reports, records: &[&Record], position: &EventPosition) -> Vec<EventGap> {
    let mut mentions: BTreeMap<u64, Vec<&Record>> = BTreeMap::new();
    for record in records {
        if let Fact::Removed { node } = record.fact
            && !reports.contains_key(&node)
        {
            mentions.entry(node).or_default().push(record);
        }
    }
    mentions.retain(|_, records| !records.iter().any(|it| position.has_passed(it)));
    let gap = |(node, records): (u64, Vec<&Record>)| {
        let text = format!("the events of node {node} were removed with it");
        Some(EventGap::new(GapReason::Removed, node, records.first()?.event.at_ms, text))
    };
    mentions.into_iter().filter_map(gap).collect()
}
