//! An error for a wrong port, certificate or permission names the cause and the next step.

use crate::harness::cli::ottla;
use crate::harness::{Cluster, Options, eventually, free_addresses};
use crate::security::secured::{create_security_dir, start_secured_node};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};
use serde_json::Value;
use server_core::security::UserName;
use server_core::security::folder::ClusterFolder;
use std::fs;
use std::path::{Path, PathBuf};
use tokio::process::Command;
use uuid::Uuid;

const ONE_NODE: Options = Options { nodes: 1, engine: "segment", flags: Vec::new() };

/// Runs a line of arguments that are separated by spaces. Returns the exit code, and the JSON
/// result or error.
async fn code_and_json(line: &str) -> (i32, Value) {
    let mut command = Command::from(ottla());
    let output = command.args(line.split(' ')).args(["--format", "json"]).output().await.unwrap();
    let json = if output.stdout.is_empty() { &output.stderr } else { &output.stdout };
    (output.status.code().unwrap(), serde_json::from_slice(json).unwrap())
}

/// Checks that a read and a write both fail with `message` and `hint`. Returns the error of the
/// write.
async fn assert_rejected(flags: &str, message: &str, hint: &str) -> Value {
    let mut error = Value::Null;
    for command in ["topic list", "topic create t"] {
        error = code_and_json(&format!("{command} {flags}")).await.1["error"].take();
        let text = |field: &str| error[field].as_str().unwrap_or_default();
        let is_expected = text("message").contains(message) && text("hint").contains(hint);
        assert!(is_expected, "{command} {flags}: {error}");
    }
    error
}

/// Returns the level of the first finding of a check.
fn level<'a>(findings: &'a Value, check: &str) -> &'a Value {
    &findings.as_array().unwrap().iter().find(|finding| finding["what"] == check).unwrap()["level"]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_port_or_scheme_is_named() {
    let cluster = Cluster::start(ONE_NODE).await;
    let node = &cluster.nodes[0];
    let message = format!("{} is a Kafka port", node.kafka);
    for scheme in ["", "https://"] {
        let flags = format!("--server {scheme}{}", node.kafka);
        let error = assert_rejected(&flags, &message, ":8080").await;
        assert!(error["outcome"].is_null(), "the write was certainly not applied: {error}");
    }
    let (_, error) =
        code_and_json(&format!("mirror --from {} --server {}", node.kafka, node.http)).await;
    assert!(error["error"]["hint"].as_str().unwrap().contains("--from 127."), "{error}");
    let (_, error) = code_and_json(&format!("topic create t --server {}", node.peer)).await;
    assert!(error["error"]["hint"].as_str().unwrap().contains("7001 for peers"), "{error}");

    let (code, findings) =
        code_and_json(&format!("doctor --server {}", free_addresses(1)[0])).await;
    assert!(code != 0 && level(&findings, "cluster") == "unknown", "{code} {findings}");
}

fn issue_expired(security_dir: &Path) -> PathBuf {
    let read = |name: &str| fs::read_to_string(security_dir.join(name)).unwrap();
    let key = KeyPair::from_pem(&read("ca.key")).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("ca.crt"), key).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "admin");
    params.not_after = date_time_ymd(2001, 1, 1);
    let key = KeyPair::generate().unwrap();
    let file = security_dir.join("expired.crt");
    fs::write(&file, params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
    fs::write(file.with_extension("key"), key.serialize_pem()).unwrap();
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_certificate_or_a_missing_permission_is_named() {
    let mut cluster = Cluster::prepare(ONE_NODE);
    let dir = create_security_dir(&cluster, Uuid::new_v4());
    let folder = ClusterFolder::open(&dir).unwrap();
    let other = ClusterFolder::create(&dir.join("other"), Uuid::new_v4()).unwrap();
    let [alice, bob] = ["alice", "bob"].map(|name| UserName::new(name).unwrap());
    let [valid, revoked] = [&alice, &bob].map(|user| folder.issue_user(user).unwrap().0);
    fs::copy(folder.revoke_user(&bob).unwrap(), dir.join("node-1/ca.crl")).unwrap();
    start_secured_node(&mut cluster, 0, &dir, &["--require-client-certificates"]);

    let plain = format!("--server {}", cluster.nodes[0].http);
    let secure = format!("{plain} --ca {}", dir.join("ca.crt").display());
    let with = |certificate: &Path| format!("{secure} --credentials {}", certificate.display());
    let list = format!("topic list {}", with(&valid));
    eventually("the node is ready", async || (code_and_json(&list).await.0 == 0).then_some(()))
        .await;

    let node = &cluster.nodes[0];
    let other_ca = format!("{plain} --ca {}", dir.join("other/ca.crt").display());
    for (flags, message, hint) in [
        (with(&revoked), "the client certificate was revoked", "security issue --user"),
        (with(&issue_expired(&dir)), "the client certificate has expired", "security issue --user"),
        (with(&other.issue_user(&alice).unwrap().0), "does not trust the client", "cluster's CA"),
        (secure.clone(), "requires a client certificate", "--credentials"),
        (other_ca, "the broker's certificate is not from a trusted CA", "--ca"),
        (with(&valid).replace(&node.http, &node.kafka), "is a Kafka port", ":8080"),
        (plain.clone(), "requires HTTPS", "--ca"),
    ] {
        assert_rejected(&flags, message, hint).await;
    }

    let (code, findings) = code_and_json(&format!("doctor {}", with(&valid))).await;
    assert_ne!(code, 0, "{findings}");
    let levels = ["cluster", "events", "versions"].map(|check| level(&findings, check));
    assert_eq!(levels, ["unknown", "unknown", "ok"], "{findings}");
}
