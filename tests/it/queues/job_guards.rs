//! A request that accepts no loss removes no scheduled job, counted or not.

use super::worker::{HOUR_MS, Worker, start_with_queue};
use crate::harness::embedded::{Cluster, eventually};
use crate::harness::records::now_ms;
use crate::harness::transactions::TransactionalProducer;
use crate::kafka::Connection;
use protocol::kafka::{
    ErrorCode, alter_share_group_offsets, delete_records, delete_share_group_offsets,
    find_coordinator, incremental_alter_configs,
};
use serde_json::{Value, json};

/// Schedules five jobs with one key, an hour ahead.
async fn schedule(worker: &Worker) {
    let job = json!({ "key": "k", "value": "v", "deliver_at": now_ms() + HOUR_MS.cast_signed() });
    worker.call("POST topics/t/records", json!({ "records": vec![job; 5] })).await;
}

async fn set_over_kafka(cluster: &Cluster, name: &str, value: &str) -> ErrorCode {
    use incremental_alter_configs::{AlterConfigsResource, AlterableConfig, Request};
    let configs =
        vec![AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) }];
    let resources =
        vec![AlterConfigsResource { resource_type: 2, resource_name: "t".into(), configs }];
    let request = Request { resources, validate_only: false };
    ErrorCode(Connection::to_node(cluster, 0).await.call(1, &request).await.responses[0].error_code)
}

async fn delete_all_records(cluster: &Cluster) -> ErrorCode {
    let partitions = vec![delete_records::Partition { partition_index: 0, offset: -1 }];
    let topics = vec![delete_records::Topic { name: "t".into(), partitions }];
    let request = delete_records::Request { topics, timeout_ms: 30_000 };
    let response = Connection::to_node(cluster, 0).await.call(2, &request).await;
    ErrorCode(response.topics[0].partitions[0].error_code)
}

/// Asserts that every interface refuses a setting whose loss is not accepted.
async fn assert_refused(cluster: &Cluster, worker: &Worker, name: &str, value: &str) {
    let id = worker.0.json("/v3/clusters").await["data"][0]["cluster_id"].take();
    let configs = format!("/v3/clusters/{}/topics/t/configs", id.as_str().unwrap());
    let over_http = async |line: String, body: Value| {
        let (method, path) = line.split_once(' ').unwrap();
        let response =
            worker.0.request(method.parse().unwrap(), path).json(&body).send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status == 409 && text.contains("scheduled jobs"), "{line}: {status} {text}");
    };
    let batch = json!({ "data": [{ "name": name, "value": value }] });
    let (code, ..) = tokio::join!(
        set_over_kafka(cluster, name, value),
        over_http("PATCH /v1/topics/t".to_owned(), json!({ "config": { name: value } })),
        over_http(format!("PUT {configs}/{name}"), json!({ "value": value })),
        over_http(format!("POST {configs}:alter"), batch),
    );
    assert_eq!(code, ErrorCode::POLICY_VIOLATION, "{name}");
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_behind_an_open_transaction_are_not_removed() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    worker.choose_retention().await;
    worker.call("PATCH topics/t/config", json!({ "max.compaction.lag.ms": "1000" })).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    producer.produce("t", 0, &["open"]).await;
    schedule(&worker).await;
    let (deleted, ..) = tokio::join!(
        delete_all_records(&cluster),
        assert_refused(&cluster, &worker, "retention.ms", "1000"),
        assert_refused(&cluster, &worker, "cleanup.policy", "compact"),
    );
    assert_eq!(deleted, ErrorCode::POLICY_VIOLATION);
    let longer = (1000 * HOUR_MS).to_string();
    assert_eq!(set_over_kafka(&cluster, "retention.ms", &longer).await, ErrorCode::NONE);
    producer.commit().await;
    eventually("all jobs are scheduled", async || {
        (worker.describe().await["scheduled"] == 5).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_compaction_of_jobs_is_refused_or_reported() {
    let (cluster, worker) = start_with_queue(json!({})).await;
    schedule(&worker).await;
    assert_eq!(worker.describe().await["scheduled"], 5);
    // Compaction waits for the jobs, unless it has a deadline.
    for policy in ["compact", "delete", "compact"] {
        assert_eq!(set_over_kafka(&cluster, "cleanup.policy", policy).await, ErrorCode::NONE);
    }
    assert_refused(&cluster, &worker, "max.compaction.lag.ms", "1000").await;
    let deadline = json!({ "max.compaction.lag.ms": HOUR_MS.to_string() });
    let changed = worker.call("PATCH topics/t/config?accept_loss=true", deadline).await;
    assert_eq!(changed["scheduled_lost"], json!({ "jobs": 5, "is_complete": false }));
    eventually("health warns", async || {
        let warnings = worker.0.json("/v1/cluster/health").await["warnings"].to_string();
        warnings.contains("the compaction of topic t removes").then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offsets_of_a_share_group_do_not_move_past_jobs() {
    use {alter_share_group_offsets as alter, delete_share_group_offsets as delete};
    let (cluster, worker) = start_with_queue(json!({})).await;
    schedule(&worker).await;
    let mut connection = Connection::to_node(&cluster, 0).await;
    let find = find_coordinator::Request { key: "q".into(), ..Default::default() };
    connection.call(3, &find).await;
    let reset_to = |start_offset| {
        let partitions = vec![alter::RequestPartition { partition_index: 0, start_offset }];
        let topics = vec![alter::RequestTopic { topic_name: "t".into(), partitions }];
        alter::Request { group_id: "q".into(), topics }
    };
    eventually("the coordinator accepts a reset that skips nothing", async || {
        let response = Connection::to_node(&cluster, 0).await.call(0, &reset_to(0)).await;
        (response.error_code == 0).then_some(())
    })
    .await;
    assert_eq!(connection.call(0, &reset_to(1)).await.error_code, ErrorCode::POLICY_VIOLATION.0);
    let topics = vec![delete::RequestTopic { topic_name: "t".into() }];
    let request = delete::Request { group_id: "q".into(), topics };
    assert_eq!(connection.call(0, &request).await.error_code, ErrorCode::POLICY_VIOLATION.0);
    cluster.stop().await;
}
