//! Recognizes a committed transaction by the keys that it has deleted, once the source has removed
//! its marker and all of its records.
//!
//! To abort such a transaction in the copy brings these keys back, and each then needs a new
//! tombstone at an empty offset. Had the transaction really aborted, other tombstones would have
//! deleted the keys, and would have left their own offsets empty. So too few empty offsets prove a
//! commit, and with enough of them an abort loses nothing.

use super::batch::span;
use super::compare::{self, UncopiedTombstones};
use super::log::{Cursor, History, Log, Page};
use crate::error::{Error, ErrorKind};
use protocol::batch::RecordBatch;
use std::collections::BTreeMap;
use std::ops::Range;

/// The first offset of each of some unfinished transactions, by producer id.
pub(super) type FirstOffsets = BTreeMap<i64, u64>;

/// Returns the producers among `unproven` whose transactions must have committed. `copied` has the
/// offsets that can be compared, and `markers` is the number of markers that need an empty offset.
pub(super) async fn find_commits(
    source: &impl Log,
    copy: &impl Log,
    copied: Range<u64>,
    unproven: &FirstOffsets,
    markers: usize,
) -> Result<Vec<i64>, Error> {
    let count_tombstones = async |aborted: FirstOffsets| {
        let copy = WithAborted { copy, aborted };
        let missed =
            compare::missed_tombstones(source, &copy, copied.clone(), UncopiedTombstones::Trust);
        Ok::<_, Error>(Box::pin(missed).await?.len())
    };
    let tombstones = count_tombstones(unproven.clone()).await?;
    let uncopied = copied.end..source.history().await?.last_stable_offset;
    let shortage = count_lacking_offsets(source, uncopied, tombstones + markers).await?;
    if shortage == 0 {
        return Ok(Vec::new());
    }
    let mut deletions = Vec::new();
    for producer_id in unproven.keys() {
        let mut others = unproven.clone();
        others.remove(producer_id);
        deletions.push((*producer_id, tombstones.saturating_sub(count_tombstones(others).await?)));
    }
    prove_commits(&deletions, shortage).ok_or_else(|| {
        let message = format!(
            "{} cannot end its transactions, because the source no longer shows which of them \
             deleted their keys",
            copy.name()
        );
        Error::new(ErrorKind::Conflict, message)
            .hint("delete the topic in the target cluster, so that it is copied again")
    })
}

/// Returns the producers without whose commit `shortage` offsets cannot be saved, or `None` if a
/// further transaction has committed and it is unknown which. `deletions` has the number of
/// tombstones that each producer's commit would save.
fn prove_commits(deletions: &[(i64, usize)], shortage: usize) -> Option<Vec<i64>> {
    let total: usize = deletions.iter().map(|(_, keys)| keys).sum();
    let (mut commits, mut saved) = (Vec::new(), 0);
    for (producer_id, keys) in deletions {
        let is_needed = *keys > 0 && total - keys < shortage;
        if is_needed {
            commits.push(*producer_id);
            saved += keys;
        }
    }
    // A shortage beyond `total` has another cause, such as records that the source has discarded.
    (saved >= shortage.min(total)).then_some(commits)
}

/// Returns by how many the empty offsets in a range of a log fall short of `wanted`.
async fn count_lacking_offsets(
    log: &impl Log,
    range: Range<u64>,
    wanted: usize,
) -> Result<usize, Error> {
    let mut records = Cursor::new(log, range.clone());
    let (mut lacking, mut next) = (wanted, range.start);
    while lacking > 0 && next < range.end {
        let occupied = records.next().await?.map_or(range.end, |(offset, _)| offset);
        lacking = lacking.saturating_sub(usize::try_from(occupied - next).unwrap_or(usize::MAX));
        next = occupied + 1;
    }
    Ok(lacking)
}

/// A copy as it would be if the transactions `aborted` aborted, and its other ones committed.
struct WithAborted<'a, L> {
    copy: &'a L,
    aborted: FirstOffsets,
}

impl<L: Log> Log for WithAborted<'_, L> {
    fn name(&self) -> String {
        self.copy.name()
    }

    async fn history(&self) -> Result<History, Error> {
        self.copy.history().await
    }

    async fn read(&self, from: u64, bytes_max: u64) -> Result<Page, Error> {
        let is_aborted = |batch: &RecordBatch| {
            let first_offset = self.aborted.get(&batch.producer_id());
            batch.is_transactional() && first_offset.is_some_and(|it| *it <= span(batch).start)
        };
        let mut page = self.copy.read_undecided(from, bytes_max).await?;
        page.batches.retain(|batch| !batch.is_control() && !is_aborted(batch));
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use super::super::log::tests::TextLog;
    use super::*;

    #[test]
    fn a_commit_is_proven_only_if_no_other_explains_the_shortage() {
        for (deletions, shortage, expected) in [
            (&[(1, 2), (2, 0)][..], 1, Some(vec![1])),
            (&[(1, 1), (2, 1)], 2, Some(vec![1, 2])),
            (&[(1, 3), (2, 1)], 2, Some(vec![1])),
            (&[(1, 1), (2, 1)], 1, None),
            (&[(1, 0)], 3, Some(vec![])),
            (&[(1, 1)], 3, Some(vec![1])),
        ] {
            assert_eq!(prove_commits(deletions, shortage), expected, "{deletions:?} {shortage}");
        }
    }

    #[tokio::test]
    async fn offsets_without_a_record_are_empty() {
        let log = TextLog("- a=1 - b - -");
        for (range, wanted, expected) in [(0..6, 4, 0), (0..6, 5, 1), (1..4, 3, 2), (6..6, 1, 1)] {
            let lacking = count_lacking_offsets(&log, range.clone(), wanted).await.unwrap();
            assert_eq!(lacking, expected, "{range:?} {wanted}");
        }
    }
}
