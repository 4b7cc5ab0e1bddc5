//! Descriptions of the entries that a log has lost to damage.

use crate::{EntryKind, Header, Index, Offset, Position, StoredEntry, Term};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

/// The most offsets that one record batch can span.
const SPAN_MAX: u64 = (1 << 31) - 1;
/// The number of ranges that a description lists.
const DESCRIBED_MAX: usize = 8;

/// Consecutive damaged entries of one segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hole {
    /// The first index of the segment.
    pub segment: Index,
    /// The damaged entries, of which there is at least one.
    pub entries: Range<Index>,
    /// Their offsets, which are empty if none is a data entry.
    pub offsets: Range<Offset>,
    /// The header of the only entry, if just its payload is damaged.
    pub header: Option<Header>,
    /// The term of the first entry. Without a record of it, that of the nearest intact entry.
    pub term: Term,
    /// The first entry of each later term.
    pub later_terms: Vec<Position>,
}

impl Hole {
    /// Returns the first hole of each adjacent run, with the entries and offsets of the whole run.
    pub(crate) fn join(holes: &[Self]) -> Vec<Self> {
        let mut runs: Vec<Self> = Vec::new();
        for hole in holes {
            match runs.last_mut() {
                Some(last) if last.entries.end == hole.entries.start => {
                    last.entries.end = hole.entries.end;
                    last.offsets.end = hole.offsets.end;
                }
                Some(_) | None => runs.push(hole.clone()),
            }
        }
        runs
    }

    /// Names the offsets of the hole, or its entries if it has no offsets.
    pub fn subject(&self) -> String {
        if self.offsets.is_empty() {
            format!("entries {} to {}", self.entries.start, self.entries.end.get() - 1)
        } else {
            format!("offsets {} to {}", self.offsets.start, self.offsets.end.get() - 1)
        }
    }

    /// Returns an entry without content that can take the place of the one at `index`. The first
    /// stand-ins are emptied batches that span the offsets, and the others are blank.
    pub fn stand_in(&self, index: Index) -> StoredEntry {
        let later = self.later_terms.iter().rfind(|first| first.index <= index);
        let position = Position::new(later.map_or(self.term, |first| first.term), index);
        let earlier = index.get().saturating_sub(self.entries.start.get());
        let end = self.offsets.end.get();
        let base =
            end.min(self.offsets.start.get().saturating_add(earlier.saturating_mul(SPAN_MAX)));
        let record_count = u32::try_from(SPAN_MAX.min(end - base)).expect("the span is limited");
        let (kind, payload) = match record_count {
            0 => (EntryKind::Blank, Bytes::new()),
            span => (EntryKind::Data, RecordBatch::hole(base.cast_signed(), span).into_bytes()),
        };
        let header = Header {
            position,
            kind,
            base_offset: Offset::new(base),
            record_count,
            max_timestamp: -1,
            payload_len: u32::try_from(payload.len()).expect("an emptied batch is small"),
        };
        StoredEntry { header, payload }
    }
}

impl fmt::Display for Hole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} are damaged", self.subject())
    }
}

/// The damaged end of a log that was not closed, and whose length is therefore unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostTail {
    /// The first lost entry.
    pub from: Index,
    /// The first lost offset.
    pub offset: Offset,
    /// The index after the last entry that is known to have been durable. It is above `from`.
    pub durable: Index,
}

/// The known damage of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// The holes, in ascending order.
    pub holes: Vec<Hole>,
    /// The lost end, if there is one.
    pub tail: Option<LostTail>,
}

impl Damage {
    /// Returns whether no damage is known.
    pub fn is_empty(&self) -> bool {
        self.holes.is_empty() && self.tail.is_none()
    }

    /// Returns the holes, with adjacent ones joined.
    pub fn runs(&self) -> Vec<Hole> {
        Hole::join(&self.holes)
    }

    /// Returns the adjacent holes that no intact entry of `log` follows, joined into one.
    pub fn at_end(&self, log: &Outline) -> Option<Hole> {
        let last = self.runs().pop()?;
        log.last().is_none_or(|end| end.index < last.entries.end).then_some(last)
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges = self.runs();
        let mut parts: Vec<String> =
            ranges.iter().take(DESCRIBED_MAX).map(Hole::to_string).collect();
        if ranges.len() > DESCRIBED_MAX {
            parts.push(format!("{} further ranges are damaged", ranges.len() - DESCRIBED_MAX));
        }
        parts.extend(self.tail.map(|tail| format!("offsets from {} on are damaged", tail.offset)));
        f.write_str(&parts.join(", "))
    }
}

/// The positions that a log certainly has or had, whether or not their entries are intact.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    /// The last purged entry.
    pub purged: Option<Position>,
    /// The last known index of each term after it, in ascending order.
    pub terms: Vec<(Term, Index)>,
    /// The lost end, if there is one.
    pub tail: Option<LostTail>,
}

impl Outline {
    /// Returns the last known position.
    pub fn last(&self) -> Option<Position> {
        self.terms.last().map(|(term, index)| Position::new(*term, *index)).or(self.purged)
    }
}
