//! Decides, before a restore changes anything, whether all selected records can reach the target.

use crate::error::{Error, ErrorKind};
use protocol::guard::Verdict;
use std::ops::Range;

/// Judges whether a backup has all that is selected. `named` tells for each topic of `--topic`
/// whether it was saved up to its end.
pub(super) fn completeness(is_complete: bool, named: &[bool]) -> Verdict<()> {
    if named.contains(&false) {
        Verdict::Loses(())
    } else if named.is_empty() && !is_complete {
        // An unfinished backup does not list the topics that it lacks.
        Verdict::Unknown(())
    } else {
        Verdict::Safe
    }
}

/// Judges whether each batch within `restored` fits into a request of `limit` bytes. `sizes` has
/// the offsets and the bytes of the batches in one file of the partition `name`.
pub(super) fn batch_sizes(
    name: &str,
    sizes: &[(Range<u64>, u64)],
    restored: &Range<u64>,
    limit: u64,
) -> Verdict<Error> {
    for (offsets, bytes) in sizes {
        if *bytes <= limit || offsets.end <= restored.start || restored.end <= offsets.start {
            continue;
        }
        let message = format!(
            "{name} has a batch of {bytes} bytes at offset {}, but the target accepts requests of at most {limit}",
            offsets.start
        );
        let failure = Error::new(ErrorKind::Conflict, message)
            .hint("raise --http-body-bytes-max on the target's nodes");
        // A partly restored batch is encoded again, so its final size is not known yet.
        let is_whole = restored.start <= offsets.start && offsets.end <= restored.end;
        return if is_whole { Verdict::Loses(failure) } else { Verdict::Unknown(failure) };
    }
    Verdict::Safe
}

#[cfg(test)]
mod tests {
    use super::*;
    use Verdict::{Loses, Safe, Unknown};

    #[test]
    fn an_incomplete_backup_is_safe_only_for_its_complete_topics() {
        for (is_complete, named, expected) in [
            (true, vec![], Safe),
            (false, vec![], Unknown(())),
            (false, vec![true, true], Safe),
            (false, vec![true, false], Loses(())),
        ] {
            assert_eq!(completeness(is_complete, &named), expected, "{is_complete} {named:?}");
        }
    }

    #[test]
    fn only_the_restored_batches_must_fit_into_a_request() {
        let sizes = [(0..2, 10), (2..4, 100), (4..6, 10)];
        for (restored, limit, expected) in [
            (0..6, 100, Safe),
            (0..6, 99, Loses(())),
            (0..2, 99, Safe),
            (4..6, 99, Safe),
            (0..3, 99, Unknown(())),
            (3..6, 99, Unknown(())),
        ] {
            let verdict = batch_sizes("t-0", &sizes, &restored, limit);
            assert_eq!(verdict.map(drop), expected, "{restored:?} {limit}");
        }
    }
}
