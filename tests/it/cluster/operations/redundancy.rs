//! Topics, coordinators and the metadata regain three replicas, and health warns until they have.

use crate::cluster::moves::{options_with_nodes, wait_for_moves};
use crate::copies::site::Site;
use crate::harness::cli::{ottla, ottla_json, output_of};
use crate::harness::{Cluster, eventually};
use serde_json::{Value, json};

/// Creates the topic `t` and commits an offset, which creates the coordinators.
async fn create_topic_and_commit(cluster: &Cluster) {
    ottla_json(cluster, 0, &["topic", "create", "t"]).await;
    let offsets = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 7 }] });
    eventually("the offset is committed", async || {
        let request = cluster.client.put(cluster.url(0, "/v1/groups/g/offsets")).json(&offsets);
        request.send().await.ok()?.status().is_success().then_some(())
    })
    .await;
}

async fn wait_for_warnings(cluster: &Cluster, expected: &[&str]) {
    eventually(&format!("health warns {expected:?}"), async || {
        let health = cluster.get(0, "/v1/cluster/health").await?;
        let all = health["warnings"].as_array()?.iter().filter_map(Value::as_str);
        // Ignore other warnings, because the test machine's disk may be low.
        let warnings: Vec<&str> = all.filter(|warning| warning.contains("only one")).collect();
        (health["healthy"] == true && warnings == expected).then_some(())
    })
    .await;
}

/// Returns the number of replicas of a topic's first partition.
async fn replica_count(cluster: &Cluster, topic: &str) -> Option<usize> {
    Some(cluster.describe(topic).await?["partitions"][0]["replicas"].as_array()?.len())
}

async fn wait_for_three_replicas(cluster: &Cluster, topic: &str) {
    eventually(&format!("{topic} has three replicas"), async || {
        (replica_count(cluster, topic).await? == 3).then_some(())
    })
    .await;
}

/// Adds two brokers, then kills the first one and checks that the groups survive.
async fn grow_and_kill_first_node(cluster: &mut Cluster) {
    cluster.join();
    let warnings = [
        "the metadata has only one voter; add 1 broker",
        "4 group coordinators have only one replica; add 1 broker",
    ];
    wait_for_warnings(cluster, &warnings).await;
    cluster.join();
    wait_for_warnings(cluster, &[]).await;
    wait_for_three_replicas(cluster, "t").await;
    cluster.wait_until_healthy().await;
    cluster.kill(0);
    let last = cluster.nodes.len() - 1;
    let offsets = async || cluster.get(last, "/v1/groups/g/offsets").await;
    assert_eq!(eventually("the offsets are read", offsets).await["offsets"][0]["offset"], 7);
    // Listing the groups needs every coordinator.
    let groups =
        eventually("the groups are listed", async || cluster.get(last, "/v1/groups").await);
    assert_eq!(groups.await["groups"][0]["group"], "g");
    let controller = async || {
        cluster.get(last, "/v1/cluster").await?["controller"].as_u64().filter(|id| *id != 1)
    };
    eventually("another broker is the controller", controller).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_grew_from_one_node_survives_its_loss() {
    let mut cluster = Cluster::start(options_with_nodes(1).with_flag("--coordinators", 4)).await;
    create_topic_and_commit(&cluster).await;
    wait_for_warnings(&cluster, &[]).await;
    grow_and_kill_first_node(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_replication_factor_that_nobody_chose_grows_with_the_cluster() {
    let mut cluster = Cluster::start(options_with_nodes(1)).await;
    ottla_json(&cluster, 0, &["topic", "create", "chosen", "--replication-factor", "1"]).await;
    ottla_json(&cluster, 0, &["topic", "create", "altered"]).await;
    ottla_json(&cluster, 0, &["topic", "alter", "altered", "--replication-factor", "1"]).await;
    ottla_json(&cluster, 0, &["topic", "create", "default", "-p", "1"]).await;
    cluster.produce_until_accepted(0, "default", &[json!({ "value": "v" })]).await;
    cluster.join();
    cluster.join();
    wait_for_three_replicas(&cluster, "default").await;

    // The other topics would have been part of the same plan, so they must still have one replica
    // once its moves end.
    cluster.wait_until_healthy().await;
    wait_for_moves(&cluster, 0).await;
    for topic in ["chosen", "altered"] {
        assert_eq!(replica_count(&cluster, topic).await, Some(1), "{topic}");
    }
    cluster.kill(0);
    assert_eq!(cluster.read_all(2, "default", 0).await[0].1, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_carries_only_a_replication_factor_that_someone_chose() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create chosen -p 1 -r 1").await;
    source.run_ok("topic create default -p 1").await;
    let exported = source.run_ok("cluster export").await.result;
    assert_eq!(exported["topics"]["chosen"]["replication_factor"], 1);
    assert_eq!(exported["topics"]["default"]["replication_factor"], Value::Null);

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, exported.to_string()).unwrap();
    target.run_ok(&format!("cluster apply {}", file.path().display())).await;
    assert_eq!(target.run_ok("cluster export").await.result, exported);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_cluster_survives_the_loss_of_its_survivor() {
    let mut cluster = Cluster::start(options_with_nodes(3).with_flag("--coordinators", 4)).await;
    create_topic_and_commit(&cluster).await;
    // Once both other nodes are safe to stop, the first node has all data.
    for id in ["2", "3"] {
        ottla_json(&cluster, 0, &["cluster", "safe-to-stop", id, "--wait", "--timeout", "3m"])
            .await;
    }
    let id = ottla_json(&cluster, 0, &["cluster", "info"]).await["cluster_id"].take();
    let id = id.as_str().unwrap();
    let data = cluster.nodes[0].data.to_str().unwrap().to_owned();
    for node in 0..3 {
        cluster.kill(node);
    }
    ottla_json(
        &cluster,
        0,
        &["recover", "metadata", "--data", &data, "--lost", "2,3", "--cluster", id],
    )
    .await;
    cluster.start_node(0);
    eventually("the node lists the topics", async || cluster.get(0, "/v1/topics").await).await;
    eventually("every replica is open", async || {
        let plan = ottla_json(&cluster, 0, &["recover", "plan"]).await;
        (plan["survivors"].as_array()?.len() == 5).then_some(())
    })
    .await;
    ottla_json(&cluster, 0, &["recover", "apply", "--cluster", id]).await;
    let warnings = [
        "the metadata has only one voter; add 2 brokers",
        "4 group coordinators have only one replica; add 2 brokers",
    ];
    wait_for_warnings(&cluster, &warnings).await;
    grow_and_kill_first_node(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_does_not_ignore_a_broker_that_is_only_down() {
    let mut cluster = Cluster::start(options_with_nodes(7)).await;
    ottla_json(&cluster, 0, &["topic", "create", "t", "--replication-factor", "3"]).await;
    // Brokers 6 and 7 are not metadata voters, so the metadata group keeps its quorum.
    ottla_json(&cluster, 0, &["partition", "move", "t-0", "--to", "5,6,7", "--wait"]).await;
    for node in 4..7 {
        cluster.kill(node);
    }
    eventually("the plan is rejected", async || {
        let mut plan = ottla();
        plan.args(["--server", &cluster.nodes[0].http, "recover", "plan", "--lost", "6,7"]);
        let output = output_of(plan).await;
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr)
            .contains("broker 5 has replicas to recover")
            .then_some(())
    })
    .await;
}
