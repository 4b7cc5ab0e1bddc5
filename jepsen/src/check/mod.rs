//! The history checks and the verdict. Each check is a pure function of the index, with one file
//! per anomaly.
//!
//! | rules | files |
//! |---|---|
//! | those implemented by `jepsen.tests.kafka` | `inconsistent_offsets` … `int_nonmonotonic_send`, `cycle` |
//! | stricter rules for records | `nonlinear_append` … `refused_inside` |
//! | stricter rules for groups and metadata | `two_owners` … `nonlinear_register` |
//! | rules for transactions | `transactions` |
//! | rules for queues | `queues` |
//! | rules for the schema registry | `schemas` |
//! | rules for reads and writes by key | `keys` |
//! | retries across added partitions | `growth` |
//! | the cluster's guarantees during a fault | `broken_promise` |
//!
//! Offsets determine the order of records, so only the two register checks need to search for an
//! order. All other checks take O(n) or O(n log n) time in the number of operations.

mod anomaly;
mod assignment_mismatch;
mod commit_back;
mod commit_too_far;
mod cycle;
mod duplicate;
mod fault_guarantees;
mod g1a;
mod generation_back;
mod growth;
mod high_watermark_back;
mod idempotence_broken;
mod inconsistent_offsets;
mod int_nonmonotonic_poll;
mod int_nonmonotonic_send;
mod int_poll_skip;
mod int_send_skip;
mod invented_record;
mod keys;
mod log_start_back;
mod lost_write;
mod missing_acked;
mod nonlinear_append;
mod nonlinear_commit;
mod nonlinear_register;
mod nonmonotonic_poll;
mod nonmonotonic_send;
mod outcomes;
mod poll_skip;
mod precommitted_read;
mod queues;
mod redelivered;
mod refused_inside;
mod register;
mod replica_divergence;
mod running_maxima;
mod schemas;
mod stale_fetch;
mod steps;
mod summary;
mod torn_batch;
mod transactions;
mod trimmed_too_far;
mod two_owners;
mod undelivered;
mod unfenced;
mod unowned_partition;
mod unseen;
mod unstable_read;
mod zombie_write;

pub use anomaly::{Anomaly, Findings, Name};
pub use summary::{FaultCoverage, Summary, Verdict};

use std::collections::BTreeSet;

use crate::index::Index;

/// The checks that always reach a result, in the order in which they run.
const CHECKS: &[fn(&Index) -> Findings] = &[
    inconsistent_offsets::check,
    duplicate::check,
    lost_write::check,
    unseen::check,
    g1a::check,
    precommitted_read::check,
    poll_skip::check,
    nonmonotonic_poll::check,
    nonmonotonic_send::check,
    int_poll_skip::check,
    int_nonmonotonic_poll::check,
    int_send_skip::check,
    int_nonmonotonic_send::check,
    cycle::check,
    nonlinear_append::check,
    stale_fetch::check,
    high_watermark_back::check,
    unstable_read::check,
    invented_record::check,
    missing_acked::check,
    idempotence_broken::check,
    zombie_write::check,
    torn_batch::check,
    replica_divergence::check,
    log_start_back::check,
    trimmed_too_far::check,
    refused_inside::check,
    two_owners::check,
    unowned_partition::check,
    assignment_mismatch::check,
    generation_back::check,
    unfenced::check,
    commit_back::check,
    commit_too_far::check,
    undelivered::check,
    redelivered::check,
    fault_guarantees::check,
    transactions::check,
    queues::check,
    schemas::check,
    keys::check,
    growth::check,
];

/// Runs all checks on a history and returns the summary with the verdict.
pub fn check(index: &Index) -> Summary {
    let mut findings = Findings::default();
    for check in CHECKS {
        findings.merge(check(index));
    }
    let mut undecided = Vec::new();
    findings.merge(nonlinear_commit::check(index, &mut undecided));
    findings.merge(nonlinear_register::check(index, &mut undecided));
    Summary::new(index, findings, &undecided)
}

/// Formats the possible states of a register as a comma-separated list.
fn format_states(states: &BTreeSet<Option<u64>>) -> String {
    let format_state =
        |state: &Option<u64>| state.map_or("nothing".to_owned(), |state| state.to_string());
    states.iter().map(format_state).collect::<Vec<_>>().join(", ")
}
