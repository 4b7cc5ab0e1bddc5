//! The retry policy of streams. A transient failure, such as a leader election, is retried. Any
//! other failure, or one that persists, ends the stream.

use server_core::error::Error;
use std::time::Duration;
use tokio::time::Instant;

/// How long a transient failure is retried.
const RETRY_TIMEOUT: Duration = Duration::from_mins(1);
/// The delay between retries.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The retry state of a stream.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum StreamRetry {
    /// The stream is healthy.
    #[default]
    Healthy,
    /// The stream has been failing since this time.
    Failing(Instant),
    /// The stream has sent its final chunk.
    Ended,
}

impl StreamRetry {
    /// Returns whether the stream has ended.
    pub(super) const fn is_ended(self) -> bool {
        matches!(self, Self::Ended)
    }

    /// Waits briefly and returns true if `error` should be retried. Otherwise ends the stream and
    /// returns false.
    pub(super) async fn back_off(&mut self, error: &Error) -> bool {
        *self = self.after_error(error, Instant::now());
        if self.is_ended() {
            return false;
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
        true
    }

    /// Returns the state after `error` occurs at `now`.
    fn after_error(self, error: &Error, now: Instant) -> Self {
        let since = match self {
            Self::Failing(since) => since,
            Self::Healthy | Self::Ended => now,
        };
        if error.row().retriable && now.duration_since(since) < RETRY_TIMEOUT {
            Self::Failing(since)
        } else {
            Self::Ended
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::error::ErrorKind;

    #[test]
    fn a_persistent_failure_ends_the_stream_after_the_retry_timeout() {
        let error = Error::new(ErrorKind::NoLeader, "t-0 has no leader");
        let start = Instant::now();
        let mut retry = StreamRetry::default();
        for seconds in [0, 30, 59] {
            retry = retry.after_error(&error, start + Duration::from_secs(seconds));
            assert!(!retry.is_ended(), "after {seconds} s");
        }
        assert!(retry.after_error(&error, start + RETRY_TIMEOUT).is_ended());
        // A stream that has recovered gets the full retry period again.
        assert!(!StreamRetry::Healthy.after_error(&error, start + RETRY_TIMEOUT).is_ended());
    }

    #[test]
    fn a_non_retriable_error_ends_the_stream_immediately() {
        let error = Error::new(ErrorKind::UnknownTopic, "no topic t");
        assert!(StreamRetry::Healthy.after_error(&error, Instant::now()).is_ended());
    }
}
