//! Counts the records of each sealed segment while it is still in the page cache, so that lag and
//! queue totals need not read a backlog. Followers count too, because any of them may become the
//! leader.

use server_broker::replicas::Replicas;
use server_core::tasks::blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval between searches for uncounted segments.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Counts the records of this node's replicas for the lifetime of the broker.
pub(crate) async fn count_records(replicas: Arc<Replicas>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let mut has_counted = false;
        for partition in replicas.open_partitions() {
            loop {
                let started_at = Instant::now();
                match partition.count_next_stretch().await {
                    // The pause leaves half of the disk's time to producers and consumers.
                    Ok(true) => {
                        has_counted = true;
                        sleep(started_at.elapsed()).await;
                    }
                    Ok(false) => break,
                    Err(error) => {
                        tracing::debug!(?error, "cannot count the records of a segment");
                        break;
                    }
                }
            }
        }
        // Flush the counts now. An idle node has no other flush, and would read the segments again
        // after a crash.
        let state = replicas.store().state().clone();
        if has_counted && let Ok(Err(error)) = blocking(move || state.durable_flush()).await {
            tracing::debug!(%error, "cannot store the counts of records");
        }
    }
}
