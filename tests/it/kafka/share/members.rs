//! Membership in share groups, and their separation from consumer groups.

use super::consumer::ShareConsumer;
use super::start_with_share_consumer;
use crate::harness::broker::create_topic;
use crate::harness::embedded::{Cluster, eventually};
use protocol::kafka::{self as api, ErrorCode};
use reqwest::Method;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_member_gets_new_topics_and_expires_without_heartbeats() {
    let (cluster, mut member) = start_with_share_consumer(2, &["a"]).await;
    let response = member.heartbeat(1, Some(&["t", "later"])).await;
    let epoch = response.member_epoch;
    let assigned = response.assignment.0.unwrap().topic_partitions;
    assert_eq!((assigned.len(), &assigned[0].partitions[..]), (1, &[0, 1][..]));
    create_topic(cluster.broker(0), "later", 1).await;
    eventually("the new topic is assigned", async || {
        let assignment = member.heartbeat(epoch, None).await.assignment.0?;
        (assignment.topic_partitions.len() == 2).then_some(())
    })
    .await;
    let group = member.describe().await;
    assert_eq!((&*group.group_state, group.group_epoch), ("Stable", epoch));
    assert_eq!(group.members[0].subscribed_topic_names, ["later", "t"]);

    for (epoch, topics, expected) in [
        (epoch + 1, None, ErrorCode::FENCED_MEMBER_EPOCH),
        (-2, None, ErrorCode::INVALID_REQUEST),
        (0, None, ErrorCode::INVALID_REQUEST),
        (0, Some(&["t"; 101][..]), ErrorCode::INVALID_REQUEST),
    ] {
        assert_eq!(ErrorCode(member.heartbeat(epoch, topics).await.error_code), expected);
    }

    assert_eq!(member.set("share.heartbeat.interval.ms", "100").await, ErrorCode::NONE);
    assert_eq!(member.set("share.session.timeout.ms", "1000").await, ErrorCode::NONE);
    assert_eq!(member.heartbeat(epoch, None).await.heartbeat_interval_ms, 100);
    eventually("the member expires", async || {
        (member.describe().await.group_state == "Empty").then_some(())
    })
    .await;
    assert_eq!(member.heartbeat(epoch, None).await.error_code, ErrorCode::UNKNOWN_MEMBER_ID.0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_coordinator_takes_over_a_member_that_repeats_its_subscription() {
    let mut cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 1).await;
    let mut nodes = vec![0, 1, 2];
    let mut epoch = 0;
    for is_first in [true, false] {
        let response = eventually("a node coordinates the group", async || {
            nodes.rotate_left(1);
            let mut member = ShareConsumer::connect(&cluster, nodes[0], "m").await;
            member.try_heartbeat(epoch, Some(&["t"])).await
        })
        .await;
        assert!(response.error_code == 0 && response.member_epoch > epoch, "{response:?}");
        epoch = response.member_epoch;
        if is_first {
            cluster.stop_node(nodes.remove(0)).await;
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_coordinator_awaits_the_members_before_it_deletes_a_group() {
    let (mut cluster, mut member) = start_with_share_consumer(1, &["a"]).await;
    assert_eq!(member.set("share.session.timeout.ms", "600000").await, ErrorCode::NONE);
    assert_eq!(member.set("share.heartbeat.interval.ms", "60000").await, ErrorCode::NONE);
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    let mut member = ShareConsumer::connect(&cluster, 0, "m").await;
    let request = api::delete_groups::Request { groups_names: vec!["q".into()] };
    let retried = [ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_NOT_AVAILABLE];
    eventually("the coordinator awaits the members", async || {
        let code = ErrorCode(member.connection.call(2, &request).await.results[0].error_code);
        assert!(retried.contains(&code) || code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        (!retried.contains(&code)).then_some(())
    })
    .await;
    assert_eq!(member.heartbeat(1, Some(&["t"])).await.error_code, 0);
    let code = member.connection.call(2, &request).await.results[0].error_code;
    assert_eq!(ErrorCode(code), ErrorCode::NON_EMPTY_GROUP);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_share_group_gets_the_defaults_of_the_cluster() {
    let (cluster, mut member) = start_with_share_consumer(1, &["a"]).await;
    let client = cluster.client(0);
    for (value, status) in [
        ("share.colour=red", 400),
        ("errors.deadletterqueue.topic.name=t", 400),
        ("group.share.record.lock.duration.ms=1m,share.auto.offset.reset=earliest", 200),
    ] {
        let change = json!({ "new-share-group-settings": value });
        let request = client.request(Method::PATCH, "/v1/cluster/config").json(&change);
        assert_eq!(request.send().await.unwrap().status(), status, "{value}");
    }
    member.group = "new".into();
    assert_eq!(member.heartbeat(0, Some(&["t"])).await.error_code, 0);
    assert_eq!(member.offsets().await, [(0, 1)]);
    assert_eq!(client.json("/v1/queues/new").await["config"]["lock_ms"], 60_000);
    assert_eq!(client.json("/v1/queues/q").await["config"]["lock_ms"], 30_000);

    // This request resets the settings that it omits.
    let resource = api::alter_configs::Resource {
        resource_type: 32,
        resource_name: "new".into(),
        configs: Vec::new(),
    };
    let request = api::alter_configs::Request { resources: vec![resource], validate_only: false };
    assert_eq!(member.connection.call(2, &request).await.responses[0].error_code, 0);
    assert_eq!(client.json("/v1/queues/new").await["config"]["lock_ms"], 60_000);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_belongs_to_either_a_queue_or_a_consumer_group() {
    let (cluster, mut member) = start_with_share_consumer(1, &["a"]).await;
    let kafka = &mut member.connection;
    let wrong_type = ErrorCode::GROUP_ID_NOT_FOUND;
    let classic = api::join_group::Request {
        group_id: "q".into(),
        session_timeout_ms: 30_000,
        protocol_type: "consumer".into(),
        protocols: vec![api::join_group::RequestProtocol {
            name: "range".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(kafka.call(0, &classic).await.error_code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL.0);
    let join = api::consumer_group_heartbeat::Request {
        group_id: "q".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(kafka.call(1, &join).await.error_code, wrong_type.0);
    let partitions = vec![api::offset_commit::RequestPartition::default()];
    let topics = vec![api::offset_commit::RequestTopic { name: "t".into(), partitions }];
    let commit = api::offset_commit::Request { group_id: "q".into(), topics, ..Default::default() };
    assert_eq!(kafka.call(9, &commit).await.topics[0].partitions[0].error_code, wrong_type.0);

    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 0}]});
    for (method, path, body) in [
        (Method::POST, "/v1/groups/q/members", &json!({"topics": ["t"]})),
        (Method::POST, "/consumers/q", &json!({})),
        (Method::PUT, "/v1/groups/q/offsets", &offsets),
    ] {
        let response = cluster.client(0).request(method, path).json(body).send().await.unwrap();
        assert_eq!(response.status(), 409, "{path}");
        assert!(response.text().await.unwrap().contains("q is a queue"), "{path}");
    }

    let create = cluster.client(0).request(Method::PUT, "/v1/groups/g/offsets").json(&offsets);
    create.send().await.unwrap().error_for_status().unwrap();
    member.group = "g".into();
    assert_eq!(member.heartbeat(0, Some(&["t"])).await.error_code, wrong_type.0);
    assert_eq!(member.set("share.delivery.count.limit", "3").await, wrong_type);
    cluster.stop().await;
}
