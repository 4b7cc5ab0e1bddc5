//! The query parameters `timeout` and `max_bytes`. As in Confluent's REST Proxy, a negative value
//! selects the default.

use crate::state::HttpState;
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
const DEFAULT_FETCH_BYTES: usize = 1024 * 1024;

/// Returns how long to wait for a record: the first non-negative value in `timeouts_ms`, up to the
/// node's limit.
pub(super) fn wait(state: &HttpState, timeouts_ms: &[Option<i64>]) -> Duration {
    let ms = timeouts_ms.iter().flatten().find_map(|ms| u64::try_from(*ms).ok());
    ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis).min(state.limits.wait_max)
}

/// Returns how many bytes to read, up to the node's limit. Zero selects the default too.
pub(super) fn bytes_max(state: &HttpState, max_bytes: Option<i64>) -> usize {
    let bytes = max_bytes.and_then(|bytes| usize::try_from(bytes).ok()).filter(|bytes| *bytes > 0);
    bytes.unwrap_or(DEFAULT_FETCH_BYTES).min(state.limits.fetch_bytes_max)
}
