//! Empty groups and unused offsets are removed, and never keep a new group out.

use super::members::{Classic, strings};
use crate::consumers::{Member, at, commit, committed, create, group, joining, topics};
use crate::http::cluster::{Cluster, eventually};
use crate::kafka::Connection;
use futures::{StreamExt, stream};
use server::coordinator::Committer;
use server::coordinator::limits::GROUPS_MAX;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn empty_groups_are_evicted_to_admit_new_ones() {
    let cluster = Cluster::start_with(1, |config| config.coordinators = 1).await;
    let broker = cluster.broker(0);
    create(broker, "t", 1).await;
    commit(broker, &group("kept"), Committer::Nobody, &at("t", 0), 0).await.unwrap();
    let visit = async |number: usize| {
        Member::join(broker, joining(&format!("g{number}"), topics(&[]))).await.leave().await;
    };
    stream::iter(0..GROUPS_MAX + 100).for_each_concurrent(50, &visit).await;

    // Classic groups are stored later, by `SyncGroup`. One of these finds the coordinator full again.
    for number in 0..20 {
        let mut member =
            Classic::new(Connection::to(&cluster, 0).await, &format!("c{number}"), &[]);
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
        create(broker, topic, 1).await;
        for name in ["classic", "native", "unused"] {
            commit(broker, &group(name), Committer::Nobody, &at(topic, 0), 0).await.unwrap();
        }
    }
    let mut classic =
        Classic::new(Connection::to(&cluster, 0).await, "classic", &strings(&["read"]));
    classic.join().await;
    assert_eq!(classic.sync(&[]).await.error_code, 0);
    let mut native = joining("native", topics(&["read"]));
    native.session_timeout = Some(Duration::from_mins(10));
    Member::join(broker, native).await;

    let change = cluster.client(0).ask(reqwest::Method::PATCH, "/v1/cluster/config");
    let change = change.json(&serde_json::json!({"offset-retention-ms": "1000"}));
    change.send().await.unwrap().error_for_status().unwrap();
    for name in ["classic", "native"] {
        let kept = eventually("an offset expires", async || {
            Some(committed(broker, name).await).filter(|offsets| offsets.len() < 2)
        })
        .await;
        assert_eq!(kept.into_keys().collect::<Vec<_>>(), [("read".to_owned(), 0)]);
    }
    eventually("the group without members is removed", async || {
        (broker.groups().list().await.unwrap().len() == 2).then_some(())
    })
    .await;
    cluster.stop().await;
}
