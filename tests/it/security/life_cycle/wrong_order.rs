//! Files that are installed in the wrong order are refused and reported, and cause no outage.

use super::folder::Folder;
use super::pki::Identity;
use crate::harness::{Cluster, eventually};
use crate::security::access_control::node::Node;
use crate::security::secured::{start_secured, start_secured_node};
use serde_json::{Value, json};
use server_core::security::folder::ClusterFolder;
use std::fs;

/// Waits until node 1 reports `text` in one field of a response.
async fn wait_for_report(cluster: &Cluster, path: &str, field: &str, text: &str) {
    eventually(text, async || {
        cluster.get(0, path).await?[field].to_string().contains(text).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_holds_back_files_that_would_disconnect_it_until_its_peers_are_ready() {
    let (cluster, path) = start_secured(3).await;
    let id = ClusterFolder::open(&path).unwrap().cluster().unwrap();
    let new = Folder::empty();
    let warning = new.run(&format!("init --cluster {id} --node 3"));
    assert!(warning.contains("admin.password will not work"), "{warning}");
    let old_ca = fs::read_to_string(path.join("ca.crt")).unwrap();
    let both = new.read("ca.crt") + &old_ca;
    for file in ["node-3/node.key", "node-3/node.crt"] {
        fs::copy(new.file(file), path.join(file)).unwrap();
    }
    for (trusted, reason) in [
        (&old_ca, "own files reject node.crt (its CA is not trusted)"),
        (&new.read("ca.crt"), "ca.crt would reject the certificate of node"),
        (&both, "would reject node.crt"),
    ] {
        fs::write(path.join("node-3/ca.crt"), trusted).unwrap();
        wait_for_report(&cluster, "/v1/brokers/3/safe-to-stop", "reasons", reason).await;
        cluster.reload_certificates(2, 0).await;
        wait_for_report(&cluster, "/v1/cluster/health", "reasons", reason).await;
        eventually("the log has the reason", async || {
            cluster.log_text(2).contains(reason).then_some(())
        })
        .await;
    }
    assert!(!cluster.log_text(2).contains("the certificate was reloaded"));
    cluster.create_topic("t", 1, json!({})).await;

    for index in 0..3 {
        fs::write(path.join(format!("node-{}/ca.crt", index + 1)), &both).unwrap();
        cluster.reload_certificates(index, 1).await;
    }
    wait_for_report(&cluster, "/v1/cluster/health", "healthy", "true").await;

    new.run("revoke --user shop --force");
    fs::copy(new.file("ca.crl"), path.join("node-3/ca.crl")).unwrap();
    cluster.reload_certificates(2, 2).await;
    wait_for_report(&cluster, "/v1/cluster/health", "warnings", "broker 2: it lacks revocations")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_with_a_certificate_that_its_files_reject_says_so() {
    let mut node = Node::start(&[]).await;
    node.cluster.terminate(0).await;
    let other = Identity::root("other", 365).certificate;
    fs::write(node.security_dir.join("node-1/ca.crt"), other).unwrap();
    start_secured_node(&mut node.cluster, 0, &node.security_dir, &[]);
    let reason = "the node's own files reject node.crt";
    wait_for_report(&node.cluster, "/v1/cluster/health", "reasons", reason).await;
    eventually("the log has the reason", async || {
        node.cluster.log_text(0).contains(reason).then_some(())
    })
    .await;
    for command in ["cluster health", "doctor", "cluster safe-to-stop 1"] {
        let output = node.try_run(command).await;
        assert_eq!(output.status.code(), Some(7), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(reason), "{output:?}");
    }
    let metrics = node.send(&node.cluster.client, "GET /metrics", Value::Null).await;
    assert!(metrics.text().await.unwrap().contains("\nottla_certificate_problems 1\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_get_a_new_ca_together_with_its_certificates_do_not_wait_for_each_other() {
    let (cluster, path) = start_secured(3).await;
    let id = ClusterFolder::open(&path).unwrap().cluster().unwrap();
    let new = Folder::empty();
    new.run(&format!("init --cluster {id} --node 2 --node 3"));
    let both = new.read("ca.crt") + &fs::read_to_string(path.join("ca.crt")).unwrap();
    for file in ["node-2/node.key", "node-2/node.crt", "node-3/node.key", "node-3/node.crt"] {
        fs::copy(new.file(file), path.join(file)).unwrap();
    }
    for index in 0..3 {
        fs::write(path.join(format!("node-{}/ca.crt", index + 1)), &both).unwrap();
        cluster.reload_certificates(index, 0).await;
    }
    for index in 0..3 {
        cluster.reload_certificates(index, 1).await;
    }
    wait_for_report(&cluster, "/v1/cluster/health", "healthy", "true").await;
}
