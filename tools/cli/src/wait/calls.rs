//! Watches the pending calls of a client, and queries the cluster for the cause when one is slow.
//!
//! The queries go only to a broker that the slow call was sent to. A long poll is slow by design,
//! so it is reported only if its broker or its partition is unavailable.

use super::diagnosis::{self, Cause, Evidence, Subject};
use super::{CHECK_INTERVAL, REPORT_AFTER, UPDATE_INTERVAL, record_diagnosis, report};
use client::{Call, CallKind, Client, Error, PendingCall, PendingCalls};
use futures::future::join;
use protocol::api::{ClusterView, TopicView};
use serde::de::DeserializeOwned;
use server_core::fan_out::join_all;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// How long a call is pending before its diagnosis starts, and the pause between two diagnoses.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a query for a slow request. It is short, so that the cause is known within two
/// seconds.
const QUERY_TIMEOUT: Duration = Duration::from_millis(700);
/// The timeout of a query for a long poll, which allows for a slow link.
const LONG_POLL_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request without a known cause is pending before it is reported to a log rather than
/// to a terminal.
const UNEXPLAINED_AFTER: Duration = Duration::from_secs(5);
/// The maximum number of topics that one diagnosis describes.
const TOPICS_MAX: usize = 8;

/// Reports the slow calls to one cluster.
#[derive(Debug, Clone)]
pub(super) struct Watcher {
    /// The client for queries, which are not tracked themselves.
    client: Client,
    pending: PendingCalls,
    name: &'static str,
}

impl Watcher {
    pub(super) fn new(client: &Client, pending: PendingCalls, name: &'static str) -> Self {
        Self { client: client.with_tracking(None), pending, name }
    }

    /// Reports the oldest request whenever one is slow. Never returns.
    pub(super) async fn watch_requests(self) {
        let mut reported: Option<(u8, Instant)> = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            let calls = self.slow_requests();
            let Some(oldest) = calls.first() else { continue };
            let cluster = self.query(&oldest.broker, "/v1/cluster", QUERY_TIMEOUT);
            let topics = self.describe_topics(&oldest.broker, &calls, QUERY_TIMEOUT);
            let (cluster, topics) = join(cluster, topics).await;
            sleep_until(oldest.since + REPORT_AFTER).await;
            let is_same =
                |call: &PendingCall| (&call.path, call.since) == (&oldest.path, oldest.since);
            let Some(current) = self.pending.list().into_iter().find(is_same) else { continue };
            // The call may have failed again in the meantime. The evidence is still about the
            // broker that was queried.
            let call = if current.broker == oldest.broker { &current } else { oldest };
            let subject = Subject::of(&call.path).describe(self.name);
            let cause = diagnosis::of_request(call, &calls, &Evidence { cluster, topics });
            if matches!(cause, Cause::Cluster(_) | Cause::Degraded(_)) {
                record_diagnosis(cause.text());
            }
            let is_due = !matches!(cause, Cause::Unknown(_))
                || io::stderr().is_terminal()
                || call.since.elapsed() >= UNEXPLAINED_AFTER;
            // The evidence of an overloaded cluster keeps changing, so only a more specific cause
            // is reported at once.
            let is_new = reported
                .is_none_or(|(rank, at)| cause.rank() > rank || at.elapsed() >= UPDATE_INTERVAL);
            if is_due && is_new {
                // A broker's error often begins with the subject, so avoid printing the subject
                // twice.
                let text = cause.text();
                report(&subject, text.strip_prefix(&format!("{subject}: ")).unwrap_or(text));
                reported = Some((cause.rank(), Instant::now()));
            }
            sleep(DIAGNOSIS_INTERVAL).await;
        }
    }

    /// Reports long polls that cannot return anything. Never returns.
    pub(super) async fn watch_long_polls(self) {
        let mut previous = None;
        loop {
            sleep(DIAGNOSIS_INTERVAL).await;
            // Skip failed polls, because the consumer reports those itself.
            let mut calls = self.pending.list();
            calls.retain(|call| call.kind == CallKind::LongPoll && call.error.is_none());
            let cause = self.diagnose_long_polls(&calls).await;
            // A cause must be found twice, so that a routine election is not reported.
            if let Some(cause) = cause.as_ref().filter(|_| cause == previous) {
                report("new records", cause);
            }
            previous = cause;
        }
    }

    async fn diagnose_long_polls(&self, calls: &[PendingCall]) -> Option<String> {
        let broker = &calls.first()?.broker;
        let cluster: Result<ClusterView, _> =
            self.query(broker, "/v1/cluster", LONG_POLL_QUERY_TIMEOUT).await;
        // Describing a topic involves every broker, which is too costly for an idle consumer of a
        // healthy cluster.
        let is_degraded =
            cluster.as_ref().is_ok_and(|view| view.brokers.iter().any(|it| !it.alive));
        let suspects = if is_degraded { calls } else { &[] };
        let topics = self.describe_topics(broker, suspects, LONG_POLL_QUERY_TIMEOUT).await;
        diagnosis::of_long_polls(calls, &Evidence { cluster, topics })
    }

    fn slow_requests(&self) -> Vec<PendingCall> {
        let mut calls = self.pending.list();
        calls.retain(|call| {
            call.kind != CallKind::LongPoll && call.since.elapsed() >= DIAGNOSIS_INTERVAL
        });
        calls
    }

    /// Describes the topics of the partitions that `calls` wait for. Topics that cannot be
    /// described are omitted.
    async fn describe_topics(
        &self,
        broker: &str,
        calls: &[PendingCall],
        timeout: Duration,
    ) -> Vec<TopicView> {
        let mut paths = BTreeSet::new();
        for call in calls {
            if let Subject::Partition(topic, _) = Subject::of(&call.path)
                && paths.len() < TOPICS_MAX
            {
                paths.insert(format!("/v1/topics/{topic}"));
            }
        }
        let mut queries = Vec::new();
        for path in &paths {
            queries.push(self.query::<TopicView>(broker, path, timeout));
        }
        join_all(queries).await.into_iter().flatten().collect()
    }

    async fn query<T: DeserializeOwned>(
        &self,
        broker: &str,
        path: &str,
        timeout: Duration,
    ) -> Result<T, Error> {
        let client = self.client.at_broker(broker, timeout);
        client.send(&Call::get(path), Instant::now() + timeout).await?.json()
    }
}
