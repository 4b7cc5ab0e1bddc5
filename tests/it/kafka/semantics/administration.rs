//! The broker and group settings that Kafka's tools read, and requests with conflicting entries.

use super::requests::creatable_topic;
use crate::harness::broker::{
    Member, create_topic, join_request, produce, topic_partition, topics,
};
use crate::harness::embedded::{Cluster, eventually};
use crate::kafka::Connection;
use protocol::kafka::{self as api, ErrorCode};
use std::time::Duration;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

async fn start_and_connect() -> (Cluster, Connection) {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    let kafka = Connection::to_node(&cluster, 0).await;
    (cluster, kafka)
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_groups_and_topics_have_settings() {
    let (cluster, mut kafka) = start_and_connect().await;
    let address = cluster.servers[0].as_ref().unwrap().kafka_addresses()[0];
    let listeners = kafka.setting(BROKER, "1", "advertised.listeners").await;
    assert_eq!(listeners, Some(format!("DEFAULT://{address}")));
    let timeout = kafka.setting(GROUP, "g", "consumer.session.timeout.ms").await;
    assert_eq!(timeout.as_deref(), Some("45000"));

    for (version, resource_types, error, expected) in [
        (1, vec![], ErrorCode::NONE, vec![(BROKER, "1"), (TOPIC, "t")]),
        (1, vec![TOPIC, GROUP], ErrorCode::NONE, vec![(TOPIC, "t")]),
        (1, vec![77], ErrorCode::UNSUPPORTED_VERSION, vec![]),
        (0, vec![], ErrorCode::NONE, vec![]),
    ] {
        let response =
            kafka.call(version, &api::list_config_resources::Request { resource_types }).await;
        let resources = response.config_resources.iter();
        let listed: Vec<_> = resources.map(|it| (it.resource_type, &*it.resource_name)).collect();
        assert_eq!((ErrorCode(response.error_code), listed), (error, expected));
    }

    let topics = vec![creatable_topic("new", &[("retention.ms", "+5")])];
    let request = api::create_topics::Request { topics, validate_only: true, ..Default::default() };
    let configs = kafka.call(7, &request).await.topics.remove(0).configs.unwrap();
    assert!(
        configs.iter().any(|it| it.name == "retention.ms" && it.value.as_deref() == Some("+5"))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_can_be_assigned_only_to_the_one_log_directory() {
    use api::alter_replica_log_dirs::{Dir, DirTopic, Request};
    let (cluster, mut kafka) = start_and_connect().await;
    let described = kafka.call(4, &api::describe_log_dirs::Request::default()).await;
    let log_dir = described.results[0].log_dir.as_str();
    for (path, partition, error) in [
        (log_dir, 0, ErrorCode::NONE),
        (log_dir, 1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        ("/other", 0, ErrorCode::LOG_DIR_NOT_FOUND),
    ] {
        let topics = vec![DirTopic { name: "t".to_owned(), partitions: vec![partition] }];
        let response =
            kafka.call(2, &Request { dirs: vec![Dir { path: path.to_owned(), topics }] }).await;
        assert_eq!(ErrorCode(response.results[0].partitions[0].error_code), error);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_lists_a_topic_twice_changes_nothing() {
    let (cluster, mut kafka) = start_and_connect().await;
    let request =
        api::delete_topics::Request { topic_names: vec!["t".to_owned(); 2], ..Default::default() };
    let deleted = kafka.call(5, &request).await.responses;
    assert_eq!(
        deleted.iter().map(|it| it.error_code).collect::<Vec<_>>(),
        [ErrorCode::INVALID_REQUEST.0]
    );

    let mut request = api::alter_configs::Request::default();
    for value in ["1", "2"] {
        let mut resource = api::alter_configs::Resource {
            resource_type: TOPIC,
            resource_name: "t".to_owned(),
            configs: vec![api::alter_configs::AlterableConfig::default()],
        };
        resource.configs[0].name = "retention.ms".to_owned();
        resource.configs[0].value = Some(value.to_owned());
        request.resources.push(resource);
    }
    let altered = kafka.call(2, &request).await.responses;
    assert!(altered.iter().all(|it| it.error_code == ErrorCode::INVALID_REQUEST.0));
    assert_eq!(kafka.setting(TOPIC, "t", "retention.ms").await.as_deref(), Some("604800000"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_consumer_group_works_in_a_cluster_at_its_replica_limit() {
    let cluster = Cluster::start_with(1, |config| config.replicas_max = 2).await;
    let broker = cluster.broker(0);
    create_topic(broker, "t", 2).await;
    produce(broker, &topic_partition("t", 0), &["v"]).await;
    let mut member = Member::join(broker, join_request("g", topics(&["t"]))).await;
    let polled = eventually("the member reads", async || {
        member.try_poll(Duration::from_millis(100)).await.ok().filter(|polled| !polled.is_empty())
    })
    .await;
    assert_eq!(polled, [(topic_partition("t", 0), "v".to_owned())]);
    cluster.stop().await;
}
