//! Damage that the cluster must heal by itself, in whatever state the other steps have left a log.

use super::world::World;
use crate::corruption::matrix::files::{self, Segment};
use crate::harness::eventually;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use storage::disk::{Disk, RealDisk};

impl World {
    /// Flips a bit in every log of two nodes. One loses entries with even indexes and the other
    /// those with odd ones, so a copy survives even if only these two have an entry.
    pub async fn damage(&mut self) {
        let first = self.any_node();
        let nodes = [first, (first + 1) % self.source.cluster.nodes.len()];
        self.note(format!("damage every log of the nodes at {nodes:?}"));
        // The files depend on timing, which must not change the other choices.
        let mut rng = StdRng::seed_from_u64(self.rng.random());
        let cluster = &mut self.source.cluster;
        let mut flips = Vec::new();
        for (parity, node) in (0..).zip(nodes) {
            // After a kill, the journal would restore recent entries.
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
    }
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
