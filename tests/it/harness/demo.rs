//! A cluster started by `ottla demo`, and helpers that run the CLI against it.

use super::cli::{code_and_stderr, expect_success, ottla};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

/// `ottla demo` on free ports; stopped when it is dropped.
pub struct Demo {
    pub process: Child,
    pub nodes: Vec<Value>,
    pub servers: String,
    /// The HTTP address that survives any node.
    pub stable: String,
    pub data: TempDir,
}

impl Demo {
    pub fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap())
    }

    pub fn start_in(data: TempDir) -> Self {
        Self::start_with(data, &[])
    }

    /// Starts the demo with additional `ottla demo` flags.
    pub fn start_with(data: TempDir, flags: &[&str]) -> Self {
        Self::start_from(ottla(), data, flags)
    }

    /// Starts the demo with the environment of `command`.
    pub fn start_from(mut command: Command, data: TempDir, flags: &[&str]) -> Self {
        let mut process = command
            .args(["demo", "--any-port", "--format", "json", "--data"])
            .arg(data.path())
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut ready = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut ready).unwrap();
        let ready: Value = serde_json::from_str(&ready)
            .unwrap_or_else(|error| panic!("the demo printed {ready:?}: {error}"));
        let nodes = ready["nodes"].as_array().unwrap().clone();
        let http: Vec<&str> = nodes.iter().map(|node| node["http"].as_str().unwrap()).collect();
        let servers = http.join(",");
        let stable = ready["http"].as_str().unwrap().to_owned();
        Self { process, nodes, servers, stable, data }
    }

    /// Returns an `ottla` command that is configured to use this cluster.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = ottla();
        command.args(args).env("OTTLA_SERVER", &self.servers).env_remove("OTTLA_FORMAT");
        command
    }

    pub fn run(&self, args: &[&str]) -> Output {
        let mut command = self.command(args);
        command.stdin(Stdio::null());
        super::cli::capture(command)
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub fn stdout_of(&self, args: &[&str]) -> String {
        expect_success(args, self.run(args))
    }

    /// Runs a command, and returns its exit code and standard error.
    pub fn code_and_stderr(&self, args: &[&str]) -> (i32, String) {
        code_and_stderr(self.run(args))
    }

    pub fn json(&self, args: &[&str]) -> Value {
        let stdout = self.stdout_of(&[args, &["--format", "json"]].concat());
        serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{args:?}: {stdout}: {error}"))
    }

    /// Runs `ottla produce` with `lines` on standard input.
    pub fn run_produce(&self, args: &[&str], lines: &str) -> Output {
        let mut producer = self
            .command(&[&["produce"], args].concat())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        producer.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
        producer.wait_with_output().unwrap()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    pub fn kill_node(&self, id: u64) {
        let node = self.nodes.iter().find(|node| node["id"] == id).unwrap();
        let pid = i32::try_from(node["pid"].as_i64().unwrap()).unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }

    /// Stops the demo with SIGINT, and returns its data directory.
    pub fn stop(mut self) -> TempDir {
        self.signal(Signal::INT);
        let status = self.process.wait().unwrap();
        assert!(status.success(), "{status}");
        std::mem::replace(&mut self.data, tempfile::tempdir().unwrap())
    }
}

/// Returns a command's standard error without the reports of waits, which depend on the speed of
/// the machine.
pub fn notes(output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    stderr.split_inclusive('\n').filter(|line| !line.starts_with("waiting for ")).collect()
}

impl Drop for Demo {
    fn drop(&mut self) {
        // The process may already have exited.
        if self.process.try_wait().unwrap().is_none() {
            self.signal(Signal::TERM);
            self.process.wait().unwrap();
        }
    }
}
