//! Segment files: each log is a chain of files of equal size, named by their first index.
//!
//! ```text
//!   <dir>/segments/<group>/<first index, 20 digits>.log    header │ frame │ frame │ … │ zeros or old
//!   <dir>/indexes/<group>/<first index>.idx    a cache (see `stored_index`)
//!   <dir>/spare/    files created in advance or kept for reuse
//!   <dir>/trash/    files to be removed
//!   <dir>/journal   writes that small barriers made durable (see `journal`)
//!
//!   create ─▶ Active ──next create seals it──▶ Sealed ──remove──▶ spare or trash
//!               ▲  └ write, cut, barrier          │ └ replace
//!               └──────────── cut ────────────────┘
//! ```
//!
//! Invariants:
//! - A group has at most one active segment, which is its last one.
//! - Data covered by a completed barrier is either read back byte for byte or reported as corrupt.
//!   It is never altered or skipped.
//! - A frame from a file's previous use, or from beyond a truncation point, is never valid.
//! - A segment has one current file. The journal never restores an earlier one, and one that a
//!   compaction has replaced is never read (see `versions`).
//! - A file stays open until its writes are synced, so that the sync reports a failed writeback.
//! - After a failed write or sync, a segment rejects both until it is recovered. Recovery rewrites
//!   all frames that are not known to have been durable.

mod active;
mod barrier;
mod batch_reads;
mod extent;
mod file;
mod frame;
mod header;
mod journal;
mod rebuild;
mod recovery;
mod replacement;
mod replay_target;
mod scan;
mod sealed;
mod search;
mod spares;
mod stored_index;
mod sync_record;
mod versions;
mod window;

pub use barrier::{Barrier, plan_barrier};
pub use frame::frame_bytes;
pub use header::HEADER_BYTES;
pub(crate) use journal::{JournalLimits, is_worth_journaling};
pub(crate) use spares::{HelperThreadMode, discard_leftovers};
pub(crate) use versions::Versions;

use super::batches::{BatchRead, ReadPlan};
use super::repair::{Rebuild, Search};
use super::{
    Engine, Frame, KnownSegmentState, LastSync, ListedSegment, NextFrames, RecoverError, SegmentId,
};
use crate::disk::{Disk, DiskFile};
use crate::finding::{Finding, Restart};
use crate::{Fault, GroupId, Header, Index, MemoryPart, Offset, StoreMemory, StoredEntry, planted};
use active::ActiveSegmentWriter;
use barrier::sync_each;
use extent::Extent;
use file::SegmentFile;
use frame::{Batches, ChecksumSeed};
use header::{FileHeader, FileHeaderOutcome};
use journal::{Journal, JournalSize};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rebuild::FileRebuild;
use recovery::{HeaderlessContents, HeaderlessFileDecision, TailRecoveryDecision};
use replacement::Replacement;
use replay_target::ReplayTarget;
use sealed::{SealedFileCache, SealedSegmentHandle, expect_header};
use search::FileSearch;
use spares::{Spare, Spares};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use stored_index::StoredIndexes;

/// The estimated memory per segment in addition to its index: two copies of its path, its slot in
/// the map, and its row in the log's catalogue.
const SEGMENT_MEMORY_BYTES: usize = 512;
/// The number of digits in a segment file's name, enough for any `u64`.
const NAME_DIGITS: usize = 20;

/// The concurrent syncs of an engine that is used without a store.
const STANDALONE_SYNCS_MAX: usize = 32;

/// The engine that keeps frames in segment files.
pub struct SegmentEngine {
    disk: Arc<dyn Disk>,
    segments_dir: PathBuf,
    segment_bytes: u64,
    slots: RwLock<BTreeMap<SegmentId, SegmentSlot>>,
    last_usage: Mutex<SlotUsage>,
    sealed_files: SealedFileCache,
    indexes: StoredIndexes,
    spares: Spares,
    journal: Journal,
    versions: Versions,
    syncs_max: usize,
}

/// A segment that was created, recovered or opened.
#[derive(Clone)]
enum SegmentSlot {
    Active(Arc<ActiveSegmentWriter>),
    Sealed(SealedSegmentHandle),
}

impl SegmentSlot {
    /// Returns the slot of the same segment after its contents or its index have changed.
    fn next_generation(&self) -> Self {
        Self::Sealed(match self {
            Self::Sealed(sealed) => sealed.next_generation(),
            // The log has sealed this segment, but has not created its successor yet.
            Self::Active(active) => Arc::clone(active).seal().next_generation(),
        })
    }
}

/// The open files and the memory of all slots.
#[derive(Clone, Copy, Default)]
struct SlotUsage {
    files: usize,
    bytes: usize,
}

impl SegmentEngine {
    /// Opens the engine in a data directory. New segment files are `segment_bytes` long.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, segment_bytes: u64) -> io::Result<Self> {
        let (helpers, memory) =
            (HelperThreadMode::Threads { syncs_max: STANDALONE_SYNCS_MAX }, StoreMemory::MAX);
        Ok(Self::open_with(disk, dir, segment_bytes, helpers, memory, Restart::default(), |_| {
            Ok(None)
        })?
        .0)
    }

    /// Opens the engine in a data directory. `helpers` specifies whether background threads do the
    /// work that is off the commit path.
    pub(crate) fn open_with(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        helpers: HelperThreadMode,
        memory: StoreMemory,
        restart: Restart,
        listed: impl Fn(SegmentId) -> io::Result<Option<ListedSegment>>,
    ) -> io::Result<(Self, Option<Finding>)> {
        let segments_dir = dir.join("segments");
        disk.create_dir(&segments_dir)?;
        let segment_bytes = segment_bytes.max(HEADER_BYTES);
        let path_of = |id| path(&segments_dir, id);
        let prepare =
            |target: ReplayTarget| target.prepare(&*disk, segment_bytes, listed(target.id)?);
        let syncs_max = helpers.syncs_max();
        let size = JournalSize::new(segment_bytes, memory);
        let journal = Journal::new(Arc::clone(&disk), dir, size, syncs_max);
        let finding = journal.open(path_of, prepare, restart)?;
        let spares = Spares::start(Arc::clone(&disk), dir, segment_bytes, helpers)?;
        disk.sync_dir(dir)?;
        // A killed process may have left the entries of group directories only in the page cache.
        // See `recover`.
        disk.sync_dir(&segments_dir)?;
        let indexes = StoredIndexes::new(Arc::clone(&disk), dir);
        indexes.remove_orphans(&segments_dir);
        let engine = Self {
            disk,
            segments_dir,
            segment_bytes,
            slots: RwLock::default(),
            last_usage: Mutex::default(),
            sealed_files: SealedFileCache::new(memory.sealed_indexes),
            indexes,
            spares,
            journal,
            versions: Versions::default(),
            syncs_max,
        };
        Ok((engine, finding))
    }

    /// Makes the engine reject the files that a compaction has replaced.
    pub(crate) fn with_versions(self, versions: Versions) -> Self {
        Self { versions, ..self }
    }

    /// Returns whether the journal exists. It may not on a full disk.
    pub(crate) fn has_journal(&self) -> bool {
        self.journal.exists()
    }

    fn group_dir(&self, group: GroupId) -> PathBuf {
        self.segments_dir.join(group.to_string())
    }

    fn path(&self, id: SegmentId) -> PathBuf {
        path(&self.segments_dir, id)
    }

    /// Returns the name under which an unusable file stays until its segment is removed.
    fn set_aside_path(&self, id: SegmentId) -> PathBuf {
        self.path(id).with_extension("log.damaged")
    }

    fn slots(&self) -> RwLockReadGuard<'_, BTreeMap<SegmentId, SegmentSlot>> {
        self.slots.read()
    }

    fn slots_mut(&self) -> RwLockWriteGuard<'_, BTreeMap<SegmentId, SegmentSlot>> {
        self.slots.write()
    }

    /// Measures the slots. While they are locked, returns the last result, because a replacement
    /// holds the lock as it waits for the disk.
    fn slot_usage(&self) -> SlotUsage {
        let mut usage = self.last_usage.lock();
        if let Some(slots) = self.slots.try_read() {
            *usage = SlotUsage { files: 0, bytes: slots.len() * SEGMENT_MEMORY_BYTES };
            for slot in slots.values() {
                if let SegmentSlot::Active(active) = slot {
                    usage.files += 1;
                    usage.bytes += active.file().index_bytes();
                }
            }
        }
        *usage
    }

    fn slot(&self, id: SegmentId) -> io::Result<SegmentSlot> {
        let slot = self.slots().get(&id).cloned();
        slot.ok_or_else(|| {
            let message = format!("{}: the segment is not open", self.path(id).display());
            io::Error::new(io::ErrorKind::NotFound, message)
        })
    }

    /// Returns the first index of the group's next segment after `id`.
    fn next_first(&self, id: SegmentId) -> Option<Index> {
        let slots = self.slots();
        let (next, _) = slots.range(id..).nth(1)?;
        (next.group == id.group).then_some(next.first)
    }

    fn segment_file(&self, id: SegmentId) -> io::Result<Arc<SegmentFile>> {
        match self.slot(id)? {
            SegmentSlot::Active(active) => Ok(Arc::clone(active.file())),
            SegmentSlot::Sealed(sealed) => self.retry_on_emfile(|| {
                let open = || {
                    self.set_aside_if_superseded(id)?;
                    sealed.open(&*self.disk, &self.indexes, self.next_first(id))
                };
                self.sealed_files.get(&sealed, open)
            }),
        }
    }

    /// Calls `inspect` with a segment's file, unless getting it could mean waiting for the disk.
    ///
    /// The slots stay locked, so `inspect` must be brief. A removal could otherwise leave this
    /// thread to close the deleted file, which frees its blocks.
    fn with_open_file<T>(
        &self,
        id: SegmentId,
        inspect: impl FnOnce(&SegmentFile) -> T,
    ) -> Option<T> {
        // Do not wait for this lock, because a replacement holds it while it waits for the disk.
        let slots = self.slots.try_read()?;
        let file = match slots.get(&id)? {
            SegmentSlot::Active(active) => Arc::clone(active.file()),
            SegmentSlot::Sealed(sealed) => self.sealed_files.cached(sealed)?,
        };
        Some(inspect(&file))
    }

    /// Runs `operation`. If it fails for lack of file descriptors, closes idle files and retries
    /// once.
    fn retry_on_emfile<T>(&self, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match operation() {
            Err(error)
                if Fault::of(&error) == Fault::NoDescriptors && self.sealed_files.close_idle() =>
            {
                operation()
            }
            outcome => outcome,
        }
    }

    fn write_frames(
        &self,
        segment: SegmentId,
        frames: &[Frame],
        batches: Batches,
    ) -> io::Result<()> {
        match self.slot(segment)? {
            SegmentSlot::Active(active) => active.write(frames, batches),
            SegmentSlot::Sealed(sealed) => {
                let path = sealed.path.display();
                let message = format!("{path}: the segment is sealed and accepts no writes");
                Err(io::Error::new(io::ErrorKind::InvalidInput, message))
            }
        }
    }

    /// Returns the files of the segments that have not been removed since they were written.
    fn dirty_files(&self, dirty: &[SegmentId]) -> io::Result<Vec<Arc<SegmentFile>>> {
        dirty.iter().filter_map(|id| none_if_missing(self.segment_file(*id)).transpose()).collect()
    }

    /// Syncs each file through the descriptor that wrote it.
    fn sync(&self, files: &[Arc<SegmentFile>]) -> io::Result<()> {
        sync_each(files, self.syncs_max, |file| {
            file.sync().map(|()| self.journal.mark_synced(file))
        })
    }

    /// Makes a segment the group's active one and seals the one before it.
    fn activate(&self, active: ActiveSegmentWriter) {
        let id = active.file().id;
        let mut sealed = None;
        let mut slots = self.slots_mut();
        for (_, slot) in slots.range_mut(SegmentId { group: id.group, first: Index::ZERO }..id) {
            if let SegmentSlot::Active(previous) = slot {
                // Keep the file open. Its last writes may still need a barrier, which must observe
                // their errors.
                self.sealed_files.insert(Arc::clone(previous.file()));
                sealed = Some(Arc::clone(previous.file()));
                *slot = SegmentSlot::Sealed(Arc::clone(previous).seal());
            }
        }
        self.sealed_files.forget(id);
        slots.insert(id, SegmentSlot::Active(Arc::new(active)));
        drop(slots);
        if let Some(sealed) = sealed {
            self.indexes.save(&sealed);
        }
    }

    fn new_writer(
        &self,
        header: FileHeader,
        file: Arc<dyn DiskFile>,
        extent: Extent,
    ) -> ActiveSegmentWriter {
        let id = header.id;
        let seed = ChecksumSeed::from_salt(header.salt);
        let file = SegmentFile::new(id, self.path(id), file, seed, extent);
        ActiveSegmentWriter::new(Arc::new(file), self.segment_bytes)
    }

    fn ensure_group_dir(&self, group: GroupId) -> io::Result<PathBuf> {
        let dir = self.group_dir(group);
        // Listing the directory takes time in proportion to the length of the log.
        let from = SegmentId { group, first: Index::ZERO };
        let has_segment =
            self.slots().range(from..).next().is_some_and(|(id, _)| id.group == group);
        if !has_segment {
            if none_if_missing(self.disk.list(&dir))?.is_none() {
                self.disk.create_dir(&dir)?;
            }
            // An earlier attempt may have created the directory and failed to sync it.
            self.disk.sync_dir(&self.segments_dir)?;
        }
        Ok(dir)
    }

    /// Reads and validates the file header. Writes a new header if the file is blank and never held
    /// durable entries.
    fn read_or_init_header(
        &self,
        id: SegmentId,
        known: KnownSegmentState,
        file: &dyn DiskFile,
    ) -> Result<FileHeader, RecoverError> {
        let contents = match FileHeader::read(file)? {
            FileHeaderOutcome::Header(header)
                if header.id == id && header.base_offset == known.base_offset =>
            {
                return Ok(header);
            }
            FileHeaderOutcome::Header(header) => HeaderlessContents::Corrupt(format!(
                "header: group {}, entry {}, base offset {} where base offset {} was expected",
                header.id.group, header.id.first, header.base_offset, known.base_offset
            )),
            FileHeaderOutcome::Blank if header::is_blank(file)? => HeaderlessContents::Blank,
            FileHeaderOutcome::Blank => {
                HeaderlessContents::Corrupt("header at byte 0: zeros".into())
            }
            FileHeaderOutcome::Corrupt(reason) => HeaderlessContents::Corrupt(reason),
        };
        match contents.decide(id.first, known.durable) {
            HeaderlessFileDecision::Reject { reason } => Err(self.corrupt(id, reason)),
            HeaderlessFileDecision::Initialize => {
                let header = FileHeader::new(id, known.base_offset);
                header.write(file)?;
                file.sync_data()?;
                Ok(header)
            }
        }
    }

    /// Replaces `error` with `NotFound` if the segment has been removed, because a read that raced
    /// with the removal does not indicate a disk fault.
    fn not_found_if_removed(&self, id: SegmentId, error: io::Error) -> io::Error {
        self.slot(id).err().unwrap_or(error)
    }

    fn corrupt(&self, id: SegmentId, reason: String) -> RecoverError {
        RecoverError::Corrupt { place: self.path(id).display().to_string(), why: reason }
    }

    fn open_file(
        &self,
        id: SegmentId,
        known: KnownSegmentState,
    ) -> Result<Arc<dyn DiskFile>, RecoverError> {
        let was_durable = known.durable.is_some_and(|durable| durable >= id.first);
        self.set_aside_if_superseded(id)?;
        match self.retry_on_emfile(|| self.disk.open(&self.path(id))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && was_durable => {
                Err(self.corrupt(id, "the file is gone, and it held durable entries".into()))
            }
            opened => Ok(opened?),
        }
    }

    fn open_if_present(&self, id: SegmentId) -> io::Result<Option<Arc<dyn DiskFile>>> {
        none_if_missing(self.retry_on_emfile(|| self.disk.open(&self.path(id))))
    }

    /// Returns the salt of the file that has the segment's name, if its header is readable.
    fn salt_on_disk(&self, id: SegmentId) -> io::Result<Option<u64>> {
        let Some(file) = self.open_if_present(id)? else { return Ok(None) };
        let header = FileHeader::read_corrected(&*file)?;
        Ok(header.filter(|header| header.id == id).map(|header| header.salt))
    }

    /// Moves a file away that a compaction has replaced. The segment is then missing, and is
    /// healed.
    fn set_aside_if_superseded(&self, id: SegmentId) -> io::Result<()> {
        if planted!(CompactionUndone) {
            return Ok(());
        }
        // The row is read first, because a compaction writes it after its file is in place.
        let Some(oldest) = self.versions.oldest(id)? else { return Ok(()) };
        if !self.salt_on_disk(id)?.is_some_and(|salt| versions::is_superseded(salt, oldest)) {
            return Ok(());
        }
        let (path, aside) = (self.path(id), self.set_aside_path(id));
        let (from, to) = (path.display(), aside.display());
        tracing::error!("{from} is a version from before a compaction; moving it to {to}");
        none_if_missing(self.disk.rename(&path, &aside)).map(drop)
    }

    /// Returns the header of a file that will replace that of the segment.
    fn next_header(&self, id: SegmentId, base_offset: Offset) -> io::Result<FileHeader> {
        let previous = self.salt_on_disk(id)?.or(self.versions.oldest(id)?);
        Ok(match previous {
            Some(salt) => FileHeader { id, base_offset, salt: salt.wrapping_add(1) },
            None => FileHeader::new(id, base_offset),
        })
    }

    /// Renames a replacement file over the segment, unless the segment was removed while the
    /// replacement was being written.
    fn install_replacement(&self, segment: SegmentId, spare: &Path) -> io::Result<()> {
        self.journal.release(segment)?;
        let mut slots = self.slots_mut();
        let Some(slot) = slots.get_mut(&segment) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let path = self.path(segment);
        self.disk.rename(spare, &path)?;
        // Readers that hold the old file continue to use it, but it is never opened again.
        *slot = slot.next_generation();
        drop(slots);
        self.sealed_files.forget(segment);
        self.indexes.remove(segment);
        self.disk.sync_dir(&self.group_dir(segment.group))
    }

    /// Recycles the file of a removed segment, or discards it if it is still being read or is
    /// poisoned.
    fn retire_file(&self, path: &Path, file: Arc<SegmentFile>) -> io::Result<Option<Spare>> {
        match Arc::into_inner(file).filter(|file| file.check_health().is_ok()) {
            // A file that still has a reader, or whose state is unknown, must not be overwritten.
            None => self.spares.discard(path).map(|()| None),
            Some(file) => self.spares.recycle(path, file.file),
        }
    }

    /// Scans a segment that was not sealed, repairs its tail and opens it for writing.
    fn scan_and_activate(
        &self,
        segment: SegmentId,
        known: KnownSegmentState,
    ) -> Result<Vec<Header>, RecoverError> {
        let file = self.open_file(segment, known)?;
        // A process that was killed while creating the segment may have left its directory entry
        // only in the page cache.
        self.disk.sync_dir(&self.group_dir(segment.group))?;
        let header = self.read_or_init_header(segment, known, &*file)?;
        self.journal.recover(segment, &*file)?;
        let seed = ChecksumSeed::from_salt(header.salt);
        let scan = scan::scan(&*file, seed, segment.first, known)?;
        let decision = scan.observations.decide();
        // Restore the full length durably, but only for an intact file, because `has_lost_end` uses
        // the length of a damaged one as evidence.
        if file.len()? < self.segment_bytes && decision == TailRecoveryDecision::Intact {
            file.set_len(self.segment_bytes)?;
            file.sync_data()?;
        }
        let end = scan.extent.end.position;
        let active = self.new_writer(header, file, scan.extent);
        match decision {
            TailRecoveryDecision::Intact => {}
            TailRecoveryDecision::Truncate { after } => {
                let path = active.file().path.display();
                let later = scan.observations.has_later_frames;
                let stop = scan.observations.stop;
                tracing::warn!(%path, byte = end, ?after, ?stop, later, "truncating a torn tail");
                active.truncate_to_extent()?;
            }
            TailRecoveryDecision::Reject { reason } => {
                return Err(self.corrupt(segment, format!("frame at byte {end}: {reason}")));
            }
        }
        if scan.unclaimed_position < end {
            active.rewrite_from(scan.unclaimed_position)?;
        }
        self.activate(active);
        Ok(scan.headers)
    }
}

impl Engine for SegmentEngine {
    fn segments(&self, group: GroupId) -> io::Result<Vec<SegmentId>> {
        let paths = none_if_missing(self.disk.list(&self.group_dir(group)))?.unwrap_or_default();
        let first_indexes = paths.iter().filter_map(|path| parse_number(path.file_stem()));
        Ok(first_indexes.map(|first| SegmentId { group, first: Index::new(first) }).collect())
    }

    fn groups(&self) -> io::Result<Vec<GroupId>> {
        let mut groups = Vec::new();
        for path in self.disk.list(&self.segments_dir)? {
            if let Some(group) = parse_number(path.file_name())
                && !self.disk.list(&path)?.is_empty()
            {
                groups.push(GroupId::new(group));
            }
        }
        groups.sort_unstable();
        Ok(groups)
    }

    fn create(&self, segment: SegmentId, base_offset: Offset) -> io::Result<()> {
        let path = self.path(segment);
        if none_if_missing(self.retry_on_emfile(|| self.disk.open(&path)))?.is_some() {
            let message = format!("{}: exists", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
        }
        // A truncation, or the removal of an earlier replica, may have freed this name in this lap.
        self.journal.release(segment)?;
        let group_dir = self.ensure_group_dir(segment.group)?;
        let spare = self.retry_on_emfile(|| self.spares.take())?;
        let header = FileHeader::new(segment, base_offset);
        let installed = header
            .write(&*spare.file)
            .and_then(|()| spare.file.sync_data())
            .and_then(|()| self.disk.rename(&spare.path, &path));
        if installed.is_err() {
            none_if_missing(self.spares.discard(&spare.path))?;
        }
        installed?;
        self.disk.sync_dir(&group_dir)?;
        self.activate(self.new_writer(header, spare.file, Extent::empty(segment.first)));
        Ok(())
    }

    fn recover(
        &self,
        segment: SegmentId,
        known: KnownSegmentState,
    ) -> Result<Vec<Header>, RecoverError> {
        self.scan_and_activate(segment, known)
    }

    fn open_sealed(&self, segment: SegmentId, base_offset: Offset) -> Result<(), RecoverError> {
        // The segment was durable when it was sealed, so a missing file is corruption.
        let known = KnownSegmentState { base_offset, durable: Some(segment.first) };
        let file = self.open_file(segment, known)?;
        self.read_or_init_header(segment, known, &*file)?;
        let sealed = SealedSegmentHandle::new(segment, self.path(segment));
        // If the log is being reopened, drop the file handle cached from before.
        self.sealed_files.forget(segment);
        self.slots_mut().insert(segment, SegmentSlot::Sealed(sealed));
        Ok(())
    }

    fn write(&self, segment: SegmentId, frames: &[Frame]) -> io::Result<()> {
        self.write_frames(segment, frames, Batches::Unverified)
    }

    fn write_verified(&self, segment: SegmentId, frames: &[Frame]) -> io::Result<()> {
        self.write_frames(segment, frames, Batches::Verified)
    }

    fn barrier(&self, dirty: &[SegmentId]) -> io::Result<()> {
        self.shared_barrier(dirty)?;
        while self.upkeep() {}
        Ok(())
    }

    fn shared_barrier(&self, dirty: &[SegmentId]) -> io::Result<()> {
        let files = self.dirty_files(dirty)?;
        if files.is_empty() || self.journal.try_commit(&files)? {
            return Ok(());
        }
        self.sync(&files)
    }

    fn direct_barrier(&self, dirty: &[SegmentId]) -> io::Result<()> {
        self.sync(&self.dirty_files(dirty)?)
    }

    fn needs_upkeep(&self) -> bool {
        self.journal.is_lap_closed()
    }

    fn upkeep(&self) -> bool {
        self.journal.advance_closed_lap()
    }

    fn cut(&self, segment: SegmentId, last: Option<Index>) -> io::Result<()> {
        self.journal.settle(&*self.segment_file(segment)?)?;
        match self.slot(segment)? {
            SegmentSlot::Active(active) => active.truncate(last),
            SegmentSlot::Sealed(_) => {
                let active =
                    ActiveSegmentWriter::new(self.segment_file(segment)?, self.segment_bytes);
                active.truncate(last)?;
                self.activate(active);
                Ok(())
            }
        }
    }

    fn replace(&self, segment: SegmentId, frames: NextFrames<'_>) -> io::Result<()> {
        let previous = self.segment_file(segment)?;
        let outcome = FileHeader::read(&*previous.file)?;
        let header = expect_header(&outcome, segment, &previous.path)?;
        let header = FileHeader { salt: header.salt.wrapping_add(1), ..header };
        let next = previous.with_extent(|extent| extent.end.index);
        let spare = self.spares.create_empty()?;
        let replaced = Replacement::begin(&spare, header)
            .and_then(|replacement| replacement.fill(frames, next))
            .and_then(|()| self.install_replacement(segment, &spare.path));
        if replaced.is_err() {
            // The spare may already have been renamed into place, or removed with its group.
            none_if_missing(self.spares.discard(&spare.path))?;
        }
        replaced.and_then(|()| self.versions.supersede_before(segment, header.salt))
    }

    fn remove(&self, segment: SegmentId) -> io::Result<()> {
        let _removal = self.journal.forget(|id| id == segment);
        let slot = self.slots_mut().remove(&segment);
        let open = self.sealed_files.forget(segment);
        self.indexes.remove(segment);
        let path = self.path(segment);
        let retired = match (slot, open) {
            (Some(SegmentSlot::Active(active)), _) => {
                let file = Arc::clone(active.file());
                drop(active);
                self.retire_file(&path, file)
            }
            (_, Some(file)) => self.retire_file(&path, file),
            (_, None) => self.disk.open(&path).and_then(|file| self.spares.recycle(&path, file)),
        };
        let spare = none_if_missing(retired)?.flatten();
        drop(self.disk.remove(&self.set_aside_path(segment)));
        // An earlier attempt may have moved the file and failed to sync the directory.
        let synced = none_if_missing(self.disk.sync_dir(&self.group_dir(segment.group)));
        if let Some(spare) = spare {
            // The next start removes a spare that remains.
            drop(if synced.is_ok() {
                self.spares.put(spare)
            } else {
                self.spares.discard(&spare.path)
            });
        }
        synced.and_then(|_| self.versions.remove(segment))
    }

    fn remove_group(&self, group: GroupId) -> io::Result<()> {
        let _removal = self.journal.forget(|id| id.group == group);
        self.slots_mut().retain(|id, _| {
            if id.group == group {
                self.sealed_files.forget(*id);
            }
            id.group != group
        });
        // Indexes that remain are removed at the next start.
        drop(self.spares.discard(&self.indexes.group_dir(group)));
        none_if_missing(self.spares.discard(&self.group_dir(group)))?;
        // Sync even if the directory was gone. After a failed sync, a power cut could otherwise
        // bring the segments back without the rows that the caller deletes next.
        self.disk.sync_dir(&self.segments_dir)?;
        self.versions.remove_group(group)
    }

    fn read(
        &self,
        segment: SegmentId,
        from: Index,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        let read = self.segment_file(segment).and_then(|file| file.read(from, bytes_max));
        read.map_err(|error| self.not_found_if_removed(segment, error))
    }

    fn headers(
        &self,
        segment: SegmentId,
        from: Index,
        count_max: usize,
    ) -> io::Result<Vec<Header>> {
        let read = self.segment_file(segment).and_then(|file| file.headers(from, count_max));
        read.map_err(|error| self.not_found_if_removed(segment, error))
    }

    fn find(&self, segment: SegmentId, entries: Range<Index>, offset: Offset) -> io::Result<Index> {
        let found = self.segment_file(segment).and_then(|file| file.find(offset));
        Ok(found.map_err(|error| self.not_found_if_removed(segment, error))?.unwrap_or(entries.end))
    }

    fn skip_earlier(&self, segment: SegmentId, below: Index, timestamp: i64) -> Index {
        self.segment_file(segment).map_or(segment.first, |file| file.skip_earlier(timestamp, below))
    }

    fn plan(&self, segment: SegmentId, _: Range<Index>, plan: &mut ReadPlan) -> io::Result<()> {
        let planned = self.segment_file(segment).map(|file| file.plan(plan));
        planned.map_err(|error| self.not_found_if_removed(segment, error))
    }

    fn plan_from_memory(&self, segment: SegmentId, plan: &mut ReadPlan) {
        self.with_open_file(segment, |file| file.plan(plan));
    }

    fn read_batches(
        &self,
        segment: SegmentId,
        entries: Range<Index>,
        read: &mut BatchRead,
    ) -> io::Result<()> {
        let read = self.segment_file(segment).and_then(|file| file.read_batches(entries.end, read));
        read.map_err(|error| self.not_found_if_removed(segment, error))
    }

    fn read_cached_batches(
        &self,
        segment: SegmentId,
        entries: Range<Index>,
        read: &mut BatchRead,
    ) -> io::Result<()> {
        self.with_open_file(segment, |file| file.read_batches(entries.end, read))
            .ok_or(io::ErrorKind::WouldBlock)?
    }

    fn search(self: Arc<Self>, segment: SegmentId, from: Index) -> io::Result<Search> {
        self.set_aside_if_superseded(segment)?;
        let open = |file| FileSearch::open(file, segment);
        let search = match self.open_if_present(segment)? {
            Some(file) => open(file)?,
            // A deleted file keeps its contents for as long as it is open.
            None => match self.segment_file(segment) {
                Ok(unlinked) => open(Arc::clone(&unlinked.file))?
                    // Check the seed, because an earlier version of the segment may have been
                    // copied over the file.
                    .filter(|search| search.seed() == unlinked.seed)
                    .map(FileSearch::in_need_of_rewrite),
                Err(_closed) => None,
            },
        };
        Ok(Box::new(search.map(|search| search.starting_at(from)).into_iter().flatten()))
    }

    fn rebuild(
        self: Arc<Self>,
        segment: SegmentId,
        base_offset: Offset,
    ) -> io::Result<Box<dyn Rebuild>> {
        Ok(Box::new(FileRebuild::begin(self, segment, base_offset)?))
    }

    fn reindex(&self, segment: SegmentId) {
        self.indexes.remove(segment);
        if let Some(slot) = self.slots_mut().get_mut(&segment) {
            *slot = slot.next_generation();
        }
        self.sealed_files.forget(segment);
    }

    /// A file has its header and its full length before it gets its name, and only a truncation
    /// shortens it, to the end of a frame.
    fn has_lost_end(&self, segment: SegmentId) -> io::Result<bool> {
        let Some(file) = self.open_if_present(segment)? else { return Ok(true) };
        let is_short = file.len()? < self.segment_bytes;
        match FileSearch::open(file, segment)? {
            Some(search) => Ok(is_short && search.ends_within_frame()?),
            None => Ok(true),
        }
    }

    fn last_sync(&self, segment: SegmentId) -> io::Result<LastSync> {
        match self.open_if_present(segment)? {
            Some(file)
                if FileHeader::read_corrected(&*file)?
                    .is_some_and(|header| header.id == segment) =>
            {
                sync_record::last_sync(&*file)
            }
            Some(_) | None => Ok(LastSync::default()),
        }
    }

    fn disk_bytes(&self, group: GroupId) -> io::Result<u64> {
        let mut bytes: u64 = 0;
        for segment in self.segments(group)? {
            let file = none_if_missing(self.disk.open(&self.path(segment)))?;
            bytes = bytes.saturating_add(file.map_or(Ok(0), |file| file.allocated())?);
        }
        Ok(bytes)
    }

    fn written_ms(&self, segment: SegmentId) -> io::Result<Option<i64>> {
        self.open_if_present(segment)?.map_or(Ok(None), |file| file.written_ms())
    }

    fn close(&self) -> io::Result<()> {
        self.journal.end_lap()
    }

    fn shrink(&self) {
        self.spares.shrink();
    }

    fn memory(&self) -> MemoryPart {
        let bytes = self.sealed_files.index_bytes() + self.slot_usage().bytes;
        MemoryPart::without_limit("segment_index", bytes)
    }

    fn open_files(&self) -> u64 {
        let others =
            self.sealed_files.count() + self.spares.ready_count() + self.journal.open_files();
        u64::try_from(self.slot_usage().files + others).unwrap_or(u64::MAX)
    }
}

fn path(segments_dir: &Path, id: SegmentId) -> PathBuf {
    let name = format!("{:0width$}.log", id.first.get(), width = NAME_DIGITS);
    segments_dir.join(id.group.to_string()).join(name)
}

fn none_if_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn parse_number(name: Option<&std::ffi::OsStr>) -> Option<u64> {
    name?.to_str()?.parse().ok()
}
