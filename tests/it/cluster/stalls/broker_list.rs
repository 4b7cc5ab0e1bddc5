//! The brokers that `Metadata` lists after one has failed.

use crate::harness::{Cluster, Options, eventually};
use crate::kafka::Connection;
use protocol::kafka::metadata::{Request, RequestTopic};
use serde_json::json;
use std::time::{Duration, Instant};

const GRACE: Duration = Duration::from_secs(9);

async fn count_brokers(connection: &mut Connection, topic: Option<&str>) -> usize {
    let topic = topic.map(|name| RequestTopic { name: Some(name.into()), ..Default::default() });
    let request = Request { topics: Some(topic.into_iter().collect()), ..Default::default() };
    connection.call(12, &request).await.brokers.len()
}

/// The grace period keeps librdkafka from hanging in `send_offsets_to_transaction`.
#[tokio::test(flavor = "multi_thread")]
async fn producers_see_a_killed_broker_for_a_grace_period() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    let mut connection = Connection::connect(&cluster.nodes[0].kafka).await;
    let before_kill = Instant::now();
    cluster.kill(2);
    for topic in [None, Some("t")] {
        eventually("the broker is omitted", async || {
            (count_brokers(&mut connection, topic).await == 2).then_some(())
        })
        .await;
    }
    // This lower bound is safe on a slow machine, which only lengthens the time.
    assert!(before_kill.elapsed() >= GRACE);
}
