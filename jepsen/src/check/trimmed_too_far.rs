//! `trimmed-too-far`: if only trims remove records
//! ([`RetentionMode::UntilTrimmed`](crate::history::RetentionMode)), the log start offset must not
//! exceed the highest requested trim offset. The other checks treat every record below the log
//! start offset as trimmed, so without this check they would miss records that retention deleted
//! wrongly.

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, RetentionMode};
use crate::index::{Index, MarkKind, MetadataBody};

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    if index.header.kept == RetentionMode::Limited {
        return found;
    }
    let mut requested = RunningMaxima::<Key>::new();
    for act in &index.metadata {
        // Count every trim, because it may have taken effect even if the client saw a failure.
        if let MetadataBody::Trimmed { key, offset } = &act.body {
            requested.record(*key, index.op(act.op).invoked, *offset, act.op);
        }
    }
    let requested = requested.finish();
    for mark in index.marks.iter().filter(|mark| mark.kind == MarkKind::LogStart) {
        let Some(completed) = index.op(mark.op).completed else { continue };
        let highest = requested.max_before(&mark.key, completed).map_or(0, |(offset, _)| offset);
        if mark.offset > highest {
            found.add(
                index,
                Name::TrimmedTooFar,
                Some(mark.key),
                &Evidence::ops(&[mark.op]),
                || {
                    format!(
                        "the log starts at {}, but the highest requested trim offset is {highest}",
                        mark.offset
                    )
                },
            );
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Ok};
    use crate::history::{Operation, RetentionMode};
    use crate::model::builder::{HistoryBuilder, X};

    fn without_retention() -> HistoryBuilder {
        let mut history = HistoryBuilder::new();
        history.header.kept = RetentionMode::UntilTrimmed;
        history
    }

    #[test]
    fn log_start_may_not_advance_without_a_trim() {
        assert_eq!(
            without_retention().starts_at(4).run_check(check),
            ["trimmed-too-far 0: the log starts at 4, but the highest requested trim offset is 0"]
        );
        assert!(without_retention().starts_at(0).run_check(check).is_empty());
    }

    #[test]
    fn log_start_may_not_exceed_the_highest_requested_trim_offset() {
        for kind in [Ok, Fail] {
            let history = without_retention().op(0, kind, Operation::Trim([(X, 9)].into()));
            assert!(history.clone().starts_at(9).run_check(check).is_empty());
            assert_eq!(history.starts_at(10).run_check(check).len(), 1);
        }
    }

    #[test]
    fn trim_check_is_skipped_when_retention_applies() {
        assert!(HistoryBuilder::new().starts_at(4).run_check(check).is_empty());
    }
}
