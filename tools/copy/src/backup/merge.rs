//! Merges the short files that frequent backups leave at the end of a partition.
//!
//! A run of files is merged once it is long enough, and it takes in an earlier file only if that is
//! not much larger than the run. So the number of files grows with the size of a partition and not
//! with the number of backups, and a record is rewritten only a few times.

use super::snapshot::SavedFile;
use crate::transfer::batch::{self, span};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use protocol::batch::RecordBatch;
use sha2::{Digest, Sha256};

/// The number of files from which a run is merged.
const RUN_FILES_MIN: usize = 8;
/// A file joins the run that follows it only if it is at most this many times the run's size.
const SIZE_RATIO_MAX: u64 = 2;

/// Returns the index from which the trailing `files` are due to be merged into one file of at most
/// `bytes_max`.
pub(super) fn due_run(files: &[SavedFile], bytes_max: u64) -> Option<usize> {
    let mut total = 0;
    let joins = |file: &&SavedFile| {
        let is_comparable = total == 0 || file.bytes <= SIZE_RATIO_MAX * total;
        total += file.bytes;
        is_comparable && total <= bytes_max
    };
    let count = files.iter().rev().take_while(joins).count();
    (count >= RUN_FILES_MIN).then(|| files.len() - count)
}

/// Returns the batches of consecutive files, or `None` if a file is damaged or they overlap.
pub(super) fn join(files: Vec<(SavedFile, Bytes)>) -> Option<Vec<RecordBatch>> {
    let next = files.last()?.0.next;
    let mut batches = Vec::new();
    for (file, content) in files {
        if HEXLOWER.encode(&Sha256::digest(&content)) != file.sha256 {
            return None;
        }
        batches.extend(RecordBatch::split_stored(content).ok()?);
    }
    // Drop the empty batches that mark holes. The merged file needs one only if it has no records.
    batches.retain(|batch| batch.record_count() > 0);
    if batches.is_empty() {
        batches.push(batch::hole_before(next));
    }
    batches.is_sorted_by(|a, b| span(a).end <= span(b).start).then_some(batches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record};

    #[test]
    fn a_year_of_hourly_backups_leaves_few_files_and_rewrites_little() {
        const BACKUPS: u64 = 8760;
        let file = |bytes| SavedFile::new(0, 1, bytes, String::new());
        let mut files = Vec::new();
        let (mut files_max, mut rewritten) = (0, 0);
        for _backup in 0..BACKUPS {
            if let Some(first) = due_run(&files, 16 << 20) {
                let bytes = files.drain(first..).map(|merged| merged.bytes).sum();
                rewritten += bytes;
                files.push(file(bytes));
            }
            files.push(file(100));
            files_max = files_max.max(files.len());
        }
        assert!(files_max <= 16, "{files_max} files");
        assert!(rewritten <= 16 * 100 * BACKUPS, "{rewritten} bytes");
    }

    #[test]
    fn damaged_and_overlapping_files_are_not_joined() {
        let file = |offset: u8| {
            let batch = RecordBatch::build(&[Record::default()], Compression::None);
            let content = batch.with_base_offset(offset.into()).into_bytes();
            let sha256 = HEXLOWER.encode(&Sha256::digest(&content));
            (SavedFile::new(offset.into(), u64::from(offset) + 1, 0, sha256), content)
        };
        assert_eq!(join(vec![file(0), file(1)]).map(|batches| batches.len()), Some(2));
        assert!(join(vec![file(1), file(1)]).is_none());
        assert!(join(vec![file(0), (file(1).0, file(2).1)]).is_none());
    }
}
