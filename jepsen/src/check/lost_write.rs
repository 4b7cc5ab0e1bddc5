//! `lost-write`: a value that must have committed was never read, although a record at the same or
//! a later offset was.
//!
//! The bound is the highest position that was definitely read, using the first position of each
//! value that was read. Every value whose last position is at or below the bound must have been
//! read. Duplicates and conflicting offsets therefore cause no false positives, and an unread
//! suffix is reported as `unseen` instead. Trimmed records do not count as lost.

use super::anomaly::{Evidence, Findings, Name};
use crate::history::Key;
use crate::index::{Index, Log};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (key, log) in index.logs() {
        if let Some((bound, read)) = read_bound(log) {
            check_lost_below(index, key, log, bound, read, &mut findings);
        }
    }
    findings
}

/// Returns the first and last offsets of a duplicated value, or `offset` twice for any other value.
fn offset_range(log: &Log, value: u64, offset: u64) -> (u64, u64) {
    let duplicate = log.duplicate(value).map(|duplicate| duplicate.offsets.as_slice());
    let first = duplicate.and_then(<[u64]>::first).copied().unwrap_or(offset);
    (first, duplicate.and_then(<[u64]>::last).copied().unwrap_or(offset))
}

/// Returns the offset up to which every record must have been read, and the value read at that
/// offset.
fn read_bound(log: &Log) -> Option<(u64, u64)> {
    let mut bound = None;
    for slot in log.slots() {
        let conflicting;
        let values: &[u64] = if log.is_suspect(slot.offset, slot.offset) {
            conflicting = log.values(slot.offset);
            &conflicting
        } else {
            &[slot.value]
        };
        for value in values {
            if log.value_info(*value).is_some_and(|info| info.read_ok) {
                let (first, _) = offset_range(log, *value, slot.offset);
                bound = bound.max(Some((first, *value)));
            }
        }
    }
    bound
}

fn check_lost_below(
    index: &Index,
    key: Key,
    log: &Log,
    bound: u64,
    bound_value: u64,
    findings: &mut Findings,
) {
    let start = index.trimmed_below(key);
    let must_exist = |offset: u64, value: u64| !index.may_be_removed(key, (offset, value), start);
    for slot in log.slots().filter(|slot| slot.offset <= bound) {
        let values = if log.is_suspect(slot.offset, slot.offset) {
            log.values(slot.offset)
        } else if log.first_read_event(slot.offset, slot.value).is_some() {
            continue;
        } else {
            vec![slot.value]
        };
        for value in values {
            let (_, last) = offset_range(log, value, slot.offset);
            let info = log.value_info(value).copied().unwrap_or_default();
            let writer = info.writer.filter(|writer| index.must_have_committed(index.op(*writer)));
            let is_unread = !info.read_ok && last == slot.offset && must_exist(last, value);
            if let (true, Some(writer)) = (is_unread, writer) {
                let evidence = Evidence {
                    ops: &[writer],
                    events: &[log.first_read_event(bound, bound_value)],
                };
                findings.add(index, Name::LostWrite, Some(key), &evidence, || {
                    format!("value {value} at offset {last} was never read, but offset {bound} was")
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, Y, none};

    #[test]
    fn unread_write_below_a_read_offset_is_lost() {
        let history = HistoryBuilder::new()
            .send(0, Ok, &[(X, 0, 10)])
            .send(0, Ok, &[(X, 1, 11), (X, 3, 13)])
            .send(1, Info, &[(X, none(), 12)])
            .poll(0, Ok, &[(X, 2, 12)]);
        assert_eq!(
            history.run_check(check),
            [
                "lost-write 0: value 10 at offset 0 was never read, but offset 2 was",
                "lost-write 0: value 11 at offset 1 was never read, but offset 2 was",
            ]
        );
    }

    #[test]
    fn an_overwritten_value_is_lost_too() {
        let history = HistoryBuilder::new()
            .send(0, Ok, &[(X, 0, 10)])
            .send(0, Ok, &[(X, 0, 11), (X, 2, 12)])
            .poll(0, Ok, &[(X, 0, 11), (X, 2, 12)]);
        assert_eq!(
            history.run_check(check),
            ["lost-write 0: value 10 at offset 0 was never read, but offset 2 was"]
        );
    }

    #[test]
    fn indeterminate_send_is_lost_only_if_provably_committed() {
        let unproved = HistoryBuilder::new()
            .send(0, Info, &[(X, none(), 10), (Y, 0, 11)])
            .send(1, Info, &[(Y, none(), 12)])
            .poll(3, Ok, &[(Y, 1, 12)]);
        assert!(unproved.clone().run_check(check).is_empty());
        let proved = unproved.poll(2, Ok, &[(X, 0, 10)]);
        assert_eq!(
            proved.run_check(check),
            ["lost-write 1: value 11 at offset 0 was never read, but offset 1 was"]
        );
    }

    #[test]
    fn an_unread_suffix_is_not_lost() {
        let history =
            HistoryBuilder::new().send(0, Ok, &[(X, 0, 10), (X, 1, 11)]).poll(1, Ok, &[(X, 0, 10)]);
        assert!(history.run_check(check).is_empty());
    }
}
