//! Server-sent event streams of a partition and of a topic: their contents, how they resume and
//! end, and the cost of a slow reader.

use crate::harness::embedded::events::{EVENTS, EventBlock, EventReader};
use crate::harness::embedded::{Client, HttpServer, eventually, start_one_node};
use crate::harness::http::metric_value;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use server_http::Limits;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

const PARTITION: &str = "/v1/topics/t/partitions/0/records";
const TOPIC: &str = "/v1/topics/t/records";

fn pairs(rows: &[(&str, &str)]) -> Vec<(String, String)> {
    rows.iter().map(|(id, value)| ((*id).to_owned(), (*value).to_owned())).collect()
}

async fn produce_to(client: &Client, partition: u32, value: &str) {
    let path = format!("/v1/topics/t/partitions/{partition}/records");
    let request = client.post(&path, "application/octet-stream", value.to_owned());
    assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_stream_resumes_after_the_last_event_id() {
    let (cluster, client) = start_one_node("t", 1).await;
    client.produce("t", &["a", "b"]).await;
    let mut events = EventReader::open(client.get(PARTITION)).await;
    let first = events.next().await.unwrap();
    assert_eq!((first.id.as_deref(), first.retry.as_deref()), (Some("0:-1"), Some("1000")));
    assert_eq!(events.next_records(2).await, pairs(&[("0:0", "a"), ("0:1", "b")]));
    client.produce("t", &["c"]).await;
    assert_eq!(events.next_records(1).await, pairs(&[("0:2", "c")]));
    drop(events);

    client.produce("t", &["d"]).await;
    let rows = [
        (client.get(PARTITION).header("last-event-id", "0:1"), "0:1", "c"),
        (client.get(&format!("{PARTITION}?offset=latest&last_event_id=0:2")), "0:2", "d"),
        (client.get(&format!("{PARTITION}?offset=-1")), "0:2", "d"),
        // A reconnecting client reuses its original URL, so the header overrides the query
        // parameter.
        (
            client.get(&format!("{PARTITION}?last_event_id=0:0")).header("last-event-id", "0:2"),
            "0:2",
            "d",
        ),
        (client.get(PARTITION).header("last-event-id", "0:-1"), "0:-1", "a"),
    ];
    for (request, first_id, value) in rows {
        let mut events = EventReader::open(request).await;
        assert_eq!(events.next().await.unwrap().id.as_deref(), Some(first_id));
        assert_eq!(events.next_record().await.1, value, "after {first_id}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_waiting_at_the_same_offset_keep_their_own_format_and_limit() {
    let (cluster, client) = start_one_node("t", 1).await;
    let open =
        async |query: &str| EventReader::open(client.get(&format!("{PARTITION}{query}"))).await;
    let dropped = open("").await;
    let mut limited = open("?max_records=1").await;
    let mut unlimited = [open("").await, open("").await];
    let lines = client.get(&format!("{PARTITION}?follow=true&max_records=3"));
    let lines = lines.header("accept", "application/x-ndjson").send().await.unwrap();
    drop(dropped);
    client.produce("t", &["a", "b"]).await;
    client.produce("t", &["c"]).await;

    for events in &mut unlimited {
        assert_eq!(
            events.next_records(3).await,
            pairs(&[("0:0", "a"), ("0:1", "b"), ("0:2", "c")])
        );
    }
    assert_eq!(limited.next_records(1).await, pairs(&[("0:0", "a")]));
    assert_eq!(limited.next().await.unwrap().data, Some(json!({ "reason": "max_records" })));
    let lines = lines.text().await.unwrap();
    let lines = serde_json::Deserializer::from_str(&lines).into_iter::<Value>();
    let values: Vec<Value> = lines.map(|line| line.unwrap()["value"].take()).collect();
    assert_eq!(values, ["a", "b", "c"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_stream_events_carry_the_position_of_each_partition() {
    let (cluster, client) = start_one_node("t", 2).await;
    produce_to(&client, 1, "a").await;
    let mut events = EventReader::open(client.get(&format!("{TOPIC}?offset=latest"))).await;
    assert_eq!(events.next().await.unwrap().id.as_deref(), Some("0:-1,1:0"));
    produce_to(&client, 0, "b").await;
    assert_eq!(events.next_records(1).await, pairs(&[("0:0,1:0", "b")]));
    produce_to(&client, 1, "c").await;
    assert_eq!(events.next_records(1).await, pairs(&[("0:0,1:1", "c")]));
    drop(events);

    // Records produced while the client was disconnected are delivered, although the URL still
    // specifies `latest`.
    produce_to(&client, 0, "d").await;
    let resumed = client.get(&format!("{TOPIC}?offset=latest")).header("last-event-id", "0:0,1:1");
    let mut events = EventReader::open(resumed).await;
    assert_eq!(events.next().await.unwrap().id.as_deref(), Some("0:0,1:1"));
    assert_eq!(events.next_records(1).await, pairs(&[("0:1,1:1", "d")]));

    // A new partition is followed from its beginning.
    let grow = client.request(Method::PATCH, "/v1/topics/t").json(&json!({ "partitions": 3 }));
    assert_eq!(grow.send().await.unwrap().status(), StatusCode::OK);
    produce_to(&client, 2, "e").await;
    assert_eq!(events.next_records(1).await, pairs(&[("0:1,1:1,2:0", "e")]));

    // An NDJSON stream can resume too, although its lines have no IDs.
    let lines = client.get(&format!("{TOPIC}?follow=true&max_records=1&last_event_id=0:0,1:1"));
    let lines = lines.header("accept", "application/x-ndjson").send().await.unwrap();
    let line: Value = serde_json::from_str(lines.text().await.unwrap().trim()).unwrap();
    assert_eq!(line["value"], "d");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_sends_heartbeats_and_reports_why_it_ends() {
    let (cluster, client) = start_one_node("t", 1).await;
    let limits = Limits { heartbeat: Duration::from_millis(50), ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let mut events = EventReader::open(server.client().get(PARTITION)).await;
    events.next().await.unwrap();
    for _ in 0..3 {
        let heartbeat = events.next().await.unwrap();
        assert_eq!(
            heartbeat,
            EventBlock { comment: Some("hb".to_owned()), ..EventBlock::default() }
        );
    }
    server.shutdown.cancel();
    let last = async {
        let mut last = None;
        while let Some(block) = events.next().await {
            last = Some(block);
        }
        last.unwrap()
    }
    .await;
    assert_eq!(last.event.as_deref(), Some("end"));
    assert_eq!(last.data, Some(json!({ "reason": "shutting_down" })));
    server.stop().await;

    client.produce("t", &["a", "b", "c"]).await;
    let mut events = EventReader::open(client.get(&format!("{PARTITION}?max_records=2"))).await;
    assert_eq!(events.next_records(2).await, pairs(&[("0:0", "a"), ("0:1", "b")]));
    let last = events.next().await.unwrap();
    assert_eq!(last.data, Some(json!({ "reason": "max_records" })));
    assert_eq!(events.next().await, None);

    // An error after the response headers is sent as an `error` event.
    let mut events = EventReader::open(client.get(&format!("{PARTITION}?offset=latest"))).await;
    events.next().await.unwrap();
    let deleted = client.request(Method::DELETE, "/v1/topics/t").send().await.unwrap();
    assert_eq!(deleted.status(), StatusCode::NO_CONTENT);
    let last = loop {
        let block = events.next().await.expect("a final event gives the reason");
        if block.event.is_some() {
            break block;
        }
    };
    assert_eq!(last.event.as_deref(), Some("error"));
    assert_eq!(last.data.unwrap()["error_code"], 40401);
    assert_eq!(events.next().await, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_delivers_each_partitions_backlog_completely_and_in_order() {
    let (cluster, client) = start_one_node("t", 3).await;
    let records: Vec<Value> = (0..3000)
        .map(|index| json!({ "partition": index % 3, "value": format!("{index:0100}") }))
        .collect();
    let request = client.request(Method::POST, TOPIC).json(&json!({ "records": records }));
    assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
    let mut events = EventReader::open(client.get(&format!("{TOPIC}?max_bytes=10000"))).await;
    let mut next = [0_u32, 1, 2];
    for (id, value) in events.next_records(3000).await {
        let value: u32 = value.parse().unwrap();
        let partition = usize::try_from(value % 3).unwrap();
        assert_eq!(value, next[partition], "{id}");
        next[partition] += 3;
        let positions: Vec<String> =
            (0..3).map(|p| format!("{p}:{}", i64::from(next[p]) / 3 - 1)).collect();
        assert_eq!(id, positions.join(","), "an event ID has the position in every partition");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_does_not_read_ahead_for_a_stalled_reader() {
    const MESSAGE_BYTES: usize = 128 * 1024;
    const MESSAGES: usize = 256;
    let (cluster, client) = start_one_node("t", 1).await;
    for index in 0..MESSAGES {
        let body = format!("{}{index:04}", "0".repeat(MESSAGE_BYTES - 4));
        let response =
            client.post(PARTITION, "application/octet-stream", body).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
    }
    let limits = Limits { answer_pause_max: Duration::from_secs(1), ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(16 * 1024).unwrap();
    let mut slow = socket.connect(server.address).await.unwrap();
    let request =
        format!("GET {PARTITION} HTTP/1.1\r\nhost: localhost\r\naccept: {EVENTS}\r\n\r\n");
    slow.write_all(request.as_bytes()).await.unwrap();
    slow.read_exact(&mut [0; 1000]).await.unwrap();

    // The reader is disconnected after reading nothing for `answer_pause_max`. Until then, the
    // server reads only the page in flight and the data that fits in the connection and kernel
    // buffers.
    let other = server.client();
    let fetched = eventually("the slow reader is disconnected", async || {
        let metrics = other.get("/metrics").send().await.unwrap().text().await.unwrap();
        let is_disconnected = metric_value(&metrics, "ottla_http_connections") == 1;
        is_disconnected.then(|| metric_value(&metrics, "ottla_http_fetched_batch_bytes_total"))
    })
    .await;
    let total = u64::try_from(MESSAGES * MESSAGE_BYTES).unwrap();
    assert!(
        fetched < total / 3,
        "{fetched} of {total} bytes were fetched, but only 1000 were read"
    );

    // A client that keeps reading receives all records.
    let mut events = EventReader::open(other.get(PARTITION)).await;
    for (index, (id, value)) in events.next_records(MESSAGES).await.into_iter().enumerate() {
        assert_eq!((id, value.parse()), (format!("0:{index}"), Ok(index)));
    }
    drop(events);
    server.stop().await;
    cluster.stop().await;
}
