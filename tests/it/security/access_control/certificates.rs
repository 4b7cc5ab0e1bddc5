//! Node certificates from other certificate authorities.

use super::node::Node;
use crate::security::certificates::{connect, tls_config};
use raft::NodeId;
use rcgen::generate_simple_self_signed;
use server_core::security::Tls;
use server_core::security::folder::ClusterFolder;
use server_core::security::tls::TlsRequirement;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Writes a self-signed certificate for `kafka.example` to `STEM.crt` and `STEM.key`.
fn install_self_signed(dir: &Path, stem: &str) {
    let issued = generate_simple_self_signed(["kafka.example".to_owned()]).unwrap();
    let key = dir.join(format!("{stem}.key"));
    fs::write(&key, issued.signing_key.serialize_pem()).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(dir.join(format!("{stem}.crt")), issued.cert.pem()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_request_its_name_get_the_public_certificate() {
    let node = Node::start(&[]).await;
    let node_dir = node.security_dir.join("node-1");
    let public_ca = tempfile::tempdir().unwrap();
    install_self_signed(&node_dir, "public");
    fs::copy(node_dir.join("public.crt"), public_ca.path().join("ca.crt")).unwrap();
    node.cluster.reload_certificates(0, 1).await;
    for address in [&node.cluster.nodes[0].http, &node.cluster.nodes[0].kafka] {
        connect(tls_config(public_ca.path(), None), "kafka.example", address).await.unwrap();
        connect(tls_config(&node.security_dir, None), "localhost", address).await.unwrap();
    }
}

#[test]
fn an_unusable_certificate_or_key_is_rejected_with_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let files = ClusterFolder::create(dir.path(), uuid::Uuid::new_v4()).unwrap();
    let node_dir = files.issue_node(NodeId(1), &[]).unwrap();
    let error =
        || Tls::load(&node_dir, NodeId(1), TlsRequirement::Encryption).unwrap_err().to_string();
    install_self_signed(&node_dir, "node");
    for remedy in ["URI:ottla://CLUSTER_ID/node/1", "DNS:node.ottla.internal", "public.crt"] {
        assert!(error().contains(remedy), "{}", error());
    }
    let key = fs::read_to_string(node_dir.join("node.key")).unwrap();
    fs::write(node_dir.join("node.key"), key.replace("PRIVATE", "ENCRYPTED PRIVATE")).unwrap();
    assert!(error().contains("node.key is encrypted"), "{}", error());
}
