//! Partitions and coordinators without a quorum of intact replicas.

use super::{
    assert_refused, await_plan, await_stored, confirmation, damage, produce, run, succeed, values,
};
use crate::harness::transactions::TransactionalProducer;
use crate::harness::{Cluster, Options};
use crate::kafka::Connection;
use crate::kafka::transactions::session::Session;
use protocol::kafka::ErrorCode;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_continues_from_a_named_replica_and_keeps_its_brokers() {
    let mut cluster =
        Cluster::start(Options::with_nodes(3).with_flag("--repair-after-ms", 0)).await;
    let apply = format!("recover apply {}", confirmation(&cluster).await);
    cluster.create_topic("t", 1, json!({})).await;
    produce(&cluster, 0, "t", "everywhere").await;
    await_stored(&cluster, 0, "everywhere").await;
    for (flags, reason) in [
        ("--partition t-1 --from 1", "there is no partition"),
        ("--partition t-0 --from 4", "broker 4 has no replica of t-0"),
    ] {
        assert_refused(&cluster, &format!("{apply} {flags}"), reason).await;
    }
    cluster.terminate(0).await;
    produce(&cluster, 1, "t", "later").await;
    for node in [1, 2] {
        cluster.terminate(node).await;
        damage(&cluster, node, "everywhere");
    }
    (0..3).for_each(|node| cluster.start_node(node));
    let loss = "t-0: offsets 1 to 1 are lost with the replica on broker 2";
    assert_eq!(await_plan(&cluster, "", "blocked", loss).await, 7);
    assert_eq!(run(&cluster, 0, &apply).await.0, 7);
    let named = format!("{apply} --partition t-0 --from");
    assert_refused(&cluster, &format!("{named} 2 --reuse-offsets"), "broker 1 may have entries")
        .await;
    assert_refused(&cluster, &format!("{named} 1"), loss).await;

    succeed(&cluster, 0, &format!("{named} 1 --reuse-offsets")).await;
    produce(&cluster, 0, "t", "new").await;
    assert_eq!(values(&cluster, 0, "t").await, ["everywhere", "new"]);
    for node in [1, 2] {
        await_stored(&cluster, node, "everywhere").await;
    }
    cluster.wait_until_healthy().await;
    assert_refused(&cluster, &format!("{named} 1"), "needs no recovery").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_coordinator_fences_its_producers_and_blocks_no_partition() {
    let mut cluster = Cluster::start(Options::with_nodes(1).with_flag("--coordinators", 1)).await;
    let apply = format!("recover apply {}", confirmation(&cluster).await);
    let kafka = cluster.nodes[0].kafka.clone();
    let connect = async || vec![Connection::connect(&kafka).await];
    succeed(&cluster, 0, "topic create t -p 1").await;
    let offsets = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 0 }] });
    cluster.http(0).call("PUT /v1/groups/accountants/offsets", &offsets).await;
    let mut old = TransactionalProducer::over(connect().await, "writer").await;
    old.produce("t", 0, &["open"]).await;
    let recreate = format!("{apply} --recreate-coordinators");
    assert_eq!(succeed(&cluster, 0, &recreate).await["recreated"], json!([]));
    cluster.terminate(0).await;
    damage(&cluster, 0, "accountants");
    cluster.start_node(0);

    await_plan(&cluster, "", "lost_coordinators", "coordinator 0").await;
    assert_eq!(run(&cluster, 0, &apply).await.0, 7);
    assert_eq!(succeed(&cluster, 0, &recreate).await["recreated"], json!(["coordinator 0"]));
    cluster.http(0).call("PUT /v1/groups/accountants/offsets", &offsets).await;
    let mut new = TransactionalProducer::over(connect().await, "writer").await;
    new.produce("t", 0, &["committed"]).await;
    old.reconnect(connect().await);
    assert_ne!(old.end(true).await, ErrorCode::NONE);
    new.commit().await;
    assert_eq!(Session::connect(&[kafka]).await.read_settled("t").await, ["committed"]);
    cluster.wait_until_healthy().await;
}
