//! The final checks of a tiered run, which show that the final reads came from the bucket.

use crate::cluster::{Bucket, Cluster};

/// Checks that the cluster has uploaded records and evicted all of them.
pub(super) async fn check_evicted(cluster: &Cluster) -> Result<(), String> {
    let nodes = cluster.admin.tiering().await?;
    let partitions = || nodes.iter().flat_map(|node| &node.partitions);
    match partitions().find(|it| it.local_start_offset < it.remote_end_offset) {
        Some(partition) => Err(format!("uploaded records stay local: {partition:?}")),
        None if partitions().all(|it| it.objects == 0) => Err("nothing was uploaded".to_owned()),
        None => Ok(()),
    }
}

/// Checks that the nodes have downloaded records, and that the bucket has only the listed objects.
/// Returns a summary.
pub(super) async fn check_bucket(cluster: &Cluster, bucket: &Bucket) -> Result<String, String> {
    let nodes = cluster.admin.tiering().await?;
    let downloaded: u64 = nodes.iter().map(|node| node.downloaded_bytes).sum();
    if downloaded == 0 {
        return Err("the final reads downloaded nothing".to_owned());
    }
    let partitions = || nodes.iter().flat_map(|node| &node.partitions);
    let objects: usize = partitions().map(|it| it.objects).sum();
    let bytes: u64 = partitions().map(|it| it.remote_bytes).sum();
    let listed = format!("the partitions list {objects} objects with {bytes} bytes");
    if let Some(sizes) = bucket.object_sizes().map_err(|error| error.to_string())? {
        let stored: u64 = sizes.iter().sum();
        if (sizes.len(), stored) != (objects, bytes) {
            return Err(format!("{listed}, but the bucket has {} with {stored}", sizes.len()));
        }
    }
    Ok(format!("{listed}; {downloaded} bytes were downloaded since the restart"))
}
