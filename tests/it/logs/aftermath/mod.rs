//! Damage, and then an ordinary operation. The intervals are the default ones, because frequent
//! scrubs and comparisons would find the damage first.

mod differences;
mod last_write;
mod moves;
mod purges;
mod restarts;

use super::comparison::tamper::open_log;
use crate::copies::site::Site;
use crate::harness::{Cluster, Options, eventually};
use serde_json::json;

/// Starts a cluster with the partition `t-0` on these nodes.
async fn start(nodes: usize, replicas: &str, flags: &[&str]) -> Site {
    let flags = flags.iter().map(ToString::to_string).collect();
    let options = Options { flags, ..Options::with_nodes(nodes) };
    let site = Site { cluster: Cluster::start(options.with_flag("--segment-bytes", 65_536)).await };
    let topic = json!({"partitions": 1, "replication_factor": replicas.split(',').count()});
    site.call("PUT /v1/topics/t", topic).await;
    site.run_ok(&format!("partition move t-0 --to {replicas} --wait")).await;
    site
}

/// Makes a node the leader of `t-0`.
async fn lead(site: &Site, node: usize) {
    eventually("the node leads", async || {
        site.run(&format!("partition move-leader t-0 --to {}", node + 1)).await;
        (site.cluster.leader("t", 0).await == node).then_some(())
    })
    .await;
}

/// Removes the checkpoints of `t-0` on a stopped node, apart from the `kept` newest ones. A replica
/// with a large state or a long log keeps as few.
async fn thin_checkpoints(site: &Site, node: usize, kept: usize) {
    let (store, log) = open_log(&site.cluster, node, "t").await;
    for (position, _) in log.checkpoint_sizes().unwrap().into_iter().rev().skip(kept) {
        log.drop_checkpoint(position.index).unwrap();
    }
    drop(log);
    store.close().unwrap();
}
