//! `replica-divergence` (L9): after all faults are healed, the replicas must agree on offsets,
//! bytes and terms up to the final high watermark. The check covers the records that each replica
//! serves and those on its disk, before and after a restart of all nodes.

use super::anomaly::{Evidence, Findings, Name};
use crate::history::TermStart;
use crate::index::{Index, Log, Reading, ReplicaCopy, Source};

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    for replica in &index.copies {
        if let Some(reference) = index.final_copy(replica.key) {
            let mismatch = describe_difference(index, replica, reference);
            let corrupt =
                replica.broken.first().map(|offset| format!("different bytes at offset {offset}"));
            if let Some(mismatch) = mismatch.or(corrupt) {
                let events = [Some(replica.event), Some(reference.event)];
                let proof = Evidence::events(&events);
                found.add(index, Name::ReplicaDivergence, Some(replica.key), &proof, || {
                    format!("{}: {mismatch}", describe_replica(index, replica))
                });
            }
        }
    }
    found
}

fn describe_replica(index: &Index, replica: &ReplicaCopy) -> String {
    let verb = match replica.source {
        Source::Served => "serves",
        Source::OnDisk => "stores on disk",
    };
    let when = if replica.round == 0 { "before" } else { "after" };
    format!("the log that {} {verb} {when} the restart", index.names.name(replica.node))
}

/// Describes how `replica` differs from the `reference` copy, if it does.
fn describe_difference(
    index: &Index,
    replica: &ReplicaCopy,
    reference: &ReplicaCopy,
) -> Option<String> {
    let log_start = replica.log_start.max(reference.log_start);
    let end = if replica.complete {
        // Records that were committed in an earlier round must still be committed.
        if replica.round < reference.round {
            replica.high_watermark
        } else {
            reference.high_watermark
        }
    } else {
        replica.end_offset().min(reference.high_watermark)
    };
    let log = index.log(replica.key)?;
    let diverges_at = if index.header.compacted.is_some() {
        first_compacted_difference(index, log, replica, reference, end)
    } else {
        first_difference(&clip(replica, log_start, end), &clip(reference, log_start, end))
    };
    if let Some(offset) = diverges_at {
        let display =
            |value: Option<u64>| value.map_or("nothing".to_owned(), |value| value.to_string());
        let ours = replica.value_at(log, offset);
        let theirs = reference.value_at(log, offset);
        return Some(format!(
            "offset {offset} holds {}, elsewhere {}",
            display(ours),
            display(theirs)
        ));
    }
    let terms = |replica: &ReplicaCopy| -> Vec<TermStart> {
        let in_range =
            replica.terms.iter().filter(|start| log_start < start.offset && start.offset < end);
        let mut starts: Vec<TermStart> = in_range.copied().collect();
        if index.header.compacted.is_some() {
            // Keep only the last term at each offset, because a repack drops the terms that have no
            // offsets.
            starts.reverse();
            starts.dedup_by_key(|start| start.offset);
            starts.reverse();
        }
        starts
    };
    let ours = terms(replica);
    let theirs = terms(reference);
    let has_terms = !replica.terms.is_empty() && !reference.terms.is_empty();
    (has_terms && ours != theirs).then(|| {
        format!("terms begin at {}, elsewhere {}", format_terms(&ours), format_terms(&theirs))
    })
}

fn format_terms(terms: &[TermStart]) -> String {
    let entries = terms.iter().map(|start| format!("{}@{}", start.term, start.offset));
    entries.collect::<Vec<_>>().join(" ")
}

/// Returns the first offset below `end` at which two copies of a compacted log differ. A record may
/// be missing from one copy if a later record with the same key supersedes it.
fn first_compacted_difference(
    index: &Index,
    log: &Log,
    replica: &ReplicaCopy,
    reference: &ReplicaCopy,
    end: u64,
) -> Option<u64> {
    let below = log.slots().take_while(|slot| slot.offset < end);
    below
        .filter(|slot| {
            let ours = replica.value_at(log, slot.offset);
            let theirs = reference.value_at(log, slot.offset);
            let is_missing = ours.is_none() || theirs.is_none();
            let superseded = || index.is_superseded(replica.key, slot.offset, slot.value);
            ours != theirs && !(is_missing && superseded())
        })
        .map(|slot| slot.offset)
        .next()
}

/// Returns the part of a copy in the offset range `start..end`.
fn clip(copy: &ReplicaCopy, start: u64, end: u64) -> Vec<Reading> {
    let overlapping =
        copy.readings.iter().filter(|reading| reading.last() >= start && reading.first() < end);
    overlapping
        .filter_map(|reading| match *reading {
            Reading::Odd { .. } => Some(*reading),
            Reading::Run { key, .. } => {
                let base = reading.first().max(start);
                let next = (reading.last() + 1).min(end);
                Some(Reading::Run {
                    key,
                    base,
                    count: u32::try_from(next.checked_sub(base)?).ok()?,
                })
            }
        })
        .collect()
}

/// Returns the first offset at which two copies differ.
fn first_difference(ours: &[Reading], theirs: &[Reading]) -> Option<u64> {
    let common = ours.iter().zip(theirs).take_while(|(left, right)| left == right).count();
    match (ours.get(common), theirs.get(common)) {
        (None, None) => None,
        (Some(only), None) | (None, Some(only)) => Some(only.first()),
        (Some(left), Some(right)) if left.first() != right.first() => {
            Some(left.first().min(right.first()))
        }
        // Both readings start at the same offset. Either they are runs of different lengths, or one
        // is a `Reading::Odd`.
        (Some(Reading::Run { .. }), Some(Reading::Run { .. })) => {
            let end = |reading: Option<&Reading>| reading.map_or(0, Reading::last);
            Some(end(ours.get(common)).min(end(theirs.get(common))) + 1)
        }
        (Some(left), Some(_)) => Some(left.first()),
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::Ok;
    use crate::history::{Operation, Replica, TermStart};
    use crate::model::builder::{HistoryBuilder, X, final_read};

    fn with_final_read(
        history: HistoryBuilder,
        node: &str,
        round: u32,
        rows: &[(u64, u64)],
    ) -> HistoryBuilder {
        history.op(9, Ok, Operation::FinalRead(Replica { round, ..final_read(node, X, rows) }))
    }

    #[test]
    fn compacted_replica_may_lack_only_superseded_records() {
        let check_replica = |rows: &[(u64, u64)]| {
            let mut history =
                with_final_read(HistoryBuilder::new(), "n1", 0, &[(0, 2), (1, 3), (2, 4)]);
            history.header.compacted = Some(2);
            with_final_read(history, "n2", 0, rows).run_check(check)
        };
        assert!(check_replica(&[(0, 2), (1, 3), (2, 4)]).is_empty());
        assert!(check_replica(&[(1, 3), (2, 4)]).is_empty());
        assert_eq!(check_replica(&[(0, 2), (2, 4)]).len(), 1, "the last record of its key");
        assert_eq!(check_replica(&[(0, 2), (1, 5), (2, 4)]).len(), 1, "a different record");
    }

    #[test]
    fn replicas_with_different_records_diverge() {
        let history = with_final_read(HistoryBuilder::new(), "n1", 0, &[(0, 1), (1, 2), (2, 3)]);
        let history = with_final_read(history, "n2", 0, &[(0, 1), (1, 7), (2, 3)]);
        assert_eq!(
            history.run_check(check),
            [
                "replica-divergence 0: the log that n1 serves before the restart: offset 1 holds 2, elsewhere 7"
            ]
        );
    }

    #[test]
    fn a_replica_that_ends_early_diverges() {
        let history = with_final_read(HistoryBuilder::new(), "n1", 0, &[(0, 1), (1, 2)]);
        let history = with_final_read(history, "n2", 0, &[(0, 1)]);
        assert_eq!(
            history.run_check(check),
            [
                "replica-divergence 0: the log that n2 serves before the restart: offset 1 holds nothing, elsewhere 2"
            ]
        );
    }

    #[test]
    fn a_restart_may_not_lose_anything() {
        let history = with_final_read(HistoryBuilder::new(), "n1", 0, &[(0, 1), (1, 2)]);
        let history = with_final_read(history, "n1", 1, &[(0, 1), (1, 3)]);
        assert_eq!(history.run_check(check).len(), 1);
        let history = with_final_read(HistoryBuilder::new(), "n1", 0, &[(0, 1)]);
        assert!(with_final_read(history, "n1", 1, &[(0, 1), (1, 2)]).run_check(check).is_empty());
    }

    #[test]
    fn stored_and_served_logs_are_compared_including_terms() {
        let terms = |offset| vec![TermStart { term: 1, offset: 0 }, TermStart { term: 2, offset }];
        let first = Replica { terms: terms(1), ..final_read("n1", X, &[(0, 1), (1, 2), (2, 3)]) };
        let second = Replica { terms: terms(2), node: "n2".into(), ..first.clone() };
        let history = HistoryBuilder::new().op(9, Ok, Operation::FinalRead(first.clone()));
        let same = history.clone().op(9, Ok, Operation::ReplicaDump(first));
        assert!(same.run_check(check).is_empty());
        assert_eq!(
            history.op(9, Ok, Operation::ReplicaDump(second)).run_check(check),
            [
                "replica-divergence 0: the log that n2 stores on disk before the restart: terms begin at 2@2, elsewhere 2@1"
            ]
        );
    }

    #[test]
    fn partial_reads_and_trimmed_prefixes_are_not_divergence() {
        let first = Replica { complete: false, ..final_read("n1", X, &[(0, 1), (1, 2)]) };
        let history = HistoryBuilder::new().op(9, Ok, Operation::FinalRead(first));
        let history = with_final_read(history, "n1", 0, &[(2, 3)]);
        let trimmed = Replica { log_start: 1, ..final_read("n2", X, &[(1, 2), (2, 3)]) };
        assert!(history.op(9, Ok, Operation::FinalRead(trimmed)).run_check(check).is_empty());
    }
}
