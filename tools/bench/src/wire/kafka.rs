//! Produce and fetch requests over the Kafka protocol. Each request goes to the leader of its
//! partition.

use super::connection::Connection;
use bytes::Bytes;
use client::Acks;
use kafka_client::frame;
use protocol::TopicName;
use protocol::kafka::{Request, fetch, produce};
use std::io;
use std::time::Duration;

/// The latest API versions that identify topics by name.
const PRODUCE_VERSION: i16 = 12;
const FETCH_VERSION: i16 = 12;
const CLIENT_ID: &str = "ottla-bench";

/// Encodes a produce request with one batch for one partition.
pub(crate) fn encode_produce(
    topic: &TopicName,
    partition: u32,
    batch: Bytes,
    acks: Acks,
    timeout: Duration,
) -> Bytes {
    let partition =
        produce::PartitionProduceData { index: partition_index(partition), records: Some(batch) };
    let topic = produce::TopicProduceData {
        name: topic.to_string(),
        partition_data: vec![partition],
        ..Default::default()
    };
    let acks = match acks {
        Acks::None => 0,
        Acks::Leader => 1,
        Acks::Quorum => -1,
    };
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    frame::encode_request(
        PRODUCE_VERSION,
        0,
        CLIENT_ID,
        &produce::Request { acks, timeout_ms, topic_data: vec![topic], ..Default::default() },
    )
}

/// Authenticates a new connection with SASL/PLAIN.
pub(crate) async fn authenticate(
    mut connection: Connection,
    name: &str,
    password: &str,
) -> io::Result<Connection> {
    connection.kafka().log_in(CLIENT_ID, name, password).await?;
    Ok(connection)
}

/// Sends an encoded produce request and returns the response for its partition.
pub(crate) async fn send(
    mut connection: Connection,
    frame: Bytes,
) -> io::Result<(produce::PartitionProduceResponse, Connection)> {
    let response = connection.kafka().exchange(frame).await?;
    // The frame is sent again and again, so its correlation id says nothing.
    let (_correlation_id, mut response) =
        frame::decode_response::<produce::Request>(PRODUCE_VERSION, response)
            .map_err(io::Error::other)?;
    let partition = response.responses.pop().and_then(|mut topic| topic.partition_responses.pop());
    let partition = partition.ok_or_else(|| io::Error::other("the response has no partition"))?;
    Ok((partition, connection))
}

/// Reads batches of a partition.
pub(crate) async fn fetch(
    connection: Connection,
    topic: &TopicName,
    partition: u32,
    offset: u64,
    bytes_max: u64,
    wait: Duration,
) -> io::Result<(fetch::PartitionData, Connection)> {
    let bytes_max = i32::try_from(bytes_max).unwrap_or(i32::MAX);
    let partition = fetch::Partition {
        partition: partition_index(partition),
        fetch_offset: i64::try_from(offset).unwrap_or(i64::MAX),
        partition_max_bytes: bytes_max,
        ..Default::default()
    };
    let topic = fetch::Topic {
        topic: topic.to_string(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = fetch::Request {
        max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: 1,
        max_bytes: bytes_max,
        topics: vec![topic],
        ..Default::default()
    };
    let (mut response, connection) = call(connection, FETCH_VERSION, &request).await?;
    let partition = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
    let partition = partition.ok_or_else(|| io::Error::other("the response has no partition"))?;
    Ok((partition, connection))
}

/// Sends a request and returns its response.
pub(crate) async fn call<R: Request>(
    mut connection: Connection,
    version: i16,
    request: &R,
) -> io::Result<(R::Response, Connection)> {
    let response = connection.kafka().call(version, CLIENT_ID, request).await?;
    Ok((response, connection))
}

fn partition_index(partition: u32) -> i32 {
    i32::try_from(partition).unwrap_or(i32::MAX)
}
