//! The contents of one file: the page cache's view, the medium's view, and the unsynced changes
//! between them.

use super::chance::SeededRng;

/// The unit in which a write is kept, lost or torn by a power loss.
pub(super) const SECTOR_BYTES: usize = 512;

/// A change of a file that a sync makes durable.
enum FileChange {
    SetLen(usize),
    Sector { number: usize, bytes: Vec<u8> },
}

impl FileChange {
    fn apply(&self, image: &mut Vec<u8>) {
        match self {
            Self::SetLen(len) => image.resize(*len, 0),
            Self::Sector { number, bytes } => write_clipped(image, number * SECTOR_BYTES, bytes),
        }
    }
}

fn write_clipped(image: &mut [u8], offset: usize, bytes: &[u8]) {
    for (to, from) in image.iter_mut().skip(offset).zip(bytes) {
        *to = *from;
    }
}

#[derive(Default)]
pub(super) struct FileState {
    pub(super) volatile: Vec<u8>,
    pub(super) durable: Vec<u8>,
    pending: Vec<FileChange>,
    /// The number of bytes preallocated for the file, regardless of its contents.
    pub(super) reserved: u64,
    /// How many background writebacks of the file have failed.
    pub(super) writeback_errors: u64,
}

impl FileState {
    /// Creates a file whose contents are fully durable.
    pub(super) fn durable(bytes: Vec<u8>) -> Self {
        Self { volatile: bytes.clone(), durable: bytes, ..Self::default() }
    }

    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let end = offset + bytes.len();
        if end > self.volatile.len() {
            self.set_len(end);
        }
        write_clipped(&mut self.volatile, offset, bytes);
        for number in offset / SECTOR_BYTES..=(end - 1) / SECTOR_BYTES {
            let start = number * SECTOR_BYTES;
            let stop = self.volatile.len().min(start + SECTOR_BYTES);
            let bytes = self.volatile.get(start..stop).unwrap_or_default().to_vec();
            self.pending.push(FileChange::Sector { number, bytes });
        }
    }

    pub(super) fn set_len(&mut self, len: usize) {
        self.volatile.resize(len, 0);
        self.pending.push(FileChange::SetLen(len));
    }

    /// Applies the pending changes to the medium. A failed sync discards the pending sector writes,
    /// but keeps the length changes pending, as a file system journal would.
    pub(super) fn sync(&mut self, succeeds: bool) {
        if succeeds {
            for change in self.pending.drain(..) {
                change.apply(&mut self.durable);
            }
        } else {
            self.pending.retain(|change| matches!(change, FileChange::SetLen(_)));
        }
    }

    pub(super) fn fail_writeback(&mut self) {
        let before = self.pending.len();
        self.sync(false);
        self.writeback_errors += u64::from(self.pending.len() < before);
    }

    pub(super) fn evict_clean_pages(&mut self) {
        self.volatile.clone_from(&self.durable);
        for change in &self.pending {
            change.apply(&mut self.volatile);
        }
    }

    pub(super) fn after_power_cut(&self, rng: &mut SeededRng) -> Vec<u8> {
        let mut image = self.durable.clone();
        let lengths = self.pending.iter().filter(|c| matches!(c, FileChange::SetLen(_))).count();
        let mut lengths_kept = rng.below(lengths + 1);
        // Sometimes keep all sectors or none, because these are the most common outcomes on real
        // disks.
        let keep_all = rng.below(6) == 0;
        let keep_none = rng.below(6) == 0;
        for change in &self.pending {
            match change {
                FileChange::SetLen(_) if lengths_kept > 0 => {
                    lengths_kept -= 1;
                    change.apply(&mut image);
                }
                FileChange::SetLen(_) => {}
                FileChange::Sector { number, bytes } => {
                    let kept = match rng.below(4) {
                        _ if keep_all => bytes.len(),
                        _ if keep_none => 0,
                        0 => 0,
                        1 => rng.below(bytes.len() + 1),
                        _ => bytes.len(),
                    };
                    let bytes = bytes.get(..kept).unwrap_or(bytes);
                    write_clipped(&mut image, number * SECTOR_BYTES, bytes);
                }
            }
        }
        image
    }
}
