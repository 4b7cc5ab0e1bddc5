//! Starting and stopping nodes: rejecting invalid configurations, restarting after all addresses
//! have changed, and shutting down without affecting clients.

use crate::harness::cli::ottla;
use crate::harness::load::Load;
use crate::harness::{Cluster, Options, eventually, free_addresses};
use serde_json::json;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Starts a node that must exit with code 78, and returns the last line of its standard error.
fn startup_error(data: &Path, flags: &[&str]) -> String {
    let Output { status, stderr, .. } = ottla()
        .args(["server", "--data", data.to_str().unwrap(), "--exit-with-parent", "--kafka=none"])
        .args(flags)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let stderr_text = String::from_utf8(stderr).unwrap();
    assert_eq!(status.code(), Some(78), "{stderr_text}");
    stderr_text.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn settings_can_be_validated_without_starting_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ottla.toml");
    let data = dir.path().join("data");
    let check = |settings: &str| {
        std::fs::write(&file, settings).unwrap();
        let mut command = ottla();
        command.args(["server", "--check", "--config"]).arg(&file).arg("--data").arg(&data);
        command.output().unwrap().status.code()
    };
    assert_eq!(["node-id = 1", "node-id = 0", "nod-id = 1"].map(check), [0, 2, 2].map(Some));
    assert!(!data.exists());
}

#[test]
fn an_unsecured_node_refuses_to_start_on_a_public_address() {
    let dir = tempfile::tempdir().unwrap();
    for flags in [
        ["--http", "0.0.0.0:0", "--peer", "127.0.0.1:0"],
        ["--http", "127.0.0.1:0", "--peer", "0.0.0.0:0"],
    ] {
        let error = startup_error(dir.path(), &flags);
        assert!(error.contains("administrator") && error.contains("--insecure"), "{error}");
    }
}

#[test]
fn invalid_startup_options_are_rejected_with_a_suggested_fix() {
    let dir = tempfile::tempdir().unwrap();
    let data = |name: &str| dir.path().join(name);
    let [http, peer] = ["--http=127.0.0.1:0", "--peer=127.0.0.1:0"];
    let error = startup_error(&data("a"), &[http, peer, "--node-id", "7"]);
    assert!(error.contains("--join") && error.contains("--initial 7="), "{error}");
    let initial_members = "--initial=1=127.0.0.1:7,2=127.0.0.1:8";
    let error = startup_error(&data("b"), &[http, peer, initial_members]);
    assert!(error.contains("127.0.0.1:7") && error.contains("advertise-peer"), "{error}");
    let secret = format!("--cluster-secret-file={}", data("none").display());
    let output = ottla()
        .args([
            "server",
            "--kafka=none",
            "--data",
            data("c").to_str().unwrap(),
            http,
            peer,
            &secret,
        ])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && error.contains("cluster secret"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_one_cluster_does_not_join_another() {
    let first = Cluster::start(Options { nodes: 1, ..Options::three("segment") }).await;
    let mut second = Cluster::start(Options { nodes: 1, ..Options::three("segment") }).await;
    second.terminate(0).await;
    let node = &second.nodes[0];
    let output = ottla()
        .args(["server", "--kafka=none", "--data", node.data.to_str().unwrap()])
        .args(["--http", &node.http, "--peer", &node.peer, "--join", &first.nodes[0].peer])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success(), "{stderr}");
    assert!(
        stderr.contains("the --join address") && stderr.contains("another cluster"),
        "{stderr}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_find_each_other_after_all_their_addresses_change() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 3, json!({})).await;
    let load = Load::start(&cluster, "t", 3);
    load.wait_for_acks(30).await;
    let history = load.stop().await;
    for index in 0..3 {
        cluster.terminate(index).await;
    }
    // Simulate a move to other machines: copy the data directories and change every address.
    for (node, addresses) in cluster.nodes.iter_mut().zip(free_addresses(9).chunks(3)) {
        [node.http, node.peer, node.kafka] = [0, 1, 2].map(|index| addresses[index].clone());
        let copy = node.data.with_extension("copy");
        let copied = Command::new("cp").arg("-r").args([&node.data, &copy]).status();
        assert!(copied.unwrap().success());
        node.data = copy;
    }
    // A node that starts alone logs the peers that it cannot reach, with their addresses.
    cluster.start_node(0);
    eventually("the node logs its unreachable peers", async || {
        let log = cluster.log_text(0);
        let line = log.lines().find(|line| line.contains("cannot reach node 2"))?;
        let unreachable_peers = [&cluster.nodes[1].peer, &cluster.nodes[2].peer];
        assert!(
            line.contains("cannot reach node 3")
                && unreachable_peers.iter().all(|index| line.contains(&**index)),
            "{line}"
        );
        Some(())
    })
    .await;
    cluster.start_node(1);
    cluster.start_node(2);
    cluster.wait_until_healthy().await;
    for partition in 0..3 {
        history.check(partition, &cluster.read_all(0, "t", partition).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_node_does_not_affect_clients_of_other_nodes() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 6, json!({})).await;
    cluster.wait_until_in_sync("t").await;
    for node in [0, 1, 2] {
        let others: Vec<usize> = (0..3).filter(|other| *other != node).collect();
        let load = Load::start_through(&cluster, &others, "t", 6);
        load.wait_for_acks(60).await;
        cluster.terminate(node).await;
        load.wait_for_acks(60).await;
        let history = load.stop().await;
        assert_eq!(history.unknown_count(), 0, "node {} was stopped", node + 1);
        let log = cluster.log_text(node);
        assert!(!log.contains(" ERROR "), "a clean stop logs no error: {log}");
        cluster.start_node(node);
        cluster.wait_until_healthy().await;
        cluster.wait_until_in_sync("t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_node_reports_its_state_and_keeps_serving() {
    // The drain period outlasts the test, so the node is killed at the end.
    let options = Options::three("segment").with_flag("--drain-ms", 600_000);
    let mut cluster = Cluster::start(options).await;
    cluster.create_topic("t", 3, json!({})).await;
    cluster.send_sigterm(0);
    eventually("the readiness probe fails", async || {
        let response = cluster.client.get(cluster.url(0, "/readyz")).send().await.unwrap();
        (response.status() == 503).then_some(())
    })
    .await;
    let records = json!({"records": [{"value": "late"}]});
    let produce = cluster.client.post(cluster.url(0, "/v1/topics/t/records")).json(&records);
    let response = produce.send().await.unwrap();
    assert_eq!(response.status(), 200, "{}", response.text().await.unwrap());
    cluster.kill(0);
}
