//! Secured clusters: TLS between nodes and with clients, users, and permissions.

use crate::harness::cli::{ottla, output_of};
use crate::harness::http::client_builder;
use crate::harness::{Cluster, Options, eventually};
use crate::security::access_control::provider::Provider;
use raft::transport::{ConnectionClass, Hello, PeerTls, Probe};
use raft::{ClusterSecret, NodeId};
use reqwest::{Certificate, Method, StatusCode};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use server_core::security::Tls;
use server_core::security::folder::ClusterFolder;
use server_core::security::tls::TlsRequirement;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use uuid::Uuid;

/// Creates the security files for all nodes of the cluster, and returns their directory.
pub fn create_security_dir(cluster: &Cluster, id: Uuid) -> PathBuf {
    let path = cluster.log_path(0).with_file_name("security");
    let folder = ClusterFolder::create(&path, id).unwrap();
    for node in &cluster.nodes {
        folder.issue_node(NodeId(node.id), &[host(&node.http)]).unwrap();
    }
    path
}

fn host(address: &str) -> String {
    address.rsplit_once(':').unwrap().0.to_owned()
}

/// Starts a node with its security files and additional flags.
pub fn start_secured_node(cluster: &mut Cluster, index: usize, path: &Path, flags: &[&str]) {
    let mut command = cluster.command(index);
    command.arg("--secure").arg(path.join(format!("node-{}", index + 1))).args(flags);
    cluster.start_node_with(index, command);
}

/// Returns the name and the password of the first administrator.
pub fn admin_credentials(path: &Path) -> (String, String) {
    let line = std::fs::read_to_string(path.join("admin.password")).unwrap();
    let (name, password) = line.trim().split_once(':').unwrap();
    (name.to_owned(), password.to_owned())
}

/// Returns a client that trusts the cluster's CA and, if `user` is given, authenticates as that
/// user.
pub fn client(path: &Path, user: Option<(&str, &str)>) -> reqwest::Client {
    let ca = std::fs::read(path.join("ca.crt")).unwrap();
    let mut headers = reqwest::header::HeaderMap::new();
    if let Some((name, password)) = user {
        let request =
            client_builder().build().unwrap().get("http://a").basic_auth(name, Some(password));
        headers = request.build().unwrap().headers().clone();
    }
    reqwest::Client::builder()
        .tls_certs_only([Certificate::from_pem(&ca).unwrap()])
        .default_headers(headers)
        .build()
        .unwrap()
}

/// Starts a secured cluster whose HTTP client authenticates as the administrator.
pub async fn start_secured(nodes: usize) -> (Cluster, PathBuf) {
    start_secured_with(nodes, &[]).await
}

/// Starts a secured cluster with additional flags for each node. Its HTTP client authenticates as
/// the administrator.
pub async fn start_secured_with(nodes: usize, flags: &[&str]) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::prepare(Options::with_nodes(nodes));
    let path = create_security_dir(&cluster, Uuid::new_v4());
    for index in 0..nodes {
        start_secured_node(&mut cluster, index, &path, flags);
    }
    let (name, password) = admin_credentials(&path);
    cluster.client = client(&path, Some((&name, &password)));
    cluster.scheme = "https";
    cluster.wait_until_healthy().await;
    (cluster, path)
}

/// Runs the CLI as the user in the `credentials` file.
pub async fn run_with_credentials(
    cluster: &Cluster,
    path: &Path,
    credentials: &Path,
    args: &[&str],
) -> Output {
    let server = format!("https://{}", cluster.nodes[0].http);
    let mut command = ottla();
    command.args(["--server", &server, "--format", "json"]).args(args);
    command.env("OTTLA_CA", path.join("ca.crt")).env("OTTLA_CREDENTIALS", credentials);
    output_of(command).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authenticated_user_is_authorized_according_to_the_acls() {
    let (cluster, path) = start_secured(1).await;
    let admin_file = path.join("admin.password");
    let run = async |credentials: &Path, words: &[&str]| {
        let output = run_with_credentials(&cluster, &path, credentials, words).await;
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code().unwrap(), output.stdout, error)
    };
    let url = |path: &str| cluster.url(0, path);
    cluster.create_default_topic("orders").await;
    cluster.create_default_topic("orders-eu").await;
    cluster.create_default_topic("secrets").await;

    let anonymous = client(&path, None);
    let rejected = anonymous.get(url("/v1/topics/none")).send().await.unwrap();
    assert_eq!(rejected.status(), StatusCode::UNAUTHORIZED);
    assert!(rejected.headers()["www-authenticate"].to_str().unwrap().starts_with("Basic"));
    let wrong_password =
        client(&path, Some(("admin", "guess"))).get(url("/v1/topics")).send().await;
    assert_eq!(wrong_password.unwrap().status(), StatusCode::UNAUTHORIZED);
    assert!(anonymous.get(url("/readyz")).send().await.unwrap().status().is_success());
    let plain = reqwest::get(format!("http://{}/v1/topics", cluster.nodes[0].http)).await.unwrap();
    assert!(plain.text().await.unwrap().contains("requires HTTPS"));

    let (_, findings, _) = run(&admin_file, &["doctor"]).await;
    let findings: Vec<Value> = serde_json::from_slice(&findings).unwrap();
    let certificates = findings.iter().find(|it| it["what"] == "certificates");
    assert_eq!(certificates.unwrap()["level"], "ok", "{findings:?}");

    let (code, created, error) = run(&admin_file, &["user", "create", "alice"]).await;
    assert_eq!(code, 0, "{error}");
    let created: Value = serde_json::from_slice(&created).unwrap();
    let password = created["password"].as_str().unwrap().to_owned();
    let alice_file = path.join("alice");
    std::fs::write(&alice_file, format!("alice:{password}\n")).unwrap();
    let alice = client(&path, Some(("alice", &password)));
    let status = async |method: Method, path: &str, body: Option<Value>| {
        let request = alice.request(method, url(path));
        let request = body.iter().fold(request, reqwest::RequestBuilder::json);
        let response = request.send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };
    let get = async |path: &str| status(Method::GET, path, None).await;
    // A missing topic is indistinguishable from one that the user may not describe.
    let hidden = get("/v1/topics/secrets").await;
    let missing = get("/v1/topics/missing").await;
    assert_eq!((hidden.0, missing.0), (403, 403));
    let words = |response: &str| -> String {
        let body: Value = serde_json::from_str(response).unwrap();
        body["message"].as_str().unwrap().replace("secrets", "X").replace("missing", "X")
    };
    assert_eq!(words(&hidden.1), words(&missing.1));
    assert_eq!(get("/v1/topics").await.1, r#"{"topics":[]}"#);

    for rule in [
        &["acl", "allow", "alice", "read", "--topic", "orders*"][..],
        &["acl", "allow", "alice", "read", "--group", "billing"],
        &["acl", "deny", "alice", "read", "--topic", "orders-eu"],
    ] {
        let (code, _, error) = run(&admin_file, rule).await;
        assert_eq!(code, 0, "{error}");
    }
    let records = |topic: &str| format!("/v1/topics/{topic}/partitions/0/records?offset=earliest");
    assert_eq!(get(&records("orders")).await.0, 200);
    assert_eq!(get(&records("orders-eu")).await.0, 403);
    let topics: Value = serde_json::from_str(&get("/v1/topics").await.1).unwrap();
    assert_eq!(topics["topics"].as_array().unwrap().len(), 2, "denying read hides no topic");
    let record = || Some(json!({"records": [{"value": "x"}]}));
    assert_eq!(status(Method::POST, "/v1/topics/orders/records", record()).await.0, 403);
    assert_eq!(status(Method::DELETE, "/v1/topics/orders", None).await.0, 403);
    let join = |subscription: Value| {
        status(Method::POST, "/v1/groups/billing/members", Some(subscription))
    };
    assert_eq!(join(json!({"topics": ["orders"]})).await.0, 201);
    assert_eq!(join(json!({"topics": ["orders", "secrets"]})).await.0, 403);
    // The pattern also matches `orders-eu`, which alice may describe but not read.
    assert_eq!(join(json!({"topic_pattern": ".*", "member_id": "all"})).await.0, 201);
    eventually("the poll is denied", async || {
        let polled = get("/v1/groups/billing/members/all/records?wait_ms=100&delivery=0").await;
        (polled.0 == 403).then_some(())
    })
    .await;
    assert_eq!(get("/v1/users").await.0, 403);
    let (code, _, error) = run(&alice_file, &["topic", "create", "mine"]).await;
    assert!(code == 1 && error.contains("not allowed"), "{code} {error}");

    let (code, checked, _) =
        run(&admin_file, &["acl", "check", "alice", "read", "--topic", "orders-eu"]).await;
    let checked: Value = serde_json::from_slice(&checked).unwrap();
    assert_eq!(
        (code, &checked["allowed"], &checked["rules"][0]["permission"]),
        (0, &json!(false), &json!("deny"))
    );

    // A stream ends when its reader loses the permission to read.
    let tail = format!("{}&max_records=1000000", records("orders"));
    let mut stream =
        alice.get(url(&tail)).header("accept", "text/event-stream").send().await.unwrap();
    assert_eq!(stream.status(), StatusCode::OK);
    let remove = ["acl", "remove", "allow", "alice", "read", "--topic", "orders*"];
    assert_eq!(run(&admin_file, &remove).await.0, 0);
    let ended = async { while stream.chunk().await.is_ok_and(|chunk| chunk.is_some()) {} };
    tokio::time::timeout(crate::harness::DEADLINE, ended).await.expect("the stream ends");
    assert_eq!(get(&records("orders")).await.0, 403);

    let (code, _, error) = run(&admin_file, &["user", "delete", "admin"]).await;
    assert!(code == 5 && error.contains("last administrator"), "{code} {error}");
    assert_eq!(run(&admin_file, &["user", "delete", "alice"]).await.0, 0);
    assert_eq!(get("/v1/topics").await.0, 401);
    let log = cluster.log_text(0);
    assert!(
        !log.contains(&password) && !log.contains(&admin_credentials(&path).1),
        "a password is in the log"
    );
}

impl Cluster {
    /// Sends SIGHUP to a node, and waits until its log shows `count` certificate reloads in total.
    pub async fn reload_certificates(&self, index: usize, count: usize) {
        let pid = Pid::from_raw(self.process_id(index).try_into().unwrap()).unwrap();
        kill_process(pid, Signal::HUP).unwrap();
        let reloads = || self.log_text(index).matches("the certificate was reloaded").count();
        eventually("the certificate is reloaded", async || (reloads() >= count).then_some(()))
            .await;
    }

    pub async fn create_default_topic(&self, topic: &str) {
        let request = self.client.put(self.url(0, &format!("/v1/topics/{topic}")));
        assert_eq!(request.json(&json!({})).send().await.unwrap().status(), StatusCode::CREATED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_user_that_exceeds_its_produce_quota_is_throttled() {
    let mut options = Options::with_nodes(1);
    let dir = tempfile::tempdir().unwrap();
    let audit = dir.path().join("audit.log");
    options.flags = vec!["--audit-file".to_owned(), audit.to_str().unwrap().to_owned()];
    let cluster = Cluster::start(options).await;
    cluster.create_default_topic("t").await;
    let send = async |bytes: usize| {
        let body = json!({"records": [{"value": "x".repeat(bytes)}]});
        let request = cluster.client.post(cluster.url(0, "/v1/topics/t/records")).json(&body);
        request.send().await.unwrap()
    };
    let quota = async |limit: Option<u32>| {
        let quota = json!({"user": "*", "produce_bytes_per_second": limit});
        let request = cluster.client.put(cluster.url(0, "/v1/quotas")).json(&quota);
        request.send().await.unwrap().status()
    };
    assert_eq!(quota(Some(10)).await, StatusCode::BAD_REQUEST);
    assert_eq!(quota(Some(2048)).await, StatusCode::OK);
    // A request that uses several minutes of quota is accepted, and later requests are throttled.
    assert_eq!(send(900_000).await.status(), StatusCode::OK);
    let throttled = send(1).await;
    assert_eq!(throttled.status(), StatusCode::TOO_MANY_REQUESTS);
    let retry_after: u64 = throttled.headers()["retry-after"].to_str().unwrap().parse().unwrap();
    assert!(retry_after > 100, "{retry_after}");
    let read = cluster.client.get(cluster.url(0, "/v1/topics/t")).send().await.unwrap();
    assert_eq!(read.status(), StatusCode::OK, "a throttled producer can still describe the topic");
    assert_eq!(quota(None).await, StatusCode::OK);
    assert_eq!(send(1).await.status(), StatusCode::OK);
    let lines = eventually("the audit log has all changes", async || {
        let text = std::fs::read_to_string(&audit).ok()?;
        (text.lines().count() >= 4).then_some(text)
    });
    let lines = lines.await;
    assert!(lines.contains("PUT /v1/topics/t") && lines.contains("\"failed\""), "{lines}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_authenticate_with_built_in_and_identity_provider_tokens() {
    let provider = Provider::start().await;
    let (cluster, path) = start_secured_with(1, &["--oidc-issuer", &provider.address]).await;
    let admin_file = path.join("admin.password");
    let run = async |args: &[&str]| {
        let output = run_with_credentials(&cluster, &path, &admin_file, args).await;
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    cluster.create_default_topic("orders").await;
    run(&["user", "create", "alice", "--roles", "support"]).await;
    run(&["acl", "allow", "role:support", "read", "--topic", "orders"]).await;
    run(&["acl", "allow", "sso:bob", "read", "--topic", "orders"]).await;
    let created = run(&["token", "create", "alice", "import", "--expires", "1h"]).await;
    let built_in = created["token"].as_str().unwrap();
    let anonymous = client(&path, None);
    let url = cluster.url(0, "/v1/topics/orders/partitions/0/records?offset=earliest");
    let read = async |token: &str| {
        let response = anonymous.get(&url).bearer_auth(token).send().await.unwrap();
        response.status().as_u16()
    };
    assert_eq!(read(built_in).await, 200);
    assert_eq!(read(&format!("{built_in}x")).await, 401);
    let as_password = client(&path, Some(("alice", built_in))).get(&url).send().await.unwrap();
    assert_eq!(as_password.status(), StatusCode::OK);
    let as_another = client(&path, Some(("bob", built_in))).get(&url).send().await.unwrap();
    assert_eq!(as_another.status(), StatusCode::UNAUTHORIZED);
    assert_eq!(read(&provider.token("bob", 600)).await, 200);
    assert_eq!(read(&provider.token("carol", 600)).await, 403);
    assert_eq!(read(&provider.token("bob", -600)).await, 401);
    assert_eq!(read(&Provider::start().await.token("bob", 600)).await, 401);

    // A stream that was opened with a token ends when the token is revoked.
    let follow = anonymous.get(&url).bearer_auth(built_in).header("accept", "text/event-stream");
    let mut stream = follow.send().await.unwrap();
    assert_eq!(stream.status(), StatusCode::OK);
    run(&["token", "delete", "alice", "import"]).await;
    let ended = async { while stream.chunk().await.is_ok_and(|chunk| chunk.is_some()) {} };
    tokio::time::timeout(crate::harness::DEADLINE, ended).await.expect("the stream ends");
    assert_eq!(read(built_in).await, 401);
    assert!(!cluster.log_text(0).contains(built_in), "a token is in the log");

    // The provider rotates its signing key.
    let old = provider.token("bob", 3600);
    provider.rotate_key();
    for (token, status) in [(provider.token("bob", 3600), 200), (old, 401)] {
        eventually("only the new key is accepted", async || {
            (read(&token).await == status).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_connects_through_a_saved_context_without_flags() {
    let (cluster, path) = start_secured(1).await;
    let home = path.join("home");
    let run = async |args: &[&str]| {
        let mut command = ottla();
        command.args(args).env("XDG_CONFIG_HOME", &home);
        for variable in ["OTTLA_SERVER", "OTTLA_CA", "OTTLA_CREDENTIALS", "OTTLA_CONTEXT"] {
            command.env_remove(variable);
        }
        let output = output_of(command).await;
        let text = [output.stdout, output.stderr].concat();
        (output.status.code().unwrap(), String::from_utf8(text).unwrap())
    };
    let server = format!("https://{}", cluster.nodes[0].http);
    let ca = path.join("ca.crt");
    let admin_file = path.join("admin.password");
    let files = ["--ca", ca.to_str().unwrap(), "--credentials", admin_file.to_str().unwrap()];
    let add = [&["context", "add", "prod", "--server", &server][..], &files].concat();
    assert_eq!(run(&add).await.0, 0);
    let (code, text) = run(&["user", "list"]).await;
    assert!(code == 0 && text.contains("admin"), "{code} {text}");
    let (code, text) = run(&["--context", "test", "user", "list"]).await;
    assert!(code == 3 && text.contains("\"test\""), "{code} {text}");

    // A wrong scheme or CA produces an error that explains the fix.
    let http = cluster.nodes[0].http.as_str();
    let (code, text) = run(&["topic", "list", "--server", http]).await;
    assert!(code == 1 && text.contains("this port requires HTTPS"), "{code} {text}");
    let other_ca = path.join("another");
    ClusterFolder::create(&other_ca, Uuid::new_v4()).unwrap();
    let other_ca = other_ca.join("ca.crt");
    let list_topics = ["topic", "list", "--server", &server, "--ca", other_ca.to_str().unwrap()];
    let (code, text) = run(&list_topics).await;
    assert!(code == 6 && text.contains("hint: pass the cluster's CA certificate"), "{code} {text}");
    assert!(text.starts_with("error: "), "nothing is printed before the error: {text}");
    let plain = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("https://{}", plain.local_addr().unwrap());
    let plain_server = async {
        loop {
            let (mut socket, _) = plain.accept().await.unwrap();
            socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        }
    };
    let list_topics = ["topic", "list", "--server", &server, files[0], files[1]];
    tokio::select! {
        (code, text) = run(&list_topics) => {
            assert!(code == 6 && text.contains("does not use TLS"), "{code} {text}");
        }
        () = plain_server => {}
    }
    assert_eq!(run(&["context", "remove", "prod"]).await.0, 0);
    assert!(run(&["context", "list"]).await.1.lines().count() <= 1);
}

#[tokio::test]
async fn local_commands_run_before_the_connection_files_exist() {
    let directory = tempfile::tempdir().unwrap();
    let run = async |line: &str| {
        let mut command = ottla();
        command.current_dir(directory.path()).args(line.split(' '));
        command.env("OTTLA_CA", "ottla-security/ca.crt").env("OTTLA_CREDENTIALS", "missing");
        let output = output_of(command).await;
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    for line in [
        "version",
        "completions bash",
        "security init --node 1=localhost",
        "security issue --user reader",
        "security list",
        "security replace-ca start --offline",
    ] {
        let (has_succeeded, errors) = run(line).await;
        assert!(has_succeeded, "{line}: {errors}");
    }
    for line in ["topic list", "security replace-ca switch"] {
        let (has_succeeded, errors) = run(line).await;
        assert!(!has_succeeded && errors.contains("missing"), "{line}: {errors}");
    }
}

/// A peer that treats any certificate as that of node 1, so that only node 1 can reject the
/// connection.
#[derive(Debug)]
struct TrustAnyPeer(Arc<dyn PeerTls>);

impl PeerTls for TrustAnyPeer {
    fn acceptor(&self) -> tokio_rustls::TlsAcceptor {
        self.0.acceptor()
    }

    fn connector(&self) -> tokio_rustls::TlsConnector {
        self.0.connector()
    }

    fn node_of(&self, _: &rustls::pki_types::CertificateDer<'_>) -> std::io::Result<NodeId> {
        Ok(NodeId(1))
    }

    fn takes_plain(&self) -> bool {
        false
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_certificate_authenticates_only_its_own_node() {
    let (cluster, path) = start_secured(1).await;
    let files = ClusterFolder::open(&path).unwrap();
    files.issue_node(NodeId(2), &[]).unwrap();
    let tls = |path: &Path, node: u64| -> Arc<dyn PeerTls> {
        Arc::new(
            Tls::load(&path.join(format!("node-{node}")), NodeId(node), TlsRequirement::Encryption)
                .unwrap(),
        )
    };
    // The cluster secret is not checked for a peer that has a certificate.
    let secret = ClusterSecret::new(b"another secret");
    let handshake = async |tls: Option<Arc<dyn PeerTls>>, from: u64| {
        let hello = Hello {
            from: NodeId(from),
            to: NodeId(1),
            to_disk: Uuid::nil(),
            cluster: Uuid::nil(),
            disk: Uuid::new_v4(),
            address: "127.0.0.1:1".to_owned(),
            run: Uuid::nil(),
            proved: false,
        };
        let address = &cluster.nodes[0].peer;
        match Probe::connect_with_tls(
            tls.as_ref(),
            address,
            ConnectionClass::Control,
            &hello,
            &secret,
        )
        .await
        {
            Ok(Ok(_probe)) => Ok(()),
            Ok(Err(rejection)) => Err(rejection.reason),
            Err(error) => Err(error.to_string()),
        }
    };
    handshake(Some(tls(&path, 2)), 2).await.unwrap();
    handshake(Some(tls(&path, 2)), 3).await.unwrap_err();
    handshake(None, 2).await.unwrap_err();
    // A certificate of another cluster is rejected.
    let other = path.with_file_name("other");
    ClusterFolder::create(&other, Uuid::new_v4()).unwrap().issue_node(NodeId(2), &[]).unwrap();
    handshake(Some(tls(&other, 2)), 2).await.unwrap_err();
    // A node of another cluster is rejected even if both sides trust both CAs.
    let both = [&path, &other].map(|dir| std::fs::read(dir.join("ca.crt")).unwrap()).concat();
    std::fs::write(other.join("node-2/ca.crt"), &both).unwrap();
    std::fs::write(path.join("node-1/ca.crt"), &both).unwrap();
    cluster.reload_certificates(0, 1).await;
    let foreign = Arc::new(TrustAnyPeer(tls(&other, 2)));
    handshake(Some(foreign), 2).await.unwrap_err();
    handshake(Some(Arc::new(TrustAnyPeer(tls(&path, 2)))), 2).await.unwrap();
    // A user certificate of this cluster is not valid as a node certificate.
    let user = server_core::security::UserName::new("eve").unwrap();
    let (certificate, key) = files.issue_user(&user).unwrap();
    std::fs::copy(certificate, path.join("node-2/node.crt")).unwrap();
    std::fs::copy(key, path.join("node-2/node.key")).unwrap();
    let error = Tls::load(&path.join("node-2"), NodeId(2), TlsRequirement::Encryption)
        .unwrap_err()
        .to_string();
    assert!(error.contains("user/eve"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_data_refuses_the_certificates_of_another_cluster() {
    let mut cluster = Cluster::start(Options::with_nodes(1)).await;
    cluster.create_default_topic("t").await;
    let id = cluster.get(0, "/v1/cluster").await.unwrap()["cluster_id"].take();
    cluster.terminate(0).await;

    let path = create_security_dir(&cluster, Uuid::new_v4());
    let mut command = cluster.command(0);
    command.arg("--secure").arg(path.join("node-1"));
    let (code, text) = crate::harness::cli::code_and_stderr(output_of(command).await);
    assert_eq!(code, 78, "{text}");
    assert!(text.contains(&format!("--cluster {}", id.as_str().unwrap())), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_is_secured_without_an_outage() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    cluster.create_topic("t", 1, json!({})).await;
    let id = cluster.get(0, "/v1/cluster").await.unwrap();
    let path = create_security_dir(&cluster, id["cluster_id"].as_str().unwrap().parse().unwrap());
    let (name, password) = admin_credentials(&path);
    let addresses: Vec<String> = cluster.http_addresses();

    // One writer uses plaintext without credentials while that is allowed; a second, authenticated
    // writer takes over.
    let old_running = Arc::new(AtomicBool::new(true));
    let new_running = Arc::new(AtomicBool::new(true));
    let writer = |client: client::Client, is_running: Arc<AtomicBool>, name: &'static str| async move {
        let mut count = 0_u32;
        while is_running.load(Ordering::Relaxed) {
            let record = json!({"records": [{"value": format!("{name}{count}")}]});
            let call = client::Call::new(Method::POST, "/v1/topics/t/records");
            client.call(&call.json(&record).repeatable()).await.unwrap();
            count += 1;
        }
        count
    };
    let unsecured = client::Client::new(&addresses, crate::harness::DEADLINE);
    let mut old_writer = tokio::spawn(writer(unsecured, Arc::clone(&old_running), "old"));
    for index in 0..3 {
        cluster.terminate(index).await;
        start_secured_node(&mut cluster, index, &path, &["--allow-plaintext"]);
        cluster.wait_until_in_sync("t").await;
    }
    let security = client::Security {
        authority: Some(std::fs::read(path.join("ca.crt")).unwrap()),
        user: Some((name.clone(), password.clone())),
        certificate: None,
    };
    let secured = client::Client::secured(&addresses, crate::harness::DEADLINE, &security).unwrap();
    eventually("the first administrator exists", async || secured.users().await.ok()).await;
    let new_writer = tokio::spawn(writer(secured, Arc::clone(&new_running), "new"));
    old_running.store(false, Ordering::Relaxed);
    let old_count = (&mut old_writer).await.unwrap();
    cluster.client = client(&path, Some((&name, &password)));
    cluster.scheme = "https";
    for index in 0..3 {
        cluster.terminate(index).await;
        start_secured_node(&mut cluster, index, &path, &[]);
        cluster.wait_until_in_sync("t").await;
    }
    new_running.store(false, Ordering::Relaxed);
    let new_count = new_writer.await.unwrap();
    let mut values: Vec<String> =
        cluster.read_all(0, "t", 0).await.into_iter().map(|(_, value)| value).collect();
    values.sort_unstable();
    values.dedup();
    let expected = (0..old_count).map(|n| format!("old{n}"));
    let expected = expected.chain((0..new_count).map(|n| format!("new{n}")));
    let missing: Vec<String> = expected.filter(|it| values.binary_search(it).is_err()).collect();
    assert!(missing.is_empty() && old_count > 0 && new_count > 0, "{missing:?}");
}
