//! One pass over the intact entries around some holes.

use super::crossings::{Tracker, Unfinished};
use super::filling::Filling;
use super::outcomes::{self, Evidence};
use super::packs;
use crate::partition::aborts::AbortIndex;
use crate::partition::copied::COPIED_SEQUENCE;
use crate::partition::machine::{Entry, transactions_in};
use crate::transaction::ProducerEpoch;
use bytes::Bytes;
use protocol::batch::{self, RecordBatch};
use raft::Captured;
use std::io;
use storage::pack::{self, PackIndex};
use storage::{EntryKind, StoredEntry};

pub(super) struct Survey {
    holes: Vec<Filling>,
    tracker: Tracker,
    /// The index and the offset after the last entry or hole.
    next: (u64, u64),
    /// The last intact membership, and the number of holes before it.
    membership: (Bytes, usize),
}

impl Survey {
    pub(super) fn new(before: &Captured, holes: Vec<Filling>) -> io::Result<Self> {
        let mut tracker = Tracker::default();
        for transaction in unfinished(before)? {
            tracker.admit(transaction);
        }
        let next = (before.next_index.get(), before.next_offset.get());
        Ok(Self { holes, tracker, next, membership: (before.membership.clone(), 0) })
    }

    pub(super) fn follow(&mut self, entry: &StoredEntry) -> io::Result<()> {
        let StoredEntry { header, payload } = entry;
        let index = header.position.index.get();
        self.pass_holes(index, header.base_offset.get());
        // The cache of a running log may still have a part of a hole.
        if index < self.next.0 {
            return Ok(());
        }
        self.next = (index + 1, header.next_offset().get());
        let tracker = &mut self.tracker;
        match header.kind {
            EntryKind::Data if batch::is_transactional(payload) => {
                let batch = RecordBatch::stored(payload.clone()).map_err(io::Error::other)?;
                let producer =
                    ProducerEpoch { id: batch.producer_id(), epoch: batch.producer_epoch() };
                let offset = header.base_offset.get();
                match batch.decision().map_err(io::Error::other)? {
                    Some(decision) => tracker.marker(producer, offset, decision),
                    None => {
                        tracker.batch(producer, offset, batch.base_sequence() == COPIED_SEQUENCE);
                    }
                }
            }
            EntryKind::Command => match storage::codec::decode(payload)? {
                Entry::Open(open) => tracker.admit(open.into()),
                Entry::Bridge(bridge) => {
                    for open in bridge.opened {
                        tracker.admit(open.into());
                    }
                }
                Entry::CommitCopied { below } => tracker.commit_copied(below),
                Entry::Compact(_)
                | Entry::Queue(_)
                | Entry::Tier(_)
                | Entry::ClaimIdempotencyKey(_)
                | Entry::Archive(_)
                | Entry::Adopt(_) => {}
            },
            EntryKind::Membership => self.membership = (payload.clone(), tracker.holes),
            // Replace the lost packs of every index, because a replay activates each index in turn.
            EntryKind::Trim if pack::is_index(header.kind, payload) => {
                let index = PackIndex::decode(payload)?;
                self.holes.iter_mut().try_for_each(|hole| packs::replace(&index, hole))?;
            }
            EntryKind::Data | EntryKind::Trim | EntryKind::Blank => {}
        }
        Ok(())
    }

    /// Passes the holes before an entry. Missing entries that no read has met yet become one too.
    fn pass_holes(&mut self, index: u64, offset: u64) {
        loop {
            let hole = self.holes.get(self.tracker.holes).filter(|it| it.entries.start <= index);
            let end = hole.map_or((index, offset), |it| (it.entries.start, it.offsets.start));
            if self.next.0 < end.0 {
                let unlisted = Filling::new(self.next.0..end.0, self.next.1..end.1, None);
                self.holes.insert(self.tracker.holes, unlisted);
                self.next = end;
            } else if let Some(hole) = hole {
                self.next = (hole.entries.end, hole.offsets.end);
            } else {
                return;
            }
            self.tracker.holes += 1;
        }
    }

    pub(super) fn has_membership(&self) -> bool {
        !self.membership.0.is_empty()
    }

    /// Puts the membership that must hold after these entries into a hole, unless it is intact.
    pub(super) fn restore_membership(&mut self, expected: &Bytes) {
        let (last, holes_before) = &self.membership;
        // Use a hole after the last intact membership entry, which would override a stand-in in an
        // earlier hole.
        let mut later = self.holes.iter_mut().skip(*holes_before);
        let hole = later.find(|hole| last != expected && hole.may_have(EntryKind::Membership));
        if let Some(hole) = hole {
            let index = hole.free().next();
            hole.fixed
                .extend(index.map(|index| (index, (EntryKind::Membership, expected.clone()))));
        }
    }

    /// Completes the stand-ins. `after` is the state after the entries, if it is known.
    pub(super) fn finish(
        mut self,
        after: Option<&Captured>,
        aborts: &AbortIndex,
    ) -> io::Result<Vec<Filling>> {
        let still_open = after.map(unfinished).transpose()?;
        if let Some(after) = after {
            self.pass_holes(after.next_index.get(), after.next_offset.get());
        }
        // Open transactions also cross the holes that no intact entry follows.
        self.tracker.holes = self.holes.len();
        let crossings = self.tracker.finish(still_open.as_deref().unwrap_or_default());
        // The state store keeps the order of writes, so the index of aborts is complete up to its
        // last stored row.
        let indexed_below = match after {
            Some(after) => after.next_offset.get(),
            None => aborts.stored_end(self.holes.first().map_or(0, |hole| hole.offsets.start))?,
        };
        let mut evidence = Evidence { indexed_below, still_open, ..Evidence::default() };
        for before in crossings.iter().filter_map(|it| it.before.as_ref()) {
            let Some((_, last)) = before.batches else { continue };
            let mut aborted = aborts.overlapping(last..last + 1)?.into_iter();
            let own = aborted.find(|it| it.producer_id == before.producer.id);
            evidence.aborted.extend(own.map(|it| (last, it.marker_offset)));
        }
        outcomes::decide(&crossings, &evidence, &mut self.holes);
        Ok(self.holes)
    }
}

fn unfinished(state: &Captured) -> io::Result<Vec<Unfinished>> {
    let (open, copied) = transactions_in(&state.machine)?;
    let copied = copied.open().iter().map(|(id, span)| Unfinished {
        producer: ProducerEpoch { id: *id, epoch: span.epoch },
        batches: Some((span.first_offset, span.first_offset)),
        admission: None,
        is_copied: true,
    });
    Ok(open.into_iter().map(Unfinished::from).chain(copied).collect())
}
