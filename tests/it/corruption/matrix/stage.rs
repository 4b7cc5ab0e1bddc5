//! The cluster that a case runs on.

use super::case::Stop;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;
use storage::disk::Disk;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(200);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// A cluster with one coordinator and segments of 64 KiB. Its nodes are numbered from 1.
pub trait Stage {
    /// The limit of each wait.
    const TIMEOUT: Duration;

    /// Returns the nodes that have not been replaced.
    fn nodes(&self) -> Vec<u64>;
    /// Sends a request such as `GET /v1/topics`. Returns the body of a successful response.
    async fn send(
        &self,
        node: u64,
        line: &str,
        idempotency_key: Option<&str>,
        body: &Value,
    ) -> Result<Value, String>;
    /// Ends the process of a node, if it has one.
    async fn stop(&mut self, node: u64, stop: Stop);
    /// Starts those of the nodes that do not run.
    async fn start(&mut self, nodes: &[u64]);
    /// Returns the last message of a node that has exited by itself since its start.
    fn exit_message(&mut self, node: u64) -> Option<String>;
    /// Starts an empty node instead of one that has exited, and returns its id.
    async fn start_successor(&mut self, node: u64) -> u64;
    /// Runs `ottla` on the data directory of a stopped node, and returns its JSON output.
    fn run_offline(&mut self, node: u64, arguments: &[&str]) -> Result<Value, String>;
    /// Returns the disk of the segment engine, and the data directory. The files of sled are real.
    fn disk(&self, node: u64) -> (&dyn Disk, PathBuf);
    /// Returns the paths and the contents of the tier's objects that hold records, in order.
    fn objects(&self) -> Vec<(String, Vec<u8>)>;
    fn replace_object(&self, path: &str, bytes: Option<Vec<u8>>);

    /// Sends a request to the first node once.
    async fn try_call(&self, line: &str, body: &Value) -> Result<Value, String> {
        self.send(self.nodes()[0], line, None, body).await
    }

    async fn get(&self, path: &str) -> Result<Value, String> {
        self.try_call(&format!("GET {path}"), &Value::Null).await
    }

    /// Repeats a request until it succeeds.
    async fn call(&self, line: &str, body: Value) -> Value {
        until(Self::TIMEOUT, line, async || self.try_call(line, &body).await).await
    }

    /// Repeats a read until its response meets a condition.
    async fn poll(&self, path: &str, is_done: impl Fn(&Value) -> bool) -> Value {
        until(Self::TIMEOUT, path, async || {
            let response = self.get(path).await?;
            if is_done(&response) { Ok(response) } else { Err(response.to_string()) }
        })
        .await
    }
}

pub async fn until<T>(
    limit: Duration,
    subject: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let started = Instant::now();
    loop {
        match Box::pin(attempt()).await {
            Ok(value) => return value,
            Err(reason) => assert!(started.elapsed() < limit, "{subject}: {reason}"),
        }
        sleep((started.elapsed() / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
    }
}

/// Returns the JSON output of a command, or its error message.
pub fn json_output(command: &mut std::process::Command) -> Result<Value, String> {
    let output = command.args(["--format", "json"]).output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    if output.status.success() {
        Ok(serde_json::from_slice(&output.stdout).unwrap())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}
