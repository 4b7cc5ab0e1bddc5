//! Restarting a static member causes no rebalance (KIP-345).

use super::members::{ClassicMember, Kip848Member, strings};
use crate::harness::broker::create_topic;
use crate::harness::embedded::{Cluster, eventually};
use crate::kafka::Connection;
use bytes::Bytes;
use protocol::kafka::ErrorCode;

/// Returns a new process of a static member. Its `user_data` stands for the generation and the
/// partitions that it owns.
async fn static_member(
    cluster: &Cluster,
    instance: &str,
    topics: &[&str],
    user_data: u8,
) -> ClassicMember {
    let mut member =
        ClassicMember::new(Connection::to_node(cluster, 0).await, "g", &strings(topics));
    member.request.group_instance_id = Some(instance.to_owned());
    for protocol in &mut member.request.protocols {
        let topics = &protocol.metadata[..protocol.metadata.len() - 4];
        protocol.metadata = [topics, &[0, 0, 0, 1, user_data]].concat().into();
    }
    member
}

async fn wait_for_rebalance(member: &mut ClassicMember) {
    eventually("the group rebalances", async || {
        (member.heartbeat().await == ErrorCode::REBALANCE_IN_PROGRESS).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_classic_member_keeps_its_assignment_unless_its_topics_change() {
    let cluster = Cluster::start(1).await;
    let mut leader = static_member(&cluster, "a", &["t"], 1).await;
    let mut follower = static_member(&cluster, "b", &["t"], 1).await;
    leader.join().await;
    tokio::join!(follower.join(), async {
        wait_for_rebalance(&mut leader).await;
        leader.join().await
    });
    let assignments = [(&leader, "for a"), (&follower, "for b")]
        .map(|(member, bytes)| (member.request.member_id.clone(), Bytes::from(bytes)));
    assert_eq!(leader.sync(&assignments).await.error_code, 0);

    let mut restarted = static_member(&cluster, "b", &["t"], 2).await;
    assert_eq!(restarted.join().await.generation_id, leader.generation);
    assert_eq!(restarted.sync(&[]).await.assignment, "for b");
    assert_eq!(follower.heartbeat().await, ErrorCode::FENCED_INSTANCE_ID);
    assert_eq!(leader.heartbeat().await, ErrorCode::NONE);

    let mut leader = static_member(&cluster, "a", &["t"], 2).await;
    let joined = leader.join().await;
    assert!(joined.skip_assignment && joined.leader == joined.member_id, "{joined:?}");
    assert_eq!(leader.sync(&[]).await.assignment, "for a");
    assert_eq!(restarted.heartbeat().await, ErrorCode::NONE);

    // A process that is replaced while it waits must stop. If it joined again, it would fence its
    // successor.
    let mut changed = static_member(&cluster, "b", &["t", "u"], 3).await;
    let mut successor = static_member(&cluster, "b", &["t", "u"], 4).await;
    let (fenced, ()) = tokio::join!(changed.join_once(), async {
        wait_for_rebalance(&mut leader).await;
        successor.connection.send(9, &successor.request).await;
    });
    assert_eq!(ErrorCode(fenced.error_code), ErrorCode::FENCED_INSTANCE_ID);
    drop((leader, successor));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_kip_848_member_keeps_its_partitions_and_the_group_its_epoch() {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", 2).await;
    let static_member = async |id: &str, instance: &str| {
        let mut member = Kip848Member::new(Connection::to_node(&cluster, 0).await, id, &["t"]);
        member.request.instance_id = Some(instance.to_owned());
        member
    };
    let mut first = static_member("a1", "a").await;
    let mut second = static_member("b1", "b").await;
    tokio::join!(first.heartbeat(), second.heartbeat());
    eventually("each member has one partition", async || {
        (tokio::join!(first.heartbeat(), second.heartbeat()) == (1, 1)).then_some(())
    })
    .await;
    let before = (first.request.member_epoch, first.request.topic_partitions.clone());

    first.request.member_epoch = -2;
    first.heartbeat().await;
    let mut restarted = static_member("a2", "a").await;
    restarted.heartbeat().await;
    assert_eq!((restarted.request.member_epoch, restarted.request.topic_partitions), before);
    let group = cluster.client(0).json("/v1/groups/g").await;
    assert_eq!((group["state"].as_str(), &group["generation"]), (Some("stable"), &before.0.into()));
    cluster.stop().await;
}
