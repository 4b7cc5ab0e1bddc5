//! An `EventSource` resumes after an outage, because temporary failures have status 200.

use super::node::RECORDS;
use crate::harness::embedded::events::{EVENTS, EventReader};
use crate::harness::embedded::{Cluster, HttpServer};
use serde_json::json;
use server_http::Limits;

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_failure_asks_the_client_to_reconnect_from_its_position() {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({})).await;
    let saturated =
        HttpServer::start(cluster.broker(0), Limits { follows_max: 0, ..Limits::DEFAULT }).await;
    for (path, id) in [
        (RECORDS, "0:7"),
        ("/v1/topics/t/records", "0:7"),
        ("/v1/groups/g/records?topics=t", "t/0:7"),
        ("/v1/events", "1:7"),
    ] {
        let mut events =
            EventReader::open(saturated.client().get(path).header("last-event-id", id)).await;
        let block = events.next().await.unwrap();
        assert_eq!(
            (block.id.as_deref(), block.retry.as_deref()),
            (Some(id), Some("1000")),
            "{path}"
        );
        assert_eq!(block.data.unwrap()["retriable"], true);
        assert!(events.next().await.is_none(), "{path}");
    }
    let missing = saturated.client().get("/v1/topics/missing/records").header("accept", EVENTS);
    assert_eq!(missing.send().await.unwrap().status(), 404, "a permanent failure keeps its status");
    saturated.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_quorum_asks_the_client_to_reconnect() {
    let mut cluster = Cluster::start(3).await;
    cluster.client(0).create_topic("t", json!({"replication_factor": 3})).await;
    for node in 0..3 {
        cluster.stop_node(node).await;
    }
    cluster.start_node(0).await;
    let request = cluster.client(0).get(RECORDS).header("last-event-id", "0:-1");
    let block = EventReader::open(request).await.next().await.unwrap();
    assert_eq!((block.id.as_deref(), block.event.as_deref()), (Some("0:-1"), Some("error")));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stream_of_cluster_events_resumes_without_a_gap() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    let open = |id: &str| EventReader::open(client.get("/v1/events").header("last-event-id", id));
    let next_created = async |events: &mut EventReader| loop {
        let block = events.next().await.unwrap();
        let text = block.data.as_ref().and_then(|event| event["text"].as_str()).unwrap_or_default();
        if let Some((_, topic)) = text.split_once("created: ") {
            return (topic.to_owned(), block.id.unwrap());
        }
    };
    let position =
        EventReader::open(client.get("/v1/events")).await.next().await.unwrap().id.unwrap();
    client.create_topic("first", json!({})).await;
    let (topic, id) = next_created(&mut open(&position).await).await;
    assert_eq!(topic, "first");
    client.create_topic("second", json!({})).await;
    assert_eq!(next_created(&mut open(&id).await).await.0, "second");
    cluster.stop().await;
}
