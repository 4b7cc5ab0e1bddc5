//! Acknowledges, releases, rejects and extends deliveries. A receipt names one delivery, so each
//! call is safe to repeat.

use super::{Queue, millis};
use crate::{Backoff, Error, NoResponseCause};
use protocol::api::ReceiptStatus;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const EXTEND: &str = "/extend";

#[derive(Default, Serialize)]
struct SettleRequest<'a> {
    receipts: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count_delivery: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lock_ms: Option<u64>,
}

impl<'a> SettleRequest<'a> {
    fn new(receipts: &'a [impl AsRef<str>]) -> Self {
        Self { receipts: receipts.iter().map(AsRef::as_ref).collect(), ..Self::default() }
    }
}

#[derive(Deserialize)]
struct SettleResponse {
    results: Vec<ReceiptStatus>,
}

impl Queue {
    /// Finishes up to [`QUEUE_RECORDS_MAX`](crate::api::QUEUE_RECORDS_MAX) records, and returns the
    /// status of each.
    ///
    /// Unknown outcomes are retried until the client's timeout expires. An acknowledgement succeeds
    /// even after its lock has expired, unless the record is dead by then. If a retry is refused,
    /// the status is `Unknown`, because an earlier attempt may still take effect.
    ///
    /// # Errors
    /// Fails if no attempt returned statuses. If the error is [transient](Error::is_transient), all
    /// outcomes are unknown.
    pub async fn ack(&self, receipts: &[impl AsRef<str>]) -> Result<Vec<ReceiptStatus>, Error> {
        self.settle("/ack", SettleRequest::new(receipts)).await
    }

    /// Returns records for another delivery after `delay`, or else after the queue's back-off.
    ///
    /// It retries as [`Queue::ack`] does. If an attempt succeeds but its response is lost, the
    /// status is `Unknown`.
    pub async fn release(
        &self,
        receipts: &[impl AsRef<str>],
        delay: Option<Duration>,
    ) -> Result<Vec<ReceiptStatus>, Error> {
        let request = SettleRequest { delay_ms: delay.map(millis), ..SettleRequest::new(receipts) };
        self.settle("/release", request).await
    }

    /// Returns records that the worker has not failed at, for example because it shuts down. They
    /// are ready at once, and their deliveries do not count.
    ///
    /// It retries as [`Queue::release`] does.
    pub async fn give_back(
        &self,
        receipts: &[impl AsRef<str>],
    ) -> Result<Vec<ReceiptStatus>, Error> {
        let request = SettleRequest { count_delivery: Some(false), ..SettleRequest::new(receipts) };
        self.settle("/release", request).await
    }

    /// Returns records that must wait for `delay`, for example because of a rate limit. Their
    /// deliveries do not count.
    ///
    /// It retries as [`Queue::release`] does.
    pub async fn postpone(
        &self,
        receipts: &[impl AsRef<str>],
        delay: Duration,
    ) -> Result<Vec<ReceiptStatus>, Error> {
        let (count_delivery, delay_ms) = (Some(false), Some(millis(delay)));
        let request = SettleRequest { count_delivery, delay_ms, ..SettleRequest::new(receipts) };
        self.settle("/release", request).await
    }

    /// Makes records dead without further deliveries. Their dead letters carry the reason.
    ///
    /// It retries as [`Queue::ack`] does. If an attempt succeeds but its response is lost, the
    /// status is `Unknown`.
    pub async fn reject(
        &self,
        receipts: &[impl AsRef<str>],
        reason: Option<&str>,
    ) -> Result<Vec<ReceiptStatus>, Error> {
        self.settle("/reject", SettleRequest { reason, ..SettleRequest::new(receipts) }).await
    }

    /// Restarts locks, which then last for `lock`, or else for the queue's `lock_ms`.
    ///
    /// It retries as [`Queue::ack`] does, but a lock that has ended is always `LockLost`.
    pub async fn extend(
        &self,
        receipts: &[impl AsRef<str>],
        lock: Option<Duration>,
    ) -> Result<Vec<ReceiptStatus>, Error> {
        let request = SettleRequest { lock_ms: lock.map(millis), ..SettleRequest::new(receipts) };
        self.settle(EXTEND, request).await
    }

    async fn settle(
        &self,
        action: &str,
        mut request: SettleRequest<'_>,
    ) -> Result<Vec<ReceiptStatus>, Error> {
        let deadline = Instant::now() + self.client.timeout();
        let mut backoff = Backoff::default();
        let mut statuses = vec![None; request.receipts.len()];
        let mut has_response = false;
        let mut failure = None;
        while !request.receipts.is_empty() {
            let call =
                self.request(Method::POST, action).json(&request).repeatable().with_results();
            let response = self.client.send(&call, deadline).await;
            match response.and_then(|it| Ok((it.json()?, it.is_retry))) {
                Ok((SettleResponse { results }, is_retry)) => {
                    let is_retry = is_retry || has_response || failure.is_some();
                    // A refusal of a retry is in doubt, because an earlier attempt may have settled
                    // the record. A refused extension is final, because no attempt can restore a
                    // lost lock.
                    let is_in_doubt = is_retry && action != EXTEND;
                    merge(&mut statuses, &mut request.receipts, &results, is_in_doubt);
                    has_response = true;
                    failure = None;
                }
                Err(error) => failure = Some(error.with_previous(failure.take(), true)),
            }
            let delay = backoff.next(failure.as_ref().and_then(Error::retry_after));
            let is_final =
                request.receipts.is_empty() || failure.as_ref().is_some_and(is_permanent);
            if is_final || Instant::now() + delay >= deadline {
                break;
            }
            sleep(delay).await;
        }
        let statuses = statuses.iter().map(|it| it.unwrap_or(ReceiptStatus::Unknown)).collect();
        failure.filter(|_| !has_response).map_or(Ok(statuses), Err)
    }
}

/// Returns whether a retry would fail in the same way.
pub(super) fn is_permanent(error: &Error) -> bool {
    !error.is_transient()
        || error.no_response_cause().is_some_and(NoResponseCause::is_handshake_failure)
}

/// Returns what a broker's `status` proves about the whole call. A refusal covers only its own
/// attempt, so it proves nothing while an earlier one is in doubt.
pub(super) fn qualify(status: ReceiptStatus, is_in_doubt: bool) -> ReceiptStatus {
    if is_in_doubt && status == ReceiptStatus::LockLost { ReceiptStatus::Unknown } else { status }
}

/// Stores the `results` for the `pending` receipts, which are those without a status, and keeps
/// only the receipts to retry.
fn merge(
    statuses: &mut [Option<ReceiptStatus>],
    pending: &mut Vec<&str>,
    results: &[ReceiptStatus],
    is_in_doubt: bool,
) {
    for (status, result) in statuses.iter_mut().filter(|it| it.is_none()).zip(results) {
        *status = (*result != ReceiptStatus::Unknown).then(|| qualify(*result, is_in_doubt));
    }
    let mut results = results.iter();
    pending.retain(|_| results.next().is_none_or(|result| *result == ReceiptStatus::Unknown));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_receipts_are_retried_and_statuses_keep_their_order() {
        let [ok, lost, unknown] =
            [ReceiptStatus::Ok, ReceiptStatus::LockLost, ReceiptStatus::Unknown];
        let mut statuses = [None; 4];
        let mut pending = vec!["a", "b", "c", "d"];
        merge(&mut statuses, &mut pending, &[ok, unknown, lost, unknown], false);
        assert_eq!(pending, ["b", "d"]);
        merge(&mut statuses, &mut pending, &[unknown, ok], true);
        assert_eq!(pending, ["b"]);
        merge(&mut statuses, &mut pending, &[lost], true);
        assert_eq!(statuses, [ok, unknown, lost, ok].map(Some));
        assert!(pending.is_empty());
    }
}
