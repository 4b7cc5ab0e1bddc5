//! Expiry warnings cover every certificate in a node's files.

use super::folder::Folder;
use super::pki::{Identity, ca, holder, leaf};
use crate::harness::eventually;
use crate::security::access_control::node::Node;
use serde_json::Value;
use std::fs;

fn days_until(seconds: i64) -> i64 {
    (seconds - jiff::Timestamp::now().as_second()) / 86_400
}

#[test]
fn the_earliest_expiry_of_all_chains_is_reported() {
    let folder = Folder::init();
    let cluster = folder.load().cluster();
    fs::copy(folder.file("node-1/node.key"), folder.file("node-1/public.key")).unwrap();
    for first in ["root", "node", "public", "clients"] {
        let days = |name| if name == first { 2 } else { 300 };
        let [root, clients] = ["root", "clients"].map(|name| Identity::root(name, days(name)));
        for (stem, params) in [("node", holder(cluster, "node/1")), ("public", leaf("www", 3, 90))]
        {
            let middle = root.sign(&ca(stem, 2, days(stem)));
            let Identity { certificate, key } = middle.sign(&params);
            folder.write(&format!("node-1/{stem}.crt"), &(certificate + &middle.certificate));
            folder.write(&format!("node-1/{stem}.key"), &key);
        }
        folder.write("node-1/ca.crt", &(root.certificate + &clients.certificate));
        let tls = folder.load();
        let status = tls.report().status;
        assert_eq!(days_until(tls.expires()), 2, "{first}");
        assert!(status.expiries[0].certificate.contains(&format!("CN={first} ")), "{status:?}");
        assert_eq!(status.expiries[0].is_in_chain, first != "clients");
        assert!(status.problems.is_empty(), "{status:?}");
    }
}

#[test]
fn issuing_from_a_ca_that_expires_first_warns() {
    let folder = Folder::init();
    assert_eq!(folder.run("issue --user shop"), "");
    let short = Identity::root(&folder.load().cluster().to_string(), 2);
    folder.write("ca.crt", &short.certificate);
    folder.write("ca.key", &short.key);
    assert!(folder.run("issue --user shop").contains("the CA is valid only until"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_ca_appears_in_the_log_the_metric_health_and_doctor() {
    let node = Node::start(&[]).await;
    let file = node.security_dir.join("node-1/ca.crt");
    let trusted = fs::read_to_string(&file).unwrap() + &Identity::root("short", 2).certificate;
    fs::write(file, trusted).unwrap();
    node.cluster.reload_certificates(0, 1).await;
    eventually("the log has a warning", async || {
        node.cluster.log_text(0).contains("the CA CN=short in ca.crt expires soon").then_some(())
    })
    .await;

    let metrics = node.send(&node.cluster.client, "GET /metrics", Value::Null).await;
    let metrics = metrics.text().await.unwrap();
    let gauge =
        metrics.lines().find_map(|it| it.strip_prefix("ottla_certificate_expires_seconds "));
    assert_eq!(days_until(gauge.unwrap().parse().unwrap()), 2);

    let expected = "broker 1: the CA CN=short in ca.crt expires in 2 days";
    let health = node.send_as_admin("GET /v1/cluster/health", Value::Null).await;
    assert!(health["warnings"].to_string().contains(expected), "{health}");
    let findings: Vec<Value> =
        serde_json::from_slice(&node.try_run("doctor").await.stdout).unwrap();
    let finding = findings.iter().find(|it| it["what"] == "certificates").unwrap();
    assert!(finding["level"] == "note" && finding["found"] == expected, "{finding}");
}
