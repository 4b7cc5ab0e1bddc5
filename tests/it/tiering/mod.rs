//! Tiered storage in a directory: what readers see, what failures of the location do, and which
//! objects are removed.

mod buckets;
mod clones;
mod failures;
mod lifecycle;
mod low_disks;
mod queues;
mod reads;
mod restore;
mod transactions;

use crate::copies::site::{Site, backup_dir};
use crate::harness::{Cluster, Options, eventually};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The settings that evict every sealed segment.
const EVICTING: &str = "-c remote.storage.enable=true -c local.retention.ms=1";
/// The settings that evict every segment as an object of its own, and keep it for a long time.
const ONE_OBJECT_EACH: &str =
    "-c remote.storage.enable=true -c local.retention.ms=1 -c segment.ms=1";

/// A cluster with the smallest segments, and its location.
struct Tiered {
    site: Site,
    location: PathBuf,
    _parent: TempDir,
}

impl Tiered {
    async fn start(nodes: usize, engine: &'static str) -> Self {
        let (parent, _) = backup_dir();
        let location = parent.path().join("tier");
        Self { site: start_at(&location, nodes, engine).await, location, _parent: parent }
    }

    /// Returns the objects in the location, in the order of their offsets.
    fn objects(&self) -> Vec<PathBuf> {
        objects_in(&self.location)
    }

    /// Waits until the status of `t-0` satisfies a condition.
    async fn wait_for(&self, condition: impl Fn(&Value) -> bool) -> Value {
        eventually("the tier has the expected status", async || {
            self.site.tier_status("t", 0).await.filter(&condition)
        })
        .await
    }

    async fn wait_for_eviction(&self, below: u64) {
        self.wait_for(|status| status["local_start_offset"].as_u64() >= Some(below)).await;
    }

    async fn wait_until_restorable(&self, end: u64) {
        self.wait_for(|status| status["restorable_end_offset"] == end).await;
    }

    /// Restarts the only node, which empties its caches.
    async fn restart(&mut self) {
        self.site.cluster.kill(0);
        self.site.cluster.start_node(0);
        self.wait_for(|_| true).await;
    }
}

fn options_at(location: &Path, nodes: usize, engine: &'static str) -> Options {
    let flags = vec![format!("--tier-location={}", location.display())];
    Options { nodes, engine, flags }
        .with_flag("--segment-bytes", 65_536)
        .with_flag("--retention-check-ms", 50)
        .with_flag("--coordinators", 1)
}

async fn start_at(location: &Path, nodes: usize, engine: &'static str) -> Site {
    Site { cluster: Cluster::start(options_at(location, nodes, engine)).await }
}

pub fn files_in(directory: &Path) -> BTreeSet<PathBuf> {
    // A sweep may remove a directory during the walk.
    let entries =
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files_in(&path) } else { [path].into() }).collect()
}

fn with_extension(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let files = files_in(directory).into_iter();
    files.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
}

pub fn objects_in(directory: &Path) -> Vec<PathBuf> {
    with_extension(directory, "log")
}

pub fn copy_tree(from: &Path, to: &Path) {
    for file in files_in(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        std::fs::copy(file, target).unwrap();
    }
}

/// Returns the offsets of an object, with which its name begins.
pub fn offsets_of(object: &Path) -> Range<u64> {
    let mut parts = object.file_name().unwrap().to_str().unwrap().split('.');
    let mut offset = || parts.next().unwrap().parse().unwrap();
    offset()..offset()
}

impl Site {
    pub async fn tier_status(&self, topic: &str, partition: usize) -> Option<Value> {
        let status = self.get(&format!("/v1/tiering?topic={topic}")).await;
        let nodes = status["nodes"].as_array()?.iter();
        let mut partitions = nodes.flat_map(|node| node["partitions"].as_array().unwrap());
        partitions.find(|it| it["partition"] == partition).cloned()
    }

    pub async fn cluster_id(&self) -> String {
        self.get("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned()
    }

    /// Waits until the `reasons` or the `warnings` of the health report have a text.
    pub async fn wait_for_health(&self, field: &str, text: &str) {
        eventually(text, async || {
            let (_, health) = self.send("GET /v1/cluster/health", Value::Null).await;
            health[field].to_string().contains(text).then_some(())
        })
        .await;
    }

    /// Appends records to `t-0`, each of which fills a segment.
    async fn fill_segments(&self, count: usize) {
        for _ in 0..count {
            self.produce("t", 0, &format!("k={}", "v".repeat(70_000))).await;
        }
    }

    async fn offsets_of_t(&self) -> Vec<u64> {
        self.partition("t", 0)
            .await
            .records
            .iter()
            .map(|it| it["offset"].as_u64().unwrap())
            .collect()
    }
}
