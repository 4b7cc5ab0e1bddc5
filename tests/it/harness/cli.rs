//! Runs the `ottla` binary under test.

use super::Cluster;
use serde_json::Value;
use std::process::{Command, Output};

/// Returns a command for the binary, without arguments. Long runs name an optimized build in
/// `TESTED_OTTLA`.
pub fn ottla() -> Command {
    let binary = std::env::var_os("TESTED_OTTLA");
    Command::new(binary.unwrap_or_else(|| env!("CARGO_BIN_EXE_ottla").into()))
}

/// Runs a command on a blocking thread, so that the servers in the test's own runtime keep
/// responding.
pub async fn output_of(command: Command) -> Output {
    tokio::task::spawn_blocking(move || capture(command)).await.unwrap()
}

/// Runs a command with its standard output in a file, because a group refuses a pipe.
pub fn capture(mut command: Command) -> Output {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = command.stdout(file.reopen().unwrap()).output().unwrap();
    Output { stdout: std::fs::read(file.path()).unwrap(), ..output }
}

/// Returns the standard output of a command, which must have succeeded.
pub fn expect_success(args: &[&str], output: Output) -> String {
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub fn code_and_stderr(output: Output) -> (i32, String) {
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

/// Runs a command against `server`.
pub async fn run_at(server: &str, args: &[&str]) -> Output {
    let mut command = ottla();
    command.args(["--server", server]).args(args);
    output_of(command).await
}

/// Runs a command that must succeed against `server`, and returns its standard output.
pub async fn stdout_at(server: &str, args: &[&str]) -> String {
    expect_success(args, run_at(server, args).await)
}

/// Runs a command with JSON output against one node.
pub async fn run_on_node(cluster: &Cluster, node: usize, args: &[&str]) -> Output {
    run_at(&cluster.nodes[node].http, &[&["--format", "json"], args].concat()).await
}

/// Runs a command that must succeed against one node, and returns the first JSON value that it
/// prints.
pub async fn ottla_json(cluster: &Cluster, node: usize, args: &[&str]) -> Value {
    let text = expect_success(args, run_on_node(cluster, node, args).await);
    text.lines().next().map_or(Value::Null, |line| serde_json::from_str(line).unwrap())
}
