//! The predicted effects of failures, and the obstacles to repairs, as an operator sees them.

use crate::harness::cli::{ottla_json, run_at, run_on_node};
use crate::harness::http::send;
use crate::harness::{Cluster, Options, eventually};
use serde_json::{Value, json};

/// Returns the exit code and all output of a command, with single spaces between words.
async fn run(cluster: &Cluster, line: &str) -> (i32, String) {
    let args: Vec<&str> = line.split(' ').chain(["--format", "text"]).collect();
    let output = run_at(&cluster.nodes[0].http, &args).await;
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Repeats a command until it has the result, because a busy broker may miss a query.
async fn expect(cluster: &Cluster, line: &str, code: i32, text: &str) {
    eventually(&format!("`{line}` exits with {code} and prints {text:?}"), async || {
        let result = run(cluster, line).await;
        eprintln!("{line}: {result:?}");
        (result.0 == code && result.1.contains(text)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prediction_names_the_partitions_that_a_failure_stops() {
    let mut cluster = Cluster::prepare(Options::with_nodes(3));
    for (index, rack) in ["a", "b,&c", "b,&c"].into_iter().enumerate() {
        let mut command = cluster.command(index);
        command.args(["--rack", rack]);
        cluster.start_node_with(index, command);
    }
    cluster.wait_until_healthy().await;
    cluster.create_topic("t", 2, json!({})).await;
    for (flags, code, text) in [
        ("", 7, "rack a continues 0 0 2 waits: no spare broker"),
        (" --broker 2 --broker 2", 0, "broker 2 continues 0 0 2"),
        (" --rack b,&c", 7, "without rack b,&c, t-0, t-1 would accept no writes"),
        (" --rack b,&c --broker 1", 7, "brokers 1,2,3, t-0, t-1 would have no replica left"),
        (" --broker 9", 3, "no broker 9"),
    ] {
        expect(&cluster, &format!("cluster what-if{flags}"), code, text).await;
    }
    expect(&cluster, "doctor", 0, "failure of rack b,&c would stop replicated partitions").await;
    for (query, named) in [("broker=x", "integer"), ("racks=a", "racks"), ("rack=mars", "mars")] {
        let request = cluster.http(0).get(&format!("/v1/cluster/what-if?{query}"));
        let (status, error) = send(request).await;
        assert!(status / 100 == 4 && error.to_string().contains(named), "{query}: {error}");
    }

    cluster.kill(2);
    expect(&cluster, "cluster what-if --broker 2", 7, "t-0, t-1 would accept no writes").await;
    let output = run_on_node(&cluster, 0, &["cluster", "what-if", "--broker", "2"]).await;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["scenarios"][0]["stopped"], json!(["t-0", "t-1"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_that_does_not_fit_is_predicted_and_then_explained() {
    let options = Options::with_nodes(3).with_flag("--repair-after-ms", 1000);
    let mut cluster = Cluster::start(options).await;
    cluster.create_topic("t", 1, json!({})).await;
    cluster.produce_until_accepted(0, "t", &[json!({ "value": "x" })]).await;
    expect(&cluster, "doctor", 0, "ok failures replicated partitions survive").await;

    let low = cluster.add_node();
    let mut command = cluster.command(low);
    command.arg(format!("--disk-low-bytes={}", 1_u64 << 60));
    cluster.start_node_with(low, command);
    expect(&cluster, "cluster what-if --broker 3", 7, "does not fit").await;
    expect(&cluster, "doctor", 0, "would not fit").await;

    cluster.kill(2);
    expect(&cluster, "cluster balance --dry-run", 0, "no move can start warning:").await;
    assert_eq!(ottla_json(&cluster, 0, &["cluster", "balance", "--dry-run"]).await, json!([]));
    expect(&cluster, "broker decommission 3 --yes", 5, "enough disk space").await;
    eventually("the obstacle is listed", async || {
        let listed = cluster.get(1, "/v1/moves/obstacles").await?;
        listed["obstacles"].to_string().contains("enough disk space").then_some(())
    })
    .await;
}
