//! Damage to the files that all logs of a node share is repaired, or refused with a way forward.

use crate::harness::cli::{ottla_json, run_on_node, stdout_at};
use crate::harness::{Cluster, Options};
use serde_json::{Value, json};
use std::fs;

const RECORDS: usize = 20;

async fn assert_restarts_with_all_records(cluster: &mut Cluster) {
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    assert_eq!(cluster.read_all(0, "t", 0).await.len(), RECORDS);
}

async fn assert_refuses_to_start(cluster: &mut Cluster, advice: &str) {
    cluster.start_node(0);
    assert_eq!(cluster.wait_for_exit(0).await.code(), Some(74));
    assert!(cluster.log_text(0).contains(advice), "{}", cluster.log_text(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_keeps_its_records_whichever_shared_file_is_lost() {
    let mut cluster = Cluster::start(Options { nodes: 1, ..Options::three("segment") }).await;
    ottla_json(&cluster, 0, &["topic", "create", "t"]).await;
    let records: Vec<Value> =
        (0..RECORDS).map(|number| json!({"value": number.to_string()})).collect();
    cluster.produce_until_accepted(0, "t", &records).await;
    let dir = cluster.nodes[0].data.clone();
    let data = dir.to_str().unwrap();

    cluster.terminate(0).await;
    for file in ["state/db", "journal"] {
        fs::write(dir.join(file), [7; 9000]).unwrap();
    }
    let output = run_on_node(&cluster, 0, &["inspect", "--data", data]).await;
    let view: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), view["damage"].as_array().unwrap().len()), (Some(74), 2));
    assert_restarts_with_all_records(&mut cluster).await;

    cluster.kill(0);
    fs::remove_file(dir.join("journal")).unwrap();
    let plan = ottla_json(&cluster, 0, &["recover", "node", "--data", data]).await;
    let args = ["recover", "node", "--data", data];
    let table = stdout_at(&cluster.nodes[0].http, &args).await;
    let end_of = |log: &str| table.lines().find_map(|it| it.strip_prefix(log)).map(str::trim);
    assert_eq!(end_of("the metadata"), Some("-"), "{table}");
    assert_eq!(end_of("t-0").map(str::parse), Some(Ok(RECORDS)), "{table}");
    assert_refuses_to_start(&mut cluster, "ottla recover node").await;
    let id = plan["cluster"].as_str().unwrap();
    ottla_json(&cluster, 0, &["recover", "node", "--data", data, "--cluster", id]).await;
    assert_restarts_with_all_records(&mut cluster).await;

    cluster.terminate(0).await;
    fs::remove_dir_all(dir.join("state")).unwrap();
    assert_refuses_to_start(&mut cluster, "ottla log dump").await;
    let dump = ["log", "dump", "--data", data, "--log", "t-0", "--records"];
    let output = run_on_node(&cluster, 0, &dump).await;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    // The first line describes the log.
    assert_eq!(String::from_utf8(output.stdout).unwrap().lines().count(), 1 + RECORDS);
}
