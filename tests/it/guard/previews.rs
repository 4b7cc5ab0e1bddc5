//! Every interface reports the same impact, and a confirmation covers only the previewed change.

use super::{assert_refused, confirming, dry_run, losses, rust_client, start_with_readers};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::harness::records::now_ms;
use crate::security::access_control::node::Node;
use client::{ErrorCause, TopicName};
use serde_json::{Value, json};

const DELETE: &str = "DELETE /v1/topics/t";

#[tokio::test(flavor = "multi_thread")]
async fn http_the_command_line_and_the_rust_client_show_the_same_impact() {
    let site = start_with_readers().await;
    let before = site.topic("t").await;
    let impact = dry_run(&site, DELETE, Value::Null).await;
    assert_eq!(
        losses(&impact),
        json!([["records", null, 10], ["unread", "g", 6], ["jobs", "q", 7]])
    );
    assert_eq!(impact["needs_acceptance"], true);
    assert_eq!(site.run_ok("topic delete t --dry-run").await.result["impact"], impact);
    let (client, topic) = (rust_client(&site), &TopicName::new("t").unwrap());
    let typed = client.preview(|client| async move { client.delete(topic).await }).await.unwrap();
    assert_eq!(serde_json::to_value(&typed).unwrap(), impact);

    let refusal = site.run_failing("topic delete t", 2, "pass --yes to confirm").await;
    for loss in &typed.losses {
        assert!(loss.is_exact && refusal.stderr.contains(&loss.message), "{loss:?}: {refusal:?}");
    }
    assert_refused(&site, DELETE, Value::Null, "queue q would lose 7 unfinished jobs").await;
    let error = client.delete(topic).await.unwrap_err();
    assert_eq!(error.error_cause(), Some(ErrorCause::LossNotAccepted), "{error}");
    let contradiction = format!("{DELETE}?dry_run=true&accept_loss=true");
    assert_eq!(site.send(&contradiction, Value::Null).await.0, 400);
    assert_eq!(site.topic("t").await, before);

    client.confirming(&typed).delete(topic).await.unwrap();
    assert_eq!(site.topic("t").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmation_covers_neither_another_reader_nor_a_recreated_topic() {
    let site = start_with_readers().await;
    let first = confirming(DELETE, &dry_run(&site, DELETE, Value::Null).await);
    site.commit("late", "t", 0, 9).await;
    assert_refused(&site, &first, Value::Null, "group late would miss 1 unread record").await;

    // Counts change all the time, so a confirmation also covers larger losses for the same readers.
    let second = confirming(DELETE, &dry_run(&site, DELETE, Value::Null).await);
    site.produce("t", 0, "k=more").await;
    site.call(&second, Value::Null).await;

    site.run_ok("topic create t -p 1").await;
    site.produce("t", 0, "k=new").await;
    assert_refused(&site, &second, Value::Null, "recreated").await;
    assert_eq!(site.partition("t", 0).await.records.len(), 1);

    // The new topic has no readers, so the loss is listed but needs no acceptance.
    let impact = dry_run(&site, DELETE, Value::Null).await;
    assert_eq!(losses(&impact), json!([["records", null, 1]]));
    assert_eq!(impact["needs_acceptance"], false);
    site.run_failing("topic delete t", 2, "pass --yes to confirm").await;
    site.call(DELETE, Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_previewed_reset_commits_exactly_its_offsets_and_only_once() {
    const RESET: &str = "POST /v1/groups/g/reset";
    let site = start_with_readers().await;
    let committed = async || site.get("/v1/groups/g/offsets").await["offsets"][0]["offset"].take();
    let preview = async |to: Value| {
        let plan = site.call(RESET, json!({ "to": to, "dry_run": true })).await;
        (json!({ "to": { "previewed": plan["offsets"] } }), plan["impact"].clone())
    };

    let (shift, impact) = preview(json!({ "shift": 2 })).await;
    assert_eq!(losses(&impact), json!([["unread", "g", 2]]));
    assert_refused(&site, RESET, shift.clone(), "group g would miss 2 unread records").await;
    for _ in 0..2 {
        site.call(&confirming(RESET, &impact), shift.clone()).await;
        assert_eq!(committed().await, 6);
    }

    let (latest, impact) = preview(json!("latest")).await;
    site.produce("t", 0, "k=later").await;
    site.call(&confirming(RESET, &impact), latest).await;
    assert_eq!(committed().await, 10, "the later record is still unread");

    let (rewind, impact) = preview(json!("earliest")).await;
    assert_eq!(losses(&impact), json!([]));
    site.commit("g", "t", 0, 11).await;
    assert_refused(&site, &confirming(RESET, &impact), rewind, "repeat the dry run").await;
    assert_eq!(committed().await, 11);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abort_spares_a_newer_transaction_of_the_same_id() {
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create t -p 1").await;
    let client = rust_client(&site);
    let mut producer = site.transactional_producer("app").await;
    producer.produce("t", 0, &["seen"]).await;
    let seen = client.describe_transaction("app").await.unwrap().summary.started_at_ms.unwrap();
    producer.commit().await;
    eventually("the clock advances", async || (now_ms() > seen).then_some(())).await;
    producer.produce("t", 0, &["newer"]).await;

    let line = format!("POST /v1/transactions/app/abort?started_at_ms={seen}");
    let (status, error) = site.send(&line, Value::Null).await;
    assert!(status == 409 && error.to_string().contains("another is open"), "{error}");
    site.run_failing("transaction abort app", 2, "pass --yes to confirm").await;
    producer.commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_readers_are_not_named_and_a_creation_replaces_no_user() {
    let node = Node::start(&[]).await;
    node.produce_as_admin("job").await;
    let commit = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 0 }] });
    node.send_as_admin("PUT /v1/groups/secret-group/offsets", commit).await;
    node.send_as_admin("PUT /v1/queues/secret-queue", json!({ "topics": ["t"] })).await;
    let bob = node.add_user("bob").await;
    node.run("acl allow bob delete --topic t").await;

    // The requests below still have the first password.
    let again = json!({ "password": "another-test-password", "create_only": true });
    let replaced = node.send(&node.cluster.client, "PUT /v1/users/bob", again.clone()).await;
    assert_eq!(replaced.status(), 409);
    node.send_as_admin("PUT /v1/users/carol", again).await;

    let preview = format!("{DELETE}?dry_run=true");
    let whole = node.send_as_admin(&preview, Value::Null).await;
    assert_eq!(
        losses(&whole["impact"]),
        json!([["records", null, 1], ["unread", "secret-group", 1], ["jobs", "secret-queue", 1]])
    );
    let seen: Value = node.send(&bob, &preview, Value::Null).await.json().await.unwrap();
    assert_eq!(
        losses(&seen["impact"]),
        json!([["records", null, 1], ["unread", null, 1], ["jobs", null, 1]])
    );
    let refusal = node.send(&bob, DELETE, Value::Null).await;
    assert_eq!(refusal.status(), 409);
    let id =
        node.send_as_admin("GET /v3/clusters", Value::Null).await["data"][0]["cluster_id"].take();
    let line = format!("DELETE /v3/clusters/{}/topics/t", id.as_str().unwrap());
    let over_v3 = node.send(&bob, &line, Value::Null).await.text().await.unwrap();
    for text in [seen.to_string(), refusal.text().await.unwrap(), over_v3] {
        assert!(text.contains("some queue") && !text.contains("secret"), "{text}");
    }
    let confirmed = node.send(&bob, &confirming(DELETE, &seen["impact"]), Value::Null).await;
    assert_eq!(confirmed.status(), 204);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_concurrent_creations_of_a_user_succeeds() {
    let node = Node::start(&[]).await;
    let body = json!({ "no_password": true, "create_only": true });
    let creations =
        (0..8).map(|_| node.send(&node.cluster.client, "PUT /v1/users/bob", body.clone()));
    let responses = futures::future::join_all(creations).await;
    let mut statuses: Vec<u16> = responses.iter().map(|it| it.status().as_u16()).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [204, 409, 409, 409, 409, 409, 409, 409]);
}
