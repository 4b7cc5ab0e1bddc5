//! Examines and repairs an open log, while it serves reads and appends.
//!
//! A damaged segment is sealed first, so its row in the catalogue bounds every hole, and no append
//! interferes.

use super::filling::Filling;
use super::note::DamageNote;
use super::survey::{Bounds, End, Survey};
use crate::hole::{Damage, Outline};
use crate::log::catalogue::SealedSegmentMeta;
use crate::log::summaries::forget_contents;
use crate::log::{LogCore, OpKind};
use crate::{Fault, Index, StoredEntry};
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;

impl LogCore {
    /// Finds the holes that the log had when it was last open.
    pub(in crate::log) fn restore_damage(&self) -> io::Result<()> {
        let note = DamageNote::load(&self.shared.state, self.group())?;
        let sealed = self.lock().catalogue.sealed.iter().map(|it| it.first).collect::<Vec<_>>();
        for first in sealed.into_iter().filter(|first| note.covers(*first)) {
            if self.lock().damage.is_full() {
                self.lock().damage.suspects.insert(first);
            } else if let Some(bounds) = self.sealed_bounds(first) {
                self.publish(bounds.survey(&self.shared.engine)?);
            }
        }
        Ok(())
    }

    /// Surveys the segments in which reads have failed, and returns all known holes.
    pub(crate) fn examine(self: &Arc<Self>) -> io::Result<Damage> {
        self.check()?;
        let _only_survey = self.surveying.lock();
        let suspects = self.lock().damage.suspects.clone();
        for first in suspects {
            if self.lock().damage.is_full() {
                break;
            }
            let Some(survey) = self.survey(first)? else {
                self.lock().damage.set_holes(first, Vec::new());
                continue;
            };
            if survey.has_reconstructed {
                // The segment stays a suspect if the disk has no room for its copy.
                self.install(Filling::begin(&self.shared.engine, survey)?)?;
                tracing::warn!(
                    "{}: rewrote the damaged segment {first} from its own contents",
                    self.name()
                );
            } else {
                self.publish(survey);
            }
        }
        self.save_damage()?;
        Ok(self.lock().damage.damage())
    }

    /// Rewrites the active segment if it was deleted, before closing its file loses the contents.
    pub(crate) fn restore_deleted(self: &Arc<Self>) {
        let Some(first) = self.lock().catalogue.active.as_ref().map(|it| it.first) else { return };
        if let Err(error) = self.check_present(first) {
            self.record_read_failure(first, &error);
            // After a failure, the next start finds the segment missing.
            drop(self.examine());
        }
    }

    /// Repeats a read that has met unknown damage, once the holes are known. It then either avoids
    /// them or names their offsets.
    pub(in crate::log) fn read_around_damage(
        self: &Arc<Self>,
        read: impl Fn() -> io::Result<Vec<Bytes>>,
    ) -> io::Result<Vec<Bytes>> {
        match read() {
            Err(error) if Fault::of(&error) == Fault::Damaged => {
                // The second read reports whatever the examination could not resolve.
                drop(self.examine());
                read()
            }
            outcome => outcome,
        }
    }

    pub(crate) fn outline(&self) -> Outline {
        let inner = self.lock();
        let purged = inner.purged.map(|purged| purged.position);
        Outline { purged, terms: inner.terms.as_slice().to_vec(), tail: None }
    }

    pub(crate) fn read_intact(
        self: &Arc<Self>,
        mut entries: Range<Index>,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        entries.start = entries.start.max(self.lock().first_index());
        loop {
            match self.entries(entries.clone(), bytes_max) {
                Err(error) if Fault::of(&error) == Fault::Damaged => self.examine()?,
                outcome => return outcome,
            };
            let inner = self.lock();
            let Some(hole) = inner.damage.hole_at(entries.start) else { break };
            // The cache may still have the rest of the hole.
            entries.start = hole.entries.end.min(inner.tail.first()).max(entries.start.next());
        }
        self.entries(entries, bytes_max)
    }

    pub(crate) fn begin(self: &Arc<Self>, segment: Index) -> io::Result<Option<Filling>> {
        self.survey(segment)?.map(|survey| Filling::begin(&self.shared.engine, survey)).transpose()
    }

    /// Seals and surveys a segment, unless it has been removed.
    fn survey(self: &Arc<Self>, first: Index) -> io::Result<Option<Survey>> {
        if self.lock().catalogue.active.as_ref().is_some_and(|active| active.first == first) {
            self.seal()?;
        }
        let Some(bounds) = self.sealed_bounds(first) else { return Ok(None) };
        // The catalogue is ahead of the files while a write or a truncation is queued.
        self.push_and_wait(OpKind::Sync)()?;
        bounds.survey(&self.shared.engine).map(Some)
    }

    fn sealed_bounds(&self, first: Index) -> Option<Bounds> {
        let sealed = &self.lock().catalogue.sealed;
        let found = sealed.get(sealed.binary_search_by_key(&first, |it| it.first).ok()?)?;
        Some(Bounds::of_sealed(self.group(), found))
    }

    /// Fails if a segment was purged, truncated or compacted since its survey.
    fn check_unchanged(&self, bounds: &Bounds) -> io::Result<()> {
        self.check()?;
        if self.sealed_bounds(bounds.id.first).as_ref() == Some(bounds) {
            return Ok(());
        }
        Err(io::Error::other(format!("segment {} changed during its repair", bounds.id.first)))
    }

    fn publish(&self, Survey { bounds, holes, .. }: Survey) {
        // The lock keeps a purge or a truncation from outdating the holes after the check.
        let _rows = self.lock_rows();
        if self.check_unchanged(&bounds).is_ok() {
            self.shared.engine.reindex(bounds.id);
            self.record_holes(bounds.id.first, holes);
        }
    }

    fn save_damage(&self) -> io::Result<()> {
        self.forget_repaired_damage();
        let mut note = DamageNote::default();
        self.lock().damage.segments().for_each(|segment| note.add(segment));
        note.store(&self.shared.state, self.group())
    }

    pub(crate) fn fill(&self, filling: &mut Filling, entry: StoredEntry) -> io::Result<()> {
        // Appends wait only for the entry itself, which the sled engine writes in place.
        filling.keep_below(entry.header.position.index)?;
        let _rows = self.lock_rows();
        self.check_unchanged(&filling.survey.bounds)?;
        filling.add(entry)
    }

    pub(crate) fn finish(&self, filling: Filling) -> io::Result<()> {
        let _only_survey = self.surveying.lock();
        self.install(filling)?;
        // A count may have passed over the holes in the meantime.
        forget_contents(&self.shared.state, self.group())?;
        self.save_damage()
    }

    /// Replaces a segment, and verifies the result.
    fn install(&self, mut filling: Filling) -> io::Result<()> {
        // Finish and sync the copy before taking the lock, which blocks appends.
        filling.complete()?;
        let bounds = filling.survey.bounds.clone();
        {
            let _rows = self.lock_rows();
            self.check_unchanged(&bounds)?;
            // A crash must not leave a sealed file whose row still describes an active one.
            self.shared.state.durable_flush()?;
            filling.install()?;
        }
        let survey = bounds.survey(&self.shared.engine)?;
        let updated = survey.updated_row();
        self.publish(survey);
        updated.map_or(Ok(()), |updated| self.record_rewrite(&updated))
    }
}

impl Survey {
    /// Returns the row of a sealed segment with its present sizes and terms, if it has no holes.
    pub(super) fn updated_row(&self) -> Option<SealedSegmentMeta> {
        let End::Sealed(sealed) = &self.bounds.end else { return None };
        self.holes.is_empty().then(|| SealedSegmentMeta {
            bytes: self.summary.bytes,
            terms: self.summary.terms.clone(),
            batch_bytes: Some(self.summary.batch_bytes),
            max_timestamp: self.summary.max_timestamp.max(sealed.max_timestamp),
            ..sealed.clone()
        })
    }
}
