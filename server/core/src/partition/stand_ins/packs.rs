//! The stand-ins for lost [packs](storage::pack), and for a lost index of them.

use super::filling::{Filling, capped_span, stamped};
use protocol::batch::RecordBatch;
use std::io;
use std::ops::Range;
use storage::pack::{self, PackIndex, PackSummary};
use storage::{EntryKind, Index, Offset, StoredEntry, Term};

/// Returns the index and the offsets of each pack among `entries`.
pub(super) fn within(index: &PackIndex, entries: &Range<u64>) -> Vec<(u64, Range<u64>)> {
    let starts = [index.start()].into_iter().chain(index.packs().iter().map(|it| it.end));
    let packs = index.packs().iter().zip(starts);
    let packs = packs.map(|(pack, start)| (pack.index.get(), start.get()..pack.end.get()));
    packs.filter(|(at, _)| entries.contains(at)).collect()
}

/// Replaces the packs of `index` in a hole with packs that have no records.
pub(super) fn replace(index: &PackIndex, hole: &mut Filling) -> io::Result<()> {
    for (at, offsets) in within(index, &hole.entries) {
        let epoch = index.epochs().iter().rfind(|(_, start)| start.get() < offsets.end);
        // Keep the empty batch within one epoch, because a copy checks a batch's epoch against that
        // of its first offset.
        let first = epoch.map_or(0, |(_, start)| start.get()).max(offsets.start);
        let epoch = epoch.map_or(-1, |(term, _)| i32::try_from(term.get()).unwrap_or(i32::MAX));
        let span = capped_span(offsets.end - first);
        let empty =
            stamped(RecordBatch::hole(0, span).bytes(), offsets.end - u64::from(span), epoch);
        let empty = RecordBatch::stored(empty).map_err(io::Error::other)?;
        hole.fixed.insert(at, (EntryKind::Trim, pack::encode(&[empty])));
        hole.packed.push(offsets);
    }
    Ok(())
}

/// The intact packs of the last repack so far, from which its index is rebuilt.
#[derive(Default)]
pub(super) struct LastRepack {
    /// The index after the last entry of an earlier repack.
    from: u64,
    /// Each pack with the offset of its first batch.
    packs: Vec<(PackSummary, u64)>,
    epochs: Vec<(Term, Offset)>,
}

impl LastRepack {
    pub(super) fn follow(&mut self, entry: &StoredEntry) -> io::Result<()> {
        let StoredEntry { header, payload } = entry;
        let index = header.position.index;
        if pack::is_index(header.kind, payload) {
            *self = Self { from: index.next().get(), ..Self::default() };
        }
        if !pack::is_pack(header.kind, payload) {
            return Ok(());
        }
        let batches = pack::decode(payload)?;
        let first = batches.first().map_or(0, |batch| batch.base_offset().cast_unsigned());
        // A pack that overlaps the previous one begins a new attempt to repack, because every
        // attempt starts at the start of the log.
        if let Some((last, _)) = self.packs.last().filter(|(last, _)| first < last.end.get()) {
            *self = Self { from: last.index.next().get(), ..Self::default() };
        }
        for batch in &batches {
            let term = Term::new(u64::try_from(batch.leader_epoch()).unwrap_or(0));
            if self.epochs.last().is_none_or(|(last, _)| *last < term) {
                self.epochs.push((term, Offset::new(batch.base_offset().cast_unsigned())));
            }
        }
        self.packs.push((PackSummary::new(index, &batches, None), first));
        Ok(())
    }

    /// Returns the index for the entry `at`, unless it has nothing to cover. It lists a pack in one
    /// of `holes` wherever records may be missing. The log has entries of their own for the offsets
    /// from `purged_end` on.
    pub(super) fn into_index(
        self,
        at: u64,
        purged_end: u64,
        holes: &[Filling],
    ) -> io::Result<Option<PackIndex>> {
        let mut listed: Vec<PackSummary> = Vec::new();
        let intact = self.packs.into_iter().map(|(pack, first)| (Some(pack), first));
        for (pack, first) in intact.chain([(None, purged_end)]) {
            let after = listed.last().map_or(self.from, |last| last.index.next().get());
            let between = after..pack.map_or(at, |pack| pack.index.get());
            let candidates = holes.iter().filter(|hole| hole.may_have(EntryKind::Trim));
            let lost = candidates.flat_map(Filling::free).rfind(|index| between.contains(index));
            if let Some(lost) = lost.filter(|_| listed.last().map_or(0, |it| it.end.get()) < first)
            {
                let end = [RecordBatch::hole(first.cast_signed() - 1, 1)];
                listed.push(PackSummary::new(Index::new(lost), &end, None));
            }
            listed.extend(pack);
        }
        (!listed.is_empty()).then(|| PackIndex::new(Offset::ZERO, listed, self.epochs)).transpose()
    }
}
