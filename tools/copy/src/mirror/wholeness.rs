//! Checks that a forced promotion finds the copies at a moment of their source.

use super::cutover::POLL_INTERVAL;
use super::source::LossKind;
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::transfer::moment::format_time;
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::transfer::source::parse_topic_name;
use client::{Call, PartitionId};
use futures::{StreamExt, stream};
use protocol::api::{MirrorRound, RoundState};
use reqwest::Method;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a promotion waits for the mirror to finish its round.
const ROUND_WAIT_MAX: Duration = Duration::from_secs(15);

/// Returns the last report of each mirror that writes `names`. With `stop`, they begin no round for
/// a few seconds.
pub(super) async fn rounds(
    target: &RemoteCluster,
    names: &BTreeSet<&str>,
    stop: bool,
) -> Result<Vec<MirrorRound>, Error> {
    #[derive(Deserialize)]
    struct Rounds {
        rounds: Vec<MirrorRound>,
    }
    let body = serde_json::json!({ "topics": names, "stop": stop });
    let call = Call::new(Method::POST, "/v1/mirrors/rounds").json(&body).repeatable();
    Ok(target.retry(|| target.client().call(&call)).await?.json::<Rounds>()?.rounds)
}

/// Stops the mirror between two rounds, and reports their moment. Fails if a transaction may be in
/// only some of its partitions, unless the user has accepted that.
pub(super) async fn check(
    target: &RemoteCluster,
    names: &BTreeSet<&str>,
    (accepted, dry_run): (&[LossKind], bool),
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    if names.is_empty() {
        return Ok(());
    }
    let deadline = Instant::now() + ROUND_WAIT_MAX;
    let mut found = rounds(target, names, !dry_run).await?;
    while found.iter().any(|it| it.state == RoundState::Writing) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        found = rounds(target, names, !dry_run).await?;
    }
    // Require a single mirror, because two mirrors would be at different moments.
    if let [MirrorRound { state: RoundState::Whole, moment_ms, .. }] = found.as_slice() {
        if let Some(time) = moment_ms.map(format_time) {
            reporter.note(&format!("transactions and group offsets are those of {time}"));
        }
        return Ok(());
    }
    if !may_be_split(target, names).await? {
        return Ok(());
    }
    let reason = "the copies are not known to be at one moment of the source, so a transaction may \
                  be in only some of its partitions";
    if accepted.contains(&LossKind::Transactions) {
        reporter.warn(reason);
        return Ok(());
    }
    Err(Error::new(ErrorKind::Conflict, reason)
        .hint("let the mirror catch up, or promote anyway with --accept-loss transactions"))
}

/// Returns false if the copies are a single partition, or none has a committed transaction.
async fn may_be_split(target: &RemoteCluster, names: &BTreeSet<&str>) -> Result<bool, Error> {
    let mut partitions = Vec::new();
    for topic in target.inventory().await?.topics {
        if names.contains(topic.name.as_str()) {
            let name = parse_topic_name(&topic.name)?;
            partitions.extend(
                (0..)
                    .take(topic.partitions.len())
                    .map(|number| (name.clone(), PartitionId(number))),
            );
        }
    }
    if partitions.len() == 1 {
        return Ok(false);
    }
    let checks = stream::iter(partitions).map(|(name, number)| async move {
        let history = target.history(&name, number, false).await;
        history.map_or(true, |history| history.transactions.is_some_and(|it| it.commits_end > 0))
    });
    Ok(checks.buffer_unordered(CONCURRENT_REQUESTS_MAX).any(std::future::ready).await)
}
