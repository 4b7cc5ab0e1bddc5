//! `safe-to-stop` relies only on what the brokers report after the request arrived.

use crate::cluster::moves::options_with_nodes;
use crate::harness::cli::ottla;
use crate::harness::{Cluster, Options, eventually};
use serde_json::{Value, json};

/// Starts a cluster whose leaders consider a silent follower in sync for five seconds, so that
/// cached state would mislead.
async fn start_with_replicated_topic(options: Options) -> Cluster {
    let cluster = Cluster::start(options.with_flag("--election-max-ms", 5000)).await;
    cluster.create_topic("t", 3, json!({})).await;
    cluster
}

/// Queries node `node` for whether the broker at index `target` is safe to stop.
async fn safe_to_stop(cluster: &Cluster, node: usize, target: usize) -> Option<Value> {
    cluster.get(node, &format!("/v1/brokers/{}/safe-to-stop", cluster.nodes[target].id)).await
}

async fn wait_until_safe(cluster: &Cluster, target: usize) {
    eventually("the broker can be stopped", async || {
        (safe_to_stop(cluster, target, target).await?["safe"] == true).then_some(())
    })
    .await;
}

/// Asserts that the first response of both nodes is a refusal.
async fn assert_unsafe(cluster: &Cluster, [one, other]: [usize; 2]) {
    let views =
        tokio::join!(safe_to_stop(cluster, one, other), safe_to_stop(cluster, other, other));
    for view in [views.0.unwrap(), views.1.unwrap()] {
        assert_eq!(view["safe"], false, "{view}");
    }
}

/// Returns the position of a node that is not the controller, and the positions of the other two.
async fn follower_and_others(cluster: &Cluster) -> (usize, [usize; 2]) {
    let controller = async || cluster.get(0, "/v1/cluster").await?["controller"].as_u64();
    let follower = eventually("there is a controller", controller).await as usize % 3;
    (follower, [(follower + 1) % 3, (follower + 2) % 3])
}

#[tokio::test(flavor = "multi_thread")]
async fn safe_to_stop_does_not_count_a_broker_that_just_died_or_hangs() {
    let mut cluster = start_with_replicated_topic(options_with_nodes(3)).await;
    let (victim, others) = follower_and_others(&cluster).await;
    wait_until_safe(&cluster, others[1]).await;
    cluster.pause(victim).await;
    assert_unsafe(&cluster, others).await;
    cluster.resume(victim);
    wait_until_safe(&cluster, others[1]).await;
    cluster.kill(victim);
    assert_unsafe(&cluster, others).await;
    cluster.start_node(victim);
    wait_until_safe(&cluster, others[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_and_coordinators_are_counted_apart_and_a_refusal_names_its_cause() {
    let mut cluster = Cluster::start(options_with_nodes(3).with_flag("--coordinators", 2)).await;
    cluster.create_topic("t", 3, json!({})).await;
    let join = cluster.client.post(cluster.url(0, "/v1/groups/g/members"));
    assert_eq!(join.json(&json!({ "topics": ["t"] })).send().await.unwrap().status(), 201);
    cluster.wait_until_healthy().await;
    cluster.kill(2);
    let expected = "broker 2 cannot be stopped safely: 3 partitions, 2 group coordinators and the metadata would \
                    not accept writes\n  cause: broker 3 is down\n";
    eventually("the refusal is explained", async || {
        let mut command = tokio::process::Command::from(ottla());
        command.args(["--server", &cluster.nodes[0].http, "cluster", "safe-to-stop", "2"]);
        command.output().await.unwrap().stdout.starts_with(expected.as_bytes()).then_some(())
    })
    .await;
    eventually("the metrics agree with the health report", async || {
        let mut text = String::new();
        for node in 0..2 {
            let response = cluster.client.get(cluster.url(node, "/metrics")).send().await.ok()?;
            text += &response.text().await.ok()?;
        }
        let lines =
            ["ottla_partitions_under_replicated 3", "ottla_coordinators_under_replicated 2"];
        lines.iter().all(|line| text.lines().any(|it| it == *line)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn safe_to_stop_does_not_count_a_broker_that_is_shutting_down() {
    let cluster =
        start_with_replicated_topic(options_with_nodes(3).with_flag("--drain-ms", 600_000)).await;
    let (leaving, others) = follower_and_others(&cluster).await;
    wait_until_safe(&cluster, others[1]).await;
    cluster.send_sigterm(leaving);
    eventually("the broker is draining", async || {
        let response = cluster.client.get(cluster.url(leaving, "/readyz")).send().await.ok()?;
        response.text().await.ok()?.contains("shutting down").then_some(())
    })
    .await;
    assert_unsafe(&cluster, others).await;
    wait_until_safe(&cluster, leaving).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_keeps_its_minimum_of_in_sync_replicas() {
    let mut cluster = Cluster::start(options_with_nodes(5)).await;
    let topic = json!({ "replication_factor": 5, "config": { "min.insync.replicas": "4" } });
    let created = cluster.client.put(cluster.url(0, "/v1/topics/t")).json(&topic).send().await;
    assert_eq!(created.unwrap().status(), 201);
    wait_until_safe(&cluster, 0).await;
    cluster.kill(4);
    eventually("the topic is the only obstacle", async || {
        let view = safe_to_stop(&cluster, 0, 0).await?;
        assert_eq!(view["safe"], false, "{view}");
        (view["in_the_way"] == json!(["t-0 would have 3 of 5 replicas in sync"])).then_some(())
    })
    .await;
}
