//! Tokens of an identity provider: which users they name, and when they are accepted.

use super::node::{Node, RECORDS, fetch, log_in_bearer};
use super::provider::Provider;
use crate::kafka::{FETCH, fetch_request};
use protocol::kafka::ErrorCode;
use serde_json::json;

const SERVICE_ACCOUNT: &str = "system:serviceaccount:shop:api";
/// Gives subjects the names of local users.
const NO_PREFIX: &str = "--oidc-user-prefix=";

async fn start_with_provider(flags: &[&str]) -> (Provider, Node) {
    let provider = Provider::start().await;
    let node = Node::start(&[&["--oidc-issuer", &provider.address], flags].concat()).await;
    (provider, node)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_is_an_administrator_only_by_an_explicit_grant() {
    let (provider, node) = start_with_provider(&["--oidc-admin=ops", NO_PREFIX]).await;
    node.run("user alter admin --roles auditor").await;
    node.run("acl allow role:auditor describe --cluster").await;
    for (subject, status, error) in
        [("admin", 403, ErrorCode::TOPIC_AUTHORIZATION_FAILED), ("ops", 200, ErrorCode::NONE)]
    {
        let token = provider.token(subject, 600);
        assert_eq!(node.status(&node.with_token(&token), "/v1/users").await, status, "{subject}");
        let mut kafka = node.kafka(None).await;
        assert_eq!(log_in_bearer(&mut kafka, &token).await.error_code, 0);
        assert_eq!(fetch(&mut kafka).await, error, "{subject}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_keeps_subjects_apart_from_local_users() {
    let (provider, node) = start_with_provider(&[]).await;
    node.run("acl allow alice read --topic t").await;
    let alice = node.with_token(&provider.token("alice", 600));
    assert_eq!(node.status(&alice, RECORDS).await, 403);
    node.run("acl allow sso:alice read --topic t").await;
    assert_eq!(node.status(&alice, RECORDS).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_prefix_lifts_no_restriction_of_the_name_without_it() {
    let (provider, node) = start_with_provider(&["--oidc-admin=sso:ops"]).await;
    node.run("acl allow * read --topic t").await;
    for (command, subject, status) in [
        ("acl allow al write --topic t", "al", 200),
        ("acl deny al read --topic t", "al", 401),
        ("acl allow sso:al write --topic t", "al", 401),
        ("acl deny sso:al read --topic t", "al", 403),
        ("user create bo --no-password --roles guest", "bo", 200),
        ("acl deny role:guest read --topic t", "bo", 401),
        ("user create sso:bo --no-password --roles guest", "bo", 403),
        ("user create cy --no-password", "cy", 200),
        ("user delete cy", "cy", 401),
        ("acl allow sso:cy write --topic t", "cy", 200),
        ("acl deny ops read --topic t", "ops", 200),
    ] {
        node.run(command).await;
        let client = node.with_token(&provider.token(subject, 600));
        assert_eq!(node.status(&client, RECORDS).await, status, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chosen_prefix_also_keeps_the_restrictions_of_local_users_apart() {
    let (provider, node) = start_with_provider(&["--oidc-user-prefix=sso:"]).await;
    node.run("acl deny alice read --topic t").await;
    node.run("acl allow sso:alice read --topic t").await;
    assert_eq!(node.status(&node.with_token(&provider.token("alice", 600)), RECORDS).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn kubernetes_and_keycloak_subjects_have_acls_roles_and_quotas() {
    let (provider, node) = start_with_provider(&[NO_PREFIX]).await;
    let keycloak = "f:8c1e77aa:alice";
    node.run(&format!("acl allow {SERVICE_ACCOUNT} all --topic t")).await;
    node.run(&format!("user create {keycloak} --no-password --roles support")).await;
    node.run("acl allow role:support read --topic t").await;
    for subject in [SERVICE_ACCOUNT, keycloak] {
        let token = provider.token(subject, 600);
        assert_eq!(node.status(&node.with_token(&token), RECORDS).await, 200, "{subject}");
        let mut kafka = node.kafka(None).await;
        assert_eq!(log_in_bearer(&mut kafka, &token).await.error_code, 0);
        assert_eq!(fetch(&mut kafka).await, ErrorCode::NONE, "{subject}");
        assert_eq!(node.run(&format!("acl check {subject} read --topic t")).await["allowed"], true);
    }
    node.run(&format!("quota set --user {SERVICE_ACCOUNT} --produce 1024")).await;
    let account = node.with_token(&provider.token(SERVICE_ACCOUNT, 600));
    for (bytes, status) in [(900_000, 200), (1, 429)] {
        let body = json!({"records": [{"value": "x".repeat(bytes)}]});
        assert_eq!(node.send(&account, &format!("POST {RECORDS}"), body).await.status(), status);
    }
    node.run(&format!("user delete {SERVICE_ACCOUNT}")).await;
    assert_eq!(node.status(&account, RECORDS).await, 401);
    assert!(node.cluster.log_text(0).contains("rejected a token: user system:"));
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_are_retriable_while_the_provider_is_unavailable() {
    let provider = Provider::start().await;
    provider.set_available(false);
    let node = Node::start(&["--oidc-issuer", &provider.address]).await;
    let token = provider.token("bob", 600);
    assert_eq!(node.status(&node.with_token(&token), "/v1/topics").await, 503);

    // A Kafka client must not get the fatal SASL_AUTHENTICATION_FAILED.
    let mut kafka = node.kafka(None).await;
    let mechanism = "OAUTHBEARER".to_owned();
    kafka.call(1, &protocol::kafka::sasl_handshake::Request { mechanism }).await;
    let auth_bytes = format!("n,,\x01auth=Bearer {token}\x01\x01").into();
    kafka.send(1, &protocol::kafka::sasl_authenticate::Request { auth_bytes }).await;
    kafka.wait_for_close().await;

    provider.set_available(true);
    assert_eq!(log_in_bearer(&mut node.kafka(None).await, &token).await.error_code, 0);
    assert_eq!(node.status(&node.with_token(&token), "/v1/topics").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_session_may_only_reauthenticate() {
    let (provider, node) = start_with_provider(&[]).await;
    node.run("acl allow sso:bob read --topic t").await;
    let mut renewing = node.kafka(None).await;
    let mut expired = node.kafka(None).await;
    for connection in [&mut renewing, &mut expired] {
        // The token has expired by this node's clock, but is within the allowance for clock skew.
        let session = log_in_bearer(connection, &provider.token("bob", -20)).await;
        assert!(session.error_code == 0 && session.session_lifetime_ms > 0, "{session:?}");
        connection.send(FETCH, &fetch_request(0, i32::MAX)).await;
    }
    // The fetches wait until the session expires.
    for connection in [&mut renewing, &mut expired] {
        connection.receive::<protocol::kafka::fetch::Request>(FETCH).await;
    }
    assert_eq!(log_in_bearer(&mut renewing, &provider.token("bob", 600)).await.error_code, 0);
    assert_eq!(fetch(&mut renewing).await, ErrorCode::NONE);
    let other_user = log_in_bearer(&mut renewing, &provider.token("eve", 600)).await;
    assert_eq!(other_user.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED.0);
    expired.send(FETCH, &fetch_request(0, 0)).await;
    expired.wait_for_close().await;
}
