//! Tiered storage in a directory: what readers see, what failures of the location do, and which
//! objects are removed.

mod failures;
mod lifecycle;
mod queues;
mod reads;
mod transactions;

use crate::copies::site::{Site, backup_dir};
use crate::harness::{Cluster, Options, eventually};
use serde_json::Value;
use std::ops::Range;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The settings that evict every sealed segment.
const EVICTING: &str = "-c remote.storage.enable=true -c local.retention.ms=1";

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

    /// Restarts the only node, which empties its caches.
    async fn restart(&mut self) {
        self.site.cluster.kill(0);
        self.site.cluster.start_node(0);
        self.wait_for(|_| true).await;
    }
}

async fn start_at(location: &Path, nodes: usize, engine: &'static str) -> Site {
    let flags = vec![format!("--tier-location={}", location.display())];
    let options = Options { nodes, engine, flags }
        .with_flag("--segment-bytes", 65_536)
        .with_flag("--retention-check-ms", 50)
        .with_flag("--coordinators", 1);
    Site { cluster: Cluster::start(options).await }
}

pub fn objects_in(directory: &Path) -> Vec<PathBuf> {
    // A sweep may remove a directory during the walk.
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    let files = entries.flat_map(|path| if path.is_dir() { objects_in(&path) } else { vec![path] });
    let mut objects: Vec<_> =
        files.filter(|it| it.extension().is_some_and(|it| it == "log")).collect();
    objects.sort();
    objects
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
