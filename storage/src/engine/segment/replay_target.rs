//! Prepares a missing, blank or truncated segment file for the replay of the journal.
//!
//! Large writes bypass the journal, so a replay cannot show that it has restored the whole file.
//! An unsealed file is therefore left with an end within a frame, which marks its tail as lost.

use super::frame::ChecksumSeed;
use super::header::FileHeader;
use super::search::FileSearch;
use crate::disk::Disk;
use crate::engine::{ListedSegment, SegmentId};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A segment that has writes in the journal.
pub(super) struct ReplayTarget {
    pub(super) id: SegmentId,
    pub(super) path: PathBuf,
    /// The seed of its last write, and the position after that write.
    pub(super) seed: ChecksumSeed,
    pub(super) end: u64,
}

impl ReplayTarget {
    pub(super) fn prepare(
        &self,
        disk: &dyn Disk,
        segment_bytes: u64,
        listed: Option<ListedSegment>,
    ) -> io::Result<()> {
        let file = match disk.open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // An unlisted segment was removed on purpose.
                let Some(dir) = self.path.parent().filter(|_| listed.is_some()) else {
                    return Ok(());
                };
                disk.create_dir(dir)?;
                let file = disk.create(&self.path)?;
                disk.sync_dir(dir)?;
                file
            }
            opened => opened?,
        };
        let len = self.end + u64::from(listed.is_none_or(|listed| !listed.is_sealed));
        if let Some(search) = FileSearch::open(Arc::clone(&file), self.id)? {
            let is_short = search.seed() == self.seed && file.len()? < segment_bytes.min(self.end);
            return if is_short && search.ends_within_frame()? {
                file.set_len(len)
            } else {
                Ok(())
            };
        }
        let is_foreign = FileHeader::read_corrected(&*file)?.is_some();
        let Some(ListedSegment { base_offset, .. }) = listed.filter(|_| !is_foreign) else {
            return Ok(());
        };
        file.set_len(len)?;
        FileHeader { id: self.id, base_offset, salt: self.seed.to_salt() }.write(&*file)
    }
}
