//! Checks every HTTP route and every Kafka API against the permission tables in
//! `docs/reference/permissions.md`, in both directions: a user with only the documented permissions
//! is allowed, and a user with all permissions except one of them is denied.

use crate::harness::{Cluster, eventually};
use crate::kafka::{Connection, fetch_request, produce_request};
use crate::security::certificates::{connect, tls_config};
use crate::security::secured::{
    admin_credentials, client, run_with_credentials, start_secured, start_secured_node,
    start_secured_with,
};
use protocol::kafka::{self as api, ErrorCode, Request, find_api};
use raft::transport::Secured;
use rand::seq::IndexedRandom;
use reqwest::Client;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const PAGE: &str = include_str!("../../../docs/reference/permissions.md");
const PASSWORD: &str = "a-planted-password";

/// A permission: an operation and a resource type, spelled as in REST Proxy v3.
type Permission = (String, String);

/// Returns the two cells of each row of the documentation table whose header row is `header`.
fn documented_rows(header: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = PAGE.split_once(header).unwrap().1.lines().skip(2);
    rows.map_while(|row| row.strip_prefix("| ")?.strip_suffix(" |")?.split_once(" | "))
}

/// Parses the permissions in a cell such as "Read on the group and Read on the topic".
fn parse_permissions(cell: &str) -> Vec<Permission> {
    let parse = |text: &str| match text.split([' ', ';']).collect::<Vec<_>>()[..] {
        [operation, "on", _, resource, ..] => {
            let resource = resource.replace("transactional", "transactional_id");
            Some((operation.replace("Configs", "_Configs").to_uppercase(), resource.to_uppercase()))
        }
        _ => None,
    };
    cell.split(" and ").filter_map(parse).collect()
}

fn acl(user: &str, permission: &str, operation: &str, resource: &str, name: &str) -> Value {
    json!({
        "principal": format!("User:{user}"), "host": "*", "permission": permission, "operation": operation,
        "resource_type": resource, "pattern_type": "LITERAL",
        "resource_name": if resource == "CLUSTER" { "kafka-cluster" } else { name },
    })
}

/// A secured node with the topic `t`.
struct Node {
    cluster: Cluster,
    security_dir: PathBuf,
    /// The cluster's path in REST Proxy v3.
    v3: String,
    users: BTreeSet<String>,
}

impl Node {
    async fn start(flags: &[&str]) -> Self {
        let (cluster, security_dir) = start_secured_with(1, flags).await;
        cluster.create_default_topic("t").await;
        let id = cluster.get(0, "/v1/cluster").await.unwrap()["cluster_id"].take();
        let v3 = format!("/v3/clusters/{}", id.as_str().unwrap());
        Self { cluster, security_dir, v3, users: BTreeSet::new() }
    }

    /// Sends a request such as `GET /v1/topics`. A null `body` is not sent.
    async fn send(&self, client: &Client, line: &str, body: &Value) -> reqwest::Response {
        self.cluster.http_as(0, client).line(line, body).send().await.unwrap()
    }

    /// Sends a request that must succeed, and returns the JSON body of the response.
    async fn send_ok(&self, client: &Client, line: &str, body: &Value) -> Value {
        self.cluster.http_as(0, client).call(line, body).await
    }

    async fn send_as_admin(&self, line: &str, body: &Value) -> Value {
        self.send_ok(&self.cluster.client, line, body).await
    }

    async fn add_user(&mut self, name: &str, acls: Vec<Value>) {
        if self.users.insert(name.to_owned()) {
            self.send_as_admin(&format!("PUT /v1/users/{name}"), &json!({"password": PASSWORD}))
                .await;
            self.send_as_admin(&format!("POST {}/acls:batch", self.v3), &json!({"data": acls}))
                .await;
        }
    }

    /// Creates a user with exactly the `required` permissions and, for each of them, a user that
    /// lacks that permission. Returns each user name and whether that user should be allowed.
    async fn users_for(&mut self, required: &[Permission]) -> Vec<(String, bool)> {
        let suffix = |(operation, resource): &Permission| format!("-{operation}-{resource}");
        let mut users = Vec::new();
        for permission in required {
            let name = format!("without{}", suffix(permission));
            let all = ["TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID"]
                .map(|resource| acl(&name, "ALLOW", "ALL", resource, "*"));
            // Also deny the two cluster permissions that can substitute for topic permissions.
            let denied = [
                (&*permission.0, &*permission.1),
                ("CREATE", "CLUSTER"),
                ("IDEMPOTENT_WRITE", "CLUSTER"),
            ];
            self.add_user(
                &name,
                [
                    &all[..],
                    &denied
                        .map(|(operation, resource)| acl(&name, "DENY", operation, resource, "*")),
                ]
                .concat(),
            )
            .await;
            users.push((name, false));
        }
        let name = format!("only{}", required.iter().map(suffix).collect::<String>());
        let acls = required
            .iter()
            .map(|permission| acl(&name, "ALLOW", &permission.0, &permission.1, "*"))
            .collect();
        self.add_user(&name, acls).await;
        users.push((name, true));
        users
    }

    fn http(&self, user: &str) -> Client {
        client(&self.security_dir, Some((user, PASSWORD)))
    }

    async fn kafka(&self, user: &str, password: &str) -> Result<Connection, ErrorCode> {
        let address = &self.cluster.nodes[0].kafka;
        let stream =
            connect(tls_config(&self.security_dir, None), "localhost", address).await.unwrap();
        let mut connection = Connection::from_stream(stream);
        connection.call(1, &api::sasl_handshake::Request { mechanism: "PLAIN".into() }).await;
        let auth_bytes = format!("\0{user}\0{password}").into();
        let response = connection.call(1, &api::sasl_authenticate::Request { auth_bytes }).await;
        if response.error_code == 0 { Ok(connection) } else { Err(ErrorCode(response.error_code)) }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_http_route_requires_its_documented_permission() {
    let mut node = Node::start(&[]).await;
    let anonymous = client(&node.security_dir, None);
    let openapi = node.cluster.get(0, "/openapi.json").await.unwrap();
    let bodies = [json!(null), json!([]), json!("\n"), json!({"records": 1}), json!({"é": [-1]})];
    let mut checked = 0;
    for (route, methods) in openapi["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            let matches_route = |(requests, _): &(&str, &str)| {
                let (methods, path) = requests.trim_end_matches('`').split_once(" `").unwrap();
                let is_below =
                    path.strip_suffix('*').is_some_and(|prefix| route.starts_with(prefix));
                methods.contains(&method) && (path == route || is_below)
            };
            let (_, required) =
                documented_rows("| requests | required permission |").find(matches_route).unwrap();
            // A number is valid as a name, a partition and a broker id.
            let name = rand::random_range(100..1_000_000).to_string();
            let path = route.replace("/v3/clusters/{cluster}", &node.v3);
            let parts =
                path.split('/').map(|part| if part.starts_with('{') { &name } else { part });
            let line = format!("{method} {}", parts.collect::<Vec<_>>().join("/"));
            let body = bodies.choose(&mut rand::rng()).unwrap();
            let status = node.send(&anonymous, &line, body).await.status();
            assert_eq!(
                status == 401,
                required != "nothing",
                "{line} {body} without a login: {status}"
            );
            for (user, is_allowed) in node.users_for(&parse_permissions(required)).await {
                let status = node.send(&node.http(&user), &line, body).await.status().as_u16();
                let is_expected = ![401, 500].contains(&status) && (status != 403) == is_allowed;
                assert!(is_expected, "{line} {body} by {user}: {status}");
            }
            checked += 1;
        }
    }
    assert!(checked > 100, "only {checked} routes");
}

/// Appends a default element to a list in a request, and returns it.
fn push_default<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push_mut(T::default())
}

/// A node and the Kafka APIs that have been checked against their rows of the table.
struct ApiChecker {
    node: Node,
    checked: BTreeSet<&'static str>,
}

impl ApiChecker {
    /// Checks one API against its row. Uses the oldest version where possible, because it
    /// identifies topics and groups by name.
    async fn check<R: Request<Response: Debug> + Default>(&mut self, fill: impl FnOnce(&mut R)) {
        let mut request = R::default();
        fill(&mut request);
        let mentions_api =
            |(requests, _): &(&str, &str)| requests.contains(&format!("`{}`", R::NAME));
        let (_, required) = documented_rows("| Kafka requests | required permission |")
            .find(mentions_api)
            .expect(R::NAME);
        // The oldest response versions of some cluster-level APIs have no error code field.
        let version =
            if required.ends_with("cluster") { *R::VERSIONS.end() } else { *R::VERSIONS.start() };
        for (user, is_allowed) in self.node.users_for(&parse_permissions(required)).await {
            let mut connection = self.node.kafka(&user, PASSWORD).await.unwrap();
            let response = format!("{:?}", connection.call(version, &request).await);
            // TOPIC_, GROUP_, CLUSTER_ and TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
            let is_denied = [29, 30, 31, 53]
                .iter()
                .any(|code| response.contains(&format!("error_code: {code}")));
            assert_eq!(!is_denied, is_allowed, "{} by {user}: {response}", R::NAME);
        }
        self.checked.insert(R::NAME);
    }
}

/// Checks several APIs. The statements in braces fill in each request.
macro_rules! try_each {
    ($trial:ident, $request:ident; $($api:ident { $($fill:stmt);* })*) => {
        $( Box::pin($trial.check(|$request: &mut api::$api::Request| { $($fill)* _ = $request; })).await; )*
    };
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kafka_request_requires_its_documented_permission() {
    let mut checker = ApiChecker { node: Node::start(&[]).await, checked: BTreeSet::new() };
    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 0}]});
    checker.node.send_as_admin("PUT /v1/groups/g/offsets", &offsets).await;
    let t = || "t".to_owned();
    let g = || "g".to_owned();
    let (admin, password) = admin_credentials(&checker.node.security_dir);
    let mut connection = checker.node.kafka(&admin, &password).await.unwrap();
    let all = api::metadata::Request { topics: None, ..Default::default() };
    let topic_id = connection.call(12, &all).await.topics[0].topic_id;
    try_each! { checker, it;
        produce { *it = produce_request("t", &["a"]) }
        fetch { *it = fetch_request(0, 0) }
        list_offsets { push_default(&mut it.topics).name = t(); _ = push_default(&mut it.topics[0].partitions) }
        offset_for_leader_epoch { push_default(&mut it.topics).topic = t(); _ = push_default(&mut it.topics[0].partitions) }
        delete_records { push_default(&mut it.topics).name = t(); _ = push_default(&mut it.topics[0].partitions) }
        describe_producers { push_default(&mut it.topics).name = t(); it.topics[0].partition_indexes.push(0) }
        metadata { push_default(it.topics.insert(Vec::new())).name = Some(t()) }
        describe_topic_partitions { push_default(&mut it.topics).name = t() }
        create_topics { push_default(&mut it.topics).name = t() }
        create_partitions { push_default(&mut it.topics).name = t() }
        describe_configs { push_default(&mut it.resources).resource_name = t(); it.resources[0].resource_type = 2 }
        alter_configs { push_default(&mut it.resources).resource_name = t(); it.resources[0].resource_type = 2 }
        incremental_alter_configs { push_default(&mut it.resources).resource_name = t(); it.resources[0].resource_type = 2 }
        find_coordinator { it.key = g() }
        join_group { it.group_id = g() }
        sync_group { it.group_id = g() }
        heartbeat { it.group_id = g() }
        leave_group { it.group_id = g() }
        offset_commit { it.group_id = g(); push_default(&mut it.topics).name = t(); _ = push_default(&mut it.topics[0].partitions) }
        offset_fetch { it.group_id = g(); let topic = push_default(it.topics.insert(Vec::new())); topic.name = t(); topic.partition_indexes.push(0) }
        offset_delete { it.group_id = g(); push_default(&mut it.topics).name = t(); _ = push_default(&mut it.topics[0].partitions) }
        consumer_group_heartbeat { it.group_id = g(); it.member_id = g(); it.member_epoch = 1; it.subscribed_topic_names = Some(vec![t()]) }
        describe_groups { it.groups.push(g()) }
        consumer_group_describe { it.group_ids.push(g()) }
        share_group_heartbeat { it.group_id = g(); it.member_id = g(); it.subscribed_topic_names = Some(vec![t()]) }
        share_group_describe { it.group_ids.push(g()) }
        share_fetch { it.group_id = Some(g()); it.member_id = Some(g()); it.max_records = 1; push_default(&mut it.topics).topic_id = topic_id; _ = push_default(&mut it.topics[0].partitions) }
        share_acknowledge { it.group_id = Some(g()) }
        describe_share_group_offsets { push_default(&mut it.groups).group_id = g(); let topic = push_default(it.groups[0].topics.insert(Vec::new())); topic.topic_name = t(); topic.partitions.push(0) }
        alter_share_group_offsets { it.group_id = g(); push_default(&mut it.topics).topic_name = t(); _ = push_default(&mut it.topics[0].partitions) }
        delete_share_group_offsets { it.group_id = g(); push_default(&mut it.topics).topic_name = t() }
        add_partitions_to_txn { it.transactional_id = g(); push_default(&mut it.topics).name = t(); it.topics[0].partitions.push(0) }
        add_offsets_to_txn { it.transactional_id = g(); it.group_id = g() }
        txn_offset_commit { it.transactional_id = g(); it.group_id = g(); push_default(&mut it.topics).name = t(); _ = push_default(&mut it.topics[0].partitions) }
        end_txn { it.transactional_id = g() }
        describe_transactions { it.transactional_ids.push(g()) }
        list_transactions {}
        delete_groups { it.groups_names.push(g()) }
        delete_topics { it.topic_names.push(t()) }
        create_acls { _ = push_default(&mut it.creations) }
        delete_acls { _ = push_default(&mut it.filters) }
        alter_user_scram_credentials { push_default(&mut it.deletions).name = g() }
        alter_client_quotas { _ = push_default(&mut it.entries) }
        init_producer_id { it.transactional_id = None }
        alter_replica_log_dirs { push_default(&mut push_default(&mut it.dirs).topics).partitions.push(0) }
        list_config_resources {}
        unregister_broker { it.broker_id = 9 }
        describe_acls {} describe_user_scram_credentials {} describe_client_quotas {} describe_log_dirs {} describe_quorum {}
        elect_leaders {} alter_partition_reassignments {} list_partition_reassignments {}
        describe_cluster {} list_groups {} api_versions {} sasl_handshake {} sasl_authenticate {}
    }
    let mut connection = checker.node.kafka("only", PASSWORD).await.unwrap();
    let served = connection.call(0, &api::api_versions::Request::default()).await.api_keys;
    assert_eq!(
        checker.checked,
        served.iter().map(|it| find_api(it.api_key).unwrap().name).collect()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_user_cannot_differ_from_another_only_in_surrounding_whitespace() {
    let node = Node::start(&[]).await;
    for name in ["ann%20", "%20ann", "ann%C2%A0"] {
        for create_only in [false, true] {
            let body = json!({"password": PASSWORD, "create_only": create_only});
            let request = node.cluster.http(0).line(&format!("PUT /v1/users/{name}"), &body);
            let (status, error) = crate::harness::http::send(request).await;
            assert!(status == 400 && error.to_string().contains("whitespace"), "{name}: {error}");
        }
    }
    node.send_as_admin("PUT /v1/users/ann%20lee", &json!({"password": PASSWORD})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transactional_id_is_hidden_from_and_unusable_by_other_users() {
    let mut node = Node::start(&[]).await;
    for user in ["ann", "eve"] {
        let id = acl(user, "ALLOW", "WRITE", "TRANSACTIONAL_ID", user);
        node.add_user(user, vec![id, acl(user, "ALLOW", "WRITE", "TOPIC", "t")]).await;
    }
    let find =
        api::find_coordinator::Request { key: "ann".into(), key_type: 1, ..Default::default() };
    let init = api::init_producer_id::Request {
        transactional_id: Some("ann".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let mut ann = node.kafka("ann", PASSWORD).await.unwrap();
    eventually("the owner has a producer id", async || {
        let is_found = ann.call(2, &find).await.error_code == 0;
        (is_found && ann.call(4, &init).await.error_code == 0).then_some(())
    })
    .await;

    let denied = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.0;
    let mut eve = node.kafka("eve", PASSWORD).await.unwrap();
    assert_eq!(eve.call(2, &find).await.error_code, denied);
    assert_eq!(eve.call(4, &init).await.error_code, denied);
    let mut produce = produce_request("t", &["a"]);
    produce.transactional_id = Some("ann".into());
    assert_eq!(eve.call(12, &produce).await.responses[0].partition_responses[0].error_code, denied);
    let list = api::list_transactions::Request::default();
    eventually("the owner sees its id", async || {
        (ann.call(0, &list).await.transaction_states.len() == 1).then_some(())
    })
    .await;
    let listed = eve.call(0, &list).await;
    assert_eq!((listed.error_code, listed.transaction_states.len()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_grants_no_access_to_other_topics_or_sessions() {
    let mut node = Node::start(&[]).await;
    node.cluster.create_default_topic("dead").await;
    node.send_as_admin("PUT /v1/queues/q", &json!({"topics": ["t"]})).await;
    let mut alter = api::incremental_alter_configs::Request::default();
    let resource = push_default(&mut alter.resources);
    resource.resource_type = 32;
    resource.resource_name = "q".into();
    let config = push_default(&mut resource.configs);
    config.name = "errors.deadletterqueue.topic.name".into();
    config.value = Some("dead".into());
    for (user, on_group, on_topics, expected) in [
        ("worker", "READ", "ALL", ErrorCode::GROUP_AUTHORIZATION_FAILED),
        ("reader", "ALL", "READ", ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        ("writer", "ALL", "WRITE", ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        ("owner", "ALTER_CONFIGS", "ALL", ErrorCode::NONE),
    ] {
        let acls = [(on_group, "GROUP"), (on_topics, "TOPIC")]
            .map(|(operation, resource)| acl(user, "ALLOW", operation, resource, "*"));
        node.add_user(user, acls.into()).await;
        let response = node.kafka(user, PASSWORD).await.unwrap().call(1, &alter).await;
        assert_eq!(ErrorCode(response.responses[0].error_code), expected, "{user}");
    }

    let group_id = Some("q".into());
    let member_id = Some("m".into());
    let mut fetch = api::share_fetch::Request { group_id, member_id, ..Default::default() };
    let mut worker = node.kafka("worker", PASSWORD).await.unwrap();
    assert_eq!(worker.call(2, &fetch).await.error_code, 0);
    fetch.share_session_epoch = -1;
    let foreign = node.kafka("reader", PASSWORD).await.unwrap().call(2, &fetch).await;
    assert_eq!(ErrorCode(foreign.error_code), ErrorCode::SHARE_SESSION_NOT_FOUND);
    assert_eq!(worker.call(2, &fetch).await.error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_group_grants_no_access_to_unauthorized_topics() {
    let mut node = Node::start(&[]).await;
    let all = ["TOPIC", "GROUP"].map(|resource| acl("eve", "ALLOW", "ALL", resource, "*"));
    node.add_user("eve", all.to_vec()).await;
    let eve = node.http("eve");
    let empty = Value::Null;
    let offsets = json!([{"topic": "t", "partition": 0, "offset": 0}]);
    node.send_as_admin("PUT /v1/groups/g/offsets", &json!({"offsets": offsets})).await;
    let stream = "GET /v1/groups/s/records?topics=t&auto_offset_reset=earliest";
    let stream = node.send(&eve, stream, &empty).await.error_for_status().unwrap();

    let acls = format!("{}/acls", node.v3);
    node.send_as_admin(&format!("POST {acls}"), &acl("eve", "DENY", "ALL", "TOPIC", "t")).await;
    node.send_as_admin("POST /v1/topics/t/records", &json!({"records": [{"value": "hidden"}]}))
        .await;
    let streamed = stream.text().await.unwrap();
    assert!(streamed.contains("not allowed") && !streamed.contains("hidden"), "{streamed}");

    // The administrator's member is assigned the topic, and `eve` is allowed to use its group.
    let join = json!({"topic_pattern": ".*", "auto_offset_reset": "earliest"});
    let member = node.send_as_admin("POST /v1/groups/p/members", &join).await["member_id"].take();
    let member = member.as_str().unwrap();
    let native = format!("/v1/groups/p/members/{member}");
    let v2 = format!("/consumers/p/instances/{member}");
    for (line, body) in [
        (format!("GET {native}/records?wait_ms=30000"), &empty),
        (format!("GET {v2}/records"), &empty),
        (format!("POST {native}/positions"), &json!({"positions": offsets})),
        (format!("POST {v2}/positions"), &json!({"offsets": offsets})),
        (format!("POST {native}/offsets"), &json!({"offsets": offsets})),
        (format!("POST {v2}/offsets"), &json!({"offsets": offsets})),
        (format!("POST {native}/offsets?delivery=0"), &json!({})),
        (format!("POST {v2}/offsets"), &json!({})),
        (format!("GET {v2}/offsets?partitions=t:0"), &empty),
        ("PUT /v1/groups/g/offsets".into(), &json!({"offsets": offsets})),
        ("DELETE /v1/groups/g/offsets?partitions=t:0".into(), &empty),
        ("POST /v1/groups/g/reset".into(), &json!({"to": "latest", "topics": ["t"]})),
    ] {
        assert_eq!(node.send(&eve, &line, body).await.status(), 403, "{line}");
    }
    for (path, list) in [("", "offsets"), ("/offsets", "offsets"), ("/lag", "partitions")] {
        assert_eq!(
            node.send_ok(&eve, &format!("GET /v1/groups/g{path}"), &empty).await[list],
            json!([])
        );
    }
    node.add_user("nobody", Vec::new()).await;
    let mut unprivileged = node.kafka("nobody", PASSWORD).await.unwrap();
    assert_eq!(unprivileged.call(0, &api::list_groups::Request::default()).await.groups, []);

    // The denied requests must not have caused the member to skip the record.
    let denials =
        format!("{acls}?resource_type=ANY&pattern_type=ANY&operation=ANY&permission=DENY");
    let listed = node.send_as_admin(&format!("GET {denials}"), &empty).await;
    assert_eq!(listed["data"][0]["resource_name"], "t", "{listed}");
    assert_eq!(
        node.send_as_admin(&format!("DELETE {denials}"), &empty).await["data"],
        listed["data"]
    );
    let page = node.send_ok(&eve, &format!("GET {native}/records?wait_ms=30000"), &empty).await;
    assert_eq!(page["records"][0]["value"], "hidden", "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn denials_are_audited_and_no_secret_is_written_anywhere() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("audit.log").display().to_string();
    let flags =
        ["--audit-file", &file, "--audit-topic=__audit", "--public-metrics", "--log-level=debug"];
    let mut node = Node::start(&flags).await;
    node.add_user("eve", Vec::new()).await;
    let guess = format!("{PASSWORD}-guessed");
    assert_eq!(node.kafka("eve", &guess).await.err(), Some(ErrorCode::SASL_AUTHENTICATION_FAILED));
    node.kafka("eve\nforged line", &guess).await.err().unwrap();
    let tls = tls_config(&node.security_dir, None);
    let stream = connect(tls, "localhost", &node.cluster.nodes[0].kafka).await.unwrap();
    let mut unfinished = Connection::from_stream(stream);
    unfinished.call(1, &api::sasl_handshake::Request { mechanism: "SCRAM-SHA-256".into() }).await;
    let auth_bytes = "n,,n=eve,r=abcdefghijklmnopqrstuvwx".into();
    let challenge = unfinished.call(1, &api::sasl_authenticate::Request { auth_bytes }).await;
    assert_eq!(challenge.error_code, 0);
    let rejected = node
        .send(&client(&node.security_dir, Some(("eve", &guess))), "GET /v1/topics", &Value::Null)
        .await;
    let mut eve = node.kafka("eve", PASSWORD).await.unwrap();
    eve.call(3, &produce_request("t", &[PASSWORD])).await;
    let delete =
        api::delete_topics::Request { topic_names: vec!["t".into()], ..Default::default() };
    eve.call(1, &delete).await;
    node.send_as_admin("DELETE /v1/users/eve", &Value::Null).await;
    assert!(!eve.is_served().await, "the connection outlived its deleted user");

    let audit = eventually("the audit file and topic have the same lines", async || {
        let lines =
            std::fs::read_to_string(&file).ok().filter(|text| text.contains("DELETE /v1/users"))?;
        node.cluster.describe("__audit").await?;
        let records = node.cluster.read_all(0, "__audit", 0).await;
        records.iter().map(|(_, line)| line).eq(lines.lines()).then_some(lines)
    })
    .await;
    for action in
        ["SaslAuthenticate", "Produce: Write on Topic t", "DeleteTopics: Delete on Topic t"]
    {
        assert!(audit.contains(&format!(r#""{action}","outcome":"denied""#)), "{action}: {audit}");
    }
    assert_eq!(audit.matches(r#""SaslAuthenticate","outcome":"done""#).count(), 1, "{audit}");
    let metrics = node.send(&client(&node.security_dir, None), "GET /metrics", &Value::Null).await;
    let metrics = metrics.error_for_status().unwrap().text().await.unwrap();
    let key = std::fs::read_to_string(node.security_dir.join("node-1/node.key")).unwrap();
    let bundle = dir.path().join("bundle.json");
    let login = node.security_dir.join("admin.password");
    run_with_credentials(
        &node.cluster,
        &node.security_dir,
        &login,
        &["doctor", "--bundle", bundle.to_str().unwrap()],
    )
    .await;
    let bundle = std::fs::read_to_string(bundle).unwrap();
    for part in ["open files", "ottla_ready", "\"events\"", "repair-after-ms", "__audit"] {
        assert!(bundle.contains(part), "{part} is not in {bundle}");
    }
    assert!(!node.cluster.log_text(0).contains("not audit lines"));
    for text in [audit, metrics, bundle, rejected.text().await.unwrap(), node.cluster.log_text(0)] {
        for secret in [
            PASSWORD,
            &admin_credentials(&node.security_dir).1,
            key.lines().nth(1).unwrap(),
            "\nforged line",
        ] {
            assert!(!text.contains(secret), "{secret} is in {text}");
        }
    }
    if cfg!(target_os = "linux") {
        let process = Path::new("/proc").join(node.cluster.process_id(0).to_string());
        assert_eq!(std::fs::read_to_string(process.join("coredump_filter")).unwrap(), "00000000\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_possibly_stale_acls_allows_only_diagnostics() {
    let (mut cluster, path) = start_secured(3).await;
    cluster.create_default_topic("t").await;
    for node in 0..3 {
        cluster.terminate(node).await;
    }
    start_secured_node(&mut cluster, 0, &path, &[]);
    eventually("the node describes the cluster", async || cluster.get(0, "/v1/cluster").await)
        .await;
    let status = async |client: &Client, path: &str| {
        client.get(cluster.url(0, path)).send().await.unwrap().status()
    };
    assert_eq!(status(&cluster.client, "/v1/topics/t/config").await, 503);
    let unknown = client(&path, Some(("added-meanwhile", PASSWORD)));
    assert_eq!(status(&unknown, "/v1/cluster").await, 503, "the login is retriable");
    let kafka = connect(tls_config(&path, None), "localhost", &cluster.nodes[0].kafka).await;
    assert!(!Connection::from_stream(kafka.unwrap()).is_served().await);
    start_secured_node(&mut cluster, 1, &path, &[]);
    eventually("the node catches up", async || cluster.get(0, "/v1/topics/t/config").await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
async fn the_connection_limit_evicts_unauthenticated_clients_but_not_users() {
    let mut node = Node::start(&["--http-connections-max=16", "--kafka-connections-max=16"]).await;
    node.add_user("eve", Vec::new()).await;
    let mut user = node.kafka("eve", PASSWORD).await.unwrap();
    let ports = &node.cluster.nodes[0];
    // The unauthenticated clients keep sending requests that need no login, so that they never time
    // out.
    let mut unauthenticated = tokio::task::JoinSet::new();
    for number in 1..=16 {
        for (port, request) in [
            (&ports.http, &b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n"[..]),
            // ApiVersions, version 0.
            (&ports.kafka, &[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0]),
        ] {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 99, 0, number], 0).into()).unwrap();
            let socket = socket.connect(port.parse().unwrap()).await.unwrap();
            unauthenticated.spawn(keep_alive(
                socket,
                tls_config(&node.security_dir, None),
                request,
            ));
        }
    }
    assert!(node.kafka("eve", PASSWORD).await.unwrap().is_served().await);
    let new_client = client(&node.security_dir, Some(("eve", PASSWORD)));
    assert_eq!(node.send(&new_client, "GET /v1/topics", &Value::Null).await.status(), 200);
    assert!(user.is_served().await, "the oldest connection is authenticated and must stay open");
}

/// Sends `request` every second until the connection closes.
async fn keep_alive(
    socket: tokio::net::TcpStream,
    config: rustls::ClientConfig,
    request: &[u8],
) -> std::io::Result<()> {
    let name = "localhost".try_into().unwrap();
    let mut stream = Secured::connect(Arc::new(config).into(), name, socket).await?;
    let mut ticker = tokio::time::interval(Duration::from_secs(1));
    loop {
        ticker.tick().await;
        stream.write_all(request).await?;
    }
}
