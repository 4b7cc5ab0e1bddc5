//! Incremental fetches (KIP-227).

use super::{Connection, FETCH, fetch_request};
use crate::harness::broker::{produce, topic_partition};
use crate::harness::embedded::start_one_node;
use crate::harness::transactions::TransactionalProducer;
use protocol::batch::RecordBatch;
use protocol::kafka::ErrorCode;
use protocol::kafka::fetch::{ForgottenTopic, Partition, PartitionData, Request, Response, Topic};
use reqwest::Method;
use std::collections::BTreeMap;

/// A wait that outlasts the deadline of a test.
const LONG_WAIT_MS: i32 = 300_000;

type Key = (String, i32);

/// A `read_committed` consumer that uses a session.
pub struct SessionReader {
    connection: Connection,
    /// The next request, with the partitions whose position has changed.
    next: Request,
    positions: BTreeMap<Key, i64>,
    /// The last response for each partition.
    latest: BTreeMap<Key, PartitionData>,
}

impl SessionReader {
    pub fn new(connection: Connection) -> Self {
        let next = Request {
            session_epoch: 0,
            isolation_level: 1,
            topics: Vec::new(),
            ..fetch_request(0, 0)
        };
        Self { connection, next, positions: BTreeMap::new(), latest: BTreeMap::new() }
    }

    pub fn seek(&mut self, topic: &str, partition: i32, offset: i64) {
        let key = (topic.to_owned(), partition);
        self.next.topics.push(entry(&key, offset));
        self.positions.insert(key, offset);
    }

    /// Returns the error of a partition, or `None` if no response has had the partition.
    pub fn error_of(&self, topic: &str, partition: i32) -> Option<ErrorCode> {
        Some(ErrorCode(self.latest.get(&(topic.to_owned(), partition))?.error_code))
    }

    /// Returns the partitions in the next response, each with its number of batches.
    pub async fn poll(&mut self, wait_ms: i32) -> Vec<(i32, usize)> {
        self.next.max_wait_ms = wait_ms;
        let response = self.connection.call(FETCH, &self.next).await;
        assert!(response.error_code == 0 && response.session_id > 0, "{response:?}");
        self.next.session_id = response.session_id;
        self.next.session_epoch += 1;
        self.next.topics.clear();
        self.next.forgotten_topics_data.clear();
        let mut counts = Vec::new();
        for (key, data) in partitions_of(response) {
            let batches = batches_of(&data);
            if let Some(last) = batches.last() {
                self.seek(&key.0, key.1, last.next_offset());
            }
            counts.push((key.1, batches.len()));
            self.latest.insert(key, data);
        }
        counts
    }

    /// Checks that a fetch without a session returns no record, offset or error that this reader
    /// lacks.
    pub async fn check_up_to_date(&mut self) -> Result<(), String> {
        let topics = self.positions.iter().map(|(key, offset)| entry(key, *offset)).collect();
        let request = Request { isolation_level: 1, topics, ..fetch_request(0, 0) };
        let state = |data: &PartitionData| {
            (data.error_code, data.log_start_offset, data.last_stable_offset, data.high_watermark)
        };
        for (key, data) in partitions_of(self.connection.call(FETCH, &request).await) {
            let known = self.latest.get(&key).map(state);
            let unread = batches_of(&data).len();
            if unread > 0 || known != Some(state(&data)) {
                return Err(format!(
                    "{key:?} has {:?} and {unread} unread batches, the session {known:?}",
                    state(&data)
                ));
            }
        }
        Ok(())
    }
}

fn entry(key: &Key, fetch_offset: i64) -> Topic {
    let partition = Partition {
        partition: key.1,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    Topic { topic: key.0.clone(), partitions: vec![partition], ..Default::default() }
}

fn partitions_of(response: Response) -> impl Iterator<Item = (Key, PartitionData)> {
    response.responses.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |it| ((topic.topic.clone(), it.partition_index), it))
    })
}

fn batches_of(data: &PartitionData) -> Vec<RecordBatch> {
    let bytes = data.records.chunks.concat();
    if bytes.is_empty() { Vec::new() } else { RecordBatch::split_stored(bytes.into()).unwrap() }
}

/// Opens a session on the three empty partitions of `t`.
async fn open(connection: Connection) -> SessionReader {
    let mut reader = SessionReader::new(connection);
    for partition in 0..3 {
        reader.seek("t", partition, 0);
    }
    assert_eq!(reader.poll(0).await, [(0, 0), (1, 0), (2, 0)]);
    reader
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_has_only_the_partitions_that_changed() {
    let (cluster, http) = start_one_node("t", 3).await;
    let write = async |partition| {
        produce(cluster.broker(0), &topic_partition("t", partition), &["v"]).await
    };
    let mut reader = open(Connection::to_node(&cluster, 0).await).await;
    assert_eq!(reader.poll(10).await, []);
    assert_eq!(tokio::join!(reader.poll(LONG_WAIT_MS), write(1)).0, [(1, 1)]);
    assert_eq!(reader.poll(0).await, []);

    // A client that drops a response gets its records again.
    reader.seek("t", 1, 0);
    assert_eq!(reader.poll(0).await, [(1, 1)]);
    reader.next.topics.clear();
    assert_eq!(reader.poll(0).await, [(1, 1)]);

    let forgotten = ForgottenTopic { topic: "t".into(), partitions: vec![2], ..Default::default() };
    reader.next.forgotten_topics_data.push(forgotten);
    write(2).await;
    assert_eq!(reader.poll(0).await, []);
    reader.seek("t", 2, 0);
    assert_eq!(reader.poll(0).await, [(2, 1)]);
    reader.check_up_to_date().await.unwrap();

    http.request(Method::DELETE, "/v1/topics/t").send().await.unwrap().error_for_status().unwrap();
    for _ in 0..2 {
        assert_eq!(reader.poll(LONG_WAIT_MS).await.len(), 3);
        assert_eq!(reader.error_of("t", 0), Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_with_a_backlog_take_turns() {
    let (cluster, http) = start_one_node("t", 3).await;
    let mut reader = open(Connection::to_node(&cluster, 0).await).await;
    for _ in 0..3 {
        http.produce_numbers("t", 3, 0..3).await;
    }
    reader.next.max_bytes = 1;
    let mut served = Vec::new();
    for _ in 0..3 {
        served.extend(reader.poll(0).await.into_iter().filter(|(_, batches)| *batches > 0));
    }
    served.sort_unstable();
    assert_eq!(served, [(0, 1), (1, 1), (2, 1)]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_wakes_a_session_at_the_last_stable_offset() {
    let (cluster, _) = start_one_node("t", 3).await;
    let mut reader = open(Connection::to_node(&cluster, 0).await).await;
    let mut producer = TransactionalProducer::start(&cluster, "id").await;
    producer.produce("t", 2, &["v"]).await;
    assert_eq!(reader.poll(0).await, [(2, 0)], "only the high watermark has changed");
    assert_eq!(reader.poll(0).await, []);
    assert_eq!(tokio::join!(reader.poll(LONG_WAIT_MS), producer.commit()).0[0].0, 2);
    assert!(reader.positions[&("t".to_owned(), 2)] > 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_needs_its_connection_its_next_epoch_and_its_kind_of_topic_names() {
    let (cluster, _) = start_one_node("t", 3).await;
    let not_found = ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0;
    for (version, session_epoch, error, next_error) in [
        (FETCH, 2, ErrorCode::INVALID_FETCH_SESSION_EPOCH, 0),
        (13, 1, ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR, not_found),
        (FETCH, -1, ErrorCode::NONE, not_found),
    ] {
        let SessionReader { mut connection, next, .. } =
            open(Connection::to_node(&cluster, 0).await).await;
        let mut other = Connection::to_node(&cluster, 0).await;
        assert_eq!(other.call(FETCH, &next).await.error_code, not_found);
        let response = connection.call(version, &Request { session_epoch, ..next.clone() }).await;
        assert_eq!((response.error_code, response.session_id), (error.0, 0));
        assert_eq!(connection.call(FETCH, &next).await.error_code, next_error);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_beyond_the_memory_limit_fetches_without_a_session() {
    let (cluster, http) = start_one_node("t", 1).await;
    // A session is charged for the topic's name once per partition, so a long name exceeds the
    // limit.
    let partitions = (0..5000).map(|partition| Partition { partition, ..Default::default() });
    let mut request = Request { session_epoch: 0, ..fetch_request(0, 0) };
    request.topics.push(Topic {
        topic: "x".repeat(30_000),
        partitions: partitions.collect(),
        ..Default::default()
    });
    let response = Connection::to_node(&cluster, 0).await.call(FETCH, &request).await;
    assert_eq!((response.error_code, response.session_id), (0, 0));
    assert_eq!(partitions_of(response).next().unwrap().1.error_code, 0);
    http.wait_for_metrics(&["ottla_memory_bytes{part=\"kafka_fetch_sessions\"} 0"]).await;
    cluster.stop().await;
}
