//! An `Idempotency-Key` stands for one request, whatever changes between its attempts.

use crate::harness::embedded::{Client, Cluster, eventually, start_one_node};
use crate::harness::http::{send, values};
use futures::future::join_all;
use serde_json::{Value, json};

async fn produce(client: &Client, key: &str, records: &Value) -> (u16, Value) {
    let request = client.line("POST /v1/topics/t/records", &json!({ "records": records }));
    send(request.header("idempotency-key", key)).await
}

/// Produces as a client should, and returns the partition and offset of each record.
async fn places(client: &Client, key: &str, records: &Value) -> Vec<Value> {
    let body = eventually("the request is stored", async || {
        let (status, body) = produce(client, key, records).await;
        assert!(!body.to_string().contains("not_appended"), "{body}");
        (status == 200).then_some(body)
    })
    .await;
    body["offsets"]
        .as_array()
        .unwrap()
        .iter()
        .map(|position| json!([position["partition"], position["offset"]]))
        .collect()
}

/// Returns `count` records, of which the first has no key.
fn records(name: &str, count: usize) -> Value {
    let record =
        |index| json!({ "key": (index > 0).then_some(index), "value": format!("{name}/{index}") });
    (0..count).map(record).collect()
}

async fn stored_count(client: &Client) -> usize {
    values(&client.json("/v1/topics/t/records?read=linearizable").await).len()
}

async fn grow(client: &Client, partitions: usize) {
    client.call("PATCH /v1/topics/t", &json!({ "partitions": partitions })).await;
}

async fn restart(cluster: &mut Cluster) -> Client {
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    cluster.client(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_returns_the_original_offsets_after_partitions_were_added() {
    let (mut cluster, mut client) = start_one_node("t", 2).await;
    let mut sent = Vec::new();
    for partitions in [3, 5, 8] {
        for count in 1..=6 {
            let key = format!("{partitions}-{count}");
            let records = records(&key, count);
            sent.push((places(&client, &key, &records).await, key, records));
        }
        grow(&client, partitions).await;
        client = restart(&mut cluster).await;
        for (first, key, records) in &sent {
            assert_eq!(places(&client, key, records).await, *first, "{key}");
        }
    }
    assert_eq!(stored_count(&client).await, 3 * 21);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attempts_that_race_with_each_other_and_with_growth_agree() {
    let cluster = Cluster::start(3).await;
    let clients = [0, 1, 2].map(|node| cluster.client(node));
    clients[0].create_topic("t", json!({ "partitions": 1 })).await;
    let producing = async {
        for number in 0..30 {
            let (key, records) = (number.to_string(), records("r", 1 + number % 3));
            let all = join_all(clients.iter().map(|it| places(it, &key, &records))).await;
            assert!(all[0] == all[1] && all[1] == all[2], "{all:?}");
        }
    };
    let growing = async {
        for partitions in 2..8 {
            grow(&clients[0], partitions).await;
        }
    };
    tokio::join!(producing, growing);
    assert_eq!(stored_count(&clients[0]).await, 60);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_content_is_refused_whichever_partition_it_goes_to() {
    let (cluster, client) = start_one_node("t", 3).await;
    for first in 0..3 {
        let key = format!("order-{first}");
        assert_eq!(produce(&client, &key, &json!([{ "partition": 9 }])).await.0, 404);
        places(&client, &key, &json!([{ "partition": first, "value": "created" }])).await;
        for second in 0..3 {
            let paid = json!([{ "partition": second, "value": "paid" }]);
            let (_, error) = produce(&client, &key, &paid).await;
            assert!(error["error_code"] == 42209 && error["outcome"] == "not_appended", "{error}");
        }
    }
    for (record_key, status) in [("a", 200), ("a", 200), ("b", 422)] {
        let raw = client.post("/v1/topics/t/records", "application/octet-stream", "v");
        assert_eq!(
            send(raw.header("idempotency-key", "raw").header("record-key", record_key)).await.0,
            status
        );
    }
    assert_eq!(stored_count(&client).await, 4);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_recognized_although_the_topic_would_now_refuse_it() {
    let (cluster, client) = start_one_node("t", 2).await;
    let value = "x".repeat(2000);
    let large: Value = (0..2)
        .map(|partition| json!({ "topic": "t", "partition": partition, "value": value }))
        .collect();
    let transact = async |key: &str| {
        let request = client.line("POST /v1/transactions", &json!({ "records": large }));
        send(request.header("idempotency-key", key)).await
    };
    let first = places(&client, "k", &large).await;
    assert_eq!(transact("k").await.0, 200);
    for (change, status) in [
        (json!({ "max.message.bytes": "1024" }), 413),
        (json!({ "cleanup.policy": "compact" }), 422),
    ] {
        client.call("PATCH /v1/topics/t/config", &change).await;
        assert_eq!(places(&client, "k", &large).await, first);
        assert_eq!(transact("k").await.1["duplicate"], true);
        assert_eq!([produce(&client, "new", &large).await.0, transact("new").await.0], [status; 2]);
    }
    cluster.stop().await;
}
