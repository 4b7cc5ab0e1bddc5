//! Test helpers for the source or target cluster of a copy: running commands and reading back
//! topics.

use crate::harness::cli::{ottla, output_of};
use crate::harness::http::metric_value;
use crate::harness::{Cluster, Options, eventually};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::{Command, Stdio};

/// The settings of a topic whose values and tombstones are compacted away within moments.
pub const COMPACTED: &str = "-c cleanup.policy=compact -c delete.retention.ms=100 \
                             -c max.compaction.lag.ms=100 -c min.cleanable.dirty.ratio=0";

pub struct Site {
    pub cluster: Cluster,
}

/// The result of a command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: i32,
    /// The last JSON value on standard output.
    pub result: Value,
    /// The lines of the plan.
    pub plan: Vec<String>,
    pub stderr: String,
}

/// A command in the background. It is killed when this is dropped.
pub struct BackgroundCommand(pub testbed::Process);

/// The complete observable state of a topic.
#[derive(Debug, Clone, PartialEq)]
pub struct Topic {
    pub id: String,
    pub config: Value,
    pub partitions: Vec<Partition>,
    /// The offset and the metadata of each commit, by group and partition.
    pub groups: BTreeMap<(String, u64), (u64, String)>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Partition {
    pub start: u64,
    pub end: u64,
    pub records: Vec<Value>,
}

impl Site {
    pub async fn start(nodes: usize, flags: &[&str]) -> Self {
        let flags = flags.iter().map(ToString::to_string).collect();
        let options = Options { nodes, engine: "segment", flags }
            .with_flag("--retention-check-ms", 100)
            .with_flag("--coordinators", 2);
        Self { cluster: Cluster::start(options).await }
    }

    /// Returns a source and a target of one node each.
    pub async fn pair() -> (Self, Self) {
        tokio::join!(Self::start(1, &[]), Self::start(1, &[]))
    }

    fn running_node(&self) -> usize {
        (0..self.cluster.nodes.len())
            .find(|node| self.cluster.is_running(*node))
            .expect("a node runs")
    }

    pub fn address(&self) -> &str {
        &self.cluster.nodes[self.running_node()].http
    }

    /// Returns a command against this cluster. Its arguments are separated by spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = ottla();
        command.args(["--server", self.address(), "--format", "json"]);
        command.args(line.split_whitespace()).stdin(Stdio::null());
        command
    }

    pub fn spawn(&self, line: &str) -> BackgroundCommand {
        BackgroundCommand(
            self.command(line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap().into(),
        )
    }

    pub async fn run(&self, line: &str) -> CommandOutput {
        CommandOutput::capture(self.command(line)).await
    }

    /// Runs a command that must succeed.
    pub async fn run_ok(&self, line: &str) -> CommandOutput {
        let output = self.run(line).await;
        // The error comes first, because a summary of failures keeps only their first lines.
        let error = output.stderr.find("error:").and_then(|start| output.stderr.get(start..));
        assert!(output.code == 0, "{line}: {}\n{}", error.unwrap_or_default(), output.stderr);
        output
    }

    /// Runs a command that must fail with this exit code and mention `cause`.
    pub async fn run_failing(&self, line: &str, code: i32, cause: &str) -> CommandOutput {
        let output = self.run(line).await;
        assert!(output.code == code && output.stderr.contains(cause), "{line}: {output:?}");
        output
    }

    /// Returns the command line that mirrors this cluster.
    pub fn mirror_command(&self, flags: &str) -> String {
        format!("mirror --from {} {flags}", self.address())
    }

    /// Sends a request such as `GET /v1/topics`, and retries until the response is not a transient
    /// error.
    pub async fn send(&self, line: &str, body: Value) -> (StatusCode, Value) {
        let client = self.cluster.http(self.running_node());
        eventually(line, async || {
            let response = client.line(line, &body).send().await.ok()?;
            let status = response.status();
            let body = response.json().await.unwrap_or_default();
            (status != StatusCode::SERVICE_UNAVAILABLE && status != StatusCode::GATEWAY_TIMEOUT)
                .then_some((status, body))
        })
        .await
    }

    pub async fn call(&self, line: &str, body: Value) -> Value {
        let (status, body) = self.send(line, body).await;
        assert!(status.is_success(), "{line}: {status}: {body}");
        body
    }

    pub async fn metric(&self, node: usize, name: &str) -> u64 {
        metric_value(&self.cluster.http(node).metrics().await, name)
    }

    pub async fn get(&self, path: &str) -> Value {
        self.call(&format!("GET {path}"), Value::Null).await
    }

    /// Appends one batch. A record is `key=value`, or `key` alone for a tombstone.
    pub async fn produce(&self, topic: &str, partition: usize, records: &str) {
        let record = |text: &str| match text.split_once('=') {
            Some((key, value)) => json!({"key": key, "value": value, "headers": {"of": key}}),
            None => json!({"key": text, "value": null}),
        };
        let records: Vec<Value> = records.split(' ').map(record).collect();
        let line = format!("POST /v1/topics/{topic}/partitions/{partition}/records");
        self.call(&line, json!({"records": records})).await;
    }

    /// Returns the status of a write to a topic.
    pub async fn try_produce(&self, topic: &str) -> StatusCode {
        let line = format!("POST /v1/topics/{topic}/partitions/0/records");
        self.send(&line, json!({"records": [{"key": "own", "value": "own"}]})).await.0
    }

    pub async fn commit(&self, group: &str, topic: &str, partition: usize, offset: u64) {
        let metadata = format!("at {offset}");
        let commit =
            json!({"topic": topic, "partition": partition, "offset": offset, "metadata": metadata});
        self.call(&format!("PUT /v1/groups/{group}/offsets"), json!({"offsets": [commit]})).await;
    }

    /// Waits until compaction has removed all overwritten values and all tombstones.
    pub async fn wait_for_compaction(&self, topic: &str, partition: usize) {
        eventually("the partition is compacted", async || {
            let history =
                self.get(&format!("/v1/topics/{topic}/partitions/{partition}/history")).await;
            let removed = &history["compaction_applied"]["tombstones_removed_below"];
            (*removed == history["ends"]["high_watermark"]).then_some(())
        })
        .await;
    }

    pub async fn topic(&self, name: &str) -> Option<Topic> {
        let (status, view) = self.send(&format!("GET /v1/topics/{name}"), Value::Null).await;
        if status == StatusCode::NOT_FOUND {
            return None;
        }
        let overrides = view["config"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|setting| setting["is_default"] == false);
        let config =
            overrides.map(|it| (it["name"].as_str().unwrap(), it["value"].clone())).collect();
        let id = view["id"].as_str().unwrap().to_owned();
        let mut topic = Topic { id, config, partitions: Vec::new(), groups: BTreeMap::new() };
        for partition in 0..view["partitions"].as_array().unwrap().len() {
            topic.partitions.push(self.partition(name, partition).await);
        }
        for group in self.get("/v1/groups").await["groups"].as_array().unwrap() {
            let group = group["group"].as_str().unwrap();
            let offsets = self.get(&format!("/v1/groups/{group}/offsets")).await;
            for row in
                offsets["offsets"].as_array().unwrap().iter().filter(|row| row["topic"] == name)
            {
                let Some(offset) = row["offset"].as_u64() else { continue };
                let position = (offset, row["metadata"].as_str().unwrap().to_owned());
                topic
                    .groups
                    .insert((group.to_owned(), row["partition"].as_u64().unwrap()), position);
            }
        }
        Some(topic)
    }

    pub async fn partition(&self, topic: &str, partition: usize) -> Partition {
        let mut records = Vec::new();
        let mut next = "earliest".to_owned();
        loop {
            let query = format!("offset={next}&read=linearizable");
            let page = self
                .get(&format!("/v1/topics/{topic}/partitions/{partition}/records?{query}"))
                .await;
            records.extend(page["records"].as_array().unwrap().iter().cloned());
            let [start, end, next_offset] = ["log_start_offset", "high_watermark", "next_offset"]
                .map(|field| page[field].as_u64().unwrap());
            if next_offset >= end {
                return Partition { start, end, records };
            }
            next = next_offset.to_string();
        }
    }

    /// Waits until a partition of this cluster ends at an offset.
    pub async fn wait_for_end_offset(&self, topic: &str, partition: usize, end: u64) {
        eventually("the records are copied", async || {
            let view =
                self.cluster.get(self.running_node(), &format!("/v1/topics/{topic}")).await?;
            (view["partitions"][partition]["high_watermark"] == end).then_some(())
        })
        .await;
    }

    /// Waits until the status of a mirrored topic satisfies a condition, and returns it.
    pub async fn wait_for_status(&self, topic: &str, condition: impl Fn(&Value) -> bool) -> Value {
        eventually("the mirror has the expected status", async || {
            let views = self.get("/v1/mirrors").await["topics"].take();
            views.as_array()?.iter().find(|view| view["topic"] == topic && condition(view)).cloned()
        })
        .await
    }

    /// Permanently kills nodes 2 and 3, and recovers the metadata from node 1, which must be down.
    pub async fn recover_metadata(&mut self) -> String {
        let id = self.cluster_id().await;
        let data = self.cluster.nodes[0].data.display();
        let metadata =
            self.command(&format!("recover metadata --data {data} --lost 2,3 --cluster {id}"));
        self.cluster.kill(1);
        self.cluster.kill(2);
        assert_eq!(CommandOutput::capture(metadata).await.code, 0);
        self.cluster.start_node(0);
        id
    }

    /// Recovers the metadata in that way, and then the partitions.
    pub async fn recover(&mut self) {
        let id = self.recover_metadata().await;
        let apply = format!("recover apply --cluster {id}");
        eventually("the partitions are recovered", async || {
            (self.run(&apply).await.code == 0).then_some(())
        })
        .await;
        self.cluster.wait_until_healthy().await;
    }
}

impl CommandOutput {
    pub async fn capture(command: Command) -> Self {
        let output = output_of(command).await;
        let stdout = String::from_utf8(output.stdout).unwrap();
        let values: Vec<Value> =
            stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        Self {
            code: output.status.code().unwrap(),
            result: values.last().cloned().unwrap_or_default(),
            plan: values.iter().filter_map(|it| Some(it["change"].as_str()?.to_owned())).collect(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    pub fn plan_contains(&self, text: &str) -> bool {
        self.plan.iter().any(|line| line.contains(text))
    }
}

impl BackgroundCommand {
    pub async fn wait_for_exit(&mut self) -> Option<i32> {
        eventually("the command ends", async || self.0.try_wait().unwrap()).await.code()
    }

    pub async fn terminate(mut self) -> Option<i32> {
        self.0.signal(rustix::process::Signal::TERM);
        self.wait_for_exit().await
    }
}

impl Partition {
    /// Returns the last record of each key that has a value, which compaction does not change.
    pub fn live_records(&self) -> BTreeMap<String, Value> {
        let last =
            self.records.iter().map(|it| (it["key"].as_str().unwrap().to_owned(), it.clone()));
        let mut live: BTreeMap<String, Value> = last.collect();
        live.retain(|_, record| !record["value"].is_null());
        live
    }
}

impl Topic {
    /// Returns what must be equal in a copy and its source: the settings, offsets and records. For
    /// a compacted topic, only the latest value of each key counts.
    pub fn content(&self) -> (Value, Vec<Partition>) {
        let mut partitions = self.partitions.clone();
        if self.config["cleanup.policy"] == "compact" {
            for partition in &mut partitions {
                partition.start = 0;
                partition.records = partition.live_records().into_values().collect();
            }
        }
        (self.config.clone(), partitions)
    }
}

/// Asserts that a topic has the same settings, records and group offsets in both clusters.
pub async fn assert_copied(source: &Site, target: &Site, name: &str) {
    let original = source.topic(name).await.unwrap();
    let copy = target.topic(name).await.unwrap();
    assert_eq!(copy.content(), original.content(), "topic {name}");
    assert_eq!(copy.groups, original.groups, "the groups of topic {name}");
}

/// Returns a directory for backups, and its path.
pub fn backup_dir() -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap().to_owned();
    (dir, path)
}

/// Returns the record files below a directory.
pub fn record_files(dir: &std::path::Path) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let expand =
        |path: std::path::PathBuf| if path.is_dir() { record_files(&path) } else { vec![path] };
    let mut files: Vec<_> = entries
        .flat_map(expand)
        .filter(|path| path.extension().is_some_and(|it| it == "log"))
        .collect();
    files.sort();
    files
}

/// Makes all record files two days old, so that `--keep` removes those that no backup needs.
pub fn age_files(dir: &std::path::Path) {
    for path in record_files(dir) {
        let file = std::fs::File::options().write(true).open(path).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.set_modified(modified - std::time::Duration::from_hours(48)).unwrap();
    }
}
