//! The minimum and maximum size of a fetch follow Kafka's rules.

use super::{Connection, FETCH, fetch_request};
use crate::harness::broker::{create_topic, produce, topic_partition};
use crate::harness::embedded::Cluster;

/// Longer than a test waits for any response.
const FOREVER_MS: i32 = 3_600_000;

/// Starts a node whose topic has five batches of a little more than 100 kB in each partition.
async fn start(partitions: u32) -> (Cluster, Connection) {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", partitions).await;
    let value = "x".repeat(100_000);
    for partition in 0..partitions {
        for _ in 0..5 {
            produce(cluster.broker(0), &topic_partition("t", partition), &[&value]).await;
        }
    }
    let connection = Connection::to_node(&cluster, 0).await;
    (cluster, connection)
}

/// Returns the number of batches that a fetch with these sizes gets from each partition.
async fn fetch(
    connection: &mut Connection,
    partitions: i32,
    [min_bytes, max_bytes, partition_max_bytes]: [i32; 3],
) -> Vec<usize> {
    let mut request = fetch_request(0, FOREVER_MS);
    (request.min_bytes, request.max_bytes) = (min_bytes, max_bytes);
    let template = request.topics[0].partitions.remove(0);
    for partition in 0..partitions {
        let mut wanted = template.clone();
        (wanted.partition, wanted.partition_max_bytes) = (partition, partition_max_bytes);
        request.topics[0].partitions.push(wanted);
    }
    let response = connection.call(FETCH, &request).await;
    let partitions = response.responses[0].partitions.iter();
    partitions.map(|partition| partition.records.chunks.concat().len() / 100_000).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_does_not_wait_for_a_minimum_that_whole_batches_cannot_reach() {
    let (cluster, mut connection) = start(2).await;
    for (partitions, sizes, expected) in [
        (1, [250_000, 1 << 20, 250_000], &[2][..]),
        (2, [500_000, 1 << 20, 250_000], &[2, 2]),
        (2, [900_000, 1 << 20, 250_000], &[2, 2]),
        (2, [900_000, 350_000, 1 << 20], &[3, 0]),
    ] {
        assert_eq!(fetch(&mut connection, partitions, sizes).await, expected, "{sizes:?}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_batch_of_a_response_exceeds_a_limit() {
    let (cluster, mut connection) = start(3).await;
    for (sizes, expected) in [
        ([1, 150_000, 1 << 20], [1, 0, 0]),
        ([1, 1 << 20, 1000], [1, 0, 0]),
        ([1, 1000, 1 << 20], [1, 0, 0]),
        ([1, 250_000, 150_000], [1, 1, 0]),
        ([1, 1 << 20, 150_000], [1, 1, 1]),
    ] {
        assert_eq!(fetch(&mut connection, 3, sizes).await, expected, "{sizes:?}");
    }
    cluster.stop().await;
}
