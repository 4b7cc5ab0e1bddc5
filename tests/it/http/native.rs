//! Produce and fetch over HTTP against real nodes, in every supported format.

use crate::harness::embedded::{Client, Cluster, HttpServer, eventually, header, start_one_node};
use crate::harness::http::{gzip, values};
use bytes::Bytes;
use futures::StreamExt;
use protocol::batch::{BatchBuilder, Compression, Record, RecordBatch};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use server_http::Limits;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio::time::Instant;

const JSON: &str = "application/json";
const BATCHES: &str = "application/vnd.kafka.recordbatch.v2";
const V2_JSON: &str = "application/vnd.kafka.json.v2+json";
const V2_BINARY: &str = "application/vnd.kafka.binary.v2+json";

#[tokio::test(flavor = "multi_thread")]
async fn records_round_trip_in_every_produce_format() {
    let (cluster, client) = start_one_node("t", 1).await;
    let path = "/v1/topics/t/partitions/0/records";
    let native =
        r#"{"records":[{"key":"k","value":"é \"q\"","timestamp":17,"headers":{"h":"x"}}]}"#;
    let binary = r#"{"records":[{"value":"/wA=","value_encoding":"base64"},{"key":"gone"}]}"#;
    let lines = "{\"value\":{\"a\":1}}\n\n{\"value\":2}\n";
    let cases: [(&str, Bytes, u64); 7] = [
        (JSON, native.into(), 1),
        ("application/json; charset=utf-8", binary.into(), 2),
        ("application/x-ndjson", lines.into(), 2),
        (V2_JSON, r#"{"records":[{"key":"k","value":{"b":[2]}}]}"#.into(), 1),
        (V2_BINARY, r#"{"records":[{"key":"aw==","value":"djI="}]}"#.into(), 1),
        ("application/octet-stream", Bytes::from_static(b"raw"), 1),
        ("application/octet-stream", Bytes::new(), 1),
    ];
    let mut next = 0;
    for (media, body, count) in cases {
        let mut request = client.post(path, media, body);
        if media == "application/octet-stream" {
            request = request.header("record-key", "rk").header("record-header-trace", "abc");
        }
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{media}");
        assert_eq!(header(&response, "durability"), "quorum-fsync");
        assert!(header(&response, "leader").starts_with("1; url=\"http://127.0.0.1:"));
        let body: Value = response.json().await.unwrap();
        let offsets: Vec<Value> = (next..next + count)
            .map(|offset| json!({ "partition": 0, "offset": offset }))
            .collect();
        assert_eq!(body, json!({ "offsets": offsets }), "{media}");
        next += count;
    }
    let page = client.json(path).await;
    let record = |offset: usize| {
        let mut record = page["records"][offset].clone();
        assert_eq!(record["offset"], offset);
        let fields = record.as_object_mut().unwrap();
        let timestamp = fields.remove("timestamp").unwrap().as_i64().unwrap();
        assert!(if offset == 0 { timestamp == 17 } else { timestamp > 1_700_000_000_000 });
        for name in ["partition", "offset"] {
            fields.remove(name);
        }
        record
    };
    let trace = json!([{ "name": "trace", "value": "abc" }]);
    let expected = [
        json!({ "key": "k", "value": "é \"q\"", "headers": [{ "name": "h", "value": "x" }] }),
        json!({ "key": null, "value": "/wA=", "value_encoding": "base64" }),
        json!({ "key": "gone", "value": null }),
        json!({ "key": null, "value": "{\"a\":1}" }),
        json!({ "key": null, "value": "2" }),
        json!({ "key": "\"k\"", "value": "{\"b\":[2]}" }),
        json!({ "key": "k", "value": "v2" }),
        json!({ "key": "rk", "value": "raw", "headers": trace }),
        json!({ "key": "rk", "value": "", "headers": trace }),
    ];
    for (offset, expected) in expected.into_iter().enumerate() {
        assert_eq!(record(offset), expected, "offset {offset}");
    }
    assert_eq!(page["next_offset"], 9);

    check_other_fetch_formats(&client, path).await;
    cluster.stop().await;
}

/// Fetches the nine records of the produce test as raw values, as NDJSON, and in the v2 media
/// types.
async fn check_other_fetch_formats(client: &Client, path: &str) {
    let octets = |offset: u64| {
        let request = client.get(&format!("{path}?offset={offset}"));
        request.header("accept", "application/octet-stream").send()
    };
    let response = octets(7).await.unwrap();
    assert_eq!(header(&response, "record-key"), "rk");
    assert_eq!(header(&response, "record-header-trace"), "abc");
    assert_eq!(header(&response, "record-offset"), "7");
    assert_eq!(header(&response, "next-offset"), "8");
    assert_eq!(response.bytes().await.unwrap(), "raw");
    assert_eq!(header(&octets(2).await.unwrap(), "record-tombstone"), "true");
    assert_eq!(octets(9).await.unwrap().status(), StatusCode::NO_CONTENT);

    // NDJSON and the v2 media types.
    let fetch_as = |media: &str| client.get(path).header("accept", media.to_owned()).send();
    let lines = fetch_as("application/x-ndjson").await.unwrap().text().await.unwrap();
    assert_eq!(lines.lines().count(), 9);
    for line in lines.lines() {
        serde_json::from_str::<Value>(line).unwrap();
    }
    let v2: Value = fetch_as(V2_JSON).await.unwrap().json().await.unwrap();
    assert_eq!(v2[5]["value"], json!({ "b": [2] }));
    assert_eq!(v2[7]["value"], "raw");
    let v2: Value = fetch_as(V2_BINARY).await.unwrap().json().await.unwrap();
    assert_eq!((&v2[7]["value"], &v2[7]["topic"]), (&json!("cmF3"), &json!("t")));
}

#[tokio::test(flavor = "multi_thread")]
async fn raw_batches_pass_through_unchanged_and_content_encodings_are_decoded() {
    let (cluster, client) = start_one_node("t", 1).await;
    let path = "/v1/topics/t/partitions/0/records";
    let mut sent = Vec::new();
    let mut payloads = Vec::new();
    for (compression, first) in [(Compression::Zstd, 0), (Compression::None, 2)] {
        let mut builder = BatchBuilder::new();
        for index in first..first + 2 {
            builder.push(index, None, Some(format!("value {index}").as_bytes()), []);
        }
        let batch = builder.finish(compression);
        payloads.push(batch.bytes().slice(21..));
        sent.extend_from_slice(batch.bytes());
    }
    let response = client.post(path, BATCHES, sent).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let body: Value = response.json().await.unwrap();
    let result = |offset| json!({ "partition": 0, "offset": offset, "records": 2 });
    assert_eq!(body, json!({ "offsets": [result(0), result(2)] }));

    let response = client.get(path).header("accept", BATCHES).send().await.unwrap();
    assert_eq!(header(&response, "next-offset"), "4");
    let batches = RecordBatch::split(response.bytes().await.unwrap()).unwrap();
    let stored: Vec<Bytes> = batches.iter().map(|batch| batch.bytes().slice(21..)).collect();
    assert_eq!(stored, payloads, "all bytes that the checksum covers are unchanged");
    assert_eq!(batches[1].base_offset(), 2);

    let body = br#"{"records":[{"value":"coded"}]}"#;
    for (coding, bytes) in [("gzip", gzip(body)), ("zstd", zstd::encode_all(&body[..], 1).unwrap())]
    {
        let request = client.post(path, JSON, bytes).header("content-encoding", coding);
        assert_eq!(request.send().await.unwrap().status(), StatusCode::OK, "{coding}");
    }
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let path = format!("{path}?compression={codec}");
        let request = client.post(&path, JSON, &body[..]);
        assert_eq!(request.send().await.unwrap().status(), StatusCode::OK, "{codec}");
    }
    let page = client.json(&format!("{path}?offset=4")).await;
    assert_eq!(values(&page), ["coded"; 7]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keyless_records_share_a_partition_that_rotates_between_requests() {
    let (cluster, client) = start_one_node("t", 4).await;
    let id = client.json("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned();
    let v3 = format!("/v3/clusters/{id}/topics/t/records:batch");
    let produce = async |path: &str, media: &str, body: Value| -> Vec<u64> {
        let response = client.post(path, media, body.to_string()).send().await.unwrap();
        let response: Value = response.json().await.unwrap();
        let results = response["offsets"].as_array().or_else(|| response["successes"].as_array());
        let partition = |result: &Value| {
            let field = result.get("partition").or_else(|| result.get("partition_id"));
            field.and_then(Value::as_u64).unwrap_or_else(|| panic!("{path}: {response}"))
        };
        results.unwrap().iter().map(partition).collect()
    };
    let unkeyed = json!({ "records": [{ "value": 1 }, { "value": 2 }, { "value": 3 }] });
    let entries = json!({ "entries": [{ "id": "a" }, { "id": "b" }, { "id": "c" }] });
    let keyed = json!({ "records": [{ "key": "ada" }, { "key": "ada" }] });
    // Kafka's murmur2 of "ada", with four partitions.
    let ada_partition = u64::from((protocol::partitioner::murmur2(b"ada") & 0x7fff_ffff) % 4);
    let mut rotation = Vec::new();
    for (path, media, body) in [
        ("/v1/topics/t/records", JSON, &unkeyed),
        ("/topics/t", V2_JSON, &unkeyed),
        (&v3, JSON, &entries),
        ("/v1/topics/t/records", JSON, &unkeyed),
    ] {
        let partitions = produce(path, media, body.clone()).await;
        assert_eq!(partitions, [partitions[0]; 3], "{path}");
        rotation.push(partitions[0]);
        assert_eq!(produce("/v1/topics/t/records", JSON, keyed.clone()).await, [ada_partition; 2]);
    }
    rotation.sort_unstable();
    assert_eq!(rotation, [0, 1, 2, 3], "each request uses the next partition");
    let mixed = json!({ "records": [{ "value": 1 }, { "key": "ada" }, { "value": 2 }] });
    let mixed = produce("/v1/topics/t/records", JSON, mixed).await;
    assert_eq!((mixed[0], mixed[1]), (mixed[2], ada_partition));

    let body = json!({ "records": [{ "partition": 3, "value": 1 }, { "partition": 1 }] });
    let request = client.request(Method::POST, "/v1/topics/t/records").json(&body);
    let response: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(
        (&response["offsets"][0]["partition"], &response["offsets"][1]["partition"]),
        (&json!(3), &json!(1))
    );

    // Records that need several batches stay in order and get contiguous offsets.
    client.create_topic("small", json!({ "config": { "max.message.bytes": "1024" } })).await;
    let many: Vec<String> = (0..100).map(|index| format!("{index:050}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let response: Value = client.produce("small", &many).await.json().await.unwrap();
    let offsets: Vec<u64> = response["offsets"]
        .as_array()
        .unwrap()
        .iter()
        .map(|result| result["offset"].as_u64().unwrap())
        .collect();
    assert_eq!(offsets, (0..100).collect::<Vec<_>>());
    let page = client.json("/v1/topics/small/partitions/0/records").await;
    assert_eq!(values(&page), many);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_can_depend_on_the_end_of_the_log() {
    let (cluster, client) = start_one_node("t", 1).await;
    let path = "/v1/topics/t/partitions/0/records";
    let tail = || client.request(Method::HEAD, "/v1/topics/t/partitions/0").send();
    let mut etag = header(&tail().await.unwrap(), "etag");
    let id = header(&tail().await.unwrap(), "topic-id");
    assert_eq!(etag, format!("\"-1.0.{id}\""));
    for offset in 0..3_u64 {
        let append = || {
            let request = client.post(path, "application/octet-stream", "x");
            request.header("if-match", etag.clone()).send()
        };
        assert_eq!(append().await.unwrap().status(), StatusCode::OK);
        let repeated = append().await.unwrap();
        assert_eq!(repeated.status(), StatusCode::PRECONDITION_FAILED);
        assert_eq!(header(&repeated, "high-watermark"), (offset + 1).to_string());
        etag = header(&tail().await.unwrap(), "etag");
        assert_eq!(etag, format!("\"{offset}.0.{id}\""));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_produce_response_reports_the_durability_of_its_acks_level() {
    let (cluster, client) = start_one_node("t", 1).await;
    let path = "/v1/topics/t/partitions/0/records";
    for (acks, status, durability) in
        [("quorum", 200, "quorum-fsync"), ("leader", 200, "leader"), ("none", 202, "none")]
    {
        let request = client.post(&format!("{path}?acks={acks}"), JSON, r#"{"records":[{}]}"#);
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), status, "{acks}");
        assert_eq!(header(&response, "durability"), durability);
        let body: Value = response.json().await.unwrap();
        assert_eq!(body["offsets"][0]["offset"].is_null(), acks == "none", "{body}");
    }
    eventually("all three are committed", async || {
        (client.json(path).await["high_watermark"] == 3).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_offset_can_be_specified_in_several_ways() {
    let (cluster, client) = start_one_node("t", 1).await;
    let path = "/v1/topics/t/partitions/0/records";
    let empty = client.json(&format!("{path}?offset=latest")).await;
    assert_eq!(
        empty,
        json!({ "records": [], "next_offset": 0, "high_watermark": 0, "log_start_offset": 0, "last_stable_offset": 0 })
    );
    for index in 0..10 {
        let body =
            json!({ "records": [{ "value": index.to_string(), "timestamp": index * 1000 }] });
        let request = client.request(Method::POST, path).json(&body);
        assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
    }
    let rows = [
        ("earliest", "0"),
        ("4", "4"),
        ("-3", "7"),
        ("-100", "0"),
        ("@1970-01-01T00:00:04.5Z", "5"),
        ("@1970-01-01T00:00:08Z", "8"),
    ];
    for (offset, first) in rows {
        let page = client.json(&format!("{path}?offset={offset}&max_records=1")).await;
        assert_eq!(values(&page), [first], "{offset}");
    }
    for offset in ["latest", "10", "@1970-01-01T00:00:10Z"] {
        let page = client.json(&format!("{path}?offset={offset}")).await;
        assert_eq!((values(&page).len(), &page["next_offset"]), (0, &json!(10)), "{offset}");
    }
    // An offset below the log start offset is out of range.
    let trim = client.request(Method::POST, "/v1/topics/t/partitions/0/trim");
    let ends: Value =
        trim.json(&json!({ "offset": 6 })).send().await.unwrap().json().await.unwrap();
    assert_eq!(ends, json!({ "log_start_offset": 6, "high_watermark": 10 }));
    let response = client.get(&format!("{path}?offset=5")).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::RANGE_NOT_SATISFIABLE);
    assert_eq!(
        (header(&response, "log-start-offset"), header(&response, "high-watermark")),
        ("6".into(), "10".into())
    );
    assert_eq!(values(&client.json(path).await), ["6", "7", "8", "9"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_what_the_logs_and_the_groups_do() {
    let (cluster, client) = start_one_node("t", 2).await;
    client.produce("t", &["a"]).await;
    let text = client.get("/metrics").send().await.unwrap().text().await.unwrap();
    let value = |name: &str| -> &str {
        let line = text.lines().find(|line| line.split(' ').next() == Some(name));
        let line = line.unwrap_or_else(|| panic!("no {name} in\n{text}"));
        line.split(' ').nth(1).unwrap()
    };
    let number = |name: &str| value(name).parse::<f64>().unwrap();
    // The metadata and two partitions.
    assert_eq!(value("ottla_raft_groups_leading"), "3");
    assert_eq!(value("ottla_raft_groups_broken"), "0");
    assert!(number("ottla_storage_flushes_total") >= 1.0);
    assert!(number("ottla_storage_entries_written_total") >= 4.0);
    assert!(number("ottla_storage_fsync_seconds_sum") > 0.0);
    assert_eq!(value("ottla_transport_sent_bytes_total"), "0", "there is no peer");
    assert!(number("process_resident_memory_bytes") > 1e6);
    assert_eq!(
        number("process_threads") > 1.0,
        cfg!(target_os = "linux"),
        "only Linux counts threads"
    );
    assert!(number("process_cpu_seconds_total") > 0.0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_ends_with_the_first_record() {
    let (cluster, client) = start_one_node("t", 2).await;
    for path in
        ["/v1/topics/t/partitions/0/records?offset=latest", "/v1/topics/t/records?offset=latest"]
    {
        let started = Instant::now();
        let page = client.json(&format!("{path}&wait_ms=300")).await;
        assert!(values(&page).is_empty());
        assert!(started.elapsed() >= Duration::from_millis(300));

        let started = Instant::now();
        let path = format!("{path}&wait_ms=30000");
        let fetch = client.json(&path);
        let produce = async {
            eventually("the fetch is waiting", async || {
                let metrics = client.get("/metrics").send().await.unwrap().text().await.unwrap();
                metrics.contains("ottla_http_requests_in_flight 2").then_some(())
            })
            .await;
            client.produce("t", &["now"]).await
        };
        let (page, _) = tokio::join!(fetch, produce);
        assert_eq!(values(&page), ["now"]);
        assert!(started.elapsed() < Duration::from_secs(20), "{:?}", started.elapsed());
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn following_a_log_delivers_each_record_once_and_ends_on_shutdown() {
    let (cluster, client) = start_one_node("t", 3).await;
    let limits = Limits { heartbeat: Duration::from_millis(100), ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    client.produce("t", &["before"]).await;
    let request = server.client().get("/v1/topics/t/records?follow=true");
    let response = request.header("accept", "application/x-ndjson").send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let mut chunks = response.bytes_stream();
    let mut text = String::new();
    let mut heartbeats = 0;
    let mut sent = 0;
    while sent < 50 || heartbeats < 2 || text.lines().count() < 51 {
        if sent < 50 {
            let body = json!({ "records": [{ "value": sent.to_string() }] });
            client.request(Method::POST, "/v1/topics/t/records").json(&body).send().await.unwrap();
            sent += 1;
        }
        let chunk = chunks.next().await.unwrap().unwrap();
        if chunk == "\n" { heartbeats += 1 } else { text += std::str::from_utf8(&chunk).unwrap() }
    }
    server.shutdown.cancel();
    while let Some(chunk) = chunks.next().await {
        assert!(chunk.unwrap().iter().all(|byte| *byte == b'\n'), "no record is repeated");
    }
    let mut values: Vec<String> = text
        .lines()
        .map(|line| {
            let record: Value = serde_json::from_str(line).unwrap();
            record["value"].as_str().unwrap().to_owned()
        })
        .collect();
    values.sort_by_key(|value| value.parse::<i32>().unwrap_or(-1));
    let expected: Vec<String> = std::iter::once("before".to_owned())
        .chain((0..50).map(|index| index.to_string()))
        .collect();
    assert_eq!(values, expected);
    server.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_pages_are_revalidated_and_the_log_tail_is_not_cached() {
    let (cluster, client) = start_one_node("t", 1).await;
    let path = "/v1/topics/t/partitions/0/records";
    client.produce("t", &["a", "b", "c"]).await;
    let page = client.get(&format!("{path}?offset=0&max_records=2")).send().await.unwrap();
    assert_eq!(header(&page, "cache-control"), "private, no-cache");
    assert_eq!(header(&page, "next-offset"), "2");
    let etag = header(&page, "etag");
    let revalidated = client.get(&format!("{path}?offset=0&max_records=2"));
    let revalidated = revalidated.header("if-none-match", etag.clone()).send().await.unwrap();
    assert_eq!(revalidated.status(), StatusCode::NOT_MODIFIED);
    assert_eq!(header(&revalidated, "etag"), etag);
    assert!(revalidated.bytes().await.unwrap().is_empty());
    for (query, accept) in [
        ("?offset=1", JSON),
        ("?offset=earliest&max_records=1", JSON),
        ("?offset=-3&max_records=1", JSON),
        ("?offset=3", JSON),
    ] {
        let page = client.get(&format!("{path}{query}")).header("accept", accept);
        let page = page.header("if-none-match", etag.clone()).send().await.unwrap();
        assert_eq!(page.status(), StatusCode::OK, "{query}");
        assert_eq!(header(&page, "cache-control"), "no-store", "{query}");
    }
    // The same records in another format have a different ETag.
    let ndjson = client.get(&format!("{path}?offset=0&max_records=2"));
    let ndjson = ndjson.header("accept", "application/x-ndjson").send().await.unwrap();
    assert_ne!(header(&ndjson, "etag"), etag);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn max_records_each_limits_the_records_per_partition_in_a_topic_page() {
    let (cluster, client) = start_one_node("t", 2).await;
    for (partition, records) in [(0, 5), (1, 3)] {
        let records: Vec<Value> =
            (0..records).map(|index| json!({ "partition": partition, "value": index })).collect();
        let request = client.request(Method::POST, "/v1/topics/t/records");
        let sent = request.json(&json!({ "records": records })).send().await.unwrap();
        assert_eq!(sent.status(), StatusCode::OK);
    }
    let page = client.json("/v1/topics/t/records?offsets=0:-4,1:-4&max_records_each=2").await;
    // The order of partitions is not guaranteed.
    let number = |object: &Value, name: &str| object[name].as_u64().unwrap();
    let pairs = |list: &str, name: &str| {
        let list = page[list].as_array().unwrap().iter();
        let mut pairs: Vec<_> =
            list.map(|it| (number(it, "partition"), number(it, name))).collect();
        pairs.sort_unstable();
        pairs
    };
    assert_eq!(pairs("records", "offset"), [(0, 1), (0, 2), (1, 0), (1, 1)]);
    assert_eq!(pairs("partitions", "next_offset"), [(0, 3), (1, 2)]);
    let response = client.get("/v1/topics/t/records?max_records_each=0").send().await.unwrap();
    assert_eq!(response.status(), StatusCode::BAD_REQUEST);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_can_be_created_altered_and_deleted() {
    let (cluster, client) = start_one_node("t", 1).await;
    let put = async |name: &str, body: Value| {
        let request = client.request(Method::PUT, &format!("/v1/topics/{name}"));
        request.json(&body).send().await.unwrap().status()
    };
    assert_eq!(put("t", json!({ "partitions": 1 })).await, 200);
    assert_eq!(put("t", json!({ "partitions": 2 })).await, 409);
    assert_eq!(put("u", json!({ "validate_only": true })).await, 200);
    assert_eq!(put("u", json!({ "partitons": 2 })).await, 400);
    assert_eq!(client.get("/v1/topics/u").send().await.unwrap().status(), 404);
    let change = json!({ "partitions": 3, "config": { "flush.ms": "50" } });
    let request = client.request(Method::PATCH, "/v1/topics/t").json(&change);
    let summary: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(summary["partitions"], 3);
    let setting = async || {
        let config = client.json("/v1/topics/t/config").await["config"].clone();
        let settings = config.as_array().unwrap();
        let found = settings.iter().find(|setting| setting["name"] == "flush.ms").unwrap();
        (found["value"].clone(), found["is_default"].clone())
    };
    assert_eq!(setting().await, (json!("50"), json!(false)));
    let request = client.request(Method::PATCH, "/v1/topics/t/config");
    let response = request.json(&json!({ "flush.ms": null })).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(setting().await.1, json!(true));
    eventually("the new partition has a leader", async || {
        let topic = client.json("/v1/topics/t").await;
        (topic["partitions"][2]["leader"] == 1).then_some(())
    })
    .await;
    let deleted = client.request(Method::DELETE, "/v1/topics/t").send().await.unwrap();
    assert_eq!(deleted.status(), StatusCode::NO_CONTENT);
    assert_eq!(client.json("/v1/topics").await, json!({ "topics": [] }));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_serves_a_request_and_reports_the_leader() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 3, "replication_factor": 3 })).await;
    for partition in 0..3 {
        let path = format!("/v1/topics/t/partitions/{partition}/records");
        let mut leaders = std::collections::BTreeSet::new();
        for node in 0..3 {
            let client = cluster.client(node);
            let request = client.post(&path, "application/octet-stream", node.to_string());
            let response = request.send().await.unwrap();
            assert_eq!(response.status(), StatusCode::OK);
            leaders.insert(header(&response, "leader"));
            let page = client.json(&format!("{path}?read=linearizable")).await;
            assert_eq!(values(&page).len(), node + 1, "acknowledged records are readable");
        }
        assert_eq!(leaders.len(), 1, "{leaders:?}");
        let leader = leaders.pop_first().unwrap();
        let (id, url) = leader.split_once("; url=").unwrap();
        let url = url.trim_matches('"');
        for node in 0..3 {
            let request = cluster.client(node).get(&path).header("prefer", "redirect");
            let response = request.send().await.unwrap();
            if id == (node + 1).to_string() {
                assert_eq!(response.status(), StatusCode::OK);
            } else {
                assert_eq!(response.status(), StatusCode::TEMPORARY_REDIRECT);
                let location = header(&response, "location");
                assert!(location.starts_with(&format!("{url}{path}?cluster_id=")), "{location}");
                assert_eq!(header(&response, "preference-applied"), "redirect");
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http2_works_with_prior_knowledge() {
    let (cluster, _client) = start_one_node("t", 1).await;
    let mut stream = tokio::net::TcpStream::connect(cluster.address(0)).await.unwrap();
    // The preface and empty settings (RFC 9113, 3.4 and 6.5): frames are length, type, flags,
    // stream.
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
    let mut frame = [0; 9];
    stream.read_exact(&mut frame).await.unwrap();
    assert_eq!(frame[3], 4, "the server's settings come first");
    drop(stream);
    cluster.stop().await;
}

/// Computes CRC-32C bit by bit, to give a forged batch a valid checksum.
fn crc32c(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0_u32, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 * (crc & 1)))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_batch_with_a_false_record_count_consumes_no_offsets() {
    let (_cluster, client) = start_one_node("t", 1).await;
    let path = "/v1/topics/t/partitions/0/records";
    let record = Record { value: Some(Bytes::from_static(b"one")), ..Record::default() };
    let valid = RecordBatch::build(&[record], Compression::Gzip).into_bytes();
    let mut forged = valid.to_vec();
    forged[23..27].copy_from_slice(&999_999_i32.to_be_bytes());
    forged[57..61].copy_from_slice(&1_000_000_i32.to_be_bytes());
    let crc = crc32c(&forged[21..]);
    forged[17..21].copy_from_slice(&crc.to_be_bytes());
    let rejected = client.post(path, BATCHES, forged).send().await.unwrap();
    assert_eq!(rejected.status(), StatusCode::BAD_REQUEST);
    let body: Value = rejected.json().await.unwrap();
    assert_eq!((&body["error_code"], &body["outcome"]), (&json!(40004), &json!("not_appended")));
    let accepted = client.post(path, BATCHES, valid).send().await.unwrap();
    assert_eq!(accepted.status(), StatusCode::OK);
    let body: Value = accepted.json().await.unwrap();
    assert_eq!(body["offsets"][0]["offset"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_polls_do_not_block_writes_and_disconnects_release_permits() {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({ "partitions": 1 })).await;
    let limits = Limits { reads_max: 1, requests_max: 1, ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let client = server.client();
    let path = "/v1/topics/t/partitions/0/records?offset=latest";
    let spawn_long_poll = || tokio::spawn(client.get(&format!("{path}&wait_ms=30000")).send());
    let probe = async || client.get(path).send().await.unwrap().status();
    // The probe briefly holds the only read permit too. If the long poll is rejected because of
    // that, restart it.
    let wait_for_permit_held = async |task: &mut JoinHandle<_>| {
        eventually("the long poll holds the read permit", async || {
            if task.is_finished() {
                *task = spawn_long_poll();
            }
            (probe().await == StatusCode::TOO_MANY_REQUESTS).then_some(())
        })
        .await;
    };
    let mut long_poll = spawn_long_poll();
    wait_for_permit_held(&mut long_poll).await;
    long_poll.abort();
    eventually("the disconnected client's permit is released", async || {
        (probe().await == StatusCode::OK).then_some(())
    })
    .await;
    let mut long_poll = spawn_long_poll();
    wait_for_permit_held(&mut long_poll).await;
    assert_eq!(client.produce("t", &["a"]).await.status(), StatusCode::OK);
    assert_eq!(long_poll.await.unwrap().unwrap().status(), StatusCode::OK);
    server.stop().await;
    cluster.stop().await;
}
