//! The slow request log names the stage that made a request slow.

use crate::harness::{Cluster, Options, eventually};
use crate::kafka::{Connection, PRODUCE, produce_request};
use regex_lite::Regex;
use serde_json::json;
use std::time::{Duration, Instant};

/// Waits for the log line of a slow request to `orders`, and returns the line and its longest
/// stage.
async fn slow_request_line(cluster: &Cluster, node: usize, request: &str) -> (String, String) {
    let stage = Regex::new(
        " (body|turn|leader|forward|confirm|read|log|replicate|apply|answer|other)_ms=([0-9]+)",
    )
    .unwrap();
    let line = eventually("the request is logged", async || {
        let log = cluster.log_text(node);
        let mut lines = log.lines().filter(|line| line.contains("slow request "));
        let line = lines.find(|line| line.contains(request) && line.contains("orders-0"))?;
        // A log that is written to a file has no colour codes.
        Some(line.to_owned())
    })
    .await;
    let stages = stage.captures_iter(&line);
    let stages = stages.map(|stage| (stage[2].parse::<u64>().unwrap(), stage[1].to_owned()));
    let longest = stages.max().unwrap_or_else(|| panic!("no stage: {line}")).1;
    (line, longest)
}

/// Returns the number of entries that a node has written, plus the proposals that it has held back.
async fn writes_accepted(cluster: &Cluster, node: usize) -> Option<u64> {
    let metrics = cluster.client.get(cluster.url(node, "/metrics")).send().await.ok()?;
    let metrics = metrics.text().await.ok()?;
    let counters = ["ottla_storage_entries_written_total ", "ottla_raft_proposals_paced_total "];
    let value =
        |name| metrics.lines().find_map(|line| line.strip_prefix(name))?.parse::<u64>().ok();
    counters.into_iter().map(value).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_blocked_on_stopped_followers_reports_the_cause() {
    // The leader must still hold its lease when the writes arrive, even on a busy machine.
    let options = Options::three("segment")
        .with_flag("--slow-request-ms", 0)
        .with_flag("--election-min-ms", 20_000)
        .with_flag("--election-max-ms", 40_000);
    let cluster = Cluster::start(options).await;
    cluster.create_topic("orders", 1, json!({ "min.insync.replicas": "1" })).await;
    cluster.wait_until_in_sync("orders").await;
    let patch = cluster.client.patch(cluster.url(0, "/v1/cluster/config"));
    let patch = patch.json(&json!({ "slow-request-ms": "200" })).send().await.unwrap();
    assert!(patch.status().is_success(), "{patch:?}");
    let leader = cluster.leader("orders", 0).await;
    eventually("the leader has applied the setting", async || {
        let settings = cluster.get(leader, "/v1/cluster/config").await?.to_string();
        settings.contains("\"200\"").then_some(())
    })
    .await;
    let writes = writes_accepted(&cluster, leader).await.unwrap();
    let started = Instant::now();
    let followers = (0..cluster.nodes.len()).filter(|node| *node != leader);
    for node in followers.clone() {
        cluster.pause(node).await;
    }
    let url = cluster.url(leader, "/v1/topics/orders/partitions/0/records");
    let request = cluster.client.post(url).header("user-agent", "shop/1.0");
    let request = request.json(&json!({ "records": [{ "value": 1 }] }));
    let abandoned = request.try_clone().unwrap().header("request-id", "given-up").send();
    let abandoned = tokio::spawn(abandoned);
    let http_write = request.send();
    let kafka_write = async {
        let mut connection = Connection::connect(&cluster.nodes[leader].kafka).await;
        connection.call(PRODUCE, &produce_request("orders", &["2"])).await
    };
    let resume = async {
        eventually("the leader has the three writes", async || {
            writes_accepted(&cluster, leader).await.filter(|now| *now >= writes + 3)
        })
        .await;
        let slow_after = 2 * started.elapsed() + Duration::from_millis(500);
        eventually("replication is the longest stage of the writes", async || {
            (started.elapsed() > slow_after).then_some(())
        })
        .await;
        // One client disconnects, and the log still reports what its request was waiting for.
        abandoned.abort();
        let (line, longest) = slow_request_line(&cluster, leader, "id=\"given-up\"").await;
        assert_eq!(longest, "replicate", "{line}");
        let names_node =
            |node: usize| line.contains(&format!(" by_node={}", cluster.nodes[node].id));
        assert!(followers.clone().any(names_node), "{line}");
        followers.for_each(|node| cluster.resume(node));
    };
    let (http_write, _, ()) = tokio::join!(http_write, kafka_write, resume);
    let response = http_write.unwrap();
    let id = response.headers()["request-id"].to_str().unwrap();
    let (line, longest) = slow_request_line(&cluster, leader, &format!("id=\"{id}\"")).await;
    assert!(line.contains("POST /v1/topics/orders/partitions/0/records"), "{line}");
    assert_eq!(longest, "replicate", "{line}");
    assert!(line.contains("shop/1.0") && line.contains("address=\"127."), "{line}");
    assert!(line.contains(" by_node="), "{line}");
    let (line, longest) = slow_request_line(&cluster, leader, "\"Produce\"").await;
    assert_eq!(longest, "replicate", "{line}");
    assert!(line.contains("client=\"test\""), "{line}");
    eventually("an event reports the slow requests", async || {
        let events = cluster.get(leader, "/v1/events?since_ms=0").await?.to_string();
        (events.contains("slow-requests") && events.contains("in the replicate stage"))
            .then_some(())
    })
    .await;
}
