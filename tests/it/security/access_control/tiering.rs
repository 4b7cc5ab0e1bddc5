//! The permissions and audit lines of tiered storage.

use super::node::Node;
use crate::harness::eventually;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn the_tier_status_needs_describe_and_a_discard_needs_delete() {
    let dir = tempfile::tempdir().unwrap();
    let [audit, tier] =
        ["audit.log", "tier"].map(|name| dir.path().join(name).display().to_string());
    let node = Node::start(&["--audit-file", &audit, "--tier-location", &tier]).await;
    node.run("topic create secret -c remote.storage.enable=true").await;
    node.run("topic alter t -c remote.storage.enable=true").await;
    eventually("both topics are tiered", async || {
        node.send_as_admin("GET /v1/tiering", Value::Null).await["nodes"][0]["partitions"]
            .get(1)
            .map(drop)
    })
    .await;
    let bob = node.add_user("bob").await;
    let nodes = async |query: &str| {
        let response = node.send(&bob, &format!("GET /v1/tiering{query}"), Value::Null).await;
        response.json::<Value>().await.unwrap()["nodes"].take()
    };
    assert_eq!(nodes("").await, json!([]));
    node.run("acl allow bob read --topic t").await;
    assert_eq!(nodes("?topic=secret").await, json!([]));
    let visible = nodes("").await;
    assert_eq!(visible[0]["partitions"][0]["topic"], "t");
    assert!(visible[0]["uploaded_bytes"].is_null() && !visible.to_string().contains("secret"));

    node.produce_as_admin("readable").await;
    let discard = "POST /v1/topics/t/partitions/0/discard";
    assert_eq!(node.send(&bob, discard, json!({"offset": 0})).await.status(), 403);
    node.run("acl allow bob delete --topic t").await;
    assert_eq!(node.send(&bob, discard, json!({"offset": 0})).await.status(), 409);
    let takeover = "POST /v1/cluster/tier-takeover";
    let id = node.send_as_admin("GET /v1/cluster", Value::Null).await["cluster_id"].take();
    assert_eq!(node.send(&bob, takeover, json!({"cluster_id": id})).await.status(), 403);
    eventually("the attempt is audited", async || {
        std::fs::read_to_string(&audit).ok().filter(|text| text.contains(discard))
    })
    .await;
}
