//! CLI commands against a cluster started with `ottla demo`.

use crate::harness::DEADLINE;
use crate::harness::cli::ottla;
use crate::harness::demo::Demo;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

fn lines(count: usize) -> String {
    let mut lines = String::new();
    for n in 0..count {
        writeln!(lines, "key-{}:value-{n}", n % 10).unwrap();
    }
    lines
}

#[test]
fn topics_are_created_listed_described_altered_and_deleted() {
    let demo = Demo::start();
    let created = demo.json(&["topic", "create", "orders", "-p", "6", "-r", "3"]);
    assert_eq!((&created["created"], &created["topic"]["partitions"]), (&true.into(), &6.into()));
    let again = demo.run(&["topic", "create", "orders", "-p", "6", "-r", "3"]);
    assert_eq!(again.status.code(), Some(5));
    let again = demo.json(&["topic", "create", "orders", "--if-not-exists"]);
    assert_eq!(again["created"], false);

    assert_eq!(demo.json(&["topic", "list"])[0]["name"], "orders");
    let table = demo.stdout_of(&["topic", "list"]);
    assert!(
        table.starts_with("TOPIC   PARTITIONS  REPLICAS\norders           6         3"),
        "{table}"
    );

    let description = demo.json(&["topic", "describe", "orders"]);
    assert_eq!(description["partitions"].as_array().unwrap().len(), 6);
    let text = demo.stdout_of(&["topic", "describe", "orders"]);
    assert!(text.contains("PARTITION") && text.contains("max.message.bytes"), "{text}");

    let altered = demo.json(&["topic", "alter", "orders", "--set", "max.message.bytes=60000"]);
    assert_eq!(
        (&altered[0]["name"], &altered[0]["value"]),
        (&"max.message.bytes".into(), &"60000".into())
    );
    let altered = demo.json(&["topic", "alter", "orders", "--delete", "max.message.bytes"]);
    assert_eq!(altered[0]["is_default"], true);

    let expanded = demo.json(&["topic", "add-partitions", "orders", "--count", "8"]);
    assert_eq!(expanded["partitions"], 8);

    assert_eq!(demo.json(&["topic", "delete", "orders", "--yes"])["deleted"][0], "orders");
    assert_eq!(demo.run(&["topic", "describe", "orders"]).status.code(), Some(3));
    assert_eq!(demo.json(&["topic", "list"]).as_array().unwrap().len(), 0);
}

#[test]
fn produced_records_are_consumed_in_order_per_key() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "events", "-p", "6"]);
    for (codec, count) in [("none", 1000), ("gzip", 10), ("snappy", 10), ("lz4", 10), ("zstd", 10)]
    {
        let args =
            ["events", "--key-separator", ":", "-z", codec, "-H", "from:test", "--format", "json"];
        let output = demo.run_produce(&args, &lines(count));
        assert_eq!(output.status.code(), Some(0), "{codec}: {output:?}");
        let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(summary["records"], count, "{codec}");
    }
    let records = demo.stdout_of(&["consume", "events", "--no-follow", "--format", "json"]);
    let mut values_by_key: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for record in records.lines() {
        let record: Value = serde_json::from_str(record).unwrap();
        assert_eq!(record["headers"][0]["value"], "test");
        let key = record["key"].as_str().unwrap().to_owned();
        values_by_key.entry(key).or_default().push(record["value"].as_str().unwrap().to_owned());
    }
    assert_eq!(values_by_key.len(), 10);
    for (key, values) in values_by_key {
        let n: usize = key.strip_prefix("key-").unwrap().parse().unwrap();
        let first: Vec<String> = (0..100).map(|i| format!("value-{}", i * 10 + n)).collect();
        assert_eq!(values[..100], first, "{key}");
        assert_eq!(values[100..], vec![format!("value-{n}"); 4], "{key}");
    }
}

#[test]
fn consume_starts_and_stops_at_the_requested_positions() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "one"]);
    let output = demo.run_produce(&["one", "-k", "k"], "a\nb\nc\nd");
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let consume =
        |args: &[&str]| demo.stdout_of(&[&["consume", "one", "-f", "%o%v "], args].concat());
    assert_eq!(consume(&["--no-follow"]), "0a 1b 2c 3d ");
    assert_eq!(consume(&["--no-follow", "-o", "-2"]), "2c 3d ");
    assert_eq!(consume(&["--no-follow", "-o", "1"]), "1b 2c 3d ");
    assert_eq!(consume(&["--no-follow", "-o", "latest"]), "");
    assert_eq!(consume(&["--no-follow", "-o", "@-1h"]), "0a 1b 2c 3d ");
    assert_eq!(consume(&["-n", "2"]), "0a 1b ", "-n ends the command without --no-follow");
    assert_eq!(demo.run(&["consume", "one", "-p", "7"]).status.code(), Some(3));
    assert_eq!(demo.run(&["consume", "none-such"]).status.code(), Some(3));
    let out_of_range = demo.run(&["consume", "one", "--no-follow", "-o", "99"]);
    assert_eq!(out_of_range.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&out_of_range.stderr).contains("0..4"), "{out_of_range:?}");

    demo.stdout_of(&["topic", "trim", "one", "-p", "0", "--before", "2", "--yes"]);
    assert_eq!(consume(&["--no-follow"]), "2c 3d ");
}

#[test]
fn consume_exits_quietly_on_a_broken_pipe() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "pipe"]);
    let output = demo.run_produce(&["pipe"], &lines(50_000));
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let mut consumer = demo
        .command(&["consume", "pipe", "--no-follow"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut first = [0; 10];
    consumer.stdout.take().unwrap().read_exact(&mut first).unwrap();
    let output = consumer.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(crate::harness::demo::notes(&output), "");
}

#[test]
fn an_interrupted_consume_exits_with_code_130() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "wait"]);
    let output = demo.run_produce(&["wait"], "here\n");
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let mut consumer = demo.command(&["consume", "wait"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(consumer.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "here\n");
    kill_process(Pid::from_child(&consumer), Signal::INT).unwrap();
    assert_eq!(consumer.wait().unwrap().code(), Some(130));
}

#[test]
fn a_consumer_and_a_producer_continue_when_a_node_is_killed() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "kill", "-p", "3", "-r", "3"]);
    let mut consumer = demo
        .command(&["consume", "kill", "-n", "2000", "-f", "%v\n"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let output = demo.run_produce(&["kill", "--key-separator", ":"], &lines(1000));
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let leader = demo.json(&["topic", "describe", "kill"])["partitions"][0]["leader"].as_u64();
    demo.kill_node(leader.unwrap());
    let output = demo.run_produce(&["kill", "--key-separator", ":"], &lines(1000));
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let mut values = String::new();
    consumer.stdout.take().unwrap().read_to_string(&mut values).unwrap();
    assert_eq!(consumer.wait().unwrap().code(), Some(0));
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    values.lines().for_each(|value| *counts.entry(value).or_default() += 1);
    assert_eq!(counts.len(), 1000);
    assert!(counts.values().all(|&times| times == 2), "{counts:?}");
    assert_eq!(demo.run(&["cluster", "health"]).status.code(), Some(7));
}

#[test]
fn a_restarted_demo_keeps_its_data() {
    let demo = Demo::start();
    assert_eq!(demo.json(&["cluster", "health"])["healthy"], true);
    let cluster = demo.json(&["cluster", "info"]);
    demo.stdout_of(&["topic", "create", "kept"]);
    let output = demo.run_produce(&["kept"], "still here\n");
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let servers = demo.servers.clone();
    let demo = Demo::start_in(demo.stop());
    // Another test may take a port between the two runs, and the demo then replaces that port.
    assert!(servers.split(',').any(|server| demo.servers.contains(server)), "{servers}");
    assert_eq!(demo.json(&["cluster", "info"])["cluster_id"], cluster["cluster_id"]);
    assert_eq!(demo.stdout_of(&["consume", "kept", "--no-follow"]), "still here\n");
}

#[test]
fn a_second_demo_in_one_directory_is_refused() {
    let demo = Demo::start();
    let second = ottla().args(["demo", "--data"]).arg(demo.data.path()).output().unwrap();
    assert_eq!(second.status.code(), Some(5), "{second:?}");
    let stderr = String::from_utf8_lossy(&second.stderr);
    assert!(stderr.contains(demo.nodes[0]["http"].as_str().unwrap()), "{stderr}");
    assert!(stderr.contains("--any-port"), "{stderr}");
}

#[test]
fn nodes_die_with_a_demo_that_is_killed() {
    let mut demo = Demo::start();
    demo.process.kill().unwrap();
    demo.process.wait().unwrap();
    for node in &demo.nodes {
        // The port closes when the node exits. A deadline bounds the wait.
        let started = std::time::Instant::now();
        while std::net::TcpStream::connect(node["http"].as_str().unwrap()).is_ok() {
            assert!(started.elapsed() < DEADLINE, "node {} is still running", node["id"]);
            std::thread::yield_now();
        }
    }
}

#[test]
fn errors_for_misspelled_names_include_suggestions() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "orders", "-p", "3", "-r", "3"]);
    for args in [
        &["topic", "describe", "ordrs"][..],
        &["topic", "delete", "ordrs"],
        &["topic", "alter", "ordrs", "--set", "segment.ms=5"],
        &["topic", "add-partitions", "ordrs", "-p", "9"],
        &["consume", "ordrs"],
        &["produce", "ordrs", "/dev/null"],
        &["partition", "move-leader", "ordrs-0"],
    ] {
        let (code, stderr) = demo.code_and_stderr(args);
        assert!(code == 3 && stderr.contains("did you mean orders?"), "{args:?}: {code} {stderr}");
    }
    for args in [
        &["broker", "drain", "9"][..],
        &["broker", "decommission", "9", "--dry-run"],
        &["broker", "replace", "2", "--with", "9", "--yes"],
        &["broker", "replace", "2", "--with", "9", "--dry-run"],
        &["partition", "move", "orders-0", "--to", "1,2,9"],
        &["partition", "move-leader", "orders-0", "--to", "9"],
    ] {
        let (code, stderr) = demo.code_and_stderr(args);
        assert!(code == 3 && stderr.contains("there is no broker 9"), "{args:?}: {code} {stderr}");
    }
    let itself = demo.code_and_stderr(&["broker", "replace", "2", "--with", "2", "--yes"]);
    assert!(itself.0 == 1 && itself.1.contains("cannot replace itself"), "{itself:?}");
    let plan = demo.code_and_stderr(&["partition", "move", "--plan", "/nonexistent/plan"]);
    assert!(plan.0 == 3 && plan.1.contains("/nonexistent/plan"), "{plan:?}");
    assert_eq!(demo.code_and_stderr(&["quota", "remove", "--user", "nobody"]).0, 3);
    let kafka = demo.nodes[0]["kafka"].as_str().unwrap();
    let (code, stderr) = demo.code_and_stderr(&["topic", "list", "--server", kafka]);
    assert!(code == 6 && stderr.contains("the broker's HTTP port"), "{code} {stderr}");

    let create_args = ["topic", "create", "orders", "-p", "6", "--if-not-exists"];
    let (code, stderr) = demo.code_and_stderr(&create_args);
    assert!(code == 0 && stderr.contains("partitions 3 instead of 6"), "{code} {stderr}");
    assert_eq!(demo.json(&create_args)["differences"][0], "partitions 3 instead of 6");
    let explanation = demo.stdout_of(&["config", "explain", "segment.ms"]);
    assert!(
        explanation.contains("topic alter") && explanation.contains("default"),
        "{explanation}"
    );
}

#[test]
fn commands_report_replica_and_leader_changes() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "t", "-r", "3"]);
    let replicas = demo.json(&["topic", "describe", "t"])["partitions"][0]["replicas"].clone();
    let previous = replicas[0].as_u64().unwrap();
    let next = replicas[1].as_u64().unwrap();
    let stdout = demo.stdout_of(&["partition", "move-leader", "t-0"]);
    let expected =
        format!("broker {next} is now the preferred leader of t-0, instead of broker {previous}\n");
    assert_eq!(stdout, expected);
    let stdout =
        demo.stdout_of(&["topic", "alter", "t", "--replication-factor", "1", "--wait", "--yes"]);
    assert_eq!(stdout, "t has 1 replica of each partition\n");

    demo.kill_node(3);
    let started = std::time::Instant::now();
    while !demo.stdout_of(&["top", "--once", "-i", "10ms"]).contains("broker 3 does not respond") {
        assert!(started.elapsed() < DEADLINE, "top does not report that broker 3 is down");
    }
    // Drain the broker, because one that is merely down would not block a new topic.
    demo.stdout_of(&["broker", "drain", "3"]);
    let (code, stdout) =
        demo.code_and_stderr(&["topic", "create", "u", "-r", "3", "--timeout", "10s"]);
    assert!(code == 6 && stdout.contains("broker 3 does not respond"), "{code} {stdout}");
}
