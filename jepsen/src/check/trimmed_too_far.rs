//! `trimmed-too-far`: if only trims remove records ([`Kept::UntilTrimmed`](crate::history::Kept)), the log start offset
//! must not exceed the highest requested trim offset. The other checks treat every record below the log start offset as
//! trimmed, so without this check they would miss records that retention deleted wrongly.

use super::anomaly::{Found, Name, Proof};
use super::running_maxima::RunningMaxima;
use crate::history::{Kept, Key};
use crate::index::{Index, MarkKind, MetadataBody};

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    if index.header.kept == Kept::Limited {
        return found;
    }
    let mut asked = RunningMaxima::<Key>::new();
    for act in &index.metadata {
        // Count every trim, because it may have taken effect even if the client saw a failure.
        if let MetadataBody::Trimmed { key, offset } = &act.body {
            asked.tell(*key, index.op(act.op).invoked, *offset, act.op);
        }
    }
    let asked = asked.settle();
    for mark in index.marks.iter().filter(|mark| mark.kind == MarkKind::LogStart) {
        let Some(told) = index.op(mark.op).completed else { continue };
        let furthest = asked.before(&mark.key, told).map_or(0, |(offset, _)| offset);
        if mark.offset > furthest {
            found.add(index, Name::TrimmedTooFar, Some(mark.key), &Proof::ops(&[mark.op]), || {
                format!(
                    "the log starts at {}, but the highest requested trim offset is {furthest}",
                    mark.offset
                )
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Ok};
    use crate::history::{Kept, Operation};
    use crate::model::builder::{HistoryBuilder, X};

    fn keeping_all() -> HistoryBuilder {
        let mut tale = HistoryBuilder::new();
        tale.header.kept = Kept::UntilTrimmed;
        tale
    }

    #[test]
    fn log_start_may_not_advance_without_a_trim() {
        assert_eq!(
            keeping_all().starts_at(4).found(check),
            ["trimmed-too-far 0: the log starts at 4, but the highest requested trim offset is 0"]
        );
        assert!(keeping_all().starts_at(0).found(check).is_empty());
    }

    #[test]
    fn log_start_may_not_exceed_the_highest_requested_trim_offset() {
        for kind in [Ok, Fail] {
            let tale = keeping_all().op(0, kind, Operation::Trim([(X, 9)].into()));
            assert!(tale.clone().starts_at(9).found(check).is_empty());
            assert_eq!(tale.starts_at(10).found(check).len(), 1);
        }
    }

    #[test]
    fn trim_check_is_skipped_when_retention_applies() {
        assert!(HistoryBuilder::new().starts_at(4).found(check).is_empty());
    }
}
