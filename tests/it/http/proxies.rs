//! REST Proxy v2 and v3 against real nodes: the request and response formats that existing clients
//! expect.

use crate::harness::embedded::{Cluster, eventually, header};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const V2: &str = "application/vnd.kafka.v2+json";
const V2_JSON: &str = "application/vnd.kafka.json.v2+json";
const V2_BINARY: &str = "application/vnd.kafka.binary.v2+json";

#[tokio::test(flavor = "multi_thread")]
async fn v2_responses_use_the_rest_proxy_v2_schemas() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 2 })).await;
    let get = async |path: &str| {
        let response = client.get(path).header("accept", V2).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        assert_eq!(header(&response, "content-type"), V2, "{path}");
        response.json::<Value>().await.unwrap()
    };
    let partition = |number: u32| {
        let replica = json!({ "broker": 1, "leader": true, "in_sync": true });
        json!({ "partition": number, "leader": 1, "replicas": [replica] })
    };
    assert_eq!(get("/").await, json!({}));
    assert_eq!(get("/brokers").await, json!({ "brokers": [1] }));
    assert_eq!(get("/topics").await, json!(["t"]));
    assert_eq!(get("/topics/t/partitions").await, json!([partition(0), partition(1)]));
    assert_eq!(get("/topics/t/partitions/1").await, partition(1));
    let topic = get("/topics/t").await;
    assert_eq!((&topic["name"], &topic["partitions"][0]), (&json!("t"), &partition(0)));
    assert_eq!(topic["configs"]["flush.policy"], "always");

    let produce = async |path: &str, media: &str, body: &str| {
        let response = client.post(path, media, body.to_owned()).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{path} {media}");
        assert_eq!(header(&response, "content-type"), V2);
        response.json::<Value>().await.unwrap()
    };
    let body = r#"{"value_schema_id":null,"records":[{"key":"k","value":{"a":1},"partition":1}]}"#;
    let result = produce("/topics/t", V2_JSON, body).await;
    let offset_entry =
        |offset| json!({ "partition": 1, "offset": offset, "error_code": null, "error": null });
    let expected_response = |offsets: Value| json!({ "offsets": offsets, "key_schema_id": null, "value_schema_id": null });
    assert_eq!(result, expected_response(json!([offset_entry(0)])));
    let body = r#"{"records":[{"value":"Zm9v"},{"key":null,"value":null}]}"#;
    let result = produce("/topics/t/partitions/1", V2_BINARY, body).await;
    assert_eq!(result, expected_response(json!([offset_entry(1), offset_entry(2)])));
    let body = r#"{"records":[{"value":"text"}]}"#;
    produce("/topics/t/partitions/1", "application/json", body).await;
    let ends = get("/topics/t/partitions/1/offsets").await;
    assert_eq!(ends, json!({ "beginning_offset": 0, "end_offset": 4 }));

    let path = "/topics/t/partitions/1/records?offset=0&timeout=0&max_bytes=100000000";
    let read = async |accept: &str| {
        let response = client.get(path).header("accept", accept).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{accept}");
        response.json::<Value>().await.unwrap()
    };
    let mut records = read(V2_JSON).await;
    for record in records.as_array_mut().unwrap() {
        assert!(record.as_object_mut().unwrap().remove("timestamp").unwrap().is_i64());
    }
    let record = |offset: u32, key: Value, value: Value| json!({ "topic": "t", "key": key, "value": value, "partition": 1, "offset": offset });
    // A value that is not JSON is returned as a string with `value_encoding`, so that the other
    // records stay readable.
    let mut foo = record(1, Value::Null, json!("foo"));
    foo["value_encoding"] = "utf8".into();
    let expected = json!([
        record(0, json!("k"), json!({ "a": 1 })),
        foo,
        record(2, Value::Null, Value::Null),
        record(3, Value::Null, json!("text")),
    ]);
    assert_eq!(records, expected);
    let records = read(V2_BINARY).await;
    assert_eq!((&records[0]["key"], &records[1]["value"]), (&json!("Imsi"), &json!("Zm9v")));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn v3_topics_can_be_created_described_altered_and_deleted() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    let clusters = client.json("/v3/clusters").await;
    assert_eq!(clusters["kind"], "KafkaClusterList");
    let id = clusters["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let base = format!("http://{}/v3/clusters/{id}", cluster.address(0));
    assert_eq!(clusters["data"][0]["metadata"]["self"], base);
    let path = |suffix: &str| format!("/v3/clusters/{id}{suffix}");
    let brokers = client.json(&path("/brokers")).await;
    assert_eq!(
        (&brokers["data"][0]["broker_id"], &brokers["data"][0]["host"]),
        (&json!(1), &json!("127.0.0.1"))
    );

    let new_topic = json!({
        "topic_name": "t", "partitions_count": 2, "replication_factor": 1,
        "configs": [{ "name": "flush.ms", "value": "20" }],
    });
    let create = |body: Value| client.request(Method::POST, &path("/topics")).json(&body).send();
    let mut dry_run = new_topic.clone();
    dry_run["validate_only"] = true.into();
    assert_eq!(create(dry_run).await.unwrap().status(), StatusCode::OK);
    let response = create(new_topic.clone()).await.unwrap();
    assert_eq!(response.status(), StatusCode::CREATED);
    assert_eq!(header(&response, "location"), format!("{base}/topics/t"));
    let topic: Value = response.json().await.unwrap();
    let related = |suffix: &str| json!({ "related": format!("{base}/topics/t/{suffix}") });
    let expected = json!({
        "kind": "KafkaTopic",
        "metadata": {
            "self": format!("{base}/topics/t"),
            "resource_name": format!("crn:///kafka={id}/topic=t"),
        },
        "cluster_id": id,
        "topic_name": "t",
        "is_internal": false,
        "replication_factor": 1,
        "partitions_count": 2,
        "partitions": related("partitions"),
        "configs": related("configs"),
        "partition_reassignments": related("partitions/-/reassignment"),
        "authorized_operations": [],
    });
    assert_eq!(topic, expected);
    assert_eq!(create(new_topic).await.unwrap().status(), StatusCode::CONFLICT);
    assert_eq!(client.json(&path("/topics/t")).await, topic);
    assert_eq!(client.json(&path("/topics")).await["data"], json!([topic]));

    let value = async || {
        let config = client.json(&path("/topics/t/configs/flush.ms")).await;
        assert_eq!(config["kind"], "KafkaTopicConfig");
        (config["value"].clone(), config["source"].clone())
    };
    let overridden = (json!("20"), json!("DYNAMIC_TOPIC_CONFIG"));
    assert_eq!(value().await, overridden);
    let alter = json!({ "data": [{ "name": "flush.ms", "operation": "DELETE" }] });
    let response = client.request(Method::POST, &path("/topics/t/configs:alter")).json(&alter);
    assert_eq!(response.send().await.unwrap().status(), StatusCode::NO_CONTENT);
    assert_eq!(value().await.1, json!("DEFAULT_CONFIG"));
    let response = client.request(Method::PUT, &path("/topics/t/configs/flush.ms"));
    let response = response.json(&json!({ "value": "20" })).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::NO_CONTENT);
    assert_eq!(value().await, overridden);
    let response = client.request(Method::DELETE, &path("/topics/t/configs/flush.ms")).send();
    assert_eq!(response.await.unwrap().status(), StatusCode::NO_CONTENT);
    assert_eq!(value().await.1, json!("DEFAULT_CONFIG"));

    let expanded = client.request(Method::PATCH, &path("/topics/t"));
    let expanded = expanded.json(&json!({ "partitions_count": 3 })).send().await.unwrap();
    assert_eq!(expanded.json::<Value>().await.unwrap()["partitions_count"], 3);
    let partitions = client.json(&path("/topics/t/partitions")).await;
    assert_eq!(partitions["data"].as_array().unwrap().len(), 3);
    let partition = eventually("the new partition has a leader", async || {
        let partition = client.json(&path("/topics/t/partitions/2")).await;
        partition.get("leader").is_some().then_some(partition)
    })
    .await;
    assert_eq!(partition["leader"]["related"], format!("{base}/topics/t/partitions/2/replicas/1"));
    let replica = client.json(&path("/topics/t/partitions/2/replicas/1")).await;
    assert_eq!((&replica["is_leader"], &replica["is_in_sync"]), (&json!(true), &json!(true)));

    let deleted = client.request(Method::DELETE, &path("/topics/t")).send().await.unwrap();
    assert_eq!(deleted.status(), StatusCode::NO_CONTENT);
    assert_eq!(client.json(&path("/topics")).await["data"], json!([]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn v2_accepts_the_media_types_and_paths_that_its_clients_use() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    let types = [
        Some("application/vnd.kafka.v2+json"),
        Some("application/vnd.kafka.json.v2+json"),
        Some("application/vnd.kafka.binary.v2+json; charset=utf-8"),
        Some("application/vnd.kafka+json"),
        Some("Application/JSON"),
        None,
    ];
    for (index, media) in types.into_iter().enumerate() {
        let post = async |path: &str, body: &'static str| {
            let request = client.request(Method::POST, path).body(body);
            let request = match media {
                Some(media) => request.header("content-type", media),
                None => request,
            };
            request.send().await.unwrap().status().as_u16()
        };
        let instance = format!("/consumers/g{index}/instances/i");
        let create = format!("/consumers/g{index}/");
        assert_eq!(post(&create, r#"{"name":"i","format":"JSON"}"#).await, 200, "{media:?}");
        let subscribe = format!("{instance}/subscription");
        assert_eq!(post(&subscribe, r#"{"topics":["t"]}"#).await, 204, "{media:?}");
        let seek = format!("{instance}/positions/");
        let positions = r#"{"offsets":[{"topic":"none","partition":0,"offset":0}]}"#;
        assert_ne!(post(&seek, positions).await, 415, "{media:?}");
        assert_eq!(post(&format!("{instance}/offsets"), "").await, 200, "{media:?}");
    }
    for (media, expected) in [("text/html", 415), ("application/x-www-form-urlencoded", 415)] {
        let response = client.post("/consumers/g", media, "{}").send().await.unwrap();
        assert_eq!(response.status().as_u16(), expected, "{media}");
    }
    for path in ["/topics/", "/topics/t/", "/topics/t/partitions/", "/brokers/", "/v3/clusters/"] {
        let java_accept = "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2";
        let response = client.get(path).header("accept", java_accept).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{path}");
    }
    for (path, expected) in [("/status/ready", 200), ("/healthy", 204), ("/ready", 204)] {
        let response = client.get(path).send().await.unwrap();
        assert_eq!(response.status().as_u16(), expected, "{path}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_consumer_instance_option_is_honored_or_rejected() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    let create = async |name: &str, options: Value| {
        let mut body = options;
        body["name"] = name.into();
        let response = client.post("/consumers/g", V2, body.to_string()).send().await.unwrap();
        response.status().as_u16()
    };
    assert_eq!(create("bridge", json!({ "enable.auto.commit": false })).await, 200);
    let member = client.json("/v1/groups/g/members/bridge").await;
    assert_eq!(member["settings"]["enable.auto.commit"], "false", "{member}");
    for (index, (options, expected)) in [
        (json!({ "auto.commit.enable": "True" }), 200),
        (json!({ "auto.offset.reset": "EARLIEST", "isolation.level": "read_committed" }), 200),
        (json!({ "auto.commit.enable": "true", "enable.auto.commit": false }), 422),
        (json!({ "format": "xml" }), 422),
        (json!({ "isolation.level": "none" }), 422),
        (json!({ "fromat": "json" }), 400),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(create(&format!("i{index}"), options.clone()).await, expected, "{options}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_v3_topic_option_is_honored_or_rejected() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    let id = client.json("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned();
    let path = |suffix: &str| format!("/v3/clusters/{id}{suffix}");
    let assignments = json!([{ "partition_id": 0, "broker_ids": [1, 2] }]);
    for (body, expected) in [
        (json!({ "topic_name": "a", "replicas_assignments": assignments }), 400),
        (json!({ "topic_name": "a", "partition_count": 3 }), 400),
        (json!({ "topic_name": "a", "configs": [{ "name": "flush.days", "value": "1" }] }), 400),
        (json!({ "topic_name": "a", "configs": [{ "name": "flush.ms", "value": [1] }] }), 400),
        (json!({ "topic_name": "a", "configs": [["flush.ms", "1"]] }), 400),
        (json!({ "topic_name": "a", "configs": [{ "name": "flush.ms", "value": 1500 }] }), 201),
        (json!({ "topic_name": "b", "replicas_assignments": [] }), 201),
    ] {
        let request = client.request(Method::POST, &path("/topics")).json(&body);
        assert_eq!(request.send().await.unwrap().status().as_u16(), expected, "{body}");
    }
    let value = async || client.json(&path("/topics/a/configs/flush.ms")).await["value"].clone();
    assert_eq!(value().await, "1500");
    for (method, suffix, body, expected) in [
        (Method::PUT, "/topics/a/configs/flush.ms", json!({ "value": 1600 }), 204),
        (Method::PUT, "/topics/a/configs/flush.days", json!({ "value": 1600 }), 404),
        (Method::PUT, "/topics/a/configs/flush.ms", json!({ "valeu": 1 }), 400),
        (
            Method::POST,
            "/topics/a/configs:alter",
            json!({ "data": [{ "name": "flush.days", "value": "1" }] }),
            400,
        ),
        (
            Method::POST,
            "/topics/a/configs:alter",
            json!({ "data": [{ "name": "flush.ms", "value": "1" }, { "name": "flush.ms" }] }),
            400,
        ),
        (Method::PATCH, "/topics/a", json!({ "partitions": 3 }), 400),
    ] {
        let request = client.request(method.clone(), &path(suffix)).json(&body);
        let status = request.send().await.unwrap().status().as_u16();
        assert_eq!(status, expected, "{method} {suffix} {body}");
    }
    assert_eq!(value().await, "1600");
    let native =
        client.request(Method::PATCH, "/v1/topics/a/config").json(&json!({ "flush.ms": 1700 }));
    assert_eq!(native.send().await.unwrap().status(), StatusCode::OK);
    assert_eq!(value().await, "1700");
    cluster.stop().await;
}

/// Parses the JSON documents of a streamed response.
fn documents(text: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(text).into_iter().map(Result::unwrap).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn v3_produce_reports_a_result_for_each_record() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 2 })).await;
    let id = client.json("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned();
    let records = format!("/v3/clusters/{id}/topics/t/records");
    let body = concat!(
        r#"{"partition_id":1,"headers":[{"name":"h","value":"Zm9v"}],"key":{"type":"BINARY","data":"Zm9v"},"#,
        r#""value":{"type":"JSON","data":{"a":1}},"timestamp":"2026-11-21T08:00:00Z"}"#,
        r#"{"partition_id":1,"value":{"type":"STRING","data":"text"}}"#,
        "\n",
        r#"{"value":{"type":"BINARY","data":1}}"#,
        r#"{"partition_id":7,"value":{"data":"Zm9v"}} {"unknown":1}"#,
        r#"{"partition_id":1}"#,
    );
    let response = client.post(&records, "application/json", body).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let reports = documents(&response.text().await.unwrap());
    let codes: Vec<_> =
        reports.iter().map(|report| report["error_code"].as_u64().unwrap()).collect();
    assert_eq!(codes, [200, 200, 422, 404, 400, 200], "{reports:?}");
    assert_eq!(
        reports[0],
        json!({
            "error_code": 200, "cluster_id": id, "topic_name": "t", "partition_id": 1, "offset": 0,
            "timestamp": "2026-11-21T08:00:00Z",
            "key": { "type": "BINARY", "size": 3 }, "value": { "type": "JSON", "size": 7 },
        })
    );
    assert_eq!((&reports[1]["offset"], &reports[5]["offset"]), (&json!(1), &json!(2)));
    let page = client.json("/v1/topics/t/partitions/1/records").await;
    let first = &page["records"][0];
    let last = &page["records"][2];
    assert_eq!((&first["key"], &first["value"]), (&json!("foo"), &json!("{\"a\":1}")));
    assert_eq!(first["headers"], json!([{ "name": "h", "value": "foo" }]));
    assert_eq!(first["timestamp"], 1_795_248_000_000_i64);
    assert_eq!((&last["key"], &last["value"]), (&Value::Null, &Value::Null));

    for (body, code) in [("", 400), ("[]", 400), ("{\"value\":", 400)] {
        let response = client.post(&records, "application/json", body).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK, "{body}");
        let reports = documents(&response.text().await.unwrap());
        assert_eq!(reports.len(), 1, "{body}");
        assert_eq!(reports[0]["error_code"], code, "{body}");
    }
    let unknown_topic = format!("/v3/clusters/{id}/topics/none/records");
    let response = client.post(&unknown_topic, "application/json", "{}").send().await.unwrap();
    assert_eq!(response.status(), StatusCode::NOT_FOUND);

    let batch = json!({ "entries": [
        { "id": "a", "partition_id": 0, "value": { "type": "STRING", "data": "x" } },
        { "id": "b", "partition_id": 9, "value": { "type": "STRING", "data": "x" } },
    ] });
    let path = format!("{records}:batch");
    let response = client.request(Method::POST, &path).json(&batch).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::MULTI_STATUS);
    let result: Value = response.json().await.unwrap();
    assert_eq!(
        (&result["successes"][0]["id"], &result["failures"][0]["id"]),
        (&json!("a"), &json!("b"))
    );
    assert_eq!(result["failures"][0]["error_code"], 404);
    let duplicate_ids = json!({ "entries": [{ "id": "a" }, { "id": "a" }] });
    let response = client.request(Method::POST, &path).json(&duplicate_ids).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::BAD_REQUEST);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn v3_streaming_produce_responds_to_a_record_before_the_request_ends() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    let id = client.json("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned();
    let (chunks, receiver) = tokio::sync::mpsc::channel::<Result<String, std::io::Error>>(1);
    let body = futures::stream::unfold(receiver, |mut receiver| async {
        receiver.recv().await.map(|chunk| (chunk, receiver))
    });
    let request = client.request(Method::POST, &format!("/v3/clusters/{id}/topics/t/records"));
    let request = request.header("content-type", "application/json");
    let mut response =
        request.body(reqwest::Body::wrap_stream(body)).send().await.expect("headers arrive early");
    for offset in 0..3 {
        let first_half = r#"{"value":{"type":"STRING","#;
        chunks.send(Ok(first_half.to_owned())).await.unwrap();
        chunks.send(Ok(r#""data":"x"}}"#.to_owned())).await.unwrap();
        let mut text = String::new();
        while !text.ends_with("\r\n") {
            let chunk = response.chunk().await.unwrap().expect("the response continues");
            text.push_str(std::str::from_utf8(&chunk).unwrap());
        }
        assert_eq!(documents(&text)[0]["offset"], offset);
    }
    drop(chunks);
    assert_eq!(response.chunk().await.unwrap(), None);
    cluster.stop().await;
}
