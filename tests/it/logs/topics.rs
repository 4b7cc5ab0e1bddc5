//! Topic settings take effect as seen through the APIs, and compacted topics can be read through
//! each API.

use crate::harness::embedded::{Client, Cluster, eventually, header};
use crate::harness::http::offsets;
use bytes::Bytes;
use protocol::batch::{Compression, Record, RecordBatch};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;

const JSON: &str = "application/json";
const BATCHES: &str = "application/vnd.kafka.recordbatch.v2";

async fn start_with_frequent_retention() -> Cluster {
    Cluster::start_with(1, |config| config.retention_check = Duration::from_millis(50)).await
}

fn records_path(topic: &str) -> String {
    format!("/v1/topics/{topic}/partitions/0/records")
}

async fn post_batch(client: &Client, topic: &str, batch: &RecordBatch) {
    let response =
        client.post(&records_path(topic), BATCHES, batch.bytes().clone()).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK, "{}", response.text().await.unwrap());
}

/// Returns the stored batches of partition 0 from `offset`, and the next offset to fetch.
async fn fetch_batches(client: &Client, topic: &str, offset: &str) -> (Vec<RecordBatch>, String) {
    let request = client.get(&format!("{}?offset={offset}", records_path(topic)));
    let response = request.header("accept", BATCHES).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let next = header(&response, "next-offset");
    (RecordBatch::split_stored(response.bytes().await.unwrap()).unwrap(), next)
}

fn batch_with_keys(keys: &[&str], codec: Compression) -> RecordBatch {
    let record = |key: &&str| Record {
        timestamp: 5,
        key: Some(Bytes::copy_from_slice(key.as_bytes())),
        value: Some("value".repeat(20).into()),
        headers: Vec::new(),
    };
    RecordBatch::build(&keys.iter().map(record).collect::<Vec<_>>(), codec)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_description_documents_every_setting() {
    let cluster = start_with_frequent_retention().await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "config": { "cleanup.policy": "compact,delete" } })).await;
    let described = client.json("/v1/topics/t").await;
    let config = described["config"].as_array().unwrap();
    for (name, value, is_default) in [
        ("cleanup.policy", "compact,delete", false),
        ("compression.type", "producer", true),
        ("delete.retention.ms", "86400000", true),
        ("flush.messages", "10000", true),
        ("max.message.bytes", "1048588", true),
        ("message.timestamp.type", "CreateTime", true),
        ("min.cleanable.dirty.ratio", "0.5", true),
        ("min.insync.replicas", "1", true),
        ("retention.bytes", "-1", true),
        ("retention.ms", "604800000", true),
        ("segment.bytes", "-1", true),
        ("segment.ms", "604800000", true),
    ] {
        let setting = config.iter().find(|setting| setting["name"] == name).expect(name);
        assert_eq!(
            (&setting["value"], &setting["is_default"]),
            (&json!(value), &json!(is_default))
        );
        assert!(setting["documentation"].as_str().unwrap().len() > 40, "{setting}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_stored_in_the_codec_of_their_topic() {
    let cluster = start_with_frequent_retention().await;
    let client = cluster.client(0);
    for (name, stored) in [
        ("producer", None),
        ("uncompressed", Some(Compression::None)),
        ("gzip", Some(Compression::Gzip)),
        ("snappy", Some(Compression::Snappy)),
        ("lz4", Some(Compression::Lz4)),
        ("zstd", Some(Compression::Zstd)),
    ] {
        let config = json!({ "compression.type": name, "retention.ms": "-1" });
        client.create_topic(name, json!({ "config": config })).await;
        let sent = [
            batch_with_keys(&["a", "b"], Compression::Lz4),
            batch_with_keys(&["c"], Compression::None),
        ];
        for batch in &sent {
            post_batch(&client, name, batch).await;
        }
        assert_eq!(client.produce(name, &["d"]).await.status(), StatusCode::OK);
        let (fetched, next) = fetch_batches(&client, name, "0").await;
        assert_eq!(next, "4");
        let codecs: Vec<Compression> = fetched.iter().map(RecordBatch::compression).collect();
        let producer_codecs = [Compression::Lz4, Compression::None, Compression::None];
        assert_eq!(codecs, stored.map_or(producer_codecs, |stored| [stored; 3]), "{name}");
        for (fetched, sent) in fetched.iter().zip(&sent) {
            assert_eq!(fetched.records(1 << 20), sent.records(1 << 20));
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_use_log_append_time_if_the_topic_is_configured_for_it() {
    let cluster = start_with_frequent_retention().await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "config": { "retention.ms": "-1" } })).await;
    post_batch(&client, "t", &batch_with_keys(&["a"], Compression::Lz4)).await;
    let change = json!({ "message.timestamp.type": "LogAppendTime" });
    let patch = client.request(Method::PATCH, "/v1/topics/t/config").json(&change);
    assert!(patch.send().await.unwrap().status().is_success());
    let before = jiff::Timestamp::now().as_millisecond();
    post_batch(&client, "t", &batch_with_keys(&["b", "c"], Compression::Lz4)).await;
    let page = client.json(&records_path("t")).await;
    let times: Vec<i64> = page["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| r["timestamp"].as_i64().unwrap())
        .collect();
    assert_eq!((times[0], times[1]), (5, times[2]));
    assert!(times[1] >= before, "{times:?} from {before} on");
    let by_time = client.json(&format!("{}?offset=@{before}", records_path("t"))).await;
    assert_eq!(by_time["records"][0]["offset"], 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_rejects_a_request_with_a_keyless_record() {
    let cluster = start_with_frequent_retention().await;
    let client = cluster.client(0);
    let settings = json!({ "partitions": 2, "config": { "cleanup.policy": "compact" } });
    client.create_topic("t", settings).await;
    let body =
        json!({ "records": [{ "key": "a", "partition": 0 }, { "value": 1, "partition": 1 }] });
    let post = client.request(Method::POST, "/v1/topics/t/records").json(&body);
    let response = post.send().await.unwrap();
    assert_eq!(response.status(), StatusCode::UNPROCESSABLE_ENTITY);
    let error: Value = response.json().await.unwrap();
    assert!(error["message"].as_str().unwrap().contains("record 1 has no key"), "{error}");
    let unkeyed = Record { value: Some("x".into()), ..Record::default() };
    let unkeyed = RecordBatch::build(&[unkeyed], Compression::Zstd).into_bytes();
    let response = client.post(&records_path("t"), BATCHES, unkeyed).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::UNPROCESSABLE_ENTITY);
    for partition in 0..2 {
        let path = format!("/v1/topics/t/partitions/{partition}/records");
        assert_eq!(client.json(&path).await["high_watermark"], 0, "nothing was appended");
    }
    cluster.stop().await;
}

/// The number of records that [`write_overwritten_keys`] writes.
const RECORDS: u64 = 400;

/// Returns the key of the record at `offset`: each of ten keys once, then the odd keys repeatedly,
/// one per batch of two records.
fn key_of(offset: u64) -> u64 {
    if offset < 10 { offset } else { (offset / 2 % 5) * 2 + 1 }
}

async fn write_overwritten_keys(client: &Client) {
    let config = json!({
        "retention.ms": "-1", "segment.bytes": "65536", "min.cleanable.dirty.ratio": "0"
    });
    client.create_topic("t", json!({ "config": config })).await;
    let value = "x".repeat(2_200);
    for first in (0..RECORDS).step_by(2) {
        let record = |offset: u64| {
            let timestamp = 1_000 + offset / 2;
            json!({ "key": key_of(offset).to_string(), "value": value, "timestamp": timestamp })
        };
        let body = json!({ "records": [record(first), record(first + 1)] });
        let response =
            client.request(Method::POST, &records_path("t")).json(&body).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
    }
    // The lag makes compaction reach the end of the log, after which no pass changes it.
    let change = json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "1" });
    let patch = client.request(Method::PATCH, "/v1/topics/t/config").json(&change);
    assert!(patch.send().await.unwrap().status().is_success());
}

/// Returns the offsets that remain after compacting the whole log.
fn remaining_offsets() -> Vec<u64> {
    let is_last =
        |offset: &u64| !(offset + 1..RECORDS).any(|later| key_of(later) == key_of(*offset));
    (0..RECORDS).filter(is_last).collect()
}

/// Waits until the log is compacted, and returns the remaining offsets.
async fn wait_for_remaining_offsets(client: &Client) -> Vec<u64> {
    eventually("the log is compacted", async || {
        let actual = offsets(&client.json(&records_path("t")).await);
        (actual == remaining_offsets()).then_some(actual)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_interface_reads_a_compacted_log() {
    let cluster = start_with_frequent_retention().await;
    let client = cluster.client(0);
    write_overwritten_keys(&client).await;
    let remaining = wait_for_remaining_offsets(&client).await;
    assert_eq!(remaining[..5], [0, 2, 4, 6, 8], "the even keys were written once");
    assert!(remaining[5] > 300, "{remaining:?}");
    let page = client.json(&records_path("t")).await;
    assert_eq!((&page["next_offset"], &page["high_watermark"]), (&json!(400), &json!(400)));

    // A fetch from a removed offset starts at the next remaining record.
    let fetch = async |query: &str| client.json(&format!("{}?{query}", records_path("t"))).await;
    assert_eq!(offsets(&fetch("offset=5").await)[..2], [6, 8]);
    assert_eq!(offsets(&fetch("offset=9&max_records=1").await), remaining[5..6]);
    assert_eq!(fetch("offset=1&max_records=1").await["next_offset"], 4, "offset 3 was removed");
    assert_eq!(
        offsets(&fetch("offset=@1970-01-01T00:00:01.005Z").await)[0],
        remaining[5],
        "by time"
    );
    assert_eq!(offsets(&fetch("offset=-1").await), [399]);
    let after_gap = format!("offset=-{}", remaining.len() - 5);
    assert_eq!(offsets(&fetch(&after_gap).await)[0], remaining[5], "removed records do not count");
    let empty = fetch("offset=9&max_bytes=1&wait_ms=10").await;
    assert_eq!(offsets(&empty)[0], remaining[5], "batches without records do not fill a page");

    // NDJSON, v2, several partitions, one raw value.
    let accept = |media: &str| client.get(&records_path("t")).header("accept", media);
    let lines = accept("application/x-ndjson").send().await.unwrap().text().await.unwrap();
    assert_eq!(lines.lines().count(), remaining.len());
    let v2 = accept("application/vnd.kafka.binary.v2+json").send().await.unwrap();
    assert_eq!(offsets(&v2.json().await.unwrap()), remaining);
    let v2 = client.get("/topics/t/partitions/0/records?offset=5&timeout=10");
    let v2 = v2.header("accept", "application/vnd.kafka.binary.v2+json").send().await.unwrap();
    assert_eq!(offsets(&v2.json().await.unwrap()), remaining[3..]);
    let topic_page = client.json("/v1/topics/t/records?offsets=0:5").await;
    assert_eq!(offsets(&topic_page), remaining[3..]);
    assert_eq!(topic_page["partitions"][0]["next_offset"], 400);
    let raw_value = client.get(&format!("{}?offset=9", records_path("t")));
    let raw_value = raw_value.header("accept", "application/octet-stream").send().await.unwrap();
    assert_eq!(header(&raw_value, "record-offset"), remaining[5].to_string());
    assert_eq!(header(&raw_value, "next-offset"), (remaining[5] + 1).to_string());
    assert_eq!(header(&raw_value, "cache-control"), "no-store", "compaction may remove the record");

    // Raw batches keep their offset ranges.
    let (batches, next) = fetch_batches(&client, "t", "5").await;
    assert_eq!(next, "400");
    assert_eq!((batches[0].base_offset(), batches[0].record_count(), batches[0].span()), (6, 1, 2));
    let record_count: usize = batches.iter().map(|batch| batch.record_count() as usize).sum();
    assert_eq!(record_count, remaining.len() - 3);

    // A conditional append compares offsets, not record counts.
    let body = r#"{"records":[{"key":"0","value":"new"}]}"#;
    let append = |tag| client.post(&records_path("t"), JSON, body).header("if-match", tag);
    assert_eq!(append("\"57\"").send().await.unwrap().status(), 412);
    let appended: Value = append("\"399\"").send().await.unwrap().json().await.unwrap();
    assert_eq!(appended["offsets"][0]["offset"], 400);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_log_is_the_same_after_a_restart() {
    let mut cluster = start_with_frequent_retention().await;
    write_overwritten_keys(&cluster.client(0)).await;
    let remaining = wait_for_remaining_offsets(&cluster.client(0)).await;
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    let client = cluster.client(0);
    eventually("the node leads the partition again", async || {
        let response = client.get(&records_path("t")).send().await.unwrap();
        (response.status() == StatusCode::OK).then_some(())
    })
    .await;
    assert_eq!(offsets(&client.json(&records_path("t")).await), remaining);
    cluster.stop().await;
}
