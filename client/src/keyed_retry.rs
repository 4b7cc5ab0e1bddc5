//! Retries a write under its idempotency key, and tracks whether its outcome is in doubt.

use crate::{Backoff, Call, CallResponse, Client, Error};
use protocol::{ErrorKind, WriteOutcome};
use tokio::time::{Instant, sleep};

impl Client {
    /// Sends a call that has an idempotency key, and retries transient errors until the client's
    /// timeout expires.
    ///
    /// `owns_key` is true if only this call uses the key. `is_in_doubt` is whether an attempt may
    /// have taken effect; it stays correct if the future is dropped.
    pub(crate) async fn send_keyed(
        &self,
        call: &Call,
        owns_key: bool,
        is_in_doubt: &mut bool,
    ) -> Result<CallResponse, Error> {
        // An attempt gets half of the time, so that a hung broker leaves time to try another.
        let timeout = self.timeout();
        let start = Instant::now();
        let mut backoff = Backoff::default();
        loop {
            let was_in_doubt = std::mem::replace(is_in_doubt, true);
            let deadline =
                Instant::now() + timeout.saturating_sub(start.elapsed()).min(timeout / 2);
            let error = match self.send(call, deadline).await {
                Ok(response) => return Ok(response),
                Err(error) if owns_key => with_outcome_of_attempt(error),
                Err(error) => error,
            };
            *is_in_doubt = was_in_doubt || error.outcome() == WriteOutcome::Unknown;
            let delay = backoff.next(error.retry_after());
            if !error.is_transient() || start.elapsed() + delay + timeout / 10 >= timeout {
                return Err(if was_in_doubt { with_unknown_outcome(error) } else { error });
            }
            sleep(delay).await;
        }
    }
}

/// Narrows the outcome to this attempt. The broker assumes that earlier attempts may exist.
pub(crate) fn with_outcome_of_attempt(mut refusal: Error) -> Error {
    if let Error::Refused { error, .. } = &mut refusal
        && error.outcome.is_some()
        && let Some(kind) = ErrorKind::ALL.iter().find(|kind| kind.row().code == error.error_code)
    {
        error.outcome = Some(kind.row().outcome);
    }
    refusal
}

/// Converts the error of a retry, which leaves the outcome of earlier attempts unknown.
fn with_unknown_outcome(error: Error) -> Error {
    match error {
        Error::NotSent(reason) | Error::Unreachable { why: reason, .. } => Error::Lost(reason),
        Error::Refused { status, mut error, retry_after } => {
            error.outcome = Some(WriteOutcome::Unknown);
            Error::Refused { status, error, retry_after }
        }
        Error::Lost(_) | Error::Unreadable(_) | Error::Invalid(_) | Error::Closed => error,
    }
}
