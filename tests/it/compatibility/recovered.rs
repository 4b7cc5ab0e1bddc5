//! The only survivor of three nodes, whose metadata and partitions are recovered, and one of whose
//! coordinators is recreated.

use super::capture::{archive, capture_target};
use super::contents::{append, create_retained_topic, join_group};
use super::data::unpack;
use super::deployment::{Binary, Deployment, Layout, release_dir};
use super::losses::damage;
use crate::harness::eventually;
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;

const ARCHIVE: &str = "recovered.tar.zst";
const GROUP: &str = "accountants";
/// The amount by which a recovery raises the leader epoch.
const EPOCH_STEP: u64 = 131_072;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_recovered_by_5a6de9b2_keeps_its_records_offsets_and_epochs() {
    assert_recovery_holds("5a6de9b2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_recovered_by_23a17fc2_keeps_its_records_offsets_and_epochs() {
    assert_recovery_holds("23a17fc2").await;
}

async fn assert_recovery_holds(release: &str) {
    let mut deployment = Deployment::prepare(Binary::current(), Layout::ALL[0]);
    unpack(&deployment, &fs::read(release_dir(release).join(ARCHIVE)).unwrap());
    deployment.start_nodes(&[0]).await;
    let brokers = deployment.get("/v1/cluster").await["brokers"].take();
    assert_eq!(brokers.as_array().unwrap().len(), 1, "a lost broker is back: {brokers}");
    append(&deployment, "ledger/records", json!([{ "value": "new" }])).await;
    let expected =
        [(0, "before"), (1, "after"), (2, "new")].map(|(at, value)| (at, value.to_owned()));
    assert_eq!(deployment.cluster.read_all(0, "ledger", 0).await, expected);
    let partition = deployment.get("/v1/topics/ledger").await["partitions"][0].take();
    assert!(partition["leader_epoch"].as_u64() > Some(EPOCH_STEP), "{partition}");
    let offsets = deployment.get(&format!("/v1/groups/{GROUP}/offsets")).await;
    assert_eq!(offsets["offsets"][0]["offset"], 2, "{offsets}");

    create_retained_topic(&deployment, "later", json!({})).await;
    append(&deployment, "later/records", json!([{ "value": "only" }])).await;
    assert_eq!(deployment.cluster.read_all(0, "later", 0).await, [(0, "only".to_owned())]);
}

async fn commit(deployment: &Deployment, offset: u64) {
    let offsets = json!({ "offsets": [{ "topic": "ledger", "partition": 0, "offset": offset }] });
    deployment.call(Method::PUT, &format!("/v1/groups/{GROUP}/offsets"), &offsets).await;
}

/// Repeats `recover apply` until it succeeds with this number of recreated coordinators.
async fn apply(deployment: &Deployment, flags: &[&str], recreated: usize) {
    eventually("the recovery is applied", async || {
        let output = deployment.run(&[&["recover", "apply"], flags].concat()).await;
        eprintln!("{output:?}");
        let result: Value = serde_json::from_slice(&output.stdout).ok()?;
        let count = result["recreated"].as_array().map_or(0, Vec::len);
        (output.status.success() && count == recreated).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes a fixture: tests/releases/capture runs it"]
async fn write_release_recovered() {
    let (release, binary) = capture_target();
    let mut deployment = Deployment::prepare(binary, Layout { engine: "segment", nodes: 3 });
    deployment.start().await;
    let cluster = deployment.get("/v1/cluster").await;
    let id = cluster["cluster_id"].as_str().unwrap();
    create_retained_topic(&deployment, "ledger", json!({})).await;
    append(&deployment, "ledger/records", json!([{ "value": "before" }])).await;
    commit(&deployment, 1).await;
    assert_eq!(deployment.compare(&[]).await["differing"], 0);
    deployment.stop().await;

    let data = deployment.cluster.nodes[0].data.clone();
    let recover = format!("recover metadata --data {} --lost 2,3 --cluster {id}", data.display());
    deployment.run_json(&recover).await;
    deployment.start_nodes(&[0]).await;
    apply(&deployment, &["--cluster", id], 0).await;
    append(&deployment, "ledger/records", json!([{ "value": "after" }])).await;

    deployment.cluster.terminate(0).await;
    damage(&data, GROUP);
    deployment.cluster.start_node_with(0, deployment.server_command(0));
    apply(&deployment, &["--cluster", id, "--recreate-coordinators"], 1).await;
    commit(&deployment, 2).await;
    join_group(&deployment, GROUP, "ledger", 1).await;
    deployment.cluster.terminate(0).await;
    deployment.cluster.nodes.truncate(1);
    fs::write(release_dir(&release).join(ARCHIVE), archive(&deployment, None)).unwrap();
}
