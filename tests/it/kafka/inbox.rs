//! Pipelined produce requests with small batches for many partitions, as a producer with keys sends
//! them.

use super::{Connection, produce_request};
use crate::harness::embedded::{Cluster, eventually, stable_leaders};
use crate::harness::http::metric_value;
use crate::harness::records::batch_of;
use protocol::kafka::produce::{PartitionProduceData, Request};
use protocol::kafka::{ErrorCode, init_producer_id};
use serde_json::json;

const VERSION: i16 = 9;

/// An idempotent producer of single records for the partitions that the first node leads.
pub struct KeyedProducer {
    connection: Connection,
    id: i64,
    pub partitions: Vec<i32>,
    /// The number of records that each partition was sent, and that it has acknowledged.
    sent: i32,
    acknowledged: i64,
}

impl KeyedProducer {
    /// Creates the topic `t`, and writes a first record to each partition.
    pub async fn start(cluster: &Cluster, partitions: usize) -> Self {
        let client = cluster.client(0);
        client.create_topic("t", json!({ "partitions": partitions })).await;
        let led = eventually("the first node leads its share", async || {
            let topic = client.json("/v1/topics/t").await;
            let all = topic["partitions"].as_array().unwrap().iter().zip(0..);
            let led: Vec<i32> = all.filter(|(it, _)| it["leader"] == 1).map(|(_, at)| at).collect();
            (led.len() >= partitions / 3).then_some(led)
        });
        let partitions = led.await;
        let mut connection = Connection::to_node(cluster, 0).await;
        let init =
            init_producer_id::Request { producer_id: -1, producer_epoch: -1, ..Default::default() };
        let id = connection.call(4, &init).await.producer_id;
        let mut producer = Self { connection, id, partitions, sent: 0, acknowledged: 0 };
        let first = producer.request(1);
        producer.pipeline(&[first]).await;
        producer
    }

    /// Returns the next request, with `batches` batches for each partition.
    pub fn request(&mut self, batches: i32) -> Request {
        let mut request = produce_request("t", &["replaced"]);
        let sequences = self.sent..self.sent + batches;
        self.sent = sequences.end;
        let data = sequences.flat_map(|sequence| {
            let batch = batch_of(&["record"]).with_producer(self.id, 0, sequence).into_bytes();
            let data = move |index: &i32| PartitionProduceData {
                index: *index,
                records: Some(batch.clone()),
            };
            self.partitions.iter().map(data)
        });
        request.topic_data[0].partition_data = data.collect();
        request
    }

    /// Sends all requests before it reads a response, and checks every offset.
    pub async fn pipeline(&mut self, requests: &[Request]) {
        for request in requests {
            self.connection.send(VERSION, request).await;
        }
        for _ in requests {
            let (_, response) = self.connection.receive::<Request>(VERSION).await;
            for batches in response.responses[0].partition_responses.chunks(self.partitions.len()) {
                for (batch, partition) in batches.iter().zip(&self.partitions) {
                    assert_eq!(
                        (batch.index, ErrorCode(batch.error_code), batch.base_offset),
                        (*partition, ErrorCode::NONE, self.acknowledged),
                        "the batches are out of order"
                    );
                }
                self.acknowledged += 1;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_share_rounds_and_waves_keep_the_order_of_their_requests() {
    let cluster = Cluster::start_with(3, stable_leaders).await;
    let mut producer = KeyedProducer::start(&cluster, 36).await;
    // Force pacing, because on a loaded machine slow round trips widen the replication window, and
    // the leader then holds no batch back.
    cluster.broker(0).force_pacing();
    let paced = async || {
        metric_value(&cluster.client(0).metrics().await, "ottla_raft_proposals_paced_total")
    };
    let paced_before = paced().await;
    for _ in 0..5 {
        let requests = [1, 3, 1, 1, 2].map(|batches| producer.request(batches));
        producer.pipeline(&requests).await;
    }
    assert!(paced().await > paced_before);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_producer_cannot_take_the_id_of_an_idempotency_key() {
    let cluster = Cluster::start(1).await;
    let mut producer = KeyedProducer::start(&cluster, 3).await;
    producer.id = server_core::producers::ProducerId::one_shot(b"order-17").get();
    let request = producer.request(1);
    let response = producer.connection.call(VERSION, &request).await;
    assert_eq!(
        ErrorCode(response.responses[0].partition_responses[0].error_code),
        ErrorCode::INVALID_RECORD
    );
    cluster.stop().await;
}
