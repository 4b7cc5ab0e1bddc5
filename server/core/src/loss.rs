//! The message that names lost offsets. Brokers of different versions exchange errors, so an error
//! cannot gain a field, and code that needs the offsets takes them from this text.

use std::ops::Range;

/// The number of offsets that are skipped if the end of a log is unknown, so that none is reused.
pub const SKIPPED_OFFSETS: u32 = 100_000_000;

const NO_COPY: &str = " are damaged, and no copy is left";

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

    /// Names the loss and the command that accepts it.
    pub fn describe(&self, topic: &str, partition: u32) -> String {
        let Range { start, end } = self.offsets;
        let subject = match end {
            u64::MAX => format!("offsets from {start} on"),
            _ if end == start => format!("entries before offset {start}"),
            _ => format!("offsets {start} to {}", end - 1),
        };
        format!(
            "{subject}{NO_COPY}; accept the loss with \
             `ottla topic discard {topic} -p {partition} --offset {start}`"
        )
    }
}

/// Returns the lost offsets that a message names, if it names both ends.
pub fn offsets_in(message: &str) -> Option<Range<u64>> {
    let (_, offsets) = message.split_once(NO_COPY)?.0.rsplit_once("offsets ")?;
    let (first, last) = offsets.split_once(" to ")?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
}

/// Returns the union of ranges, in order.
pub fn merged(ranges: impl IntoIterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let union: rangemap::RangeSet<u64> = ranges.into_iter().filter(|it| !it.is_empty()).collect();
    union.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_yields_its_offsets_only_if_both_ends_are_known() {
        for (offsets, is_known) in
            [(0..1, true), (30..40, true), (5..5, false), (5..u64::MAX, false)]
        {
            let text = LostPart { offsets: offsets.clone() }.describe("offsets", 2);
            assert!(text.ends_with(&format!("discard offsets -p 2 --offset {}`", offsets.start)));
            assert_eq!(offsets_in(&format!("offsets-2: {text}")), is_known.then_some(offsets));
        }
    }
}
