//! Detects topics, groups and queues that a `--topics` backup omits after an ACL was revoked. The
//! user may be restricted to part of the cluster, so the last complete backup is the baseline.

use super::snapshot::Snapshot;
use crate::error::{Error, ErrorKind};
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use bucket::Storage;
use client::Call;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::path::segment;
use server_core::fan_out::FanOut;
use std::collections::BTreeMap;

/// Describes the topics, groups and queues of the last complete backup with the same selection that
/// `current` lacks, and that the user may no longer describe. `names` are those of the earlier
/// backups.
pub(super) async fn find(
    cluster: &RemoteCluster,
    storage: &Storage,
    names: &[String],
    current: &Snapshot,
) -> Result<Vec<String>, Error> {
    let Some(last) = last_complete(storage, names, current).await? else {
        return Ok(Vec::new());
    };
    let (before, now) = (&last.cluster, &current.cluster);
    let topics = missing(&before.topics, &now.topics).map(|name| ("topic", name));
    let groups = missing(&before.offsets, &now.offsets).map(|name| ("group", name));
    let queues = missing(&before.queues, &now.queues).map(|name| ("queue", name));
    let checks = stream::iter(topics.chain(groups).chain(queues)).map(|(kind, name)| async move {
        let call = Call::get(format!("/v1/{kind}s/{}", segment(name)));
        let omission = cluster.denial(&call).await?.map(|_| {
            format!(
                "{kind} {name:?}, which the last backup has: this user lacks the describe permission"
            )
        });
        Ok::<_, Error>(omission)
    });
    let omissions: Vec<_> = checks.in_order(CONCURRENT_REQUESTS_MAX).try_collect().await?;
    Ok(omissions.into_iter().flatten().collect())
}

async fn last_complete(
    storage: &Storage,
    names: &[String],
    current: &Snapshot,
) -> Result<Option<Snapshot>, Error> {
    for name in names.iter().rev() {
        let snapshot = match Snapshot::read(storage, name).await {
            Err(failure) if matches!(failure.kind, ErrorKind::Corrupt | ErrorKind::NotFound) => {
                continue;
            }
            snapshot => snapshot?,
        };
        if snapshot.is_complete && snapshot.selection == current.selection {
            return Ok(Some(snapshot));
        }
    }
    Ok(None)
}

fn missing<'a, T>(
    before: &'a BTreeMap<String, T>,
    now: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = &'a String> {
    before.keys().filter(|name| !now.contains_key(*name))
}
