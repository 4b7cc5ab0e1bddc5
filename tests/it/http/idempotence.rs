//! Idempotent producers over HTTP: a retried request is appended once, for every body format.

use crate::harness::embedded::{Client, Cluster, eventually, header, start_one_node};
use crate::harness::http::values;
use bytes::Bytes;
use futures::future::join_all;
use protocol::batch::{BatchBuilder, Compression, RecordBatch};
use reqwest::{RequestBuilder, Response, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const JSON: &str = "application/json";
const NDJSON: &str = "application/x-ndjson";
const OCTETS: &str = "application/octet-stream";
const BATCHES: &str = "application/vnd.kafka.recordbatch.v2";
/// The number of batches in the test with concurrent requests.
const CONCURRENT_BATCHES: i32 = 60;
const RECORDS: &str = "/v1/topics/t/partitions/0/records";

/// Builds a request with one record from producer `p`.
fn idempotent_request(client: &Client, epoch: i16, seq: i32, value: &str) -> RequestBuilder {
    let body = json!({ "records": [{ "value": value }] }).to_string();
    let request = client.post(RECORDS, JSON, body).header("producer-id", "p");
    request.header("producer-epoch", epoch.to_string()).header("producer-seq", seq.to_string())
}

/// Returns the first offset of a response, and whether the response is marked as a duplicate.
async fn offset_and_duplicate(response: Response) -> (u64, bool) {
    let duplicate = response.headers().get("duplicate").is_some_and(|value| value == "true");
    let status = response.status();
    let body: Value = response.json().await.unwrap();
    assert_eq!(status, StatusCode::OK, "{body}");
    let first = &body["offsets"][0];
    assert_eq!(first["duplicate"] == true, duplicate, "{body}");
    (first["offset"].as_u64().unwrap(), duplicate)
}

async fn stored_values(client: &Client, path: &str) -> Vec<String> {
    let page = client.json(&format!("{path}?offset=earliest&read=linearizable")).await;
    values(&page).into_iter().map(str::to_owned).collect()
}

fn compressed_batch(compression: Compression, values: &[&str]) -> RecordBatch {
    let mut builder = BatchBuilder::new();
    for value in values {
        builder.push(0, None, Some(value.as_bytes()), []);
    }
    builder.finish(compression)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_produce_is_appended_once_in_every_format() {
    let (cluster, client) = start_one_node("t", 1).await;
    let created = client.post("/v1/producers", JSON, "").send().await.unwrap();
    assert_eq!(created.status(), StatusCode::CREATED);
    let created: Value = created.json().await.unwrap();
    assert_eq!(created["epoch"], 0);
    let id = created["producer_id"].as_i64().unwrap();
    let bodies: [(&str, Bytes); 5] = [
        (JSON, r#"{"records":[{"value":"a"},{"value":"b"}]}"#.into()),
        (NDJSON, "{\"value\":\"a\"}\n{\"value\":\"b\"}\n".into()),
        (OCTETS, "a".into()),
        (BATCHES, compressed_batch(Compression::None, &["a", "b"]).into_bytes()),
        (BATCHES, compressed_batch(Compression::Zstd, &["a", "b"]).into_bytes()),
    ];
    let mut seq = 0;
    let mut offset = 0;
    for (index, (media, body)) in bodies.into_iter().enumerate() {
        let records = if media == OCTETS { 1 } else { 2 };
        let by_id = || {
            let request = client.post(RECORDS, media, body.clone());
            request.header("producer-id", id.to_string()).header("producer-seq", seq.to_string())
        };
        let key = format!("{index}");
        let by_key = || client.post(RECORDS, media, body.clone()).header("idempotency-key", &key);
        for is_retry in [false, true] {
            let response = by_id().send().await.unwrap();
            assert_eq!(header(&response, "durability"), "quorum-fsync");
            assert!(header(&response, "leader").starts_with("1; url="));
            assert_eq!(offset_and_duplicate(response).await, (offset, is_retry), "{media}");
        }
        for is_retry in [false, true] {
            let response = offset_and_duplicate(by_key().send().await.unwrap()).await;
            assert_eq!(response, (offset + records, is_retry), "{media}");
        }
        seq += records;
        offset += 2 * records;
    }
    // A client that builds its own batches puts the producer ID in the batch header.
    for compression in [Compression::None, Compression::Gzip] {
        let first_batch =
            compressed_batch(compression, &["c", "d"]).with_producer(id, 1, 0).into_bytes();
        let second_batch =
            compressed_batch(compression, &["e"]).with_producer(id, 1, 2).into_bytes();
        let body: Bytes = [first_batch, second_batch].concat().into();
        let result =
            offset_and_duplicate(client.post(RECORDS, BATCHES, body).send().await.unwrap()).await;
        assert_eq!(result, (offset, compression == Compression::Gzip), "{compression}");
    }
    assert_eq!(stored_values(&client, RECORDS).await.len() as u64, offset + 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_five_batches_are_deduplicated_and_an_older_one_is_rejected() {
    let (cluster, client) = start_one_node("t", 1).await;
    for seq in 0..7 {
        let result = offset_and_duplicate(
            idempotent_request(&client, 0, seq, &seq.to_string()).send().await.unwrap(),
        )
        .await;
        assert_eq!(result, (seq as u64, false));
    }
    for seq in 2..7 {
        let result = offset_and_duplicate(
            idempotent_request(&client, 0, seq, "again").send().await.unwrap(),
        )
        .await;
        assert_eq!(result, (seq as u64, true));
    }
    let stale = idempotent_request(&client, 0, 1, "again").send().await.unwrap();
    assert_eq!(stale.status(), StatusCode::CONFLICT);
    assert_eq!(header(&stale, "producer-expected-seq"), "7");
    assert_eq!(stored_values(&client, RECORDS).await, ["0", "1", "2", "3", "4", "5", "6"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_epoch_starts_at_sequence_0_and_fences_the_previous_epoch() {
    let (cluster, client) = start_one_node("t", 1).await;
    assert_eq!(
        offset_and_duplicate(idempotent_request(&client, 0, 0, "a").send().await.unwrap()).await,
        (0, false)
    );
    let gap = idempotent_request(&client, 1, 1, "b").send().await.unwrap();
    assert_eq!(gap.status(), StatusCode::CONFLICT);
    assert_eq!(header(&gap, "producer-expected-seq"), "0");
    assert_eq!(
        offset_and_duplicate(idempotent_request(&client, 1, 0, "c").send().await.unwrap()).await,
        (1, false)
    );
    let fenced = idempotent_request(&client, 0, 1, "d").send().await.unwrap();
    assert_eq!(fenced.status(), StatusCode::FORBIDDEN);
    assert_eq!(header(&fenced, "producer-epoch"), "1");
    assert_eq!(stored_values(&client, RECORDS).await, ["a", "c"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_flight_requests_are_appended_in_sequence_order_not_arrival_order() {
    let (cluster, client) = start_one_node("t", 1).await;
    assert_eq!(
        offset_and_duplicate(idempotent_request(&client, 0, 0, "0").send().await.unwrap()).await,
        (0, false)
    );
    // Send windows of five batches in reverse order, with two concurrent copies of each batch.
    for window in (1..CONCURRENT_BATCHES).collect::<Vec<_>>().chunks(5) {
        let requests = window.iter().rev().flat_map(|seq| [*seq, *seq]).map(async |seq| {
            let (offset, duplicate) = offset_and_duplicate(
                idempotent_request(&client, 0, seq, &seq.to_string()).send().await.unwrap(),
            )
            .await;
            assert_eq!(offset, seq as u64);
            duplicate
        });
        let duplicates =
            join_all(requests).await.into_iter().filter(|duplicate| *duplicate).count();
        assert_eq!(duplicates, window.len(), "one copy of each batch is a duplicate");
    }
    let expected: Vec<String> = (0..CONCURRENT_BATCHES).map(|number| number.to_string()).collect();
    assert_eq!(stored_values(&client, RECORDS).await, expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotency_key_routes_keyless_records_to_the_same_partition() {
    let (cluster, client) = start_one_node("t", 8).await;
    let body = json!({ "records": [{}, {}, { "key": "k" }, { "partition": 3 }] });
    let mut first = Value::Null;
    for is_retry in [false, true] {
        let request = client.post("/v1/topics/t/records", JSON, body.to_string());
        let response = request.header("idempotency-key", "order-17").send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers().contains_key("duplicate"), is_retry);
        let mut result: Value = response.json().await.unwrap();
        for offset in result["offsets"].as_array_mut().unwrap() {
            let marked = offset.as_object_mut().unwrap().remove("duplicate");
            assert_eq!(marked, is_retry.then_some(Value::Bool(true)));
        }
        assert_eq!(result["offsets"][0]["partition"], result["offsets"][1]["partition"]);
        assert_eq!(result["offsets"][3]["partition"], 3);
        if is_retry {
            assert_eq!(result, first);
        }
        first = result;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retrying_a_partially_failed_request_appends_only_the_rest() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client(2);
    client.create_topic("t", json!({ "partitions": 6, "replication_factor": 1 })).await;
    let view = client.json("/v1/topics/t").await;
    let led_by = |node: u64| {
        let partitions = view["partitions"].as_array().unwrap();
        let found = partitions.iter().find(|partition| partition["leader"] == node);
        found.expect("leaders are spread")["partition"].as_u64().unwrap()
    };
    let remote = led_by(2);
    let local = led_by(3);
    cluster.stop_node(1).await;
    let body = json!({ "records": [
        { "partition": local, "value": "x" }, { "partition": remote, "value": "y" },
    ]});
    let produce = async |timeout_ms: u64| {
        let path = format!("/v1/topics/t/records?timeout_ms={timeout_ms}");
        let request = client.post(&path, JSON, body.to_string());
        let response = request.header("idempotency-key", "k").send().await.unwrap();
        let status = response.status();
        (
            status,
            response.headers().contains_key("duplicate"),
            response.json::<Value>().await.unwrap(),
        )
    };
    let (status, duplicate, result) = produce(5000).await;
    assert_eq!((status, duplicate), (StatusCode::INTERNAL_SERVER_ERROR, false), "{result}");
    assert_eq!(result["offsets"][0], json!({ "partition": local, "offset": 0 }));
    assert_eq!(result["offsets"][1]["outcome"], "unknown", "another attempt may have stored it");
    cluster.start_node(1).await;
    let result = eventually("the rest is appended", async || {
        let (status, duplicate, result) = produce(5000).await;
        assert!(!duplicate, "only part of the request is a duplicate");
        (status == StatusCode::OK).then_some(result)
    })
    .await;
    let deduplicated = json!({ "partition": local, "offset": 0, "duplicate": true });
    assert_eq!(result["offsets"], json!([deduplicated, { "partition": remote, "offset": 0 }]));
    for (partition, value) in [(local, "x"), (remote, "y")] {
        let path = format!("/v1/topics/t/partitions/{partition}/records");
        assert_eq!(stored_values(&client, &path).await, [value]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_conditional_append_is_a_duplicate_not_a_failed_condition() {
    let (cluster, client) = start_one_node("t", 1).await;
    for is_retry in [false, true] {
        let request = idempotent_request(&client, 0, 0, "a").header("if-match", "\"-1\"");
        assert_eq!(offset_and_duplicate(request.send().await.unwrap()).await, (0, is_retry));
    }
    let rejected =
        idempotent_request(&client, 0, 1, "b").header("if-match", "\"-1\"").send().await.unwrap();
    assert_eq!(rejected.status(), StatusCode::PRECONDITION_FAILED);
    assert_eq!(
        offset_and_duplicate(idempotent_request(&client, 0, 1, "b").send().await.unwrap()).await,
        (1, false)
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_whose_idempotence_cannot_be_guaranteed_is_rejected() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.create_topic("small", json!({ "config": { "max.message.bytes": "1024" } })).await;
    let oversized =
        json!({ "records": [{ "value": "x".repeat(700) }, { "value": "y".repeat(700) }] });
    let two_batches =
        client.post("/v1/topics/small/partitions/0/records", JSON, oversized.to_string());
    let acks = client.post(&format!("{RECORDS}?acks=leader"), JSON, r#"{"records":[{}]}"#);
    let reserved =
        compressed_batch(Compression::None, &["x"]).with_producer(1 << 62, 0, 0).into_bytes();
    let rows = [
        (two_batches.header("idempotency-key", "k"), StatusCode::PAYLOAD_TOO_LARGE, "one batch"),
        (acks.header("idempotency-key", "k"), StatusCode::BAD_REQUEST, "acks=quorum"),
        (
            client.post(RECORDS, BATCHES, reserved),
            StatusCode::BAD_REQUEST,
            "IDs are allocated by the cluster",
        ),
    ];
    for (request, status, expected) in rows {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), status);
        let error: Value = response.json().await.unwrap();
        assert!(error["message"].as_str().unwrap().contains(expected), "{error}");
    }
    assert!(stored_values(&client, RECORDS).await.is_empty());
    assert!(stored_values(&client, "/v1/topics/small/partitions/0/records").await.is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producer_ids_are_unique_within_a_cluster() {
    let cluster = Cluster::start(3).await;
    let clients: Vec<Client> = (0..3).map(|index| cluster.client(index)).collect();
    let requests = (0..30).map(async |number: usize| {
        let request = clients[number % 3].post("/v1/producers", JSON, "");
        let created: Value = request.send().await.unwrap().json().await.unwrap();
        created["producer_id"].as_i64().unwrap()
    });
    let ids: BTreeSet<i64> = join_all(requests).await.into_iter().collect();
    assert_eq!(ids.len(), 30);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_replaces_another_does_not_repeat_its_producer_ids() {
    let first_id = async || {
        let cluster = Cluster::start(1).await;
        let response = cluster.client(0).post("/v1/producers", JSON, "").send().await.unwrap();
        let created: Value = response.json().await.unwrap();
        cluster.stop().await;
        created["producer_id"].as_i64().unwrap()
    };
    let (old, new) = (first_id().await, first_id().await);
    assert!(old != new && old.max(new) < 1 << 53, "{old} {new}");
}
