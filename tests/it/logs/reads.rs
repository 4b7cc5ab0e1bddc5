//! Reads take from the disk only the records that they send, count only those as traffic, and
//! advance however little memory they get.

use crate::counted_work::check;
use crate::harness::http::{Poller, metric_value, offsets, send};
use crate::harness::{Cluster, Options, eventually};
use crate::kafka::{Connection, FETCH, PRODUCE, fetch_request, produce_request};
use futures::future::join_all;
use protocol::batch::RecordBatch;
use protocol::kafka::fetch::{Partition, Request};
use serde_json::{Value, json};
use server_core::process;
use std::time::Instant;

const PARTITIONS: i32 = 12;
const MIB: i32 = 1 << 20;
/// The calls with which a node reads its CPU time and memory use, once a second.
const SAMPLE_CALLS: u64 = 4;

/// Returns the options of nodes that read every record from the disk, and only for clients.
pub(super) fn uncached(nodes: usize) -> Options {
    Options::with_nodes(nodes).with_flag("--tail-cache-bytes", 1).with_flag("--scrub-every-ms", 0)
}

pub(super) async fn append(
    connection: &mut Connection,
    topic: &str,
    partition: i32,
    values: &[&str],
) {
    let mut request = produce_request(topic, values);
    request.topic_data[0].partition_data[0].index = partition;
    let response = connection.call(PRODUCE, &request).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Creates a topic on one node, with `count` batches of one record in each partition.
async fn fill(cluster: &Cluster, topic: &str, count: i64, bytes: usize) {
    let config = json!({ "segment.bytes": "1100000", "flush.policy": "os" });
    cluster
        .http(0)
        .create_topic(topic, json!({ "partitions": PARTITIONS, "config": config }))
        .await;
    cluster.wait_until_healthy().await;
    let mut connection = Connection::connect(&cluster.nodes[0].kafka).await;
    for partition in 0..PARTITIONS {
        for _ in 0..count {
            append(&mut connection, topic, partition, &[&"x".repeat(bytes)]).await;
        }
    }
}

/// Fetches until `is_done` accepts the positions, and returns the size of the batches. The
/// partitions are always in the same order.
async fn consume(
    cluster: &Cluster,
    topic: &str,
    max_bytes: i32,
    is_done: impl Fn(&[i64]) -> bool,
) -> u64 {
    let mut connection = Connection::connect(&cluster.nodes[0].kafka).await;
    let mut positions = [0; PARTITIONS as usize];
    let mut received = 0;
    while !is_done(&positions) {
        let mut request = Request { max_bytes, ..fetch_request(0, 0) };
        let entry = |(partition, fetch_offset)| Partition {
            partition,
            fetch_offset,
            partition_max_bytes: MIB,
            ..Default::default()
        };
        topic.clone_into(&mut request.topics[0].topic);
        request.topics[0].partitions = (0..).zip(positions).map(entry).collect();
        let response = connection.call(FETCH, &request).await;
        for (data, position) in response.responses[0].partitions.iter().zip(&mut positions) {
            assert_eq!(data.error_code, 0);
            for batch in data
                .records
                .chunks
                .iter()
                .flat_map(|it| RecordBatch::split_stored(it.clone()).unwrap())
            {
                assert_eq!(batch.base_offset(), *position);
                *position = batch.next_offset();
                received += batch.bytes().len() as u64;
            }
        }
    }
    received
}

fn all_at(end: i64) -> impl Fn(&[i64]) -> bool {
    move |positions| positions.iter().all(|position| *position == end)
}

/// Returns the bytes that the node has read from files.
fn bytes_read(cluster: &Cluster) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", cluster.process_id(0))).unwrap();
    metric_value(&io, "rchar")
}

pub(super) async fn traffic(cluster: &Cluster, topic: &str, unit: &str) -> u64 {
    let name = format!("ottla_topic_fetched_{unit}_total{{topic=\"{topic}\"");
    metric_value(&cluster.http(0).metrics().await, &name)
}

/// Returns the counts of a reader, which returns the bytes that it has received.
async fn count(cluster: &Cluster, name: &str, reader: impl Future<Output = u64>) -> Value {
    let calls = || process::reads(cluster.process_id(0));
    let before = (bytes_read(cluster), calls());
    let started = Instant::now();
    let sent = f64::from(reader.await as u32);
    let sampling = SAMPLE_CALLS * started.elapsed().as_secs();
    let bytes = f64::from((bytes_read(cluster) - before.0) as u32) / sent;
    let calls =
        f64::from((calls() - before.1).saturating_sub(sampling) as u32) / sent * f64::from(MIB);
    let case = json!({ "name": name, "bytes": bytes, "calls": calls });
    eprintln!("{case}");
    case
}

/// Returns the lowest of three counts.
///
/// Every ten seconds, the node reads batch headers to count records and to measure lag. The counts
/// of one reader follow each other directly, so that they do not all meet that work.
async fn lowest(mut count: impl AsyncFnMut(usize) -> Value) -> Value {
    let mut lowest = count(0).await;
    for attempt in 1..3 {
        let again = count(attempt).await;
        if again["bytes"].as_f64() < lowest["bytes"].as_f64() {
            lowest = again;
        }
    }
    lowest
}

/// Returns the counts of a group, as the mean over its polls of the lowest of three counts.
///
/// Each sample of a moving group's lag reads headers, and on a slow machine a sample falls into
/// every whole run. It meets the same poll of all three only by coincidence.
async fn count_group_polls(cluster: &Cluster) -> Value {
    let http = cluster.http(0);
    let member = json!({ "topics": ["large"], "member_id": "m", "auto_offset_reset": "earliest" });
    let mut runs = [Vec::new(), Vec::new(), Vec::new()];
    for (group, polls) in runs.iter_mut().enumerate() {
        // The first read of each partition would otherwise commit its start, once per group.
        let start = json!({ "to": "earliest", "topics": ["large"] });
        http.call(&format!("POST /v1/groups/g{group}/reset"), &start).await;
        http.call(&format!("POST /v1/groups/g{group}/members"), &member).await;
        let poller = Poller::new(format!("/v1/groups/g{group}/members/m"));
        let mut records = 0;
        while records < 24 {
            let poll = async {
                let before = records;
                while records == before {
                    records += offsets(&poller.poll(&http, "wait_ms=1000").await).len() as u64;
                }
                (records - before) * 500_000
            };
            polls.push(count(cluster, "a poll", poll).await);
        }
    }
    let polls = runs.iter().map(Vec::len).min().unwrap();
    let mean = |counter: &str| {
        let lowest = |poll: usize| {
            runs.iter().map(|run| run[poll][counter].as_f64().unwrap()).fold(f64::MAX, f64::min)
        };
        (0..polls).map(lowest).sum::<f64>() / f64::from(polls as u32)
    };
    json!({ "name": "HTTP, a group", "bytes": mean("bytes"), "calls": mean("calls") })
}

/// Returns the counts of each kind of reader.
async fn count_readers(cluster: &mut Cluster) -> [Value; 6] {
    let after_restart = lowest(async |_| {
        cluster.terminate(0).await;
        cluster.start_node(0);
        cluster.wait_until_healthy().await;
        let reader = consume(cluster, "small", 50 * MIB, all_at(130));
        count(cluster, "segments that are not open", reader).await
    })
    .await;
    let http = cluster.http(0);
    // Stop before any partition reaches its end, because a poll then reads several partitions
    // speculatively.
    let pages = async |path: &str| {
        let mut records = 0;
        while records < 24 {
            records += offsets(&http.json(path).await).len() as u64;
        }
        records * 500_000
    };
    let small = || consume(cluster, "small", 50 * MIB, all_at(130));
    let large = |max_bytes| consume(cluster, "large", max_bytes, all_at(4));
    let all_partitions = || pages("/v1/topics/large/records");
    [
        after_restart,
        lowest(async |_| count(cluster, "batches of 16 KiB", small()).await).await,
        lowest(async |_| count(cluster, "batches of 500 KB", large(50 * MIB)).await).await,
        lowest(async |_| count(cluster, "a response limit of 1 MiB", large(MIB)).await).await,
        lowest(async |_| count(cluster, "HTTP, all partitions", all_partitions()).await).await,
        count_group_polls(cluster).await,
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn catching_up_stays_within_its_budget() {
    let mut cluster = Cluster::start(uncached(1)).await;
    fill(&cluster, "small", 130, 16 << 10).await;
    fill(&cluster, "large", 4, 500_000).await;
    check("read", &count_readers(&mut cluster).await);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn lag_is_measured_with_one_read_of_the_oldest_batch() {
    let cluster = Cluster::start(uncached(1)).await;
    let http = cluster.http(0);
    let config = json!({ "max.message.bytes": (16 * MIB).to_string() });
    http.create_topic("t", json!({ "config": config })).await;
    cluster.wait_until_healthy().await;
    let value = "x".repeat(8 << 20);
    append(&mut Connection::connect(&cluster.nodes[0].kafka).await, "t", 0, &[&value, "y"]).await;
    let before = bytes_read(&cluster);
    let member = json!({ "topics": ["t"], "member_id": "m", "auto_offset_reset": "earliest" });
    http.call("POST /v1/groups/g/members", &member).await;
    for _ in 0..5 {
        http.wait_for_metrics(&[r#"ottla_group_lag_records{group="g",topic="t"} 2"#]).await;
    }
    // The batch may be read once, because only its whole checksum covers the timestamp.
    let read = bytes_read(&cluster) - before;
    assert!(read < 2 * value.len() as u64, "{read} bytes");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_fetch_reads_nothing_while_it_waits_for_its_minimum_size() {
    let cluster = Cluster::start(uncached(1)).await;
    fill(&cluster, "t", 0, 0).await;
    let mut consumer = Connection::connect(&cluster.nodes[0].kafka).await;
    let mut producer = Connection::connect(&cluster.nodes[0].kafka).await;
    let http = cluster.http(0);
    let before = bytes_read(&cluster);
    let request = Request { min_bytes: 1_000_000, ..fetch_request(0, 300_000) };
    let (response, page, ()) = tokio::join!(
        consumer.call(FETCH, &request),
        http.json("/v1/topics/t/partitions/0/records?offset=0&min_bytes=1000000&wait_ms=30000"),
        async {
            for _ in 0..10 {
                let held =
                    metric_value(&http.metrics().await, r#"ottla_memory_bytes{part="reads"}"#);
                assert_eq!(held, 0);
                append(&mut producer, "t", 0, &[&"x".repeat(100_000)]).await;
            }
        }
    );
    let sent = response.responses[0].partitions[0].records.chunks.concat().len() as u64;
    assert_eq!((sent / 100_000, offsets(&page).len()), (10, 10));
    assert_eq!(traffic(&cluster, "t", "bytes").await, 2 * sent);
    // Reading after each append would take five times as much. The writes and scrapes read too.
    assert!(bytes_read(&cluster) - before < 4 * sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_is_the_records_that_were_sent() {
    let cluster = Cluster::start(uncached(1)).await;
    fill(&cluster, "t", 2, 1000).await;
    let received = consume(&cluster, "t", 1, all_at(2)).await;
    assert_eq!(traffic(&cluster, "t", "bytes").await, received);

    append(&mut Connection::connect(&cluster.nodes[0].kafka).await, "t", 0, &["a"; 10]).await;
    let mut sent = 2 * PARTITIONS as u64;
    for path in ["partitions/0/records?offset=4&max_records=3", "records?max_records=3"] {
        sent += offsets(&cluster.http(0).json(&format!("/v1/topics/t/{path}")).await).len() as u64;
        assert_eq!(traffic(&cluster, "t", "records").await, sent, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_and_partition_advances_with_memory_for_one_batch() {
    let cluster = Cluster::start(uncached(1).with_flag("--read-memory-bytes", 1)).await;
    fill(&cluster, "t", 20, 40_000).await;
    let is_done = |positions: &[i64]| {
        // Partitions must take turns. If they were served in request order, each would wait for the
        // end of the previous one.
        assert!(positions[2] < 20 || positions[3..].iter().any(|it| *it > 0), "{positions:?}");
        all_at(20)(positions)
    };
    join_all((0..8).map(|_| consume(&cluster, "t", 50 * MIB, is_done))).await;
    eventually("all memory is released", async || {
        let metrics = cluster.http(0).metrics().await;
        assert!(metric_value(&metrics, "ottla_read_memory_waits_total") > 0);
        (metric_value(&metrics, r#"ottla_memory_bytes{part="reads"}"#) == 0).then_some(())
    })
    .await;
}

#[test]
fn only_a_pod_accepts_a_memory_setting_above_the_systems_limit() {
    let check = |flags: &[&str]| {
        let mut command = crate::harness::cli::ottla();
        command.args(["server", "--check", "--memory-limit-bytes=1000000GiB"]).args(flags);
        command.output().unwrap().status.code()
    };
    assert_eq!([check(&[]), check(&["--pod=ottla-0"])], [Some(2), Some(0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_a_small_node_cannot_decode_is_refused_but_can_be_copied() {
    let mut cluster = Cluster::start(Options::with_nodes(1)).await;
    let config = json!({ "max.message.bytes": (32 * MIB).to_string() });
    cluster.http(0).create_topic("t", json!({ "config": config })).await;
    cluster.wait_until_healthy().await;
    let value = "x".repeat(26 << 20);
    append(&mut Connection::connect(&cluster.nodes[0].kafka).await, "t", 0, &[&value]).await;
    cluster.terminate(0).await;

    let refused = cluster.command(0).arg("--memory-limit-bytes=255MiB").output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("needs at least 256 MiB"));
    cluster.options.flags.push("--memory-limit-bytes=256MiB".into());
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    let get = || cluster.http(0).get("/v1/topics/t/partitions/0/records");
    let (status, error) = send(get()).await;
    assert!(status == 413 && error.to_string().contains("memory-limit-bytes"), "{error}");
    let batch =
        get().header("accept", "application/vnd.kafka.recordbatch.v2").send().await.unwrap();
    assert!(batch.bytes().await.unwrap().len() > value.len());
}
