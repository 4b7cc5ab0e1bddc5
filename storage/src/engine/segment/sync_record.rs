//! Distinguishes a torn write from an acknowledged write that was damaged later.
//!
//! Later frames claim that earlier ones were durable, but nothing follows the last write. Each sync
//! therefore leaves a record in two sectors of the file's first block: an *announcement* that the
//! sync itself makes durable, and afterwards a *confirmation* that stays in the page cache. The
//! announcement has one byte of each page of the write, as a sample.
//!
//! | an invalid frame is | verdict | because |
//! |---|---|---|
//! | confirmed | damaged | its sync has completed |
//! | not announced | torn | no sync of it has completed |
//! | announced, and samples differ more than [`DAMAGE_PAGES_MAX`] apart | torn | one fault is not that long |
//! | announced otherwise | in doubt | a power cut may have lost only the confirmation |
//!
//! The journal has a copy of the writes that it makes durable, so they need no record until its lap
//! ends. Version 0.6 neither reads nor writes the records.

use super::frame::{to_u64, to_usize};
use crate::disk::DiskFile;
use crate::engine::LastSync;
use crate::{Index, Position, Term, numbers};
use std::collections::VecDeque;
use std::io::{self, IoSlice};

const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: u64 = 4096;
/// The positions of the two records. A torn sector destroys neither the other nor the file header.
pub(super) const ANNOUNCEMENT: u64 = 512;
pub(super) const CONFIRMATION: u64 = 1024;
/// The size of a record's five numbers with their checksum, which the samples follow.
const NUMBERS_BYTES: usize = 5 * 8 + 4;
const SAMPLES_MAX: usize = SECTOR_BYTES - NUMBERS_BYTES;
/// The most pages that one fault is assumed to damage, which is a page of flash memory.
const DAMAGE_PAGES_MAX: usize = 4;

/// The writes to a file since it was opened or truncated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SyncRecord {
    /// The index after the last entry that is known to be durable.
    confirmed: Index,
    /// The last entry that was written, unless it is confirmed.
    pending: Option<Position>,
    /// The file position after that entry.
    end: u64,
    /// The last byte of each of the last whole pages before `end`.
    samples: VecDeque<u8>,
}

impl SyncRecord {
    /// Describes a write of `slices` at the file position `start`, whose last entry is `last`.
    pub(super) fn of_write(last: Position, start: u64, slices: &[IoSlice<'_>]) -> Self {
        let mut record = Self { pending: Some(last), end: start, ..Self::default() };
        for slice in slices {
            let first = to_usize(PAGE_BYTES - 1 - record.end % PAGE_BYTES);
            record.samples.extend(slice.iter().skip(first).step_by(to_usize(PAGE_BYTES)));
            record.end += to_u64(slice.len());
        }
        record
    }

    /// Adds the write that follows the earlier ones.
    pub(super) fn append(&mut self, write: Self) {
        (self.pending, self.end) = (write.pending, write.end);
        for sample in write.samples {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back(sample);
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Records that the sync with this announcement has completed, and returns its confirmation.
    pub(super) fn confirm(&mut self, announced: &Self) -> Self {
        self.confirmed = announced.pending.map_or(self.confirmed, |last| last.index.next());
        if self.pending == announced.pending {
            (self.pending, self.samples) = (None, VecDeque::new());
        }
        Self { confirmed: self.confirmed, ..Self::default() }
    }

    pub(super) fn write(&self, file: &dyn DiskFile, position: u64) -> io::Result<()> {
        let (term, next) = self.pending.map_or((0, 0), |it| (it.term.get(), it.index.next().get()));
        let mut samples = Vec::from(self.samples.clone());
        let pages = to_u64(samples.len());
        samples.resize(SAMPLES_MAX, 0);
        let digest = pages << 32 | u64::from(crc32c::crc32c(&samples));
        let numbers = numbers::encode([self.confirmed.get(), term, next, self.end, digest]);
        file.write_all_at(position, &mut [IoSlice::new(&numbers), IoSlice::new(&samples)])
    }

    /// Reads a record. An absent or torn one reads as empty.
    fn read(file: &dyn DiskFile, position: u64) -> io::Result<Self> {
        let bytes = file.read_to_vec(position, SECTOR_BYTES)?;
        let Some([confirmed, term, next, end, digest]) = numbers::decode(&bytes) else {
            return Ok(Self::default());
        };
        let samples = bytes.get(NUMBERS_BYTES..).unwrap_or_default();
        let is_intact = u64::from(crc32c::crc32c(samples)) == digest & u64::from(u32::MAX);
        let pages = if is_intact { to_usize(digest >> 32) } else { 0 };
        Ok(Self {
            confirmed: Index::new(confirmed),
            pending: Index::new(next).previous().map(|last| Position::new(Term::new(term), last)),
            end,
            samples: samples.iter().copied().take(pages).collect(),
        })
    }

    /// Returns whether more of the announced write is missing than damage explains.
    fn is_torn(&self, file: &dyn DiskFile) -> io::Result<bool> {
        let mut last_differing = None;
        let pages = (0..self.end / PAGE_BYTES).rev();
        for (distance, (page, sample)) in pages.zip(self.samples.iter().rev()).enumerate() {
            let found = file.read_to_vec((page + 1) * PAGE_BYTES - 1, 1)?;
            if found.first().is_some_and(|byte| byte != sample)
                && distance - *last_differing.get_or_insert(distance) >= DAMAGE_PAGES_MAX
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Implements the table in the module documentation.
pub(super) fn last_sync(file: &dyn DiskFile) -> io::Result<LastSync> {
    let announced = SyncRecord::read(file, ANNOUNCEMENT)?;
    let confirmed = announced.confirmed.max(SyncRecord::read(file, CONFIRMATION)?.confirmed);
    let mut doubted = announced.pending.filter(|last| last.index >= confirmed);
    if doubted.is_some() && announced.is_torn(file)? {
        doubted = None;
    }
    Ok(LastSync { confirmed, doubted })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, FaultyDisk};
    use std::path::Path;

    #[test]
    fn only_a_write_that_no_sync_can_have_completed_is_torn() {
        let last = Position::new(Term::new(2), Index::new(9));
        let doubted = LastSync { confirmed: Index::ZERO, doubted: Some(last) };
        let confirmed = LastSync { confirmed: Index::new(10), doubted: None };
        let torn = LastSync::default();
        for (records, lost_pages, expected) in [
            (&[][..], &[3][..], torn),
            (&[ANNOUNCEMENT], &[], doubted),
            (&[ANNOUNCEMENT], &[3], doubted),
            (&[ANNOUNCEMENT], &[3, 4, 5, 6], doubted),
            (&[ANNOUNCEMENT], &[3, 7], torn),
            (&[ANNOUNCEMENT, CONFIRMATION], &[3, 7], confirmed),
            (&[CONFIRMATION], &[3], confirmed),
        ] {
            let file = FaultyDisk::new(0).create(Path::new("/segment")).unwrap();
            let bytes = vec![1; 40_000];
            let mut slices = [IoSlice::new(&bytes[..100]), IoSlice::new(&bytes[100..])];
            let mut record = SyncRecord::default();
            record.append(SyncRecord::of_write(last, 5000, &slices));
            file.write_all_at(5000, &mut slices).unwrap();
            let announced = record.clone();
            let confirmation = record.confirm(&announced);
            for (position, record) in [(ANNOUNCEMENT, announced), (CONFIRMATION, confirmation)] {
                if records.contains(&position) {
                    record.write(&*file, position).unwrap();
                }
            }
            for page in lost_pages {
                file.write_all_at(page * PAGE_BYTES, &mut [IoSlice::new(&[0; 4096])]).unwrap();
            }
            assert_eq!(last_sync(&*file).unwrap(), expected, "{records:?} {lost_pages:?}");
        }
    }
}
