//! A cluster of real `ottla` processes on loopback, for tests that kill them.
//!
//! Every wait has a deadline and a condition. A node is killed only by its own process ID, and all
//! nodes are killed when the cluster is dropped.
#![allow(dead_code, unused_imports, unused_macros, reason = "each test file uses a part of it")]

pub mod broker;
pub mod cli;
pub mod consumers;
pub mod demo;
pub mod embedded;
pub mod history;
pub mod http;
pub mod load;
pub mod records;
pub mod transactions;

use cli::ottla;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use testbed::Process;
use tokio::time::{Instant, sleep, timeout};

/// The timeout of every wait in a test. It is long enough for a heavily loaded machine.
pub const DEADLINE: Duration = Duration::from_mins(5);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);
/// The number of coordinators, unless a test chooses it. Each of three nodes leads one, and further
/// Raft groups would only cost time.
const COORDINATORS: u32 = 3;

/// Pauses a wait that has no event to wait for. A long wait polls less often, because polls take
/// CPU time from the work that is awaited.
async fn pause_poll(started: Instant) {
    sleep((started.elapsed() / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
}

/// Waits until `condition` returns a value. Panics with `description` at the deadline.
pub async fn eventually<T>(description: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    let waiting = async {
        loop {
            if let Some(value) = condition().await {
                return value;
            }
            pause_poll(started).await;
        }
    };
    timeout(DEADLINE, waiting)
        .await
        .unwrap_or_else(|_| panic!("not within {DEADLINE:?}: {description}"))
}

/// Generates one test for each listed function and storage engine. The tests on sled run in
/// `.ci/nightly`: the storage tests hold both engines to one contract, so the layers above rarely
/// tell them apart.
macro_rules! on_engines {
    ($($name:ident: $($engine:ident)*;)*) => {
        $(mod $name {
            $($crate::harness::on_engines!(@test $name $engine);)*
        })*
    };
    (@test $name:ident segment) => {
        #[tokio::test(flavor = "multi_thread")]
        async fn segment() {
            super::$name("segment").await;
        }
    };
    (@test $name:ident sled) => {
        #[tokio::test(flavor = "multi_thread")]
        #[ignore = "run by .ci/nightly"]
        async fn sled() {
            super::$name("sled").await;
        }
    };
}
pub(crate) use on_engines;

/// How a cluster is started.
#[derive(Clone)]
pub struct Options {
    /// The number of initial members.
    pub nodes: usize,
    /// `segment` or `sled`.
    pub engine: &'static str,
    /// Additional flags for every node. `{id}` in a flag stands for the id of the node.
    pub flags: Vec<String>,
}

impl Options {
    pub fn with_nodes(nodes: usize) -> Self {
        Self { nodes, engine: "segment", flags: Vec::new() }
    }

    pub fn three(engine: &'static str) -> Self {
        Self { nodes: 3, engine, flags: Vec::new() }
    }

    /// Lengthens the election timeouts, so that a busy machine does not cause elections.
    pub fn with_stable_leaders(self) -> Self {
        self.with_flag("--election-min-ms", 3000).with_flag("--election-max-ms", 5000)
    }

    pub fn with_flag(mut self, flag: &str, value: u64) -> Self {
        self.flags.push(flag.to_owned());
        self.flags.push(value.to_string());
        self
    }
}

/// A node, whose addresses stay the same across restarts.
pub struct Node {
    pub id: u64,
    pub http: String,
    pub peer: String,
    pub kafka: String,
    /// Whether the next start gives the Kafka listener another name than the default.
    pub renames_listener: bool,
    /// Whether the next start sizes the node for 32 cores.
    pub has_many_cores: bool,
    pub data: PathBuf,
    child: Option<Process>,
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub client: reqwest::Client,
    /// The URL scheme of the nodes.
    pub scheme: &'static str,
    pub options: Options,
    /// Declared last, so that it is dropped after the processes that write to it.
    dir: TempDir,
}

/// Returns free addresses that stay free, so that a killed node can bind them again. They use a
/// random loopback IP address, so that neither another test nor the ephemeral port of a connection
/// occupies them in the meantime.
pub fn free_addresses(count: usize) -> Vec<String> {
    let [a, b, c] = rand::random::<[u8; 3]>();
    let host = Ipv4Addr::new(127, a.clamp(1, 254), b, c.clamp(1, 254));
    // Hold all listeners until all ports are known, so that the ports are distinct.
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind((host, 0)).unwrap()).collect();
    listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect()
}

impl Node {
    fn new(id: u64, addresses: &[String], dir: &Path) -> Self {
        let [http, peer, kafka] = [0, 1, 2].map(|index| addresses[index].clone());
        Self {
            id,
            http,
            peer,
            kafka,
            renames_listener: false,
            has_many_cores: false,
            data: dir.join(format!("node-{id}")),
            child: None,
        }
    }
}

impl Cluster {
    /// Starts the nodes and waits until the cluster reports that it is healthy.
    pub async fn start(options: Options) -> Self {
        let mut cluster = Self::prepare(options);
        for index in 0..cluster.nodes.len() {
            cluster.start_node(index);
        }
        cluster.wait_until_healthy().await;
        cluster
    }

    /// Chooses addresses and directories without starting any node.
    pub fn prepare(options: Options) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let addresses = free_addresses(options.nodes * 3);
        let node = |(addresses, id)| Node::new(id, addresses, dir.path());
        let nodes = addresses.chunks(3).zip(1..).map(node).collect();
        let client = http::client_builder().build().unwrap();
        Self { nodes, client, scheme: "http", options, dir }
    }

    /// Starts one more node, which joins through the first.
    pub fn join(&mut self) {
        let index = self.add_node();
        self.start_node(index);
    }

    /// Prepares one more node without starting it, and returns its index.
    pub fn add_node(&mut self) -> usize {
        let index = self.nodes.len();
        self.nodes.push(Node::new(index as u64 + 1, &free_addresses(3), self.dir.path()));
        index
    }

    /// The `--initial` list of the cluster.
    pub fn initial_members(&self) -> String {
        let mut list = String::new();
        for node in self.nodes.iter().take(self.options.nodes) {
            write!(list, "{}{}={}", if list.is_empty() { "" } else { "," }, node.id, node.peer)
                .unwrap();
        }
        list
    }

    /// Returns the command that starts a node, for tests that modify it or expect it to fail.
    pub fn command(&self, index: usize) -> Command {
        let node = &self.nodes[index];
        let listener = if node.renames_listener { "renamed=" } else { "" };
        let mut command = ottla();
        command
            .arg("server")
            .args(["--node-id", &node.id.to_string()])
            .args(["--data", node.data.to_str().unwrap()])
            .args(["--http", &node.http])
            .args(["--peer", &node.peer])
            .args(["--kafka", &format!("{listener}{}", node.kafka)])
            .arg(if index < self.options.nodes {
                format!("--initial={}", self.initial_members())
            } else {
                format!("--join={}", self.nodes[0].peer)
            })
            .args(["--engine", self.options.engine])
            .args(self.options.flags.iter().map(|it| it.replace("{id}", &node.id.to_string())))
            // Disable replica balancing unless a test enables it with a flag.
            .env("OTTLA_BALANCE_EVERY_MS", "0")
            .env("OTTLA_COORDINATORS", COORDINATORS.to_string())
            .envs(node.has_many_cores.then_some(("TOKIO_WORKER_THREADS", "32")))
            .stdin(Stdio::null());
        command
    }

    pub fn start_node(&mut self, index: usize) {
        let command = self.command(index);
        self.start_node_with(index, command);
    }

    /// Starts a node with a custom command.
    pub fn start_node_with(&mut self, index: usize, command: Command) {
        std::fs::create_dir_all(&self.nodes[index].data).unwrap();
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_path(index))
            .unwrap();
        assert!(self.nodes[index].child.is_none(), "node {} is already running", index + 1);
        self.nodes[index].child = Some(Process::spawn(command, log).unwrap());
    }

    pub fn log_path(&self, index: usize) -> PathBuf {
        self.dir.path().join(format!("node-{}.log", index + 1))
    }

    /// Returns the current contents of a node's log file.
    pub fn log_text(&self, index: usize) -> String {
        std::fs::read_to_string(self.log_path(index)).unwrap_or_default()
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        self.nodes[index].child.take().expect("the node runs").kill();
    }

    /// Pauses a node with SIGSTOP, which leaves its connections open. Returns once all its threads
    /// have stopped.
    pub async fn pause(&self, index: usize) {
        let process = self.process(index);
        process.signal(Signal::STOP);
        eventually("every thread has stopped", async || process.is_paused().then_some(())).await;
    }

    /// Resumes a paused node with SIGCONT.
    pub fn resume(&self, index: usize) {
        self.process(index).signal(Signal::CONT);
    }

    fn process(&self, index: usize) -> &Process {
        self.nodes[index].child.as_ref().expect("the node runs")
    }

    /// Sends SIGTERM without waiting for the node to exit.
    pub fn send_sigterm(&self, index: usize) {
        self.process(index).signal(Signal::TERM);
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub async fn terminate(&mut self, index: usize) {
        self.send_sigterm(index);
        let status = self.wait_for_exit(index).await;
        assert!(
            status.success(),
            "node {} exited with {status}:\n{}",
            index + 1,
            self.log_text(index)
        );
    }

    /// Waits until a node exits on its own.
    pub async fn wait_for_exit(&mut self, index: usize) -> std::process::ExitStatus {
        let mut child = self.nodes[index].child.take().expect("the node runs");
        eventually("the node exits", async || child.try_wait().unwrap()).await
    }

    /// Returns whether a node has no process, which includes one that has just exited.
    pub fn has_exited(&mut self, index: usize) -> bool {
        self.nodes[index].child.take_if(|child| child.try_wait().unwrap().is_some());
        !self.is_running(index)
    }

    pub fn is_running(&self, index: usize) -> bool {
        self.nodes[index].child.is_some()
    }

    /// Returns the process ID of a running node.
    pub fn process_id(&self, index: usize) -> u32 {
        self.process(index).id()
    }

    pub fn http_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    pub fn url(&self, index: usize, path: &str) -> String {
        format!("{}://{}{path}", self.scheme, self.nodes[index].http)
    }

    /// Returns a client for one node.
    pub fn http(&self, index: usize) -> http::Client {
        self.http_as(index, &self.client)
    }

    /// Returns a client for one node that has the credentials of `client`.
    pub fn http_as(&self, index: usize, client: &reqwest::Client) -> http::Client {
        http::Client::with_base(client.clone(), self.url(index, ""))
    }

    /// Sends a request such as `GET /v1/topics`. Returns the body of a successful response.
    pub async fn try_send(
        &self,
        index: usize,
        line: &str,
        idempotency_key: Option<&str>,
        body: &Value,
    ) -> Result<Value, String> {
        let mut request = self.http(index).line(line, body);
        if let Some(key) = idempotency_key {
            request = request.header("idempotency-key", key);
        }
        let response = request.send().await.map_err(|error| error.to_string())?;
        let is_success = response.status().is_success();
        let text = response.text().await.map_err(|error| error.to_string())?;
        if is_success { Ok(serde_json::from_str(&text).unwrap_or_default()) } else { Err(text) }
    }

    pub async fn get(&self, index: usize, path: &str) -> Option<Value> {
        let response = self.client.get(self.url(index, path)).send().await.ok()?;
        if !response.status().is_success() {
            return None;
        }
        response.json().await.ok()
    }

    /// Waits until every running node reports that the cluster is healthy.
    pub async fn wait_until_healthy(&self) {
        for index in (0..self.nodes.len()).filter(|index| self.is_running(*index)) {
            let mut last = Value::Null;
            let started = Instant::now();
            let waiting = async {
                loop {
                    if let Some(health) = self.get(index, "/v1/cluster/health").await {
                        if health["healthy"] == true {
                            return;
                        }
                        last = health;
                    }
                    pause_poll(started).await;
                }
            };
            let is_healthy = timeout(DEADLINE, waiting).await.is_ok();
            assert!(
                is_healthy,
                "node {} is not healthy: {last}\n{}",
                index + 1,
                self.log_text(index)
            );
        }
    }

    pub async fn create_topic(&self, name: &str, partitions: u32, config: Value) {
        let body = json!({"partitions": partitions, "replication_factor": 3, "config": config});
        let index =
            (0..self.nodes.len()).find(|index| self.is_running(*index)).expect("a node runs");
        self.http(index).create_topic(name, body).await;
    }

    /// Sends JSON records to node `index` until it accepts them. A retry may store them twice.
    pub async fn produce_until_accepted(&self, index: usize, topic: &str, records: &[Value]) {
        let url = self.url(index, &format!("/v1/topics/{topic}/records"));
        let body = json!({ "records": records });
        eventually("the records are accepted", async || {
            let response = self.client.post(&url).json(&body).send().await.ok()?;
            (response.status() == 200).then_some(())
        })
        .await;
    }

    /// Returns the topic description from the first running node that provides it.
    pub async fn describe(&self, topic: &str) -> Option<Value> {
        for index in (0..self.nodes.len()).filter(|index| self.is_running(*index)) {
            if let Some(view) = self.get(index, &format!("/v1/topics/{topic}")).await {
                return Some(view);
            }
        }
        None
    }

    /// Waits until the partition has a leader, and returns the index of that node.
    pub async fn leader(&self, topic: &str, partition: usize) -> usize {
        eventually("the partition has a leader", async || {
            let view = self.describe(topic).await?;
            let id = view["partitions"][partition]["leader"].as_u64()?;
            self.nodes.iter().position(|node| node.id == id)
        })
        .await
    }

    /// Waits until every running node is ready and every replica of the topic is in sync. The
    /// in-sync state alone is not enough: it can be a second old, and so predate the kill of a
    /// node.
    pub async fn wait_until_in_sync(&self, topic: &str) {
        eventually("every node is ready and every replica is in sync", async || {
            let running = (0..self.nodes.len()).filter(|index| self.is_running(*index));
            for index in running {
                let response = self.client.get(self.url(index, "/readyz")).send().await.ok()?;
                response.status().is_success().then_some(())?;
            }
            let view = self.describe(topic).await?;
            view["partitions"]
                .as_array()?
                .iter()
                .all(|p| {
                    p["in_sync"].as_array().map(Vec::len) == p["replicas"].as_array().map(Vec::len)
                })
                .then_some(())
        })
        .await;
    }

    /// Reads all records of a partition through node `index`, as (offset, value).
    pub async fn read_all(&self, index: usize, topic: &str, partition: u32) -> Vec<(u64, String)> {
        let mut records = Vec::new();
        let mut from = "earliest".to_owned();
        let started = Instant::now();
        loop {
            assert!(started.elapsed() < DEADLINE, "reading {topic}-{partition} takes too long");
            let path = format!(
                "/v1/topics/{topic}/partitions/{partition}/records?offset={from}&read=linearizable&max_bytes=4194304"
            );
            let response = match self.client.get(self.url(index, &path)).send().await {
                Ok(response) if response.status() == 200 => response,
                Ok(response) => {
                    let status = response.status();
                    let text = response.text().await.unwrap_or_default();
                    assert!(status.is_server_error(), "{path}: {status}: {text}");
                    pause_poll(started).await;
                    continue;
                }
                Err(error) => panic!("{path}: {error:?}\n{}", self.logs()),
            };
            let number =
                |name: &str| -> u64 { response.headers()[name].to_str().unwrap().parse().unwrap() };
            let next = number("next-offset");
            let end = number("high-watermark");
            let page: Value = response.json().await.unwrap();
            for record in page["records"].as_array().expect("a page holds records") {
                let value = &record["value"];
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                records.push((record["offset"].as_u64().unwrap(), value));
            }
            if next >= end {
                return records;
            }
            from = next.to_string();
        }
    }

    /// Returns the disk space allocated under a node's data directory, in bytes.
    pub fn disk_bytes(&self, index: usize) -> u64 {
        allocated_bytes(&self.nodes[index].data)
    }

    /// Returns the logs of all nodes, for diagnosing a failed test.
    pub fn logs(&self) -> String {
        let logs = (0..self.nodes.len())
            .map(|index| format!("--- node {}\n{}\n", index + 1, self.log_text(index)));
        logs.collect::<Vec<_>>().concat()
    }
}

pub fn allocated_bytes(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    let Ok(entries) = std::fs::read_dir(path) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
            Ok(metadata) => metadata.blocks() * 512,
            Err(_) => 0,
        })
        .sum()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
    }
}
