//! Merges the reports of the nodes into one list. The result does not depend on the merging node.

use super::gaps::{self, EventGap};
use super::outages;
use super::record::{EventPosition, Fact, Record, Reports};
use protocol::api::EventView;
use server_core::event_gaps::GapReason;
use server_core::maps::CollectMap;

/// The history after a position.
#[derive(Debug)]
pub struct Timeline {
    /// The events, oldest first.
    pub events: Vec<EventView>,
    /// The gaps, ordered by their end.
    pub gaps: Vec<EventGap>,
    /// The position after these events and gaps.
    pub position: EventPosition,
}

/// Returns the newest `limit` events after `position`, and the gaps after it.
pub(crate) fn merge(
    reports: &Reports,
    mut position: EventPosition,
    limit: usize,
    now_ms: i64,
) -> Timeline {
    let report_of = |node: u64| reports.get(&node).and_then(Option::as_ref);
    // Drop a position beyond a node's head, because it belongs to a history that the node has lost.
    position
        .last
        .retain(|node, last| report_of(*node).is_none_or(|report| Some(*last) <= report.head));
    let mut records: Vec<&Record> =
        reports.values().flatten().flat_map(|report| &report.records).collect();
    records.sort_by(|a, b| a.event.cmp(&b.event));
    let outages = outages::find(&records);
    let mut events: Vec<&EventView> = records
        .iter()
        .filter(|it| matches!(it.fact, Fact::Plain | Fact::Started) && !position.has_passed(it))
        .map(|record| &record.event)
        .chain(outages.iter().flat_map(|outage| outage.events(&position)))
        .filter(|event| event.at_ms >= position.since_ms)
        .collect();
    events.sort();
    let mut gaps = gaps::find(reports, &records, &outages, &position, now_ms);
    if let Some(omitted) = events.drain(..events.len().saturating_sub(limit)).next_back() {
        gaps.retain(|gap| gap.at_ms >= omitted.at_ms || gap.is_temporary());
        let text = format!("earlier events exceed the limit of {limit} per response");
        gaps.push(EventGap::new(GapReason::Truncated, 0, omitted.at_ms, text));
    }
    gaps.sort_by_key(|gap| gap.at_ms);
    position.last.extend(reports.keys().filter_map(|node| Some((*node, report_of(*node)?.head?))));
    Timeline { events: events.into_iter().cloned().collect(), gaps, position }
}

/// Returns the position after the event with the id `NODE:NUMBER`, if a report has it. The id does
/// not show what the reader has from other nodes, so their records repeat if in doubt.
pub(crate) fn position_after(reports: &Reports, id: &str) -> Option<EventPosition> {
    let (node, number) = id.split_once(':')?;
    let number: u64 = number.parse().ok()?;
    let records = &reports.get(&node.parse().ok()?)?.as_ref()?.records;
    let named = records.iter().rfind(|it| it.event.number == number)?;
    let is_passed = |it: &&Record| it.event <= named.event && it.recorded_ms <= named.recorded_ms;
    let last = reports.iter().filter_map(|(node, report)| {
        let passed = report.as_ref()?.records.iter().take_while(is_passed);
        Some((*node, passed.last()?.key()))
    });
    Some(EventPosition { since_ms: 0, last: last.collect_map() })
}
