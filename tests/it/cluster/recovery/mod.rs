//! `ottla recover` after damage, and the guards against a second history.

mod advice;
mod groups;
mod histories;
mod metadata;
mod older_copies;

use crate::harness::cli::run_on_node;
use crate::harness::{Cluster, eventually};
use serde_json::{Value, json};
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;

/// Runs a command line against a node, and returns its exit code, its result and its error.
async fn run(cluster: &Cluster, node: usize, line: &str) -> (i32, Value, String) {
    let output = run_on_node(cluster, node, &line.split_whitespace().collect::<Vec<_>>()).await;
    let result = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), result, String::from_utf8(output.stderr).unwrap())
}

async fn succeed(cluster: &Cluster, node: usize, line: &str) -> Value {
    let (code, result, error) = run(cluster, node, line).await;
    assert_eq!(code, 0, "{line}: {result} {error}");
    result
}

async fn assert_refused(cluster: &Cluster, line: &str, reason: &str) {
    let (code, result, error) = run(cluster, 0, line).await;
    assert!(code == 5 && error.contains(reason), "{line}: {code} {result} {error}");
}

/// Waits until the plan of the first node has `text` in `field`, and returns its exit code.
async fn await_plan(cluster: &Cluster, flags: &str, field: &str, text: &str) -> i32 {
    eventually(text, async || {
        let (code, plan, _) = run(cluster, 0, &format!("recover plan {flags}")).await;
        plan[field].to_string().contains(text).then_some(code)
    })
    .await
}

/// Returns the flag that confirms a recovery.
async fn confirmation(cluster: &Cluster) -> String {
    format!(
        "--cluster {}",
        cluster.http(0).json("/v1/cluster").await["cluster_id"].as_str().unwrap()
    )
}

fn recover_metadata(cluster: &Cluster, node: usize, flags: &str) -> String {
    format!("recover metadata --data {} {flags}", cluster.nodes[node].data.display())
}

async fn produce(cluster: &Cluster, node: usize, topic: &str, value: &str) {
    cluster.http(node).produce_records(topic, &[json!({ "value": value })]).await;
}

async fn values(cluster: &Cluster, node: usize, topic: &str) -> Vec<String> {
    cluster.read_all(node, topic, 0).await.into_iter().map(|(_, value)| value).collect()
}

/// Returns the first segments of a node that contain `text`, each with its first position.
fn find(cluster: &Cluster, node: usize, text: &str) -> Vec<(fs::File, u64)> {
    let groups = fs::read_dir(cluster.nodes[node].data.join("segments")).unwrap();
    let search = |group: fs::DirEntry| {
        let path = group.path().join(format!("{:020}.log", 0));
        let file = fs::File::options().read(true).write(true).open(path).ok()?;
        let mut bytes = Vec::new();
        (&file).take(1 << 16).read_to_end(&mut bytes).unwrap();
        let position = bytes.windows(text.len()).position(|window| window == text.as_bytes())?;
        Some((file, position as u64))
    };
    groups.flatten().filter_map(search).collect()
}

/// Waits until a node has written `text` to a log.
async fn await_stored(cluster: &Cluster, node: usize, text: &str) {
    eventually(text, async || find(cluster, node, text).pop()).await;
}

/// Overwrites `text` in the only log of a stopped node that contains it.
fn damage(cluster: &Cluster, node: usize, text: &str) {
    let [(file, position)] = &find(cluster, node, text)[..] else {
        panic!("{text} is not in one log")
    };
    file.write_all_at(&vec![0xff; text.len()], *position).unwrap();
}

/// Checks that `log dump` finds a record in the log of a group without a name.
async fn assert_salvageable(cluster: &Cluster, node: usize, group: u64, value: &str) {
    let data = cluster.nodes[node].data.to_str().unwrap();
    let log = format!("group {group}");
    let output =
        run_on_node(cluster, node, &["log", "dump", "--data", data, "--log", &log, "--records"])
            .await;
    assert!(String::from_utf8_lossy(&output.stdout).contains(value), "{output:?}");
}
