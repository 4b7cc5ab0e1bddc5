//! Setting quotas through the Kafka protocol, and throttling of Kafka clients.

use crate::harness::embedded::{Cluster, eventually};
use crate::kafka::Connection;
use protocol::kafka::{self as api, Double, ErrorCode};
use reqwest::{Method, StatusCode};
use serde_json::json;

/// Sets one limit of an entity, and returns the error code and message.
pub(super) async fn alter_quota(
    connection: &mut Connection,
    entity_type: &str,
    entity_name: Option<&str>,
    key: &str,
    limit: f64,
) -> (ErrorCode, String) {
    use api::alter_client_quotas::{EntityData, EntryData, OpData, Request};
    let entity = EntityData {
        entity_type: entity_type.to_owned(),
        entity_name: entity_name.map(str::to_owned),
    };
    let change = OpData { key: key.to_owned(), value: Double::from(limit), remove: false };
    let entry = EntryData { entity: vec![entity], ops: vec![change] };
    let request = Request { entries: vec![entry], validate_only: false };
    let result = connection.call(1, &request).await.entries.remove(0);
    (ErrorCode(result.error_code), result.error_message.unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn alter_client_quotas_accepts_every_kafka_quota() {
    let cluster = Cluster::start(1).await;
    let mut connection = Connection::to_node(&cluster, 0).await;
    for (entity_type, entity_name, key) in [
        ("user", Some("alice"), "producer_byte_rate"),
        ("user", Some("alice"), "consumer_byte_rate"),
        ("user", Some("alice"), "request_percentage"),
        ("client-id", None, "controller_mutation_rate"),
        ("ip", Some("10.0.0.1"), "connection_creation_rate"),
    ] {
        let (error, message) =
            alter_quota(&mut connection, entity_type, entity_name, key, 5000.0).await;
        assert_eq!(error, ErrorCode::NONE, "{key}: {message}");
    }
    for (entity_type, entity_name, key, value, expected) in [
        ("ip", Some("10.0.0.1"), "producer_byte_rate", 5000.0, "connection_creation_rate"),
        ("ip", Some("a.example"), "connection_creation_rate", 1.0, "a.example"),
        ("user", Some("alice"), "connection_creation_rate", 1.0, "ip"),
        ("user", Some("alice"), "producer_byte_rate", 5000.5, "whole number"),
        ("user", Some("alice"), "request_percentage", 0.0001, "three decimals"),
        ("user", Some("alice"), "request_percentage", 0.0, "minimum is 0.001"),
        ("user", Some("alice"), "leader_rate", 1.0, "request_percentage"),
        ("topic", Some("t"), "producer_byte_rate", 5000.0, "client-id"),
    ] {
        let (error, message) =
            alter_quota(&mut connection, entity_type, entity_name, key, value).await;
        assert_eq!(error, ErrorCode::INVALID_REQUEST, "{entity_type} {entity_name:?} {key}");
        assert!(message.contains(expected), "{entity_type} {entity_name:?} {key}: {message}");
    }
    let described = connection.call(1, &api::describe_client_quotas::Request::default()).await;
    let rows = described.entries.unwrap().into_iter().map(|entry| {
        let components = entry.entity.into_iter().map(|it| (it.entity_type, it.entity_name));
        let limits = entry.values.into_iter().map(|it| (it.key, f64::from(it.value)));
        (components.collect::<Vec<_>>(), limits.collect::<Vec<_>>())
    });
    let text = |text: &str| text.to_owned();
    let client = text("client-id");
    let address = text("ip");
    let alice = Some(text("alice"));
    let limits = |names: &[&str]| names.iter().map(|name| (text(name), 5000.0)).collect::<Vec<_>>();
    assert_eq!(
        rows.collect::<Vec<_>>(),
        [
            (vec![(address, Some(text("10.0.0.1")))], limits(&["connection_creation_rate"])),
            (vec![(client, None)], limits(&["controller_mutation_rate"])),
            (
                vec![(text("user"), alice)],
                limits(&["producer_byte_rate", "consumer_byte_rate", "request_percentage"])
            ),
        ]
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_creates_too_many_partitions_is_temporarily_rejected() {
    let cluster = Cluster::start(1).await;
    let mut admin = Connection::to_node(&cluster, 0).await;
    assert_eq!(
        alter_quota(&mut admin, "client-id", None, "controller_mutation_rate", 1.0).await.0,
        ErrorCode::NONE
    );
    // Use a new connection for each request, because a throttled connection is muted until its
    // throttle time ends.
    let create = async |version: i16, name: &str, partitions: i32| {
        use api::create_topics::{CreatableTopic, Request};
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: 1,
            ..Default::default()
        };
        let request = Request { topics: vec![topic], ..Default::default() };
        let response = Connection::to_node(&cluster, 0).await.call(version, &request).await;
        (ErrorCode(response.topics[0].error_code), response.throttle_time_ms)
    };
    // A request that is rejected for another reason does not count towards the quota.
    assert_eq!(create(7, "wrong/name", 500).await, (ErrorCode::INVALID_TOPIC_EXCEPTION, 0));
    // One request may exceed the burst allowance of eleven partitions.
    let (error, throttle_time_ms) = create(7, "first", 100).await;
    assert_eq!(error, ErrorCode::NONE);
    assert!(throttle_time_ms > 10_000, "{throttle_time_ms}");
    let (error, throttle_time_ms) = create(7, "second", 1).await;
    assert_eq!(error, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    assert!(throttle_time_ms > 10_000, "{throttle_time_ms}");
    // Older API versions lack that error, so the request is served and the next one is delayed.
    let (error, throttle_time_ms) = create(5, "third", 1).await;
    assert_eq!(error, ErrorCode::NONE);
    assert!(throttle_time_ms > 10_000, "{throttle_time_ms}");

    // The quota also applies over HTTP.
    let http = cluster.client(0);
    let quota = json!({ "user": "*", "controller_mutation_rate": 1 });
    assert_eq!(
        http.request(Method::PUT, "/v1/quotas").json(&quota).send().await.unwrap().status(),
        StatusCode::OK
    );
    let created = http
        .request(Method::PUT, "/v1/topics/fourth")
        .json(&json!({ "partitions": 100 }))
        .send()
        .await;
    assert_eq!(created.unwrap().status(), StatusCode::CREATED);
    for rejected in [
        http.request(Method::PUT, "/v1/topics/fifth").json(&json!({})),
        http.request(Method::DELETE, "/v1/topics/first"),
    ] {
        let rejected = rejected.send().await.unwrap();
        assert_eq!(rejected.status(), StatusCode::TOO_MANY_REQUESTS);
        let retry_after: u64 = rejected.headers()["retry-after"].to_str().unwrap().parse().unwrap();
        assert!(retry_after > 10, "{retry_after}");
    }
    let dry_run = http
        .request(Method::PUT, "/v1/topics/fourth")
        .json(&json!({ "validate_only": true }))
        .send()
        .await;
    assert_ne!(dry_run.unwrap().status(), StatusCode::TOO_MANY_REQUESTS, "nothing is created");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_over_its_request_or_connection_rate_quota_is_throttled() {
    let cluster = Cluster::start(1).await;
    let mut admin = Connection::to_node(&cluster, 0).await;
    assert_eq!(
        alter_quota(&mut admin, "client-id", None, "request_percentage", 1.0).await.0,
        ErrorCode::NONE
    );
    let mut client = Connection::to_node(&cluster, 0).await;
    eventually("the requests exceed the quota of 1% of the time", async || {
        let metadata = api::metadata::Request { topics: None, ..Default::default() };
        for _ in 0..100 {
            if client.call(9, &metadata).await.throttle_time_ms > 0 {
                return Some(());
            }
        }
        None
    })
    .await;

    assert_eq!(
        alter_quota(&mut admin, "ip", None, "connection_creation_rate", 1.0).await.0,
        ErrorCode::NONE
    );
    eventually("a connection above the rate quota is closed", async || {
        let is_served = Connection::to_node(&cluster, 0).await.is_served().await;
        (!is_served).then_some(())
    })
    .await;
    cluster.stop().await;
}
