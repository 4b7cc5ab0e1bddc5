//! Reads of partitions that have open, aborted and committed transactions.

use crate::harness::cli::ottla;
use crate::harness::embedded::events::EventReader;
use crate::harness::embedded::{Client, Cluster, HttpServer, eventually, header};
use crate::harness::http::{Poller, send, values};
use crate::harness::transactions::TransactionalProducer;
use crate::http::transactions::stable_page;
use protocol::batch::Record;
use reqwest::Method;
use serde_json::{Value, json};
use server_http::Limits;
use std::time::Duration;

const RECORDS: &str = "/v1/topics/t/partitions/0/records";

/// Returns the values that a search finds in `t`.
async fn search(client: &Client, query: &str) -> Vec<Value> {
    let response = client.get(&format!("/v1/topics/t/search?{query}")).send().await.unwrap();
    let text = response.text().await.unwrap();
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter_map(|line| line.get("value").cloned()).collect()
}

/// Aborts a transaction with one record in `t`, and waits for its marker.
async fn abort_one(client: &Client, producer: &mut TransactionalProducer) {
    producer.produce("t", 0, &["aborted"]).await;
    producer.abort().await;
    stable_page(client, "t", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_ends_where_its_isolation_says() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 1 })).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    client.produce("t", &["plain"]).await;
    abort_one(&client, &mut producer).await;
    assert_eq!(producer.produce("t", 0, &["open"]).await, 3);
    client.produce("t", &["behind"]).await;

    let committed = &["plain"][..];
    let all = &["plain", "aborted", "open", "behind"][..];
    let mut etags = Vec::new();
    for (query, expected, end) in [
        ("", committed, 3),
        ("isolation=committed", committed, 3),
        ("isolation=uncommitted", all, 5),
    ] {
        let response = client.get(&format!("{RECORDS}?offset=0&{query}")).send().await.unwrap();
        assert_eq!(header(&response, "last-stable-offset"), "3");
        assert_eq!(header(&response, "cache-control"), "no-store", "the page can still grow");
        etags.push(header(&response, "etag"));
        let page: Value = response.json().await.unwrap();
        assert_eq!(values(&page), expected, "{query}");
        let ends =
            ["next_offset", "last_stable_offset", "high_watermark"].map(|field| &page[field]);
        assert_eq!(json!(ends), json!([end, 3, 5]), "{query}");

        let page = client.json(&format!("/v1/topics/t/records?{query}")).await;
        assert_eq!(values(&page), expected, "{query}");
        assert_eq!(page["partitions"][0]["next_offset"], end);
        assert_eq!(page["partitions"][0]["last_stable_offset"], 3);
        assert_eq!(search(&client, query).await, expected, "{query}");
        let latest = client.json(&format!("{RECORDS}?offset=latest&{query}")).await;
        assert_eq!(latest["next_offset"], end, "{query}");

        let tail = client.request(Method::HEAD, &format!("/v1/topics/t/partitions/0?{query}"));
        let tail = tail.send().await.unwrap();
        let headers = ["next-offset", "last-stable-offset", "etag"].map(|name| header(&tail, name));
        let tag = format!("\"4.0.{}\"", header(&tail, "topic-id"));
        assert_eq!(headers, [end.to_string().as_str(), "3", &tag]);
    }
    assert!(etags[0] == etags[1] && etags[0] != etags[2], "{etags:?}");
    assert_eq!(send(client.get(&format!("{RECORDS}?isolation=dirty"))).await.0, 400);

    let mut stable = EventReader::open(client.get(&format!("{RECORDS}?offset=latest"))).await;
    producer.commit().await;
    assert_eq!(stable.next_record().await, ("0:3".to_owned(), "open".to_owned()));
    assert_eq!(stable.next_record().await.1, "behind");
    // Both streams now wait at the same offset, and must not share a chunk.
    let dirty = client.get(&format!("{RECORDS}?offset=latest&isolation=uncommitted"));
    let mut dirty = EventReader::open(dirty).await;
    producer.produce("t", 0, &["doomed"]).await;
    assert_eq!(dirty.next_record().await.1, "doomed");
    producer.abort().await;
    client.produce("t", &["last"]).await;
    assert_eq!(stable.next_record().await.1, "last");
    assert_eq!(dirty.next_record().await.1, "last");

    // A page with the new field can still be produced again unchanged.
    let page = client.json(RECORDS).await;
    assert_eq!(send(client.request(Method::POST, RECORDS).json(&page)).await.0, 200);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_do_not_end_a_long_poll_and_leave_no_lag() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 1 })).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    let join = json!({ "topics": ["t"], "member_id": "m", "auto_offset_reset": "earliest",
        "session_timeout_ms": 1_800_000 });
    let joined = send(client.request(Method::POST, "/v1/groups/g/members").json(&join)).await;
    assert_eq!(joined.0, 201, "{joined:?}");
    abort_one(&client, &mut producer).await;

    // Each request finds only holes, so it cannot return before its wait is over.
    let member = Poller::new("/v1/groups/g/members/m");
    let read = async |path: &str, query: &str| {
        if path == member.path {
            member.poll(&client, query).await
        } else {
            client.json(&format!("{path}?{query}")).await
        }
    };
    let paths = [RECORDS, "/v1/topics/t/records", &member.path];
    for path in paths {
        let started = tokio::time::Instant::now();
        let page = read(path, "wait_ms=200").await;
        assert!(started.elapsed().as_millis() >= 200, "{path}: {page}");
        let position = page.get("partitions").map_or(&page, |partitions| &partitions[0]);
        assert_eq!((&page["records"], &position["next_offset"]), (&json!([]), &json!(2)), "{path}");
    }
    let has_no_lag = async |group: &str, end: u64| {
        let offsets = client.json(&format!("/v1/groups/{group}/offsets")).await;
        (offsets["offsets"][0]["offset"] == end).then_some(())
    };
    eventually("the member has committed past the marker", async || {
        member.poll(&client, "").await;
        has_no_lag("g", 2).await
    })
    .await;

    abort_one(&client, &mut producer).await;
    let polls = futures::future::join_all(paths.map(|path| read(path, "wait_ms=30000")));
    let (pages, ()) = tokio::join!(polls, async {
        abort_one(&client, &mut producer).await;
        producer.produce("t", 0, &["committed"]).await;
        producer.commit().await;
    });
    for page in pages {
        assert_eq!(values(&page), ["committed"]);
    }

    let stream = "/v1/groups/s/records?topics=t&auto_offset_reset=earliest&auto_commit=true";
    let limits = Limits { heartbeat: Duration::from_millis(100), ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let mut stream = EventReader::open(server.client().get(stream)).await;
    while stream.next().await.unwrap().data.is_none_or(|data| data["value"] != "committed") {}
    abort_one(&client, &mut producer).await;
    eventually("the stream has committed past the marker", async || has_no_lag("s", 10).await)
        .await;
    drop(stream);
    server.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uncommitted_consumer_decodes_aborted_and_open_records() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 1 })).await;
    let schema = client.request(Method::POST, "/subjects/s/versions");
    assert_eq!(send(schema.json(&json!({"schema": r#""long""#}))).await.0, 200);
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    producer.produce("t", 0, &["\0\0\0\0\u{1}\u{2}"]).await;
    producer.abort().await;
    stable_page(&client, "t", 0).await;
    producer.produce("t", 0, &["\0\0\0\0\u{1}\u{4}"]).await;

    let mut command = tokio::process::Command::from(ottla());
    command.args(["consume", "t", "--decode", "--isolation=uncommitted", "-n", "2"]);
    let output = command.env("OTTLA_SERVER", cluster.address(0).to_string()).output();
    let output = output.await.unwrap();
    assert_eq!(output.stdout, b"1\n2\n", "{}", String::from_utf8_lossy(&output.stderr));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_by_time_passes_markers_and_aborted_records() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 1 })).await;
    let commit = async |day: &str| {
        let record = json!({ "topic": "t", "value": day, "timestamp": format!("2020-12-0{day}") });
        client.call("POST /v1/transactions", &json!({ "records": [record] })).await;
        stable_page(&client, "t", 0).await;
    };
    commit("1").await;
    // Like the markers, the aborted record is years later than the committed ones.
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    let value = Some("aborted".into());
    let aborted = Record { timestamp: 1_700_000_000_000, value, ..Record::default() };
    producer.produce_records("t", 0, &[aborted]).await;
    producer.abort().await;
    commit("2").await;
    commit("3").await;
    for (query, expected) in [
        ("offset=@2020-12-03", &["3"][..]),
        ("offset=@2020-12-04", &[]),
        ("offset=@2020-12-03&isolation=uncommitted", &["aborted", "2", "3"]),
    ] {
        assert_eq!(values(&client.json(&format!("{RECORDS}?{query}")).await), expected, "{query}");
    }
    assert_eq!(search(&client, "until=2020-12-03").await, ["1", "2"]);
}
