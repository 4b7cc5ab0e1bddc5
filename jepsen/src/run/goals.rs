//! Coverage goals: the successful operations that each workload needs before its run may end.

use std::time::Duration;

use crate::client::{Client, Failure, Wanted};
use crate::history::{Key, ReadMode};
use crate::index::Act;
use crate::recorder::Recorder;
use crate::timeouts::Patience;
use crate::workload::{GROUPS, Workload};

/// How long the clients may take to reach the goals, beyond the run's duration.
const GOALS_PATIENCE: Duration = Duration::from_mins(5);
/// The number of records to fetch when checking for compaction.
const PAGE_RECORDS: u32 = 200;
/// The required number of successful commits per group.
const COMMITS: u64 = 10;

/// Returns the required number of successful operations of each kind.
const fn operations(workload: Workload) -> &'static [(Act, u64)] {
    match workload {
        Workload::Log => &[(Act::Send, 150), (Act::Poll, 100)],
        Workload::Idempotent | Workload::Compacted => &[(Act::Send, 150)],
        Workload::Group => &[(Act::Send, 150), (Act::Poll, 150), (Act::Group, 150)],
        Workload::Topics => &[(Act::Send, 150), (Act::Metadata, 10)],
    }
}

/// Waits until all goals are reached or the timeout expires. After a timeout, the checker reports what is missing.
pub(super) async fn until_reached(
    workload: Workload,
    recorder: &Recorder,
    client: &Client,
    keys: &[Key],
) {
    let mut patience = Patience::of(GOALS_PATIENCE);
    let reached = patience.until(async || {
        for (act, count) in operations(workload) {
            if recorder.tally(*act).ok < *count {
                return Err(format!("{act:?}"));
            }
        }
        let done = match workload {
            Workload::Idempotent => recorder.fenced() > 0,
            Workload::Compacted => is_compacted(client, keys).await,
            Workload::Group => GROUPS.iter().all(|group| recorder.commits(group) >= COMMITS),
            Workload::Log | Workload::Topics => true,
        };
        if done { Ok(()) } else { Err(workload.to_string()) }
    });
    reached.await.ok();
}

/// Returns whether records have been removed from any partition.
async fn is_compacted(client: &Client, keys: &[Key]) -> bool {
    for key in keys {
        let wanted = Wanted {
            from: 0,
            records_max: PAGE_RECORDS,
            wait: Duration::ZERO,
            mode: ReadMode::Linearizable,
        };
        for node in client.nodes() {
            match client.fetch(node, *key, wanted).await {
                Ok(page) => {
                    let expected = (0..).zip(&page.records);
                    if expected.into_iter().any(|(offset, (found, _))| offset != *found) {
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
