//! The commands that `ottla cluster diagnose` names lead out of the loss of brokers.

use super::{await_plan, await_stored, confirmation, damage, produce, run, succeed, values};
use crate::harness::{Cluster, Options, eventually};
use serde_json::Value;

/// Waits until the diagnosis of a log names a command with `text`. Returns that command for the
/// directory of `node`, and what Ottla waits for.
async fn await_command(cluster: &Cluster, node: usize, log: &str, text: &str) -> (String, Value) {
    eventually(text, async || {
        let mut diagnosis = cluster.get(node, &format!("/v1/cluster/diagnosis?log={log}")).await?;
        let command = diagnosis["next"]["command"].as_str()?.strip_prefix("ottla ")?;
        let command = command.replace("DIR", cluster.nodes[node].data.to_str().unwrap());
        command.contains(text).then(|| (command, diagnosis["next"]["waits_for"].take()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_named_commands_continue_without_a_majority() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    succeed(&cluster, 0, "topic create kept -p 1 -r 3").await;
    succeed(&cluster, 0, "topic create solo -p 3 -r 1").await;
    produce(&cluster, 0, "kept", "KEPT").await;
    cluster.wait_until_in_sync("kept").await;
    await_stored(&cluster, 0, "KEPT").await;
    let solo = cluster.describe("solo").await.unwrap();
    let lost = (0..3).find(|index| solo["partitions"][index]["replicas"][0] == 2).unwrap();
    (1..3).for_each(|node| cluster.kill(node));

    let (command, waits_for) = await_command(&cluster, 0, "kept-0", "recover metadata").await;
    assert_eq!(waits_for, "node 2 or 3");
    cluster.kill(0);
    succeed(&cluster, 0, &command).await;
    cluster.start_node(0);

    let (command, waits_for) = await_command(&cluster, 0, "kept-0", "recover apply").await;
    assert_eq!(waits_for, "an operator", "the removed brokers cannot return");
    assert_eq!(run(&cluster, 0, &command).await.0, 7, "two partitions have no survivor");
    assert_eq!(values(&cluster, 0, "kept").await, ["KEPT"]);

    let (command, _) = await_command(&cluster, 0, &format!("solo-{lost}"), "topic delete").await;
    assert_eq!(command, "topic delete solo");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_named_command_continues_metadata_whose_voter_waits_for_a_lost_broker() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    let confirmed = confirmation(&cluster).await;
    succeed(&cluster, 0, "topic create kept -p 1 -r 3").await;
    cluster.wait_until_in_sync("kept").await;
    (0..3).for_each(|node| cluster.kill(node));
    let data = cluster.nodes[0].data.clone();
    std::fs::remove_file(data.join("journal")).unwrap();
    succeed(&cluster, 0, &format!("recover node --data {} {confirmed}", data.display())).await;
    for node in [0, 2] {
        cluster.start_node(node);
    }

    let (command, waits_for) = await_command(&cluster, 2, "metadata", "--damaged 1").await;
    assert_eq!(waits_for, "node 2");
    for node in [0, 2] {
        cluster.kill(node);
    }
    succeed(&cluster, 2, &command).await;
    cluster.start_node(2);
    eventually("the metadata has a leader", async || {
        let diagnosis = cluster.get(2, "/v1/cluster/diagnosis?log=metadata").await?;
        (diagnosis["leader"] == 3).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_named_command_skips_damage_that_only_one_replica_has_purged() {
    let mut cluster = Cluster::prepare(Options::with_nodes(3).with_stable_leaders());
    let mut small_segments = cluster.command(0);
    small_segments.args(["--segment-bytes", "65536"]);
    cluster.start_node_with(0, small_segments);
    (1..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_healthy().await;
    succeed(&cluster, 0, "topic create t -p 1 -r 3").await;
    produce(&cluster, 0, "t", "TRIMMED").await;
    for _ in 0..4 {
        produce(&cluster, 0, "t", &"x".repeat(40_000)).await;
    }
    cluster.wait_until_in_sync("t").await;
    for node in 0..3 {
        await_stored(&cluster, node, "TRIMMED").await;
    }
    succeed(&cluster, 0, "topic trim t -p 0 --before 4 --yes").await;
    let has_purged = async || super::find(&cluster, 0, "TRIMMED").is_empty().then_some(());
    eventually("the first node has purged the entry", has_purged).await;
    cluster.terminate(0).await;
    produce(&cluster, 1, "t", "KEPT").await;
    for node in 1..3 {
        cluster.terminate(node).await;
        damage(&cluster, node, "TRIMMED");
    }
    (0..3).for_each(|node| cluster.start_node(node));

    let command = eventually("only an operator can help", async || {
        let (command, waits_for) = await_command(&cluster, 0, "t-0", "topic discard").await;
        (waits_for == "an operator").then_some(command)
    })
    .await;
    await_plan(&cluster, "", "blocked", "cluster diagnose t-0").await;
    succeed(&cluster, 0, &format!("{command} --yes")).await;
    eventually("the partition has its last record", async || {
        let page = cluster.get(0, "/v1/topics/t/partitions/0/records?offset=5").await?;
        (page["records"][0]["value"] == "KEPT").then_some(())
    })
    .await;
}
