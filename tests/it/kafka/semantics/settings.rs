//! Topic settings accept the values that Kafka accepts, on every interface.

use super::requests::creatable_topic;
use crate::harness::broker::deadline;
use crate::harness::embedded::Cluster;
use crate::kafka::Connection;
use protocol::kafka::{ErrorCode, alter_configs, incremental_alter_configs as alter};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const TOPIC: i8 = 2;

/// Name, requested value, and the value that Kafka clients read back.
const ACCEPTED: &[(&str, &str, Option<&str>)] = &[
    ("cleanup.policy", "compact, delete", Some("compact, delete")),
    ("cleanup.policy", "", Some("")),
    ("retention.ms", " 1000", Some(" 1000")),
    ("retention.bytes", "-2", Some("-2")),
    ("max.message.bytes", "10485760", Some("10485760")),
    ("flush.ms", "12345678", Some("12345678")),
    ("max.compaction.lag.ms", "100", Some("100")),
    ("min.compaction.lag.ms", "50", Some("50")),
    ("unclean.leader.election.enable", "False", Some("False")),
    ("segment.jitter.ms", "10", Some("10")),
    ("errors.deadletterqueue.group.enable", "true", Some("true")),
    ("max.decompressed.message.bytes", "2000000", Some("2000000")),
    ("acks.one.policy", "leader", Some("leader")),
];

async fn alter_config(kafka: &mut Connection, name: &str, operation: i8, value: &str) -> ErrorCode {
    let config = alter::AlterableConfig {
        name: name.to_owned(),
        config_operation: operation,
        value: Some(value.to_owned()),
    };
    let resource = alter::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "t".to_owned(),
        configs: vec![config],
    };
    let request = alter::Request { resources: vec![resource], validate_only: false };
    ErrorCode(kafka.call(1, &request).await.responses[0].error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_interface_reports_a_value_as_it_was_declared() {
    let cluster = Cluster::start(1).await;
    let http = cluster.client(0);
    let mut kafka = Connection::to_node(&cluster, 0).await;
    let cluster_id = cluster.broker(0).cluster().view().cluster_id;
    http.create_topic("t", json!({})).await;
    http.create_topic("v3", json!({})).await;
    for (index, (name, value, stored)) in ACCEPTED.iter().enumerate() {
        let kafka_topic = format!("kafka-{index}");
        let http_topic = format!("http-{index}");
        let created = kafka.create_topic(creatable_topic(&kafka_topic, &[(name, value)])).await;
        assert_eq!(created.error_code, 0, "{:?}", created.error_message);
        assert_eq!(alter_config(&mut kafka, name, 0, value).await, ErrorCode::NONE, "{name}");

        let settings = json!({ "config": { *name: value } });
        http.create_topic(&http_topic, settings.clone()).await;
        let repeated =
            http.request(Method::PUT, &format!("/v1/topics/{http_topic}")).json(&settings);
        assert_eq!(repeated.send().await.unwrap().status(), StatusCode::OK, "{name} is idempotent");
        let path = format!("/v3/clusters/{cluster_id}/topics/v3/configs/{name}");
        let altered = http.request(Method::PUT, &path).json(&json!({ "value": value }));
        assert_eq!(altered.send().await.unwrap().status(), StatusCode::NO_CONTENT, "{name}");

        for topic in [&kafka_topic, &http_topic, "t", "v3"] {
            assert_eq!(kafka.setting(TOPIC, topic, name).await.as_deref(), *stored, "{topic}");
        }
    }

    let defaults = "cleanup.policy=compact, delete,preallocate=true".to_owned();
    let changes = BTreeMap::from([("new-topic-settings".to_owned(), Some(defaults))]);
    cluster.broker(0).cluster().alter_live_settings(changes, deadline()).await.unwrap();
    http.create_topic("defaults", json!({})).await;
    let policy = kafka.setting(TOPIC, "defaults", "cleanup.policy").await;
    assert_eq!(policy.as_deref(), Some("compact,delete"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_interface_resets_a_setting_to_the_default_of_the_cluster() {
    const DELETE: i8 = 1;
    const RETENTION: &str = "retention.ms";
    let cluster = Cluster::start(1).await;
    let mut kafka = Connection::to_node(&cluster, 0).await;
    let http = cluster.client(0);
    http.call("PATCH /v1/cluster/config", &json!({"new-topic-settings": "retention.ms=-1"})).await;
    http.create_topic("t", json!({})).await;
    let id = cluster.broker(0).cluster().metadata().cluster();
    let v3 = format!("/v3/clusters/{id}/topics/t/configs");
    let shorten = async || http.call("PATCH /v1/topics/t/config", &json!({RETENTION: "1d"})).await;
    let assert_reset = async |kafka: &mut Connection, by: &str| {
        assert_eq!(kafka.setting(TOPIC, "t", RETENTION).await.as_deref(), Some("-1"), "{by}");
    };

    let views = shorten().await["config"].take();
    let view =
        views.as_array().unwrap().iter().find(|setting| setting["name"] == RETENTION).unwrap();
    assert_eq!(view["default"], "-1");
    assert_eq!(alter_config(&mut kafka, RETENTION, DELETE, "").await, ErrorCode::NONE);
    assert_reset(&mut kafka, "IncrementalAlterConfigs").await;

    let other =
        alter_configs::AlterableConfig { name: "segment.ms".into(), value: Some("5000".into()) };
    let resource = alter_configs::Resource {
        resource_type: TOPIC,
        resource_name: "t".into(),
        configs: vec![other],
    };
    let request = alter_configs::Request { resources: vec![resource], validate_only: false };
    assert_eq!(kafka.call(2, &request).await.responses[0].error_code, 0);
    assert_reset(&mut kafka, "AlterConfigs").await;

    for (line, body) in [
        ("PATCH /v1/topics/t/config".to_owned(), json!({RETENTION: null})),
        ("PATCH /v1/topics/t".to_owned(), json!({"config": {RETENTION: null}})),
        (format!("DELETE {v3}/{RETENTION}"), Value::Null),
        (format!("POST {v3}:alter"), json!({"data": [{"name": RETENTION, "operation": "DELETE"}]})),
    ] {
        shorten().await;
        http.call(&line, &body).await;
        assert_reset(&mut kafka, &line).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_validated_together_with_the_current_settings() {
    const APPEND: i8 = 2;
    const SUBTRACT: i8 = 3;
    let cluster = Cluster::start(1).await;
    let mut kafka = Connection::to_node(&cluster, 0).await;
    let lags = [("max.compaction.lag.ms", "100"), ("min.compaction.lag.ms", "101")];
    assert_eq!(
        kafka.create_topic(creatable_topic("t", &lags)).await.error_code,
        ErrorCode::INVALID_CONFIG.0
    );
    assert_eq!(kafka.create_topic(creatable_topic("t", &lags[..1])).await.error_code, 0);
    assert_eq!(alter_config(&mut kafka, lags[1].0, 0, "101").await, ErrorCode::INVALID_CONFIG);
    assert_eq!(alter_config(&mut kafka, lags[1].0, 0, "100").await, ErrorCode::NONE);
    for (operation, value, policy) in
        [(APPEND, "compact, delete", "delete,compact"), (SUBTRACT, " delete, compact", "")]
    {
        assert_eq!(
            alter_config(&mut kafka, "cleanup.policy", operation, value).await,
            ErrorCode::NONE
        );
        assert_eq!(kafka.setting(TOPIC, "t", "cleanup.policy").await.as_deref(), Some(policy));
    }
    cluster.stop().await;
}
