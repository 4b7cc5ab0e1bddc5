//! `ottla consume` without a group: several topics, patterns, and topics and partitions that appear
//! later.

use crate::harness::DEADLINE;
use crate::harness::demo::Demo;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// Starts a cluster of one node.
pub fn single_node() -> Demo {
    Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1"])
}

/// Splits a command line at its spaces.
pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command, and returns its exit code and standard error.
pub fn run_failing(demo: &Demo, line: &str) -> (i32, String) {
    demo.code_and_stderr(&words(line))
}

/// Runs a command that must succeed, and returns its output lines in sorted order.
pub fn sorted_lines(demo: &Demo, line: &str) -> Vec<String> {
    let mut lines: Vec<String> = demo.stdout_of(&words(line)).lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Runs `ottla produce` with these arguments, which must succeed.
pub fn produce_lines(demo: &Demo, args: &str, lines: &str) {
    let output = demo.run_produce(&words(args), lines);
    assert!(output.status.success(), "{output:?}");
}

/// A running `ottla consume`.
struct Follower {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Follower {
    fn start(demo: &Demo, line: &str) -> Self {
        let mut command = Command::from(demo.command(&words(line)));
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    async fn next_line(&mut self) -> Option<String> {
        timeout(DEADLINE, self.lines.next_line()).await.unwrap().unwrap()
    }
}

#[test]
fn several_topics_or_a_pattern_are_read_to_their_end() {
    let demo = single_node();
    for topic in ["logs-a", "logs-b", "old-logs-c"] {
        demo.stdout_of(&["topic", "create", topic, "-p", "2"]);
        produce_lines(&demo, &format!("{topic} -p 1"), &format!("{topic}\n"));
    }
    for (args, expected) in [
        ("logs-a old-logs-c logs-a", &["logs-a", "old-logs-c"][..]),
        ("logs-a logs-b -g g", &["logs-a", "logs-b"]),
        ("--topic-pattern logs-.*", &["logs-a", "logs-b"]),
        ("--topic-pattern .* --exclude .*-b", &["logs-a", "old-logs-c"]),
        ("--topic-pattern .* -p 0", &[]),
        ("--topic-pattern .* -p 7", &[]),
    ] {
        assert_eq!(sorted_lines(&demo, &format!("consume -e {args}")), expected, "{args}");
    }
    for (args, exit, message) in [
        ("logs-a missing", 3, "missing"),
        ("logs-a logs-b -p 2", 3, "has no partition 2"),
        ("--topic-pattern logs", 3, "whole name"),
        ("--topic-pattern *-a", 2, "regular expression"),
        ("logs-a --exclude x", 2, "--exclude"),
    ] {
        let (code, stderr) = run_failing(&demo, &format!("consume -e {args}"));
        assert!(code == exit && stderr.contains(message), "{args}: {code} {stderr}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_topics_and_partitions_are_read_from_their_first_record() {
    let demo = single_node();
    demo.stdout_of(&words("topic create a1"));
    produce_lines(&demo, "a1", "skipped\nlast\n");
    let mut pattern = Follower::start(&demo, "consume --topic-pattern a. -o -1");
    let mut named = Follower::start(&demo, "consume a1 -o -1");
    for follower in [&mut pattern, &mut named] {
        assert_eq!(follower.next_line().await.unwrap(), "last");
    }

    demo.stdout_of(&words("topic add-partitions a1 -p 2"));
    produce_lines(&demo, "a1 -p 1", "one\ntwo\n");
    for follower in [&mut pattern, &mut named] {
        assert_eq!(follower.next_line().await.unwrap(), "one");
        assert_eq!(follower.next_line().await.unwrap(), "two");
    }

    // The deletion of a topic ends only the command that named it.
    demo.stdout_of(&words("topic delete a1 --yes"));
    assert_eq!(named.next_line().await, None);
    assert_eq!(named.process.wait().await.unwrap().code(), Some(3));
    for topic in ["a1", "a2"] {
        demo.stdout_of(&["topic", "create", topic]);
        produce_lines(&demo, topic, &format!("{topic} first\n{topic} second\n"));
        assert_eq!(pattern.next_line().await.unwrap(), format!("{topic} first"));
        assert_eq!(pattern.next_line().await.unwrap(), format!("{topic} second"));
    }
}

#[test]
#[ignore = "creates thousands of partitions"]
fn consume_reads_more_partitions_than_a_broker_allows_requests() {
    let demo = single_node();
    demo.stdout_of(&words("topic create wide -p 3200 --timeout 5m"));
    let mut lines: Vec<String> = (0..5000).map(|key| format!(r#"{{"k":"{key}"}}"#)).collect();
    lines.sort();
    produce_lines(&demo, "wide --key-field k --timeout 5m", &lines.join("\n"));
    assert_eq!(sorted_lines(&demo, "consume wide -o earliest --no-follow"), lines);
    assert_eq!(sorted_lines(&demo, "consume wide -g all -o earliest --no-follow"), lines);
    assert_eq!(demo.stdout_of(&words("consume wide -g all -o earliest --no-follow")), "");
}

/// `consume` opens a connection for each partition of a wide topic.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_connections_waits_for_a_busy_broker() {
    use crate::harness::{Cluster, Options};

    let cluster = Cluster::start(Options::with_nodes(1)).await;
    let kernel_max = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
    let count = kernel_max.trim().parse::<usize>().unwrap().min(200);
    cluster.pause(0).await;
    let address = cluster.nodes[0].http.parse().unwrap();
    let timeout = std::time::Duration::from_secs(30);
    let connect = |_| std::net::TcpStream::connect_timeout(&address, timeout);
    let connections: Result<Vec<_>, _> = (0..count).map(connect).collect();
    cluster.resume(0);
    assert_eq!(connections.unwrap().len(), count);
}
