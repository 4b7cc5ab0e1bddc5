//! The member that commits offsets in a transaction is checked when they are applied.

use super::producer::{TransactionalProducer, V1, V2};
use super::session::Session;
use super::start_with_topics;
use crate::harness::{Cluster, Options};
use crate::kafka::Connection;
use crate::queues::worker::Worker;
use protocol::kafka::{self as api, ErrorCode};
use serde_json::{Value, json};

/// Joins the classic group `g` as its only, static member. Returns the member id and the
/// generation.
async fn join_static(session: &mut Session) -> (String, i32) {
    let group_instance_id = Some("w1".to_owned());
    let protocol = api::join_group::RequestProtocol { name: "range".into(), ..Default::default() };
    let join = api::join_group::Request {
        group_id: "g".to_owned(),
        group_instance_id: group_instance_id.clone(),
        session_timeout_ms: 120_000,
        rebalance_timeout_ms: 120_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let (code, joined) = session.call(5, &join, |it| it.error_code).await;
    assert_eq!(code, ErrorCode::NONE);
    let sync = api::sync_group::Request {
        group_id: "g".to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        group_instance_id,
        ..Default::default()
    };
    assert_eq!(session.call(3, &sync, |it| it.error_code).await.0, ErrorCode::NONE);
    (joined.member_id, joined.generation_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_replaced_while_its_offsets_wait_is_fenced() {
    use api::txn_offset_commit::{Partition, Request, Topic};
    let cluster = Cluster::start(Options::three("segment").with_stable_leaders()).await;
    cluster.create_topic("t", 1, json!({})).await;
    cluster.wait_until_in_sync("t").await;
    let nodes: Vec<String> = cluster.nodes.iter().map(|node| node.kafka.clone()).collect();
    let mut session = Session::connect(&nodes).await;
    let find = api::find_coordinator::Request { key: "g".into(), ..Default::default() };
    let (_, found) = session.call(2, &find, |it| it.error_code).await;
    let (member_id, generation_id) = join_static(&mut session).await;
    let mut number = 0;
    let (id, other) = loop {
        let id = format!("producer-{number}");
        match session.coordinator(&id).await {
            node if node == found.node_id => number += 1,
            node => break (id, usize::try_from(node).unwrap() - 1),
        }
    };
    let producer = TransactionalProducer::start(&nodes, &id, V2).await;
    let coordinator = &nodes[usize::try_from(found.node_id).unwrap() - 1];
    let mut successor = Session::connect(std::slice::from_ref(coordinator)).await;
    let mut replaced = Connection::connect(coordinator).await;

    cluster.pause(other).await;
    let partitions = vec![Partition { committed_offset: 1, ..Default::default() }];
    let request = Request {
        transactional_id: id,
        group_id: "g".to_owned(),
        producer_id: producer.producer_id,
        producer_epoch: producer.epoch,
        member_id,
        generation_id,
        group_instance_id: Some("w1".to_owned()),
        topics: vec![Topic { name: "t".to_owned(), partitions }],
    };
    replaced.send(V2.offsets, &request).await;
    // This round trip gives the pending request time to pass its first check.
    assert_eq!(successor.group_offset("g", true).await, (ErrorCode::NONE, -1));
    assert_eq!(join_static(&mut successor).await.1, generation_id, "there is no rebalance");
    cluster.resume(other);

    let (_, response) = replaced.receive::<Request>(V2.offsets).await;
    assert_eq!(
        ErrorCode(response.topics[0].partitions[0].error_code),
        ErrorCode::FENCED_INSTANCE_ID,
        "the replaced member is not fenced"
    );
    assert_eq!(successor.group_offset("g", true).await, (ErrorCode::NONE, -1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_may_commit_a_partition_that_nobody_owns() {
    let (cluster, nodes) = start_with_topics(&["t", "u"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "id", V2).await;
    let heartbeat = api::consumer_group_heartbeat::Request {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: 120_000,
        subscribed_topic_names: Some(vec!["u".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let (_, joined) = producer.session.call(1, &heartbeat, |it| it.error_code).await;
    assert_eq!(producer.send_offset("g", "m", joined.member_epoch, 7).await, ErrorCode::NONE);
    producer.commit().await;
    assert_eq!(producer.session.stable_group_offset("g").await, 7);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_that_a_transaction_is_committing_cannot_be_deleted() {
    let (cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "id", V2).await;
    producer.write_offset("g", 3).await;
    let partitions = vec![api::offset_delete::RequestPartition::default()];
    let topics = vec![api::offset_delete::RequestTopic { name: "t".to_owned(), partitions }];
    let delete = api::offset_delete::Request { group_id: "g".to_owned(), topics };
    let code = |response: &api::offset_delete::Response| {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).fold(response.error_code, i16::max)
    };
    assert_ne!(producer.session.call(0, &delete, code).await.0, ErrorCode::NONE);
    producer.commit().await;
    assert_eq!(producer.session.stable_group_offset("g").await, 3);
    assert_eq!(producer.session.call(0, &delete, code).await.0, ErrorCode::NONE);
    assert_eq!(producer.session.stable_group_offset("g").await, -1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_abort_of_a_transaction_that_was_taken_away_reports_the_fencing() {
    let (cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "id", V1).await;
    producer.write("t", "aborted").await;
    Worker(cluster.client(0)).call("POST transactions/id/abort", Value::Null).await;
    assert_eq!(producer.end(false).await, ErrorCode::PRODUCER_FENCED);
    assert_eq!(producer.init().await, ErrorCode::NONE, "the producer can recover");
    producer.write("t", "committed").await;
    producer.commit().await;
    assert_eq!(producer.session.read_settled("t").await, ["committed"]);
    cluster.stop().await;
}
