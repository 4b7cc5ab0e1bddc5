//! JSON that the node stores as Avro, Protobuf or validated JSON.

use super::{ORDER, SENCHA, decoded_records, refusal, register};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::harness::http::send;
use serde_json::{Value, json};

const PRODUCE: &str = "POST /v1/topics/t/records";

#[tokio::test(flavor = "multi_thread")]
async fn decoded_records_of_each_format_are_produced_again_with_the_same_bytes() {
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create t -p 1").await;
    register(&site, "t-value", ORDER).await;
    let proto = r#"syntax = "proto3"; message A {} message B { int64 n = 1; }"#;
    site.call("POST /subjects/p/versions", json!({"schemaType": "PROTOBUF", "schema": proto}))
        .await;
    let integer = json!({"schemaType": "JSON", "schema": r#"{"type":"integer"}"#});
    site.call("POST /subjects/t-key/versions", integer).await;
    let records = json!([
        {"value": "plain"},
        {"value_schema": {"decoded": {"tea": "sencha"}}, "headers": {"__value_schema_id": "\0\0\0\0\x02"}},
        {"key_schema": {"decoded": 7}, "value_schema": {"subject": "p", "message": "B", "decoded": {"n": i64::MAX}}},
    ]);
    site.call(PRODUCE, json!({"records": records})).await;
    let read = decoded_records(&site, "t").await;
    assert_eq!(read.len(), 3);
    assert_eq!((&read[1]["value"], &read[1]["headers"]), (&json!(SENCHA), &Value::Null));
    let expected =
        json!({"id": 2, "format": "protobuf", "message": "B", "decoded": {"n": i64::MAX}});
    assert_eq!(read[2]["value_schema"], expected);

    let only_decoded = |it: &Value| json!({"topic": "t", "key_schema": it["key_schema"], "value_schema": it["value_schema"]});
    site.call(
        "POST /v1/transactions",
        json!({"records": [only_decoded(&read[1]), only_decoded(&read[2])]}),
    )
    .await;
    let again = eventually("the transaction is visible", async || {
        Some(decoded_records(&site, "t").await).filter(|records| records.len() == 5)
    })
    .await;
    for (copy, original) in again[3..].iter().zip(&read[1..]) {
        assert_eq!((&copy["key"], &copy["value"]), (&original["key"], &original["value"]));
    }

    for (record, reason) in [
        (json!({"value_schema": {"decoded": {"tea": 1}}}), "tea"),
        (json!({"key_schema": {"decoded": "seven"}}), "integer"),
        (json!({"value_schema": {"id": 9, "decoded": 1}}), "Schema 9 not found"),
        (json!({"value_schema": {"version": 9, "decoded": 1}}), "Version 9 not found"),
        (json!({"value_schema": {"id": 1}}), "decoded"),
        (json!({"value": {"tea": "x"}, "value_schema": {"id": 1}}), "value_schema.decoded"),
    ] {
        let message =
            refusal(&site, PRODUCE, json!({"records": [{"value": "a"}, record]}), 42203).await;
        assert!(message.starts_with("record 1") && message.contains(reason), "{message}");
    }
    assert_eq!(decoded_records(&site, "t").await.len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn rest_proxy_clients_write_and_read_avro() {
    const AVRO: &str = "application/vnd.kafka.avro.v2+json";
    let site = Site::start(1, &[]).await;
    let cluster = &site.cluster;
    site.run_ok("topic create t -p 1").await;
    let produce = async |body: Value| {
        let request = cluster.client.post(cluster.url(0, "/topics/t"));
        send(request.header("content-type", AVRO).body(body.to_string())).await
    };
    let id = site.get("/v1/cluster").await["cluster_id"].take();
    let line = format!("POST /v3/clusters/{}/topics/t/records:batch", id.as_str().unwrap());
    // The schema of a refused record is not registered.
    for (record, status) in
        [(json!({"value": 5}), 422), (json!({"value": "a", "partition": 7}), 404)]
    {
        let body = json!({"records": [record], "value_schema": r#""string""#});
        assert_eq!(produce(body).await.0, status);
    }
    let entry = json!({"id": "a", "value": {"type": "AVRO", "schema": r#""string""#, "data": 5}});
    let response = site.send(&line, json!({"entries": [entry]})).await.1;
    assert_eq!(response["failures"][0]["id"], "a", "{response}");
    assert_eq!(site.get("/subjects").await, json!([]));

    let schema = r#"["null","int"]"#;
    let (_, response) =
        produce(json!({"records": [{"value": {"int": 1}}], "value_schema": schema})).await;
    assert_eq!(response["value_schema_id"], 1, "{response}");
    for (text, status) in [(r#"["null","long"]"#, 422), (r#"["null", "int"]"#, 200)] {
        let records = json!([{"value": {"int": 2}}]);
        let body = json!({"value_schema_id": 1, "value_schema": text, "records": records});
        assert_eq!(produce(body).await.0, status, "{text}");
    }
    assert_eq!(produce(json!({"value_schema_id": 1, "records": [{"key": 1}]})).await.0, 422);

    let entries = json!([
        {"id": "a", "value": {"type": "AVRO", "schema": schema, "data": {"int": 3}}},
        {"id": "b", "value": {"data": {"int": 4}}},
        {"id": "c", "value": {"type": "PROTOBUF", "schema_id": 1, "data": {}}},
        {"id": "d", "value": {"schema_id": 1, "subject": "other", "data": {"int": 5}}},
        {"id": "e", "value": {"schema_id": 1, "schema_version": 2, "data": {"int": 6}}},
    ]);
    let response = site.call(&line, json!({"entries": entries})).await;
    let summary = json!({"type": "AVRO", "size": 7, "subject": "t-value", "schema_id": 1, "schema_version": 1});
    assert_eq!(response["successes"][1]["value"], summary, "{response}");
    let failed = response["failures"].as_array().unwrap().iter().map(|it| &it["id"]);
    assert!(failed.eq(["c", "d", "e"].iter()), "{response}");

    site.call(
        "POST /consumers/g",
        json!({"name": "c", "format": "avro", "auto.offset.reset": "earliest"}),
    )
    .await;
    site.call("POST /consumers/g/instances/c/subscription", json!({"topics": ["t"]})).await;
    let mut values = Vec::new();
    eventually("the consumer has all records", async || {
        let request = cluster.client.get(cluster.url(0, "/consumers/g/instances/c/records"));
        let (_, records) = send(request.header("accept", AVRO)).await;
        values.extend(records.as_array()?.iter().map(|record| record["value"].clone()));
        (values.len() >= 4).then_some(())
    })
    .await;
    assert_eq!(values, [1, 2, 3, 4].map(|number| json!({"int": number})));
}
