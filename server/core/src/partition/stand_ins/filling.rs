//! The stand-ins of one hole. They must take exactly its indexes and its offsets, because the
//! entries after it keep theirs.

use crate::loss::SKIPPED_OFFSETS;
use crate::partition::losses::Bridge;
use crate::partition::machine::Entry;
use crate::partition::transactions::OpenTransaction;
use crate::tier::Tier;
use crate::transaction::ProducerEpoch;
use bytes::Bytes;
use protocol::batch::{self, Decision, RecordBatch};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use storage::{EntryKind, Header, Index, Offset, Position, StoredEntry};

/// The most offsets that one batch can span.
const SPAN_MAX: u32 = i32::MAX.cast_unsigned();

/// A hole, and the entries that are planned for it.
#[derive(Debug, Clone, Default)]
pub struct Filling {
    pub entries: Range<u64>,
    pub offsets: Range<u64>,
    /// The offsets of the records that the hole had in packs.
    pub packed: Vec<Range<u64>>,
    /// Descriptions of the transactions whose outcome may be lost with the hole.
    pub doubts: Vec<String>,
    /// Whether more transactions may have ended in the hole than it has room for markers.
    pub is_overfull: bool,
    pub(super) header: Option<Header>,
    /// The packs, their index and the membership, by index.
    pub(super) fixed: BTreeMap<u64, (EntryKind, Bytes)>,
    pub markers: Vec<(ProducerEpoch, Decision)>,
    pub(super) opened: Vec<OpenTransaction>,
}

impl Filling {
    pub(super) fn new(entries: Range<u64>, offsets: Range<u64>, header: Option<Header>) -> Self {
        Self { entries, offsets, header, ..Self::default() }
    }

    /// Returns whether the hole replaces an unknown end, which may have had any number of entries.
    pub fn is_tail(&self) -> bool {
        self.header.is_none() && self.offsets.end - self.offsets.start == u64::from(SKIPPED_OFFSETS)
    }

    /// Returns whether the hole may have had a further entry of a kind that takes no offsets.
    pub fn may_have(&self, kind: EntryKind) -> bool {
        self.header.is_none_or(|header| header.kind == kind) && self.fits(0, 1)
    }

    /// Returns whether the hole may have had a further marker, and `commands` more entries.
    pub(super) fn may_have_marker(&self, commands: usize) -> bool {
        let marker_bytes = RecordBatch::marker(0, 0, Decision::Abort, 0).bytes().len();
        // Accept the size of a bare header too, because compaction empties commit markers.
        let has_size = |header: Header| {
            let bytes = usize::try_from(header.payload_len).unwrap_or(usize::MAX);
            [marker_bytes, batch::HEADER_BYTES].contains(&bytes)
        };
        self.header.is_none_or(has_size) && self.fits(1, commands)
    }

    fn fits(&self, more_markers: usize, more_others: usize) -> bool {
        let markers = count(self.markers.len() + more_markers);
        let Some(rest) = (self.offsets.end - self.offsets.start).checked_sub(markers) else {
            return false;
        };
        let needed =
            markers + rest.div_ceil(SPAN_MAX.into()) + count(self.fixed.len() + more_others);
        needed <= self.entries.end - self.entries.start
    }

    /// Returns the indexes that no fixed entry has.
    pub(super) fn free(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.entries.clone().filter(|index| !self.fixed.contains_key(index))
    }

    /// Returns one entry for each index: empty batches, markers, a bridge, and then blank entries.
    pub fn stand_ins(
        &self,
        position: impl Fn(Index) -> Position,
        tier: Option<&Tier>,
    ) -> impl Iterator<Item = io::Result<StoredEntry>> {
        let mut contents = self.contents(tier).into_iter();
        let mut base_offset = Offset::new(self.offsets.start);
        self.entries.clone().map(move |index| {
            let content = self.fixed.get(&index).cloned().or_else(|| contents.next());
            let (kind, mut payload) = content.unwrap_or((EntryKind::Blank, Bytes::new()));
            let mut header = Header {
                position: position(Index::new(index)),
                kind,
                base_offset,
                record_count: 0,
                max_timestamp: -1,
                payload_len: u32::try_from(payload.len()).map_err(io::Error::other)?,
            };
            if kind == EntryKind::Data {
                (header.record_count, header.max_timestamp) =
                    batch::summary(&payload).map_err(io::Error::other)?;
                payload = stamped(&payload, base_offset.get(), header.leader_epoch());
            }
            base_offset = header.next_offset();
            Ok(StoredEntry { header, payload })
        })
    }

    fn contents(&self, tier: Option<&Tier>) -> Vec<(EntryKind, Bytes)> {
        let empty = self.offsets.end - self.offsets.start - count(self.markers.len());
        let spans =
            (0..empty.div_ceil(SPAN_MAX.into())).map(|index| empty - index * u64::from(SPAN_MAX));
        let empty = spans.map(|span| RecordBatch::hole(0, capped_span(span)));
        // Sort the aborts last, so that one of them gets the hole's last offset. A replay then
        // removes the rows that the original markers have left in the index of aborts.
        let mut markers = self.markers.clone();
        markers.sort_by_key(|(_, decision)| *decision == Decision::Abort);
        let markers = markers
            .iter()
            .map(|(it, decision)| RecordBatch::marker(it.id, it.epoch, *decision, -1));
        let mut contents: Vec<_> =
            empty.chain(markers).map(|batch| (EntryKind::Data, batch.into_bytes())).collect();
        if self.may_have(EntryKind::Command) {
            let tier = tier.map(|tier| (tier.clone(), tier.extension()));
            let bridge = Entry::Bridge(Bridge { opened: self.opened.clone(), tier });
            contents.push((EntryKind::Command, storage::codec::encode(&bridge).into()));
        }
        contents
    }
}

pub(super) fn capped_span(offsets: u64) -> u32 {
    u32::try_from(offsets).unwrap_or(SPAN_MAX).min(SPAN_MAX)
}

/// Returns a batch with the fields that the log assigns.
pub(super) fn stamped(payload: &[u8], base_offset: u64, leader_epoch: i32) -> Bytes {
    let prefix = batch::stamped_prefix(payload, base_offset.cast_signed(), leader_epoch);
    [&prefix, payload.get(prefix.len()..).unwrap_or_default()].concat().into()
}

fn count(items: usize) -> u64 {
    u64::try_from(items).unwrap_or(u64::MAX)
}
