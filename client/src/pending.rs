//! Tracks the calls that a client is waiting for, so that a program can tell its user why it makes
//! no progress.
//!
//! Attempts with the same method and path count as one call until one of them succeeds or fails
//! permanently. A call is therefore tracked across retries, whether the client or its caller makes
//! them.

use crate::{Call, CallKind, Error};
use parking_lot::Mutex;
use reqwest::Method;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of tracked calls. Further calls are sent without being tracked.
const CALLS_MAX: usize = 4096;
/// The longest pause after which an attempt still counts as a retry. It exceeds the maximum
/// backoff.
const RETRY_GAP_MAX: Duration = Duration::from_millis(1500);

/// A call that has not completed yet.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PendingCall {
    /// The HTTP method.
    pub method: Method,
    /// The path, without the query.
    pub path: String,
    /// What the call waits for.
    pub kind: CallKind,
    /// The start of the first attempt since the last success.
    pub since: Instant,
    /// The `host:port` of the broker that was tried most recently.
    pub broker: String,
    /// The error of the most recent failed attempt.
    pub error: Option<Error>,
}

/// The pending calls of a client and its clones; see
/// [`Client::with_tracking`](crate::Client::with_tracking).
#[derive(Debug, Clone, Default)]
pub struct PendingCalls(Arc<Mutex<HashMap<Key, Entry>>>);

type Key = (Method, String, CallKind);

#[derive(Debug)]
struct Entry {
    call: PendingCall,
    in_flight: usize,
    /// The number of failed attempts since the last success.
    failures: usize,
    last_ended: Instant,
}

impl Entry {
    fn is_abandoned(&self, now: Instant) -> bool {
        self.in_flight == 0 && now.duration_since(self.last_ended) > RETRY_GAP_MAX
    }
}

impl PendingCalls {
    /// Returns the calls that are in flight or are being retried, oldest first.
    pub fn list(&self) -> Vec<PendingCall> {
        let mut entries = self.0.lock();
        let now = Instant::now();
        entries.retain(|_, entry| !entry.is_abandoned(now));
        // Omit a call that has failed only once, because its caller may not retry it.
        let pending = entries.values().filter(|entry| entry.in_flight > 0 || entry.failures > 1);
        let mut calls: Vec<PendingCall> = pending.map(|entry| entry.call.clone()).collect();
        calls.sort_by_key(|call| call.since);
        calls
    }

    /// Records the start of an attempt. Returns `None` if too many calls are tracked.
    pub(super) fn begin(&self, call: &Call) -> Option<Attempt<'_>> {
        let key = (call.method().clone(), call.path().to_owned(), call.kind());
        let mut entries = self.0.lock();
        let now = Instant::now();
        if entries.get(&key).is_none_or(|entry| entry.is_abandoned(now)) {
            if entries.len() >= CALLS_MAX {
                return None;
            }
            let (method, path, kind) = key.clone();
            let call =
                PendingCall { method, path, kind, since: now, broker: String::new(), error: None };
            entries.insert(key.clone(), Entry { call, in_flight: 0, failures: 0, last_ended: now });
        }
        entries.get_mut(&key)?.in_flight += 1;
        Some(Attempt { calls: self, key })
    }
}

/// One attempt of a tracked call. It ends on drop, including when the caller cancels it.
pub(super) struct Attempt<'a> {
    calls: &'a PendingCalls,
    key: Key,
}

impl Attempt<'_> {
    /// Records the broker that the attempt is sent to.
    pub(super) fn set_broker(&self, broker: &str) {
        if let Some(entry) = self.calls.0.lock().get_mut(&self.key) {
            broker.clone_into(&mut entry.call.broker);
        }
    }

    /// Ends the attempt. `error` is `None` if it succeeded.
    pub(super) fn finish(self, error: Option<&Error>) {
        if let Some(entry) = self.calls.0.lock().get_mut(&self.key) {
            entry.call.error = error.filter(|error| error.is_transient()).cloned();
            if entry.call.error.is_some() {
                entry.failures += 1;
            } else {
                entry.failures = 0;
                entry.call.since = Instant::now();
            }
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut entries = self.calls.0.lock();
        let Some(entry) = entries.get_mut(&self.key) else { return };
        entry.in_flight -= 1;
        entry.last_ended = Instant::now();
        if entry.in_flight == 0 && entry.failures == 0 {
            entries.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused() -> Error {
        Error::NotSent("refused".to_owned().into())
    }

    #[test]
    fn a_call_is_pending_across_retries_until_it_succeeds() {
        let calls = PendingCalls::default();
        let first = calls.begin(&Call::get("/v1/topics?attempt=1")).unwrap();
        let since = calls.list()[0].since;
        let second = calls.begin(&Call::get("/v1/topics?attempt=2")).unwrap();
        first.finish(Some(&refused()));
        let [call] = calls.list().try_into().unwrap();
        assert_eq!(
            (call.path.as_str(), call.since, call.error),
            ("/v1/topics", since, Some(refused()))
        );
        second.finish(None);
        assert!(calls.0.lock().is_empty());
    }

    #[test]
    fn a_call_that_was_cancelled_or_failed_once_is_not_pending() {
        let calls = PendingCalls::default();
        let call = Call::get("/v1/topics");
        drop(calls.begin(&call));
        calls.begin(&call).unwrap().finish(Some(&Error::Closed));
        assert!(calls.0.lock().is_empty());
        calls.begin(&call).unwrap().finish(Some(&refused()));
        assert!(calls.list().is_empty());
    }

    #[test]
    fn the_number_of_tracked_calls_is_limited() {
        let calls = PendingCalls::default();
        let attempts: Vec<_> =
            (0..=CALLS_MAX).filter_map(|n| calls.begin(&Call::get(format!("/{n}")))).collect();
        assert_eq!(attempts.len(), CALLS_MAX);
    }
}
