//! Limits are announced by the metrics, by health and by `ottla doctor`.

use crate::harness::cli::run_on_node;
use crate::harness::{Cluster, Options, eventually, http};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_warns_before_it_is_full_and_holds_more_groups_after_an_upgrade() {
    // The fourth node has no replica of the coordinator, so it must ask the others.
    let options = Options::three("segment").with_flag("--coordinators", 1);
    let mut cluster = Cluster::start(options.with_flag("--feature-level", 5)).await;
    cluster.create_topic("t", 1, json!({})).await;
    // The nodes are upgraded, and the cluster stays at its level.
    cluster.options.flags.truncate(cluster.options.flags.len() - 2);
    for index in 0..3 {
        cluster.terminate(index).await;
        cluster.start_node(index);
        cluster.wait_until_healthy().await;
    }
    let node = cluster.http(0);
    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 0}]});
    let commit = async |number: u32| {
        let line = format!("PUT /v1/groups/g{number}/offsets");
        let send =
            async || Some(http::send(node.line(&line, &offsets)).await.0).filter(|it| *it < 500);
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

    commit_all(0..799).await;
    assert!(!warns(&cluster, 0).await);
    commit_all(799..800).await;
    let gauges =
        ["ottla_limit_used{limit=\"groups\"} 800", "ottla_limit_max{limit=\"groups\"} 1000"];
    node.wait_for_metrics(&gauges).await;
    cluster.join();
    cluster.wait_until_healthy().await;
    eventually("node 4 warns", async || warns(&cluster, 3).await.then_some(())).await;
    let doctor = String::from_utf8(run_on_node(&cluster, 0, &["doctor"]).await.stdout).unwrap();
    let warning = "coordinator 0 has 800 of at most 1000 consumer groups (80 %); delete unused";
    assert!(doctor.contains(warning), "{doctor}");
    commit_all(800..1000).await;
    assert_eq!(commit(1000).await, 429);

    eventually("the upgrade is finalized", async || {
        (http::send(node.line("POST /v1/cluster/finalize", &Value::Null)).await.0 == 200)
            .then_some(())
    })
    .await;
    eventually("the limit is raised", async || (commit(1000).await < 300).then_some(())).await;
    commit_all(1001..1200).await;
    // A replay of the log must refuse and accept the same commits.
    for index in 0..3 {
        cluster.kill(index);
        cluster.start_node(index);
    }
    cluster.wait_until_healthy().await;
    for index in 0..3 {
        cluster.http(index).wait_for_metrics(&["ottla_limit_used{limit=\"groups\"} 1200"]).await;
    }
    assert!(!warns(&cluster, 0).await);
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
