//! `idempotence-broken` (L7): each combination of partition, producer, epoch and sequence number
//! must have exactly one offset, however often the client retried. A retry must return the offset
//! of the original record.

use std::collections::BTreeMap;

use super::anomaly::{Evidence, Findings, Name};
use crate::history::{Key, Kind, Outcome, ProducerStamp};
use crate::index::{Index, OpId, SendDetail};

/// A record's producer, epoch and sequence number in a partition, and an offset at which it was
/// acknowledged or read.
struct SequenceObservation {
    key: Key,
    id: u64,
    epoch: u32,
    seq: u64,
    offset: u64,
    op: OpId,
}

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let mut observations = Vec::new();
    for (id, info) in index.send_details() {
        if let Some(stamp) = info.stamp {
            collect_observations(index, *id, info, stamp, &mut observations);
        }
    }
    let sequence_key = |observations: &SequenceObservation| {
        (observations.key, observations.id, observations.epoch, observations.seq)
    };
    observations.sort_unstable_by_key(|observations| {
        (sequence_key(observations), observations.offset, observations.op)
    });
    for group in observations.chunk_by(|left, right| sequence_key(left) == sequence_key(right)) {
        let (Some(first), Some(last)) = (group.first(), group.last()) else { continue };
        if first.offset == last.offset {
            continue;
        }
        let mut offsets: Vec<u64> = group.iter().map(|observations| observations.offset).collect();
        offsets.dedup();
        let ops = [first.op, last.op];
        findings.add(index, Name::IdempotenceBroken, Some(first.key), &Evidence::ops(&ops), || {
            let SequenceObservation { id, epoch, seq, .. } = first;
            format!("sequence {seq} of producer {id} in epoch {epoch} has the offsets {offsets:?}")
        });
    }
    findings
}

fn collect_observations(
    index: &Index,
    id: OpId,
    info: &SendDetail,
    stamp: ProducerStamp,
    observations: &mut Vec<SequenceObservation>,
) {
    let op = index.op(id);
    let mut counts: BTreeMap<Key, u64> = BTreeMap::new();
    for sent in index.sends(op) {
        let position = counts.entry(sent.key).or_default();
        let seq = stamp.seq + *position;
        let mut observe = |offset: u64| {
            observations.push(SequenceObservation {
                key: sent.key,
                id: stamp.id,
                epoch: stamp.epoch,
                seq,
                offset,
                op: id,
            });
        };
        sent.offset.filter(|_| op.outcome == Outcome::Ok).into_iter().for_each(&mut observe);
        for attempt in info.attempts.iter().filter(|attempt| attempt.kind == Kind::Ok) {
            attempt.bases.get(&sent.key).into_iter().for_each(|base| observe(base + *position));
        }
        if let Some(log) = index.log(sent.key) {
            let single = log.value_info(sent.value).and_then(|info| info.at).map(|at| vec![at]);
            let several = log.duplicate(sent.value).map(|duplicate| duplicate.offsets.clone());
            several.or(single).unwrap_or_default().into_iter().for_each(&mut observe);
        }
        *position += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::history::{Attempt, ProducerStamp};
    use crate::model::builder::{HistoryBuilder, Row, X, none, send};

    fn idempotent_send(
        history: HistoryBuilder,
        process: u32,
        seq: u64,
        rows: &[Row],
        attempts: &[u64],
    ) -> HistoryBuilder {
        history.op_with(process, send(rows), |detail| {
            detail.producer = Some(ProducerStamp { id: 4, epoch: 1, seq });
            detail.attempts = attempts
                .iter()
                .map(|base| Attempt { node: "n1".into(), kind: Ok, bases: [(X, *base)].into() })
                .collect();
        })
    }

    #[test]
    fn retry_appended_twice_violates_idempotence() {
        let history = idempotent_send(HistoryBuilder::new(), 0, 7, &[(X, 3, 1)], &[]);
        let history = idempotent_send(history, 1, 7, &[(X, 5, 1)], &[]);
        assert_eq!(
            history.run_check(check),
            ["idempotence-broken 0: sequence 7 of producer 4 in epoch 1 has the offsets [3, 5]"]
        );
    }

    #[test]
    fn retry_acked_at_a_different_offset_violates_idempotence() {
        let history = idempotent_send(HistoryBuilder::new(), 0, 7, &[(X, 3, 1)], &[3, 4]);
        assert_eq!(history.run_check(check).len(), 1);
    }

    #[test]
    fn indeterminate_send_read_twice_violates_idempotence() {
        let history = HistoryBuilder::new().begin(0, send(&[(X, none(), 1)]));
        let history = history.end_with(0, Info, send(&[(X, none(), 1)]), |detail| {
            detail.producer = Some(ProducerStamp { id: 4, epoch: 1, seq: 7 });
        });
        assert_eq!(history.poll(1, Ok, &[(X, 0, 1), (X, 1, 1)]).run_check(check).len(), 1);
    }

    #[test]
    fn retry_acked_at_the_original_offset_is_valid() {
        let history =
            idempotent_send(HistoryBuilder::new(), 0, 7, &[(X, 3, 1), (X, 4, 2)], &[3, 3]);
        let history = idempotent_send(history, 0, 9, &[(X, 5, 3)], &[]);
        assert!(
            history.poll(1, Ok, &[(X, 3, 1), (X, 4, 2), (X, 5, 3)]).run_check(check).is_empty()
        );
    }
}
