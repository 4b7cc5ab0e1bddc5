//! Offsets of consumer groups that are committed in transactions.

use super::producer::{OLD, TransactionalProducer, V1, V2};
use super::session::Session;
use super::start_with_topics;
use protocol::kafka::{self as api, ErrorCode};

const UNSTABLE: (ErrorCode, i64) = (ErrorCode::UNSTABLE_OFFSET_COMMIT, -1);

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_pending_until_their_transaction_ends() {
    let (cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let mut reader = Session::connect(&nodes).await;
    for (group, versions) in [("old", OLD), ("v1", V1), ("v2", V2)] {
        // These transactions have no records.
        let mut producer = TransactionalProducer::start(&nodes, group, versions).await;
        producer.write_offset(group, 3).await;
        assert_eq!(reader.group_offset(group, true).await, UNSTABLE, "{group}");
        assert_eq!(reader.group_offset(group, false).await, (ErrorCode::NONE, -1));
        producer.write_offset(group, 4).await;
        producer.commit().await;
        assert_eq!(reader.stable_group_offset(group).await, 4);

        producer.write_offset(group, 5).await;
        assert_eq!(reader.group_offset(group, true).await, UNSTABLE);
        assert_eq!(reader.group_offset(group, false).await, (ErrorCode::NONE, 4));
        producer.abort().await;
        assert_eq!(reader.stable_group_offset(group).await, 4);

        // The producer dies, and its successor releases the offset.
        producer.write_offset(group, 6).await;
        TransactionalProducer::start(&nodes, group, versions).await;
        assert_eq!(reader.stable_group_offset(group).await, 4);
    }

    let mut producer = TransactionalProducer::start(&nodes, "unregistered", V1).await;
    assert_eq!(producer.send_offset("v1", "", -1, 7).await, ErrorCode::TRANSACTION_ABORTABLE);
    assert_eq!(reader.group_offset("v1", true).await, (ErrorCode::NONE, 4));

    // The producer dies, and nobody replaces it.
    let mut producer = TransactionalProducer::connect(&nodes, "dead", V2).await;
    producer.timeout_ms = 500;
    assert_eq!(producer.init().await, ErrorCode::NONE);
    // On a slow machine, the timeout can come before the offset is stored.
    let sent = producer.send_offset("v2", "", -1, 8).await;
    assert!([ErrorCode::NONE, ErrorCode::INVALID_PRODUCER_EPOCH].contains(&sent), "{sent:?}");
    assert_eq!(reader.stable_group_offset("v2").await, 4);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_negative_offset_replaces_the_offset_only_if_its_transaction_commits() {
    let (cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "id", V2).await;
    for negative in [-1, -2, -1001] {
        producer.write_offset("g", 3).await;
        producer.commit().await;
        producer.write_offset("g", negative).await;
        producer.abort().await;
        assert_eq!(producer.session.stable_group_offset("g").await, 3);
        producer.write_offset("g", negative).await;
        producer.commit().await;
        assert_eq!(producer.session.stable_group_offset("g").await, negative);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_checked_only_if_the_request_names_one() {
    let (cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "id", V2).await;
    let protocol = api::join_group::RequestProtocol { name: "range".into(), ..Default::default() };
    let join = api::join_group::Request {
        group_id: "classic".to_owned(),
        session_timeout_ms: 120_000,
        rebalance_timeout_ms: 120_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let (code, classic) = producer.session.call(3, &join, |it| it.error_code).await;
    assert_eq!(code, ErrorCode::NONE);
    let sync = api::sync_group::Request {
        group_id: "classic".to_owned(),
        generation_id: classic.generation_id,
        member_id: classic.member_id.clone(),
        ..Default::default()
    };
    let early = producer.send_offset("classic", &sync.member_id, sync.generation_id, 1).await;
    assert_eq!(early, ErrorCode::ILLEGAL_GENERATION, "the member has no partitions yet");
    assert_eq!(producer.session.call(3, &sync, |it| it.error_code).await.0, ErrorCode::NONE);
    let heartbeat = api::consumer_group_heartbeat::Request {
        group_id: "consumer".to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: 120_000,
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let (code, consumer) = producer.session.call(1, &heartbeat, |it| it.error_code).await;
    assert_eq!(code, ErrorCode::NONE);

    for (group, member, generation) in [
        ("classic", classic.member_id.as_str(), classic.generation_id),
        ("consumer", "m", consumer.member_epoch),
    ] {
        for (offset, sender, code) in [
            // KafkaJS names no member.
            (1, ("", -1), ErrorCode::NONE),
            (2, (member, generation), ErrorCode::NONE),
            (3, (member, generation + 1), ErrorCode::ILLEGAL_GENERATION),
            (4, ("stranger", generation), ErrorCode::UNKNOWN_MEMBER_ID),
        ] {
            let (member_id, generation_id) = sender;
            let answer = producer.send_offset(group, member_id, generation_id, offset).await;
            assert_eq!(answer, code, "{group}: {sender:?}");
        }
        producer.commit().await;
        assert_eq!(producer.session.stable_group_offset(group).await, 2);
    }
    cluster.stop().await;
}
