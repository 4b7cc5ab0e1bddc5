//! The periods in which partitions were unavailable for writes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::{FaultStage, Key, Outcome};
use crate::index::Index;

/// The minimum length of a gap, in nanoseconds.
const GAP_MIN: u64 = 100_000_000;
/// The minimum length of a gap, as a multiple of the partition's median time between
/// acknowledgements.
const GAP_MEDIANS: u64 = 20;

/// Converts nanoseconds to seconds.
pub(super) fn seconds(nanos: u64) -> f64 {
    Duration::from_nanos(nanos).as_secs_f64()
}

/// A period in which clients sent records to a partition but received no acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The partition that was unavailable.
    pub key: Key,
    /// The time of the first send after the last acknowledgement.
    pub from: u64,
    /// The time of the next acknowledgement.
    pub to: u64,
    /// The faults that were active, or had been healed shortly before.
    pub causes: Vec<String>,
}

/// A fault from its injection to its healing.
pub(super) struct FaultInterval<'a> {
    pub(super) name: &'a str,
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) nodes: &'a [String],
    pub(super) keys: &'a [Key],
}

/// Returns the time span of every fault. A fault that was never healed lasts until the end of the
/// run.
pub(super) fn spans(index: &Index) -> Vec<FaultInterval<'_>> {
    let mut spans: Vec<FaultInterval<'_>> = Vec::new();
    let mut open: BTreeMap<(&str, u64), usize> = BTreeMap::new();
    for (_, time, fault) in &index.faults {
        let fault_key = (fault.name.as_str(), fault.id);
        match fault.stage {
            FaultStage::Inject | FaultStage::Once => {
                let to = if fault.stage == FaultStage::Once { *time } else { index.ended };
                open.insert(fault_key, spans.len());
                let name = fault.name.as_str();
                let nodes = &fault.nodes;
                let keys = &fault.keys;
                spans.push(FaultInterval { name, from: *time, to, nodes, keys });
            }
            FaultStage::Heal => {
                let span = open.remove(&fault_key).and_then(|position| spans.get_mut(position));
                if let Some(span) = span {
                    span.to = *time;
                }
            }
            FaultStage::Skip => {}
        }
    }
    spans
}

/// Returns the send time and acknowledgement time of each acknowledged send, by partition, in
/// completion order.
pub(super) fn acks(index: &Index) -> BTreeMap<Key, Vec<(u64, u64)>> {
    let mut acks: BTreeMap<Key, Vec<(u64, u64)>> = BTreeMap::new();
    for op in index.ops.iter().filter(|op| op.outcome == Outcome::Ok) {
        let mut last = None;
        for sent in index.sends(op) {
            if last.replace(sent.key) != Some(sent.key) {
                acks.entry(sent.key).or_default().push((op.began, op.ended));
            }
        }
    }
    acks
}

/// Returns the times of all sends to each partition in ascending order, whatever their outcome.
fn send_times(index: &Index) -> BTreeMap<Key, Vec<u64>> {
    let mut by_key: BTreeMap<Key, Vec<u64>> = BTreeMap::new();
    for op in &index.ops {
        let mut keys: Vec<Key> = index.sends(op).iter().map(|sent| sent.key).collect();
        keys.dedup();
        for key in keys {
            by_key.entry(key).or_default().push(op.began);
        }
    }
    for times in by_key.values_mut() {
        times.sort_unstable();
    }
    by_key
}

/// Returns all gaps, ordered by start time.
pub fn gaps(index: &Index) -> Vec<Gap> {
    let spans = spans(index);
    let mut gaps = Vec::new();
    let sent_at = send_times(index);
    for (key, acks) in acks(index) {
        let sent_at = sent_at.get(&key).map_or_default(Vec::as_slice);
        // A gap starts at a send, so the idle time between the load phase and the final phase does
        // not count.
        let first_send = |after: u64| {
            sent_at.get(sent_at.partition_point(|time| *time < after)).copied().unwrap_or(after)
        };
        let pairs = || acks.iter().zip(acks.iter().skip(1));
        let mut intervals: Vec<u64> =
            pairs().map(|(previous, next)| next.1.saturating_sub(previous.1)).collect();
        intervals.sort_unstable();
        let median = intervals.get(intervals.len() / 2).copied().unwrap_or_default();
        let threshold = GAP_MIN.max(median.saturating_mul(GAP_MEDIANS));
        let waits = pairs()
            .map(|(previous, next)| (previous.1, first_send(previous.1).min(next.1), next.1));
        for (since, from, to) in waits.filter(|(_, from, to)| to - from >= threshold) {
            // Recovery from a fault may take as long again as the fault lasted, so attribute that
            // period to the fault too.
            let overlapping = spans.iter().filter(|span| {
                span.from <= to && span.to.saturating_add(span.to - span.from).max(span.to) >= since
            });
            let mut causes: Vec<String> = overlapping.map(|span| span.name.to_owned()).collect();
            causes.sort_unstable();
            causes.dedup();
            gaps.push(Gap { key, from, to, causes });
        }
    }
    gaps.sort_unstable_by_key(|gap| (gap.from, gap.key));
    gaps
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::history::Kind::Ok;
    use crate::history::{Fault, Operation, Process};
    use crate::model::builder::{HistoryBuilder, X};

    pub(in crate::report) fn sample_history() -> HistoryBuilder {
        let fault = Fault {
            name: "kill-leader".into(),
            id: 1,
            stage: FaultStage::Once,
            nodes: vec!["n1".into()],
            keys: vec![X],
            ..Fault::default()
        };
        let mut history = (0..20).fold(HistoryBuilder::new(), |history, value| {
            history.send(0, Ok, &[(X, value, value)])
        });
        history = history.info_event(Process::Nemesis, Operation::Fault(fault)).send(
            0,
            Ok,
            &[(X, 20, 20)],
        );
        let events = history.events.len();
        for event in &mut history.events[events - 1..] {
            event.time += 300_000_000;
        }
        history
    }

    #[test]
    fn availability_gap_names_the_overlapping_fault() {
        let gaps = gaps(&sample_history().index());
        assert_eq!(gaps.len(), 1);
        assert_eq!(gaps[0].causes, ["kill-leader"]);
        assert_eq!(gaps[0].to - gaps[0].from, 301_000_000);
    }

    #[test]
    fn period_without_requests_is_not_an_availability_gap() {
        let mut history = (0..20).fold(HistoryBuilder::new(), |history, value| {
            history.send(0, Ok, &[(X, value, value)])
        });
        history = history.send(0, Ok, &[(X, 20, 20)]);
        let events = history.events.len();
        for event in &mut history.events[events - 2..] {
            event.time += 300_000_000;
        }
        assert!(gaps(&history.index()).is_empty());
    }
}
