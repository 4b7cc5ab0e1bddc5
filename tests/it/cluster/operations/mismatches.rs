//! Health names the settings that must agree between brokers, but do not.

use crate::harness::cli::ottla_json;
use crate::harness::{Cluster, Options, eventually};
use serde_json::Value;

async fn wait_for_mismatches(cluster: &Cluster, expected: &[&str]) {
    eventually(&format!("health warns {expected:?}"), async || {
        let health = cluster.get(0, "/v1/cluster/health").await?;
        let all = health["warnings"].as_array()?.iter().filter_map(Value::as_str);
        let found: Vec<&str> = all.filter(|it| it.contains("between brokers")).collect();
        (found == expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn differing_settings_are_reported_and_block_no_restart() {
    let mut cluster = Cluster::prepare(Options::with_nodes(3));
    cluster.start_node(0);
    let mut small = cluster.command(1);
    small.arg("--memory-limit-bytes=512MiB");
    cluster.start_node_with(1, small);
    let mut odd = cluster.command(2);
    odd.args(["--replicas-max=100", "--new-topic-partitions=6"]);
    cluster.start_node_with(2, odd);
    cluster.wait_until_healthy().await;

    let partitions =
        r#"--new-topic-partitions differs between brokers: "1" on brokers 1, 2; "6" on broker 3"#;
    let replicas =
        r#"--replicas-max differs between brokers: "4000" on brokers 1, 2; "100" on broker 3"#;
    wait_for_mismatches(&cluster, &[partitions, replicas]).await;
    eventually("the node logs it", async || cluster.log_text(2).contains(replicas).then_some(()))
        .await;

    ottla_json(&cluster, 0, &["config", "set", "new-topic-partitions", "3"]).await;
    wait_for_mismatches(&cluster, &[replicas]).await;

    ottla_json(&cluster, 0, &["cluster", "safe-to-stop", "3", "--wait", "--timeout", "3m"]).await;
    cluster.kill(2);
    wait_for_mismatches(&cluster, &[]).await;
}
