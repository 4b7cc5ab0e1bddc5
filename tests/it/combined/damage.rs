//! Damage that the cluster must heal by itself, in whatever state the other steps have left a log.

use super::world::World;
use crate::corruption::matrix::files::{self, Segment};
use crate::harness::eventually;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::collections::btree_map::Entry;
use storage::disk::{Disk, RealDisk};

impl World {
    /// Flips a bit in every log of two nodes. One loses entries with even indexes and the other
    /// those with odd ones, so a copy survives even if only these two have an entry.
    pub async fn damage(&mut self) {
        let first = self.any_node();
        let nodes = [first, (first + 1) % self.source.cluster.nodes.len()];
        self.note(format!("damage every log of the nodes at {nodes:?}"));
        // Use a separate generator, because the files depend on timing, which must not affect the
        // seed's other choices.
        let mut rng = StdRng::seed_from_u64(self.rng.random());
        let cluster = &mut self.source.cluster;
        let mut flips = Vec::new();
        for (parity, node) in (0..).zip(nodes) {
            // Stop cleanly, because after a kill the journal would restore the recent entries.
            cluster.terminate(node).await;
            for log in RealDisk.list(&cluster.nodes[node].data.join("segments")).unwrap() {
                let segments = files::segments(&RealDisk, &log);
                let Some((segment, at)) = choose_byte(&segments, parity, &mut rng) else {
                    continue;
                };
                files::write(&RealDisk, &segment.path, at, &[segment.bytes[at] ^ 1]);
                let damaged = files::read(&RealDisk, &segment.path).unwrap()[..=at].to_vec();
                flips.push((segment.path.clone(), damaged));
            }
        }
        assert!(!flips.is_empty(), "no log was damaged");
        for node in nodes {
            cluster.start_node(node);
        }
        cluster.wait_until_healthy().await;
        self.call("PATCH cluster/config", json!({ "scrub-every-ms": "2000" })).await;
        for (path, damaged) in flips {
            eventually(&format!("{} is healed or deleted", path.display()), async || {
                let bytes = files::read(&RealDisk, &path).unwrap_or_default();
                (!bytes.starts_with(&damaged)).then_some(())
            })
            .await;
        }
        self.call("PATCH cluster/config", json!({ "scrub-every-ms": null })).await;
        self.await_restart().await;
        self.restore_earlier_files().await;
    }

    /// Starts a node from a copy of its directory that lacks its last acknowledged writes.
    pub async fn restore_disk(&mut self) {
        let node = self.any_node();
        self.note(format!("restore an older copy of the node at {node}"));
        let data = self.source.cluster.nodes[node].data.clone();
        let copy = data.with_extension("snapshot");
        self.source.cluster.terminate(node).await;
        crate::tiering::copy_tree(&data, &copy);
        self.source.cluster.start_node(node);
        self.await_restart().await;
        for _ in 0..3 {
            self.produce_anywhere().await;
        }
        self.source.cluster.kill(node);
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(copy, data).unwrap();
        self.source.cluster.start_node(node);
        self.await_restart().await;
    }

    /// Copies the sealed segments of the first node that have no copy yet, as a backup of its disk
    /// would.
    pub fn copy_sealed_files(&mut self) {
        self.sealed_files.retain(|path, _| path.exists());
        let logs = RealDisk.list(&self.source.cluster.nodes[0].data.join("segments"));
        for log in logs.unwrap_or_default() {
            let mut paths = RealDisk.list(&log).unwrap_or_default();
            paths.retain(|path| path.extension().is_some_and(|it| it == "log"));
            paths.pop();
            for path in paths {
                if let Entry::Vacant(entry) = self.sealed_files.entry(path)
                    && let Some(bytes) = files::read(&RealDisk, entry.key())
                {
                    entry.insert(bytes);
                }
            }
        }
    }

    /// Puts the copies of files that have been rewritten since back on the first node. Those from
    /// before a compaction may have deleted keys.
    async fn restore_earlier_files(&mut self) {
        let cluster = &mut self.source.cluster;
        cluster.terminate(0).await;
        let mut restored = 0;
        for (path, copy) in std::mem::take(&mut self.sealed_files) {
            if files::read(&RealDisk, &path).is_some_and(|now| succeeds(&now, &copy)) {
                std::fs::write(path, copy).unwrap();
                restored += 1;
            }
        }
        cluster.start_node(0);
        self.note(format!("restore {restored} earlier files on the first node"));
        self.await_restart().await;
    }
}

/// Returns whether a file is a later version of another one. Each rewrite raises the salt by one.
fn succeeds(later: &[u8], earlier: &[u8]) -> bool {
    let salt = |bytes: &[u8]| Some(u64::from_le_bytes(*bytes.get(40..)?.first_chunk()?));
    let salts = salt(later).zip(salt(earlier));
    salts.is_some_and(|(later, earlier)| (1..1 << 16).contains(&later.wrapping_sub(earlier)))
}

fn choose_byte<'a>(
    segments: &'a [Segment],
    parity: u64,
    rng: &mut StdRng,
) -> Option<(&'a Segment, usize)> {
    let frames = segments.iter().flat_map(|it| it.frames.iter().map(move |frame| (it, frame)));
    let (segment, frame) = frames.filter(|(_, frame)| frame.index % 2 == parity).choose(rng)?;
    Some((segment, rng.random_range(frame.header.start..frame.payload.end)))
}
