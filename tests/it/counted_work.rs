//! Checks the work that the nodes do per request and per batch against a budget.
//! `counted_work.toml` explains what is counted and how to raise a budget.

use crate::harness::cli::ottla;
use crate::harness::embedded::{Cluster, stable_leaders};
use crate::kafka::inbox::KeyedProducer;
use protocol::json_field::Pointer;
use schema::{Format, Frame, Schema};
use serde_json::{Value, json};
use server_core::process;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;
use std::fmt::Write as _;
use std::process::{Command, Stdio};

const BUDGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/counted_work.toml");
/// Set in the process that runs only a test which counts in its own process.
const IS_ALONE: &str = "COUNTED_WORK_ALONE";

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[test]
fn work_per_request_stays_within_its_budget() {
    let output = ottla()
        .args(["bench", "work", "--demo", "--format", "json"])
        .env_remove("OTTLA_SERVER")
        // Prevent the failover of a CPU-starved leader, because requests with an unknown outcome
        // cannot be counted.
        .envs([("OTTLA_ELECTION_MIN_MS", "5000"), ("OTTLA_ELECTION_MAX_MS", "8000")])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    check("request", report["cases"].as_array().unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_per_batch_stays_within_its_budget() {
    if !is_alone("work_per_batch_stays_within_its_budget") {
        return;
    }
    let cluster = Cluster::start_with(3, stable_leaders).await;
    let mut producer = KeyedProducer::start(&cluster, 12).await;
    let mut cases = Vec::new();
    for (name, batches) in [("a batch with a round of its own", 1), ("a batch among 64", 64)] {
        let requests: Vec<_> = (0..40).map(|_| producer.request(batches)).collect();
        let reported_before = reported_counts(&cluster).await;
        let own_before = own_counts();
        for request in requests.chunks(1) {
            producer.pipeline(request).await;
        }
        let after = own_counts().into_iter().chain(reported_counts(&cluster).await);
        let total =
            f64::from(batches * i32::try_from(requests.len() * producer.partitions.len()).unwrap());
        let mut case = json!({ "name": name });
        for ((counter, before), (_, after)) in
            own_before.into_iter().chain(reported_before).zip(after)
        {
            case[counter] = json!(f64::from(u32::try_from(after - before).unwrap()) / total);
        }
        eprintln!("{case}");
        cases.push(case);
    }
    check("batch", &cases);
    cluster.stop().await;
}

#[test]
fn finding_a_json_field_builds_no_tree() {
    if !is_alone("finding_a_json_field_builds_no_tree") {
        return;
    }
    let order = br#"{"id":"a1","lines":[{"tea":"assam"}],"customer":{"name":"Ada","id":17}}"#;
    let pointer = Pointer::parse("/customer/id").unwrap();
    let before = ALLOCATOR.stats().allocations;
    for _ in 0..1000 {
        assert_eq!(pointer.find(order), Some(b"17".as_slice()));
    }
    // The parser allocates one stack for the nested values that it skips.
    let allocations = ALLOCATOR.stats().allocations - before;
    assert!(allocations < 1100, "{allocations} allocations");
}

#[test]
fn encoding_avro_far_from_the_limits_does_not_decode_it() {
    if !is_alone("encoding_avro_far_from_the_limits_does_not_decode_it") {
        return;
    }
    let field = json!({"name": "n".repeat(500), "type": "null", "default": null});
    let item = json!({"type": "record", "name": "R", "fields": [field]});
    let text = json!({"type": "array", "items": item}).to_string();
    let schema = Schema::compile(Format::Avro, &text, &[]).unwrap();
    let items = format!("[{}{{}}]", "{},".repeat(99));
    let before = ALLOCATOR.stats().bytes_allocated;
    let record = schema.encode(1, None, &items).unwrap();
    let allocated = ALLOCATOR.stats().bytes_allocated - before;
    // The long name makes the decoded JSON larger than everything that encoding needs.
    let decoded = schema.decode(&Frame::parse(&record, None).unwrap()).unwrap();
    assert!(allocated < decoded.len(), "{allocated} bytes allocated");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listing_topics_through_v3_builds_no_tree() {
    const TOPICS: usize = 50;
    if !is_alone("listing_topics_through_v3_builds_no_tree") {
        return;
    }
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    for number in 0..TOPICS {
        client.create_topic(&format!("t{number}"), json!({ "partitions": 1 })).await;
    }
    let clusters = client.json("/v3/clusters").await;
    let id = clusters["data"][0]["cluster_id"].as_str().unwrap();
    // Background work only adds to a count, so the lowest is the closest to the request's own.
    let mut lowest = usize::MAX;
    for _ in 0..50 {
        let before = ALLOCATOR.stats().allocations;
        let response = client.get(&format!("/v3/clusters/{id}/topics")).send().await.unwrap();
        response.error_for_status().unwrap().bytes().await.unwrap();
        lowest = lowest.min(ALLOCATOR.stats().allocations - before);
    }
    // A topic takes eight allocations, and a tree of JSON values would take about 100.
    assert!(lowest < 30 * TOPICS, "{lowest} allocations");
    cluster.stop().await;
}

/// Returns whether `test` has this process to itself. If not, runs it in a process of its own.
fn is_alone(test: &str) -> bool {
    if std::env::var_os(IS_ALONE).is_some() {
        return true;
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("counted_work::{test}"), "--nocapture"])
        .env(IS_ALONE, "1")
        .output()
        .unwrap();
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"));
    false
}

/// Returns the counts of this process, which has all three nodes and their client.
fn own_counts() -> [(&'static str, u64); 2] {
    let stats = ALLOCATOR.stats();
    let id = std::process::id();
    [
        ("allocations", (stats.allocations + stats.reallocations) as u64),
        ("system_calls", process::reads(id) + process::writes(id)),
    ]
}

/// Returns the sums of some metrics over all nodes.
async fn reported_counts(cluster: &Cluster) -> [(&'static str, u64); 3] {
    let mut metrics = String::new();
    for node in 0..3 {
        metrics += &cluster.client(node).metrics().await;
    }
    let sum = |name| {
        let lines = metrics.lines().filter(|line| line.starts_with(name));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    };
    [
        ("polls", sum("ottla_raft_replica_polls_total")),
        ("messages", sum("ottla_transport_messages_sent_total")),
        ("frames", sum("ottla_transport_frames_sent_total")),
    ]
}

/// Compares `cases` with their table of the budget.
pub fn check(table: &str, cases: &[Value]) {
    let budget: toml::Table = std::fs::read_to_string(BUDGET).unwrap().parse().unwrap();
    let budget = budget[table].as_table().unwrap();
    assert_eq!(budget.len(), cases.len(), "each case needs a budget: {cases:?}");
    let mut violations = String::new();
    for case in cases {
        let name = case["name"].as_str().unwrap();
        for (counter, limit) in budget[name].as_table().unwrap() {
            let counted = case[counter].as_f64().unwrap();
            let limit = limit.as_float().unwrap();
            if counted > limit {
                writeln!(violations, "  {name}: {counted:.2} {counter}, but the budget is {limit}")
                    .unwrap();
            }
        }
    }
    assert!(violations.is_empty(), "a {table} exceeds its work budget:\n{violations}{cases:#?}");
}
