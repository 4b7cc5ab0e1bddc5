//! Starting and stopping nodes: rejecting invalid configurations, restarting after all addresses have changed, and
//! shutting down without affecting clients.

use crate::harness::load::Load;
use crate::harness::{Cluster, Options, eventually, free_addresses};
use serde_json::json;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Starts a node that must exit with code 78, and returns the last line of its standard error.
fn refused(data: &Path, flags: &[&str]) -> String {
    let Output { status, stderr, .. } = Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(["server", "--data", data.to_str().unwrap(), "--exit-with-parent", "--kafka=none"])
        .args(flags)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8(stderr).unwrap();
    assert_eq!(status.code(), Some(78), "{text}");
    text.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn settings_can_be_validated_without_starting_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let (file, data) = (dir.path().join("ottla.toml"), dir.path().join("data"));
    let check = |settings: &str| {
        std::fs::write(&file, settings).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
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
        let why = refused(dir.path(), &flags);
        assert!(why.contains("administrator") && why.contains("--insecure"), "{why}");
    }
}

#[test]
fn invalid_startup_options_are_rejected_with_a_suggested_fix() {
    let dir = tempfile::tempdir().unwrap();
    let data = |name: &str| dir.path().join(name);
    let [http, peer] = ["--http=127.0.0.1:0", "--peer=127.0.0.1:0"];
    let why = refused(&data("a"), &[http, peer, "--node-id", "7"]);
    assert!(why.contains("--join") && why.contains("--initial 7="), "{why}");
    let founders = "--initial=1=127.0.0.1:7,2=127.0.0.1:8";
    let why = refused(&data("b"), &[http, peer, founders]);
    assert!(why.contains("127.0.0.1:7") && why.contains("advertise-peer"), "{why}");
    let secret = format!("--cluster-secret-file={}", data("none").display());
    let output = Command::new(env!("CARGO_BIN_EXE_ottla"))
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
    let why = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && why.contains("cluster secret"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_one_cluster_does_not_join_another() {
    let one = Cluster::start(Options { nodes: 1, ..Options::three("segment") }).await;
    let mut other = Cluster::start(Options { nodes: 1, ..Options::three("segment") }).await;
    other.terminate(0).await;
    let node = &other.nodes[0];
    let output = Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(["server", "--kafka=none", "--data", node.data.to_str().unwrap()])
        .args(["--http", &node.http, "--peer", &node.peer, "--join", &one.nodes[0].peer])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let why = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success(), "{why}");
    assert!(why.contains("the --join address") && why.contains("another cluster"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_find_each_other_after_all_their_addresses_change() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 3, json!({})).await;
    let load = Load::start(&cluster, "t", 3);
    load.until_more(30).await;
    let ledger = load.stop().await;
    for at in 0..3 {
        cluster.terminate(at).await;
    }
    // Simulate a move to other machines: copy the data directories and change every address.
    for (node, addresses) in cluster.nodes.iter_mut().zip(free_addresses(9).chunks(3)) {
        [node.http, node.peer, node.kafka] = [0, 1, 2].map(|at| addresses[at].clone());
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
        let missed = [&cluster.nodes[1].peer, &cluster.nodes[2].peer];
        assert!(
            line.contains("nor node 3") && missed.iter().all(|at| line.contains(&**at)),
            "{line}"
        );
        Some(())
    })
    .await;
    cluster.start_node(1);
    cluster.start_node(2);
    cluster.until_healthy().await;
    for partition in 0..3 {
        ledger.check(partition, &cluster.read_all(0, "t", partition).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_node_does_not_affect_clients_of_other_nodes() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 6, json!({})).await;
    cluster.until_in_sync("t").await;
    for at in [0, 1, 2] {
        let others: Vec<usize> = (0..3).filter(|other| *other != at).collect();
        let load = Load::through(&cluster, &others, "t", 6);
        load.until_more(60).await;
        cluster.terminate(at).await;
        load.until_more(60).await;
        let ledger = load.stop().await;
        assert_eq!(ledger.unknown(), 0, "node {} was stopped", at + 1);
        let log = cluster.log_text(at);
        assert!(!log.contains(" ERROR "), "a clean stop logs no error: {log}");
        cluster.start_node(at);
        cluster.until_healthy().await;
        cluster.until_in_sync("t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_node_reports_its_state_and_keeps_serving() {
    // The drain period outlasts the test, so the node is killed at the end.
    let options = Options::three("segment").with_flag("--drain-ms", 600_000);
    let mut cluster = Cluster::start(options).await;
    cluster.create_topic("t", 3, json!({})).await;
    cluster.ask_to_stop(0);
    eventually("the readiness probe fails", async || {
        let answer = cluster.client.get(cluster.url(0, "/readyz")).send().await.unwrap();
        (answer.status() == 503).then_some(())
    })
    .await;
    let records = json!({"records": [{"value": "late"}]});
    let produce = cluster.client.post(cluster.url(0, "/v1/topics/t/records")).json(&records);
    let answer = produce.send().await.unwrap();
    assert_eq!(answer.status(), 200, "{}", answer.text().await.unwrap());
    cluster.kill(0);
}
