//! Topics that accept only records with a registered schema.

use super::{ORDER, SENCHA, refusal, register};
use crate::copies::site::Site;
use crate::harness::http::send;
use crate::harness::records::record;
use crate::kafka::{Connection, produce_request};
use protocol::batch::{Compression, RecordBatch};
use protocol::kafka::ErrorCode;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_with_a_schema_of_another_subject_is_rejected() {
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create t -p 1 -c confluent.value.schema.validation=true").await;
    let produce = "POST /v1/topics/t/records";
    let message = refusal(&site, produce, json!({"records": [{"value": SENCHA}]}), 42206).await;
    assert!(message.contains("has schema 1") && message.contains("t-value"), "{message}");
    register(&site, "t-value", ORDER).await;
    register(&site, "other-value", r#""string""#).await;
    let in_header = json!({"value": "\x02a", "headers": {"__value_schema_id": "\0\0\0\0\x01"}});
    site.call(produce, json!({"records": [{"value": SENCHA}, {"key": "tombstone"}, in_header]}))
        .await;

    let mut kafka = Connection::connect(&site.cluster.nodes[0].kafka).await;
    for codec in [Compression::None, Compression::Zstd] {
        let records = [SENCHA, "\0\0\0\0\x02\0", SENCHA, "text"].map(record);
        let mut request = produce_request("t", &["replaced"]);
        request.topic_data[0].partition_data[0].records =
            Some(RecordBatch::build(&records, codec).into_bytes());
        let response =
            kafka.call(9, &request).await.responses.remove(0).partition_responses.remove(0);
        let indexes: Vec<i32> = response.record_errors.iter().map(|it| it.batch_index).collect();
        assert_eq!(
            (ErrorCode(response.error_code), indexes),
            (ErrorCode::INVALID_RECORD, vec![1, 3])
        );
    }
    refusal(
        &site,
        "POST /v1/transactions",
        json!({"records": [{"topic": "t", "value": "text"}]}),
        42206,
    )
    .await;
    site.call("PATCH /v1/topics/t/config", json!({"confluent.key.schema.validation": "true"}))
        .await;
    refusal(&site, produce, json!({"records": [{"key": SENCHA}]}), 42206).await;
    assert_eq!(site.partition("t", 0).await.records.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn validation_rejects_neither_a_retry_of_a_stored_batch_nor_a_dead_letter() {
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create t -p 1").await;
    site.run_ok("topic create dead -p 1 -c confluent.value.schema.validation=true").await;
    site.call("PUT /v1/queues/q", json!({"topics": ["t"], "dead_letter_topic": "dead"})).await;
    let produce = async |key: &str| {
        let request = site.cluster.client.post(site.cluster.url(0, "/v1/topics/t/records"));
        send(request.header("idempotency-key", key).json(&json!({"records": [{"value": "text"}]})))
            .await
    };
    assert_eq!(produce("first").await.0, 200);
    site.call("PATCH /v1/topics/t/config", json!({"confluent.value.schema.validation": "true"}))
        .await;
    assert_eq!(produce("first").await.1["offsets"][0]["duplicate"], true);
    assert_eq!(produce("second").await.0, 422);

    let received = site.call("POST /v1/queues/q/receive", json!({"wait_ms": 20_000})).await;
    site.call("POST /v1/queues/q/reject", json!({"receipts": [received["records"][0]["receipt"]]}))
        .await;
    site.wait_for_end_offset("dead", 0, 1).await;
}
