//! What operators do to topics and nodes.

use super::Feature;
use super::consumers::Read;
use super::model::{At, Cleanup, Log};
use super::world::{ARCHIVE, INPUTS, OUTPUT, World};
use crate::harness::cli::{ottla_json, run_on_node};
use crate::harness::eventually;
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::time::Duration;

const RETENTION_BYTES: u64 = 70_000;
const RETENTION_AGE: Duration = Duration::from_secs(15);

impl World {
    pub async fn create(&mut self, topic: &'static str) {
        let is_compacted = topic == "table" && self.has(Feature::Compaction);
        // Only some seeds give `table` retention, which may remove records before they are
        // repacked. Seed 0 must exercise packs.
        let has_retention = topic == "events" || (topic == "table" && self.seed() % 4 == 1);
        let cleanup = Cleanup {
            is_compacted,
            bytes: (has_retention && self.has(Feature::RetentionBySize)).then_some(RETENTION_BYTES),
            age: (has_retention && self.has(Feature::RetentionByTime)).then_some(RETENTION_AGE),
        };
        let mut config = json!({});
        if is_compacted {
            config = json!({
                "cleanup.policy": if has_retention { "compact,delete" } else { "compact" },
                "max.compaction.lag.ms": "500", "delete.retention.ms": "500",
            });
        }
        if let Some(bytes) = cleanup.bytes {
            config["retention.bytes"] = bytes.to_string().into();
        }
        if let Some(age) = cleanup.age {
            config["retention.ms"] = age.as_millis().to_string().into();
        }
        if self.has(Feature::Schemas) {
            config["confluent.value.schema.validation"] = "true".into();
        }
        if self.has(Feature::Tiering) && !is_compacted {
            config["remote.storage.enable"] = "true".into();
            config["local.retention.ms"] = "1".into();
            config["segment.ms"] = "200".into();
        }
        if topic == ARCHIVE.0 {
            config["segment.ms"] = "1".into();
        }
        self.note(format!("create {topic} with {config}"));
        let partitions = if INPUTS.contains(&topic) { 2 } else { 1 };
        let body = json!({ "partitions": partitions, "replication_factor": 3, "config": config });
        let created = self.call(&format!("PUT topics/{topic}"), body).await;
        self.wait_on_every_node(topic, |view| view["id"] == created["id"]).await;
        for partition in 0..partitions {
            self.model.logs.insert((topic, partition), Log { cleanup, ..Log::default() });
        }
        if is_compacted {
            // Write a key that is never replaced, so that compaction cannot advance the log start.
            let batch = vec![self.writers.draft("static", 0)];
            self.produce_batch((topic, 0), batch).await;
        }
    }

    /// Waits until the sealed segments of all tiered partitions are evicted, so that the next
    /// checks read the tier.
    pub async fn await_eviction(&self) {
        for ((topic, partition), _) in
            self.model.logs.iter().filter(|(_, log)| !log.cleanup.is_compacted)
        {
            eventually("the sealed segments are evicted", async || {
                let status = self.source.tier_status(topic, *partition).await?;
                (status["upload_lag_bytes"] == 0
                    && status["local_start_offset"] == status["remote_end_offset"])
                    .then_some(())
            })
            .await;
        }
    }

    async fn wait_on_every_node(&self, topic: &str, condition: impl Fn(&Value) -> bool) {
        let cluster = &self.source.cluster;
        for node in 0..cluster.nodes.len() {
            eventually("every node knows the change", async || {
                cluster.get(node, &format!("/v1/topics/{topic}")).await.filter(&condition)
            })
            .await;
        }
    }

    pub async fn recreate(&mut self) {
        let topic = *INPUTS.choose(&mut self.rng).unwrap();
        self.note(format!("delete {topic}"));
        let line = format!("DELETE /v1/topics/{topic}?accept_loss=true");
        for site in [Some(&self.source), self.mirrored.as_ref(), self.migrated.as_ref()]
            .into_iter()
            .flatten()
        {
            let (status, response) = site.send(&line, Value::Null).await;
            assert!(status.is_success() || status == 404, "{line}: {response}");
        }
        self.model.logs.retain(|at, _| at.0 != topic);
        self.writers.forget_topic(topic);
        self.create(topic).await;
        if self.has(Feature::Queues) {
            self.declare_queue().await;
        }
    }

    pub async fn add_partition(&mut self) {
        let (topic, _) = self.any_input();
        let partition = self.model.logs.keys().filter(|at| at.0 == topic).count();
        self.note(format!("add partition {partition} to {topic}"));
        self.call(
            &format!("PATCH topics/{topic}?accept_loss=true"),
            json!({ "partitions": partition + 1 }),
        )
        .await;
        self.wait_on_every_node(topic, |view| !view["partitions"][partition].is_null()).await;
        let cleanup = self.model.log((topic, 0)).cleanup;
        self.model.logs.insert((topic, partition), Log { cleanup, ..Log::default() });
    }

    pub async fn trim(&mut self) {
        let at = if self.rng.random_bool(0.2) { ARCHIVE } else { self.any_input() };
        self.trim_partition(at).await;
    }

    pub async fn trim_partition(&mut self, at: At) {
        let log = self.model.log(at);
        let Some(offset) = log.writes.choose(&mut self.rng).map(|write| write.offset) else {
            return;
        };
        if log.cleanup.is_compacted && log.cleanup.bytes.is_none() && log.cleanup.age.is_none() {
            return;
        }
        log.trimmed = log.trimmed.max(offset);
        self.note(format!("trim {at:?} to {offset}"));
        self.call(
            &format!("POST topics/{}/partitions/{}/trim?accept_loss=true", at.0, at.1),
            json!({ "offset": offset }),
        )
        .await;
    }

    pub async fn move_replica(&mut self) {
        let moves_registry = self.has(Feature::Schemas) && self.rng.random_bool(0.3);
        let at = if moves_registry { ("_schemas", 0) } else { self.any_partition() };
        self.move_partition(at).await;
    }

    /// Replaces the leader's replica with one on the node that has none, and reads from that node.
    pub async fn move_partition(&mut self, at: At) {
        let (topic, partition) = at;
        let before = self.partition_view(at).await["replicas"].take();
        let cluster = &self.source.cluster;
        let leader = cluster.nodes[cluster.leader(topic, partition).await].id;
        let replicas: Vec<u64> =
            cluster.nodes.iter().map(|node| node.id).filter(|id| *id != leader).collect();
        self.note(format!("move {topic}-{partition} to {replicas:?}"));
        let moved = json!({ "topic": topic, "partition": partition, "replicas": replicas });
        self.call("POST moves", json!({ "version": 1, "partitions": [moved] })).await;
        self.wait_on_every_node(topic, |view| {
            let view = &view["partitions"][partition];
            view["replicas"] == json!(replicas)
                && view["leader"].as_u64().is_some_and(|id| id != leader)
        })
        .await;
        let Some(log) = self.model.logs.get_mut(&at) else { return };
        let is_new = |id: &u64| !before.as_array().unwrap().contains(&json!(id));
        let newcomer = replicas.into_iter().find(is_new).unwrap();
        log.moved_below.insert(newcomer, log.writes.last().map_or(0, |last| last.offset + 1));
        self.source.cluster.wait_until_in_sync(topic).await;
        for read in self.plan_reads(self.source_subject(), at).await {
            if read.follower.is_some() {
                let read = Read { follower: Some(newcomer), ..read };
                self.check_read(self.source_subject(), &read).await;
            }
        }
    }

    /// Loses a node until the cluster has replaced all of its replicas, and then balances onto it.
    pub async fn repair_and_balance(&mut self) {
        self.note("lose node 4 until it is repaired, and balance after its return");
        let cluster = &mut self.source.cluster;
        ottla_json(cluster, 0, &["config", "set", "repair-after-ms", "3000"]).await;
        cluster.kill(3);
        eventually("the lost node has no replicas", async || {
            (cluster.get(0, "/v1/cluster").await?["brokers"][3]["replicas"] == 0).then_some(())
        })
        .await;
        ottla_json(cluster, 0, &["config", "set", "repair-after-ms", "15m"]).await;
        cluster.start_node(3);
        eventually("the node has replicas again", async || {
            run_on_node(cluster, 0, &["cluster", "balance", "--wait"]).await;
            let replicas =
                cluster.get(0, "/v1/cluster").await?["brokers"][3]["replicas"].as_u64()?;
            let is_idle = cluster.get(0, "/v1/moves").await?["moves"] == json!([]);
            (replicas > 0 && is_idle).then_some(())
        })
        .await;
        self.await_restart().await;
    }

    pub async fn restart(&mut self) {
        let nodes = if self.rng.random_bool(0.3) {
            (0..self.source.cluster.nodes.len()).collect()
        } else {
            vec![self.any_node()]
        };
        self.restart_nodes(&nodes).await;
    }

    pub async fn restart_nodes(&mut self, nodes: &[usize]) {
        let is_graceful = nodes.len() == 1 && self.rng.random();
        self.restart_as(nodes, is_graceful).await;
    }

    pub async fn restart_as(&mut self, nodes: &[usize], is_graceful: bool) {
        self.note(format!("{} the nodes at {nodes:?}", if is_graceful { "stop" } else { "kill" }));
        let cluster = &mut self.source.cluster;
        for node in nodes {
            if is_graceful { cluster.terminate(*node).await } else { cluster.kill(*node) }
        }
        for node in nodes {
            // Toggle these only in single-node restarts, so that the cluster mostly runs with mixed
            // listener names and core counts.
            cluster.nodes[*node].renames_listener ^= nodes.len() == 1;
            cluster.nodes[*node].has_many_cores ^= nodes.len() == 1;
            cluster.start_node(*node);
        }
        self.await_restart().await;
    }

    pub async fn await_restart(&mut self) {
        self.source.cluster.wait_until_healthy().await;
        self.source.cluster.wait_until_in_sync(OUTPUT.0).await;
        self.reconnect_producers().await;
        self.sessions.clear();
    }
}
