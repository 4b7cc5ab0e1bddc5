//! An ACL is either rejected or takes effect, and every route enforces the same ACLs.

use super::node::{Node, PASSWORD, RECORDS, log_in_plain};
use crate::security::secured::{admin_credentials, run_with_credentials};
use protocol::kafka::{self as api, ErrorCode};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_accepts_principals_as_it_lists_them() {
    let node = Node::start(&[]).await;
    let bob = node.add_user("bob").await;
    node.run("user alter bob --roles ops").await;
    assert_eq!(node.run("acl allow Role:ops read --topic *").await["principal"], "Role:ops");
    assert_eq!(node.status(&bob, RECORDS).await, 200);
    assert_eq!(node.run("acl deny User:bob read --topic t").await["principal"], "User:bob");
    assert_eq!(node.status(&bob, RECORDS).await, 403);
    assert_eq!(node.run("acl check User:bob read --topic t").await["by"], "rules");
    node.run("acl remove deny User:bob read --topic t").await;
    assert_eq!(node.status(&bob, RECORDS).await, 200);
    assert_eq!(node.run("quota set --user User:bob --fetch 100000").await["user"], "bob");
    node.run("quota remove --user User:bob").await;
    for command in [
        "acl deny bob read --topic *-us",
        "acl deny bob read --group a*b*",
        "acl deny bob write --group g",
        "acl deny team-* read --topic t",
        "quota set --user team-* --fetch 100000",
    ] {
        assert!(!node.try_run(command).await.status.success(), "{command}");
    }
    let stderr = node.try_run("acl deny admin read --topic t").await.stderr;
    assert!(String::from_utf8(stderr).unwrap().contains("administrator"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_interface_rejects_an_acl_that_cannot_match() {
    let node = Node::start(&[]).await;
    let id = node.send_as_admin("GET /v1/cluster", Value::Null).await["cluster_id"].take();
    let v3 = format!("POST /v3/clusters/{}/acls", id.as_str().unwrap());
    let mut kafka = node.kafka(None).await;
    assert_eq!(
        log_in_plain(&mut kafka, "admin", &admin_credentials(&node.security_dir).1).await,
        ErrorCode::NONE
    );
    let file = node.security_dir.join("cluster.toml");
    for (principal, host, name) in [
        ("User:User:bob", "*", "t"),
        ("User:CN=bob,O=shop", "*", "t"),
        ("User:bob", "0.0.0.0", "t"),
        ("User:bob", "*", "t*"),
    ] {
        let acl = json!({
            "principal": principal, "host": host, "permission": "deny", "operation": "read",
            "resource": "topic", "name": name, "is_prefix": false,
        });
        let v3_acl = json!({
            "principal": principal, "host": host, "permission": "DENY", "operation": "READ",
            "resource_type": "TOPIC", "resource_name": name, "pattern_type": "LITERAL",
        });
        for (line, body) in [("POST /v1/acls", json!({"add": [acl]})), (&v3, v3_acl)] {
            assert_eq!(node.send(&node.cluster.client, line, body).await.status(), 400, "{acl}");
        }
        let creations = vec![api::create_acls::AclCreation {
            resource_type: 2,
            resource_name: name.to_owned(),
            resource_pattern_type: 3,
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: 3,
            permission_type: 2,
        }];
        let created = kafka.call(1, &api::create_acls::Request { creations }).await;
        assert_eq!(created.results[0].error_code, ErrorCode::INVALID_REQUEST.0, "{acl}");
        std::fs::write(&file, toml::to_string(&json!({"access_rules": [acl]})).unwrap()).unwrap();
        let applied = node.try_run(&format!("cluster apply {} --dry-run", file.display())).await;
        let error = String::from_utf8(applied.stderr).unwrap();
        assert!(applied.status.code() == Some(2) && error.contains(principal), "{error}");
    }
    assert_eq!(node.run("acl list").await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_on_a_topic_overrides_create_on_the_cluster() {
    let node = Node::start(&[]).await;
    let bob = node.add_user("bob").await;
    node.run("acl allow bob create --cluster").await;
    node.run("acl deny bob create --topic prod-*").await;
    for (topic, status) in [("prod-a", 403), ("test-a", 201)] {
        let created = node.send(&bob, &format!("PUT /v1/topics/{topic}"), json!({})).await;
        assert_eq!(created.status(), status, "{topic}");
        let checked = node.run(&format!("acl check bob create --topic {topic}")).await;
        assert_eq!((&checked["allowed"], &checked["by"]), (&json!(status == 201), &json!("rules")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_settings_need_their_own_permissions_on_every_route() {
    let node = Node::start(&[]).await;
    let bob = node.add_user("bob").await;
    for grant in ["alter --topic t", "describe --cluster", "describe-configs --cluster"] {
        node.run(&format!("acl allow bob {grant}")).await;
    }
    let shows_settings = async |path: &str| {
        let response = bob.get(node.url(path)).send().await.unwrap();
        response.error_for_status().unwrap().text().await.unwrap().contains("retention.ms")
    };
    let change =
        || node.send(&bob, "PATCH /v1/topics/t", json!({"config": {"retention.ms": "1000"}}));
    assert!(!shows_settings("/v1/topics/t").await && !shows_settings("/topics/t").await);
    assert_eq!(change().await.status(), 403);

    // An export must fail rather than record the hidden settings as defaults.
    let credentials = node.security_dir.join("bob");
    std::fs::write(&credentials, format!("bob:{PASSWORD}")).unwrap();
    let export = run_with_credentials(
        &node.cluster,
        &node.security_dir,
        &credentials,
        &["cluster", "export"],
    )
    .await;
    assert!(String::from_utf8(export.stderr).unwrap().contains("describe-configs on topic t"));

    node.run("acl allow bob alter-configs --topic t").await;
    assert!(shows_settings("/v1/topics/t").await && shows_settings("/topics/t").await);
    assert_eq!(change().await.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prediction_counts_hidden_topics_without_naming_them() {
    let node = Node::start(&[]).await;
    node.cluster.create_default_topic("secret").await;
    let bob = node.add_user("bob").await;
    node.run("acl allow bob describe --topic t").await;
    assert_eq!(node.status(&bob, "/v1/cluster/what-if").await, 403);
    node.run("acl allow bob describe --cluster").await;
    let line = "GET /v1/cluster/what-if";
    let all = node.send_as_admin(line, Value::Null).await;
    let seen: Value = node.send(&bob, line, Value::Null).await.json().await.unwrap();
    assert!(seen.to_string().contains("\"t-0\"") && !seen.to_string().contains("secret"), "{seen}");
    let stopped = all["scenarios"][0]["stopped"].as_array().unwrap();
    assert!(stopped.contains(&json!("secret-0")), "{all}");
    for count in ["stopped_count", "without_copy_count", "unreplicated_count"] {
        assert_eq!(seen["scenarios"][0][count], stopped.len(), "{seen}");
    }
}
