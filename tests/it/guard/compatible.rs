//! Kafka's and the REST Proxy's admin requests cannot accept a loss. They pass as in Kafka, unless
//! they would destroy jobs.

use super::start_with_readers;
use crate::copies::site::Site;
use crate::kafka::Connection;
use crate::queues::worker::Worker;
use protocol::kafka::{
    ErrorCode, alter_configs, create_partitions, delete_records, delete_topics,
    incremental_alter_configs,
};
use serde_json::{Value, json};

/// Grows a topic, lowers its retention, trims it and deletes it. Returns the error codes.
async fn destroy_over_kafka(site: &Site, topic: &str) -> [ErrorCode; 4] {
    use incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
    let mut kafka = Connection::connect(&site.cluster.nodes[0].kafka).await;
    let timeout_ms = 30_000;

    let topics = vec![create_partitions::Topic { name: topic.into(), count: 2, assignments: None }];
    let request = create_partitions::Request { topics, timeout_ms, validate_only: false };
    let grown = kafka.call(3, &request).await.results[0].error_code;

    let value = Some("3600000".into());
    let configs = vec![AlterableConfig { name: "retention.ms".into(), config_operation: 0, value }];
    let resources =
        vec![AlterConfigsResource { resource_type: 2, resource_name: topic.into(), configs }];
    let request = incremental_alter_configs::Request { resources, validate_only: false };
    let altered = kafka.call(1, &request).await.responses[0].error_code;

    let partitions = vec![delete_records::Partition { partition_index: 0, offset: 2 }];
    let topics = vec![delete_records::Topic { name: topic.into(), partitions }];
    let request = delete_records::Request { topics, timeout_ms };
    let trimmed = kafka.call(2, &request).await.topics[0].partitions[0].error_code;

    let topic_names = vec![topic.into()];
    let request = delete_topics::Request { topic_names, timeout_ms, ..Default::default() };
    let deleted = kafka.call(5, &request).await.responses[0].error_code;
    [grown, altered, trimmed, deleted].map(ErrorCode)
}

/// Grows a topic, lowers its retention and deletes it. Returns the statuses.
async fn destroy_over_v3(site: &Site, topic: &str) -> Vec<u16> {
    let id = site.get("/v3/clusters").await["data"][0]["cluster_id"].take();
    let path = format!("/v3/clusters/{}/topics/{topic}", id.as_str().unwrap());
    let mut statuses = Vec::new();
    for (line, body) in [
        (format!("PATCH {path}"), json!({ "partitions_count": 2 })),
        (format!("PUT {path}/configs/retention.ms"), json!({ "value": "3600000" })),
        (format!("DELETE {path}"), Value::Null),
    ] {
        statuses.push(site.send(&line, body).await.0.as_u16());
    }
    statuses
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_requests_pass_for_lagging_groups_and_are_refused_for_jobs() {
    let site = Site::start(1, &[]).await;
    for topic in ["kafka", "v3", "jobs"] {
        site.run_ok(&format!("topic create {topic} -p 1")).await;
        site.produce(topic, 0, "a=1 b=2 c=3").await;
        site.commit("lagging", topic, 0, 1).await;
    }
    site.call("PUT /v1/queues/q", json!({ "topics": ["jobs"], "order_by_key": true })).await;

    assert_eq!(destroy_over_kafka(&site, "kafka").await, [ErrorCode::NONE; 4]);
    assert_eq!(destroy_over_v3(&site, "v3").await, [200, 204, 204]);
    assert_eq!((site.topic("kafka").await, site.topic("v3").await), (None, None));

    let before = site.topic("jobs").await;
    assert_eq!(destroy_over_kafka(&site, "jobs").await, [ErrorCode::POLICY_VIOLATION; 4]);
    assert_eq!(destroy_over_v3(&site, "jobs").await, [409; 3]);
    assert_eq!(site.topic("jobs").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_requests_pass_for_open_transactions() {
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create t -p 1").await;
    let mut producer = site.transactional_producer("app").await;
    producer.produce("t", 0, &["a", "b", "c"]).await;
    assert_eq!(destroy_over_kafka(&site, "t").await, [ErrorCode::NONE; 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_setting_names_the_queue() {
    use incremental_alter_configs::{AlterConfigsResource, AlterableConfig, Request};
    let site = start_with_readers().await;
    let value = Some("3600000".into());
    let configs = vec![AlterableConfig { name: "retention.ms".into(), config_operation: 0, value }];
    let resources =
        vec![AlterConfigsResource { resource_type: 2, resource_name: "t".into(), configs }];
    let request = Request { resources, validate_only: false };
    let mut kafka = Connection::connect(&site.cluster.nodes[0].kafka).await;
    let response = kafka.call(1, &request).await;
    let message = response.responses[0].error_message.as_deref().unwrap();
    assert!(message.contains("queue q would lose up to 7 unfinished jobs"), "{message}");
}

/// Changes a setting of the queue `q`.
async fn alter_queue_over_kafka(site: &Site, name: &str, value: &str) -> ErrorCode {
    use incremental_alter_configs::{AlterConfigsResource, AlterableConfig, Request};
    let configs =
        vec![AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) }];
    let resources =
        vec![AlterConfigsResource { resource_type: 32, resource_name: "q".into(), configs }];
    let request = Request { resources, validate_only: false };
    let mut kafka = Connection::connect(&site.cluster.nodes[0].kafka).await;
    ErrorCode(kafka.call(1, &request).await.responses[0].error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_client_cannot_release_dead_jobs_with_a_dead_letter_topic() {
    const TOPIC: &str = "errors.deadletterqueue.topic.name";
    const COPY: &str = "errors.deadletterqueue.copy.record.enable";
    let site = start_with_readers().await;
    let worker = Worker(site.cluster.http(0));
    worker.settle("reject", &worker.receive(2).await).await;
    worker.wait_for_counts(json!({ "dead": 2 })).await;
    for (name, value, expected) in [
        (TOPIC, "missing", ErrorCode::INVALID_CONFIG),
        (TOPIC, "dead", ErrorCode::POLICY_VIOLATION),
        // Without copies of the records, the queue still holds its dead jobs.
        (COPY, "false", ErrorCode::NONE),
        (TOPIC, "dead", ErrorCode::NONE),
        (COPY, "true", ErrorCode::POLICY_VIOLATION),
    ] {
        assert_eq!(alter_queue_over_kafka(&site, name, value).await, expected, "{name}={value}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn alter_configs_removes_a_dead_letter_topic_only_if_it_names_the_setting() {
    const TOPIC: &str = "errors.deadletterqueue.topic.name";
    const LOCK: &str = "share.record.lock.duration.ms";
    let site = start_with_readers().await;
    let mut kafka = Connection::connect(&site.cluster.nodes[0].kafka).await;
    for (name, value, expected, keeps_topic) in [
        (LOCK, Some("20000"), ErrorCode::POLICY_VIOLATION, true),
        (TOPIC, Some("dead"), ErrorCode::NONE, true),
        (TOPIC, Some(""), ErrorCode::NONE, false),
        (TOPIC, None, ErrorCode::NONE, false),
    ] {
        site.call("PATCH /v1/queues/q", json!({ "dead_letter_topic": "dead" })).await;
        let config =
            alter_configs::AlterableConfig { name: name.into(), value: value.map(str::to_owned) };
        let resources = vec![alter_configs::Resource {
            resource_type: 32,
            resource_name: "q".into(),
            configs: vec![config],
        }];
        let request = alter_configs::Request { resources, validate_only: false };
        let code = ErrorCode(kafka.call(2, &request).await.responses[0].error_code);
        assert_eq!(code, expected, "{name}={value:?}");
        let queue = site.get("/v1/queues/q").await;
        assert_eq!(queue["config"]["dead_letter_topic"] == "dead", keeps_topic, "{queue}");
    }
}
