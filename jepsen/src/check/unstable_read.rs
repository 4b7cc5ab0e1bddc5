//! `unstable-read` (L4): every record that a read returned, whatever the read's outcome, must be in
//! the final log at the same offset with the same bytes, unless it was trimmed or compacted away.

use super::anomaly::{Evidence, Findings, Name};
use crate::history::Key;
use crate::index::{Index, Log, ReplicaCopy};

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    for (key, log) in index.logs() {
        if let Some(final_log) = index.final_copy(key) {
            check_partition(index, key, log, final_log, &mut found);
        }
    }
    for (op, key, offset) in &index.clashes {
        found.add(index, Name::UnstableRead, Some(*key), &Evidence::ops(&[*op]), || {
            format!("the bytes at offset {offset} differ between reads")
        });
    }
    found
}

fn check_partition(
    index: &Index,
    key: Key,
    log: &Log,
    final_log: &ReplicaCopy,
    found: &mut Findings,
) {
    let polled = log.slots().filter(|slot| slot.polled).map(|slot| (slot.offset, slot.value));
    for (offset, value) in polled.chain(log.conflicting_reads()) {
        let final_value = final_log.value_at(log, offset);
        let may_be_removed = index.may_be_removed(key, (offset, value), final_log.log_start);
        if final_value == Some(value)
            || (may_be_removed && (final_value.is_none() || offset < final_log.log_start))
        {
            continue;
        }
        let proof = Evidence {
            ops: &[],
            events: &[log.first_read_event(offset, value), Some(final_log.event)],
        };
        found.add(index, Name::UnstableRead, Some(key), &proof, || match final_value {
            Some(final_value) => {
                format!("offset {offset} was read as {value}; the final log has {final_value}")
            }
            None => format!("offset {offset} was read as {value}; the final log has nothing there"),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::history::Operation;
    use crate::model::builder::{HistoryBuilder, X, final_read, poll};

    #[test]
    fn record_that_disappears_after_a_read_is_an_unstable_read() {
        let history = HistoryBuilder::new().poll(0, Ok, &[(X, 0, 1), (X, 1, 2)]);
        let history = history.op(9, Ok, Operation::FinalRead(final_read("n1", X, &[(0, 1)])));
        assert_eq!(
            history.run_check(check),
            ["unstable-read 0: offset 1 was read as 2; the final log has nothing there"]
        );
    }

    #[test]
    fn replaced_record_is_unstable_even_if_only_an_indeterminate_poll_saw_it() {
        let history = HistoryBuilder::new().poll(0, Info, &[(X, 0, 1)]);
        let history = history.op(9, Ok, Operation::FinalRead(final_read("n1", X, &[(0, 7)])));
        assert_eq!(
            history.run_check(check),
            ["unstable-read 0: offset 0 was read as 1; the final log has 7"]
        );
    }

    #[test]
    fn trimmed_record_is_not_an_unstable_read() {
        let mut final_log = final_read("n1", X, &[(1, 2)]);
        final_log.log_start = 1;
        let history = HistoryBuilder::new().poll(0, Ok, &[(X, 0, 1), (X, 1, 2)]);
        assert!(history.op(9, Ok, Operation::FinalRead(final_log)).run_check(check).is_empty());
    }

    #[test]
    fn record_with_changed_bytes_is_an_unstable_read() {
        let with_crc = |crc: u32| {
            let mut operation = poll(&[(X, 0, 1)]);
            if let Operation::Poll(micros) = &mut operation
                && let Some(crate::history::Micro::Poll(Some(polled))) = micros.first_mut()
            {
                polled.get_mut(&X).unwrap()[0].crc = Some(crc);
            }
            operation
        };
        let history = HistoryBuilder::new().op(0, Ok, with_crc(5)).op(1, Ok, with_crc(5));
        assert!(history.run_check(check).is_empty());
        let history = history.op(1, Ok, with_crc(6));
        assert_eq!(
            history.run_check(check),
            ["unstable-read 0: the bytes at offset 0 differ between reads"]
        );
    }
}
