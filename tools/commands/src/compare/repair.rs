//! Repairs the logs that a comparison has found to differ.

use super::report::LogResult;
use super::scan::compare_log;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::wait::Wait;
use client::{Call, Client};
use protocol::api::{ReplicaDifference, ReplicaRepair, UncheckedReplica};
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

/// The polling interval while replicas are replaced.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Repairs each differing log, and replaces its result with that of another comparison. A log that
/// cannot be repaired keeps its differences, and gets the reason as its error.
pub(super) async fn repair_logs(
    results: &mut [LogResult],
    source: u64,
    yes: bool,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let mut begun = Vec::new();
    for result in results.iter_mut().filter(|it| !it.differences.is_empty() && it.error.is_none()) {
        match begin(result, source, yes, client, output).await {
            Ok(repair) => begun.push((result, repair.replacing)),
            Err(failure) => result.error = Some(failure.message),
        }
    }
    for (result, replaced) in begun {
        await_repair(&result.log, client, output).await?;
        *result = compare_log(result.log.clone(), client).await?;
        if result.differences.is_empty() && result.error.is_none() {
            result.replaced = replaced;
        }
    }
    Ok(())
}

async fn begin(
    result: &LogResult,
    source: u64,
    yes: bool,
    client: &Client,
    output: &Output,
) -> Result<ReplicaRepair, Failure> {
    let log = &result.log;
    let refuse = |reason: &str| {
        Failure::new(Exit::Conflict, format!("cannot repair {log} from broker {source}: {reason}"))
    };
    if let Some(unchecked) = result.unchecked.iter().find(|it| it.broker == source) {
        return Err(refuse(&unchecked.reason));
    }
    if !result
        .differences
        .iter()
        .flat_map(|it| &it.sides)
        .any(|side| side.brokers.contains(&source))
    {
        return Err(refuse("it has no replica"));
    }
    let lossy = result.differences.iter().find(|it| may_lose_data(it, source, &result.unchecked));
    if let Some(difference) = lossy.filter(|_| !yes) {
        if !output.can_prompt() {
            return Err(refuse(
                "another replica may have data that it lacks; --yes discards that data",
            ));
        }
        let question = format!("{log}, {difference}. Keep only the version of broker {source}?");
        output.confirm(false, &question).await?;
    }
    let body = json!({ "log": log, "source": source, "accept_loss": yes || lossy.is_some() });
    let call = Call::new(Method::POST, "/v1/cluster/repair").json(&body);
    Ok(client.call(&call.repeatable().forward_timeout()).await?.json()?)
}

fn may_lose_data(
    difference: &ReplicaDifference,
    source: u64,
    unchecked: &[UncheckedReplica],
) -> bool {
    let mut replaced = difference.sides.iter().filter(|side| !side.brokers.contains(&source));
    difference.first_offset.is_none()
        || replaced.any(|side| {
            side.records > 0 || unchecked.iter().any(|it| side.brokers.contains(&it.broker))
        })
}

/// Waits without a time limit, because copying a large log can take arbitrarily long.
async fn await_repair(log: &str, client: &Client, output: &Output) -> Result<(), Failure> {
    let bar = output.spinner(&format!("repairing {log}"));
    let wait = Wait::begin(format!("the repair of {log}, which continues without this command"));
    // Require two consecutive reports without remaining work, because one report can omit the log
    // during a leader change.
    let mut was_done = false;
    loop {
        sleep(POLL_INTERVAL).await;
        let cause = remaining_work(log, client).await?;
        if was_done && cause.is_none() {
            bar.finish_and_clear();
            return Ok(());
        }
        was_done = cause.is_none();
        if let Some(cause) = cause {
            wait.set_cause(cause);
        }
    }
}

async fn remaining_work(log: &str, client: &Client) -> Result<Option<String>, Failure> {
    if let Some(moving) = client.moves().await?.into_iter().find(|moving| moving.name == log) {
        let blocker = moving.waits_for.into_iter().next();
        return Ok(Some(blocker.unwrap_or_else(|| "a replica is being copied".to_owned())));
    }
    let health = client.health_report().await?;
    let is_pending = if let Some(differing) = health.differing.iter().find(|it| it.log == log) {
        !differing.replacing.is_empty()
    } else {
        let unhealthy = [&health.leaderless, &health.without_quorum, &health.under_replicated];
        unhealthy.into_iter().flatten().any(|name| name.to_string() == log)
    };
    Ok(is_pending.then(|| match health.nodes_down.first() {
        Some(broker) => format!("broker {broker} is down"),
        None => "its next replica is not replaced yet".to_owned(),
    }))
}
