//! Triggers every row of the error table over HTTP, and checks the response against the row.

use crate::harness::embedded::{Client, Cluster, HttpServer, eventually};
use crate::harness::transactions::TransactionalProducer;
use protocol::batch::{BatchBuilder, Compression};
use protocol::{ErrorKind, WriteOutcome};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use server_broker::NotServed;
use server_core::transaction::TransactionalId;
use server_http::Limits;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const JSON: &str = "application/json";
const BATCHES: &str = "application/vnd.kafka.recordbatch.v2";

/// Errors that this test cannot trigger, each with the file and name of the test that does.
const TRIGGERED_ELSEWHERE: &[(ErrorKind, &str, &str)] = &[
    (ErrorKind::Internal, "server/http/src/middleware/guard.rs", "a_handler_panic_returns_500"),
    (
        ErrorKind::Unauthenticated,
        "tests/it/security/secured.rs",
        "an_authenticated_user_is_authorized_according_to_the_acls",
    ),
    (
        ErrorKind::NotAllowed,
        "tests/it/security/secured.rs",
        "an_authenticated_user_is_authorized_according_to_the_acls",
    ),
    (
        ErrorKind::UnknownCoding,
        "tests/it/http/contracts.rs",
        "a_key_honours_or_refuses_each_header",
    ),
    (
        ErrorKind::LockLost,
        "tests/it/queues/delivery.rs",
        "a_postponed_job_keeps_its_deliveries_and_loses_its_lock",
    ),
    (
        ErrorKind::UnknownKey,
        "tests/it/http/keys.rs",
        "a_write_takes_effect_only_if_its_condition_holds",
    ),
    (
        ErrorKind::VersionMismatch,
        "tests/it/http/keys.rs",
        "a_write_takes_effect_only_if_its_condition_holds",
    ),
    (
        ErrorKind::SplitKey,
        "tests/it/http/keys.rs",
        "a_key_is_found_in_any_partition_and_refused_in_two",
    ),
    (
        ErrorKind::UndecidedKey,
        "tests/it/http/keys.rs",
        "only_a_transaction_that_has_written_the_key_delays_it",
    ),
    (
        ErrorKind::Unconfirmed,
        "tests/it/http/defaults.rs",
        "a_poll_or_commit_that_confirms_nothing_is_refused_with_the_url_to_use",
    ),
    (
        ErrorKind::InvalidTransactionTimeout,
        "tests/it/kafka/transactions/coordinator.rs",
        "invalid_requests_are_rejected_and_change_nothing",
    ),
];

/// The errors that were observed, by error code.
#[derive(Default)]
struct ObservedErrors(BTreeMap<u32, ErrorKind>);

impl ObservedErrors {
    /// Sends a request that must fail with the error `kind`.
    async fn trigger(&mut self, kind: ErrorKind, request: RequestBuilder) -> Value {
        let (client, request) = request.build_split();
        let request = request.unwrap();
        let method = request.method().clone();
        self.check_response(kind, method, client.execute(request).await.unwrap()).await
    }

    /// Checks the status, headers and body of a response against the table row of `kind`.
    async fn check_response(
        &mut self,
        kind: ErrorKind,
        method: Method,
        response: reqwest::Response,
    ) -> Value {
        let path = response.url().path().to_owned();
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let text = response.text().await.unwrap();
        let context = format!("{kind:?}: {method} {path}: {status} {headers:?} {text}");
        let row = kind.row();
        assert_eq!(status, row.status, "{context}");
        assert_eq!(headers["content-type"], "application/json", "{context}");
        assert_eq!(headers.contains_key("retry-after"), row.retriable, "{context}");
        let body: Value = serde_json::from_str(&text).unwrap();
        self.check_body(kind, &body, method.is_safe());
        assert_eq!(headers["request-id"], body["request_id"].as_str().unwrap(), "{context}");
        body
    }

    fn check_body(&mut self, kind: ErrorKind, body: &Value, is_read: bool) {
        let row = kind.row();
        assert_eq!(body["error_code"], row.code, "{kind:?}: {body}");
        assert_eq!(body["retriable"], row.retriable, "{kind:?}: {body}");
        assert_eq!(body["kafka_error"], row.kafka, "{kind:?}: {body}");
        assert!(body["message"].as_str().is_some_and(|text| !text.is_empty()), "{kind:?}: {body}");
        let outcome = match row.outcome {
            _ if is_read => Value::Null,
            WriteOutcome::NotAppended => "not_appended".into(),
            WriteOutcome::Unknown => "unknown".into(),
        };
        assert_eq!(body["outcome"], outcome, "{kind:?}: {body}");
        self.0.insert(row.code, kind);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_error_in_the_error_table_can_be_triggered() {
    let mut observed = ObservedErrors::default();
    let mut cluster = Cluster::start(1).await;
    name_errors(&mut observed, &cluster.client(0)).await;
    body_errors(&mut observed, &cluster.client(0)).await;
    producer_errors(&mut observed, &cluster.client(0)).await;
    group_errors(&mut observed, &cluster.client(0)).await;
    queue_errors(&mut observed, &cluster.client(0)).await;
    transaction_errors(&mut observed, &cluster).await;
    limit_errors(&mut observed, &cluster).await;
    damaged_log_error(&mut observed, &mut cluster).await;
    cluster.stop().await;
    group_full_error(&mut observed).await;
    disk_full_error(&mut observed).await;
    unavailability_errors(&mut observed, Cluster::start(3).await).await;

    for (kind, file, test) in TRIGGERED_ELSEWHERE {
        let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        let text = std::fs::read_to_string(file).unwrap();
        assert!(text.contains(&format!("async fn {test}()")), "{test} no longer exists");
        observed.0.insert(kind.row().code, *kind);
    }
    let missing: Vec<_> =
        ErrorKind::ALL.iter().filter(|kind| !observed.0.contains_key(&kind.row().code)).collect();
    assert!(missing.is_empty(), "no case for: {missing:?}");
}

/// Triggers the errors for unknown resources, invalid names and invalid parameters.
async fn name_errors(observed: &mut ObservedErrors, client: &Client) {
    client
        .create_topic("t", json!({ "partitions": 2, "config": { "max.message.bytes": "2048" } }))
        .await;
    client.create_topic("keyed", json!({ "config": { "cleanup.policy": "compact" } })).await;
    let records = "/v1/topics/t/partitions/0/records";
    let compacted = "/v1/topics/keyed/partitions/0";
    let cluster = client.json("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned();
    let v3 = format!("/v3/clusters/{cluster}");
    let put = |path: &str, body: Value| client.request(Method::PUT, path).json(&body);
    let events = |path: &str| client.get(path).header("accept", "text/event-stream");
    let rows = [
        (ErrorKind::InvalidRequest, client.get(&format!("{records}?offset=newest"))),
        (ErrorKind::InvalidRequest, client.get(&format!("{records}?ofset=1"))),
        (ErrorKind::InvalidRequest, client.get(&format!("{records}?wait_ms=30001"))),
        (ErrorKind::InvalidRequest, client.get("/v1/topics/t/partitions/x/records")),
        (ErrorKind::InvalidRequest, client.get("/v1/topics/%ff")),
        (ErrorKind::InvalidSettings, put("/v1/topics/u", json!({ "partitions": 0 }))),
        (ErrorKind::InvalidSettings, put("/v1/topics/u", json!({ "config": { "flush.ms": "x" } }))),
        (
            ErrorKind::InvalidReplicationFactor,
            put("/v1/topics/u", json!({ "replication_factor": 2 })),
        ),
        (ErrorKind::InvalidTopic, put("/v1/topics/a%20b", json!({}))),
        (
            ErrorKind::InvalidTimestamp,
            client.post(records, JSON, r#"{"records":[{"timestamp":1700000000000000}]}"#),
        ),
        (ErrorKind::WrongHost, client.get("/v1/topics").header("host", "evil.example")),
        (
            ErrorKind::ForeignOrigin,
            put("/v1/topics/u", json!({})).header("origin", "http://evil.example"),
        ),
        (ErrorKind::InvalidSettings, put("/v1/topics/u", json!({ "config": { "flush.days": 1 } }))),
        (ErrorKind::NotFound, client.get("/v1/tropics")),
        (ErrorKind::NotFound, client.get("/v1/topics/")),
        (ErrorKind::UnknownTopic, client.get("/v1/topics/none")),
        (ErrorKind::UnknownTopic, client.get("/topics/none")),
        (ErrorKind::UnknownPartition, client.get("/v1/topics/t/partitions/2/records")),
        (ErrorKind::UnknownPartition, client.get("/topics/t/partitions/2")),
        (ErrorKind::UnknownBroker, client.get(&format!("{v3}/brokers/9"))),
        (ErrorKind::UnknownCluster, client.get("/v3/clusters/nobody/topics")),
        (ErrorKind::UnknownSetting, client.get(&format!("{v3}/topics/t/configs/flush.days"))),
        (ErrorKind::MethodNotAllowed, client.request(Method::DELETE, "/v1/cluster")),
        (ErrorKind::NotAcceptable, client.get(records).header("accept", "text/html")),
        (ErrorKind::NotAcceptable, client.get(&format!("{records}?follow=true"))),
        (ErrorKind::InvalidRequest, events(records).header("last-event-id", "0-12")),
        (ErrorKind::InvalidRequest, events(&format!("{records}?last_event_id=1:12"))),
        (ErrorKind::OffsetOutOfRange, events(records).header("last-event-id", "0:12")),
        (ErrorKind::TopicExists, put("/v1/topics/t", json!({ "partitions": 3 }))),
        (
            ErrorKind::PolicyViolation,
            client.post(&format!("{compacted}/trim"), JSON, r#"{"offset":0}"#),
        ),
        (
            ErrorKind::InvalidRecord,
            client.post("/v1/topics/keyed/records", JSON, r#"{"records":[{"value":1}]}"#),
        ),
    ];
    for (kind, request) in rows {
        observed.trigger(kind, request).await;
    }
    let body = observed
        .trigger(ErrorKind::OffsetOutOfRange, client.get(&format!("{records}?offset=7")))
        .await;
    assert_eq!((&body["log_start_offset"], &body["high_watermark"]), (&json!(0), &json!(0)));
}

/// Triggers the errors for group members and offset commits.
async fn group_errors(observed: &mut ObservedErrors, client: &Client) {
    let join = |body: Value| client.request(Method::POST, "/v1/groups/g/members").json(&body);
    let put = |body: Value| client.request(Method::PUT, "/v1/groups/g/offsets").json(&body);
    for instance in ["once", "again"] {
        let body = json!({ "topics": ["t"], "member_id": instance, "instance_id": "static" });
        assert_eq!(join(body).send().await.unwrap().status(), 201);
    }
    let offset = json!({ "topic": "t", "partition": 0, "offset": 0 });
    let long_name = "x".repeat(256);
    let instance = |body: Value| client.request(Method::POST, "/consumers/g").json(&body);
    let consumer = "/consumers/g/instances/c";
    let post_to_instance = |path: &str, body: Value| {
        client.request(Method::POST, &format!("{consumer}/{path}")).json(&body)
    };
    assert_eq!(instance(json!({ "name": "c" })).send().await.unwrap().status(), 200);
    let rows = [
        (ErrorKind::InvalidGroup, client.get(&format!("/v1/groups/{long_name}"))),
        (ErrorKind::UnknownGroup, client.get("/v1/groups/none")),
        (ErrorKind::UnknownGroup, client.get("/v1/groups/none/lag")),
        (ErrorKind::UnknownMember, client.get("/v1/groups/g/members/none/records")),
        (ErrorKind::UnknownMember, client.get("/consumers/none/instances/none/records")),
        (ErrorKind::MemberExists, join(json!({ "member_id": "again", "topics": ["t"] }))),
        (ErrorKind::MemberExists, instance(json!({ "name": "c" }))),
        (ErrorKind::FencedInstance, client.get("/v1/groups/g/members/once/records")),
        (
            ErrorKind::StaleGeneration,
            put(json!({ "offsets": [offset], "member_id": "again", "generation": 77 })),
        ),
        (ErrorKind::NotOwner, put(json!({ "offsets": [offset], "member_id": "c" }))),
        (ErrorKind::GroupNotEmpty, client.request(Method::DELETE, "/v1/groups/g")),
        (ErrorKind::InvalidRequest, join(json!({ "session_timeout_ms": 1 }))),
        (ErrorKind::InvalidRequest, join(json!({ "topic_pattern": "(" }))),
        (ErrorKind::InvalidRequest, join(json!({ "topics": [], "topic_pattern": "a" }))),
        (ErrorKind::InvalidRequest, join(json!({ "assignor": "fair" }))),
        (ErrorKind::InvalidRequest, client.get("/v1/groups/g/records")),
        (ErrorKind::InvalidRequest, client.get("/v1/groups/g/records?topics=t&max_records=0")),
        (
            ErrorKind::NotAcceptable,
            client
                .get(&format!("{consumer}/records"))
                .header("accept", "application/vnd.kafka.json.v2+json"),
        ),
        (ErrorKind::IllegalState, client.get(&format!("{consumer}/records"))),
        (ErrorKind::InvalidConsumer, instance(json!({ "format": "xml" }))),
        (ErrorKind::InvalidConsumer, instance(json!({ "auto.commit.enable": "maybe" }))),
        (ErrorKind::InvalidConsumer, instance(json!({ "fetch.min.bytes": "all" }))),
        (
            ErrorKind::UnknownTopic,
            put(json!({ "offsets": [{ "topic": "none", "partition": 0, "offset": 0 }] })),
        ),
    ];
    for (kind, request) in rows {
        observed.trigger(kind, request).await;
    }
    assert_eq!(
        post_to_instance("subscription", json!({ "topics": ["t"] })).send().await.unwrap().status(),
        204
    );
    let assigned = json!({ "partitions": [{ "topic": "t", "partition": 0 }] });
    observed.trigger(ErrorKind::IllegalState, post_to_instance("assignments", assigned)).await;
}

/// Joins members with subscriptions of 250 KB each until the group is full, at about 48 members.
async fn group_full_error(observed: &mut ObservedErrors) {
    // A coordinator stores its whole state with each segment. With the harness's small segments,
    // that would be 12 MiB for every fourth join, and a busy machine would not keep up.
    let cluster = Cluster::start_with(1, |config| config.segment_bytes = 64 << 20).await;
    let client = cluster.client(0);
    let topics: Vec<String> = (0..1000).map(|index| format!("{index:0249}")).collect();
    let join = |index: usize| {
        let id = format!("wide-{index}");
        // Without a long session, a busy machine would expire the first member before the last
        // joins.
        let body = json!({ "topics": topics, "member_id": id, "session_timeout_ms": 1_800_000 });
        client.request(Method::POST, "/v1/groups/wide/members").json(&body)
    };
    let mut members = 0;
    while join(members).send().await.unwrap().status() == 201 {
        members += 1;
    }
    assert!(members > 20, "{members}");
    observed.trigger(ErrorKind::GroupFull, join(members)).await;
    for index in 0..members {
        let path = format!("/v1/groups/wide/members/wide-{index}");
        assert_eq!(client.request(Method::DELETE, &path).send().await.unwrap().status(), 204);
    }
    cluster.stop().await;
}

/// Triggers the errors for invalid request bodies.
async fn body_errors(observed: &mut ObservedErrors, client: &Client) {
    let records = "/v1/topics/t/partitions/0/records";
    let oversized = format!(r#"{{"records":[{{"value":"{}"}}]}}"#, "x".repeat(3000));
    let mut builder = BatchBuilder::new();
    builder.push(0, None, Some(b"value"), []);
    let mut damaged = builder.finish(Compression::None).into_bytes().to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let rows = [
        (ErrorKind::MalformedJson, client.post(records, JSON, "{\"records\":\n[{]}")),
        (ErrorKind::MalformedJson, client.post(records, JSON, r#"{"records":[{"valve":1}]}"#)),
        (ErrorKind::MalformedJson, client.post(records, "application/x-ndjson", "{}\n{\"value\"")),
        (ErrorKind::InvalidRequest, client.post(records, JSON, r#"{"records":[]}"#)),
        (ErrorKind::CorruptBatch, client.post(records, BATCHES, damaged)),
        (ErrorKind::CorruptBatch, client.post(records, BATCHES, "not a batch")),
        (ErrorKind::RecordTooLarge, client.post(records, JSON, oversized)),
        (ErrorKind::UnsupportedType, client.post(records, "text/plain", "x")),
        (ErrorKind::UnsupportedType, client.post("/v1/topics/t/records", BATCHES, "x")),
        (
            ErrorKind::UnsupportedType,
            client.post(records, JSON, "x").header("content-encoding", "br"),
        ),
        (
            ErrorKind::NotConvertible,
            client.post(
                "/topics/t",
                "application/vnd.kafka.binary.v2+json",
                r#"{"records":[{"value":"?"}]}"#,
            ),
        ),
        (
            ErrorKind::EndMoved,
            client.post(records, "application/octet-stream", "x").header("if-match", "\"41\""),
        ),
    ];
    for (kind, request) in rows {
        observed.trigger(kind, request).await;
    }
    let body = observed
        .trigger(ErrorKind::MalformedJson, client.post(records, JSON, "{\"records\":\n[{]}"))
        .await;
    assert!(body["message"].as_str().unwrap().contains("line 2 column 3"), "{body}");
    // None of these requests appended a record.
    assert_eq!(client.json(records).await["high_watermark"], 0);
}

/// Triggers the errors for idempotent producers.
async fn producer_errors(observed: &mut ObservedErrors, client: &Client) {
    let records = "/v1/topics/t/partitions/1/records";
    let one_record = r#"{"records":[{"value":"x"}]}"#;
    let produce = |epoch: &'static str, seq: &'static str| {
        let request = client.post(records, JSON, one_record).header("producer-id", "p");
        request.header("producer-epoch", epoch).header("producer-seq", seq)
    };
    assert_eq!(produce("4", "0").send().await.unwrap().status(), 200);
    let gap = produce("4", "7").send().await.unwrap();
    assert_eq!(gap.headers()["producer-expected-seq"], "1");
    let body = observed.trigger(ErrorKind::OutOfOrderSequence, produce("4", "7")).await;
    assert_eq!(body["expected_seq"], 1);
    let fenced = produce("3", "1").send().await.unwrap();
    assert_eq!(fenced.headers()["producer-epoch"], "4");
    let body = observed.trigger(ErrorKind::ProducerFenced, produce("3", "1")).await;
    assert_eq!(body["producer_epoch"], 4);
    let keyed =
        |body: &'static str| client.post(records, JSON, body).header("idempotency-key", "k");
    assert_eq!(keyed(one_record).send().await.unwrap().status(), 200);
    observed.trigger(ErrorKind::KeyReused, keyed(r#"{"records":[{"value":"x"},{}]}"#)).await;
    for invalid in
        [produce("4", "x"), client.post(records, JSON, one_record).header("producer-seq", "0")]
    {
        observed.trigger(ErrorKind::InvalidRequest, invalid).await;
    }
    // Only the acknowledged records were appended.
    assert_eq!(client.json(records).await["high_watermark"], 2);
}

/// Triggers the errors for transactional ids, and for offsets that an open transaction holds.
async fn transaction_errors(observed: &mut ObservedErrors, cluster: &Cluster) {
    let client = cluster.client(0);
    let abort = |id: &str| client.request(Method::POST, &format!("/v1/transactions/{id}/abort"));
    let mut producer = TransactionalProducer::start(cluster, "p").await;
    observed.trigger(ErrorKind::UnknownTransaction, client.get("/v1/transactions/none")).await;
    observed.trigger(ErrorKind::UnknownTransaction, abort("none")).await;
    observed.trigger(ErrorKind::InvalidTransactionState, abort("p")).await;
    producer.send_offset("pending", "t", 0, 0).await;
    let offsets = client.get("/v1/groups/pending/offsets?partitions=t:0");
    observed.trigger(ErrorKind::UnstableOffsets, offsets).await;
    producer.abort().await;

    let record = json!({ "topic": "keyed", "key": "k", "value": "x".repeat(100_000) });
    let mut timeouts = (1..50).cycle();
    let body = eventually("a transaction times out before its commit", async || {
        let path = format!("/v1/transactions?timeout_ms={}", timeouts.next().unwrap());
        let request = client.request(Method::POST, &path).json(&json!({ "records": [record] }));
        let body: Value = request.send().await.unwrap().json().await.unwrap();
        (body["error_code"] == ErrorKind::TransactionAborted.row().code).then_some(body)
    })
    .await;
    observed.check_body(ErrorKind::TransactionAborted, &body, false);
}

/// Triggers the error for a transactional id whose previous transaction cannot end, because one of
/// its partitions is on the stopped node. The broker is called directly, because the HTTP and Kafka
/// handlers translate this error.
async fn concurrent_transactions_error(observed: &mut ObservedErrors, cluster: &Cluster, id: &str) {
    let id = TransactionalId::new(id).unwrap();
    let kind = ErrorKind::ConcurrentTransactions;
    let mut nodes = [0, 2].into_iter().cycle();
    eventually("the coordinator waits for the marker", async || {
        let transactions = cluster.broker(nodes.next().unwrap()).transactions();
        let result = Box::pin(transactions.init_producer(&id, 60_000, None)).await;
        matches!(result, Err(NotServed::Failed(error)) if error.kind == kind).then_some(())
    })
    .await;
    observed.0.insert(kind.row().code, kind);
}

/// Triggers the errors for exceeding the limits of the HTTP server.
async fn limit_errors(observed: &mut ObservedErrors, cluster: &Cluster) {
    let server = HttpServer::start(
        cluster.broker(0),
        Limits {
            body_bytes_max: 1000,
            inflated_bytes_max: 2000,
            header_bytes_max: 4000,
            follows_max: 0,
            ..Limits::DEFAULT
        },
    )
    .await;
    let client = server.client();
    let records = "/v1/topics/t/partitions/0/records";
    let octets = "application/octet-stream";
    observed.trigger(ErrorKind::BodyTooLarge, client.post(records, octets, vec![0; 1001])).await;
    let bomb = zstd::encode_all(&[0_u8; 2001][..], 1).unwrap();
    let request = client.post(records, octets, bomb).header("content-encoding", "zstd");
    observed.trigger(ErrorKind::InflatedTooLarge, request).await;
    let request = client.get("/livez").header("x-long", "x".repeat(4000));
    observed.trigger(ErrorKind::HeadersTooLarge, request).await;
    slow_request_error(observed, cluster).await;

    let request = client.get(&format!("{records}?follow=true"));
    observed.trigger(ErrorKind::Busy, request.header("accept", "application/x-ndjson")).await;

    // A fetch is waiting for records when the server shuts down.
    let fetch = client.get(&format!("{records}?wait_ms=30000")).send();
    let shutdown = async {
        eventually("the fetch is waiting", async || {
            let metrics = client.get("/metrics").send().await.unwrap().text().await.unwrap();
            metrics.contains("ottla_http_requests_in_flight 2").then_some(())
        })
        .await;
        server.shutdown.cancel();
    };
    let ((), response) = tokio::join!(shutdown, fetch);
    let response = response.unwrap();
    assert_eq!(response.status(), ErrorKind::ShuttingDown.row().status);
    assert!(response.headers().contains_key("retry-after"));
    observed.check_body(ErrorKind::ShuttingDown, &response.json().await.unwrap(), true);
    server.stop().await;
}

/// Triggers the error for a request body that stalls.
async fn slow_request_error(observed: &mut ObservedErrors, cluster: &Cluster) {
    let limits = Limits { body_pause_max: Duration::from_millis(100), ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let headers = "POST /v1/topics/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-length: 100\r\n\
                content-type: application/json\r\n\r\n{";
    stream.write_all(headers.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 408 "), "{response}");
    let (headers, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(headers.contains("connection: close"), "{headers}");
    observed.check_body(ErrorKind::SlowRequest, &serde_json::from_str(body).unwrap(), false);
    server.stop().await;
}

/// Triggers the error for a partition whose log has a corrupt byte in the middle.
async fn damaged_log_error(observed: &mut ObservedErrors, cluster: &mut Cluster) {
    let client = cluster.client(0);
    client.create_topic("damaged", json!({})).await;
    for _ in 0..20 {
        let response = client.produce("damaged", &["0123456789".repeat(50).as_str()]).await;
        assert_eq!(response.status(), 200);
    }
    cluster.stop_node(0).await;
    // Only this topic's log is that long.
    let mut logs = Vec::new();
    for group in std::fs::read_dir(cluster.data_dir(0).join("segments")).unwrap() {
        for file in std::fs::read_dir(group.unwrap().path()).unwrap() {
            logs.push(file.unwrap().path());
        }
    }
    let damaged = logs.iter().find(|log| {
        let bytes = std::fs::read(log).unwrap();
        bytes.windows(500).any(|window| window == "0123456789".repeat(50).as_bytes())
    });
    let damaged = damaged.expect("the records are on the disk");
    let mut bytes = std::fs::read(damaged).unwrap();
    let position =
        bytes.windows(500).position(|window| window == "0123456789".repeat(50).as_bytes());
    bytes[position.unwrap() + 100] ^= 1;
    std::fs::write(damaged, bytes).unwrap();

    cluster.start_node(0).await;
    let client = cluster.client(0);
    let broker = cluster.broker(0).clone();
    eventually("the metadata is back", async || {
        broker.cluster().topics().is_ok_and(|topics| topics.len() == 3).then_some(())
    })
    .await;
    eventually("the replica is known to be broken", async || {
        let health = client.json("/v1/cluster/health").await;
        (!health["broken"].as_array().unwrap().is_empty()).then_some(())
    })
    .await;
    // The partition still accepts writes, so only a read of the lost batch fails for good.
    let read = || client.get("/v1/topics/damaged/partitions/0/records?offset=0");
    eventually("the loss is confirmed", async || {
        (read().send().await.ok()?.status() == 500).then_some(())
    })
    .await;
    observed.trigger(ErrorKind::PartitionBroken, read()).await;
    // Other partitions still work.
    assert_eq!(client.produce("t", &["still here"]).await.status(), 200);
}

/// Triggers the error for a full disk, using a free space threshold that no disk meets.
async fn disk_full_error(observed: &mut ObservedErrors) {
    let mut cluster = Cluster::prepare(1, |config| config.disk_full_bytes = Some(u64::MAX));
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    let client = cluster.client(0);
    client.create_topic("full", json!({})).await;
    let path = "/v1/topics/full/partitions/0/records";
    let body =
        observed.trigger(ErrorKind::DiskFull, client.post(path, JSON, r#"{"records":[{}]}"#)).await;
    let message = body["message"].as_str().unwrap();
    assert!(message.starts_with("full-0: the disk of broker 1 is full: "), "{message}");
    cluster.stop().await;
}

/// Triggers the errors of queues.
async fn queue_errors(observed: &mut ObservedErrors, client: &Client) {
    let put = |path: &str, body: Value| client.request(Method::PUT, path).json(&body);
    observed.trigger(ErrorKind::UnknownQueue, client.get("/v1/queues/jobs")).await;
    put("/v1/queues/jobs", json!({ "topics": [] })).send().await.unwrap();
    let ack = client.post("/v1/queues/jobs/ack", JSON, r#"{"receipts":["x"]}"#);
    observed.trigger(ErrorKind::InvalidReceipt, ack).await;
    let offsets = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 0 }] });
    put("/v1/groups/taken/offsets", offsets).send().await.unwrap();
    observed
        .trigger(ErrorKind::WrongGroupType, put("/v1/queues/taken", json!({ "topics": [] })))
        .await;
}

/// Triggers the errors for unavailable brokers.
async fn unavailability_errors(observed: &mut ObservedErrors, mut cluster: Cluster) {
    let client = cluster.client(2);
    client.create_topic("three", json!({ "partitions": 6, "replication_factor": 3 })).await;
    client.create_topic("one", json!({ "partitions": 6, "replication_factor": 1 })).await;
    let replicated = client.json("/v1/topics/three").await;
    let unreplicated = client.json("/v1/topics/one").await;
    let is_local = |partition: &&Value| partition["leader"] == 3;
    let local = replicated["partitions"].as_array().unwrap().iter().find(is_local);
    let local = local.expect("leaders are spread")["partition"].clone();
    let remote = unreplicated["partitions"].as_array().unwrap().iter().find(|p| p["leader"] == 2);
    let remote = remote.expect("replicas are spread")["partition"].clone();

    client.create_topic("all", json!({ "config": { "min.insync.replicas": "3" } })).await;
    let min_isr_path = "/v1/topics/all/partitions/0/records";
    let produce = || client.post(min_isr_path, JSON, r#"{"records":[{}]}"#);
    eventually("all replicas are in sync", async || {
        (produce().send().await.unwrap().status() == 200).then_some(())
    })
    .await;

    let response = eventually("a write times out after it was proposed", async || {
        let path = format!("/v1/topics/three/partitions/{local}/records?timeout_ms=1");
        let request = client.post(&path, "application/octet-stream", vec![7; 500_000]);
        let response = request.send().await.unwrap();
        (response.status() == ErrorKind::OutcomeUnknown.row().status).then_some(response)
    })
    .await;
    observed.check_response(ErrorKind::OutcomeUnknown, Method::POST, response).await;

    let mut producer = TransactionalProducer::start(&cluster, "blocked").await;
    producer.produce("one", remote.as_i64().unwrap().try_into().unwrap(), &["open"]).await;

    cluster.stop_node(1).await;
    eventually("the leader has too few in-sync replicas", async || {
        let body: Value = produce().send().await.unwrap().json().await.unwrap();
        (body["error_code"] == ErrorKind::NotEnoughReplicas.row().code).then_some(())
    })
    .await;
    let body = observed.trigger(ErrorKind::NotEnoughReplicas, produce()).await;
    assert!(body["message"].as_str().unwrap().contains("2 replicas are in sync"), "{body}");
    let leader_acks =
        client.post(&format!("{min_isr_path}?acks=leader"), JSON, r#"{"records":[{}]}"#);
    assert_eq!(leader_acks.send().await.unwrap().status(), 200, "acks=leader ignores the minimum");
    let path = format!("/v1/topics/one/partitions/{remote}/records");
    let request = client.post(&format!("{path}?timeout_ms=500"), JSON, r#"{"records":[{}]}"#);
    observed.trigger(ErrorKind::BrokerUnavailable, request).await;

    // One record goes to an available broker, and the other to the stopped broker.
    let local_unreplicated =
        unreplicated["partitions"].as_array().unwrap().iter().find(|p| p["leader"] == 3);
    let local_unreplicated = local_unreplicated.expect("replicas are spread")["partition"].clone();
    let records = json!([{ "partition": remote }, { "partition": local_unreplicated }]);
    let request = client.request(Method::POST, "/v1/topics/one/records?timeout_ms=500");
    let response = request.json(&json!({ "records": records })).send().await.unwrap();
    assert_eq!(response.status(), 500);
    let body: Value = response.json().await.unwrap();
    let partly = ErrorKind::PartlyAppended;
    assert!(body["error_code"] == partly.row().code && body["retriable"] == true, "{body}");
    observed.0.insert(partly.row().code, partly);
    assert_eq!(body["offsets"][1], json!({ "partition": local_unreplicated, "offset": 0 }));
    let rejected = &body["offsets"][0];
    assert_eq!((&rejected["partition"], &rejected["offset"]), (&remote, &Value::Null));
    assert_eq!(rejected["error_code"], ErrorKind::BrokerUnavailable.row().code);
    assert_eq!(rejected["outcome"], "not_appended");

    concurrent_transactions_error(observed, &cluster, "blocked").await;

    // Without a quorum, the leader cannot confirm its leadership, and soon loses it.
    let local_path = format!("/v1/topics/three/partitions/{local}/records");
    let stopping = cluster.servers[0].take().unwrap().shutdown();
    stopping.await.unwrap();
    observed
        .trigger(ErrorKind::ReadTimedOut, client.get(&format!("{local_path}?read=linearizable")))
        .await;
    // The remaining leader considers itself the leader until its lease expires.
    let body = eventually("the metadata has no leader", async || {
        let request = client.request(Method::PUT, "/v1/topics/new?timeout_ms=500").json(&json!({}));
        let body: Value = request.send().await.unwrap().json().await.unwrap();
        (body["error_code"] == ErrorKind::NotReady.row().code).then_some(body)
    })
    .await;
    observed.check_body(ErrorKind::NotReady, &body, false);
    let body = eventually("the leader detects that it lost its leadership", async || {
        let request =
            client.post(&format!("{local_path}?timeout_ms=500"), JSON, r#"{"records":[{}]}"#);
        let body: Value = request.send().await.unwrap().json().await.unwrap();
        (body["error_code"] == ErrorKind::NoLeader.row().code).then_some(body)
    })
    .await;
    observed.check_body(ErrorKind::NoLeader, &body, false);
    cluster.stop().await;
}
