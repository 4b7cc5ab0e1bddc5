//! A fetch that waits for records rather than for offsets.
//!
//! Transaction markers and aborted batches arrive as holes: batches that span offsets but have no
//! records. A hole ends the wait on the leader, so the fetch is repeated after it.

use crate::replicas::{Fetch, Fetched, ReadSource, Replicas};
use protocol::api::Isolation;
use server_core::error::Error;
use server_core::partition::{FetchFrom, PartitionRead};
use tokio::time::Instant;

/// The number of holes after which a long poll returns without records.
const HOLES_MAX: usize = 1000;

/// Reads a partition, and waits up to `fetch.wait` for a record. The result begins with the holes
/// before that record, so that the reader's position passes them.
pub async fn long_poll(
    replicas: &Replicas,
    source: ReadSource,
    fetch: Fetch,
    isolation: Isolation,
) -> Result<PartitionRead, Error> {
    if fetch.wait.is_zero() {
        return replicas.read_from(source, fetch, isolation).await;
    }
    let deadline = Instant::now() + fetch.wait;
    let mut read = replicas.read_from(source, fetch.clone(), isolation).await?;
    while !has_records(&read) && (1..HOLES_MAX).contains(&read.batches.len()) {
        let wait = deadline.saturating_duration_since(Instant::now());
        if wait.is_zero() {
            break;
        }
        let rest = Fetch { from: FetchFrom::Offset(next_offset(&read)), wait, ..fetch.clone() };
        // On an error, return the holes that were read so far. If the error persists, the reader's
        // next fetch reports it.
        let Ok(mut rest) = replicas.read_from(source, rest, isolation).await else { break };
        let is_idle = rest.batches.is_empty();
        read.fetched.batches.append(&mut rest.fetched.batches);
        read.fetched.tail = rest.fetched.tail;
        read.last_stable_offset = rest.last_stable_offset;
        if is_idle {
            break;
        }
    }
    Ok(read)
}

/// Returns whether any of the batches has records.
pub(crate) fn has_records(fetched: &Fetched) -> bool {
    fetched.batches.iter().any(|batch| batch.record_count() > 0)
}

/// Returns whether a reader of several partitions should stop waiting: this one has records, or
/// more to read after its holes.
pub(crate) fn ends_wait(read: &PartitionRead, isolation: Isolation) -> bool {
    has_records(read) || (!read.batches.is_empty() && next_offset(read) < read.end(isolation))
}

/// Returns the offset after the last batch.
fn next_offset(fetched: &Fetched) -> u64 {
    let last = fetched.batches.last().and_then(|batch| u64::try_from(batch.next_offset()).ok());
    last.map_or(fetched.from, |next| next.max(fetched.from))
}
