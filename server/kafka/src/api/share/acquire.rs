//! The reading half of `ShareFetch`: locks records in the partitions of a session, and waits if
//! there are none.
//!
//! A response has exactly the locked records and never more than `max_records`, which satisfies
//! both acquire modes of KIP-1206. It does not wait for `min_bytes`, because the locks of its first
//! records would run meanwhile.

use super::partitions::{LeaderLookup, PartitionResults, message_of};
use crate::share_sessions::SessionView;
use crate::state::Client;
use crate::{errors, lookup};
use protocol::batch::RecordBatch;
use protocol::kafka::share_fetch::{AcquiredRecords, PartitionData, Request};
use server_broker::{AcquireLimits, Acquired, QueueLeader};
use server_core::coordinator::GroupName;
use server_core::security::{Operation, ResourceKind};
use server_core::stages::{self, Stage};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The maximum number of records in one response.
const RECORDS_MAX: usize = 10_000;
/// The longest wait for records.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// The timeout for reading records and replicating their locks.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a waiting fetch looks for changes to the queue's definition and to the client's
/// permissions.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a failed fetch is held at most, because clients repeat it without a delay.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The limits of one fetch.
#[derive(Clone, Copy)]
pub(super) struct FetchLimits {
    records: usize,
    bytes: usize,
    wait_until: Instant,
}

impl FetchLimits {
    /// Returns the limits of a request, or `None` if it only acknowledges.
    pub(super) fn of(client: &Client, request: &Request) -> Option<Self> {
        let records = usize::try_from(request.max_records).unwrap_or(0).min(RECORDS_MAX);
        let bytes = usize::try_from(request.max_bytes).unwrap_or(0);
        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        let wait = wait.min(WAIT_MAX).min(client.session_remaining().unwrap_or(WAIT_MAX));
        let wait_until = Instant::now() + wait;
        (records > 0 && !request.is_renew_ack).then_some(Self { records, bytes, wait_until })
    }

    /// Delays the response to a fetch that cannot be served.
    pub(super) async fn back_off(self) {
        sleep_until(self.wait_until.min(Instant::now() + FAILURE_DELAY)).await;
    }
}

/// Locks records for a session, and adds them and the errors of its partitions to `results`.
pub(super) async fn acquire(
    client: &Client,
    queue: &GroupName,
    session: &SessionView,
    limits: FetchLimits,
    results: &mut PartitionResults,
) {
    let queues = client.broker().queues();
    // An overloaded node returns no records and no error. The client will fetch again.
    let Ok(_permit) = queues.admit_receiver() else { return limits.back_off().await };
    let turn = session.locks.next_turn();
    let mut remaining =
        AcquireLimits::new(session.locks.holder, None, limits.records, limits.bytes);
    while !session.ended.is_cancelled()
        && client.permissions().may(Operation::Read, ResourceKind::Group, queue.as_str())
    {
        let mut sources = BTreeMap::new();
        let mut failures = Vec::new();
        let mut local = LeaderLookup::new(client, queue);
        for &key in &*session.partitions {
            match local.get(key) {
                Ok(leader) => sources.extend(leader.map(|leader| (leader.group(), (key, leader)))),
                Err(error) => failures.push((key, error)),
            }
        }
        let mut leaders: Vec<_> = sources.values().map(|(_, leader)| Arc::clone(leader)).collect();
        let first = turn.checked_rem(leaders.len()).unwrap_or(0);
        leaders.rotate_left(first);

        let deadline = Instant::now() + ACQUIRE_TIMEOUT;
        let mut has_records = false;
        for (group, result) in queues.acquire(&leaders, &mut remaining, deadline).await {
            let Some((key, leader)) = sources.remove(&group) else { continue };
            match result {
                Ok(acquired) => {
                    session.locks.track(&leader);
                    set_records(results.entry(key), acquired);
                    has_records = true;
                }
                Err(failure) => {
                    failures.push((key, (errors::of_share_fetch(&failure), message_of(failure))));
                }
            }
        }
        let has_failures = !failures.is_empty();
        for (key, (code, message)) in failures {
            let data = results.entry(key);
            (data.error_code, data.error_message) = (code.0, Some(message));
        }
        if has_records || Instant::now() >= limits.wait_until {
            return;
        }

        let _stage = stages::begin(Stage::Wait, None);
        leaders.retain(|leader| sources.contains_key(&leader.group()));
        let wake_at = Instant::now() + if has_failures { FAILURE_DELAY } else { RECHECK_INTERVAL };
        let woken = timeout_at(wake_at.min(limits.wait_until), QueueLeader::await_any(&leaders));
        session.ended.run_until_cancelled(woken).await;
        if has_failures {
            return;
        }
    }
}

fn set_records(data: &mut PartitionData, acquired: Acquired) {
    let ranges = acquired.ranges.iter().map(|range| AcquiredRecords {
        first_offset: lookup::offset(range.offsets.start),
        last_offset: lookup::offset(range.offsets.end) - 1,
        delivery_count: i16::try_from(range.delivery_count).unwrap_or(i16::MAX),
    });
    data.acquired_records = ranges.collect();
    data.records = acquired.batches.into_iter().map(RecordBatch::into_bytes).collect();
}
