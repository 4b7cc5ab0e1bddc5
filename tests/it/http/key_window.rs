//! A retry is recognized for the length of the idempotency window, however many requests follow it.

use crate::harness::embedded::{Client, Cluster, eventually};
use crate::harness::http::{metric_value, send};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::fs::read_dir;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// More than the 8,192 keys of a table.
pub const KEYS: u32 = 8400;
const IN_FLIGHT: usize = 128;
const INDEX_BYTES: &str = r#"ottla_memory_bytes{part="key_indexes"}"#;
pub const RECORDS: &str = "POST /v1/topics/t/records";
pub const TRANSACTIONS: &str = "POST /v1/transactions";

/// Sends request `number` until it succeeds, and returns the response.
pub async fn store(client: &Client, line: &str, number: u32) -> Value {
    let mut record = json!({ "value": format!("value-{number}") });
    if line == TRANSACTIONS {
        record["topic"] = json!("t");
    }
    eventually("the request is stored", async || {
        let request = client.line(line, &json!({ "records": [record] }));
        let (status, body) = send(request.header("idempotency-key", number)).await;
        assert!(status == 200 || body["retriable"] == true, "{body}");
        (status == 200).then_some(body)
    })
    .await
}

pub async fn store_all(client: &Client, line: &str, numbers: Range<u32>) {
    let requests = stream::iter(numbers).map(|number| store(client, line, number));
    requests.buffer_unordered(IN_FLIGHT).count().await;
}

async fn offset_of(client: &Client, line: &str, number: u32) -> u64 {
    store(client, line, number).await["offsets"][0]["offset"].as_u64().unwrap()
}

async fn restart(cluster: &mut Cluster, node: usize) {
    cluster.stop_node(node).await;
    cluster.start_node(node).await;
    cluster.wait_until_ready().await;
}

async fn start(nodes: u64, config: Value) -> Cluster {
    let cluster = Cluster::start_with(nodes, |config| {
        config.retention_check = Duration::from_millis(100);
        config.coordinators = 1;
    })
    .await;
    let topic = json!({ "partitions": 1, "replication_factor": 1, "config": config });
    cluster.client(0).create_topic("t", topic).await;
    cluster
}

async fn replicas(client: &Client) -> Value {
    client.json("/v1/topics/t").await["partitions"][0]["replicas"].take()
}

/// Returns whether a segment on the node has `bytes`.
fn is_on_disk(data: &Path, bytes: &[u8]) -> bool {
    let logs = read_dir(data.join("segments")).unwrap().flatten();
    let files = logs.filter_map(|log| read_dir(log.path()).ok()).flatten().flatten();
    let mut contents = files.filter_map(|file| std::fs::read(file.path()).ok());
    contents.any(|content| content.windows(bytes.len()).any(|window| window == bytes))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_outlasts_the_table_a_trim_a_restart_and_a_move() {
    let mut cluster = start(2, json!({ "idempotency.window.ms": "3600000" })).await;
    let first = usize::from(replicas(&cluster.client(0)).await == json!([2]));
    let (client, v2) = (cluster.client(first), "POST /topics/t");
    let recognizes = async |client: Client, moment: &str| {
        let offsets = [offset_of(&client, RECORDS, 0).await, offset_of(&client, v2, 1).await];
        assert_eq!(offsets, [0, 1], "a retry is stored again {moment}");
    };
    recognizes(cluster.client(first), "at first").await;
    store_all(&client, RECORDS, 2..KEYS).await;
    recognizes(cluster.client(1 - first), "after many other keys").await;
    let changed = client.line(RECORDS, &json!({ "records": [{ "value": "other" }] }));
    assert_eq!(send(changed.header("idempotency-key", 0)).await.1["error_code"], 42209);

    assert!(is_on_disk(cluster.data_dir(first), b"value-0"));
    client.call("POST /v1/topics/t/partitions/0/trim", &json!({ "offset": KEYS })).await;
    eventually("the keys do not keep trimmed records on the disk", async || {
        (!is_on_disk(cluster.data_dir(first), b"value-0")).then_some(())
    })
    .await;
    restart(&mut cluster, first).await;
    recognizes(cluster.client(first), "after a restart").await;

    // The new replica starts from a snapshot.
    let (client, target) = (cluster.client(first), json!([2 - first]));
    let moved = json!({ "topic": "t", "partition": 0, "replicas": target });
    // A busy machine can make the target count as slow for a while.
    eventually("the move starts", async || {
        let request = client.line("POST /v1/moves", &json!({ "partitions": [moved] }));
        request.send().await.unwrap().status().is_success().then_some(())
    })
    .await;
    eventually("the move ends", async || (replicas(&client).await == target).then_some(())).await;
    recognizes(cluster.client(first), "after a move").await;
    assert_eq!(offset_of(&client, RECORDS, KEYS).await, u64::from(KEYS));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_beyond_the_window_and_the_table_free_their_memory() {
    let cluster = start(1, json!({ "idempotency.window.ms": "1000" })).await;
    let client = cluster.client(0);
    let line = format!("{RECORDS}?timeout_ms=2000");
    assert_eq!(offset_of(&client, &line, 0).await, 0);
    store_all(&client, &line, 1..KEYS).await;
    eventually("the index is empty", async || {
        (metric_value(&client.metrics().await, INDEX_BYTES) == 0).then_some(())
    })
    .await;
    assert!(offset_of(&client, &line, KEYS - 8000).await < KEYS.into(), "the table has no window");
    assert_eq!(offset_of(&client, &line, 0).await, u64::from(KEYS));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_transaction_outlasts_the_table_and_a_restart() {
    let mut cluster = start(1, json!({})).await;
    let line = TRANSACTIONS;
    store(&cluster.client(0), line, 0).await;
    store_all(&cluster.client(0), line, 1..KEYS).await;
    assert_eq!(store(&cluster.client(0), line, 0).await["duplicate"], true);
    restart(&mut cluster, 0).await;
    assert_eq!(store(&cluster.client(0), line, 0).await["duplicate"], true);
    cluster.stop().await;
}
