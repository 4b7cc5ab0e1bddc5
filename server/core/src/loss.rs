//! The parts of a partition of which no copy is left, and the errors that name them.

use crate::error::Error;
use std::ops::Range;

/// The number of offsets that are skipped if the end of a log is unknown, so that none is reused.
pub const SKIPPED_OFFSETS: u32 = 100_000_000;

/// A part of a partition of which no replica has a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostPart {
    /// Empty for entries without records. The end is `u64::MAX` if it is unknown.
    pub offsets: Range<u64>,
}

impl LostPart {
    /// Returns whether a discard at `offset` means this part.
    pub fn is_at(&self, offset: u64) -> bool {
        self.offsets.start == offset || self.offsets.contains(&offset)
    }

    /// Names the offsets or entries.
    pub fn subject(&self) -> String {
        let Range { start, end } = self.offsets;
        match end {
            u64::MAX => format!("offsets from {start} on"),
            _ if end == start => format!("entries before offset {start}"),
            _ => format!("offsets {start} to {}", end - 1),
        }
    }

    /// Names the loss and the command that accepts it.
    pub fn describe(&self, topic: &str, partition: u32) -> String {
        let (subject, start) = (self.subject(), self.offsets.start);
        format!(
            "{subject} are damaged, and no copy is left; accept the loss with \
             `ottla topic discard {topic} -p {partition} --offset {start}`"
        )
    }

    /// Lets the receiver of `error` skip this part, if both of its ends are known.
    pub fn attach_to(&self, mut error: Error) -> Error {
        error.details.lost = Some(self.offsets.clone())
            .filter(|offsets| !offsets.is_empty() && offsets.end < u64::MAX);
        error
    }
}

/// Returns the union of ranges, in order.
pub fn merged(ranges: impl IntoIterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let union: rangemap::RangeSet<u64> = ranges.into_iter().filter(|it| !it.is_empty()).collect();
    union.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn an_error_carries_the_offsets_only_if_both_ends_are_known() {
        for (offsets, is_known) in
            [(0..1, true), (30..40, true), (5..5, false), (5..u64::MAX, false)]
        {
            let part = LostPart { offsets: offsets.clone() };
            let text = part.describe("offsets", 2);
            assert!(text.ends_with(&format!("discard offsets -p 2 --offset {}`", offsets.start)));
            let error = part.attach_to(Error::new(ErrorKind::PartitionBroken, text));
            assert_eq!(error.details.lost, is_known.then_some(offsets));
        }
    }
}
