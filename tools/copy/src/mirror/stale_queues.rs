//! Follows the deletion of a queue in the source, and the removal of one of its topics.
//!
//! Only an unchanged copy is removed. A queue that the target's users have created or worked on is
//! kept.

use super::engine::Mirror;
use crate::error::Error;
use crate::transfer::plan::is_promoted;
use crate::transfer::queue_progress::statuses;
use crate::transfer::queues::{ClusterQueues, describe_all, topic_ids};
use crate::transfer::remote::RemoteCluster;
use client::queue::QueueSpec;
use protocol::api::QueueSummary;
use std::collections::BTreeMap;
use tokio::time::Instant;
use uuid::Uuid;

/// Removes from the target's queues the `copied` topics that those queues no longer read in
/// `source`, and deletes a queue that is gone there. `copied` has each topic's id in the source.
pub(super) async fn remove_stale(
    mirror: &Mirror<'_>,
    cluster: &RemoteCluster,
    source: &ClusterQueues,
    copied: &BTreeMap<String, Uuid>,
) -> Result<(), Error> {
    let target = mirror.session.target();
    for queue in target.retry(|| target.client().queues()).await? {
        let is_missing =
            |topic: &&String| copied.contains_key(*topic) && !source.reads(&queue.name, topic);
        let missing: Vec<String> = queue.topics.iter().filter(is_missing).cloned().collect();
        if !missing.is_empty() && queue.unavailable_partitions == 0 {
            remove_topics(mirror, cluster, &queue, missing, copied).await?;
        }
    }
    Ok(())
}

async fn remove_topics(
    mirror: &Mirror<'_>,
    source: &RemoteCluster,
    queue: &QueueSummary,
    mut topics: Vec<String>,
    copied: &BTreeMap<String, Uuid>,
) -> Result<(), Error> {
    let target = mirror.session.target();
    let name = &queue.name;
    let statuses = statuses(target, name).await?;
    topics.retain(|topic| {
        let mut partitions = statuses.values().filter(|it| it.topic == *topic).peekable();
        partitions.peek().is_some()
            && partitions.all(|it| it.copied_from == Some(mirror.source.cluster_id()))
    });
    if topics.is_empty() {
        return Ok(());
    }

    // Confirm with the source: its list omits queues that the user may not describe, and a queue
    // also loses a topic when that topic is deleted.
    let original = describe_all(source, vec![name.clone()]).await?.remove(name);
    let ids = topic_ids(source).await?;
    let view = mirror.poll_target(Instant::now()).await?;
    topics.retain(|topic| {
        original.as_ref().is_none_or(|it| !it.summary.topics.contains(topic))
            && ids.get(topic) == copied.get(topic)
            && !view.topics.get(topic).is_some_and(is_promoted)
    });
    if original.is_none() && topics.len() == queue.topics.len() {
        mirror.reporter.plan(&[format!("- queue {name}")])?;
        target.client().queue(name).delete().await?;
    } else if !topics.is_empty() {
        mirror
            .reporter
            .plan(&[format!("~ queue {name}: no longer reads {}", topics.join(", "))])?;
        target.client().queue(name).alter_topics(&[], &topics, &QueueSpec::default()).await?;
    }
    Ok(())
}
