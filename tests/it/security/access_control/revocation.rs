//! Deleting a user, a token or an ACL ends the access that it gave, including requests that have
//! already started.

use super::node::{Node, PASSWORD, RECORDS, fetch, log_in_plain};
use crate::harness::DEADLINE;
use crate::kafka::fetch_sessions::SessionReader;
use crate::kafka::{FETCH, fetch_request};
use crate::security::secured::start_secured_node;
use protocol::kafka::{self as api, ErrorCode};
use serde_json::{Value, json};
use std::convert::Infallible;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The longest wait that a fetch can request, so that it ends only by a revocation.
const WAIT_MS: i32 = i32::MAX;

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_user_ends_every_kind_of_access() {
    let mut node = Node::start(&[]).await;
    let password = node.add_user("bob").await;
    node.run("acl allow * read --topic t").await;
    node.run("acl allow bob write --topic t").await;
    node.run("quota set --user bob --produce 1000000").await;
    let token = node.run("token create bob ci").await["token"].take();
    let certificate = node.issue_certificate("bob");
    let old_certificate = node.with_certificate(&certificate);
    let clients = [password, node.with_token(token.as_str().unwrap()), old_certificate.clone()];
    let never_created = node.with_certificate(&node.issue_certificate("system:node:a"));

    let mut polls = Vec::new();
    let mut streams = Vec::new();
    for client in &clients {
        polls.push(tokio::spawn(client.get(node.url(&format!("{RECORDS}?wait_ms=30000"))).send()));
        let stream = client.get(node.url(RECORDS)).header("accept", "text/event-stream");
        streams.push(stream.send().await.unwrap().error_for_status().unwrap());
    }
    let mut password_connection = node.kafka(None).await;
    assert_eq!(log_in_plain(&mut password_connection, "bob", PASSWORD).await, ErrorCode::NONE);
    let mut connections = [
        password_connection,
        node.kafka(Some(&certificate)).await,
        node.kafka(Some(&certificate)).await,
    ];
    for connection in &mut connections {
        assert_eq!(fetch(connection).await, ErrorCode::NONE);
    }
    // The last connection stays idle.
    for connection in &mut connections[..2] {
        connection.send(FETCH, &fetch_request(0, WAIT_MS)).await;
    }
    node.wait_for_in_flight(polls.len()).await;

    node.run("user delete bob").await;
    node.produce_as_admin("secret").await;
    for poll in polls {
        assert_eq!(poll.await.unwrap().unwrap().status(), 401);
    }
    for stream in streams {
        assert!(!timeout(DEADLINE, stream.text()).await.unwrap().unwrap().contains("secret"));
    }
    for connection in &mut connections {
        connection.wait_for_close().await;
    }
    for client in &clients {
        assert_eq!(node.status(client, RECORDS).await, 401);
    }
    let mut reconnected = node.kafka(Some(&certificate)).await;
    reconnected.send(FETCH, &fetch_request(0, 0)).await;
    reconnected.wait_for_close().await;
    assert_eq!(node.status(&never_created, RECORDS).await, 200);

    // A new user of that name inherits neither ACLs nor quotas nor certificates, also after a
    // restart.
    node.cluster.terminate(0).await;
    start_secured_node(&mut node.cluster, 0, &node.security_dir, &[]);
    node.cluster.wait_until_healthy().await;
    node.add_user("bob").await;
    assert_eq!(node.run("acl check bob write --topic t").await["allowed"], false);
    assert_eq!(node.run("quota list").await, json!([]));
    assert_eq!(node.status(&old_certificate, RECORDS).await, 401);
    assert_eq!(
        node.status(&node.with_certificate(&node.issue_certificate("bob")), RECORDS).await,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_exists_only_in_acls_can_be_deleted() {
    let node = Node::start(&[]).await;
    node.run("acl allow carol read --topic t").await;
    let carol = node.with_certificate(&node.issue_certificate("carol"));
    assert_eq!(node.status(&carol, RECORDS).await, 200);
    node.run("user delete carol").await;
    let renewed = node.with_certificate(&node.issue_certificate("carol"));
    assert_eq!(
        [node.status(&carol, RECORDS).await, node.status(&renewed, RECORDS).await],
        [401; 2]
    );
    assert_eq!(node.try_run("user delete carol").await.status.code(), Some(3));
    node.run("acl allow carol read --topic t").await;
    assert_eq!(
        [node.status(&carol, RECORDS).await, node.status(&renewed, RECORDS).await],
        [401, 200]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_an_acl_ends_waiting_reads() {
    let node = Node::start(&[]).await;
    let bob = node.add_user("bob").await;
    node.run("acl allow bob read --topic t").await;
    node.run("acl allow bob read --group g").await;
    let member = node.send(&bob, "POST /v1/groups/g/members", json!({"topics": ["t"]})).await;
    let member = member.json::<Value>().await.unwrap()["member_id"].take();
    let member_records = format!("/v1/groups/g/members/{}/records", member.as_str().unwrap());
    let polls = [RECORDS, "/v1/topics/t/records", &member_records]
        .map(|path| tokio::spawn(bob.get(node.url(&format!("{path}?wait_ms=30000"))).send()));
    let mut kafka = node.kafka(None).await;
    assert_eq!(log_in_plain(&mut kafka, "bob", PASSWORD).await, ErrorCode::NONE);
    kafka.send(FETCH, &fetch_request(0, WAIT_MS)).await;
    node.wait_for_in_flight(polls.len()).await;
    let mut connection = node.kafka(None).await;
    assert_eq!(log_in_plain(&mut connection, "bob", PASSWORD).await, ErrorCode::NONE);
    let mut session = SessionReader::new(connection);
    session.seek("t", 0, 0);
    session.poll(0).await;
    assert_eq!(session.error_of("t", 0), Some(ErrorCode::NONE));

    node.run("acl remove allow bob read --topic t").await;
    session.poll(WAIT_MS).await;
    assert_eq!(session.error_of("t", 0), Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    for poll in polls {
        assert_eq!(poll.await.unwrap().unwrap().status(), 403);
    }
    let (_, fetched) = kafka.receive::<api::fetch::Request>(FETCH).await;
    let error = ErrorCode(fetched.responses[0].partitions[0].error_code);
    assert_eq!(error, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_token_ends_an_upload_that_has_started() {
    let node = Node::start(&[]).await;
    node.add_user("bob").await;
    node.run("acl allow bob write --topic t").await;
    let token = node.run("token create bob ci").await["token"].take();
    let id = node.send_as_admin("GET /v1/cluster", Value::Null).await["cluster_id"].take();
    let (sender, mut receiver) = mpsc::unbounded_channel::<Result<String, Infallible>>();
    let send = |value: &str| {
        sender.send(Ok(json!({"value": {"type": "STRING", "data": value}}).to_string())).unwrap();
    };
    let body =
        reqwest::Body::wrap_stream(futures::stream::poll_fn(move |cx| receiver.poll_recv(cx)));
    let url = node.url(&format!("/v3/clusters/{}/topics/t/records", id.as_str().unwrap()));
    let request = node.with_token(token.as_str().unwrap()).post(url).body(body);
    send("before");
    let mut reports = request.header("content-type", "application/json").send().await.unwrap();
    reports.chunk().await.unwrap().unwrap();

    node.run("token delete bob ci").await;
    send("after");
    drop(sender);
    drop(timeout(DEADLINE, reports.bytes()).await.unwrap());
    assert_eq!(node.cluster.read_all(0, "t", 0).await, [(0, "before".to_owned())]);
}
