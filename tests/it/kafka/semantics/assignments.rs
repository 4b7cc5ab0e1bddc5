//! Manual replica assignments in `CreateTopics`, `CreatePartitions` and the REST Proxy v3 API.

use crate::harness::embedded::Cluster;
use crate::kafka::Connection;
use protocol::kafka::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use protocol::kafka::{ErrorCode, create_partitions};
use reqwest::Method;
use serde_json::json;

fn topic_with_assignment(name: &str, partitions: &[(i32, &[i32])]) -> CreatableTopic {
    let row = |(partition_index, brokers): &(i32, &[i32])| CreatableReplicaAssignment {
        partition_index: *partition_index,
        broker_ids: brokers.to_vec(),
    };
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: partitions.iter().map(row).collect(),
        configs: Vec::new(),
    }
}

async fn add_partitions(kafka: &mut Connection, count: i32, partitions: &[&[i32]]) -> ErrorCode {
    let row = |brokers: &&[i32]| create_partitions::Assignment { broker_ids: brokers.to_vec() };
    let assignments = Some(partitions.iter().map(row).collect());
    let topics = vec![create_partitions::Topic { name: "t".to_owned(), count, assignments }];
    let request = create_partitions::Request { topics, timeout_ms: 60_000, validate_only: false };
    ErrorCode(kafka.call(3, &request).await.results[0].error_code)
}

async fn replicas_in_metadata(kafka: &mut Connection, topic: &str) -> Vec<Vec<i32>> {
    kafka.partitions(topic).await.into_iter().map(|partition| partition.replica_nodes).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_placed_according_to_a_valid_assignment() {
    let cluster = Cluster::start(3).await;
    let mut kafka = Connection::to_node(&cluster, 1).await;
    type Assignment<'a> = &'a [(i32, &'a [i32])];
    let invalid: [(Assignment<'_>, &str); 8] = [
        (&[(0, &[1, 2])], "1, 3 and 5 are allowed"),
        (&[(0, &[])], "has 0 replicas"),
        (&[(0, &[1, 2, 2])], "broker 2 twice"),
        (&[(0, &[7])], "broker 7"),
        (&[(0, &[-1])], "broker -1"),
        (&[(0, &[1]), (1, &[1, 2, 3])], "replication factor is 1"),
        (&[(0, &[1]), (2, &[1])], "from 0 to 1 once"),
        (&[(0, &[1]), (0, &[2])], "from 0 to 1 once"),
    ];
    for (partitions, reason) in invalid {
        let created = kafka.create_topic(topic_with_assignment("t", partitions)).await;
        let message = created.error_message.unwrap();
        assert_eq!(created.error_code, ErrorCode::INVALID_REPLICA_ASSIGNMENT.0, "{message}");
        assert!(message.contains(reason), "{message}");
    }

    let created =
        kafka.create_topic(topic_with_assignment("t", &[(1, &[2, 1, 3]), (0, &[3, 2, 1])])).await;
    assert_eq!((created.error_code, created.num_partitions, created.replication_factor), (0, 2, 3));
    assert_eq!(add_partitions(&mut kafka, 3, &[&[1]]).await, ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    assert_eq!(
        add_partitions(&mut kafka, 4, &[&[3, 1, 2]]).await,
        ErrorCode::INVALID_REPLICA_ASSIGNMENT
    );
    assert_eq!(add_partitions(&mut kafka, 3, &[&[3, 1, 2]]).await, ErrorCode::NONE);
    assert_eq!(replicas_in_metadata(&mut kafka, "t").await, [[3, 2, 1], [2, 1, 3], [3, 1, 2]]);

    let http = cluster.client(2);
    let path = format!("/v3/clusters/{}/topics", cluster.broker(0).cluster().view().cluster_id);
    let rows =
        json!([{ "partition_id": 0, "broker_ids": [2] }, { "partition_id": 1, "broker_ids": [2] }]);
    for (partitions, status) in [(Some(3), 400), (None, 201)] {
        let body = json!({ "topic_name": "rest", "partitions_count": partitions, "replicas_assignments": rows });
        assert_eq!(
            http.request(Method::POST, &path).json(&body).send().await.unwrap().status(),
            status
        );
    }
    assert_eq!(replicas_in_metadata(&mut kafka, "rest").await, [[2], [2]]);
    assert_eq!(http.produce("rest", &["v"]).await.status(), 200);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assignment_respects_the_replica_limit() {
    let cluster = Cluster::start_with(1, |config| {
        config.replicas_max = 1;
    })
    .await;
    let mut kafka = Connection::to_node(&cluster, 0).await;
    let created = kafka.create_topic(topic_with_assignment("t", &[(0, &[1]), (1, &[1])])).await;
    let message = created.error_message.unwrap();
    assert!(message.contains("replicas-max is 1"), "{message}");
    cluster.stop().await;
}
