//! On a machine without root certificates, plain HTTP and explicit CAs work, and other HTTPS fails
//! with a clear error.

use super::node::Node;
use super::provider::Provider;
use crate::harness::cli::{ottla, output_of};
use crate::harness::{Cluster, Options, eventually};
use crate::security::secured::{admin_credentials, client, create_security_dir};
use axum::Router;
use axum::routing::{get, post};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::TcpListener;

const REMEDY: &str = "install the ca-certificates package";

fn without_roots(command: &mut Command) -> &mut Command {
    command.env("SSL_CERT_FILE", "/dev/null").env("SSL_CERT_DIR", "/dev/null")
}

async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

/// Starts a secured node without root certificates that traces every request.
async fn start_without_roots(issuer: &str, trace_url: &str) -> Node {
    let mut cluster = Cluster::prepare(Options::with_nodes(1));
    let path = create_security_dir(&cluster, uuid::Uuid::new_v4());
    let mut command = cluster.command(0);
    without_roots(&mut command).arg("--secure").arg(path.join("node-1"));
    command.args(["--oidc-issuer", issuer, "--trace-url", trace_url, "--trace-every", "1"]);
    cluster.start_node_with(0, command);
    cluster.client = client(&path, Some(("admin", &admin_credentials(&path).1)));
    cluster.scheme = "https";
    cluster.wait_until_healthy().await;
    Node { cluster, security_dir: path }
}

/// Runs a command without root certificates, and returns its exit code and standard error.
async fn run_without_roots(arguments: &[&str], endpoint: &str) -> (Option<i32>, String) {
    let mut command = ottla();
    without_roots(&mut command).args(arguments).envs([
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_ENDPOINT", endpoint),
        ("AWS_ALLOW_HTTP", "true"),
    ]);
    let output = output_of(command).await;
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_http_and_explicit_cas_work() {
    let has_traces = Arc::new(AtomicBool::new(false));
    let received = Arc::clone(&has_traces);
    let traces = post(async move |_: axum::body::Bytes| received.store(true, Ordering::Relaxed));
    let bucket = get(async || "<ListBucketResult></ListBucketResult>");
    let router = Router::new().route("/v1/traces", traces).route("/bucket", bucket);
    let provider = Provider::start().await;
    let service = format!("http://{}", serve(router).await);
    let node = start_without_roots(&provider.address, &service).await;
    assert_eq!(node.status(&node.with_token(&provider.token("bob", 600)), "/v1/topics").await, 200);
    node.cluster.create_default_topic("t").await;
    node.produce_as_admin("a").await;
    eventually("traces arrive", async || has_traces.load(Ordering::Relaxed).then_some(())).await;

    let [ca, credentials] = ["ca.crt", "admin.password"].map(|name| node.security_dir.join(name));
    let ca = ca.to_str().unwrap();
    let credentials = credentials.to_str().unwrap();
    let list =
        ["topic", "list", "--server", &node.url(""), "--ca", ca, "--credentials", credentials];
    for arguments in [&list[..], &["backup", "list", "s3://bucket"]] {
        let (code, error) = run_without_roots(arguments, &service).await;
        assert_eq!(code, Some(0), "{arguments:?}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn https_fails_with_the_remedy() {
    let service = format!("https://{}", serve(Router::new()).await);
    let node = start_without_roots(&service, &service).await;
    node.cluster.create_default_topic("t").await;
    node.produce_as_admin("a").await;
    eventually("the log has the remedy for the provider and for traces", async || {
        let log = node.cluster.log_text(0);
        let has =
            |subject: &str| log.lines().any(|line| line.contains(subject) && line.contains(REMEDY));
        (has("identity provider") && has("traces")).then_some(())
    })
    .await;
    for (arguments, exit) in
        [(&["topic", "list", "--server", &service][..], 6), (&["backup", "list", "s3://bucket"], 1)]
    {
        let (code, error) = run_without_roots(arguments, &service).await;
        assert!(code == Some(exit) && error.contains(REMEDY), "{arguments:?}: {code:?} {error}");
    }
}
