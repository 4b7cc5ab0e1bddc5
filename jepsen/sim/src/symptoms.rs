//! The failures that count as the detection of each planted bug. Any other failure may have another
//! cause.

use storage::sabotage::Bug;

/// Parts of failure messages. In a client history, they are the names of anomalies.
type Symptoms = &'static [&'static str];

const LOST: Symptoms = &[
    "missing-acked",
    "lost-write",
    "was acknowledged",
    "acknowledged at offset",
    "was read before",
    "a linearizable read ends at",
    "follows command",
    "the high watermark differs",
];
const DIVERGED: Symptoms = &[
    "replica-divergence",
    "replicas differ",
    "was read before",
    "logs differ at",
    "unstable-read",
];
const STALE: Symptoms = &["stale-fetch", "high-watermark-back", "a linearizable read ends at"];
const DUPLICATED: Symptoms = &["duplicate", "idempotence-broken"];
const MISPLACED: Symptoms = &["inconsistent-offsets", "acknowledged at offset"];
const STUCK: Symptoms = &["did not recover within", "not converged"];
const UNCOMMITTED: Symptoms = &["aborted-read", "open-read"];
const NOT_ATOMIC: Symptoms =
    &["torn-transaction", "lost-output", "duplicate-output", "stuck-stable-offset"];
const EVICTED_AND_LOST: Symptoms = &[
    "evicted records cannot be read",
    "a read differs",
    "sealed segments stay local",
    "but the disks start at",
    "a failure of tiered storage",
];

/// Each row lists bugs, and the sets of symptoms that they cause.
const TABLE: &[(&str, &[Symptoms])] = &[
    (
        "ack-before-fsync write-counts-as-synced ack-on-leader-alone ack-truncated ack-whole-window",
        &[LOST],
    ),
    ("ignore-fsync-error journal-ignored journal-reused-early journal-old-lap", &[LOST, STUCK]),
    ("vote-not-stored newcomer-founds", &[LOST, DIVERGED, STUCK, &["two leaders in term"]]),
    ("truncate-nothing follower-differs serve-uncommitted", &[DIVERGED]),
    ("serve-deposed no-read-index stale-latest epoch-end-too-low", &[STALE]),
    (
        "wrong-cursor",
        &[&[
            "poll-skip",
            "served after a hole",
            "nothing to read at offset",
            "the high watermark differs",
        ]],
    ),
    ("joint-stays", &[STUCK]),
    ("truncate-nothing ack-whole-window", &[&["a replica of group"]]),
    ("tier-not-checkpointed", &[&["lost committed entries"]]),
    ("leaves-first", &[&["vote during a reassignment"]]),
    ("merged-offsets offset-off-by-one drop-record", &[MISPLACED, &["missing-acked"]]),
    ("lead-too-early", &[DUPLICATED, STALE]),
    ("batch-in-pieces", &[&["torn-batch"]]),
    ("wrong-partition", &[&["invented-record", "missing-acked"]]),
    ("unknown-as-failed", &[&["G1a"]]),
    ("retention-too-far", &[&["trimmed-too-far"]]),
    ("compact-too-far", &[&["missing-acked"]]),
    ("duplicate-on-retry", &[DUPLICATED]),
    ("forget-producers", &[DUPLICATED, DIVERGED]),
    ("epoch-unchecked", &[&["zombie-write"]]),
    ("no-generation-check", &[&["unfenced", "nonlinear-commit"]]),
    ("commit-in-memory", &[&["nonlinear-commit", "commit-back"], DIVERGED]),
    ("two-owners", &[&["two-owners"]]),
    ("answers-overtake", &[&["int-nonmonotonic-send"], MISPLACED]),
    ("move-unready move-drops-source", &[LOST, STUCK, &["cannot be compared"]]),
    ("member-id-reused", &[&["a deleted member has reappeared"]]),
    ("removed-returns", &[&["was removed but keeps running"]]),
    ("quorum-loss-untold", &[&["has no quorum but reports that it is ready"]]),
    ("deny-ignored prefix-too-wide right-outlives peer-unchecked", &[&["RightsKept"]]),
    ("quota-by-client-id", &[&["QuotasApart"]]),
    ("stranger-heard", &[&["StrangersRefused"]]),
    ("copy-unchecked", &[&["one record was copied twice"]]),
    ("silent-at-rest", &[&["had an election"], STUCK]),
    ("reuse-wiped-id", &[&["lost its disk but was allowed to rejoin"]]),
    ("room-unchecked", &[&["bytes free"]]),
    ("claim-ignored", &[&["a claimed topic accepted a write"]]),
    ("origin-not-stored", &[&["has lost the origin of a copy", "metadata differs"]]),
    ("shortage-stays", &[&["did not recover from the descriptor shortage"]]),
    (
        "checksum-unchecked",
        &[&["a damaged record was served", "scrubbing did not find", "invented-record"], DIVERGED],
    ),
    (
        "lso-is-hw aborts-unlisted aborts-lost-on-restart open-not-checkpointed",
        &[UNCOMMITTED, DIVERGED],
    ),
    ("late-end-taken timeout-keeps-epoch aborted-supersedes", &[NOT_ATOMIC, UNCOMMITTED]),
    ("pending-offsets-stable", &[&["duplicate-output"]]),
    ("guard-ignored", &[&["a write reopened an ended transaction"]]),
    ("marker-any-serial", &[&["a late marker committed the next transaction"]]),
    ("markers-before-decision", &[&["a transaction is torn"]]),
    (
        "complete-before-markers",
        &[&["had all its markers", "a commit did not reach", "an acknowledged commit is lost"]],
    ),
    (
        "compact-past-lso aborted-supersedes",
        &[&["an uncommitted record superseded a committed one"]],
    ),
    ("abort-without-marker", &[&["a repacked abort hides a later commit"]]),
    ("settle-before-commit", &[&["finished-redelivered"]]),
    ("unfinished-not-checkpointed", &[&["lost-job", "wrong-queue-totals"], DIVERGED]),
    ("dead-before-dead-letter", &[&["lost-job"]]),
    ("deliveries-forgotten", &[&["wrong-delivery-count"]]),
    ("locks-forgotten delivered-early", &[&["broken-lock"]]),
    ("schema-id-shared", &[&["shared-schema-id"]]),
    ("schema-read-stale", &[&["lost-schema"]]),
    ("evict-without-add tier-not-checkpointed sweep-state-first", &[EVICTED_AND_LOST]),
    ("upload-past-lso", &[&["a read differs", "the bucket alone has other records"]]),
    ("missing-as-out-of-range", &[&["a missing object"]]),
    ("clone-uses-location", &[&["a clone has changed the bucket"]]),
    ("packs-purged", &[&["has lost records", "replicas differ"]]),
    ("late-call-applied", &[&["is not linearizable"]]),
    ("retry-repartitioned", &[&["idempotence-broken"]]),
    ("space-ignored", &[&["a repair made the disk"]]),
    ("spread-not-restored", &[&["is in too few of the"]]),
    ("healed-from-other-history", &[&["wrong data is served", "replicas differ"]]),
    ("votes-below-floor", &[&["data is lost silently", "wrong data is served"]]),
    (
        "headers-unverified applied-past-hole",
        &[&["a retry is stored twice", "a retry is rejected", "wrong data is served"]],
    ),
    ("compaction-undone", &[&["wrong data is served"]]),
    ("packs-lost-unseen", &[&["replicas differ"]]),
];

/// Returns the symptoms of a bug. One that the simulation is not expected to detect has none.
pub(crate) fn symptoms_of(bug: Bug) -> Vec<&'static str> {
    let rows = TABLE.iter().filter(|(bugs, _)| bugs.split(' ').any(|name| name == bug.name()));
    rows.flat_map(|(_, sets)| sets.concat()).collect()
}

/// Returns whether a failure shows `bug`. Only the first line of its message names the check.
pub(crate) fn is_symptom(bug: Bug, failure: &str) -> bool {
    let line = failure.lines().next().unwrap_or_default();
    symptoms_of(bug).iter().any(|symptom| line.contains(symptom))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_symptom_of_the_bug_counts() {
        for (failure, counts) in [
            ("the clients saw lost-write, torn-batch, in history.ndjson", true),
            ("the clients saw lost-write\n  unlike torn-batch", false),
            ("the process exited without a report", false),
        ] {
            assert_eq!(is_symptom(Bug::BatchInPieces, failure), counts, "{failure}");
        }
    }

    #[test]
    fn every_row_names_planted_bugs() {
        for name in TABLE.iter().flat_map(|(bugs, _)| bugs.split(' ')) {
            assert!(Bug::ALL.iter().any(|bug| bug.name() == name), "{name}");
        }
    }
}
