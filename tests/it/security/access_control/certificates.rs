//! Node certificates from other certificate authorities.

use super::node::Node;
use crate::security::certificates::{believing, connect};
use raft::NodeId;
use rcgen::generate_simple_self_signed;
use server::security::Tls;
use server::security::folder::ClusterFolder;
use server::security::tls::Required;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Writes a self-signed certificate for `kafka.example` to `STEM.crt` and `STEM.key`.
fn install(folder: &Path, stem: &str) {
    let issued = generate_simple_self_signed(["kafka.example".to_owned()]).unwrap();
    let key = folder.join(format!("{stem}.key"));
    fs::write(&key, issued.signing_key.serialize_pem()).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(folder.join(format!("{stem}.crt")), issued.cert.pem()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_request_its_name_get_the_public_certificate() {
    let node = Node::start(&[]).await;
    let (folder, public_ca) = (node.path.join("node-1"), tempfile::tempdir().unwrap());
    install(&folder, "public");
    fs::copy(folder.join("public.crt"), public_ca.path().join("ca.crt")).unwrap();
    node.cluster.reload_certificates(0, 1).await;
    for address in [&node.cluster.nodes[0].http, &node.cluster.nodes[0].kafka] {
        connect(believing(public_ca.path(), None), "kafka.example", address).await.unwrap();
        connect(believing(&node.path, None), "localhost", address).await.unwrap();
    }
}

#[test]
fn an_unusable_certificate_or_key_is_rejected_with_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let files = ClusterFolder::make(dir.path(), uuid::Uuid::new_v4()).unwrap();
    let folder = files.issue_node(NodeId(1), &[]).unwrap();
    let error = || Tls::load(&folder, NodeId(1), Required::Encryption).unwrap_err().to_string();
    install(&folder, "node");
    for remedy in ["URI:ottla://CLUSTER_ID/node/1", "DNS:node.ottla.internal", "public.crt"] {
        assert!(error().contains(remedy), "{}", error());
    }
    let key = fs::read_to_string(folder.join("node.key")).unwrap();
    fs::write(folder.join("node.key"), key.replace("PRIVATE", "ENCRYPTED PRIVATE")).unwrap();
    assert!(error().contains("node.key is encrypted"), "{}", error());
}
