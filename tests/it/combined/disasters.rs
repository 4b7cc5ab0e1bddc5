//! The end of a tiered seed: a clone starts on the same location, and then all disks are lost.

use super::Feature;
use super::model::At;
use super::readers::Subject;
use super::rewrites::Rewrite;
use super::world::{ARCHIVE, World, agree, read_whole_partition};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::tiering::{copy_tree, files_in};
use serde_json::Value;
use std::fs;
use std::time::Duration;
use tokio::time::sleep;

/// Longer than a cluster takes to claim a location that nobody uses, and then to sweep it twice.
const SEVERAL_SWEEPS: Duration = Duration::from_secs(4);

impl World {
    /// Destroys the source. No transaction may be open.
    pub async fn lose_all_disks(&mut self) {
        self.events.clear();
        let id = self.source.cluster_id().await;
        let nodes = 0..self.source.cluster.nodes.len();
        self.note("snapshot");
        let snapshots = tempfile::tempdir().unwrap();
        nodes.clone().for_each(|node| self.source.cluster.kill(node));
        for node in &self.source.cluster.nodes {
            copy_tree(&node.data, &snapshots.path().join(node.id.to_string()));
        }
        nodes.clone().for_each(|node| self.source.cluster.start_node(node));
        self.await_restart().await;
        self.fill_archive().await;
        let logs = self.model.logs.iter().filter(|(_, log)| !log.cleanup.is_compacted);
        let tiered: Vec<At> = logs.map(|(at, _)| *at).collect();
        for (topic, partition) in &tiered {
            agree("the uploads", async || {
                let history = format!("/v1/topics/{topic}/partitions/{partition}/history");
                let end = self.source.get(&history).await["ends"]["high_watermark"].take();
                let status = self.source.tier_status(topic, *partition).await.ok_or("no status")?;
                let is_saved = status["restorable_end_offset"] == end;
                if is_saved { Ok(()) } else { Err(format!("{status} does not end at {end}")) }
            })
            .await;
        }
        self.check().await;

        self.note("start a clone");
        nodes.clone().for_each(|node| self.source.cluster.kill(node));
        let files = files_in(&self.tier.path().join(&id));
        for node in &self.source.cluster.nodes {
            fs::remove_dir_all(&node.data).unwrap();
            copy_tree(&snapshots.path().join(node.id.to_string()), &node.data);
        }
        nodes.clone().for_each(|node| self.source.cluster.start_node(node));
        eventually("the clone is ready", async || self.source.cluster.describe(ARCHIVE.0).await)
            .await;
        self.call(&format!("DELETE topics/{}?accept_loss=true", ARCHIVE.0), Value::Null).await;
        sleep(SEVERAL_SWEEPS).await;
        assert_eq!(
            files_in(&self.tier.path().join(&id)),
            files,
            "the clone has changed the location"
        );
        self.source.wait_for_health("reasons", "a cluster with the same id").await;

        self.note("restore from the location");
        nodes.for_each(|node| self.source.cluster.kill(node));
        let target = Site::start(1, &[]).await;
        let schemas = if self.has(Feature::Schemas) { "--without-schemas" } else { "" };
        let location = self.tier.path().display();
        // Accept split transactions, because the location may lack the moment of the last commits,
        // and the restore must not go back to an earlier one.
        let restore = format!("backup restore {location} --snapshot {id} {schemas}");
        target.run_ok(&format!("{restore} --accept-loss transactions")).await;
        for at in &tiered {
            let page = read_whole_partition(&target, *at).await.unwrap();
            let log = &self.model.logs[at];
            page.records.iter().for_each(|record| log.assert_readable(*at, record));
            assert_eq!(log.check_complete(&page, u64::MAX), Ok(()), "{at:?}");
        }
        self.read_in_every_way(Subject { site: &target, copy: Some(Rewrite::Restore) }, &tiered)
            .await;
    }
}
