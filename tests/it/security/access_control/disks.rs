//! The topics that the health report names for a low disk.

use super::node::Node;
use super::transactions::allow;
use crate::harness::eventually;
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn a_low_disk_reveals_only_topics_that_the_caller_may_describe() {
    let node = Node::start(&["--disk-low-bytes=1000000000000000"]).await;
    node.cluster.create_default_topic("secret").await;
    let alice = node.add_user("alice").await;
    allow(&node, "DESCRIBE", "CLUSTER", "kafka-cluster").await;
    allow(&node, "DESCRIBE", "TOPIC", "t").await;
    let line = "GET /v1/cluster/health";
    eventually("the administrator sees both topics", async || {
        let warnings = node.send_as_admin(line, Value::Null).await["warnings"].to_string();
        (warnings.contains(" secret (") && warnings.contains(" t (")).then_some(())
    })
    .await;
    let health: Value = node.send(&alice, line, Value::Null).await.json().await.unwrap();
    let warnings = health["warnings"].to_string();
    assert!(warnings.contains("largest: t (") && !warnings.contains("secret"), "{warnings}");
}
