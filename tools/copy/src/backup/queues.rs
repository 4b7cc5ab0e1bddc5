//! The progress of queues in a backup. Earlier releases ignore it, and restore the start offsets.

use super::snapshot::{SavedProgress, Snapshot};
use crate::error::{Error, ErrorKind};
use crate::transfer::queue_progress::{ProgressKey, SourceProgress};
use crate::transfer::queues::ClusterQueues;
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, stream};
use server_core::fan_out::FanOut;
use server_core::maps::CollectMap;
use std::collections::BTreeMap;
use uuid::Uuid;

/// Exports the progress of `queues` in the selected topics. A failure names what it omits.
pub(super) async fn export(
    cluster: &RemoteCluster,
    queues: &ClusterQueues,
    is_selected: impl Fn(&str) -> bool,
) -> Vec<Result<SavedProgress, Error>> {
    let mut progress = queues.progress(cluster.cluster_id());
    progress.retain(|key, _| is_selected(&key.topic));
    let exports =
        stream::iter(progress).map(|(key, SourceProgress { topic_id, version, .. })| async move {
            let exported = key.export(cluster, topic_id).await.transpose()?;
            let ProgressKey { queue, topic, partition } = key;
            Some(match exported.map_err(Error::from) {
                Ok(bytes) => {
                    let checksum = crc32c::crc32c(&bytes);
                    Ok(SavedProgress {
                        queue,
                        topic_id,
                        partition,
                        version,
                        content: STANDARD.encode(bytes),
                        checksum,
                    })
                }
                Err(failure) => {
                    let message = format!(
                        "the progress of queue {queue:?} in {topic}-{partition}: {}",
                        failure.message
                    );
                    Err(Error { message, ..failure })
                }
            })
        });
    let mut results: Vec<_> =
        exports.in_order(CONCURRENT_REQUESTS_MAX).filter_map(std::future::ready).collect().await;
    let missing = queues.without_progress().filter(|key| is_selected(&key.topic));
    results.extend(missing.map(|key| Err(key.unavailable())));
    results
}

/// Decodes and verifies the progress in the topics of a backup.
pub(super) fn load(snapshot: &Snapshot) -> Result<BTreeMap<ProgressKey, SourceProgress>, Error> {
    let names: BTreeMap<Uuid, &String> =
        snapshot.topics.iter().map(|(name, topic)| (topic.id, name)).collect_map();
    let mut progress = BTreeMap::new();
    for SavedProgress { queue, topic_id, partition, version, content, checksum } in
        &snapshot.queue_progress
    {
        let Some(topic) = names.get(topic_id).copied() else { continue };
        let bytes =
            STANDARD.decode(content).ok().filter(|bytes| crc32c::crc32c(bytes) == *checksum);
        let Some(bytes) = bytes else {
            let message = format!(
                "backup {}: the progress of queue {queue:?} in {topic}-{partition} is damaged",
                snapshot.name()
            );
            return Err(Error::new(ErrorKind::Corrupt, message));
        };
        let source = SourceProgress {
            cluster_id: snapshot.cluster_id,
            topic_id: *topic_id,
            version: version.clone(),
            finished: 0,
            saved: Some(bytes.into()),
        };
        progress.insert(
            ProgressKey { queue: queue.clone(), topic: topic.clone(), partition: *partition },
            source,
        );
    }
    Ok(progress)
}
