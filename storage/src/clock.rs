//! A node's wall clock, which is used for record timestamps and retention.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// The system clock plus an adjustable skew. Simulated nodes share the system clock, but each has
/// its own skew.
#[derive(Debug, Default)]
pub struct Clock {
    skew_ms: AtomicI64,
}

impl Clock {
    /// Returns the current time in milliseconds since the Unix epoch.
    #[expect(clippy::disallowed_methods, reason = "nothing that replicas agree on depends on it")]
    pub fn now_ms(&self) -> i64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
        now.saturating_add(self.skew_ms.load(Ordering::Relaxed))
    }

    /// Sets the skew from the system clock, in milliseconds. A negative value puts this clock
    /// behind.
    pub fn set_skew(&self, ms: i64) {
        self.skew_ms.store(ms, Ordering::Relaxed);
    }
}
