//! Decides what became of a record, from all attempts to write records with its key and value.

use std::collections::HashSet;

/// One attempt to write the record, as the program experienced it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    pub(super) status: Status,
    /// Identifies the write. Only idempotent retries share it.
    pub(super) write: u64,
    /// Identifies the request that carried the attempt.
    pub(super) request: usize,
    /// Whether a fault explains a failure. A write that is in flight when the test stops the
    /// program also fails, but that is no mistake.
    pub(super) met_fault: bool,
}

/// The result of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Acknowledged,
    /// The attempt failed for the program, but may have stored the record.
    Uncertain,
    /// The attempt failed, and stored nothing.
    NotSent,
    /// The node rejected the record, or the program did not commit its transaction.
    Withdrawn,
    /// The node rejected the write because its precondition failed.
    Conflict,
}

/// The fate of a record. An index refers to the attempt that is the evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Fine,
    /// The record is stored, but the program neither learned that nor retried.
    Unconfirmed,
    /// The record is stored several times, and no failed attempt explains that.
    Repeated,
    /// The program sends equal records anyway, so its retries cannot be recognized.
    Ambiguous,
    Withdrawn(usize),
    Duplicated(usize),
    GivenUp(usize),
    /// The first attempt may have stored the only copy, and the second failed with a conflict.
    FalseConflict(usize, usize),
    /// One idempotent write is stored several times.
    NotDeduplicated,
}

/// Judges the attempts, in the order in which they were sent, against the number of stored copies.
pub(super) fn judge(attempts: &[Attempt], copies: usize) -> Fate {
    let Some(last) = attempts.last() else { return Fate::Fine };
    let acknowledged = attempts.iter().filter(|it| it.status == Status::Acknowledged);
    let acknowledged: HashSet<u64> = acknowledged.map(|it| it.write).collect();
    // A conflict also settles the earlier attempts that had the same idempotency key.
    let conflicts = attempts.iter().filter(|it| it.status == Status::Conflict);
    let conflicts: HashSet<u64> = conflicts.map(|it| it.write).collect();
    let is_open = |attempt: &Attempt| {
        matches!(attempt.status, Status::Uncertain | Status::NotSent)
            && !acknowledged.contains(&attempt.write)
            && !conflicts.contains(&attempt.write)
    };
    let last_failure = attempts.iter().rposition(|it| is_open(it) && it.met_fault);
    if acknowledged.len() > 1 {
        return if last_failure.is_some() { Fate::Ambiguous } else { Fate::Repeated };
    }
    if copies > 1 {
        if attempts.len() > 1 && attempts.iter().all(|it| it.write == last.write) {
            return Fate::NotDeduplicated;
        }
        let resent = attempts.iter().position(|attempt| {
            attempt.status == Status::Uncertain
                && is_open(attempt)
                && attempt.request != last.request
        });
        return match (resent, last_failure) {
            (Some(index), _) => Fate::Duplicated(index),
            (None, Some(_)) => Fate::Ambiguous,
            (None, None) => Fate::Repeated,
        };
    }
    if acknowledged.is_empty()
        && copies == 1
        && let Some(first) = attempts.iter().position(|it| it.status == Status::Uncertain)
        && let Some(retry) = attempts.iter().rposition(|it| it.status == Status::Conflict)
        && first < retry
    {
        return Fate::FalseConflict(first, retry);
    }
    match (acknowledged.is_empty(), copies, last_failure) {
        (true, 0, _) if last.status == Status::Conflict => Fate::Fine,
        (true, 0, _) if last.status == Status::Withdrawn => Fate::Withdrawn(attempts.len() - 1),
        (true, 0, Some(index)) => Fate::GivenUp(index),
        (true, _, Some(_)) => Fate::Unconfirmed,
        _ => Fate::Fine,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses attempts such as `u1 a1`: a status, then the write. `s` is uncertain without a fault.
    fn attempts(text: &str) -> Vec<Attempt> {
        let parse = |(request, word): (usize, &str)| {
            let (letter, write) = word.split_at(1);
            let status = match letter {
                "a" => Status::Acknowledged,
                "u" | "s" => Status::Uncertain,
                "n" => Status::NotSent,
                "c" => Status::Conflict,
                _ => Status::Withdrawn,
            };
            let met_fault = matches!(letter, "u" | "n");
            Attempt { status, write: write.parse().unwrap(), request, met_fault }
        };
        text.split(' ').enumerate().map(parse).collect()
    }

    #[test]
    fn the_attempts_and_the_copies_decide_the_fate() {
        for (case, text, copies, fate) in [
            ("no fault", "a1", 1, Fate::Fine),
            ("an idempotent retry", "u1 n1 a1", 1, Fate::Fine),
            ("a plain retry of a write that was not stored", "u1 a2", 1, Fate::Fine),
            ("a plain retry of a stored write", "n1 u2 a3", 2, Fate::Duplicated(1)),
            ("both attempts lose their response", "u1 u2", 2, Fate::Duplicated(0)),
            ("a retry after the program's own timeout", "s1 a2", 2, Fate::Duplicated(0)),
            ("no retry of a stored write", "u1", 1, Fate::Unconfirmed),
            ("no retry of a dropped write", "n1", 0, Fate::GivenUp(0)),
            ("too few retries", "u1 n1", 0, Fate::GivenUp(1)),
            ("in flight at the end", "s1", 0, Fate::Fine),
            ("rejected on the retry", "n1 w1", 0, Fate::Withdrawn(1)),
            ("a conflict", "c1", 0, Fate::Fine),
            ("a conflict after a dropped write", "n1 c2", 0, Fate::Fine),
            ("a conflict after a write that was not stored", "u1 c2", 0, Fate::Fine),
            ("a conflict with the program's own write", "u1 c2", 1, Fate::FalseConflict(0, 1)),
            ("a conflict before a stored write", "c1 u2", 1, Fate::Unconfirmed),
            ("a rival loses to a write that is retried", "u1 c2 a1", 1, Fate::Fine),
            ("equal records with a settled failure", "a1 u2 c2 a3", 2, Fate::Repeated),
            ("equal records", "a1 a2", 2, Fate::Repeated),
            ("equal records with idempotent retries", "a1 u2 a2 s3", 3, Fate::Repeated),
            ("equal records with a failure", "a1 u2 a3", 3, Fate::Ambiguous),
            ("an equal record that is not retried", "a1 u2", 2, Fate::Ambiguous),
            ("the cluster ignores the key", "u1 a1", 2, Fate::NotDeduplicated),
        ] {
            assert_eq!(judge(&attempts(text), copies), fate, "{case}");
        }
    }
}
