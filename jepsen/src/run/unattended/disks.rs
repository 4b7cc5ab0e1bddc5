//! Measures the nodes' file systems, without asking the nodes.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use crate::cluster::{Cluster, Node, name_of};
use crate::environment::Volume;
use crate::fault::InjectionError;

pub(super) const VOLUME_BYTES: u64 = 128 << 20;
/// About 5 % of a volume, as on a large disk. The default for so small a disk is far higher.
pub(super) const LOW_BYTES: u64 = 6 << 20;
pub(super) const RESERVE_BYTES: u64 = 1 << 20;
pub(super) const SEGMENT_BYTES: u64 = 512 << 10;
/// A part of the failure that [`watch`] returns.
pub(crate) const LOW_DISK: &str = "has a low disk";
/// Shorter than a node takes to notice a low disk and to free space.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

fn volume_of(node: &Node) -> io::Result<&Volume> {
    node.site.volume.as_ref().ok_or_else(|| io::Error::other("a node has no volume"))
}

/// Returns the used share of each node's disk.
pub(super) fn used_percent(cluster: &Cluster) -> io::Result<Vec<u64>> {
    cluster.nodes.iter().map(|node| volume_of(node)?.used_percent()).collect()
}

/// Fails as soon as a disk is low, and never returns otherwise.
pub(super) async fn watch(cluster: &Cluster) -> Result<(), InjectionError> {
    loop {
        for node in &cluster.nodes {
            let free = volume_of(node)?.free_bytes()?;
            if free < LOW_BYTES {
                return Err(InjectionError::Lasting(format!(
                    "{} {LOW_DISK}: {free} bytes are free, and the threshold is {LOW_BYTES}",
                    name_of(node.site.id)
                )));
            }
        }
        sleep(SAMPLE_INTERVAL).await;
    }
}
