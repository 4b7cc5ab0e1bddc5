//! Secured clusters: TLS between nodes and with clients, users, and permissions.

use crate::harness::{Cluster, Options, eventually};
use crate::security::access_control::provider::Provider;
use raft::transport::{Hello, Lane, PeerTls, Probe};
use raft::{ClusterSecret, NodeId};
use reqwest::{Certificate, Method, StatusCode};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use server::security::Tls;
use server::security::folder::ClusterFolder;
use server::security::tls::Required;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use uuid::Uuid;

fn options(nodes: usize) -> Options {
    Options { nodes, engine: "segment", flags: Vec::new() }
}

/// Creates the security files for all nodes of the cluster, and returns their directory.
pub fn folder(cluster: &Cluster, id: Uuid) -> PathBuf {
    let path = cluster.log_path(0).with_file_name("security");
    let folder = ClusterFolder::make(&path, id).unwrap();
    for node in &cluster.nodes {
        folder.issue_node(NodeId(node.id), &[host(&node.http)]).unwrap();
    }
    path
}

fn host(address: &str) -> String {
    address.rsplit_once(':').unwrap().0.to_owned()
}

/// Starts a node with its security files and additional flags.
pub fn start(cluster: &mut Cluster, at: usize, path: &Path, flags: &[&str]) {
    let mut command = cluster.command(at);
    command.arg("--secure").arg(path.join(format!("node-{}", at + 1))).args(flags);
    cluster.start_node_as(at, command);
}

/// Returns the name and the password of the first administrator.
pub fn admin(path: &Path) -> (String, String) {
    let line = std::fs::read_to_string(path.join("admin.password")).unwrap();
    let (name, password) = line.trim().split_once(':').unwrap();
    (name.to_owned(), password.to_owned())
}

/// Returns a client that trusts the cluster's CA and, if `user` is given, authenticates as that user.
pub fn client(path: &Path, user: Option<(&str, &str)>) -> reqwest::Client {
    let authority = std::fs::read(path.join("ca.crt")).unwrap();
    let mut headers = reqwest::header::HeaderMap::new();
    if let Some((name, password)) = user {
        let request = reqwest::Client::new().get("http://a").basic_auth(name, Some(password));
        headers = request.build().unwrap().headers().clone();
    }
    reqwest::Client::builder()
        .tls_certs_only([Certificate::from_pem(&authority).unwrap()])
        .default_headers(headers)
        .build()
        .unwrap()
}

/// Starts a secured cluster whose HTTP client authenticates as the administrator.
pub async fn closed(nodes: usize) -> (Cluster, PathBuf) {
    closed_with(nodes, &[]).await
}

/// Starts a secured cluster with additional flags for each node. Its HTTP client authenticates as the administrator.
pub async fn closed_with(nodes: usize, flags: &[&str]) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::prepare(options(nodes));
    let path = folder(&cluster, Uuid::new_v4());
    for at in 0..nodes {
        start(&mut cluster, at, &path, flags);
    }
    let (name, password) = admin(&path);
    cluster.client = client(&path, Some((&name, &password)));
    cluster.scheme = "https";
    cluster.until_healthy().await;
    (cluster, path)
}

/// Runs the CLI as the user in the `credentials` file.
pub async fn ottla(cluster: &Cluster, path: &Path, credentials: &Path, words: &[&str]) -> Output {
    let server = format!("https://{}", cluster.nodes[0].http);
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(["--server", &server, "--format", "json"]).args(words);
    command.env("OTTLA_CA", path.join("ca.crt")).env("OTTLA_CREDENTIALS", credentials);
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authenticated_user_is_authorized_according_to_the_acls() {
    let (cluster, path) = closed(1).await;
    let root = path.join("admin.password");
    let run = async |who: &Path, words: &[&str]| {
        let output = ottla(&cluster, &path, who, words).await;
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code().unwrap(), output.stdout, error)
    };
    let url = |path: &str| cluster.url(0, path);
    cluster.create_one("orders").await;
    cluster.create_one("orders-eu").await;
    cluster.create_one("secrets").await;

    let stranger = client(&path, None);
    let refused = stranger.get(url("/v1/topics/none")).send().await.unwrap();
    assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
    assert!(refused.headers()["www-authenticate"].to_str().unwrap().starts_with("Basic"));
    let wrong = client(&path, Some(("admin", "guess"))).get(url("/v1/topics")).send().await;
    assert_eq!(wrong.unwrap().status(), StatusCode::UNAUTHORIZED);
    assert!(stranger.get(url("/readyz")).send().await.unwrap().status().is_success());
    let plain = reqwest::get(format!("http://{}/v1/topics", cluster.nodes[0].http)).await.unwrap();
    assert!(plain.text().await.unwrap().contains("https"));

    let (_, findings, _) = run(&root, &["doctor"]).await;
    let findings: Vec<Value> = serde_json::from_slice(&findings).unwrap();
    let certificates = findings.iter().find(|it| it["what"] == "certificates");
    assert_eq!(certificates.unwrap()["level"], "ok", "{findings:?}");

    let (code, made, error) = run(&root, &["user", "create", "alice"]).await;
    assert_eq!(code, 0, "{error}");
    let made: Value = serde_json::from_slice(&made).unwrap();
    let password = made["password"].as_str().unwrap().to_owned();
    let alice_file = path.join("alice");
    std::fs::write(&alice_file, format!("alice:{password}\n")).unwrap();
    let alice = client(&path, Some(("alice", &password)));
    let status = async |method: Method, path: &str, body: Option<Value>| {
        let request = alice.request(method, url(path));
        let request = body.iter().fold(request, reqwest::RequestBuilder::json);
        let answer = request.send().await.unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    };
    let get = async |path: &str| status(Method::GET, path, None).await;
    // A missing topic is indistinguishable from one that the user may not describe.
    let (hidden, missing) = (get("/v1/topics/secrets").await, get("/v1/topics/missing").await);
    assert_eq!((hidden.0, missing.0), (403, 403));
    let words = |answer: &str| -> String {
        let body: Value = serde_json::from_str(answer).unwrap();
        body["message"].as_str().unwrap().replace("secrets", "X").replace("missing", "X")
    };
    assert_eq!(words(&hidden.1), words(&missing.1));
    assert_eq!(get("/v1/topics").await.1, r#"{"topics":[]}"#);

    for rule in [
        &["acl", "allow", "alice", "read", "--topic", "orders*"][..],
        &["acl", "allow", "alice", "read", "--group", "billing"],
        &["acl", "deny", "alice", "read", "--topic", "orders-eu"],
    ] {
        let (code, _, error) = run(&root, rule).await;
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
    let join = |wish: Value| status(Method::POST, "/v1/groups/billing/members", Some(wish));
    assert_eq!(join(json!({"topics": ["orders"]})).await.0, 201);
    assert_eq!(join(json!({"topics": ["orders", "secrets"]})).await.0, 403);
    // The pattern also matches `orders-eu`, which alice may describe but not read.
    assert_eq!(join(json!({"topic_pattern": ".*", "member_id": "all"})).await.0, 201);
    eventually("the poll is denied", async || {
        let polled = get("/v1/groups/billing/members/all/records?wait_ms=100").await;
        (polled.0 == 403).then_some(())
    })
    .await;
    assert_eq!(get("/v1/users").await.0, 403);
    let (code, _, error) = run(&alice_file, &["topic", "create", "mine"]).await;
    assert!(code == 1 && error.contains("not allowed"), "{code} {error}");

    let (code, told, _) =
        run(&root, &["acl", "check", "alice", "read", "--topic", "orders-eu"]).await;
    let told: Value = serde_json::from_slice(&told).unwrap();
    assert_eq!(
        (code, &told["allowed"], &told["rules"][0]["permission"]),
        (0, &json!(false), &json!("deny"))
    );

    // A stream ends when its reader loses the permission to read.
    let tail = format!("{}&max_records=1000000", records("orders"));
    let mut stream =
        alice.get(url(&tail)).header("accept", "text/event-stream").send().await.unwrap();
    assert_eq!(stream.status(), StatusCode::OK);
    let remove = ["acl", "remove", "allow", "alice", "read", "--topic", "orders*"];
    assert_eq!(run(&root, &remove).await.0, 0);
    let ended = async { while stream.chunk().await.is_ok_and(|chunk| chunk.is_some()) {} };
    tokio::time::timeout(crate::harness::DEADLINE, ended).await.expect("the stream ends");
    assert_eq!(get(&records("orders")).await.0, 403);

    let (code, _, error) = run(&root, &["user", "delete", "admin"]).await;
    assert!(code == 5 && error.contains("last administrator"), "{code} {error}");
    assert_eq!(run(&root, &["user", "delete", "alice"]).await.0, 0);
    assert_eq!(get("/v1/topics").await.0, 401);
    let log = cluster.log_text(0);
    assert!(!log.contains(&password) && !log.contains(&admin(&path).1), "a password is in the log");
}

impl Cluster {
    /// Sends SIGHUP to a node, and waits until its log shows `times` certificate reloads in total.
    pub async fn reload_certificates(&self, at: usize, times: usize) {
        let process = Pid::from_raw(self.process_id(at).try_into().unwrap()).unwrap();
        kill_process(process, Signal::HUP).unwrap();
        let taken = || self.log_text(at).matches("the certificate was reloaded").count();
        eventually("the certificate is reloaded", async || (taken() >= times).then_some(())).await;
    }

    pub async fn create_one(&self, topic: &str) {
        let made = self.client.put(self.url(0, &format!("/v1/topics/{topic}")));
        assert_eq!(made.json(&json!({})).send().await.unwrap().status(), StatusCode::CREATED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_user_that_exceeds_its_produce_quota_is_throttled() {
    let mut options = options(1);
    let dir = tempfile::tempdir().unwrap();
    let audit = dir.path().join("audit.log");
    options.flags = vec!["--audit-file".to_owned(), audit.to_str().unwrap().to_owned()];
    let cluster = Cluster::start(options).await;
    cluster.create_one("t").await;
    let send = async |bytes: usize| {
        let body = json!({"records": [{"value": "x".repeat(bytes)}]});
        let answer = cluster.client.post(cluster.url(0, "/v1/topics/t/records")).json(&body);
        answer.send().await.unwrap()
    };
    let quota = async |limit: Option<u32>| {
        let quota = json!({"user": "*", "produce_bytes_per_second": limit});
        let answer = cluster.client.put(cluster.url(0, "/v1/quotas")).json(&quota);
        answer.send().await.unwrap().status()
    };
    assert_eq!(quota(Some(10)).await, StatusCode::BAD_REQUEST);
    assert_eq!(quota(Some(2048)).await, StatusCode::OK);
    // A request that uses several minutes of quota is accepted, and later requests are throttled.
    assert_eq!(send(900_000).await.status(), StatusCode::OK);
    let refused = send(1).await;
    assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
    let after: u64 = refused.headers()["retry-after"].to_str().unwrap().parse().unwrap();
    assert!(after > 100, "{after}");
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
    let (cluster, path) = closed_with(1, &["--oidc-issuer", &provider.address]).await;
    let root = path.join("admin.password");
    let run = async |words: &[&str]| {
        let output = ottla(&cluster, &path, &root, words).await;
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    cluster.create_one("orders").await;
    run(&["user", "create", "alice", "--roles", "support"]).await;
    run(&["acl", "allow", "role:support", "read", "--topic", "orders"]).await;
    run(&["acl", "allow", "bob", "read", "--topic", "orders"]).await;
    let made = run(&["token", "create", "alice", "import", "--expires", "1h"]).await;
    let ours = made["token"].as_str().unwrap();
    let stranger = client(&path, None);
    let url = cluster.url(0, "/v1/topics/orders/partitions/0/records?offset=earliest");
    let read = async |token: &str| {
        let answer = stranger.get(&url).bearer_auth(token).send().await.unwrap();
        answer.status().as_u16()
    };
    assert_eq!(read(ours).await, 200);
    assert_eq!(read(&format!("{ours}x")).await, 401);
    let as_password = client(&path, Some(("alice", ours))).get(&url).send().await.unwrap();
    assert_eq!(as_password.status(), StatusCode::OK);
    let as_another = client(&path, Some(("bob", ours))).get(&url).send().await.unwrap();
    assert_eq!(as_another.status(), StatusCode::UNAUTHORIZED);
    assert_eq!(read(&provider.token("bob", 600)).await, 200);
    assert_eq!(read(&provider.token("carol", 600)).await, 403);
    assert_eq!(read(&provider.token("bob", -600)).await, 401);
    assert_eq!(read(&Provider::start().await.token("bob", 600)).await, 401);

    // A stream that was opened with a token ends when the token is revoked.
    let follow = stranger.get(&url).bearer_auth(ours).header("accept", "text/event-stream");
    let mut stream = follow.send().await.unwrap();
    assert_eq!(stream.status(), StatusCode::OK);
    run(&["token", "delete", "alice", "import"]).await;
    let ended = async { while stream.chunk().await.is_ok_and(|chunk| chunk.is_some()) {} };
    tokio::time::timeout(crate::harness::DEADLINE, ended).await.expect("the stream ends");
    assert_eq!(read(ours).await, 401);
    assert!(!cluster.log_text(0).contains(ours), "a token is in the log");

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
    let (cluster, path) = closed(1).await;
    let home = path.join("home");
    let run = async |words: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.args(words).env("XDG_CONFIG_HOME", &home);
        for variable in ["OTTLA_SERVER", "OTTLA_CA", "OTTLA_CREDENTIALS", "OTTLA_CONTEXT"] {
            command.env_remove(variable);
        }
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        let told = [output.stdout, output.stderr].concat();
        (output.status.code().unwrap(), String::from_utf8(told).unwrap())
    };
    let server = format!("https://{}", cluster.nodes[0].http);
    let (ca, root) = (path.join("ca.crt"), path.join("admin.password"));
    let files = ["--ca", ca.to_str().unwrap(), "--credentials", root.to_str().unwrap()];
    let add = [&["context", "add", "prod", "--server", &server][..], &files].concat();
    assert_eq!(run(&add).await.0, 0);
    let (code, told) = run(&["user", "list"]).await;
    assert!(code == 0 && told.contains("admin"), "{code} {told}");
    let (code, told) = run(&["--context", "test", "user", "list"]).await;
    assert!(code == 3 && told.contains("\"test\""), "{code} {told}");

    // A wrong scheme or CA produces an error that explains the fix.
    let http = cluster.nodes[0].http.as_str();
    let (code, told) = run(&["topic", "list", "--server", http]).await;
    assert!(code == 1 && told.contains("this port requires HTTPS"), "{code} {told}");
    let another = path.join("another");
    ClusterFolder::make(&another, Uuid::new_v4()).unwrap();
    let another = another.join("ca.crt");
    let named = ["topic", "list", "--server", &server, "--ca", another.to_str().unwrap()];
    let (code, told) = run(&named).await;
    assert!(code == 6 && told.contains("hint: pass the cluster's CA certificate"), "{code} {told}");
    assert!(told.starts_with("error: "), "nothing is printed before the error: {told}");
    let plain = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("https://{}", plain.local_addr().unwrap());
    let answering = async {
        loop {
            let (mut socket, _) = plain.accept().await.unwrap();
            socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        }
    };
    let named = ["topic", "list", "--server", &server, files[0], files[1]];
    tokio::select! {
        (code, told) = run(&named) => {
            assert!(code == 6 && told.contains("does not use TLS"), "{code} {told}");
        }
        () = answering => {}
    }
    assert_eq!(run(&["context", "remove", "prod"]).await.0, 0);
    assert!(run(&["context", "list"]).await.1.lines().count() <= 1);
}

/// A peer that treats any certificate as that of node 1, so that only node 1 can reject the connection.
#[derive(Debug)]
struct Credulous(Arc<dyn PeerTls>);

impl PeerTls for Credulous {
    fn acceptor(&self) -> tokio_rustls::TlsAcceptor {
        self.0.acceptor()
    }

    fn connector(&self) -> tokio_rustls::TlsConnector {
        self.0.connector()
    }

    fn node_of(&self, _: &rustls::pki_types::CertificateDer<'_>) -> Result<NodeId, String> {
        Ok(NodeId(1))
    }

    fn takes_plain(&self) -> bool {
        false
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_certificate_authenticates_only_its_own_node() {
    let (cluster, path) = closed(1).await;
    let files = ClusterFolder::open(&path).unwrap();
    files.issue_node(NodeId(2), &[]).unwrap();
    let tls = |path: &Path, node: u64| -> Arc<dyn PeerTls> {
        Arc::new(
            Tls::load(&path.join(format!("node-{node}")), NodeId(node), Required::Encryption)
                .unwrap(),
        )
    };
    // The cluster secret is not checked for a peer that has a certificate.
    let secret = ClusterSecret::new(b"another secret");
    let greet = async |tls: Option<Arc<dyn PeerTls>>, from: u64| {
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
        match Probe::greet_by(tls.as_ref(), address, Lane::Control, &hello, &secret).await {
            Ok(Ok(_greeted)) => Ok(()),
            Ok(Err(refused)) => Err(refused),
            Err(error) => Err(error.to_string()),
        }
    };
    greet(Some(tls(&path, 2)), 2).await.unwrap();
    greet(Some(tls(&path, 2)), 3).await.unwrap_err();
    greet(None, 2).await.unwrap_err();
    // A certificate of another cluster is rejected.
    let other = path.with_file_name("other");
    ClusterFolder::make(&other, Uuid::new_v4()).unwrap().issue_node(NodeId(2), &[]).unwrap();
    greet(Some(tls(&other, 2)), 2).await.unwrap_err();
    // A node of another cluster is rejected even if both sides trust both CAs.
    let both = [&path, &other].map(|it| std::fs::read(it.join("ca.crt")).unwrap()).concat();
    std::fs::write(other.join("node-2/ca.crt"), &both).unwrap();
    std::fs::write(path.join("node-1/ca.crt"), &both).unwrap();
    cluster.reload_certificates(0, 1).await;
    let stranger = Arc::new(Credulous(tls(&other, 2)));
    greet(Some(stranger), 2).await.unwrap_err();
    greet(Some(Arc::new(Credulous(tls(&path, 2)))), 2).await.unwrap();
    // A user certificate of this cluster is not valid as a node certificate.
    let user = server::security::UserName::new("eve").unwrap();
    let (certificate, key) = files.issue_user(&user).unwrap();
    std::fs::copy(certificate, path.join("node-2/node.crt")).unwrap();
    std::fs::copy(key, path.join("node-2/node.key")).unwrap();
    let refused =
        Tls::load(&path.join("node-2"), NodeId(2), Required::Encryption).unwrap_err().to_string();
    assert!(refused.contains("user/eve"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_is_secured_without_an_outage() {
    let mut cluster = Cluster::start(options(3)).await;
    cluster.create_topic("t", 1, json!({})).await;
    let id = cluster.get(0, "/v1/cluster").await.unwrap();
    let path = folder(&cluster, id["cluster_id"].as_str().unwrap().parse().unwrap());
    let (name, password) = admin(&path);
    let addresses: Vec<String> = cluster.nodes.iter().map(|node| node.http.clone()).collect();

    // One writer uses plaintext without credentials while that is allowed; a second, authenticated writer takes over.
    let (old, new) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicBool::new(true)));
    let writer = |client: client::Client, goes_on: Arc<AtomicBool>, name: &'static str| async move {
        let mut count = 0_u32;
        while goes_on.load(Ordering::Relaxed) {
            let record = json!({"records": [{"value": format!("{name}{count}")}]});
            let call = client::Call::new(Method::POST, "/v1/topics/t/records");
            client.call(&call.json(&record).repeatable()).await.unwrap();
            count += 1;
        }
        count
    };
    let open = client::Client::new(&addresses, crate::harness::DEADLINE);
    let mut old_writer = tokio::spawn(writer(open, Arc::clone(&old), "old"));
    for at in 0..3 {
        cluster.terminate(at).await;
        start(&mut cluster, at, &path, &["--allow-plaintext"]);
        cluster.until_in_sync("t").await;
    }
    let security = client::Security {
        authority: Some(std::fs::read(path.join("ca.crt")).unwrap()),
        user: Some((name.clone(), password.clone())),
        certificate: None,
    };
    let closed = client::Client::secured(&addresses, crate::harness::DEADLINE, &security).unwrap();
    eventually("the first administrator exists", async || closed.users().await.ok()).await;
    let new_writer = tokio::spawn(writer(closed, Arc::clone(&new), "new"));
    old.store(false, Ordering::Relaxed);
    let old_count = (&mut old_writer).await.unwrap();
    cluster.client = client(&path, Some((&name, &password)));
    cluster.scheme = "https";
    for at in 0..3 {
        cluster.terminate(at).await;
        start(&mut cluster, at, &path, &[]);
        cluster.until_in_sync("t").await;
    }
    new.store(false, Ordering::Relaxed);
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
