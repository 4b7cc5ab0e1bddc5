//! What the health report shows of settings that differ between brokers.

use super::node::Node;
use super::transactions::allow;
use crate::harness::eventually;
use crate::security::secured::{start_secured, start_secured_node};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn differing_values_are_shown_only_to_callers_who_may_read_settings() {
    let (mut cluster, security_dir) = start_secured(2).await;
    cluster.kill(1);
    start_secured_node(&mut cluster, 1, &security_dir, &["--replicas-max=123"]);
    cluster.wait_until_healthy().await;
    let node = Node { cluster, security_dir };
    let alice = node.add_user("alice").await;
    for (operation, is_shown) in [("DESCRIBE", false), ("DESCRIBE_CONFIGS", true)] {
        allow(&node, operation, "CLUSTER", "kafka-cluster").await;
        let warning = eventually("health names the setting", async || {
            let response = node.send(&alice, "GET /v1/cluster/health", Value::Null).await;
            let health: Value = response.json().await.unwrap();
            let mut warnings = health["warnings"].as_array()?.iter().map(Value::to_string);
            warnings.find(|warning| warning.contains("--replicas-max differs"))
        })
        .await;
        assert_eq!(warning.contains("123"), is_shown, "{warning}");
    }
}
