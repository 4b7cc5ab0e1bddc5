//! Produce and fetch requests over the Kafka protocol. Each request goes to the leader of its
//! partition.

use super::connection::Connection;
use bytes::Bytes;
use client::Acks;
use kafka_client::frame;
use protocol::TopicName;
use protocol::kafka::{Request, fetch, produce, sasl_authenticate, sasl_handshake};
use std::io;
use std::time::Duration;

/// The latest API versions that identify topics by name.
const PRODUCE_VERSION: i16 = 12;
const FETCH_VERSION: i16 = 12;
/// The latest versions of `SaslHandshake` and `SaslAuthenticate`.
const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 2;

/// Encodes a produce request with one batch for one partition.
pub(in crate::bench) fn encode_produce(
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
    encode_frame(
        PRODUCE_VERSION,
        &produce::Request { acks, timeout_ms, topic_data: vec![topic], ..Default::default() },
    )
}

/// Authenticates a new connection with SASL/PLAIN.
pub(in crate::bench) async fn authenticate(
    connection: Connection,
    name: &str,
    password: &str,
) -> io::Result<Connection> {
    let handshake = sasl_handshake::Request { mechanism: "PLAIN".to_owned() };
    let (_mechanisms, connection) =
        connection.exchange_frames(&encode_frame(HANDSHAKE_VERSION, &handshake)).await?;
    let auth_bytes = format!("\0{name}\0{password}").into();
    let login = encode_frame(AUTHENTICATE_VERSION, &sasl_authenticate::Request { auth_bytes });
    let (response, connection) = connection.exchange_frames(&login).await?;
    let response = decode_response::<sasl_authenticate::Request>(&response, AUTHENTICATE_VERSION)?;
    match response.error_message {
        None => Ok(connection),
        Some(message) => Err(io::Error::new(io::ErrorKind::PermissionDenied, message)),
    }
}

/// Sends an encoded produce request and returns the response for its partition.
pub(in crate::bench) async fn send(
    connection: Connection,
    frame: &[u8],
) -> io::Result<(produce::PartitionProduceResponse, Connection)> {
    let (response, connection) = connection.exchange_frames(frame).await?;
    let mut response = decode_response::<produce::Request>(&response, PRODUCE_VERSION)?;
    let partition = response.responses.pop().and_then(|mut topic| topic.partition_responses.pop());
    let partition = partition.ok_or_else(|| io::Error::other("the response has no partition"))?;
    Ok((partition, connection))
}

/// Reads batches of a partition.
pub(in crate::bench) async fn fetch(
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
    let (response, connection) =
        connection.exchange_frames(&encode_frame(FETCH_VERSION, &request)).await?;
    let mut response = decode_response::<fetch::Request>(&response, FETCH_VERSION)?;
    let partition = response.responses.pop().and_then(|mut topic| topic.partitions.pop());
    let partition = partition.ok_or_else(|| io::Error::other("the response has no partition"))?;
    Ok((partition, connection))
}

/// Sends a request and returns its response.
pub(in crate::bench) async fn call<R: Request>(
    connection: Connection,
    version: i16,
    request: &R,
) -> io::Result<(R::Response, Connection)> {
    let (response, connection) =
        connection.exchange_frames(&encode_frame(version, request)).await?;
    Ok((decode_response::<R>(&response, version)?, connection))
}

fn encode_frame<R: Request>(version: i16, request: &R) -> Bytes {
    frame::encode_request(version, 0, "ottla-bench", request)
}

/// Decodes the response after the length prefix. A connection has one request at a time, so its ID
/// is not checked.
fn decode_response<R: Request>(response: &Bytes, version: i16) -> io::Result<R::Response> {
    let (_correlation_id, body) =
        frame::decode_response::<R>(version, response.clone()).map_err(io::Error::other)?;
    Ok(body)
}

fn partition_index(partition: u32) -> i32 {
    i32::try_from(partition).unwrap_or(i32::MAX)
}
