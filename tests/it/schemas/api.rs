//! The routes of the registry, and the topic behind them.

use super::{ORDER, SENCHA, decoded_records, refusal, register, variant};
use crate::copies::site::Site;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn subjects_are_registered_read_and_deleted() {
    let site = Site::start(1, &[]).await;
    assert_eq!(site.get("/subjects").await, json!([]));
    refusal(&site, "POST /subjects/s/versions", json!({"schema": "{"}), 42201).await;
    assert!(site.topic("_schemas").await.is_none(), "only a change creates the topic");

    assert_eq!(register(&site, "a%2Fb", ORDER).await, 1);
    let reference = json!([{"name": "Order", "subject": "a/b", "version": 1}]);
    let list = r#"{"type":"array","items":"Order"}"#;
    let body = json!({"schema": list, "references": reference, "metadata": null, "ruleSet": null, "unknown": null});
    let registered = site.call("POST /subjects/s/versions", body.clone()).await;
    let guid = &registered["guid"];
    assert_eq!(registered, json!({"id": 2, "version": 1, "guid": guid}));
    let version = json!({"subject": "s", "version": 1, "id": 2, "guid": guid, "schema": list, "references": reference});
    assert_eq!(site.call("POST /subjects/s?normalize=False", body).await, version);
    for (path, expected) in [
        ("/subjects", json!(["a/b", "s"])),
        ("/subjects?offset=1&limit=-1", json!(["s"])),
        ("/subjects/s/versions", json!([1])),
        ("/subjects/s/versions/latest", version.clone()),
        ("/subjects/s/versions/1/schema", list.parse().unwrap()),
        ("/subjects/a%2Fb/versions/1/referencedby", json!([2])),
        ("/schemas?subjectPrefix=s&latestOnly=true", json!([version])),
        ("/schemas/ids/1", json!({"schema": ORDER})),
        ("/schemas/ids/1/subjects", json!(["a/b"])),
        ("/schemas/ids/2/versions", json!([{"subject": "s", "version": 1}])),
        ("/config/s?defaultToGlobal=true", json!({"compatibilityLevel": "BACKWARD"})),
        ("/mode", json!({"mode": "READWRITE"})),
    ] {
        assert_eq!(site.get(path).await, expected, "{path}");
    }
    let by_guid = site.get(&format!("/schemas/guids/{}", guid.as_str().unwrap())).await;
    assert_eq!(by_guid, version);

    let remote = json!({"schemaType": "JSON", "schema": r#"{"$ref":"missing.json"}"#});
    for (line, body, code) in [
        ("GET /subjects/x/versions", Value::Null, 40401),
        ("GET /subjects/s/versions/2", Value::Null, 40402),
        ("GET /schemas/ids/3", Value::Null, 40403),
        ("POST /subjects/s", json!({"schema": ORDER}), 40403),
        ("DELETE /subjects/s?permanent=true", Value::Null, 40405),
        ("DELETE /subjects/s/versions/1?permanent=true", Value::Null, 40407),
        ("GET /config/s", Value::Null, 40408),
        ("GET /mode/s", Value::Null, 40409),
        ("POST /subjects/x/versions", remote, 42201),
        ("POST /subjects/x/versions", json!({"schema": "[".repeat(100_000)}), 42201),
        (
            "POST /subjects/x/versions",
            json!({"schema": ORDER.to_owned() + &" ".repeat(1 << 20)}),
            42201,
        ),
        (
            "POST /subjects/x/versions",
            json!({"schema": ORDER, "ruleSet": {"domainRules": [{"expr": "x".repeat(70_000)}]}}),
            42201,
        ),
        ("GET /subjects/s/versions/0", Value::Null, 42202),
        ("PUT /config", json!({"compatibility": "SOME"}), 42203),
        ("PUT /mode", json!({"mode": "SOME"}), 42204),
        ("PUT /config/s", json!({"alias": "a/b"}), 42205),
        ("DELETE /subjects/a%2Fb", Value::Null, 42206),
        ("POST /subjects/a%1Bb/versions", json!({"schema": ORDER}), 42208),
    ] {
        refusal(&site, line, body, code).await;
    }

    assert_eq!(site.call("DELETE /subjects/s", Value::Null).await, json!([1]));
    assert_eq!(site.get("/subjects?deletedOnly=true").await, json!(["s"]));
    assert_eq!(site.get("/schemas/ids/2").await["schema"], list);
    assert_eq!(site.call("DELETE /subjects/s/versions/1?permanent=true", Value::Null).await, 1);
    refusal(&site, "GET /schemas/ids/2", Value::Null, 40403).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_and_a_check_name_the_version_the_field_and_the_rule() {
    let site = Site::start(1, &[]).await;
    register(&site, "s", ORDER).await;
    register(&site, "s", &variant(1)).await;
    let body = json!({"schema": ORDER.replace("}]", r#"},{"name":"cups","type":"int"}]"#)});
    let message = refusal(&site, "POST /subjects/s/versions", body.clone(), 409).await;
    let verdict =
        site.call("POST /compatibility/subjects/s/versions?verbose=true", body.clone()).await;
    assert_eq!(verdict["is_compatible"], false);
    let reason = verdict["messages"][0].as_str().unwrap();
    assert!(message.contains(reason), "{message}");
    for part in ["version 2", "Order.cups", "READER_FIELD_MISSING_DEFAULT_VALUE"] {
        assert!(reason.contains(part), "{reason}");
    }
    site.call("PUT /config/s", json!({"compatibility": "FORWARD"})).await;
    assert_eq!(site.call("POST /subjects/s/versions", body).await["id"], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_has_one_writer_and_can_change_hands() {
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create _schemas -p 1 -c cleanup.policy=compact").await;
    site.run_ok("topic create t -p 1").await;
    let foreign = |id: usize, schema: &str| {
        let key = json!({"subject": "t-value", "version": id, "magic": 1, "keytype": "SCHEMA"});
        let value = json!({"subject": "t-value", "version": id, "id": id, "schema": schema});
        json!({"records": [{"key": key, "value": value}]})
    };
    let write = "POST /v1/topics/_schemas/records";
    site.call(write, foreign(1, ORDER)).await;
    site.call("POST /v1/topics/t/records", json!({"records": [{"value": SENCHA}]})).await;
    assert_eq!(decoded_records(&site, "t").await[0]["value_schema"]["decoded"]["tea"], "sencha");
    assert_eq!(register(&site, "t-value", ORDER).await, 1);
    let new = json!({"schema": variant(2)});
    let check = "POST /compatibility/subjects/t-value/versions?verbose=true&dryRun=true";
    let verdict = site.call(check, new.clone()).await;
    let message = refusal(&site, "POST /subjects/t-value/versions", new, 42205).await;
    assert_eq!(verdict, json!({"is_compatible": false, "messages": [message]}));
    assert!(message.contains("schema.registry.builtin=true"), "{message}");

    let configure = "PATCH /v1/topics/_schemas/config";
    site.call(configure, json!({"schema.registry.builtin": "true"})).await;
    assert_eq!(register(&site, "t-value", &variant(2)).await, 2);
    for (line, body, code) in [
        (write, foreign(3, ORDER), 40909),
        ("POST /v1/transactions", json!({"records": [{"topic": "_schemas", "key": "k"}]}), 40909),
        ("DELETE /v1/topics/_schemas", Value::Null, 40909),
        ("PATCH /v1/topics/_schemas", json!({"partitions": 2}), 40909),
        ("POST /v1/topics/_schemas/partitions/0/trim", json!({"offset": 1}), 40909),
        (configure, json!({"cleanup.policy": "delete"}), 40002),
        (configure, json!({"flush.policy": "os"}), 40002),
        ("PATCH /v1/topics/t/config", json!({"schema.registry.builtin": "true"}), 40002),
        ("PUT /v1/queues/q", json!({"topics": ["t"], "dead_letter_topic": "_schemas"}), 40002),
    ] {
        refusal(&site, line, body, code).await;
    }

    site.call(configure, json!({"schema.registry.builtin": "false"})).await;
    site.call(write, foreign(3, &variant(3))).await;
    assert_eq!(site.get("/subjects/t-value/versions").await, json!([1, 2, 3]));

    // A new topic starts a new registry, whose ids must not find the compiled schemas of the old
    // one.
    site.call("DELETE /v1/topics/_schemas", Value::Null).await;
    site.call("PUT /mode", json!({"mode": "IMPORT"})).await;
    site.call("POST /subjects/t-value/versions", json!({"schema": r#""string""#, "id": 1})).await;
    assert_eq!(decoded_records(&site, "t").await[0]["value_schema"]["decoded"], "sencha");
}
