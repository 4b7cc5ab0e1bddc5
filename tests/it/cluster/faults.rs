//! Kills and pauses real node processes, and checks that no acknowledged record is lost and that
//! writes resume.

use crate::harness::load::Load;
use crate::harness::{Cluster, Options, eventually, on_engines};
use serde_json::json;

const PARTITIONS: u32 = 4;

on_engines! {
    a_leader_killed_under_load_loses_no_acknowledged_record: segment sled;
    killing_all_nodes_at_once_loses_no_acknowledged_record: segment sled;
    a_rolling_restart_loses_no_acknowledged_record: segment sled;
    a_restarted_node_catches_up_and_counts_toward_the_quorum: segment sled;
    follower_behind_the_purge_point_catches_up_via_snapshot: segment sled;
    a_resumed_leader_serves_only_committed_records: segment sled;
    an_isolated_leader_rejects_quorum_reads_and_acknowledges_no_write: segment;
    // sled keeps freed space in its own free list, and returns it to the file system only later.
    a_deleted_topic_returns_its_disk_space_on_every_node: segment;
    a_wiped_disk_under_a_used_node_id_is_rejected_with_a_clear_message: segment sled;
    a_node_of_another_cluster_is_rejected_with_a_clear_message: segment sled;
}

/// Reads every partition through every running node, and compares the result with the acknowledged
/// records.
async fn verify_logs(cluster: &Cluster, topic: &str, history: &crate::harness::load::WriteHistory) {
    for partition in 0..PARTITIONS {
        let mut first_log = None;
        for node in (0..cluster.nodes.len()).filter(|node| cluster.is_running(*node)) {
            let log = cluster.read_all(node, topic, partition).await;
            history.check(partition, &log);
            assert_eq!(
                first_log.get_or_insert_with(|| log.clone()),
                &log,
                "all nodes return the same log"
            );
        }
    }
}

async fn a_leader_killed_under_load_loses_no_acknowledged_record(engine: &'static str) {
    let mut cluster = Cluster::start(Options::three(engine)).await;
    cluster.create_topic("kills", PARTITIONS, json!({})).await;
    let load = Load::start(&cluster, "kills", PARTITIONS);
    for partition in 0..3 {
        load.wait_for_acks(200).await;
        let leader = cluster.leader("kills", partition).await;
        cluster.kill(leader);
        load.wait_for_acks(200).await;
        cluster.start_node(leader);
        cluster.wait_until_healthy().await;
    }
    let history = load.stop().await;
    verify_logs(&cluster, "kills", &history).await;
    eprintln!(
        "{engine}: {} records acknowledged over 3 leader kills, longest gap {:?}",
        history.acknowledged_count(),
        history.longest_gap()
    );
}

async fn killing_all_nodes_at_once_loses_no_acknowledged_record(engine: &'static str) {
    let mut cluster = Cluster::start(Options::three(engine)).await;
    cluster.create_topic("all", PARTITIONS, json!({})).await;
    let load = Load::start(&cluster, "all", PARTITIONS);
    load.wait_for_acks(400).await;
    for node in 0..3 {
        cluster.kill(node);
    }
    for node in 0..3 {
        cluster.start_node(node);
    }
    cluster.wait_until_healthy().await;
    load.wait_for_acks(100).await;
    let history = load.stop().await;
    verify_logs(&cluster, "all", &history).await;
}

async fn a_resumed_leader_serves_only_committed_records(engine: &'static str) {
    let cluster = Cluster::start(Options::three(engine)).await;
    cluster.create_topic("paused", PARTITIONS, json!({})).await;
    let load = Load::start(&cluster, "paused", PARTITIONS);
    load.wait_for_acks(100).await;
    let leader = cluster.leader("paused", 0).await;
    cluster.pause(leader).await;
    // Wait for the paused node's partition to fail over, so that the load progresses on it too.
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    eventually("another node leads", async || {
        let view = cluster.get(others[0], "/v1/topics/paused").await?;
        let id = view["partitions"][0]["leader"].as_u64()?;
        (id != cluster.nodes[leader].id).then_some(())
    })
    .await;
    load.wait_for_acks(100).await;
    cluster.resume(leader);
    // Read from the old leader immediately, before it learns that it was deposed.
    let path = "/v1/topics/paused/partitions/0/records?offset=earliest&max_bytes=4194304";
    let stale_read = cluster.get(leader, path).await;
    load.wait_for_acks(100).await;
    let history = load.stop().await;
    cluster.wait_until_healthy().await;
    verify_logs(&cluster, "paused", &history).await;
    if let Some(page) = stale_read {
        let log = cluster.read_all(others[0], "paused", 0).await;
        for record in page["records"].as_array().unwrap() {
            let (offset, value) = &log[record["offset"].as_u64().unwrap() as usize];
            assert_eq!(record["value"], **value, "the record read at {offset} is in the log");
        }
    }
}

async fn an_isolated_leader_rejects_quorum_reads_and_acknowledges_no_write(engine: &'static str) {
    let cluster = Cluster::start(Options::three(engine)).await;
    cluster.create_topic("alone", 1, json!({})).await;
    let leader = cluster.leader("alone", 0).await;
    let url = |query: &str| {
        cluster.url(leader, &format!("/v1/topics/alone/partitions/0/records?{query}"))
    };
    let body = json!({"records": [{"value": "before"}]});
    let response = cluster.client.post(url("")).json(&body).send().await.unwrap();
    assert_eq!(response.status(), 200);
    for node in (0..3).filter(|node| *node != leader) {
        cluster.pause(node).await;
    }
    // These reads must fail without a quorum, because another leader could have a longer log.
    for query in ["offset=7", "offset=latest", "offset=0&read=linearizable"] {
        let read_response = cluster.client.get(url(query)).send().await.unwrap();
        let status = read_response.status();
        let text = read_response.text().await.unwrap();
        assert!(status == 503 || status == 504, "{query}: {status}: {text}");
    }
    let body = json!({"records": [{"value": "after"}]});
    let response = cluster.client.post(url("timeout_ms=2000")).json(&body).send().await.unwrap();
    let status = response.status();
    let error: serde_json::Value = response.json().await.unwrap();
    let outcome = error["outcome"].as_str().unwrap();
    assert!(
        matches!((status.as_u16(), outcome), (503, "not_appended") | (504, "unknown")),
        "{error}"
    );
    for node in (0..3).filter(|node| *node != leader) {
        cluster.resume(node);
    }
    cluster.wait_until_healthy().await;
    let log = cluster.read_all(leader, "alone", 0).await;
    assert_eq!(log[0], (0, "before".to_owned()));
    if outcome == "not_appended" {
        assert_eq!(log.len(), 1, "a record reported as not appended is not in the log");
    }
}

async fn a_rolling_restart_loses_no_acknowledged_record(engine: &'static str) {
    let mut cluster = Cluster::start(Options::three(engine)).await;
    cluster.create_topic("rolling", PARTITIONS, json!({})).await;
    let load = Load::start(&cluster, "rolling", PARTITIONS);
    for node in 0..3 {
        load.wait_for_acks(100).await;
        cluster.terminate(node).await;
        load.wait_for_acks(100).await;
        cluster.start_node(node);
        cluster.wait_until_healthy().await;
        cluster.wait_until_in_sync("rolling").await;
    }
    let history = load.stop().await;
    verify_logs(&cluster, "rolling", &history).await;
    eprintln!("rolling restart: longest gap {:?}", history.longest_gap());
}

async fn a_restarted_node_catches_up_and_counts_toward_the_quorum(engine: &'static str) {
    let mut cluster = Cluster::start(Options::three(engine)).await;
    cluster.create_topic("absent", PARTITIONS, json!({})).await;
    let load = Load::start(&cluster, "absent", PARTITIONS);
    load.wait_for_acks(100).await;
    cluster.kill(2);
    load.wait_for_acks(500).await;
    cluster.start_node(2);
    cluster.wait_until_in_sync("absent").await;
    // With another node killed, every write needs the restarted node for its quorum.
    cluster.kill(0);
    load.wait_for_acks(200).await;
    let history = load.stop().await;
    verify_logs(&cluster, "absent", &history).await;
}

async fn follower_behind_the_purge_point_catches_up_via_snapshot(engine: &'static str) {
    // Use small segments, so that a trim actually purges log entries.
    let options = Options::three(engine).with_flag("--segment-bytes", 65_536);
    let mut cluster = Cluster::start(options).await;
    cluster.create_topic("purged", 1, json!({})).await;
    let filler = "x".repeat(1000);
    let write = async |cluster: &Cluster, count: usize| {
        let records: Vec<_> = (0..10).map(|_| json!({"value": filler})).collect();
        for _ in 0..count / 10 {
            eventually("a write succeeds", async || {
                let response = cluster
                    .client
                    .post(cluster.url(0, "/v1/topics/purged/partitions/0/records"))
                    .json(&json!({"records": records}))
                    .send()
                    .await
                    .unwrap();
                (response.status() == 200).then_some(())
            })
            .await;
        }
    };
    write(&cluster, 50).await;
    cluster.kill(2);
    write(&cluster, 400).await;
    let response = cluster
        .client
        .post(cluster.url(0, "/v1/topics/purged/partitions/0/trim"))
        .json(&json!({"offset": 300}))
        .send()
        .await
        .unwrap();
    assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
    write(&cluster, 50).await;
    cluster.start_node(2);
    cluster.wait_until_in_sync("purged").await;
    cluster.kill(0);
    let log = cluster.read_all(2, "purged", 0).await;
    let offsets: Vec<u64> = log.iter().map(|(offset, _)| *offset).collect();
    assert_eq!(offsets.last(), Some(&499), "{}", cluster.logs());
    assert_eq!(offsets.first(), Some(&300));
    assert!(log.iter().all(|(_, value)| *value == filler));
    assert_eq!(log.len(), 200, "offsets are dense");
}

async fn a_deleted_topic_returns_its_disk_space_on_every_node(engine: &'static str) {
    let cluster = Cluster::start(Options::three(engine)).await;
    let before: Vec<u64> = (0..3).map(|node| cluster.disk_bytes(node)).collect();
    cluster.create_topic("heavy", 2, json!({})).await;
    let value = "y".repeat(100_000);
    let records: Vec<_> = (0..10).map(|_| json!({"value": value})).collect();
    for number in 0..40 {
        let path = format!("/v1/topics/heavy/partitions/{}/records", number % 2);
        let response = cluster
            .client
            .post(cluster.url(0, &path))
            .json(&json!({"records": records}))
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
    }
    cluster.wait_until_in_sync("heavy").await;
    const WRITTEN: u64 = 40_000_000;
    for node in 0..3 {
        // An in-sync follower can still be writing the last batches.
        eventually("every node has the data", async || {
            (cluster.disk_bytes(node) > before[node] + WRITTEN).then_some(())
        })
        .await;
    }
    let deleted = cluster.client.delete(cluster.url(1, "/v1/topics/heavy")).send().await.unwrap();
    assert_eq!(deleted.status(), 204);
    for node in 0..3 {
        eventually("the disk space is freed", async || {
            (cluster.disk_bytes(node) < before[node] + WRITTEN / 10).then_some(())
        })
        .await;
    }
}

async fn a_wiped_disk_under_a_used_node_id_is_rejected_with_a_clear_message(engine: &'static str) {
    let mut cluster = Cluster::start(Options::three(engine)).await;
    cluster.kill(2);
    std::fs::remove_dir_all(&cluster.nodes[2].data).unwrap();
    cluster.start_node(2);
    let status = cluster.wait_for_exit(2).await;
    let log = cluster.log_text(2);
    assert_eq!(status.code(), Some(78), "expected a configuration error: {log}");
    assert!(log.contains("does not accept node 3 with this disk"), "{log}");
    assert!(log.contains("needs a node id that was never used"), "{log}");
    // The peer that rejected the node logs the details.
    let peer_logs = cluster.log_text(0) + &cluster.log_text(1);
    assert!(peer_logs.contains("node 3 is registered with disk"), "{peer_logs}");
    let health = cluster.get(0, "/v1/cluster/health").await.unwrap();
    assert_eq!(health["healthy"], false, "a wiped node does not count");
    assert_eq!(health["nodes_down"], json!([3]));

    // The steps in the message work on the same directory.
    let replacement = cluster.add_node();
    cluster.nodes[replacement].data = cluster.nodes[2].data.clone();
    cluster.start_node(replacement);
    eventually("the directory is free for a new id", async || {
        assert!(!cluster.has_exited(replacement), "{}", cluster.log_text(replacement));
        cluster.get(replacement, "/v1/topics").await
    })
    .await;
}

async fn a_node_of_another_cluster_is_rejected_with_a_clear_message(engine: &'static str) {
    let mut cluster = Cluster::start(Options::three(engine)).await;
    let other_cluster = Cluster::start(Options { nodes: 1, ..Options::three(engine) }).await;
    // Start node 3 of the cluster with the data directory of the other cluster's node.
    restart_with_foreign_disk(other_cluster, &mut cluster).await;
    let status = cluster.wait_for_exit(2).await;
    let log = cluster.log_text(2);
    assert_eq!(status.code(), Some(78), "{log}");
    assert!(log.contains("node 1"), "the error names the disk's owner: {log}");
}

/// Stops the single-node cluster `other_cluster`, and restarts the third node of `cluster` with its
/// data directory.
async fn restart_with_foreign_disk(mut other_cluster: Cluster, cluster: &mut Cluster) {
    other_cluster.terminate(0).await;
    cluster.kill(2);
    std::fs::remove_dir_all(&cluster.nodes[2].data).unwrap();
    std::fs::rename(&other_cluster.nodes[0].data, &cluster.nodes[2].data).unwrap();
    cluster.start_node(2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_non_replica_node_stops_forwarding_to_a_hung_leader() {
    let cluster = Cluster::start(Options { nodes: 4, ..Options::three("segment") }).await;
    cluster.create_topic("t", 1, json!({})).await;
    let view = cluster.describe("t").await.unwrap();
    let replicas = view["partitions"][0]["replicas"].as_array().unwrap();
    let non_replica = (0..4).find(|node| !replicas.contains(&json!(node + 1))).unwrap();
    let produce = async || {
        let url = cluster.url(non_replica, "/v1/topics/t/partitions/0/records");
        let response = cluster.client.post(url).json(&json!({"records": [{}]})).send().await;
        response.unwrap().text().await.unwrap()
    };
    produce().await;
    let leader = cluster.leader("t", 0).await;
    cluster.pause(leader).await;
    eventually("a new leader is elected", async || {
        cluster.get(non_replica, "/v1/topics/t").await?["partitions"][0]["leader"].as_u64()
    })
    .await;
    let response = produce().await;
    assert!(response.contains("offset"), "{response}");
}
