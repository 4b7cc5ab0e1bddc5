//! The state of the simulated machine behind the faulty disk: directory entries, files, power and
//! scheduled faults.

use super::chance::SeededRng;
use super::file_state::FileState;
use super::names::{DirEntryChange, DirEntryKind, FileId};
use super::{SyncCounts, path_error, to_u64, to_usize};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Power {
    #[default]
    On,
    Off,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum SyncBehavior {
    #[default]
    Honored,
    Ignored,
}

#[derive(Default)]
pub(super) struct SimulatedMachine {
    pub(super) seed: u64,
    pub(super) power: Power,
    /// The number of calls that succeed before the power goes off.
    pub(super) calls_remaining: Option<u32>,
    pub(super) is_mount: bool,
    pub(super) entries: BTreeMap<PathBuf, DirEntryKind>,
    durable_entries: BTreeMap<PathBuf, DirEntryKind>,
    pub(super) pending: Vec<DirEntryChange>,
    pub(super) files: HashMap<FileId, FileState>,
    pub(super) next_id: FileId,
    pub(super) syncs: SyncBehavior,
    pub(super) failing_syncs: u32,
    pub(super) sync_delay: Duration,
    pub(super) size: Option<u64>,
    pub(super) free_bytes: Option<u64>,
    pub(super) inodes: Option<crate::disk::Inodes>,
    /// The number of open handles, which `open_files_max` limits.
    pub(super) open_files: u64,
    pub(super) open_files_max: Option<u64>,
    pub(super) failing_reads: u32,
    pub(super) short_write: Option<usize>,
    pub(super) counts: SyncCounts,
    pub(super) reads: u64,
}

impl SimulatedMachine {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Counts a call against `calls_remaining`, and fails if the power is off.
    pub(super) fn count_call(&mut self) -> io::Result<()> {
        if let Some(remaining) = &mut self.calls_remaining {
            match remaining.checked_sub(1) {
                Some(next) => *remaining = next,
                None => self.power = Power::Off,
            }
        }
        match self.power {
            Power::On => Ok(()),
            Power::Off => Err(io::Error::new(io::ErrorKind::BrokenPipe, "the power was cut")),
        }
    }

    /// Checks that `dir` is a directory. The root always exists.
    pub(super) fn check_dir(&self, dir: &Path) -> io::Result<()> {
        match self.entries.get(dir) {
            Some(DirEntryKind::Dir) => Ok(()),
            Some(DirEntryKind::File(_)) => Err(path_error(io::ErrorKind::NotADirectory, dir)),
            None if dir.parent().is_none() => Ok(()),
            None => Err(path_error(io::ErrorKind::NotFound, dir)),
        }
    }

    pub(super) fn check_parent(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), |parent| self.check_dir(parent))
    }

    pub(super) fn file_at(&self, path: &Path) -> io::Result<FileId> {
        match self.entries.get(path) {
            Some(DirEntryKind::File(id)) => Ok(*id),
            Some(DirEntryKind::Dir) => Err(path_error(io::ErrorKind::IsADirectory, path)),
            None => Err(path_error(io::ErrorKind::NotFound, path)),
        }
    }

    pub(super) fn change(&mut self, change: DirEntryChange) {
        change.apply(&mut self.entries);
        self.pending.push(change);
    }

    pub(super) fn persist_entries(&mut self, count: usize) {
        for change in self.pending.drain(..count) {
            change.apply(&mut self.durable_entries);
        }
    }

    pub(super) fn inject_sync_fault(&mut self) -> io::Result<()> {
        match self.failing_syncs.checked_sub(1) {
            None => Ok(()),
            Some(remaining) => {
                self.failing_syncs = remaining;
                Err(Errno::IO.into())
            }
        }
    }

    /// Returns the space that the files with a name take.
    pub(super) fn used_bytes(&self) -> u64 {
        let files = self.entries.values().filter_map(|entry| self.files.get(&entry.file()?));
        files.map(|file| file.reserved.max(to_u64(file.volatile.len()))).sum()
    }

    /// Consumes free space for a preallocation.
    pub(super) fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        match &mut self.free_bytes {
            Some(space) if *space < bytes => Err(Errno::NOSPC.into()),
            Some(space) => {
                *space -= bytes;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Counts an open file.
    pub(super) fn count_open_file(&mut self) -> io::Result<()> {
        if self.open_files_max.is_some_and(|limit| self.open_files >= limit) {
            return Err(Errno::MFILE.into());
        }
        self.open_files += 1;
        Ok(())
    }

    pub(super) fn inject_read_fault(&mut self) -> io::Result<()> {
        match self.failing_reads.checked_sub(1) {
            None => Ok(()),
            Some(remaining) => {
                self.failing_reads = remaining;
                Err(Errno::IO.into())
            }
        }
    }

    /// Returns how many bytes of a write are stored, and the result to return to the writer.
    pub(super) fn admit_write(&mut self, len: usize) -> (usize, io::Result<()>) {
        if let Some(short) = self.short_write.take() {
            return (short.min(len), Err(Errno::IO.into()));
        }
        let Some(space) = self.free_bytes else { return (len, Ok(())) };
        let requested = to_u64(len);
        self.free_bytes = Some(space.saturating_sub(requested));
        if requested <= space { (len, Ok(())) } else { (to_usize(space), Err(Errno::NOSPC.into())) }
    }

    /// Returns the machine as the next process sees it after a kill. Unlinked files are dropped,
    /// unless a power loss could still restore their directory entries.
    pub(super) fn after_kill(&mut self) -> Self {
        let linked = self.entries.values().chain(self.durable_entries.values());
        let pending = self.pending.iter().filter_map(DirEntryChange::added);
        let reachable: BTreeSet<FileId> =
            linked.chain(pending).filter_map(DirEntryKind::file).collect();
        let mut files = std::mem::take(&mut self.files);
        files.retain(|id, _| reachable.contains(id));
        Self {
            seed: SeededRng::new(self.seed, &"kill").next(),
            is_mount: self.is_mount,
            entries: std::mem::take(&mut self.entries),
            durable_entries: std::mem::take(&mut self.durable_entries),
            pending: std::mem::take(&mut self.pending),
            files,
            next_id: self.next_id,
            size: self.size,
            free_bytes: self.free_bytes,
            inodes: self.inodes,
            ..Self::default()
        }
    }

    /// Returns the machine after a power loss. The random choices for a file depend only on the
    /// seed and its path, not on other files.
    pub(super) fn after_power_cut(&self) -> Self {
        let mut entries = self.durable_entries.clone();
        let mut rng = SeededRng::new(self.seed, &"names");
        let kept = rng.below(self.pending.len() + 1);
        for change in self.pending.iter().take(kept) {
            change.apply(&mut entries);
        }
        let mut files = HashMap::new();
        for (path, node) in &entries {
            if let DirEntryKind::File(id) = node {
                let file = self.files.get(id).expect("every directory entry has a file");
                let image = file.after_power_cut(&mut SeededRng::new(self.seed, path));
                files.insert(*id, FileState::durable(image));
            }
        }
        Self {
            seed: rng.next(),
            size: self.size,
            is_mount: self.is_mount,
            durable_entries: entries.clone(),
            entries,
            files,
            next_id: self.next_id,
            ..Self::default()
        }
    }
}
