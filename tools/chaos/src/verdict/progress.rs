//! Checks that the program keeps working through the faults.

use super::finding::Verdict;
use super::mistakes;
use crate::history::{
    Activity, End, Endpoint, Exchange, Fault, FaultId, FaultKind, History, OperationKind, Reader,
    clock,
};
use crate::supervisor::SIGNAL_BASE;
use cli::size::pluralize;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The longest time between a failed request and an exit that is attributed to it.
const EXIT_DELAY_MAX: Duration = Duration::from_secs(5);
/// The shortest read that counts as a long poll.
const LONG_POLL_MIN: Duration = Duration::from_secs(5);

/// How the program ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ending {
    /// When it exited by itself or was sent SIGTERM.
    pub(crate) at: Duration,
    /// Its exit code, unless it had to be killed.
    pub(crate) code: Option<i32>,
    pub(crate) was_stopped: bool,
}

/// The time from a request that a fault made fail to the next success of its activity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Interruption {
    pub(crate) cause: FaultId,
    activity: Activity,
    failed: Duration,
    pub(crate) resumed: Option<Duration>,
}

pub(super) fn check(
    history: &History,
    ending: Ending,
    stall_after: Duration,
    verdict: &mut Verdict,
) {
    check_addresses(history, verdict);
    for Interruption { cause, activity, failed, resumed } in interruptions(history) {
        let healthy = healthy_time(failed..resumed.unwrap_or(ending.at), &history.faults);
        if healthy >= stall_after {
            let work = match activity {
                Activity::Writing(topic) => format!("write to {topic}"),
                Activity::Reading(Reader::Unnamed) => "fetch".to_owned(),
                Activity::Reading(Reader::Keys) => "read by key".to_owned(),
                Activity::Reading(Reader::Group(group)) => format!("request of group {group}"),
                Activity::Reading(Reader::Queue(queue)) => format!("request of queue {queue}"),
            };
            let (from, to) = (clock(failed), resumed.map_or_else(|| "the end".to_owned(), clock));
            let text = format!(
                "no {work} succeeded from {from} to {to}, although the cluster was healthy for {} s",
                healthy.as_secs()
            );
            verdict.report(mistakes::STALLED, 1, text, Some(cause));
        }
    }
    check_exit(history, ending, verdict);
}

pub(crate) fn interruptions(history: &History) -> Vec<Interruption> {
    let mut all = Vec::new();
    let mut open = BTreeMap::<Activity, Interruption>::new();
    for exchange in &history.exchanges {
        for (activity, has_failed) in exchange.activities() {
            // A long poll of an idle topic shows that the reader has recovered, however the poll
            // ends.
            let is_long_poll = exchange.operation.kind == OperationKind::Read
                && exchange.operation.error.is_none()
                && exchange.sent + LONG_POLL_MIN <= exchange.ended;
            // A request that was already in flight at the failure does not show a recovery. If it
            // is a long poll, the reader was never interrupted.
            let is_later = open.get(&activity).is_some_and(|it| exchange.sent >= it.failed);
            if (is_long_poll || (is_later && !has_failed))
                && let Some(interruption) = open.remove(&activity)
                && is_later
            {
                let resumed = if is_long_poll { exchange.sent } else { exchange.ended };
                all.push(Interruption { resumed: Some(resumed), ..interruption });
            }
            if has_failed && let Some(cause) = exchange.cause {
                let entry = open.entry(activity.clone());
                entry.or_insert(Interruption {
                    cause,
                    activity,
                    failed: exchange.ended,
                    resumed: None,
                });
            }
        }
    }
    all.extend(open.into_values());
    all
}

/// Returns the part of a period in which no fault was in effect. Lasting faults never overlap.
fn healthy_time(period: Range<Duration>, faults: &[Fault]) -> Duration {
    let outages = faults.iter().map(|fault| {
        let end = fault.ended.unwrap_or(period.end).min(period.end);
        end.saturating_sub(fault.began.max(period.start))
    });
    period.end.saturating_sub(period.start).saturating_sub(outages.sum())
}

/// Reports a program that wrote or read through one node only, even while that node was dead.
fn check_addresses(history: &History, verdict: &mut Verdict) {
    let http = || history.exchanges.iter().filter(|it| !matches!(it.endpoint, Endpoint::Kafka(_)));
    let is_traffic = |it: &Exchange| it.operation.kind != OperationKind::Other;
    for (id, fault) in history.faults.iter().enumerate() {
        let (FaultKind::Kill, Some(node)) = (fault.kind, fault.node) else { continue };
        // Setup requests to another address before the fault do not show that the program can fail
        // over.
        let mut elsewhere = http().filter(|it| it.endpoint != Endpoint::Http(node));
        if elsewhere.any(|it| is_traffic(it) || it.sent >= fault.began) {
            continue;
        }
        let failed = http()
            .filter(|exchange| {
                is_traffic(exchange) && (exchange.end, exchange.cause) == (End::Cut, Some(id))
            })
            .count();
        if failed > 0 {
            let failed = pluralize(failed, "request");
            let text = format!("{failed} to node {node} failed, and none went to another node");
            verdict.report(mistakes::ONE_ADDRESS, 1, text, Some(id));
        }
    }
}

fn check_exit(history: &History, ending: Ending, verdict: &mut Verdict) {
    let Some(code) = ending.code else {
        return verdict
            .notes
            .push("The program did not exit after SIGTERM, and was killed.".into());
    };
    if code == 0 || (ending.was_stopped && code == SIGNAL_BASE + Signal::TERM.as_raw()) {
        return;
    }
    let when = if ending.was_stopped {
        "after the final SIGTERM".to_owned()
    } else {
        format!("at {}", clock(ending.at))
    };
    let recent = history.exchanges.iter().filter(|it| it.ended + EXIT_DELAY_MAX >= ending.at);
    let mut recent = recent.filter(|it| it.ended <= ending.at && !ending.was_stopped);
    let cause = recent.rfind(|it| it.cause.is_some()).and_then(|exchange| exchange.cause);
    let mistake = if cause.is_some() { mistakes::EXITED } else { mistakes::EXITED_WITHOUT_FAULT };
    verdict.report(mistake, 1, format!("exit code {code} {when}"), cause);
}
