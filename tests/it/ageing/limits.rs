//! Limits are announced by the metrics, by health and by `ottla doctor`.

use crate::harness::cli::run_on_node;
use crate::harness::{Cluster, Options, eventually, http};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_warns_before_it_is_full_and_then_refuses_new_groups() {
    // The second node has no replica of the coordinator, so it must ask the first.
    let mut cluster = Cluster::start(Options::with_nodes(1).with_flag("--coordinators", 1)).await;
    let node = cluster.http(0);
    node.create_topic("t", json!({})).await;
    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 0}]});
    let commit = async |number: u32| {
        let line = format!("PUT /v1/groups/g{number}/offsets");
        let send = async || {
            Some(http::send(node.line(&line, &offsets)).await.0).filter(|status| *status < 500)
        };
        eventually("the coordinator responds", send).await
    };
    let commit_all = async |numbers: std::ops::Range<u32>| {
        let mut statuses = stream::iter(numbers).map(&commit).buffer_unordered(32);
        while let Some(status) = statuses.next().await {
            assert!(status < 300, "{status}");
        }
    };
    let warns = async |cluster: &Cluster, index: usize| {
        let health = cluster.http(index).json("/v1/cluster/health").await;
        health["warnings"].to_string().contains("consumer groups")
    };

    commit_all(0..7999).await;
    assert!(!warns(&cluster, 0).await);
    commit_all(7999..8000).await;
    let gauges =
        ["ottla_limit_used{limit=\"groups\"} 8000", "ottla_limit_max{limit=\"groups\"} 10000"];
    node.wait_for_metrics(&gauges).await;
    cluster.join();
    cluster.wait_until_healthy().await;
    eventually("node 2 warns", async || warns(&cluster, 1).await.then_some(())).await;
    let doctor = String::from_utf8(run_on_node(&cluster, 0, &["doctor"]).await.stdout).unwrap();
    let warning = "coordinator 0 has 8000 of at most 10000 consumer groups (80 %); delete unused";
    assert!(doctor.contains(warning), "{doctor}");
    commit_all(8000..10_000).await;
    assert_eq!(commit(10_000).await, 429);

    // A replay of the log must refuse and accept the same commits.
    cluster.kill(0);
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    cluster.http(0).wait_for_metrics(&["ottla_limit_used{limit=\"groups\"} 10000"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_topics_that_miss_the_production_checklist() {
    let cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("safe", 1, json!({})).await;
    cluster.create_topic("relaxed", 1, json!({"flush.policy": "os"})).await;
    cluster.http(0).create_topic("single", json!({"replication_factor": 1})).await;
    let findings: Vec<Value> =
        serde_json::from_slice(&run_on_node(&cluster, 0, &["doctor"]).await.stdout).unwrap();
    let checklist = findings.iter().filter(|it| it["what"] == "checklist");
    assert_eq!(
        checklist.map(|it| it["found"].as_str().unwrap()).collect::<Vec<_>>(),
        [
            "1 topic with fewer than three replicas: single",
            "1 topic with a relaxed flush.policy: relaxed",
            "clients need no login"
        ]
    );
}
