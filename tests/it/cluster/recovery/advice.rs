//! The commands that `ottla cluster diagnose` names lead out of the loss of brokers.

use super::{await_stored, confirmation, produce, run, succeed, values};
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
