//! Consumer groups from the CLI: `ottla group`, and `ottla consume -g` while consumers are stopped
//! and brokers are killed.

use crate::harness::cli::{expect_success, ottla};
use crate::harness::records::numbered_records;
use crate::harness::{Cluster, DEADLINE, Options, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::os::{fd::OwnedFd, unix::net::UnixStream};
use std::process::{Output, Stdio};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Builds an `ottla` command that uses all nodes as its servers.
fn cluster_command(cluster: &Cluster, args: &[&str]) -> Command {
    let servers: Vec<&str> = cluster.nodes.iter().map(|node| node.http.as_str()).collect();
    let mut command = Command::from(ottla());
    command.args(args).env("OTTLA_SERVER", servers.join(",")).env_remove("OTTLA_FORMAT");
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn run_with_deadline(cluster: &Cluster, args: &[&str]) -> Output {
    let file = NamedTempFile::new().unwrap();
    let mut command = cluster_command(cluster, args);
    let process = command.stdout(file.reopen().unwrap()).stderr(Stdio::piped()).spawn().unwrap();
    let output = timeout(DEADLINE, process.wait_with_output()).await;
    let output = output.unwrap_or_else(|_| panic!("{args:?} hangs")).unwrap();
    Output { stdout: std::fs::read(file.path()).unwrap(), ..output }
}

/// Runs a command that must succeed, and returns its standard output.
async fn stdout_of(cluster: &Cluster, args: &[&str]) -> String {
    expect_success(args, run_with_deadline(cluster, args).await)
}

async fn json_of(cluster: &Cluster, args: &[&str]) -> Value {
    let stdout = stdout_of(cluster, &[args, &["--format", "json"]].concat()).await;
    serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{args:?}: {stdout}: {error}"))
}

/// A running `ottla consume` process.
struct Consumer {
    process: Child,
    output: BufReader<NamedTempFile>,
}

impl Consumer {
    fn start(cluster: &Cluster, args: &[&str]) -> Self {
        let args = [&["consume", "-f", "%t %v\\n"], args].concat();
        let file = NamedTempFile::new().unwrap();
        let process =
            cluster_command(cluster, &args).stdout(file.reopen().unwrap()).spawn().unwrap();
        Self { process, output: BufReader::new(file) }
    }

    async fn next_line(&mut self) -> String {
        let mut line = String::new();
        eventually("a record arrives", async || {
            self.output.read_line(&mut line).unwrap();
            line.strip_suffix('\n').map(str::to_owned)
        })
        .await
    }

    /// Sends `signal` to the consumer, and returns its exit code.
    async fn stop(mut self, signal: Signal) -> Option<i32> {
        let pid = i32::try_from(self.process.id().unwrap()).unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
        let status = timeout(DEADLINE, self.process.wait()).await.expect("exits in time").unwrap();
        status.code()
    }
}

async fn member_count(cluster: &Cluster, node: usize) -> usize {
    let group = cluster.get(node, "/v1/groups/g").await;
    group.map_or(usize::MAX, |group| group["members"].as_array().unwrap().len())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_consumed_described_reset_and_deleted() {
    let cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 4, json!({})).await;
    cluster.produce_until_accepted(0, "t", &numbered_records(4, 0..100)).await;
    assert!(stdout_of(&cluster, &["group", "list"]).await.is_empty());

    // The second run resumes where the first stopped, so together they print each record once.
    let first = stdout_of(&cluster, &["consume", "t", "-g", "g", "-n", "60"]).await;
    let second = stdout_of(&cluster, &["consume", "t", "-g", "g", "-n", "40"]).await;
    assert_eq!((first.lines().count(), second.lines().count()), (60, 40));
    let all: BTreeSet<&str> = first.lines().chain(second.lines()).collect();
    assert_eq!(all.len(), 100);

    let group = json_of(&cluster, &["group", "describe", "g"]).await;
    assert_eq!((&group["state"], &group["lag"]), (&json!("empty"), &json!(0)), "{group}");
    let text = stdout_of(&cluster, &["group", "describe", "g"]).await;
    assert!(text.contains("group        g\nstate        empty"), "{text}");
    assert!(text.contains("TOPIC  PARTITION  COMMITTED  START  END  LAG  MEMBER"), "{text}");
    let list = stdout_of(&cluster, &["group", "list"]).await;
    assert!(list.lines().nth(1).unwrap().starts_with("g      empty"), "{list}");

    // Without `--execute`, a reset is only previewed.
    let plan = run_with_deadline(&cluster, &["group", "reset", "g", "--to", "earliest"]).await;
    let stdout = plan.stdout;
    let stderr = String::from_utf8(plan.stderr).unwrap();
    assert_eq!(String::from_utf8(stdout).unwrap().lines().count(), 5, "one row per partition");
    assert!(stderr.contains("--execute"), "{stderr}");
    assert_eq!(json_of(&cluster, &["group", "describe", "g"]).await["lag"], 0, "nothing changed");
    let executed = json_of(&cluster, &["group", "reset", "g", "--by", "-5", "--execute"]).await;
    assert_eq!(executed["dry_run"], false);
    assert_eq!(
        executed["offsets"][0],
        json!({ "topic": "t", "partition": 0, "from": 25, "to": 20 })
    );
    assert_eq!(json_of(&cluster, &["group", "describe", "g"]).await["lag"], 20);

    // `--to` accepts relative and absolute offsets. An out-of-range offset is clamped and reported.
    let relative = json_of(&cluster, &["group", "reset", "g", "--to", "-2"]).await;
    assert_eq!(relative["offsets"][0]["to"], 23);
    let out_of_range = run_with_deadline(&cluster, &["group", "reset", "g", "--to", "99"]).await;
    assert_eq!(out_of_range.status.code(), Some(0));
    let stderr = String::from_utf8(out_of_range.stderr).unwrap();
    assert!(
        stderr.contains("t partition 0 has no offset 99: the nearest valid offset is 25"),
        "{stderr}"
    );
    let unknown_group =
        run_with_deadline(&cluster, &["group", "reset", "nobody", "--to", "earliest"]).await;
    assert_eq!(unknown_group.status.code(), Some(3), "{unknown_group:?}");

    // A group with a member cannot be reset or deleted. The member leaves immediately on SIGTERM.
    let mut consumer = Consumer::start(&cluster, &["t", "-g", "g"]);
    for _ in 0..20 {
        consumer.next_line().await;
    }
    let rejected = run_with_deadline(
        &cluster,
        &["group", "reset", "g", "--to", "latest", "--execute", "--yes"],
    )
    .await;
    assert_eq!(rejected.status.code(), Some(5));
    assert_eq!(run_with_deadline(&cluster, &["group", "delete", "g"]).await.status.code(), Some(5));
    assert_eq!(consumer.stop(Signal::TERM).await, Some(130));
    let group = json_of(&cluster, &["group", "describe", "g"]).await;
    assert_eq!((&group["state"], &group["lag"]), (&json!("empty"), &json!(0)), "{group}");
    assert_eq!(
        json_of(&cluster, &["group", "delete", "g", "--yes"]).await,
        json!({ "deleted": ["g"] })
    );
    assert_eq!(
        run_with_deadline(&cluster, &["group", "describe", "g"]).await.status.code(),
        Some(3)
    );

    for invalid_args in [
        &["consume", "t", "-g", "g", "-o", "17"][..],
        &["consume", "t", "--topic-pattern", "t.*"],
        &["consume"],
        &["group", "reset", "g"],
    ] {
        assert_eq!(
            run_with_deadline(&cluster, invalid_args).await.status.code(),
            Some(2),
            "{invalid_args:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_drains_a_group_and_exits() {
    let cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 4, json!({})).await;
    let drain = ["consume", "t", "-g", "g", "--no-follow"];
    assert_eq!(stdout_of(&cluster, &drain).await, "", "the topic is empty");
    for round in 0..3 {
        cluster
            .produce_until_accepted(0, "t", &numbered_records(4, round * 700..(round + 1) * 700))
            .await;
        let stdout = stdout_of(&cluster, &drain).await;
        let values: BTreeSet<u64> = stdout.lines().map(|line| line.parse().unwrap()).collect();
        assert_eq!((stdout.lines().count(), values.len()), (700, 700));
        assert!(values.into_iter().eq(round * 700..(round + 1) * 700));
        assert_eq!(json_of(&cluster, &["group", "describe", "g"]).await["lag"], 0);
    }
    // A committed offset past the end is reset, which must not look as if all had been read.
    let past_end = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 1_000_000 }] });
    for group in ["a", "b", "c", "d", "e"] {
        cluster.http(0).call(&format!("PUT /v1/groups/{group}/offsets"), &past_end).await;
        let stdout = stdout_of(&cluster, &["consume", "t", "-g", group, "--no-follow"]).await;
        assert_eq!(stdout.lines().count(), 2100, "group {group}");
    }
    let unknown_topic =
        run_with_deadline(&cluster, &["consume", "none-such", "-g", "g", "--no-follow"]).await;
    assert_eq!(unknown_topic.status.code(), Some(3), "{unknown_topic:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_drains_a_group_gives_up_without_a_quorum() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    cluster.kill(1);
    cluster.kill(2);
    let drain = ["consume", "t", "-g", "g", "--no-follow", "--timeout", "3s"];
    let output = run_with_deadline(&cluster, &drain).await;
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(6), "{stderr}");
    assert!(stderr.contains("error: ") && !stderr.contains("ottla demo"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn group_members_survive_a_broker_kill_and_take_over_from_each_other() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("a", 4, json!({})).await;
    cluster.create_topic("b", 4, json!({})).await;
    let pattern = ["-g", "g", "--topic-pattern", "[ab]"];
    let mut first = Consumer::start(&cluster, &pattern);
    let second = Consumer::start(&cluster, &pattern);
    eventually("both members have half of the partitions", async || {
        let group = cluster.get(0, "/v1/groups/g").await?;
        let members = group["members"].as_array()?;
        let is_balanced =
            members.iter().all(|member| member["assigned"].as_array().unwrap().len() == 4);
        (members.len() == 2 && is_balanced).then_some(())
    })
    .await;
    assert_eq!(second.stop(Signal::INT).await, Some(130));
    eventually("the stopped member has left", async || {
        (member_count(&cluster, 0).await == 1).then_some(())
    })
    .await;

    cluster.produce_until_accepted(0, "a", &numbered_records(4, 0..8)).await;
    let mut seen = BTreeSet::new();
    while seen.len() < 8 {
        seen.insert(first.next_line().await);
    }
    cluster.kill(0);
    cluster.produce_until_accepted(1, "a", &numbered_records(4, 8..16)).await;
    cluster.produce_until_accepted(1, "b", &numbered_records(4, 0..8)).await;
    while seen.len() < 24 {
        seen.insert(first.next_line().await);
    }
    assert!(seen.contains("a 15") && seen.contains("b 7"), "{seen:?}");
    assert_eq!(first.stop(Signal::TERM).await, Some(130));
    eventually("the member has left and committed the printed records", async || {
        let group = cluster.get(1, "/v1/groups/g").await?;
        (group["state"] == "empty" && group["lag"] == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_committed_only_when_their_reader_has_processed_them() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    cluster.http(0).create_topic("t", json!({ "partitions": 1 })).await;
    cluster.produce_until_accepted(0, "t", &numbered_records(1, 0..100)).await;
    let consume = ["consume", "t", "-g", "g", "--no-follow"];

    cluster.http(0).call("PUT /v1/queues/q", &json!({ "topics": ["t"] })).await;
    let receive = ["queue", "receive", "q", "--ack", "--wait", "5m"];
    for args in [&consume[..], &receive] {
        let (socket, _reader) = UnixStream::pair().unwrap();
        for stdout in [Stdio::piped(), OwnedFd::from(socket).into()] {
            let mut process = cluster_command(&cluster, args).stdout(stdout).spawn().unwrap();
            assert_eq!(process.wait().await.unwrap().code(), Some(2), "{args:?}");
        }
        let read_only = std::fs::File::open("/dev/null").unwrap();
        let mut process = cluster_command(&cluster, args).stdout(read_only).spawn().unwrap();
        assert_eq!(process.wait().await.unwrap().code(), Some(1), "{args:?}");
    }
    let failing = [&receive[..], &["--", "false"]].concat();
    assert_eq!(run_with_deadline(&cluster, &failing).await.status.code(), Some(1));
    for ending in [&["--", "cat"][..], &["--at-most-once"]] {
        let piped = cluster_command(&cluster, &[&receive, ending].concat()).output().await.unwrap();
        assert_eq!(expect_success(ending, piped).lines().count(), 1);
    }
    eventually("only the two processed jobs are acknowledged", async || {
        (cluster.get(0, "/v1/queues/q").await?["counts"]["acknowledged_total"] == 2).then_some(())
    })
    .await;
    let lossy = ["consume", "t", "-g", "lossy", "--no-follow", "--at-most-once"];
    for expected in [100, 0] {
        let piped = cluster_command(&cluster, &lossy).output().await.unwrap();
        assert_eq!(expect_success(&lossy, piped).lines().count(), expected);
    }

    let failing = [&consume[..], &["--", "sh", "-c", "cat >/dev/null; exit 3"]].concat();
    assert_eq!(run_with_deadline(&cluster, &failing).await.status.code(), Some(1));

    let interrupted = [&consume[..], &["--", "sh", "-c", "kill -INT $PPID; sleep 1"]].concat();
    assert_eq!(run_with_deadline(&cluster, &interrupted).await.status.code(), Some(130));

    let copying = [&consume[..], &["--", "cat"]].concat();
    assert_eq!(stdout_of(&cluster, &copying).await.lines().count(), 100);
    assert_eq!(stdout_of(&cluster, &consume).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_continues_after_removed_records_and_fails_once() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    cluster.http(0).create_topic("t", json!({ "partitions": 1 })).await;
    cluster.produce_until_accepted(0, "t", &numbered_records(1, 0..10)).await;
    stdout_of(&cluster, &["consume", "t", "-g", "g", "-n", "2"]).await;
    cluster
        .http(0)
        .call("POST /v1/topics/t/partitions/0/trim?accept_loss=true", &json!({ "offset": 7 }))
        .await;
    let consume = ["consume", "t", "-g", "g", "--no-follow"];
    let Output { status, stdout, stderr } = run_with_deadline(&cluster, &consume).await;
    let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert!(status.code() == Some(1) && stderr.contains("offsets 2 to 6 of t-0"), "{stderr}");
    assert_eq!(stdout.lines().count(), 3);
    assert_eq!(stdout_of(&cluster, &consume).await, "");

    // The command also ends if no record is left.
    cluster.produce_until_accepted(0, "t", &numbered_records(1, 10..12)).await;
    cluster
        .http(0)
        .call("POST /v1/topics/t/partitions/0/trim?accept_loss=true", &json!({ "offset": 12 }))
        .await;
    assert_eq!(run_with_deadline(&cluster, &consume).await.status.code(), Some(1));
    assert_eq!(stdout_of(&cluster, &consume).await, "");
}
