//! The catalogue of a log's segments. It summarizes each segment, so that lookups do not have to
//! read the files.
//!
//! Invariants: the segments are contiguous, every sealed segment holds at least one entry, and the
//! active segment, if any, is the last.

use super::terms::Terms;
use crate::engine::segment::{HEADER_BYTES as FILE_HEADER_BYTES, frame_bytes};
use crate::{EntryKind, Header, Index, Marker, Offset, Position, Roll, SealedEnd};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// A segment that accepts no more entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SealedSegmentMeta {
    pub(crate) first: Index,
    pub(crate) base_offset: Offset,
    pub(crate) end: Marker,
    pub(crate) max_timestamp: i64,
    pub(crate) bytes: u64,
    pub(crate) terms: Terms,
    /// The time at which the last record was appended, by this node's clock. `None` if the segment
    /// was sealed by a version that did not record it.
    #[serde(skip)]
    pub(crate) appended_ms: Option<i64>,
    /// The part of `bytes` that is in data entries, if it is known.
    #[serde(skip)]
    pub(crate) batch_bytes: Option<u64>,
}

impl SealedSegmentMeta {
    /// Returns the public description of the segment's end.
    pub(crate) fn sealed_end(&self) -> SealedEnd {
        SealedEnd {
            marker: self.end,
            max_timestamp: self.max_timestamp,
            appended_ms: self.appended_ms,
            bytes: self.bytes,
        }
    }
}

/// The segment to which new entries are appended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ActiveSegmentMeta {
    pub(crate) first: Index,
    pub(crate) base_offset: Offset,
    pub(crate) end: Option<Marker>,
    /// The largest timestamp of the first batch that has one.
    pub(crate) first_timestamp: Option<i64>,
    pub(crate) max_timestamp: i64,
    pub(crate) bytes: u64,
    pub(crate) terms: Terms,
    /// The time at which the last record was appended, by this node's clock.
    pub(crate) appended_ms: Option<i64>,
    /// The part of `bytes` that is in data entries.
    pub(crate) batch_bytes: u64,
}

impl ActiveSegmentMeta {
    /// Creates the summary of an empty segment.
    pub(crate) fn new(first: Index, base_offset: Offset) -> Self {
        Self {
            first,
            base_offset,
            end: None,
            first_timestamp: None,
            max_timestamp: -1,
            bytes: 0,
            terms: Terms::default(),
            appended_ms: None,
            batch_bytes: 0,
        }
    }

    /// Creates the summary of a segment that contains the entries with these headers.
    pub(crate) fn from_headers(first: Index, base_offset: Offset, headers: &[Header]) -> Self {
        let mut active = Self::new(first, base_offset);
        for header in headers {
            active.push(header);
        }
        active
    }

    /// Updates the summary for an appended entry.
    pub(crate) fn push(&mut self, header: &Header) {
        self.end = Some(Marker { position: header.position, next_offset: header.next_offset() });
        self.first_timestamp = self.first_timestamp.or(data_timestamp(header));
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        self.bytes += frame_bytes(header.payload_len);
        if header.kind == EntryKind::Data {
            self.batch_bytes += frame_bytes(header.payload_len);
        }
        self.terms.push(header.position);
    }

    /// Returns whether the entry must go into a new segment. Sizes are measured as in a segment
    /// file, which should not outgrow its preallocated length.
    pub(crate) fn should_roll(&self, header: &Header, roll: Roll, segment_bytes: u64) -> bool {
        let bytes = FILE_HEADER_BYTES + self.bytes + frame_bytes(header.payload_len);
        let age = self
            .first_timestamp
            .zip(data_timestamp(header))
            .and_then(|(first, now)| u64::try_from(now.checked_sub(first)?).ok());
        let is_old = age.zip(roll.ms).is_some_and(|(age, age_max)| age > age_max);
        self.end.is_some() && (bytes > roll.bytes.unwrap_or(segment_bytes) || is_old)
    }

    /// Returns the end that the segment would have if it were sealed now, or `None` if it is empty.
    pub(crate) fn sealed_end(&self) -> Option<SealedEnd> {
        let Self { max_timestamp, appended_ms, bytes, .. } = *self;
        self.end.map(|marker| SealedEnd { marker, max_timestamp, appended_ms, bytes })
    }

    /// Seals the segment. Returns `None` if it is empty.
    pub(crate) fn seal(self) -> Option<SealedSegmentMeta> {
        Some(SealedSegmentMeta {
            first: self.first,
            base_offset: self.base_offset,
            end: self.end?,
            max_timestamp: self.max_timestamp,
            bytes: self.bytes,
            terms: self.terms,
            appended_ms: self.appended_ms,
            batch_bytes: Some(self.batch_bytes),
        })
    }
}

/// Returns the max timestamp of a data entry, if it has one.
fn data_timestamp(header: &Header) -> Option<i64> {
    let is_data = header.kind == EntryKind::Data;
    Some(header.max_timestamp).filter(|time| is_data && *time >= 0)
}

/// A segment's row in the state store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredSegmentRow", into = "StoredSegmentRow")]
pub(crate) enum SegmentRow {
    /// The segment was created but not sealed, so its entries are found by scanning it.
    Created {
        /// The offset of its first record.
        base_offset: Offset,
    },
    /// The segment was made durable and sealed.
    Sealed(SealedSegmentMeta),
    /// A truncation is removing the whole segment, so it may or may not still exist.
    Leaving {
        /// The offset of its first record.
        base_offset: Offset,
    },
}

/// The stored form of a row. Variants are encoded by position, so new ones must be added at the
/// end.
#[derive(Serialize, Deserialize)]
enum StoredSegmentRow {
    Created { base_offset: Offset },
    Sealed(SealedSegmentMeta),
    Leaving { base_offset: Offset },
    SealedAt(SealedSegmentMeta, i64),
}

impl From<StoredSegmentRow> for SegmentRow {
    fn from(stored: StoredSegmentRow) -> Self {
        match stored {
            StoredSegmentRow::Created { base_offset } => Self::Created { base_offset },
            StoredSegmentRow::Sealed(sealed) => Self::Sealed(sealed),
            StoredSegmentRow::Leaving { base_offset } => Self::Leaving { base_offset },
            StoredSegmentRow::SealedAt(sealed, appended_ms) => {
                Self::Sealed(SealedSegmentMeta { appended_ms: Some(appended_ms), ..sealed })
            }
        }
    }
}

impl From<SegmentRow> for StoredSegmentRow {
    fn from(row: SegmentRow) -> Self {
        match row {
            SegmentRow::Created { base_offset } => Self::Created { base_offset },
            SegmentRow::Leaving { base_offset } => Self::Leaving { base_offset },
            SegmentRow::Sealed(sealed) => match sealed.appended_ms {
                Some(appended_ms) => Self::SealedAt(sealed, appended_ms),
                None => Self::Sealed(sealed),
            },
        }
    }
}

/// The segments of one log.
#[derive(Debug, Clone, Default)]
pub(crate) struct Catalogue {
    pub(crate) sealed: VecDeque<SealedSegmentMeta>,
    pub(crate) active: Option<ActiveSegmentMeta>,
}

/// The effect of a truncation on the segments on disk.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct TruncationEffect {
    /// The first index and base offset of each segment to remove entirely, newest first.
    pub(crate) remove: Vec<(Index, Offset)>,
    /// The first index of the segment to shorten.
    pub(crate) shorten: Option<Index>,
    /// The new summary of the shortened segment, if it is sealed.
    pub(crate) sealed: Option<SealedSegmentMeta>,
}

impl Catalogue {
    /// Returns whether a segment starts at `first`.
    pub(crate) fn has_segment(&self, first: Index) -> bool {
        self.active.as_ref().is_some_and(|active| active.first == first)
            || self.sealed.binary_search_by_key(&first, |sealed| sealed.first).is_ok()
    }

    /// Returns the first index of the segment that contains the entry at `index`.
    pub(crate) fn segment_containing(&self, index: Index) -> Option<Index> {
        match &self.active {
            Some(active) if active.first <= index => Some(active.first),
            _ => {
                let position =
                    self.sealed.partition_point(|sealed| sealed.end.position.index < index);
                self.sealed.get(position).map(|sealed| sealed.first)
            }
        }
    }

    /// Returns the sealed segment whose last entry is at `end`.
    pub(crate) fn sealed_at(&mut self, end: Index) -> Option<&mut SealedSegmentMeta> {
        let found = self.sealed.binary_search_by_key(&end, |sealed| sealed.end.position.index);
        self.sealed.get_mut(found.ok()?)
    }

    /// Returns the first sealed segment that ends after `offset`.
    pub(crate) fn sealed_containing_offset(&self, offset: Offset) -> Option<&SealedSegmentMeta> {
        let position = self.sealed.partition_point(|sealed| sealed.end.next_offset <= offset);
        self.sealed.get(position)
    }

    /// Removes the entries after `last`, or all entries if it is `None`. If the segment that
    /// contains `last` loses entries, `shortened` is its new summary, recomputed from the remaining
    /// headers.
    pub(crate) fn truncate(
        &mut self,
        last: Option<Index>,
        shortened: Option<ActiveSegmentMeta>,
    ) -> TruncationEffect {
        let mut truncation = TruncationEffect::default();
        let next = last.map_or(Index::ZERO, Index::next);
        if let Some(active) = self.active.take_if(|active| active.first >= next) {
            truncation.remove.push((active.first, active.base_offset));
        }
        while let Some(removed) = self.sealed.pop_back_if(|sealed| sealed.first >= next) {
            truncation.remove.push((removed.first, removed.base_offset));
        }
        let Some(shortened) = shortened else { return truncation };
        truncation.shorten = Some(shortened.first);
        if self.active.is_some() {
            self.active = Some(shortened);
        } else if let Some(sealed) = shortened.seal() {
            // A sealed segment stays sealed: the next append opens a new one.
            self.sealed.pop_back();
            self.sealed.push_back(sealed.clone());
            truncation.sealed = Some(sealed);
        }
        truncation
    }

    /// Removes segments that lie wholly at or below `last`; returns their first indices, ascending.
    pub(crate) fn purge(&mut self, last: Index) -> Vec<Index> {
        let mut removed = Vec::new();
        while let Some(segment) =
            self.sealed.pop_front_if(|sealed| sealed.end.position.index <= last)
        {
            removed.push(segment.first);
        }
        let is_purged = |active: &mut ActiveSegmentMeta| match active.end {
            Some(end) => end.position.index <= last,
            None => active.first <= last,
        };
        if let Some(active) = self.active.take_if(is_purged) {
            removed.push(active.first);
        }
        removed
    }

    /// Returns the position of the last entry in any segment.
    pub(crate) fn last(&self) -> Option<Position> {
        let active = self.active.as_ref().and_then(|active| active.end);
        active.or_else(|| self.sealed.back().map(|sealed| sealed.end)).map(|end| end.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Term, codec};

    /// A row in the older format, which does not record the append time.
    const OLD_ROW: &[u8] = &[1, 1, 7, 40, 2, 9, 50, 19, 251, 44, 1, 1, 2, 9];

    #[test]
    fn old_catalogue_rows_decode_and_new_rows_store_the_append_time() {
        let position = Position::new(Term::new(2), Index::new(9));
        let mut terms = Terms::default();
        terms.push(position);
        let old = SealedSegmentMeta {
            first: Index::new(7),
            base_offset: Offset::new(40),
            end: Marker { position, next_offset: Offset::new(50) },
            max_timestamp: -10,
            bytes: 300,
            terms,
            appended_ms: None,
            batch_bytes: None,
        };
        assert_eq!(codec::encode(&SegmentRow::Sealed(old.clone())), OLD_ROW);
        assert_eq!(codec::decode::<SegmentRow>(OLD_ROW).unwrap(), SegmentRow::Sealed(old.clone()));
        let new =
            SegmentRow::Sealed(SealedSegmentMeta { appended_ms: Some(1_700_000_000_000), ..old });
        assert_eq!(codec::decode::<SegmentRow>(&codec::encode(&new)).unwrap(), new);
    }
}
