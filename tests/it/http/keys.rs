//! Reads, streams and conditional writes by key.

use crate::harness::embedded::events::EventReader;
use crate::harness::embedded::{
    Client, Cluster, DEADLINE, HttpServer, eventually, header, stable_leaders, start_one_node,
};
use crate::harness::http::{send, values};
use crate::harness::transactions::TransactionalProducer;
use futures::future::join_all;
use protocol::batch::Compression;
use protocol::partitioner::{Murmur2, Partitioner};
use protocol::{ErrorKind, TopicName};
use raft::Acks;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use server_broker::{AppendOptions, Idempotence, KeyAddress, NewRecord};
use server_core::record_keys::Expected;
use server_http::Limits;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const KEYS: &str = "/v1/topics/t/keys";

fn put(client: &Client, key: &str, value: &str) -> RequestBuilder {
    client.request(Method::PUT, &format!("{KEYS}/{key}")).body(value.to_owned())
}

/// Returns the error code of a response or else 200, and its `ETag` if it has one.
async fn outcome(request: RequestBuilder) -> (u64, String) {
    let response = request.send().await.unwrap();
    let tag = response.headers().get("etag").map_or("", |it| it.to_str().unwrap()).to_owned();
    let body: Value = response.json().await.unwrap();
    (body["error_code"].as_u64().unwrap_or(200), tag)
}

/// Returns the value and the version of a key, and repeats the read while its error is retriable.
async fn get(client: &Client, key: &str) -> (String, String) {
    eventually("the key is read", async || {
        let response = client.get(&format!("{KEYS}/{key}")).send().await.unwrap();
        let tag = response.status().is_success().then(|| header(&response, "etag"));
        let body: Value = response.json().await.unwrap();
        assert!(tag.is_some() || body["retriable"] == true, "{body}");
        Some((body["value"].as_str()?.to_owned(), tag?))
    })
    .await
}

/// Returns the values of a whole history, which is read in pages.
async fn history(client: &Client, key: &str, query: &str) -> Vec<String> {
    let (mut all, mut from) = (Vec::new(), String::new());
    loop {
        let page = client.json(&format!("{KEYS}/{key}/records?{query}{from}")).await;
        all.extend(values(&page).into_iter().map(str::to_owned));
        let Some(next) = page["next"].as_str() else { return all };
        from = format!("&from={next}");
    }
}

/// Writes records whose value is their number, and whose key is that modulo 1,000.
async fn fill(client: &Client, numbers: std::ops::Range<u64>) {
    for start in numbers.step_by(10_000) {
        let record = |it: u64| json!({ "key": format!("k{}", it % 1000), "value": it.to_string() });
        let records: Vec<_> = (start..start + 10_000).map(record).collect();
        client
            .call("POST /v1/topics/t/records?compression=lz4", &json!({ "records": records }))
            .await;
    }
}

fn index_files(data: &Path) -> Vec<PathBuf> {
    let list =
        |dir: PathBuf| dir.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path());
    list(data.join("keys")).flat_map(list).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_takes_effect_only_if_its_condition_holds() {
    let (cluster, client) = start_one_node("t", 3).await;
    let read = || outcome(client.get(&format!("{KEYS}/a")));
    let delete = || client.request(Method::DELETE, &format!("{KEYS}/a"));
    assert_eq!(read().await.0, 40411);
    assert_eq!(
        outcome(put(&client, "a", "0").header("if-match", "*")).await,
        (41202, String::new())
    );
    let create =
        || put(&client, "a", "1").header("if-none-match", "*").header("idempotency-key", "c");
    let (status, first) = outcome(create()).await;
    assert_eq!((status, read().await), (200, (200, first.clone())));
    assert_eq!(
        outcome(put(&client, "a", "x").header("if-none-match", "*")).await,
        (41202, first.clone())
    );

    // Any other writer changes the version, but not that of another key.
    client.produce_records("t", &[json!({ "key": "a", "value": "2" })]).await;
    let (_, second) = read().await;
    let (status, body) = send(put(&client, "a", "x").header("if-match", &first)).await;
    assert_eq!((status, body["version"].as_str()), (412, Some(second.trim_matches('"'))));
    assert_eq!(outcome(create()).await, (200, first), "a retry is no conflict");
    assert_eq!(
        outcome(put(&client, "b?partition=0", "1").header("idempotency-key", "d")).await.0,
        200
    );
    assert_eq!(
        outcome(put(&client, "c?partition=0", "1").header("idempotency-key", "d")).await.0,
        42209
    );
    let cached = client.get(&format!("{KEYS}/a")).header("if-none-match", format!("W/{second}"));
    assert_eq!(cached.send().await.unwrap().status(), 304);

    let records = json!({ "records": [{ "value": "3" }, { "key": "a", "value": "4" }] });
    let append = client.line(&format!("POST {KEYS}/a/records"), &records);
    let (_, third) = outcome(append.header("if-match", &second)).await;
    assert_eq!(get(&client, "a").await, ("4".to_owned(), third.clone()));
    assert_eq!(history(&client, "a", "max_records=3").await, ["1", "2", "3", "4"]);
    assert_eq!(history(&client, "a", "max_records=1&order=newest").await, ["4", "3", "2", "1"]);
    assert_eq!(outcome(delete().header("if-match", &second)).await.0, 41202);
    assert_eq!(outcome(delete().header("if-match", &third)).await.0, 200);
    assert_eq!(read().await.0, 40411);
    assert_eq!(outcome(put(&client, "a", "5").header("if-none-match", "*")).await.0, 200);

    assert_eq!(outcome(put(&client, "a%2Fb", "slash")).await.0, 200);
    let raw = client.get(&format!("{KEYS}/YS9i?key_encoding=base64"));
    let raw = raw.header("accept", "application/octet-stream").send().await.unwrap();
    assert_eq!(raw.text().await.unwrap(), "slash");

    let conditional =
        |field: Value| json!({ "records": [{ "topic": "t", "key": "a", "if_match": field }] });
    for request in [
        put(&client, "a", "x").header("if-match", "41"),
        put(&client, "a", "x").header("if-none-match", &third),
        put(&client, "a", "x").header("record-key", "b"),
        put(&client, &"k".repeat(4097), "x"),
        delete().body("x"),
        client.line("POST /v1/topics/t/records", &conditional("*".into())),
        client.line("POST /v1/transactions", &conditional(Value::Null)),
        client.get("/v1/topics/t/records?key=a"),
        client.get("/v1/topics/t/records?key=%FF").header("accept", "text/event-stream"),
        client
            .line(&format!(r#"POST {KEYS}/{{"z":1,"y":2}}/records"#), &Value::Null)
            .header("content-type", "application/json")
            .body(r#"{"records":[{"key":{"z":1,"y":2}}]}"#),
    ] {
        let (status, body) = send(request).await;
        assert_eq!(status, 400, "{body}");
    }

    client.call("DELETE /v1/topics/t?accept_loss=true", &Value::Null).await;
    client.create_topic("t", json!({ "partitions": 3 })).await;
    assert_eq!(read().await.0, 40411);
    for value in ["1", "2"] {
        outcome(put(&client, "a", value)).await;
    }
    assert_eq!(outcome(put(&client, "a", "x").header("if-match", &second)).await.0, 41202);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_found_in_any_partition_and_refused_in_two() {
    let (cluster, client) = start_one_node("t", 3).await;
    let home = Murmur2.partition(b"a", 3).0;
    let other = (home + 1) % 3;
    client.produce_records("t", &[json!({ "key": "a", "value": "1", "partition": other })]).await;
    let (_, version) = get(&client, "a").await;
    let (_, written) = send(put(&client, "a", "2").header("if-match", version)).await;
    assert_eq!(written["offsets"][0]["partition"], other);
    let record = json!({ "topic": "t", "key": "a", "value": "3", "if_match": "*" });
    let beside = (Murmur2.partition(b"b", 3).0 + 1) % 3;
    client.produce_records("t", &[json!({ "key": "b", "value": "1", "partition": beside })]).await;
    let unconditional = json!({ "topic": "t", "key": "b", "value": "2" });
    client.call("POST /v1/transactions", &json!({ "records": [unconditional, record] })).await;
    assert_eq!(history(&client, "b", "").await, ["1", "2"]);
    assert_eq!(history(&client, "a", "").await, ["1", "2", "3"]);

    client.produce_records("t", &[json!({ "key": "a", "value": "stray" })]).await;
    for request in [client.get(&format!("{KEYS}/a")), put(&client, "a", "x")] {
        assert_eq!(outcome(request).await.0, 40911);
    }
    assert_eq!(get(&client, &format!("a?partition={home}")).await.0, "stray");
    // A plain tombstone does not resolve the split, because it may be meant for the value in the
    // other partition.
    let delete = || client.request(Method::DELETE, &format!("{KEYS}/a?partition={home}"));
    for (request, expected) in
        [(delete(), 40911), (delete().header("record-header-ottla-stray", "true"), 200)]
    {
        assert_eq!(outcome(request).await.0, 200);
        assert_eq!(outcome(client.get(&format!("{KEYS}/a"))).await.0, expected);
    }
    assert_eq!(get(&client, "a").await.0, "3");

    // The tag of a page guards an append to its partition.
    let path = format!("/v1/topics/t/partitions/{home}/records");
    let (_, tag) = outcome(client.get(&path)).await;
    for expected in [200, 41201] {
        let append = client.post(&path, "application/octet-stream", "x").header("if-match", &tag);
        assert_eq!(outcome(append).await.0, expected);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_created_once_while_partitions_are_added() {
    let (cluster, client) = start_one_node("t", 1).await;
    let grow = async |count: u32| {
        client.call("PATCH /v1/topics/t?accept_loss=true", &json!({ "partitions": count })).await;
    };

    // The partitions change between a writer's lookup and its append.
    let (broker, topic) = (cluster.broker(0), TopicName::new("t").unwrap());
    let deadline = Instant::now() + DEADLINE;
    let address = KeyAddress { topic: topic.clone(), key: "late".into(), partition: None };
    let placement = broker.keys().place(&address, deadline).await.unwrap();
    grow(2).await;
    let mut append =
        broker.replicas().append(topic, None, Compression::None, Idempotence::None).unwrap();
    append.place(address.key, placement, Some(Expected::Absent));
    let record = NewRecord { key: Some(b"late"), value: Some(b"1"), ..NewRecord::default() };
    append.push(record, &std::iter::empty()).unwrap();
    let options = AppendOptions { acks: Acks::Quorum, expected_end: None, deadline };
    let result = Box::pin(append.send(options)).await.unwrap();
    assert_eq!(result.common_error().map(|error| error.kind), Some(ErrorKind::NotReady));
    assert_eq!(outcome(client.get(&format!("{KEYS}/late"))).await.0, 40411);

    // Two writers create the same keys for as long as the topic grows.
    let is_growing = AtomicBool::new(true);
    let create = async |number: usize| {
        let key = format!("k{number}");
        let attempt = async || {
            let code = outcome(put(&client, &key, "1").header("if-none-match", "*")).await.0;
            (code < 50_000).then_some(code)
        };
        let mut codes =
            join_all([(); 2].map(|()| eventually("the write is decided", attempt))).await;
        codes.sort_unstable();
        assert_eq!(codes, [200, 41202], "{key}");
        assert_eq!(get(&client, &key).await.0, "1");
    };
    let writers = (0..4).map(async |writer| {
        for number in (writer..).step_by(4).take_while(|_| is_growing.load(Ordering::Relaxed)) {
            create(number).await;
        }
    });
    let growing = async {
        for count in 3..12 {
            grow(count).await;
        }
        is_growing.store(false, Ordering::Relaxed);
    };
    tokio::join!(join_all(writers), growing);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_transaction_that_has_written_the_key_delays_it() {
    let (cluster, client) = start_one_node("t", 1).await;
    let (_, first) = outcome(put(&client, "a", "1")).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    producer.produce_keyed("t", 0, &[("a", "aborted")]).await;
    assert_eq!(outcome(put(&client, "b", "1").header("if-none-match", "*")).await.0, 200);
    assert_eq!(get(&client, "b").await.0, "1");
    assert_eq!(get(&client, "a?read=leader").await, ("1".to_owned(), first.clone()));
    let update = || put(&client, "a", "2").header("if-match", &first);
    let (read, write) = tokio::join!(outcome(client.get(&format!("{KEYS}/a"))), outcome(update()));
    assert_eq!((read.0, write.0), (50310, 50310));

    producer.abort().await;
    assert_eq!(get(&client, "a").await.1, first);
    assert_eq!(outcome(update()).await.0, 200);
    producer.produce_keyed("t", 0, &[("a", "3")]).await;
    producer.commit().await;
    assert_eq!(get(&client, "a").await.0, "3");
    assert_eq!(history(&client, "a", "").await, ["1", "2", "3"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writers_conflict_only_on_their_own_keys() {
    let cluster = Cluster::start_with(3, stable_leaders).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 2, "replication_factor": 3 })).await;
    let accounts = ["w", "x", "y", "z"];
    for key in accounts.iter().chain(&["counter"]) {
        assert_eq!(outcome(put(&client, key, "100")).await.0, 200);
    }
    let balance = async |client: &Client, key: &str| {
        let (value, version) = get(client, key).await;
        (value.parse::<i64>().unwrap(), version)
    };
    let work = async |writer: usize| {
        let (client, own) = (cluster.client(writer % 3), format!("own{writer}"));
        let (_, mut version) = outcome(put(&client, &own, "0")).await;
        for round in 0..5 {
            let status;
            (status, version) = outcome(put(&client, &own, "1").header("if-match", &version)).await;
            assert_eq!(status, 200);
            client.produce("t", &["unconditional"]).await;
            loop {
                let (count, version) = balance(&client, "counter").await;
                let increment = put(&client, "counter", &(count + 1).to_string());
                match outcome(increment.header("if-match", version)).await.0 {
                    200 => break,
                    code => assert_eq!(code, 41202),
                }
            }
            let mut records = Vec::new();
            for (account, amount) in [(writer, -7), (writer + 1 + round % 3, 7)] {
                let key = accounts[account % accounts.len()];
                let (sum, version) = balance(&client, key).await;
                let value = (sum + amount).to_string();
                records
                    .push(json!({ "topic": "t", "key": key, "value": value, "if_match": version }));
            }
            let transfer = client.line("POST /v1/transactions", &json!({ "records": records }));
            let code = outcome(transfer).await.0;
            assert!([200, 41202, 50310].contains(&code), "{code}");
        }
    };
    join_all((0..6).map(work)).await;
    assert_eq!(balance(&client, "counter").await.0, 130);
    let balances = join_all(accounts.map(|key| balance(&client, key))).await;
    assert_eq!(balances.iter().map(|it| it.0).sum::<i64>(), 400, "{balances:?}");
    let histories = join_all(accounts.map(|key| history(&client, key, ""))).await;
    assert!(histories.concat().len() > accounts.len(), "no transfer has succeeded");

    // Followers keep an index too, so that a new leader has one after a failover.
    eventually("the followers keep an index", async || {
        let indexes = |node| Some(cluster.data_dir(node).join("keys").read_dir().ok()?.count());
        (0..3).all(|node| indexes(node) == Some(2)).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_kept_over_restarts_and_rebuilt_if_it_is_damaged() {
    let (mut cluster, client) = start_one_node("t", 1).await;
    fill(&client, 0..80_000).await;
    assert!(!cluster.data_dir(0).join("keys").exists(), "an unused index costs nothing");
    let expected =
        |from: u64| (from..80).map(|number| format!("{}", number * 1000 + 7)).collect::<Vec<_>>();
    assert_eq!(get(&client, "k7").await.0, "79007");
    let files = index_files(cluster.data_dir(0));
    assert!(!files.is_empty());

    for is_damaged in [false, true] {
        cluster.stop_node(0).await;
        for path in files.iter().filter(|_| is_damaged) {
            let mut bytes = std::fs::read(path).unwrap();
            let blocks = bytes.len() / 4096 - 2;
            bytes.iter_mut().step_by(4096).take(blocks).for_each(|byte| *byte ^= 1);
            std::fs::write(path, bytes).unwrap();
        }
        cluster.start_node(0).await;
        cluster.wait_until_ready().await;
        let client = cluster.client(0);
        let path = format!("{KEYS}/k7/records");
        let page = eventually("the history is read", async || {
            let (status, page) = send(client.get(&path)).await;
            assert!(status == 200 || page["retriable"] == true, "{page}");
            (status == 200).then_some(page)
        })
        .await;
        assert_eq!(values(&page), expected(0));
        assert_eq!(page["complete"], true);
        assert_eq!(index_files(cluster.data_dir(0)) == files, !is_damaged);
    }

    // A stream takes its backlog from the index.
    let client = cluster.client(0);
    let mut events = EventReader::open(client.get("/v1/topics/t/records?key=k7")).await;
    let streamed = events.next_records(80).await.into_iter().map(|(_, value)| value);
    assert_eq!(streamed.collect::<Vec<_>>(), expected(0));
    drop(events);

    let trim = "POST /v1/topics/t/partitions/0/trim?accept_loss=true";
    client.call(trim, &json!({ "offset": 75_000 })).await;
    assert_eq!(history(&client, "k7", "").await, expected(75));
    assert_eq!(client.json(&format!("{KEYS}/none/records")).await["complete"], false);
    client.call("DELETE /v1/topics/t?accept_loss=true", &Value::Null).await;
    let indexes = || cluster.data_dir(0).join("keys").read_dir().unwrap().count();
    eventually("the index is removed", async || (indexes() == 0).then_some(())).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_has_only_its_keys_and_resumes_without_a_gap() {
    let (cluster, client) = start_one_node("t", 3).await;
    let limits = Limits { heartbeat: Duration::from_millis(50), ..Limits::default() };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let write = async |keys: &[&str]| {
        let records: Vec<_> = keys.iter().map(|key| json!({ "key": key, "value": key })).collect();
        client.produce_records("t", &records).await;
    };
    let open = async |query: &str, id: &str| {
        let request = server.client().get(&format!("/v1/topics/t/records?{query}"));
        EventReader::open(request.header("last-event-id", id)).await
    };
    let next = async |events: &mut EventReader, count| {
        let mut values: Vec<_> =
            events.next_records(count).await.into_iter().map(|record| record.1).collect();
        values.sort();
        values
    };
    write(&["a", "b", "ab"]).await;
    let (mut key, mut prefix) = (open("key=a", "").await, open("key_prefix=a", "").await);
    assert_eq!(next(&mut key, 1).await, ["a"]);
    write(&["b", "ac", "c", "a"]).await;
    assert_eq!(next(&mut key, 1).await, ["a"]);
    assert_eq!(next(&mut prefix, 4).await, ["a", "a", "ab", "ac"]);

    // The position passes the records of other keys, so a trim of these does not end the stream.
    let home = Murmur2.partition(b"a", 3).0;
    let other = json!({ "records": [{ "key": "b", "partition": home }] });
    let offset = &client.call("POST /v1/topics/t/records", &other).await["offsets"][0]["offset"];
    let id = loop {
        let block = key.next().await.unwrap();
        assert_eq!(block.data, None);
        if let Some(id) = block.full_id.filter(|id| id.contains(&format!("{home}:{offset}"))) {
            break id;
        }
    };
    drop((key, prefix));
    let trim = format!("POST /v1/topics/t/partitions/{home}/trim?accept_loss=true");
    client.call(&trim, &json!({ "offset": offset })).await;
    outcome(put(&client, "a", "while away")).await;
    assert_eq!(next(&mut open("key=a", &id).await, 1).await, ["while away"]);
    server.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_of_keys_have_a_limit_of_their_own() {
    let (cluster, _) = start_one_node("t", 1).await;
    let limits = Limits { follows_max: 0, connections_max: 8, ..Limits::default() };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let client = server.client();
    let mut open = Vec::new();
    for (query, expected) in [
        ("offset=0", 429),
        ("key=a", 200),
        ("key=b", 200),
        ("key=b", 200),
        ("key_prefix=c", 200),
        ("key=d", 429),
    ] {
        let request = client.get(&format!("/v1/topics/t/records?{query}&follow=true"));
        let response = request.header("accept", "application/x-ndjson").send().await.unwrap();
        assert_eq!(response.status(), expected, "{query}");
        open.push(response);
    }
    drop(open);
    server.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_for_a_key_uses_an_index_and_builds_none() {
    let (cluster, client) = start_one_node("t", 2).await;
    fill(&client, 0..20_000).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    producer.produce_keyed("t", Murmur2.partition(b"k7", 2).0.cast_signed(), &[("k7", "x")]).await;
    producer.abort().await;
    // Returns the values that are found, and the last line.
    let search = async |query: &str| {
        let response = client.get(&format!("/v1/topics/t/search?{query}")).send().await.unwrap();
        let text = response.text().await.unwrap();
        let lines: Vec<Value> = text.lines().filter_map(|it| it.parse().ok()).collect();
        let found = lines.iter().filter_map(|it| Some(it["value"].as_str()?.to_owned()));
        (found.collect::<Vec<_>>(), lines.last().unwrap().clone())
    };
    let queries = [
        "key=k7",
        "key=k7&contains=1007",
        "key=k7&max_found=3",
        "key=K7&ignore_case=true",
        "key=k7&isolation=uncommitted",
        "key=none",
    ];
    let scanned = join_all(queries.map(search)).await;
    assert_eq!(scanned.iter().map(|it| it.0.len()).collect::<Vec<_>>(), [20, 2, 3, 20, 21, 0]);
    assert!(!cluster.data_dir(0).join("keys").exists());

    get(&client, "k7").await;
    let indexed = join_all(queries.map(search)).await;
    for ((query, scanned), indexed) in queries.iter().zip(&scanned).zip(&indexed) {
        assert_eq!((&scanned.0, &scanned.1["end"]), (&indexed.0, &indexed.1["end"]), "{query}");
    }
    let bytes = |results: &[(_, Value)]| results[0].1["scanned_bytes"].as_u64().unwrap();
    assert!(bytes(&indexed) * 10 < bytes(&scanned), "{indexed:?}");
    let rest = format!("key=k7&offsets={}", indexed[2].1["offsets"].as_str().unwrap());
    assert_eq!(search(&rest).await.0, scanned[0].0[3..]);
    cluster.stop().await;
}
