//! A consumer group neither assigns nor reveals topics that a user may not describe.

use super::members::{ClassicMember, Kip848Member, strings};
use crate::harness::{Cluster, eventually};
use crate::kafka::Connection;
use crate::security::certificates::{connect, tls_config};
use crate::security::secured::{admin_credentials, client, start_secured_with};
use protocol::kafka::consumer::encode_assignment;
use protocol::kafka::{self as api, consumer_group_describe, describe_groups};
use reqwest::Client;
use serde_json::{Value, json};
use std::path::PathBuf;

const PASSWORD: &str = "a-test-password";

/// A secured node with the topics `mine` and `secret`. The user `eve` may use all groups and read
/// `mine`.
struct Node {
    cluster: Cluster,
    security_dir: PathBuf,
    eve: Client,
    /// The cluster's path in REST Proxy v3.
    v3: String,
}

impl Node {
    async fn start() -> Self {
        let (cluster, security_dir) = start_secured_with(1, &["--coordinators=1"]).await;
        cluster.create_default_topic("mine").await;
        cluster.create_default_topic("secret").await;
        let id = cluster.get(0, "/v1/cluster").await.unwrap()["cluster_id"].take();
        let v3 = format!("/v3/clusters/{}", id.as_str().unwrap());
        let node =
            Self { eve: client(&security_dir, Some(("eve", PASSWORD))), cluster, security_dir, v3 };
        node.as_admin("PUT /v1/users/eve", json!({"password": PASSWORD})).await;
        node.add_acl("ALLOW", "ALL", "GROUP", "*").await;
        node.add_acl("ALLOW", "READ", "TOPIC", "mine").await;
        node
    }

    /// Sends a request such as `GET /v1/groups`, and returns the status and the body of the
    /// response.
    async fn send(&self, client: &Client, line: &str, body: Value) -> (u16, String) {
        let response = self.cluster.http_as(0, client).line(line, &body).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    }

    async fn send_ok(&self, client: &Client, line: &str, body: Value) -> Value {
        self.cluster.http_as(0, client).call(line, &body).await
    }

    async fn as_admin(&self, line: &str, body: Value) -> Value {
        self.send_ok(&self.cluster.client, line, body).await
    }

    async fn add_acl(&self, permission: &str, operation: &str, resource: &str, name: &str) {
        let acl = json!({
            "principal": "User:eve", "host": "*", "permission": permission, "operation": operation,
            "resource_type": resource, "pattern_type": "LITERAL", "resource_name": name,
        });
        self.as_admin(&format!("POST {}/acls", self.v3), acl).await;
    }

    async fn kafka(&self, user: &str, password: &str) -> Connection {
        let address = &self.cluster.nodes[0].kafka;
        let stream =
            connect(tls_config(&self.security_dir, None), "localhost", address).await.unwrap();
        let mut connection = Connection::from_stream(stream);
        connection.call(1, &api::sasl_handshake::Request { mechanism: "PLAIN".into() }).await;
        let auth_bytes = format!("\0{user}\0{password}").into();
        let response = connection.call(1, &api::sasl_authenticate::Request { auth_bytes }).await;
        assert_eq!(response.error_code, 0);
        connection
    }

    /// Waits until the target assignment of the member `m` has exactly these topics, as the
    /// administrator sees it.
    async fn wait_for_target_assignment(&self, group: &str, topics: &[&str]) {
        eventually(&format!("the member of {group} is assigned {topics:?}"), async || {
            let member = self.cluster.get(0, &format!("/v1/groups/{group}/members/m")).await?;
            let target = member["target"]
                .as_array()?
                .iter()
                .map(|partition| partition["topic"].as_str().unwrap());
            target.eq(topics.iter().copied()).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_matches_only_the_topics_that_its_user_may_describe_now() {
    let node = Node::start().await;
    let mut kafka = Kip848Member::new(node.kafka("eve", PASSWORD).await, "m", &[]);
    kafka.request.subscribed_topic_regex = Some(".*".to_owned());
    kafka.heartbeat().await;
    let member = json!({
        "member_id": "m", "topic_pattern": ".*", "session_timeout_ms": 600_000,
        "auto_offset_reset": "latest",
    });
    node.send_ok(&node.eve, "POST /v1/groups/http/members", member).await;
    node.send_ok(&node.eve, "POST /consumers/v2", json!({"name": "m"})).await;
    let subscribe = "POST /consumers/v2/instances/m/subscription";
    node.send_ok(&node.eve, subscribe, json!({"topic_pattern": ".*"})).await;

    let mut expect_topics = async |topics: &[&str]| {
        for group in ["g", "http", "v2"] {
            node.wait_for_target_assignment(group, topics).await;
        }
        kafka.wait_for_assignment(topics.len()).await;
        node.send_ok(&node.eve, "GET /v1/groups/http/members/m/records", Value::Null).await;
    };
    expect_topics(&["mine"]).await;
    let starts = node.as_admin("GET /v1/groups/http/offsets", Value::Null).await;
    assert!(!starts.to_string().contains("secret"), "{starts}");
    node.add_acl("ALLOW", "READ", "TOPIC", "secret").await;
    expect_topics(&["mine", "secret"]).await;
    node.add_acl("DENY", "ALL", "TOPIC", "mine").await;
    expect_topics(&["secret"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resets_and_deletions_omit_hidden_topics() {
    let node = Node::start().await;
    let row = |topic| json!({"topic": topic, "partition": 0, "offset": 5});
    node.as_admin("PUT /v1/groups/g/offsets", json!({"offsets": [row("mine"), row("secret")]}))
        .await;
    let reset = async || {
        let reset = json!({"to": "earliest"});
        node.send_ok(&node.eve, "POST /v1/groups/g/reset", reset).await["offsets"].take()
    };
    assert_eq!(reset().await, json!([{"topic": "mine", "partition": 0, "from": 5, "to": 0}]));
    node.send_ok(&node.eve, "DELETE /v1/groups/g/offsets?accept_loss=true", Value::Null).await;
    assert_eq!(reset().await, json!([]));

    let remaining = node.as_admin("GET /v1/groups/g/offsets", Value::Null).await["offsets"].take();
    let [remaining] = &remaining.as_array().unwrap()[..] else { panic!("{remaining}") };
    assert_eq!((&remaining["topic"], &remaining["offset"]), (&json!("secret"), &json!(5)));
}

#[tokio::test(flavor = "multi_thread")]
async fn group_and_member_descriptions_omit_hidden_topics() {
    let node = Node::start().await;
    let member =
        json!({"member_id": "m", "topics": ["mine", "secret"], "auto_offset_reset": "latest"});
    node.as_admin("POST /v1/groups/g/members", member).await;
    node.wait_for_target_assignment("g", &["mine", "secret"]).await;
    node.as_admin("GET /v1/groups/g/members/m/records", Value::Null).await;
    let (name, password) = admin_credentials(&node.security_dir);
    let topics = strings(&["mine", "secret"]);
    let mut classic = ClassicMember::new(node.kafka(&name, &password).await, "classic", &topics);
    let id = classic.join().await.member_id;
    let partitions: Vec<_> = topics.into_iter().map(|topic| (topic, vec![0])).collect();
    assert_eq!(classic.sync(&[(id, encode_assignment(&partitions))]).await.error_code, 0);

    let mut bodies = Vec::new();
    for path in [
        "/v1/groups/g",
        "/v1/groups/classic",
        "/v1/groups/g/lag",
        "/v1/groups/g/offsets",
        "/v1/groups/g/members/m",
        "/consumers/g/instances/m/subscription",
        "/consumers/g/instances/m/assignments",
        "/consumers/g/instances/m/offsets",
        &format!("{}/consumer-groups/g/consumers/m/assignments", node.v3),
    ] {
        bodies.push(node.send_ok(&node.eve, &format!("GET {path}"), Value::Null).await.to_string());
    }
    let mut eve = node.kafka("eve", PASSWORD).await;
    let request =
        consumer_group_describe::Request { group_ids: strings(&["g"]), ..Default::default() };
    bodies.push(format!("{:?}", eve.call(1, &request).await));
    for group in ["g", "classic"] {
        let request = describe_groups::Request { groups: strings(&[group]), ..Default::default() };
        bodies.push(format!("{:?}", eve.call(5, &request).await));
    }
    for body in bodies {
        assert!(body.contains("mine") && !body.contains("secret"), "{body}");
    }
    for line in
        ["GET /v1/groups/g/members/m/records", "POST /v1/groups/g/members/m/offsets?delivery=0"]
    {
        let (status, body) = node.send(&node.eve, line, Value::Null).await;
        assert!(status == 403 && !body.contains("secret"), "{line}: {status} {body}");
    }
}
