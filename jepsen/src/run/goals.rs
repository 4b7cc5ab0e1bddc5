//! Coverage goals: the successful operations that each workload needs before its run may end.

use std::time::Duration;

use crate::client::{Client, Failure, FetchOptions};
use crate::history::schema::SCHEMA_IDS_MIN;
use crate::history::{Key, ReadMode};
use crate::index::OpKind;
use crate::recorder::Recorder;
use crate::timeouts::ScaledDeadline;
use crate::workload::{GROUPS, Workload};

/// How long the clients may take to reach the goals, beyond the run's duration.
const GOALS_TIMEOUT: Duration = Duration::from_mins(5);
/// The number of records to fetch when checking for compaction.
const PAGE_RECORDS: u32 = 200;
/// The required number of successful commits per group.
const COMMITS_MIN: u64 = 10;
/// The required numbers of committed and aborted transactions.
const TRANSACTION_COMMITS_MIN: u64 = 100;
const TRANSACTION_ABORTS_MIN: u64 = 15;
/// The required number of confirmed decisions of a queue's workers.
const QUEUE_DECISIONS_MIN: u64 = 300;

/// Returns the required number of successful operations of each kind.
const fn required_operations(workload: Workload) -> &'static [(OpKind, u64)] {
    match workload {
        Workload::Log
        | Workload::Transactions
        | Workload::Queues
        | Workload::Schemas
        | Workload::Keys => &[(OpKind::Send, 150), (OpKind::Poll, 100)],
        Workload::Idempotent | Workload::Compacted => &[(OpKind::Send, 150)],
        Workload::Group => &[(OpKind::Send, 150), (OpKind::Poll, 150), (OpKind::Group, 150)],
        Workload::Topics => &[(OpKind::Send, 150), (OpKind::Metadata, 10)],
    }
}

/// Waits until all goals are reached or the timeout expires. After a timeout, the checker reports
/// what is missing.
pub(super) async fn wait_reached(
    workload: Workload,
    recorder: &Recorder,
    client: &Client,
    keys: &[Key],
) {
    let mut deadline = ScaledDeadline::after(GOALS_TIMEOUT);
    let reached = deadline.until(async || {
        for (kind, count) in required_operations(workload) {
            if recorder.tally(*kind).ok < *count {
                return Err(format!("{kind:?}"));
            }
        }
        let done = match workload {
            Workload::Idempotent => recorder.fenced() > 0,
            Workload::Compacted => is_compacted(client, keys).await,
            Workload::Group => GROUPS.iter().all(|group| recorder.commits(group) >= COMMITS_MIN),
            Workload::Transactions => {
                let ended = recorder.transactions();
                ended.ok >= TRANSACTION_COMMITS_MIN && ended.fail >= TRANSACTION_ABORTS_MIN
            }
            Workload::Queues => recorder.decisions() >= QUEUE_DECISIONS_MIN,
            Workload::Schemas => recorder.schema_ids().len() >= SCHEMA_IDS_MIN,
            Workload::Keys => recorder.key_coverage().shortfall().is_none(),
            Workload::Log | Workload::Topics => true,
        };
        if done { Ok(()) } else { Err(workload.to_string()) }
    });
    reached.await.ok();
}

/// Returns whether records have been removed from any partition.
async fn is_compacted(client: &Client, keys: &[Key]) -> bool {
    for key in keys {
        let options = FetchOptions {
            from: 0,
            records_max: PAGE_RECORDS,
            wait: Duration::ZERO,
            mode: ReadMode::Linearizable,
        };
        for node in client.nodes() {
            match client.fetch(node, *key, options).await {
                Ok(page) => {
                    let expected = (0..).zip(&page.records);
                    if expected.into_iter().any(|(offset, (actual, _))| offset != *actual) {
                        return true;
                    }
                    break;
                }
                Err(Failure::OutOfRange { log_start, .. }) => return log_start > Some(0),
                Err(
                    Failure::Fail(_) | Failure::Gone(_) | Failure::JoinAnew(_) | Failure::Info(_),
                ) => {}
            }
        }
    }
    false
}
