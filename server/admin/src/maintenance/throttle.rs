//! The rate limit of compaction and repacking, which leaves the remaining disk bandwidth to
//! producers and consumers.

use std::time::Duration;
use tokio::time::sleep;

const BYTES_PER_SECOND: u64 = 64 << 20;

/// Waits for as long as `bytes` take at the rate limit.
pub(super) async fn throttle(bytes: u64) {
    sleep(Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_PER_SECOND)).await;
}
