//! Passwords, certificates and keys work however an editor saved them.

use super::access_control::node::Node;
use super::secured::run_with_credentials;
use crate::cli::files::saved_forms;
use crate::harness::DEADLINE;
use client::{Client, Security};
use raft::NodeId;
use serde_json::json;
use server_core::security::Tls;
use server_core::security::tls::TlsRequirement;
use std::fs;
use std::path::Path;

/// Rewrites a text file in the form with this index in [`saved_forms`].
fn save_again(path: &Path, form: usize) {
    fs::write(path, &saved_forms(&protocol::text::read(path).unwrap())[form]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_and_certificates_are_read_however_they_were_saved() {
    let node = Node::start(&[]).await;
    let dir = &node.security_dir;
    let log_in = async |credentials: &Path| {
        let output =
            run_with_credentials(&node.cluster, dir, credentials, &["topic", "list"]).await;
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let password = dir.join("password");
    let credentials = dir.join("credentials");
    let node_dir = server_core::security::folder::ClusterFolder::open(dir).unwrap();
    let node_dir = node_dir.issue_node(NodeId(2), &[]).unwrap();
    for form in 0..3 {
        for name in ["ca.crt", "ca.key", "admin.password", "admin.json"] {
            save_again(&dir.join(name), form);
        }
        let user = format!("user{form}");
        fs::write(&password, &saved_forms("pässword\n")[form]).unwrap();
        let command = format!("user create {user} --password-file {}", password.display());
        let created = node.try_run(&command).await;
        let warning = String::from_utf8(created.stderr).unwrap();
        assert!(created.status.success(), "{warning}");
        assert_eq!(warning.contains("byte order mark"), form < 2, "{warning}");
        fs::write(&credentials, format!("{user}:pässword")).unwrap();
        assert_eq!(log_in(&credentials).await, (true, String::new()));

        let certificate = node.issue_certificate(&user);
        let files = [certificate.clone(), certificate.with_extension("key")];
        for file in &files {
            save_again(file, form);
        }
        assert_eq!(log_in(&certificate).await, (true, String::new()));
        let security = Security {
            authority: Some(fs::read(dir.join("ca.crt")).unwrap()),
            certificate: Some(files.map(|file| fs::read(file).unwrap()).concat()),
            user: None,
        };
        let client =
            Client::secured(std::slice::from_ref(&node.cluster.nodes[0].http), DEADLINE, &security);
        client.unwrap().cluster().await.unwrap();

        for name in ["ca.crt", "node.crt", "node.key"] {
            save_again(&node_dir.join(name), form);
        }
        Tls::load(&node_dir, NodeId(2), TlsRequirement::Encryption).unwrap();
    }

    // A password that was stored with its byte order mark stays valid.
    node.send_as_admin("PUT /v1/users/marked", json!({ "password": "\u{feff}secret" })).await;
    fs::write(&credentials, "marked:\u{feff}secret\r\n").unwrap();
    assert_eq!(log_in(&credentials).await, (true, String::new()));

    let der = dir.join("der.crt");
    let properties = dir.join("client.properties");
    fs::write(&der, b"\x30\x82\x01\x0a").unwrap();
    fs::write(&properties, "bootstrap.servers=a:9092\nsasl.mechanism=PLAIN\n").unwrap();
    for (file, expected) in [(der, "DER"), (properties, "it has settings")] {
        let (is_accepted, error) = log_in(&file).await;
        assert!(!is_accepted && error.contains(expected), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_not_create_topics_can_still_review_a_declaration() {
    let node = Node::start(&[]).await;
    let dir = &node.security_dir;
    node.send_as_admin("PUT /v1/users/ci", json!({ "password": "secret" })).await;
    node.run("acl allow ci describe --cluster").await;
    node.run("acl allow ci describe-configs --cluster").await;
    let credentials = dir.join("credentials");
    let file = dir.join("cluster.toml");
    fs::write(&credentials, "ci:secret").unwrap();
    let topic = "[topics.new]\npartitions = 1\nreplication_factor = 1\n";
    fs::write(&file, format!("{topic}[settings]\ntrace-every = 7\n")).unwrap();
    let args = ["cluster", "apply", file.to_str().unwrap(), "--dry-run"];
    for (args, is_success, expected) in [
        (&args[..], true, "not checked by the cluster"),
        (&args[..3], false, "nothing was changed"),
    ] {
        let output = run_with_credentials(&node.cluster, dir, &credentials, args).await;
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() == is_success && stderr.contains(expected), "{stderr}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_rejected_for_the_mark_in_its_secret_says_so() {
    use crate::harness::{Cluster, Options, eventually};
    let mut cluster = Cluster::prepare(Options::with_nodes(2));
    let files = tempfile::tempdir().unwrap();
    for (node, text) in
        ["the cluster's secret\n", "\u{feff}the cluster's secret\r\n"].iter().enumerate()
    {
        let file = files.path().join(node.to_string());
        fs::write(&file, text).unwrap();
        let mut command = cluster.command(node);
        command.arg("--cluster-secret-file").arg(file);
        cluster.start_node_with(node, command);
    }
    eventually("the error names the mark", async || {
        let is_error = |line: &str| line.contains("ERROR") && line.contains("byte order mark");
        cluster.log_text(1).lines().any(is_error).then_some(())
    })
    .await;
}
