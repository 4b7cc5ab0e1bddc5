//! Empty groups and unused offsets are removed, and never prevent the creation of a new group.

use super::members::{ClassicMember, strings};
use crate::harness::broker::{
    Member, commit, committed, create_topic, group, join_request, topic_partition, topics,
};
use crate::harness::embedded::{Cluster, eventually};
use crate::kafka::Connection;
use futures::{StreamExt, stream};
use server_core::coordinator::Committer;
use server_core::coordinator::limits::Capacity;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn empty_groups_are_evicted_to_admit_new_ones() {
    let cluster = Cluster::start_with(1, |config| {
        config.coordinators = 1;
    })
    .await;
    let broker = cluster.broker(0);
    create_topic(broker, "t", 1).await;
    commit(broker, &group("kept"), Committer::Nobody, &topic_partition("t", 0), 0).await.unwrap();
    let join_and_leave = async |number: usize| {
        Member::join(broker, join_request(&format!("g{number}"), topics(&[]))).await.leave().await;
    };
    stream::iter(0..Capacity::LARGE.groups + 100).for_each_concurrent(50, &join_and_leave).await;

    // A classic group is stored only at `SyncGroup`. One of these groups finds the coordinator full
    // again.
    for number in 0..20 {
        let mut member =
            ClassicMember::new(Connection::to_node(&cluster, 0).await, &format!("c{number}"), &[]);
        member.join().await;
        assert_eq!(member.sync(&[]).await.error_code, 0);
        member.leave().await;
    }
    assert_eq!(committed(broker, "kept").await.len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_group_keeps_only_the_offsets_of_its_topics() {
    let cluster = Cluster::start_with(1, |config| config.coordinators = 1).await;
    let broker = cluster.broker(0);
    for topic in ["read", "unread"] {
        create_topic(broker, topic, 1).await;
        for name in ["classic", "native", "unused"] {
            commit(broker, &group(name), Committer::Nobody, &topic_partition(topic, 0), 0)
                .await
                .unwrap();
        }
    }
    let mut classic =
        ClassicMember::new(Connection::to_node(&cluster, 0).await, "classic", &strings(&["read"]));
    classic.join().await;
    assert_eq!(classic.sync(&[]).await.error_code, 0);
    let mut native = join_request("native", topics(&["read"]));
    native.session_timeout = Some(Duration::from_mins(10));
    Member::join(broker, native).await;

    let change = cluster.client(0).request(reqwest::Method::PATCH, "/v1/cluster/config");
    let change = change.json(&serde_json::json!({"offset-retention-ms": "1000"}));
    change.send().await.unwrap().error_for_status().unwrap();
    for name in ["classic", "native"] {
        let remaining = eventually("an offset expires", async || {
            Some(committed(broker, name).await).filter(|offsets| offsets.len() < 2)
        })
        .await;
        assert_eq!(remaining.into_keys().collect::<Vec<_>>(), [("read".to_owned(), 0)]);
    }
    eventually("the group without members is removed", async || {
        (broker.groups().list().await.unwrap().len() == 2).then_some(())
    })
    .await;
    cluster.stop().await;
}
