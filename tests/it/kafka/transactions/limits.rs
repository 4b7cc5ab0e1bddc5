//! A partition at its limit of open transactions.

use super::producer::{TransactionalProducer, V1, V2};
use super::start_with_topics;
use crate::harness::records::record;
use crate::kafka::Connection;
use futures::future::join_all;
use protocol::kafka::{self as api, ErrorCode};
use server_core::partition::OPEN_TRANSACTIONS_MAX;

/// The number of connections that open transactions concurrently.
const CONNECTIONS: usize = 16;

#[tokio::test(flavor = "multi_thread")]
async fn a_full_partition_rejects_new_transactions_until_one_ends_and_keeps_their_order() {
    let (cluster, nodes) = start_with_topics(&["t"], |_| {}).await;
    let fill = async |connection: usize| {
        let mut producer = TransactionalProducer::start(&nodes, &connection.to_string(), V2).await;
        for number in 0..OPEN_TRANSACTIONS_MAX / CONNECTIONS {
            producer.id = format!("{connection}-{number}");
            producer.producer_id = -1;
            producer.epoch = -1;
            assert_eq!(producer.init().await, ErrorCode::NONE);
            producer.write("t", "open").await;
        }
        producer
    };
    let mut open = join_all((0..CONNECTIONS).map(fill)).await.remove(0);

    let mut late = TransactionalProducer::start(&nodes, "late", V1).await;
    assert_eq!(late.add(&["t"]).await, [ErrorCode::NONE]);
    let first = late.produce_request("t", record("first"));
    late.sequences.insert("t".to_owned(), 1);
    let second = late.produce_request("t", record("second"));
    let mut connection = Connection::connect(&nodes[0]).await;
    let mut send = async |request: &api::produce::Request| {
        connection.call(V1.produce, request).await.responses.remove(0).partition_responses.remove(0)
    };
    let rejected = send(&first).await;
    assert_eq!(ErrorCode(rejected.error_code), ErrorCode::REQUEST_TIMED_OUT);
    assert!(rejected.error_message.unwrap().contains("limit of 1024 open transactions"));

    open.write("t", "an open transaction can still write").await;
    open.commit().await;
    open.session.wait_for_state(&open.id, "CompleteCommit").await;
    assert_eq!(send(&second).await.error_code, rejected.error_code, "it must follow the first");
    let offset = late.send(&first).await.unwrap();
    assert_eq!(late.send(&second).await, Ok(offset + 1));
    late.commit().await;
    cluster.stop().await;
}
