//! The routes and fields from which the console learns about permissions, members, disks and failed
//! brokers.

use crate::harness::embedded::{Cluster, eventually};
use crate::security::access_control::node::Node;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_user_learns_exactly_the_operations_that_the_acls_allow() {
    let node = Node::start(&[]).await;
    let bob = node.add_user("bob").await;
    node.run("acl allow bob read --topic orders-*").await;
    node.run("acl allow bob describe --group billing").await;
    node.run("acl deny bob read --topic orders-secret").await;
    let permissions = async |query: &str| -> Value {
        let response = node.send(&bob, &format!("GET /v1/permissions{query}"), Value::Null).await;
        response.json().await.unwrap()
    };
    let expected = json!({
        "user": "bob", "cluster": [], "any_topic": ["read", "describe"],
        "topic": ["read", "describe"], "group": ["describe"],
    });
    assert_eq!(permissions("?topic=orders-eu&group=billing").await, expected);
    assert_eq!(permissions("?topic=orders-secret").await["topic"], json!(["describe"]));
    assert_eq!(permissions("?topic=t").await, permissions("?topic=missing").await);
    assert_eq!(permissions("?topic=t").await["topic"], json!([]));

    node.run("acl allow bob create --cluster").await;
    let allowed = permissions("?topic=new").await;
    assert_eq!(allowed["any_topic"], json!(["read", "create", "describe"]));
    assert_eq!((&allowed["cluster"], &allowed["topic"]), (&json!(["create"]), &json!(["create"])));

    let join = json!({"topics": ["t"], "member_id": "m", "client_id": "app"});
    node.send_as_admin("POST /v1/groups/billing/members", join).await;
    let members = node.send(&bob, "GET /v1/groups/billing/members", Value::Null).await;
    let member =
        json!({"member_id": "m", "instance_id": null, "client_id": "app", "host": "127.0.0.1"});
    assert_eq!(members.json::<Value>().await.unwrap(), json!({"members": [member]}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_controller_is_reported_with_its_partitions_and_its_samples() {
    let mut cluster = Cluster::start_with(3, |config| config.disk_low_bytes = Some(1 << 60)).await;
    let client = cluster.client(0);
    client.create_topic("orders-1", json!({"partitions": 2, "replication_factor": 3})).await;
    // Joining a group creates the coordinators.
    let join =
        client.post("/v1/groups/g/members", "application/json", r#"{"topics":["orders-1"]}"#);
    assert!(join.send().await.unwrap().status().is_success());
    let controller = eventually("the cluster is healthy", async || {
        let health = client.json("/v1/cluster/health").await;
        health["controller"].as_u64().filter(|_| health["healthy"] == true)
    })
    .await;
    assert_eq!(client.json("/v1/cluster/health/topics").await, json!({"topics": []}));
    let stopped = usize::try_from(controller).unwrap() - 1;
    let client = cluster.client((stopped + 1) % 3);
    let before = eventually("all brokers report their activity and their disks", async || {
        let activity = client.json("/v1/activity").await;
        let is_complete = activity["nodes"].as_array().unwrap().len() == 3;
        (is_complete && activity["low_disks"] == json!([1, 2, 3])).then_some(activity)
    })
    .await;
    assert_eq!((&before["earlier_samples"], &before["full_disks"]), (&json!([]), &json!([])));
    // A broker records events by comparing snapshots, so each needs one from before the failure.
    eventually("all brokers have taken two samples", async || {
        let activity = client.json("/v1/activity").await;
        let nodes = activity["nodes"].as_array().unwrap().iter();
        (nodes.filter(|node| node["samples"][1].is_object()).count() == 3).then_some(())
    })
    .await;

    cluster.stop_node(stopped).await;
    let topic = json!({"topic": "orders-1", "leaderless": [], "without_quorum": [], "under_replicated": [0, 1]});
    eventually("both partitions are under-replicated", async || {
        (client.json("/v1/cluster/health/topics").await == json!({"topics": [&topic]}))
            .then_some(())
    })
    .await;
    eventually("partitions and coordinators are counted separately", async || {
        let reasons = client.json("/v1/cluster/health").await["reasons"].to_string();
        let expected =
            ["\"2 partitions with replicas out of sync", " group coordinators with replicas"];
        expected.iter().all(|reason| reasons.contains(reason)).then_some(())
    })
    .await;
    eventually("the next controller reports the failure", async || {
        let events = client.json("/v1/events").await.to_string();
        events.contains(&format!("\"not responding: node {controller}\"")).then_some(())
    })
    .await;
    let earlier = &client.json("/v1/activity").await["earlier_samples"][0];
    assert_eq!(earlier["node"], controller);
    assert_eq!(earlier["samples"][0], before["nodes"][stopped]["samples"][0]);
    cluster.stop().await;
}
