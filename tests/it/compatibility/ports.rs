//! The ports of earlier releases: the first had no Kafka listener, and the demo's third node had
//! another HTTP port.

use super::deployment::Binary;
use crate::harness::{Cluster, Options, eventually, free_addresses};
use std::net::TcpListener;
use std::process::Command;

/// Returns the command of a node without `--kafka`.
fn without_kafka(cluster: &Cluster, index: usize) -> Command {
    let node = &cluster.nodes[index];
    let mut command = Binary::current().command();
    command.args(["server", "--node-id", &node.id.to_string(), "--data"]).arg(&node.data);
    command.args([
        "--http",
        &node.http,
        "--peer",
        &node.peer,
        "--initial",
        &cluster.initial_members(),
    ]);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_on_one_machine_start_although_the_default_kafka_port_is_in_use() {
    // If this fails, another program has the port.
    let listener = TcpListener::bind("127.0.0.1:9092");
    let mut cluster = Cluster::prepare(Options::three("segment"));
    if listener.is_ok() {
        let file = cluster.log_path(0).with_file_name("node.toml");
        std::fs::write(&file, "kafka = \"127.0.0.1:9092\"").unwrap();
        for explicit in [
            ["--kafka", "127.0.0.1:9092"],
            ["--advertise-kafka", "localhost:9092"],
            ["--config", file.to_str().unwrap()],
        ] {
            let mut command = without_kafka(&cluster, 0);
            // Standard input is closed, so a node that starts by mistake stops again.
            let output = command.args(explicit).arg("--exit-with-parent").output().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && error.contains("kafka cannot listen"), "{error}");
        }
    }
    for node in 0..3 {
        let command = without_kafka(&cluster, node);
        cluster.start_node_with(node, command);
    }
    cluster.wait_until_healthy().await;
    let warned =
        (0..3).filter(|node| cluster.log_text(*node).contains("Kafka port 9092 is in use"));
    assert!(warned.count() >= 2, "{}", cluster.logs());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alias_port_serves_requests_while_its_node_runs() {
    let mut cluster = Cluster::prepare(Options::with_nodes(1));
    let alias = free_addresses(1).remove(0);
    let mut command = cluster.command(0);
    command.args(["--http-alias", &alias]);
    cluster.start_node_with(0, command);
    eventually("the alias serves", async || {
        let response = cluster.client.get(format!("http://{alias}/livez")).send().await.ok()?;
        (response.text().await.ok()? == "ok\n").then_some(())
    })
    .await;
    cluster.terminate(0).await;
    let refused = std::net::TcpStream::connect(&alias).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
}
