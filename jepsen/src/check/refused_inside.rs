//! `refused-inside` (L10): only offsets below the log start offset or above the high watermark may be rejected as out
//! of range. The log start offset can advance at any time, so an offset counts as in range only if the log never
//! started above it.

use super::anomaly::{Found, Name, Proof};
use super::stale_fetch::ends;
use crate::index::Index;

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    if index.out_of_range.is_empty() {
        return found;
    }
    let ends = ends(index);
    for (id, key, offset) in &index.out_of_range {
        let op = index.op(*id);
        let known = ends.before(key, op.invoked).filter(|(next, _)| *offset < *next);
        let above_start = *offset >= index.trimmed_below(*key);
        if let (Some((next, by)), true, false) = (known, above_start, op.local) {
            let ops = [by, *id];
            found.add(index, Name::RefusedInside, Some(*key), &Proof::ops(&ops), || {
                format!(
                    "offset {offset} was rejected although offset {} was known to exist",
                    next - 1
                )
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::history::Operation;
    use crate::model::builder::{HistoryBuilder, X, poll};

    fn refused(tale: HistoryBuilder, offset: u64) -> HistoryBuilder {
        tale.begin(1, poll(&[])).end_with(1, Fail, poll(&[]), |detail| {
            detail.out_of_range.insert(X, offset);
        })
    }

    #[test]
    fn in_range_offset_may_not_be_rejected() {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, 4, 1)]);
        assert_eq!(
            refused(tale.clone(), 3).found(check),
            ["refused-inside 0: offset 3 was rejected although offset 4 was known to exist"]
        );
        assert!(refused(tale, 5).found(check).is_empty());
    }

    #[test]
    fn possibly_trimmed_offset_may_be_rejected() {
        let tale = HistoryBuilder::new().send(0, Ok, &[(X, 4, 1)]).op(
            0,
            Info,
            Operation::Trim([(X, 4)].into()),
        );
        assert!(refused(tale, 3).found(check).is_empty());
    }
}
