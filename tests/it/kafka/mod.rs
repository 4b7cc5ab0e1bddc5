//! Frame-level tests of the Kafka protocol, for cases that the third-party clients in
//! `tests/clients` do not cover.

mod fetch_limits;
pub mod fetch_sessions;
pub mod filtering;
pub mod inbox;
mod listeners;
pub mod quotas;
pub mod semantics;
mod share;
pub mod transactions;

use crate::harness::broker::{committed, create_topic, produce, topic_partition};
use crate::harness::embedded::{Cluster, DEADLINE, eventually};
use crate::harness::records::batch_of;
use crate::harness::{self, Options};
use bytes::Bytes;
use kafka_client::Transport;
use kafka_client::frame::{decode_response, encode_request};
use protocol::batch::RecordBatch;
use protocol::kafka::{self as api, ErrorCode, Request};
use raft::transport::Secured;
use reqwest::{Method, StatusCode};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;

/// API versions that identify topics by name and report the current leader.
pub const PRODUCE: i16 = 10;
pub const FETCH: i16 = 12;

/// A Kafka client connection.
pub struct Connection {
    transport: Transport<Secured<TcpStream>>,
}

impl Connection {
    pub async fn to_node(cluster: &Cluster, index: usize) -> Self {
        Self::connect(cluster.servers[index].as_ref().unwrap().kafka_addresses()[0]).await
    }

    pub async fn connect(address: impl ToSocketAddrs) -> Self {
        Self::from_stream(Secured::Plain(TcpStream::connect(address).await.unwrap()))
    }

    pub fn from_stream(stream: Secured<TcpStream>) -> Self {
        Self { transport: Transport::over(stream, Some(DEADLINE)) }
    }

    /// Waits until the broker closes the connection.
    pub async fn wait_for_close(&mut self) {
        timeout(DEADLINE, self.transport.stream().read_u8()).await.unwrap().unwrap_err();
    }

    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> i32 {
        let id = self.transport.next_correlation_id();
        self.transport.send(encode_request(version, id, "test", request)).await.unwrap();
        id
    }

    /// Returns the correlation ID and the body of the next response.
    pub async fn receive<R: Request>(&mut self, version: i16) -> (i32, R::Response) {
        let frame = self.transport.receive().await.unwrap();
        if version >= R::FLEXIBLE && R::KEY != api::api_versions::Request::KEY {
            assert_eq!(frame[4], 0, "the header has no tagged fields");
        }
        decode_response::<R>(version, frame).unwrap()
    }

    pub async fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let request_id = self.send(version, request).await;
        let (response_id, response) = self.receive::<R>(version).await;
        assert_eq!(response_id, request_id);
        response
    }

    /// Waits until a response starts, and returns the size that it announces.
    pub async fn receive_length(&mut self) -> usize {
        timeout(DEADLINE, self.transport.stream().read_u32()).await.unwrap().unwrap() as usize
    }

    /// Returns the next `length` bytes, or fewer if the broker closes the connection.
    pub async fn receive_up_to(&mut self, length: usize) -> Vec<u8> {
        let (mut bytes, mut body) = (Vec::new(), self.transport.stream().take(length as u64));
        timeout(DEADLINE, body.read_to_end(&mut bytes)).await.unwrap().unwrap();
        bytes
    }

    /// Returns whether the broker responds to a request instead of closing the connection.
    pub async fn is_served(&mut self) -> bool {
        self.send(0, &api::api_versions::Request::default()).await;
        timeout(DEADLINE, self.transport.stream().read_i32()).await.unwrap().is_ok()
    }

    /// Produces to partition 0 of `t`, and returns the partition's result.
    async fn produce(&mut self, values: &[&str]) -> api::produce::PartitionProduceResponse {
        let response = self.call(PRODUCE, &produce_request("t", values)).await;
        response.responses[0].partition_responses[0].clone()
    }
}

pub fn produce_request(topic: &str, values: &[&str]) -> api::produce::Request {
    let batch = batch_of(values).into_bytes();
    let partition = api::produce::PartitionProduceData { index: 0, records: Some(batch) };
    let topic = api::produce::TopicProduceData {
        name: topic.to_owned(),
        partition_data: vec![partition],
        ..Default::default()
    };
    api::produce::Request {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    }
}

pub fn fetch_request(offset: i64, max_wait_ms: i32) -> api::fetch::Request {
    let partition = api::fetch::Partition {
        fetch_offset: offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topic = api::fetch::Topic {
        topic: "t".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    api::fetch::Request {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        topics: vec![topic],
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_the_same_bytes_over_http() {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    let mut connection = Connection::to_node(&cluster, 0).await;
    let produced = connection.produce(&["a", "b"]).await;
    assert_eq!((produced.error_code, produced.base_offset), (0, 0));
    assert_eq!(produce(cluster.broker(0), &topic_partition("t", 0), &["c"]).await, 2);

    let fetched = connection.call(FETCH, &fetch_request(0, 0)).await;
    let partition = &fetched.responses[0].partitions[0];
    assert_eq!((partition.error_code, partition.high_watermark), (0, 3));
    let bytes: Bytes = partition.records.chunks.concat().into();
    let batches = RecordBatch::split_stored(bytes.clone()).unwrap();
    let records = batches.iter().flat_map(|batch| batch.records(1 << 20).unwrap());
    let values: Vec<Bytes> = records.filter_map(|record| record.value).collect();
    assert_eq!(values, ["a", "b", "c"]);

    let client = cluster.client(0);
    let page = client
        .get("/v1/topics/t/partitions/0/records?offset=0")
        .header("accept", "application/vnd.kafka.recordbatch.v2");
    assert_eq!(page.send().await.unwrap().bytes().await.unwrap(), bytes);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_come_in_the_order_of_their_requests() {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    let mut connection = Connection::to_node(&cluster, 0).await;
    // The fetch waits for records, and blocks the requests behind it.
    let first_fetch = connection.send(FETCH, &fetch_request(0, 200)).await;
    let mut produce_ids = Vec::new();
    for _ in 0..40 {
        produce_ids.push(connection.send(PRODUCE, &produce_request("t", &["x"])).await);
    }
    let unknown_topic = connection.send(PRODUCE, &produce_request("no", &["x"])).await;
    let last_fetch = connection.send(FETCH, &fetch_request(0, 0)).await;

    let (correlation_id, fetched) = connection.receive::<api::fetch::Request>(FETCH).await;
    assert_eq!(correlation_id, first_fetch);
    assert_eq!(fetched.responses[0].partitions[0].high_watermark, 0);
    for (offset, expected_id) in produce_ids.into_iter().enumerate() {
        let (correlation_id, response) = connection.receive::<api::produce::Request>(PRODUCE).await;
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!((correlation_id, partition.error_code), (expected_id, 0));
        assert_eq!(partition.base_offset, i64::try_from(offset).unwrap());
    }
    let (correlation_id, response) = connection.receive::<api::produce::Request>(PRODUCE).await;
    let error = response.responses[0].partition_responses[0].error_code;
    assert_eq!((correlation_id, error), (unknown_topic, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0));
    let (correlation_id, fetched) = connection.receive::<api::fetch::Request>(FETCH).await;
    assert_eq!(
        (correlation_id, fetched.responses[0].partitions[0].high_watermark),
        (last_fetch, 40)
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_frame_closes_only_its_own_connection() {
    let cluster = Cluster::start(1).await;
    let mut other = Connection::to_node(&cluster, 0).await;
    let versions = api::api_versions::Request::default();
    assert_eq!(other.call(0, &versions).await.error_code, 0);
    let request = |key: i16, version: i16, body: &[u8]| {
        let mut frame =
            [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 4], &[255; 2]].concat();
        frame.extend_from_slice(body);
        let length = i32::try_from(frame.len()).unwrap();
        [&length.to_be_bytes()[..], &frame].concat()
    };
    let frames = [
        i32::MAX.to_be_bytes().to_vec(),
        (-1_i32).to_be_bytes().to_vec(),
        // An HTTP request.
        b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n".to_vec(),
        // An unknown API, an unsupported version, two billion topics, and a string longer than its
        // frame.
        request(9999, 0, &[]),
        request(api::metadata::Request::KEY, 99, &[]),
        request(api::metadata::Request::KEY, 1, &i32::MAX.to_be_bytes()),
        request(api::metadata::Request::KEY, 1, &[0, 0, 0, 1, 127, 255, b'x']),
    ];
    for frame in frames {
        let mut connection = Connection::to_node(&cluster, 0).await;
        connection.transport.stream().write_all(&frame).await.unwrap();
        let mut rest = Vec::new();
        // Accept both a clean close and a reset.
        let result = timeout(DEADLINE, connection.transport.stream().read_to_end(&mut rest)).await;
        assert!(result.is_ok() && rest.is_empty(), "{frame:?} got the response {rest:?}");
    }
    assert_eq!(other.call(0, &versions).await.error_code, 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_offsets_are_shared_between_the_kafka_and_rest_apis() {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    produce(cluster.broker(0), &topic_partition("t", 0), &["a", "b", "c"]).await;
    let mut connection = Connection::to_node(&cluster, 0).await;
    let partition = api::offset_commit::RequestPartition {
        committed_offset: 2,
        committed_metadata: Some("half".to_owned()),
        ..Default::default()
    };
    let topic =
        api::offset_commit::RequestTopic { name: "t".to_owned(), partitions: vec![partition] };
    let commit = api::offset_commit::Request {
        group_id: "g".to_owned(),
        topics: vec![topic],
        ..Default::default()
    };
    // The first group triggers the creation of the coordinators, which takes a moment.
    eventually("the offset is committed", async || {
        let response = connection.call(7, &commit).await;
        let error = ErrorCode(response.topics[0].partitions[0].error_code);
        let transient = [
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ];
        assert!(error.0 == 0 || transient.contains(&error), "{error:?}");
        (error.0 == 0).then_some(())
    })
    .await;
    assert_eq!(committed(cluster.broker(0), "g").await[&("t".to_owned(), 0)], Some(2));

    let offsets = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 3 }] });
    let put = cluster.client(0).request(Method::PUT, "/v1/groups/g/offsets").json(&offsets);
    assert!(put.send().await.unwrap().status() < StatusCode::MULTIPLE_CHOICES);
    let topic =
        api::offset_fetch::RequestTopic { name: "t".to_owned(), partition_indexes: vec![0] };
    let fetch = api::offset_fetch::Request {
        group_id: "g".to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let response = connection.call(7, &fetch).await;
    let partition = &response.topics[0].partitions[0];
    assert_eq!((response.error_code, partition.error_code), (0, 0));
    assert_eq!(partition.committed_offset, 3);
    cluster.stop().await;
}

/// Returns the leader and leader epoch of partition 0 of `t`, as reported by node `node`.
async fn leader(cluster: &Cluster, node: usize) -> Option<(i32, i32)> {
    reported_leader(&mut Connection::to_node(cluster, node).await).await
}

async fn reported_leader(connection: &mut Connection) -> Option<(i32, i32)> {
    let name = Some("t".to_owned());
    let topic = api::metadata::RequestTopic { name, ..Default::default() };
    let request = api::metadata::Request { topics: Some(vec![topic]), ..Default::default() };
    let response = connection.call(9, &request).await;
    let partition = response.topics.first()?.partitions.first()?;
    (partition.leader_id > 0).then_some((partition.leader_id, partition.leader_epoch))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_non_leader_reports_the_leader_and_epoch_end_offsets_can_be_queried() {
    let mut cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 1).await;
    let index = |id: i32| usize::try_from(id).unwrap() - 1;
    let (first, epoch) = eventually("there is a leader", async || leader(&cluster, 0).await).await;
    let produced = Connection::to_node(&cluster, index(first)).await.produce(&["a", "b"]).await;
    assert_eq!((produced.error_code, produced.base_offset), (0, 0));

    let other = (0..3).find(|node| *node != index(first)).unwrap();
    eventually("a follower names the leader", async || {
        let rejected = Connection::to_node(&cluster, other).await.produce(&["c"]).await;
        assert_eq!(rejected.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
        (rejected.current_leader?.leader_id == first).then_some(())
    })
    .await;

    cluster.stop_node(index(first)).await;
    let second = eventually("another node leads and appends", async || {
        let (leader, _) = leader(&cluster, other).await.filter(|(leader, _)| *leader != first)?;
        let produced = Connection::to_node(&cluster, index(leader)).await.produce(&["c"]).await;
        (produced.error_code == 0).then_some(leader)
    })
    .await;
    let partition = api::offset_for_leader_epoch::OffsetForLeaderPartition {
        leader_epoch: epoch,
        ..Default::default()
    };
    let topic = api::offset_for_leader_epoch::OffsetForLeaderTopic {
        topic: "t".to_owned(),
        partitions: vec![partition],
    };
    let request =
        api::offset_for_leader_epoch::Request { topics: vec![topic], ..Default::default() };
    let ends = Connection::to_node(&cluster, index(second)).await.call(3, &request).await;
    let end = &ends.topics[0].partitions[0];
    assert_eq!((end.error_code, end.leader_epoch, end.end_offset), (0, epoch, 2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_non_replica_node_reports_the_leader_on_the_first_request() {
    let cluster = Cluster::start(4).await;
    create_topic(cluster.broker(0), "t", 1).await;
    let topic =
        cluster.broker(0).cluster().lookup(&protocol::TopicName::new("t").unwrap()).unwrap();
    let replicas = &topic.partitions[0].replicas;
    assert_eq!(replicas.len(), 3);
    let with_replica = usize::try_from(replicas[0].0).unwrap() - 1;
    let expected =
        eventually("there is a leader", async || leader(&cluster, with_replica).await).await;
    let without_replica =
        (0..4).find(|node| !replicas.contains(&cluster.broker(*node).cluster().node())).unwrap();
    assert_eq!(leader(&cluster, without_replica).await, Some(expected));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_never_reports_a_leader_that_is_known_to_be_down() {
    let mut cluster = harness::Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    let first = cluster.leader("t", 0).await;
    let observer = (first + 1) % 3;
    let mut connection = Connection::connect(&cluster.nodes[observer].kafka).await;
    cluster.kill(first);
    eventually("another node has noticed", async || {
        let view = cluster.get(observer, "/v1/cluster").await?;
        let brokers = view["brokers"].as_array()?;
        let killed = brokers.iter().find(|broker| broker["id"] == first + 1)?;
        (killed["alive"] == false).then_some(())
    })
    .await;
    let reported = reported_leader(&mut connection).await;
    assert!(reported.is_none_or(|(leader, _)| usize::try_from(leader).unwrap() != first + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_commits_only_with_its_epoch_and_also_for_partitions_without_an_owner() {
    use api::{consumer_group_heartbeat, offset_commit};
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    create_topic(cluster.broker(0), "u", 1).await;
    let mut connection = Connection::to_node(&cluster, 0).await;
    let join = consumer_group_heartbeat::Request {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let joined = eventually("the member has joined", async || {
        let joined = connection.call(1, &join).await;
        (joined.error_code == 0).then_some(joined)
    })
    .await;
    let none = ErrorCode::NONE;
    let stale = ErrorCode::STALE_MEMBER_EPOCH;
    for (epoch, codes) in
        [(joined.member_epoch + 1, [stale, stale]), (joined.member_epoch, [none, none])]
    {
        let topic = |name: &str| {
            let partition =
                offset_commit::RequestPartition { committed_offset: 0, ..Default::default() };
            offset_commit::RequestTopic { name: name.to_owned(), partitions: vec![partition] }
        };
        let commit = offset_commit::Request {
            group_id: "g".to_owned(),
            member_id: "m".to_owned(),
            generation_id_or_member_epoch: epoch,
            topics: vec![topic("t"), topic("u")],
            ..Default::default()
        };
        let committed = connection.call(9, &commit).await;
        let actual = committed.topics.iter().map(|topic| topic.partitions[0].error_code);
        assert!(actual.eq(codes.map(|code| code.0)), "epoch {epoch}: {committed:?}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_lease_does_not_return_an_empty_fetch() {
    let cluster = harness::Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    let leader = cluster.leader("t", 0).await;
    let mut connection = Connection::connect(&cluster.nodes[leader].kafka).await;
    for follower in [1, 2] {
        cluster.pause((leader + follower) % 3).await;
    }
    eventually("a fetch at the end of the log is rejected", async || {
        let response = connection.call(11, &fetch_request(0, 0)).await;
        let error = ErrorCode(response.responses[0].partitions[0].error_code);
        (error == ErrorCode::NOT_LEADER_OR_FOLLOWER).then_some(())
    })
    .await;
}
