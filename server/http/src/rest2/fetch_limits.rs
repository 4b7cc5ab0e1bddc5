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
    positive(max_bytes).unwrap_or(DEFAULT_FETCH_BYTES).min(state.limits.fetch_bytes_max)
}

/// Returns the size at which a response ends. It is a client's only way to bound a poll, and one
/// stored batch can be many times as large.
pub(super) fn page_bytes_max(state: &HttpState, max_bytes: Option<i64>) -> usize {
    positive(max_bytes).unwrap_or(usize::MAX).min(state.limits.page_bytes_max)
}

fn positive(bytes: Option<i64>) -> Option<usize> {
    usize::try_from(bytes?).ok().filter(|bytes| *bytes > 0)
}
