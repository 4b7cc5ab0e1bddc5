//! Steps between consecutive reads, or consecutive sends, of a partition. The skip and nonmonotonic
//! checks share this code.
//!
//! A step's delta is the difference between two ranks. A delta of 1 is the next record, a larger
//! one is a skip, and a smaller one goes backwards. If either rank is unknown, the delta is assumed
//! to be 1.

use std::collections::{BTreeMap, HashMap};

use crate::history::{Key, Outcome};
use crate::index::{Index, Log, OpId, OpKind, Reading};

/// A step to any record other than the next one in the log.
pub(super) struct OffsetJump {
    pub(super) key: Key,
    /// The previous operation. It equals `op` for a step within one operation.
    pub(super) last_op: OpId,
    pub(super) op: OpId,
    /// The values before and after the step.
    pub(super) values: (u64, u64),
    /// The ranks of those two values.
    pub(super) ranks: (u64, u64),
}

impl OffsetJump {
    pub(super) fn is_skip(&self) -> bool {
        self.ranks.1 > self.ranks.0 + 1
    }

    /// Returns whether compaction may have removed all the skipped records.
    fn is_compacted(&self, index: &Index, log: &Log) -> bool {
        index.header.compacted.is_some()
            && (self.ranks.0 + 1..self.ranks.1)
                .filter_map(|rank| log.nth(rank))
                .all(|slot| index.is_superseded(self.key, slot.offset, slot.value))
    }

    pub(super) fn is_backward(&self) -> bool {
        self.ranks.1 <= self.ranks.0
    }

    /// Describes the records that this step skipped.
    pub(super) fn describe_skip(&self, index: &Index) -> String {
        const SHOWN_MAX: u64 = 8;
        let from = self.ranks.0 + 1;
        let to = self.ranks.1;
        let log = index.log(self.key);
        let shown: Vec<String> = (from..to.min(from.saturating_add(SHOWN_MAX)))
            .filter_map(|rank| log?.nth(rank))
            .map(|slot| format!("{} at offset {}", slot.value, slot.offset))
            .collect();
        let more = (to - from).saturating_sub(SHOWN_MAX);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let (before, after) = self.values;
        format!("value {after} follows value {before}, skipping {}{more}", shown.join(", "))
    }

    /// Describes how far this step goes backwards.
    pub(super) fn describe_backward(&self) -> String {
        let (before, after) = self.values;
        let distance = self.ranks.0 - self.ranks.1;
        format!(
            "value {after} follows value {before}, but is {distance} records earlier in the log"
        )
    }
}

fn find_jump(
    index: &Index,
    log: &Log,
    key: Key,
    last_op: OpId,
    op: OpId,
    last_value: u64,
    value: u64,
) -> Option<OffsetJump> {
    let after = log.position(value)?;
    // Records that may have been trimmed do not count as skipped.
    let first_retained = log.rank(index.trimmed_below(key)).min(after);
    let before = log.position(last_value)?;
    let ranks =
        (if before < after { before.max(first_retained.saturating_sub(1)) } else { before }, after);
    let jump = OffsetJump { key, last_op, op, values: (last_value, value), ranks };
    let skips = jump.is_skip() && !jump.is_compacted(index, log);
    (skips || jump.is_backward()).then_some(jump)
}

/// The first and last value that an operation read, or sent, in each partition.
type FirstAndLastValues = BTreeMap<Key, (u64, u64)>;

fn read_edges(index: &Index, id: OpId) -> FirstAndLastValues {
    let mut edges = FirstAndLastValues::new();
    for reading in index.readings(index.op(id)) {
        let key = reading.key();
        let (first, last) = match *reading {
            Reading::Odd { value, .. } => (Some(value), Some(value)),
            Reading::Run { .. } => {
                (index.value_at(key, reading.first()), index.value_at(key, reading.last()))
            }
        };
        if let (Some(first), Some(last)) = (first, last) {
            edges.entry(key).and_modify(|edge| edge.1 = last).or_insert((first, last));
        }
    }
    edges
}

fn send_edges(index: &Index, id: OpId) -> FirstAndLastValues {
    let mut edges = FirstAndLastValues::new();
    for sent in index.sends(index.op(id)) {
        edges
            .entry(sent.key)
            .and_modify(|edge| edge.1 = sent.value)
            .or_insert((sent.value, sent.value));
    }
    edges
}

/// Visits the steps between consecutive operations of each process. An assignment or subscription
/// that may have taken effect clears the positions of the partitions that it omits.
fn jumps_between_ops(
    index: &Index,
    is_checked: impl Fn(Outcome) -> bool,
    advances: impl Fn(Outcome) -> bool,
    edges: impl Fn(&Index, OpId) -> FirstAndLastValues,
    mut visit: impl FnMut(OffsetJump),
) {
    let mut positions: HashMap<u32, BTreeMap<Key, (OpId, u64)>> = HashMap::new();
    for (id, op) in index.numbered() {
        match op.act {
            OpKind::Assign | OpKind::Subscribe if op.outcome != Outcome::Fail => {
                if let Some(keys) = positions.get_mut(&op.process) {
                    keys.retain(|key, _| index.keys_of(id).contains(key));
                }
            }
            act if act.is_micro() && is_checked(op.outcome) => {
                let edges = edges(index, id);
                let keys = positions.entry(op.process).or_default();
                for (key, (first, latest)) in edges {
                    if let (Some((last_op, before)), Some(log)) = (keys.get(&key), index.log(key)) {
                        find_jump(index, log, key, *last_op, id, *before, first).map(&mut visit);
                    }
                    if advances(op.outcome) {
                        keys.insert(key, (id, latest));
                    }
                }
            }
            OpKind::Assign
            | OpKind::Subscribe
            | OpKind::Send
            | OpKind::Poll
            | OpKind::Txn
            | OpKind::Latest
            | OpKind::Group
            | OpKind::Metadata
            | OpKind::Other => {}
        }
    }
}

/// Visits the steps between consecutive polls. Only an `ok` poll advances the position, but every
/// poll is compared with it.
pub(super) fn between_polls(index: &Index, visit: impl FnMut(OffsetJump)) {
    jumps_between_ops(index, |_| true, |outcome| outcome == Outcome::Ok, read_edges, visit);
}

/// Visits the steps between consecutive sends that may have taken effect.
pub(super) fn between_sends(index: &Index, visit: impl FnMut(OffsetJump)) {
    let may_have_applied = |outcome| outcome != Outcome::Fail;
    jumps_between_ops(index, may_have_applied, may_have_applied, send_edges, visit);
}

/// Visits the steps between the records within each poll, whatever its outcome. Partitions that
/// were rebalanced during the poll are exempt.
pub(super) fn within_polls(index: &Index, mut visit: impl FnMut(OffsetJump)) {
    let mut positions: BTreeMap<Key, u64> = BTreeMap::new();
    for (id, op) in index.numbered() {
        positions.clear();
        let rebalanced = index.keys_of(id);
        for reading in index.readings(op) {
            let key = reading.key();
            let Some(log) = index.log(key) else { continue };
            if rebalanced.contains(&key) {
                continue;
            }
            let mut advance = |value: u64| {
                if let Some(before) = positions.insert(key, value) {
                    find_jump(index, log, key, id, id, before, value).map(&mut visit);
                }
            };
            match *reading {
                Reading::Odd { value, .. } => advance(value),
                // Consecutive offsets that are all occupied and free of conflicts have consecutive
                // ranks.
                Reading::Run { .. } if !log.is_suspect(reading.first(), reading.last()) => {
                    log.primary(reading.first()).into_iter().for_each(&mut advance);
                    if let Some(latest) = log.primary(reading.last()) {
                        positions.insert(key, latest);
                    }
                }
                Reading::Run { .. } => {
                    (reading.first()..=reading.last())
                        .filter_map(|offset| log.primary(offset))
                        .for_each(&mut advance);
                }
            }
        }
    }
}

/// Visits the steps between the records within each send, whatever its outcome.
pub(super) fn within_sends(index: &Index, mut visit: impl FnMut(OffsetJump)) {
    let mut positions: BTreeMap<Key, u64> = BTreeMap::new();
    for (id, op) in index.numbered() {
        positions.clear();
        for sent in index.sends(op) {
            let before = positions.insert(sent.key, sent.value);
            if let (Some(before), Some(log)) = (before, index.log(sent.key)) {
                find_jump(index, log, sent.key, id, id, before, sent.value).map(&mut visit);
            }
        }
    }
}
