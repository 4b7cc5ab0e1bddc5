//! Client-supplied text cannot inject control sequences into the operator's terminal.

use super::node::{Node, log_in_bearer};
use super::provider::Provider;
use crate::harness::cli::output_of;
use crate::harness::{Cluster, Options, eventually};
use protocol::kafka as api;
use serde_json::{Value, json};
use std::process::Command;

const HOSTILE: &str = "a\x1b]0;X\x07\nforged\u{9b}\u{202e}";
const ESCAPED: &str = r"a\x1b]0;X\x07\nforged\u{9b}\u{202e}";

fn assert_harmless(text: &str) {
    assert!(!text.contains(['\x1b', '\x07', '\u{9b}', '\u{202e}']), "{text:?}");
}

async fn start_with_default_topic() -> Cluster {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    cluster.create_default_topic("t").await;
    cluster
}

async fn post(cluster: &Cluster, path: &str, body: Value) {
    cluster.http(0).call(&format!("POST {path}"), &body).await;
}

/// Runs a shell command with `$OTTLA` set, and returns its standard output and standard error.
async fn shell(cluster: &Cluster, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", script]).env("OTTLA", env!("CARGO_BIN_EXE_ottla"));
    command.env("OTTLA_SERVER", &cluster.nodes[0].http).env("NO_COLOR", "1").env("SHELL", "sh");
    let output = output_of(command).await;
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_and_json_escape_client_supplied_text() {
    let cluster = start_with_default_topic().await;
    post(&cluster, "/v1/groups/g/members", json!({"topics": ["t"], "client_id": HOSTILE})).await;
    post(&cluster, "/v1/groups/h%E2%80%AE/members", json!({"topics": ["t"]})).await;
    let table = shell(&cluster, "$OTTLA group describe g").await;
    assert!(table.contains(ESCAPED), "{table}");
    let json = shell(&cluster, "$OTTLA --format json group describe g").await;
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["members"][0]["client_id"], HOSTILE);
    let others =
        "$OTTLA group list; $OTTLA group describe h\u{202e}; $OTTLA group describe x\u{202e}";
    let others = shell(&cluster, others).await;
    assert!(others.matches(r"\u{202e}").count() >= 3, "{others}");
    for text in [table, json, others] {
        assert_harmless(&text);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs `script` from util-linux")]
async fn records_are_escaped_on_a_terminal_and_exact_in_a_pipe() {
    let cluster = start_with_default_topic().await;
    let record = json!({"key": HOSTILE, "value": HOSTILE, "headers": {"h": HOSTILE}});
    post(&cluster, "/v1/topics/t/records", json!({"records": [record]})).await;
    let consume = "$OTTLA -q consume t --offset earliest -n 1 -f %k,%h,%v";
    assert_eq!(shell(&cluster, consume).await, format!("{HOSTILE},h={HOSTILE},{HOSTILE}"));
    // `script` runs the command on a pseudo-terminal.
    let on_terminal = shell(&cluster, &format!("script -qec '{consume}' /dev/null")).await;
    assert_eq!(on_terminal, format!("{ESCAPED},h={ESCAPED},{}", ESCAPED.replace(r"\n", "\r\n")));
    let json = shell(&cluster, "$OTTLA -q --format json consume t --offset earliest -n 1").await;
    assert_harmless(&json);
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["value"], HOSTILE);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_log_and_the_audit_log_escape_client_supplied_text() {
    let dir = tempfile::tempdir().unwrap();
    let provider = Provider::start().await;
    let subject = "eve\u{202e}";
    for format in ["text", "json"] {
        let audit = dir.path().join(format).display().to_string();
        let flags =
            ["--log-format", format, "--audit-file", &audit, "--oidc-issuer", &provider.address];
        let node = Node::start(&flags).await;
        node.run(&format!("acl allow sso:{subject} read --topic t")).await;
        let token = provider.token(subject, 600);
        let mut kafka = node.kafka(None).await;
        assert_eq!(log_in_bearer(&mut kafka, &token).await.error_code, 0);
        let topic_names = vec![HOSTILE.to_owned()];
        kafka.call(1, &api::delete_topics::Request { topic_names, ..Default::default() }).await;
        node.run(&format!("user delete sso:{subject}")).await;
        assert_eq!(node.status(&node.with_token(&token), "/v1/topics").await, 401);
        let audit = eventually("the audit log has the topic", async || {
            std::fs::read_to_string(&audit).ok().filter(|lines| lines.contains("forged"))
        });
        let audit = audit.await;
        let log = node.cluster.log_text(0);
        assert!(log.contains("rejected a token: user sso:eve"), "{log}");
        assert_harmless(&(audit + &log));
    }
}
