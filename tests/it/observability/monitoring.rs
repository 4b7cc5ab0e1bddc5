//! Monitoring: metrics, the alerts and dashboard based on them, events and lag. Also covers
//! exporting and applying a cluster's configuration file.

use crate::harness::cli::stdout_at;
use crate::harness::{Cluster, Options, eventually};
use regex_lite::Regex;
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

#[tokio::test(flavor = "multi_thread")]
async fn alert_and_dashboard_metrics_exist_and_every_alert_is_documented() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    // The health metrics appear only once the node has become the controller.
    let metrics = eventually("the cluster health metric appears", async || {
        let response = cluster.client.get(cluster.url(0, "/metrics")).send().await.unwrap();
        let text = response.text().await.unwrap();
        text.contains("ottla_cluster_healthy").then_some(text)
    });
    let metrics = metrics.await;
    let known: BTreeSet<&str> = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .collect();
    // Prometheus cannot compute quantiles of a histogram that lacks the `+Inf` bucket.
    assert!(metrics.contains("le=\"+Inf\"") && !metrics.contains("e308"), "{metrics}");
    // These metrics exist only on nodes that have a certificate or have served a Kafka request.
    let conditional = [
        "ottla_certificate_expires_seconds",
        "ottla_certificate_problems",
        "ottla_kafka_request_duration_seconds_bucket",
    ];
    let names = Regex::new("(ottla|process)_[a-z_]+").unwrap();
    let alerts = stdout_at(&cluster.nodes[0].http, &["generate", "alerts"]).await;
    let dashboard = stdout_at(&cluster.nodes[0].http, &["generate", "dashboard"]).await;
    for found in names.find_iter(&alerts).chain(names.find_iter(&dashboard)) {
        let name = found.as_str();
        let suffixes = ["", "_total", "_bucket"];
        let mut bases = suffixes.iter().filter_map(|suffix| name.strip_suffix(suffix));
        assert!(bases.any(|name| known.contains(name)) || conditional.contains(&name), "no {name}");
    }
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/alerts.md");
    let page = std::fs::read_to_string(page).unwrap();
    let alert_names: Vec<&str> =
        alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(alert_names.len() > 10, "{alerts}");
    for alert in alert_names {
        assert!(
            page.contains(&format!("\n## {alert}\n")),
            "docs/reference/alerts.md has no {alert}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_lag_and_events_are_reported() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    stdout_at(&cluster.nodes[0].http, &["topic", "create", "orders"]).await;
    let records: Vec<Value> = (0..5).map(|index| json!({ "value": index })).collect();
    let produced = cluster.client.post(cluster.url(0, "/v1/topics/orders/partitions/0/records"));
    let produced = produced.json(&json!({ "records": records })).send().await.unwrap();
    assert_eq!(produced.status(), StatusCode::OK);
    let committed = json!({ "offsets": [{ "topic": "orders", "partition": 0, "offset": 2 }] });
    let commit = cluster.client.put(cluster.url(0, "/v1/groups/billing/offsets")).json(&committed);
    assert!(commit.send().await.unwrap().status().is_success());
    eventually("the group's lag is reported", async || {
        let top = stdout_at(
            &cluster.nodes[0].http,
            &["top", "--once", "--interval", "10ms", "--format", "json"],
        )
        .await;
        let top: Value = serde_json::from_str(&top).unwrap();
        assert_eq!(top["topics"][0]["topic"], "orders");
        let lag = &top["groups"][0];
        (lag["group"] == "billing").then(|| assert_eq!(lag["lag_records"], 3))
    })
    .await;
    let metrics = cluster.client.get(cluster.url(0, "/metrics")).send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    for line in [
        "ottla_topic_produced_records_total{topic=\"orders\"} 5",
        "ottla_group_lag_records{group=\"billing\",topic=\"orders\"} 3",
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    eventually("the events are reported", async || {
        let events = stdout_at(&cluster.nodes[0].http, &["events"]).await;
        let has = |text: &str| events.contains(text);
        (has("created: orders\n") && has(" node 1 leads ")).then_some(())
    })
    .await;
    let stream = cluster.client.get(cluster.url(0, "/v1/events?since_ms=0"));
    let mut stream = stream.header("accept", "text/event-stream").send().await.unwrap();
    let first = stream.chunk().await.unwrap().unwrap();
    assert!(first.starts_with(b"id: 1:0\ndata: {"), "{first:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_its_member_does_not_read_is_reported_apart_from_lag() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    let node = cluster.http(0);
    node.create_topic("changelog", json!({"partitions": 1})).await;
    node.produce("changelog", &["a", "b"]).await;
    let member =
        json!({"topics": ["changelog"], "delivery": "client", "session_timeout_ms": 600_000});
    node.call("POST /v1/groups/app/members", &member).await;
    node.wait_for_metrics(&[
        "ottla_group_uncommitted_offsets{group=\"app\",topic=\"changelog\"} 2",
        "ottla_group_lag_records{group=\"app\",topic=\"changelog\"} 0",
        "ottla_group_members{group=\"app\",topic=\"changelog\"} 1",
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn applying_a_cluster_file_converges_and_is_idempotent() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    stdout_at(&cluster.nodes[0].http, &["topic", "create", "orders", "-p", "2"]).await;
    stdout_at(&cluster.nodes[0].http, &["config", "set", "log-level", "warn"]).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cluster.toml");
    let path = file.to_str().unwrap();
    let exported = stdout_at(&cluster.nodes[0].http, &["cluster", "export"]).await;
    std::fs::write(&file, &exported).unwrap();
    assert_eq!(stdout_at(&cluster.nodes[0].http, &["cluster", "apply", path]).await, "");
    let edited = exported
        .replace("partitions = 2", "partitions = 3")
        .replace("warn", "info,raft=debug")
        + "\n[topics.new]\npartitions = 1\nreplication_factor = 1\nconfig = { \"retention.ms\" = \"60000\" }\n";
    std::fs::write(&file, edited).unwrap();
    let plan = stdout_at(&cluster.nodes[0].http, &["cluster", "apply", path, "--dry-run"]).await;
    assert!(plan.contains("+ topic new") && plan.contains("from 2 to 3 partitions"), "{plan}");
    assert!(plan.contains("log-level: from warn to info,raft=debug"), "{plan}");
    assert_eq!(
        stdout_at(&cluster.nodes[0].http, &["cluster", "apply", path]).await,
        plan,
        "same as the dry run"
    );
    assert_eq!(stdout_at(&cluster.nodes[0].http, &["cluster", "apply", path]).await, "");
    let reexported = stdout_at(&cluster.nodes[0].http, &["cluster", "export"]).await;
    assert!(reexported.contains("partitions = 3") && reexported.contains("60000"), "{reexported}");
}
