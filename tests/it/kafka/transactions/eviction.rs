//! Open transactions in a partition that has more producers than its table holds.

use super::producer::{TransactionalProducer, V1};
use super::start_with_topics;
use crate::harness::records::record;
use crate::kafka::{Connection, PRODUCE, produce_request};
use futures::future::join_all;
use protocol::batch::{Compression, RecordBatch};
use protocol::kafka::ErrorCode;

/// The number of producers in the table of a partition.
const PRODUCERS_MAX: i64 = 16_384;
/// The number of concurrent writers, which share their flushes.
const CONNECTIONS: usize = 64;

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_with_an_open_transaction_is_not_evicted() {
    let (cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let mut producer = TransactionalProducer::start(&nodes, "id", V1).await;
    assert_eq!(producer.add(&["t"]).await, [ErrorCode::NONE]);
    let request = producer.produce_request("t", record("once"));
    assert_eq!(producer.send(&request).await, Ok(0));
    let mut connection = Connection::connect(&nodes[0]).await;
    assert_eq!(send_first_batch(&mut connection, 0).await, 1);

    let address = &nodes[0];
    let writers = (1..=PRODUCERS_MAX).take(CONNECTIONS).map(|first| async move {
        let mut connection = Connection::connect(address).await;
        for id in (first..=PRODUCERS_MAX).step_by(CONNECTIONS) {
            send_first_batch(&mut connection, id).await;
        }
    });
    join_all(writers).await;

    assert_eq!(send_first_batch(&mut connection, 0).await, 1, "an evicted producer is archived");
    assert_eq!(producer.send(&request).await, Ok(0));
    // Only the producer table detects a sequence gap, so a rejection shows that this producer was
    // not evicted.
    producer.sequences.insert("t".to_owned(), 2);
    let after_gap = producer.produce_request("t", record("next"));
    assert!(producer.send(&after_gap).await.is_err(), "a gap is accepted");
    producer.commit().await;
    cluster.stop().await;
}

/// Sends the batch with sequence number 0 of an idempotent producer, and returns its offset.
async fn send_first_batch(connection: &mut Connection, producer_id: i64) -> i64 {
    let batch = RecordBatch::build(&[record("other")], Compression::None);
    let mut request = produce_request("t", &["replaced"]);
    request.topic_data[0].partition_data[0].records =
        Some(batch.with_producer(producer_id, 0, 0).into_bytes());
    let response = connection.call(PRODUCE, &request).await;
    let result = &response.responses[0].partition_responses[0];
    assert_eq!(ErrorCode(result.error_code), ErrorCode::NONE);
    result.base_offset
}
