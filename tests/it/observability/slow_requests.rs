//! The slow request log names the stage that made a request slow.

use crate::harness::{Cluster, Options, eventually};
use crate::kafka::{Connection, PRODUCE, producing};
use regex_lite::Regex;
use serde_json::json;
use std::time::{Duration, Instant};

/// Waits for the log line of a slow request to `orders`, and returns the line and its longest stage.
async fn told(cluster: &Cluster, at: usize, request: &str) -> (String, String) {
    let part = Regex::new(
        " (body|turn|leader|forward|confirm|read|log|replicate|apply|answer|other)_ms=([0-9]+)",
    )
    .unwrap();
    let line = eventually("the request is logged", async || {
        let log = cluster.log_text(at);
        let mut lines = log.lines().filter(|line| line.contains("slow request "));
        let line = lines.find(|line| line.contains(request) && line.contains("orders-0"))?;
        // A log that is written to a file has no colour codes.
        Some(line.to_owned())
    })
    .await;
    let parts = part.captures_iter(&line);
    let parts = parts.map(|part| (part[2].parse::<u64>().unwrap(), part[1].to_owned()));
    let longest = parts.max().unwrap_or_else(|| panic!("no stage: {line}")).1;
    (line, longest)
}

async fn entries_written(cluster: &Cluster, at: usize) -> Option<u64> {
    let metrics = cluster.client.get(cluster.url(at, "/metrics")).send().await.ok()?;
    let metrics = metrics.text().await.ok()?;
    let mut lines = metrics.lines();
    lines.find_map(|line| line.strip_prefix("ottla_storage_entries_written_total "))?.parse().ok()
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
    cluster.until_in_sync("orders").await;
    let set = cluster.client.patch(cluster.url(0, "/v1/cluster/config"));
    let set = set.json(&json!({ "slow-request-ms": "200" })).send().await.unwrap();
    assert!(set.status().is_success(), "{set:?}");
    let leader = cluster.leader("orders", 0).await;
    eventually("the leader has applied the setting", async || {
        let settings = cluster.get(leader, "/v1/cluster/config").await?.to_string();
        settings.contains("\"200\"").then_some(())
    })
    .await;
    let (entries, began) = (entries_written(&cluster, leader).await.unwrap(), Instant::now());
    let followers = (0..cluster.nodes.len()).filter(|at| *at != leader);
    for at in followers.clone() {
        cluster.pause(at).await;
    }
    let url = cluster.url(leader, "/v1/topics/orders/partitions/0/records");
    let request = cluster.client.post(url).header("user-agent", "shop/1.0");
    let request = request.json(&json!({ "records": [{ "value": 1 }] }));
    let given_up = request.try_clone().unwrap().header("request-id", "given-up").send();
    let given_up = tokio::spawn(given_up);
    let by_http = request.send();
    let by_kafka = async {
        let mut connection = Connection::dial(&cluster.nodes[leader].kafka).await;
        connection.ask(PRODUCE, &producing("orders", &["2"])).await
    };
    let resumed = async {
        eventually("the leader has the three writes", async || {
            entries_written(&cluster, leader).await.filter(|now| *now >= entries + 3)
        })
        .await;
        let slow_after = 2 * began.elapsed() + Duration::from_millis(500);
        eventually("replication is the longest stage of the writes", async || {
            (began.elapsed() > slow_after).then_some(())
        })
        .await;
        // One client disconnects, and the log still reports what its request was waiting for.
        given_up.abort();
        let (line, longest) = told(&cluster, leader, "id=\"given-up\"").await;
        assert_eq!(longest, "replicate", "{line}");
        let by_node = |at: usize| line.contains(&format!(" by_node={}", cluster.nodes[at].id));
        assert!(followers.clone().any(by_node), "{line}");
        followers.for_each(|at| cluster.resume(at));
    };
    let (by_http, _, ()) = tokio::join!(by_http, by_kafka, resumed);
    let answered = by_http.unwrap();
    let id = answered.headers()["request-id"].to_str().unwrap();
    let (line, longest) = told(&cluster, leader, &format!("id=\"{id}\"")).await;
    assert!(line.contains("POST /v1/topics/orders/partitions/0/records"), "{line}");
    assert_eq!(longest, "replicate", "{line}");
    assert!(line.contains("shop/1.0") && line.contains("address=\"127."), "{line}");
    assert!(line.contains(" by_node="), "{line}");
    let (line, longest) = told(&cluster, leader, "\"Produce\"").await;
    assert_eq!(longest, "replicate", "{line}");
    assert!(line.contains("client=\"test\""), "{line}");
    eventually("an event reports the slow requests", async || {
        let events = cluster.get(leader, "/v1/events?since_ms=0").await?.to_string();
        (events.contains("slow-requests") && events.contains("in the replicate stage"))
            .then_some(())
    })
    .await;
}
