//! The flags of `ottla produce` that keep queues from delivering records before a time.

use cli::duration;
use protocol::timestamp;
use std::time::Duration;

/// The delivery time of the records, if they have one.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
#[group(multiple = false)]
pub(super) struct Schedule {
    /// Queues deliver the records no earlier than this (RFC 3339, or milliseconds since 1970)
    #[arg(long, value_name = "TIME", value_parser = timestamp::parse)]
    deliver_at: Option<i64>,
    /// Queues deliver each record no earlier than this long after it was read, such as 1h
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    delay: Option<Duration>,
}

impl Schedule {
    /// Returns the delivery time of the records that are read at `now_ms`.
    pub(super) fn delivery_time(self, now_ms: i64) -> Option<i64> {
        let delay_ms = self.delay.map(|delay| i64::try_from(delay.as_millis()).unwrap_or(i64::MAX));
        self.deliver_at.or(delay_ms.map(|delay_ms| now_ms.saturating_add(delay_ms)))
    }
}
