//! The settings, offsets, listing and deletion of share groups.

use super::consumer::{GROUP, ShareConsumer};
use super::start_with_share_consumer;
use crate::harness::broker::{create_topic, produce, topic_partition};
use crate::harness::embedded::Cluster;
use protocol::kafka::{
    self as api, ErrorCode, alter_share_group_offsets as alter,
    delete_share_group_offsets as delete,
};

/// Returns the names and states of the groups of one type.
async fn list_groups(admin: &mut ShareConsumer, kind: &str) -> Vec<String> {
    let request =
        api::list_groups::Request { types_filter: vec![kind.into()], ..Default::default() };
    let groups = admin.connection.call(5, &request).await.groups;
    groups.iter().map(|it| format!("{} {}", it.group_id, it.group_state)).collect()
}

async fn announces_share_groups(admin: &mut ShareConsumer) -> bool {
    let request = api::api_versions::Request {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let features = admin.connection.call(4, &request).await.finalized_features.unwrap();
    features.iter().any(|it| it.name == "share.version" && it.max_version_level == 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_can_be_configured_before_its_first_member() {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    produce(cluster.broker(0), &topic_partition("t", 0), &["a"]).await;
    let mut admin = ShareConsumer::connect(&cluster, 0, "m").await;
    assert!(announces_share_groups(&mut admin).await);
    let reset = "share.auto.offset.reset";
    for (name, value) in [(reset, "soon"), ("unknown", "1"), ("consumer.session.timeout.ms", "1")] {
        assert_eq!(admin.set(name, value).await, ErrorCode::INVALID_CONFIG, "{name}");
    }
    assert_eq!(list_groups(&mut admin, "share").await, [""; 0]);
    assert_eq!(admin.connection.setting(GROUP, "q", reset).await.unwrap(), "earliest");

    assert_eq!(admin.set(reset, "latest").await, ErrorCode::NONE);
    assert_eq!(admin.connection.setting(GROUP, "q", reset).await.unwrap(), "latest");
    assert_eq!(list_groups(&mut admin, "share").await, ["q Empty"]);
    let request = api::list_config_resources::Request { resource_types: vec![GROUP] };
    assert_eq!(admin.connection.call(1, &request).await.config_resources[0].resource_name, "q");

    for (group, expected) in [("q", (1, 0)), ("default", (0, 1))] {
        admin.group = group.into();
        assert_eq!(admin.heartbeat(0, Some(&["t"])).await.error_code, 0);
        assert_eq!(admin.offsets().await, [expected]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_group_without_members_is_reset_or_deleted() {
    let (cluster, mut admin) = start_with_share_consumer(1, &["a", "b", "c"]).await;
    assert_eq!(admin.take(10).await, "a1 b1 c1");
    let partitions =
        [0, 7].map(|partition_index| alter::RequestPartition { partition_index, start_offset: 2 });
    let topics =
        vec![alter::RequestTopic { topic_name: "t".into(), partitions: partitions.into() }];
    let reset = alter::Request { group_id: "q".into(), topics };
    let topics = vec![delete::RequestTopic { topic_name: "t".into() }];
    let unsubscribe = delete::Request { group_id: "q".into(), topics };
    let remove = api::delete_groups::Request { groups_names: vec!["q".into()] };

    let non_empty = ErrorCode::NON_EMPTY_GROUP.0;
    assert_eq!(admin.connection.call(0, &reset).await.error_code, non_empty);
    assert_eq!(admin.connection.call(0, &unsubscribe).await.error_code, non_empty);
    assert_eq!(admin.connection.call(2, &remove).await.results[0].error_code, non_empty);
    assert_eq!(list_groups(&mut admin, "Share").await, ["q Stable"]);
    assert_eq!(list_groups(&mut admin, "consumer").await, [""; 0]);

    assert_eq!(admin.heartbeat(-1, None).await.member_epoch, -1);
    let rows = admin.connection.call(0, &reset).await.responses.remove(0).partitions;
    assert_eq!(
        [rows[0].error_code, rows[1].error_code],
        [0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0]
    );
    assert_eq!(admin.take(10).await, "c1");
    assert_eq!(admin.connection.call(0, &unsubscribe).await.responses[0].error_code, 0);
    assert_eq!(admin.offsets().await, []);
    assert_eq!(admin.connection.call(2, &remove).await.results[0].error_code, 0);
    let not_found = ErrorCode::GROUP_ID_NOT_FOUND.0;
    assert_eq!(admin.describe().await.error_code, not_found);
    assert_eq!(admin.connection.call(0, &unsubscribe).await.error_code, not_found);
    cluster.stop().await;
}
