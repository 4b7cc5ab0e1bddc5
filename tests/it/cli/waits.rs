//! A command that waits says why, and reports of a degraded cluster name the real cause.

use crate::harness::cli::ottla;
use crate::harness::{Cluster, DEADLINE, Options, eventually, free_addresses};
use serde_json::{Value, json};
use std::process::{Output, Stdio};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

/// Returns the command for a line of arguments that are separated by spaces.
fn patient_command(server: &str, line: &str) -> Command {
    let mut command = Command::from(ottla());
    command.args(line.split(' ')).args(["--server", server]);
    command.env("OTTLA_TIMEOUT", "5m").env_remove("OTTLA_FORMAT");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

async fn run_to_end(server: &str, line: &str) -> (i32, String, String) {
    let Output { status, stdout, stderr } = patient_command(server, line).output().await.unwrap();
    (status.code().unwrap(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

/// A command that is still running. It is killed on drop.
struct Running {
    child: Child,
    stderr: Lines<BufReader<ChildStderr>>,
    seen: Vec<String>,
}

impl Running {
    fn spawn(mut command: Command) -> Self {
        let mut child = command.spawn().unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap()).lines();
        Self { child, stderr, seen: Vec::new() }
    }

    fn start(server: &str, line: &str) -> Self {
        Self::spawn(patient_command(server, line))
    }

    /// Reads standard error until a line contains `text`.
    async fn expect(&mut self, text: &str) {
        while !self.seen.last().is_some_and(|line| line.contains(text)) {
            let line = timeout(DEADLINE, self.stderr.next_line())
                .await
                .ok()
                .and_then(|read| read.unwrap());
            self.seen.push(line.unwrap_or_else(|| panic!("no {text:?} in {:?}", self.seen)));
        }
    }

    /// Waits until the command succeeds, and returns all of its standard error.
    async fn succeed(mut self) -> Vec<String> {
        while let Some(line) = self.stderr.next_line().await.unwrap() {
            self.seen.push(line);
        }
        assert!(self.child.wait().await.unwrap().success(), "{:?}", self.seen);
        self.seen
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_say_what_they_wait_for_as_brokers_fail() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", 1, json!({})).await;
    let server = cluster.nodes[0].http.clone();
    for line in ["topic create lone -r 1", "partition move lone-0 --to 3 --wait"] {
        assert_eq!(run_to_end(&server, line).await.0, 0, "{line}");
    }

    cluster.pause(2).await;
    let paused = &cluster.nodes[2].http;
    let expected = format!("waiting for the cluster: {paused} does not respond; it may be paused");
    Running::start(paused, "topic list").expect(&expected).await;

    cluster.kill(2);
    with_one_broker_down(&mut cluster, &server).await;

    cluster.kill(1);
    cluster.kill(2);
    without_a_majority(&mut cluster, &server).await;
}

/// Checks the commands while broker 3 is down, and then restarts it.
async fn with_one_broker_down(cluster: &mut Cluster, server: &str) {
    // Drain a broker, because one that is merely down would not block a new topic.
    assert_eq!(run_to_end(server, "broker drain 2").await.0, 0);
    let mut create = Running::start(server, "topic create x");
    let quiet = ["topic create q --quiet", "topic create j --format json"];
    let quiet = quiet.map(|line| Running::start(server, line));
    let mut consume = Running::start(server, "consume lone");
    let mut health = Running::start(server, "cluster health --exit-when-healthy");
    let mut stop = Running::start(server, "cluster safe-to-stop 2 --wait");
    let too_few = "waiting for topic x: replication factor 3 needs as many brokers, but only 1 can accept \
                   replicas: broker 3 does not respond; broker 2 is draining";
    create.expect(too_few).await;
    consume.expect("waiting for topic lone: lone-0 has no leader: broker 3 does not respond").await;
    health.expect("waiting for the cluster to become healthy: ").await;
    stop.expect("waiting for broker 2 to be safe to stop: ").await;
    drop((consume, health, stop));

    // No broker could take the replicas even if broker 3 returned, so the request is not retried.
    let (code, _, error) = run_to_end(server, "broker decommission 2 --yes").await;
    assert!(code == 5 && error.contains("the cluster would have 2"), "{code} {error}");
    let (_, top, _) = run_to_end(server, "top --once -i 10ms").await;
    assert!(top.contains("without a leader: lone-0"), "{top}");
    eventually("an event gives the reason for a slow request", async || {
        let (_, events, _) = run_to_end(server, "events").await;
        let mut slow = events.lines().filter(|line| line.contains("slow-requests"));
        let has_reason = slow.any(|line| line.contains("; topic ") || line.contains("; lone-0"));
        (has_reason && events.contains("the events of node 3 are missing")).then_some(())
    })
    .await;

    assert_eq!(run_to_end(server, "broker undrain 2").await.0, 0);
    cluster.start_node(2);
    let notes = create.succeed().await;
    assert_eq!(notes.iter().filter(|line| *line == too_few).count(), 1, "{notes:?}");
    for command in quiet {
        assert_eq!(command.succeed().await, Vec::<String>::new());
    }
}

async fn without_a_majority(cluster: &mut Cluster, server: &str) {
    let no_controller = "the cluster has no controller: brokers 2, 3 do not respond";
    Running::start(server, "topic delete t --yes").expect(no_controller).await;
    let (code, health, _) = run_to_end(server, "cluster health").await;
    assert!(code == 7 && health.ends_with(" unknown\n"), "{code} {health}");

    // After a restart, the broker cannot load the metadata.
    cluster.kill(0);
    cluster.start_node(0);
    eventually("the broker responds", async || cluster.get(0, "/v1/cluster").await).await;
    let (code, _, error) = run_to_end(server, "recover plan --lost 2,3 --format json").await;
    let error: Value = serde_json::from_str(&error).unwrap();
    assert_eq!(code, 6, "{error}");
    assert!(
        error["error"]["message"].as_str().unwrap().starts_with("the cluster has no controller")
    );
    let hint = error["error"]["hint"].as_str().unwrap();
    assert!(hint.contains("recover metadata --data DIR --lost 2,3"), "{hint}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_consumer_says_when_its_broker_stops_responding() {
    let cluster = Cluster::start(Options::with_nodes(1)).await;
    let server = &cluster.nodes[0].http;
    assert_eq!(run_to_end(server, "topic create t").await.0, 0);
    let produce = cluster.client.post(cluster.url(0, "/v1/topics/t/records"));
    produce.json(&json!({"records": [{"value": "a"}]})).send().await.unwrap();
    let mut consume = Running::start(server, "consume t");
    consume.child.stdout.as_mut().unwrap().read_exact(&mut [0; 2]).await.unwrap();
    cluster.pause(0).await;
    consume.expect(&format!(": {server} does not respond; it may be paused")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_connection_error_is_reported() {
    let [server, endpoint]: [String; 2] = free_addresses(2).try_into().unwrap();
    let mut health = Running::start(&server, "cluster health --exit-when-healthy");
    // This listener accepts connections, but never responds.
    let _listener = std::net::TcpListener::bind(&endpoint).unwrap();
    let mut list = patient_command(&server, "backup list s3://bucket");
    list.env_clear().env("AWS_ENDPOINT_URL", format!("http://{endpoint}"));
    list.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
    let refusal = String::from_utf8(list.output().await.unwrap().stderr).unwrap();
    assert!(refusal.contains("set AWS_ALLOW_HTTP=true"), "{refusal}");
    list.env("AWS_ALLOW_HTTP", "true");
    Running::spawn(list).expect(&format!("waiting for S3: {endpoint} has not responded")).await;
    health.expect(&format!("waiting for the cluster: no broker is reachable at {server}")).await;
}
