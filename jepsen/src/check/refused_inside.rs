//! `refused-inside` (L10): only offsets below the log start offset or above the high watermark may
//! be rejected as out of range. The log start offset can advance at any time, so an offset counts
//! as in range only if the log never started above it.

use super::anomaly::{Evidence, Findings, Name};
use super::stale_fetch::known_log_ends;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    if index.out_of_range.is_empty() {
        return findings;
    }
    let ends = known_log_ends(index);
    for (id, key, offset) in &index.out_of_range {
        let op = index.op(*id);
        let known = ends.max_before(key, op.invoked).filter(|(next, _)| *offset < *next);
        let above_start = *offset >= index.trimmed_below(*key);
        if let (Some((next, earlier)), true, false) = (known, above_start, op.local) {
            let ops = [earlier, *id];
            findings.add(index, Name::RefusedInside, Some(*key), &Evidence::ops(&ops), || {
                format!(
                    "offset {offset} was rejected although offset {} was known to exist",
                    next - 1
                )
            });
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::history::Operation;
    use crate::model::builder::{HistoryBuilder, X, poll};

    fn rejected_poll(history: HistoryBuilder, offset: u64) -> HistoryBuilder {
        history.begin(1, poll(&[])).end_with(1, Fail, poll(&[]), |detail| {
            detail.out_of_range.insert(X, offset);
        })
    }

    #[test]
    fn in_range_offset_may_not_be_rejected() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 4, 1)]);
        assert_eq!(
            rejected_poll(history.clone(), 3).run_check(check),
            ["refused-inside 0: offset 3 was rejected although offset 4 was known to exist"]
        );
        assert!(rejected_poll(history, 5).run_check(check).is_empty());
    }

    #[test]
    fn possibly_trimmed_offset_may_be_rejected() {
        let history = HistoryBuilder::new().send(0, Ok, &[(X, 4, 1)]).op(
            0,
            Info,
            Operation::Trim([(X, 4)].into()),
        );
        assert!(rejected_poll(history, 3).run_check(check).is_empty());
    }
}
