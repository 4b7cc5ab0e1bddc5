//! `ottla bench` on temporary nodes: the reports are plausible, and all acknowledged records are
//! consumed. These tests do not check performance. They run one at a time and leave the other test
//! threads idle, so most run in `.ci/nightly`.

use crate::harness::cli::ottla;
use crate::harness::{Cluster, Options};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};
use tokio::task::block_in_place;

/// Serializes the runs, because a two-second run that competes with four other clusters may
/// complete no requests.
static RUN_LOCK: Mutex<()> = Mutex::new(());

fn bench_command(line: &str) -> Command {
    let mut command = ottla();
    command.args(line.split_whitespace()).env_remove("OTTLA_FORMAT").env_remove("OTTLA_SERVER");
    if line.starts_with("bench queue") {
        // An election on a busy machine would leave records locked that no worker has received.
        command.env("OTTLA_ELECTION_MIN_MS", "3000").env("OTTLA_ELECTION_MAX_MS", "5000");
    }
    command.stdin(Stdio::null());
    command
}

fn run_exclusively(line: &str) -> Output {
    let _guard = RUN_LOCK.lock();
    bench_command(line).output().unwrap()
}

/// Starts a run, sends it `signal` once its standard error contains `marker`, and returns its exit
/// code.
fn signal_after(marker: &str, line: &str, signal: Signal) -> Option<i32> {
    let _guard = RUN_LOCK.lock();
    let mut child =
        bench_command(line).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut stderr = lines.map(Result::unwrap).inspect(|line| eprintln!("{line}"));
    assert!(stderr.any(|line| line.contains(marker)), "the command never printed {marker:?}");
    kill_process(Pid::from_child(&child), signal).unwrap();
    assert_eq!(stderr.find(|line| line.contains("was not deleted")), None);
    child.wait().unwrap().code()
}

fn report(line: &str) -> Value {
    let output = run_exclusively(&format!("{line} --format json"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{line}: {stderr}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Asserts that the report's consumed records match its acknowledged records.
fn assert_consumed_matches_acked(report: &Value) {
    let comparison = &report["comparison"];
    assert_eq!(comparison["equal"], true, "{comparison}");
    assert_eq!(comparison["acknowledged"], comparison["consumed"], "{comparison}");
    assert!(comparison["acknowledged"]["records"].as_u64().unwrap() > 0, "{comparison}");
}

/// Asserts that the figures of a flow are consistent. On a slow machine, the measurement window may
/// contain no requests.
fn assert_flow(flow: &Value) {
    let number = |name: &str| flow[name].as_f64().unwrap();
    assert!(!flow["timeline"].as_array().unwrap().is_empty(), "{flow}");
    assert!(number("records") >= number("requests"), "{flow}");
    if number("requests") > 0.0 {
        let latency = |name: &str| flow["latency_ms"][name].as_f64().unwrap();
        assert!(latency("p50") > 0.0 && latency("p50") <= latency("p99"), "{flow}");
        assert!(latency("p99") <= latency("max"), "{flow}");
        assert!(!flow["percentiles"].as_array().unwrap().is_empty(), "{flow}");
    }
}

/// Writes the result of an earlier run to a temporary file.
fn previous_result_file(result: &Value) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), result.to_string()).unwrap();
    file
}

#[test]
fn bench_produce_reports_throughput_and_resource_usage() {
    let previous = previous_result_file(&json!({
        "bench": "produce", "version": "0.0.9", "engine": "segment",
        "load": {"partitions": 1}, "written": {"records_per_second": 100},
    }));
    let line = "bench produce --demo --duration 2s --warm-up 500ms --partitions 4 --producers 4 \
                --batch 10 --compare";
    let report = report(&format!("{line} {}", previous.path().display()));
    let compared = &report["compared"];
    let settings = compared["different_settings"].as_array().unwrap();
    let partitions = json!({"name": "load.partitions", "before": 1, "after": 4});
    assert!(settings.contains(&partitions), "{compared}");
    assert!(settings.iter().all(|setting| setting["name"] != "engine"), "{compared}");
    let rate = &compared["figures"][0];
    assert_eq!(
        (&rate["name"], &rate["before"]),
        (&"written.records_per_second".into(), &100.0.into())
    );
    assert_eq!(rate["after"], report["written"]["records_per_second"], "{rate}");
    assert_consumed_matches_acked(&report);
    assert_flow(&report["written"]);
    let acknowledged = &report["comparison"]["acknowledged"];
    let written = &report["written"];
    assert!(written["records"].as_u64() <= acknowledged["records"].as_u64(), "{report}");
    let bytes = acknowledged["bytes"].as_u64().unwrap();
    assert_eq!(bytes, 100 * acknowledged["records"].as_u64().unwrap(), "a record has 100 bytes");
    let cost = &report["cost"];
    assert!(cost["flushes_per_second"].as_f64().unwrap() > 0.0, "{cost}");
    if written["records"].as_u64() > Some(0) {
        assert!(cost["broker_cpu_seconds_per_million"].as_f64().unwrap() > 0.0, "{cost}");
        for part in ["file", "file_each_copy", "http"] {
            assert!(
                report["baseline"]["written_as_fraction_of"][part].as_f64().unwrap() > 0.0,
                "{report}"
            );
        }
    }
    assert_eq!(cost["broker_resident_bytes_max"].as_array().unwrap().len(), 3, "{cost}");
    let samples = cost["timeline"].as_array().unwrap();
    assert_eq!(samples.len(), report["written"]["timeline"].as_array().unwrap().len(), "{cost}");
    for sample in samples {
        let resident = sample["broker_resident_bytes"].as_array().unwrap();
        assert!(resident.len() == 3 && resident.iter().all(|bytes| bytes.as_u64() > Some(0)));
        assert!(sample["client_resident_bytes"].as_u64() > Some(0), "{sample}");
        assert!(sample["disk_megabytes_per_second"].is_number(), "{sample}");
    }
    assert_eq!((&report["engine"], &report["keep_bytes"]), (&"segment".into(), &Value::Null));
    assert!(report["baseline"]["file_megabytes_per_second"].as_f64().unwrap() > 0.0, "{report}");
}

#[test]
fn an_out_of_range_bench_option_is_reported_with_its_bounds_before_the_run() {
    for (line, expected) in [
        ("bench produce --demo --record-size 8", "--record-size 8: must be 32 to 1048576"),
        ("bench produce --demo --batch 5MiB", "at most 4194304"),
        ("bench produce --demo --duration 0s", "--duration"),
        ("bench produce --demo --path single --batch 9", "--batch 9"),
        ("bench produce --engine sled", "--demo"),
        ("bench produce --demo --keep 4", "not a size"),
        ("bench produce --demo --rate 0%", "1% to 100%"),
        ("bench produce --demo -p 4,4", "--partitions: each number may appear only once"),
        ("bench produce --demo -p 1,4 --html page.html", "--html requires a single run"),
        ("bench consume --demo --rate 50%", "specify records per second"),
        ("bench e2e --demo --subscribers 5", "--rate"),
        ("bench idle --demo --compare Cargo.toml", "not a single JSON value"),
    ] {
        let output = bench_command(line).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{line}: {stderr}");
        assert!(stderr.contains(expected), "{line}: {stderr}");
    }
}

#[test]
#[ignore = "run by .ci/nightly"]
fn every_scenario_compares_consumed_with_acknowledged_records() {
    let common = "--demo --duration 1s --warm-up 0s --partitions 3 --producers 3 --no-baseline";
    for (scenario, flows) in [
        ("consume --records 5000 --consumers 2", &["read"][..]),
        ("e2e --path json --rate 2000 --batch 10 --consumers 2", &["written", "read"]),
        ("e2e --path single --rate 200 --subscribers 5", &["written", "read"]),
        ("mixed --path single --records 50 --consumers 5", &["written", "read"]),
        ("produce --path ndjson --batch 100 -z zstd --acks leader --flush os", &["written"]),
        ("produce --keep 1MiB --batch 256KiB -z lz4", &["written"]),
        ("produce --secure", &["written"]),
        ("e2e --secure --path kafka --consumers 2", &["written", "read"]),
    ] {
        let report = report(&format!("bench {scenario} {common}"));
        assert_consumed_matches_acked(&report);
        for flow in flows {
            assert_flow(&report[flow]);
        }
        if flows.contains(&"read") {
            let delivered = &report["delivered"];
            assert_eq!(delivered["equal"], true, "{scenario}: {delivered}");
            assert!(delivered["records"].as_u64().unwrap() > 0, "{scenario}: {delivered}");
        }
        assert!(report["baseline"].is_null(), "{scenario}: {report}");
    }
}

#[test]
#[ignore = "run by .ci/nightly"]
fn bench_prints_one_line_per_run_and_compares_with_earlier_runs() {
    let previous = previous_result_file(&json!({
        "bench": "produce", "version": "0.0.9",
        "runs": [{"name": "2 partitions", "engine": "sled", "written": {"records_per_second": 1}}],
    }));
    let line = "bench produce --demo --path single --producers 4 -p 1,2 --rate 50% --duration 2s \
                --warm-up 0s --no-baseline --compare";
    let output = run_exclusively(&format!("{line} {}", previous.path().display()));
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{stdout}{stderr}");
    for expected in [
        "\n1 partition  ",
        "\n1 partition, at 50 %  ",
        "\n2 partitions  ",
        "\n2 partitions, at 50 %  ",
        "All acknowledged records were read back and verified",
        r#"runs[2 partitions].engine was "sled", and is now "segment""#,
        "\nruns[2 partitions].written.records_per_second  ",
    ] {
        assert!(stdout.contains(expected), "{expected:?} is not in {stdout}");
    }
}

#[test]
#[ignore = "run by .ci/nightly"]
fn bench_failover_loses_no_records() {
    let directory = tempfile::tempdir().unwrap();
    let page = directory.path().join("page.html");
    let report = report(&format!("bench failover --demo --times 1 --html {}", page.display()));
    assert_eq!((&report["lost"], &report["duplicated"]), (&0.into(), &0.into()), "{report}");
    assert!(report["acknowledged"].as_u64().unwrap() > 0, "{report}");
    let faults = report["faults"].as_array().unwrap();
    let name = |index: usize| faults[index]["fault"].as_str().unwrap();
    assert_eq!([name(0), name(1), name(2)], ["kill", "terminate", "pause"], "{report}");
    for fault in faults {
        let gaps = fault["gaps_ms"].as_array().unwrap();
        assert!(gaps.iter().all(|gap| gap.as_f64().unwrap() > 0.0), "{fault}");
    }
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.starts_with("<!DOCTYPE html>") && page.contains("<svg"), "{page}");
    assert!(!page.contains("src=") && !page.contains("href="), "the page is self-contained");
}

#[test]
#[ignore = "run by .ci/nightly"]
fn bench_round_trip_delays_replication_and_is_a_compared_setting() {
    let previous = previous_result_file(&json!({"bench": "produce"}));
    let line = "bench produce --demo --secure --round-trip 40ms --duration 2s --warm-up 0s -p 1 \
                --producers 1 --batch 1 --no-baseline --compare";
    let report = report(&format!("{line} {}", previous.path().display()));
    assert_consumed_matches_acked(&report);
    // Each record takes at least one round trip. A slow machine only lowers the count.
    let records = report["comparison"]["acknowledged"]["records"].as_u64().unwrap();
    assert!(records <= 2000 / 40, "{report}");
    let setting = json!({"name": "round_trip_ms", "before": null, "after": 40.0});
    let settings = report["compared"]["different_settings"].as_array().unwrap();
    assert!(settings.contains(&setting), "{report}");
}

#[test]
#[ignore = "run by .ci/nightly"]
fn bench_round_trip_lets_a_killed_leader_fail_over_and_rejoin() {
    let output = run_exclusively("bench failover --demo --round-trip 2ms --times 1 --fault kill");
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("round-trip=2ms"), "{output:?}");
}

#[test]
fn bench_round_trip_is_bounded_and_needs_temporary_nodes() {
    for (line, expected) in [
        ("bench produce --demo --round-trip 2", "must be 0ms to 100ms"),
        ("bench produce --demo --round-trip far", "is not a duration"),
        ("bench produce --round-trip 2ms", "--demo"),
    ] {
        let output = bench_command(line).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}

#[test]
#[ignore = "run by .ci/nightly"]
fn bench_idle_reports_memory_and_leader_recovery_time() {
    let report = report("bench idle --demo --partitions 12 --duration 1s");
    let nodes = report["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 3, "{report}");
    assert!(nodes.iter().all(|node| node["resident_bytes"].as_u64().unwrap() > 0), "{report}");
    assert!(report["all_led_again_seconds"].as_f64().unwrap() > 0.0, "{report}");
}

#[test]
#[ignore = "run by .ci/nightly"]
fn bench_churn_reports_topic_counts_and_memory() {
    let report = report("bench churn --demo --duration 1s");
    let last = report["looks"].as_array().unwrap().last().unwrap();
    assert!(last["topics"].as_u64().unwrap() > 0, "{report}");
    assert_eq!(last["resident_bytes"].as_array().unwrap().len(), 3, "{report}");
}

#[test]
#[ignore = "run by .ci/nightly"]
fn bench_decommission_preserves_the_removed_nodes_data() {
    let report = report("bench decommission --demo --size 8MiB --rate 50 --duration 1s");
    assert_consumed_matches_acked(&report);
    assert!(report["megabytes_per_second"].as_f64().unwrap() > 0.0, "{report}");
    assert!(report["bytes"].as_u64().unwrap() >= 8 << 20, "{report}");
}

#[test]
#[ignore = "run by .ci/nightly"]
fn bench_connections_measures_writes_with_new_and_idle_connections() {
    let report = report("bench connections --demo --secure --idle 50 --rate 20 --duration 1s");
    assert_eq!((&report["encrypted"], &report["idle_connections"]), (&true.into(), &50.into()));
    assert!(report["resident_bytes"][0].as_u64() > Some(0), "{report}");
    let rounds = report["rounds"].as_array().unwrap();
    let has_no_new_connections = |round: &Value| round["connections_per_second"] == 0.0;
    assert_eq!(
        rounds.iter().map(has_no_new_connections).collect::<Vec<_>>(),
        [true, false].repeat(3),
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_leaves_an_existing_cluster_unchanged() {
    let cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("orders", 2, json!({})).await;
    let topics = async || cluster.get(0, "/v1/topics").await.unwrap();
    let before = topics().await;
    let run = format!(
        "bench produce --server {} -p 2 --producers 2 --batch 10 --warm-up 0s --no-baseline",
        cluster.nodes[0].http
    );
    let result = block_in_place(|| report(&format!("{run} --duration 1s")));
    assert_consumed_matches_acked(&result);
    assert!(result["engine"].is_null(), "the engine of an existing cluster is unknown: {result}");
    assert_eq!(topics().await, before, "after a run");
    for (marker, signal) in [
        ("records/s", Signal::INT),
        ("records/s", Signal::HUP),
        // This signal arrives just before or just after the topic is created.
        ("deleted afterwards", Signal::TERM),
    ] {
        let code = block_in_place(|| signal_after(marker, &format!("{run} --duration 1m"), signal));
        assert_eq!(code, Some(130), "{signal:?}");
        assert_eq!(topics().await, before, "after {signal:?}");
    }
    let rejected = block_in_place(|| run_exclusively(&format!("{run} --replication-factor 5")));
    assert!(!rejected.status.success());
    assert_eq!(topics().await, before, "after a rejected run");
}

#[test]
#[ignore = "run by .ci/nightly"]
fn the_keyed_load_reads_back_its_records_for_each_partition_count() {
    let report =
        report("bench keyed --demo --duration 1s --warm-up 0s --producers 2 -p 2,12 --group");
    for (index, partitions) in [2, 12].into_iter().enumerate() {
        let case = &report["cases"][index];
        assert_eq!(case["partitions"], partitions);
        // Each producer completes at least one round of 512 records, however slow the machine is.
        let records = case["verified"]["records"].as_u64().unwrap();
        assert!(records >= 1024 && records.is_multiple_of(512), "{case}");
    }
}

#[test]
#[ignore = "run by .ci/nightly"]
fn the_transaction_loads_read_back_what_they_committed() {
    let report =
        report("bench transactions --demo --duration 1s --warm-up 0s --producers 2 --batch 10");
    let cases = report["cases"].as_array().unwrap();
    let names: Vec<&Value> = cases.iter().map(|case| &case["name"]).collect();
    assert_eq!(names, ["idempotent", "transactional", "small"]);
    // Each producer completes at least one repetition, however slow the machine is.
    for (case, records_each) in cases.iter().zip([60, 60, 3]) {
        let records = case["verified"]["records"].as_u64().unwrap();
        assert!(records >= 2 * records_each && records % records_each == 0, "{case}");
        assert_eq!(case["transactions_per_second"].is_null(), case["name"] == "idempotent");
    }
    for (flags, message) in [
        ("--commit-interval 2m", "--commit-interval must be 1ms to 1m"),
        ("--batch 1MiB", "× --partitions 6"),
    ] {
        let output = run_exclusively(&format!("bench transactions --demo {flags}"));
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
    }
}

#[test]
#[ignore = "run by .ci/nightly"]
fn queue_workers_acknowledge_each_record_of_the_backlog_once() {
    let report = report(
        "bench queue --demo --records 90 --record-size 64KiB --workers 4 --duration 5m --memory",
    );
    assert_eq!(report["backlog"], 90, "{report}");
    assert_eq!(report["verified"]["records"], 90, "{report}");
    assert_eq!(report["ran_dry"], true, "{report}");
    let resident = |stage: &str| report["memory"][stage][0].as_u64().unwrap();
    assert!(resident("empty") > resident("at_start"), "the tail cache is filled first: {report}");
    assert!(report["memory"]["backlog_bytes"].is_u64(), "{report}");
}

#[test]
#[ignore = "run by .ci/nightly"]
fn a_queue_run_that_ends_on_time_leaves_the_other_records_ready() {
    // Each receive takes a round trip, so no machine can finish the backlog.
    let report = report(
        "bench queue --demo --records 1000 --workers 3 --round-trip 20ms --duration 1s --warm-up 0s",
    );
    assert_eq!(report["ran_dry"], false, "{report}");
    assert!(report["memory"].is_null(), "{report}");
}
