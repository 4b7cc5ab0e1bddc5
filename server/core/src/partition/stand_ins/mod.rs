//! Plans the *stand-ins* that replace lost entries of a partition's log.
//!
//! ```text
//!   checkpoint ── entries ── hole ── entries ── hole ── entries ── checkpoint, or the log's end
//! ```
//!
//! The holes between two checkpoints are planned together, from both states, the intact entries and
//! the index of aborts. Everything here blocks on the disk, and needs no open log.

mod crossings;
mod filling;
mod outcomes;
mod packs;
mod survey;
#[cfg(test)]
mod tests;

pub use filling::Filling;

use super::aborts::AbortIndex;
use crate::loss::{LostPart, SKIPPED_OFFSETS, merged};
use bytes::Bytes;
use packs::LastRepack;
use raft::{Captured, GroupId};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use storage::damage::Damage;
use storage::pack::PackIndex;
use storage::{EntryKind, Index, Remains, Store, StoredEntry};
use survey::Survey;

/// A replica with lost entries.
pub struct DamagedReplica {
    pub store: Store,
    pub group: GroupId,
    pub damage: Damage,
    /// Its state, if it is running.
    pub running: Option<Captured>,
    /// Its packs, if it is running.
    pub packs: Option<Arc<PackIndex>>,
    /// The membership entry that the metadata implies.
    pub membership: Bytes,
    /// Whether a move is in progress, so that the log may rightly have another membership.
    pub is_moving: bool,
    pub has_queues: bool,
}

/// Adjacent holes, which are discarded together.
#[derive(Debug, Clone)]
pub struct LostRun {
    pub entries: Range<u64>,
    /// The offset at which they lie in the log.
    pub offset: u64,
    pub parts: Vec<LostPart>,
}

/// The stand-ins for one hole.
pub struct Planned {
    pub filling: Filling,
    /// Whether the replica has a state that includes the effects of the lost entries.
    pub was_applied: bool,
}

impl DamagedReplica {
    /// Returns the losses, in the order of the log.
    pub fn runs(&self) -> io::Result<Vec<LostRun>> {
        let mut runs: Vec<LostRun> = Vec::new();
        for hole in self.holes_with_packs()? {
            let offset = hole.offsets.start;
            let own = if hole.is_tail() { offset..u64::MAX } else { hole.offsets };
            let new = LostRun { entries: hole.entries.clone(), offset, parts: Vec::new() };
            let mut run = runs.pop_if(|run| run.entries.end == hole.entries.start).unwrap_or(new);
            let earlier = run.parts.drain(..).map(|part| part.offsets);
            let mut offsets = merged(earlier.chain(hole.packed).chain([own]));
            if offsets.is_empty() {
                // Add an empty part for entries without offsets, because a loss is identified by
                // its parts.
                offsets.push(offset..offset);
            }
            run.parts = offsets.into_iter().map(|offsets| LostPart { offsets }).collect();
            run.entries.end = hole.entries.end;
            runs.push(run);
        }
        Ok(runs)
    }

    /// Plans the holes whose first index is selected.
    pub fn plan(&self, is_selected: impl Fn(u64) -> bool) -> io::Result<Vec<Planned>> {
        let mut planned = Vec::new();
        let mut holes = self.holes_with_packs()?;
        while let Some(hole) = holes.iter().find(|hole| is_selected(hole.entries.start)) {
            let (before, after) = self.states_around(&hole.entries)?;
            let end = after.as_ref().map_or(u64::MAX, |it| it.next_index.get());
            let entries = before.next_index.get()..end;
            // Unselected holes are surveyed too, because a transaction may have ended in any of
            // them.
            let within = holes.extract_if(.., |it| entries.contains(&it.entries.start)).collect();
            let mut survey = Survey::new(&before, within)?;
            self.visit(entries, |entry| survey.follow(entry))?;
            match &after {
                Some(after) => survey.restore_membership(&after.membership),
                None if self.is_moving && survey.has_membership() => {}
                None => survey.restore_membership(&self.membership),
            }
            let aborts =
                AbortIndex::new(self.store.state().clone(), self.group, u64::MAX, Arc::default());
            let fillings = survey.finish(after.as_ref(), &aborts)?.into_iter();
            let fillings = fillings.filter(|it| is_selected(it.entries.start));
            planned
                .extend(fillings.map(|filling| Planned { filling, was_applied: after.is_some() }));
        }
        Ok(planned)
    }

    /// Returns the holes, with the stand-ins for the active packs and their index.
    fn holes_with_packs(&self) -> io::Result<Vec<Filling>> {
        let mut holes = holes_of(&self.damage);
        let Some(at) = self.remains().pack_index()?.map(|position| position.index.get()) else {
            return Ok(holes);
        };
        let set_entry = |holes: &mut [Filling], entry| {
            let hole = holes.iter_mut().find(|hole| hole.entries.contains(&at));
            hole.map(|hole| hole.fixed.insert(at, entry)).is_some()
        };
        // Reserve the entry of the pack index with a blank one, which stays if the index cannot be
        // rebuilt.
        let is_lost = set_entry(&mut holes, (EntryKind::Blank, Bytes::new()));
        let mut index = self.packs.as_deref().cloned();
        if index.is_none() && is_lost {
            let purged = self.remains().purged()?;
            let mut repack = LastRepack::default();
            self.visit(purged.map_or(0, |it| it.first_kept().get())..at, |entry| {
                repack.follow(entry)
            })?;
            index = repack.into_index(at, purged.map_or(0, |it| it.next_offset.get()), &holes)?;
        } else if index.is_none() {
            self.visit(at..at + 1, |entry| {
                index = PackIndex::decode(&entry.payload).ok();
                Ok(())
            })?;
        }
        if let Some(index) = index {
            set_entry(&mut holes, (EntryKind::Trim, index.encode()));
            holes.iter_mut().try_for_each(|hole| packs::replace(&index, hole))?;
        }
        Ok(holes)
    }

    /// Returns the last known state before some entries, and the first one after them.
    fn states_around(&self, entries: &Range<u64>) -> io::Result<(Captured, Option<Captured>)> {
        let indexes = self.remains().checkpoints()?;
        let load = |index: &Index| {
            let stored = self.remains().checkpoint(*index).transpose()?;
            Some(stored.and_then(|bytes| Captured::decode(&bytes)))
        };
        let before = indexes.iter().rev().filter(|it| it.get() < entries.start).find_map(load);
        let after = indexes.iter().filter(|it| it.next().get() >= entries.end).find_map(load);
        let running = || self.running.clone().filter(|it| it.next_index.get() >= entries.end);
        Ok((before.transpose()?.unwrap_or_default(), after.transpose()?.or_else(running)))
    }

    /// Visits the intact entries in a range.
    fn visit(
        &self,
        entries: Range<u64>,
        mut visit: impl FnMut(&StoredEntry) -> io::Result<()>,
    ) -> io::Result<()> {
        let entries = Index::new(entries.start)..Index::new(entries.end);
        self.store.intact_entries(self.group, entries).try_for_each(|entry| visit(&entry?))
    }

    fn remains(&self) -> Remains<'_> {
        Remains::of(self.store.state(), self.group)
    }
}

/// Returns the holes of a log, including the one that a discard would make of a lost tail.
fn holes_of(damage: &Damage) -> Vec<Filling> {
    let holes = damage.holes.iter().map(|hole| {
        let entries = hole.entries.start.get()..hole.entries.end.get();
        Filling::new(entries, hole.offsets.start.get()..hole.offsets.end.get(), hole.header)
    });
    let tail = damage.tail.iter().map(|tail| {
        let entries = tail.from.get()..tail.durable.get();
        Filling::new(
            entries,
            tail.offset.get()..tail.offset.plus(SKIPPED_OFFSETS.into()).get(),
            None,
        )
    });
    holes.chain(tail).collect()
}
