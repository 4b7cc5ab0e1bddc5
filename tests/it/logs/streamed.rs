//! A Kafka consumer's backlog is read while its response is sent. The response stays incomplete if
//! the log no longer has what it has announced.

use super::reads::{append, traffic, uncached};
use crate::harness::Cluster;
use crate::kafka::{Connection, FETCH, fetch_request};
use protocol::batch::RecordBatch;
use protocol::kafka::ErrorCode;
use protocol::kafka::fetch::Request;
use serde_json::json;
use std::os::unix::fs::FileExt;

/// Returns a value of `bytes` that starts with its offset.
fn value(offset: usize, bytes: usize) -> String {
    format!("<{offset:04}>{}", "x".repeat(bytes - 6))
}

/// Starts a node whose topic has a batch for each of `sizes`.
async fn start(sizes: &[usize]) -> (Cluster, Connection) {
    let cluster = Cluster::start(uncached(1)).await;
    let config = json!({ "segment.bytes": "3000000", "flush.policy": "os" });
    cluster.http(0).create_topic("t", json!({ "partitions": 1, "config": config })).await;
    cluster.wait_until_healthy().await;
    let mut connection = Connection::connect(&cluster.nodes[0].kafka).await;
    for (offset, bytes) in sizes.iter().enumerate() {
        append(&mut connection, "t", 0, &[&value(offset, *bytes)]).await;
    }
    (cluster, connection)
}

fn request(offset: usize, max_bytes: i32) -> Request {
    let mut request = Request { max_bytes, ..fetch_request(offset.try_into().unwrap(), 0) };
    request.topics[0].partitions[0].partition_max_bytes = max_bytes;
    request
}

async fn fetch(connection: &mut Connection, offset: usize, max_bytes: i32) -> Vec<RecordBatch> {
    let response = connection.call(FETCH, &request(offset, max_bytes)).await;
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.error_code, 0);
    RecordBatch::split_stored(data.records.chunks.concat().into()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_batch_arrives_whole_and_once_from_any_offset_and_with_any_limit() {
    let cycle = [10, 9000, 20_000, 150, 70_000, 30_000, 400_000, 5000, 16_000, 16_000, 16_000];
    let sizes: Vec<usize> = cycle.into_iter().cycle().take(130).collect();
    let (_cluster, mut connection) = start(&sizes).await;
    for (first, max_bytes) in [(0, 1 << 20), (3, 200_000), (6, 1), (9, 50 << 20), (0, 50 << 20)] {
        let mut offset = first;
        while offset < sizes.len() {
            let batches = fetch(&mut connection, offset, max_bytes).await;
            let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
            assert!(batches.len() == 1 || (1..=max_bytes.try_into().unwrap()).contains(&bytes));
            for batch in batches {
                // A record ends with the number of its headers.
                let end = format!("{}\0", value(offset, sizes[offset]));
                assert!(batch.bytes().ends_with(end.as_bytes()), "offset {offset}");
                offset += 1;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_stays_incomplete_if_its_records_are_removed_while_it_is_sent() {
    // The buffers of the sockets cannot hold that much.
    let (cluster, mut connection) = start(&[500_000; 32]).await;
    connection.send(FETCH, &request(0, 50 << 20)).await;
    let length = connection.receive_length().await;
    assert!(length > 16_000_000, "{length} bytes");
    let trim = "POST /v1/topics/t/partitions/0/trim?accept_loss=true";
    cluster.http(0).call(trim, &json!({ "offset": 32 })).await;
    assert!(connection.receive_up_to(length).await.len() < length);
    assert!(traffic(&cluster, "t", "records").await < 32);

    let mut connection = Connection::connect(&cluster.nodes[0].kafka).await;
    let retry = connection.call(FETCH, &request(0, 50 << 20)).await;
    assert_eq!(retry.responses[0].partitions[0].error_code, ErrorCode::OFFSET_OUT_OF_RANGE.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_byte_is_never_sent_and_the_retry_gets_the_batches_before_it() {
    let (cluster, mut connection) = start(&[100_000; 12]).await;
    for group in std::fs::read_dir(cluster.nodes[0].data.join("segments")).unwrap() {
        for file in std::fs::read_dir(group.unwrap().path()).unwrap() {
            let path = file.unwrap().path();
            let bytes = std::fs::read(&path).unwrap();
            if let Some(position) = bytes.windows(6).position(|window| window == b"<0007>") {
                let file = std::fs::File::options().write(true).open(path).unwrap();
                file.write_all_at(b"damaged", position as u64 + 100).unwrap();
            }
        }
    }
    connection.send(FETCH, &request(0, 1 << 20)).await;
    let length = connection.receive_length().await;
    let sent = connection.receive_up_to(length).await;
    assert!(!sent.windows(7).any(|window| window == b"damaged"));

    let mut connection = Connection::connect(&cluster.nodes[0].kafka).await;
    assert_eq!(fetch(&mut connection, 0, 1 << 20).await.len(), 7);
}
