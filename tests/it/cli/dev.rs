//! `ottla dev` serves requests as soon as it has printed its addresses, and cleans up after itself.

use crate::harness::cli::{code_and_stderr, ottla};
use crate::harness::demo::Demo;
use crate::harness::http::{client_builder, header};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

/// A running `ottla dev`. It stops when it is dropped, because its standard input is then closed.
struct Dev {
    process: Child,
    stdout: BufReader<ChildStdout>,
    ready: Value,
}

/// Returns the command, with `directory` as its home, working and temporary directory.
fn dev_command(directory: &Path, args: &[&str]) -> Command {
    let mut command = ottla();
    command.args(["dev", "--any-port", "--exit-with-parent"]).args(args).current_dir(directory);
    // The settings of `ottla server` must have no effect.
    command.env("OTTLA_DATA", "server-data").env("OTTLA_NODE_ID", "7");
    command.env("HOME", directory).env("TMPDIR", directory);
    command
}

impl Dev {
    fn start(directory: &Path, args: &[&str]) -> Self {
        let mut command = dev_command(directory, args);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(process.stdout.take().unwrap());
        let mut line = String::new();
        stdout.read_line(&mut line).unwrap();
        let ready = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{line:?}: {error}"));
        Self { process, stdout, ready }
    }

    /// Sends one request, which must succeed without a retry. It is a POST if there is a body.
    async fn request(&self, path: &str, body: Option<Value>) -> Value {
        let url = format!("http://{}{path}", self.ready["http"].as_str().unwrap());
        let client = client_builder().build().unwrap();
        let request = body.map_or_else(|| client.get(&url), |body| client.post(&url).json(&body));
        let response = request.send().await.unwrap();
        let status = response.status();
        let text = response.text().await.unwrap();
        assert!(matches!(status.as_u16(), 200 | 201), "{path}: {status}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    /// Waits for a successful exit without further output.
    fn expect_exit(mut self) {
        let mut rest = String::new();
        self.stdout.read_to_string(&mut rest).unwrap();
        assert_eq!((self.process.wait().unwrap().code(), rest.as_str()), (Some(0), ""));
    }
}

/// Runs `ottla dev` with arguments that must fail, and returns the exit code and the error.
fn failed_start(directory: &Path, args: &[&str]) -> (i32, String) {
    let output = dev_command(directory, args).output().unwrap();
    assert!(output.stdout.is_empty(), "{output:?}");
    code_and_stderr(output)
}

#[tokio::test]
async fn the_first_requests_succeed_and_sigterm_leaves_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let dev = Dev::start(directory.path(), &["-t", "orders:3,payments", "--partitions", "2"]);
    let records = json!({"records": [{"partition": 2, "value": "tea"}]});
    let produced = dev.request("/v1/topics/orders/records", Some(records)).await;
    assert_eq!(produced["offsets"], json!([{"partition": 2, "offset": 0}]));
    assert_eq!(dev.request("/v1/groups", None).await["groups"], json!([]));
    dev.request("/v1/groups/g/members", Some(json!({"topics": ["orders"]}))).await;
    let payments = dev.request("/v1/topics/payments", None).await;
    assert_eq!(payments["partitions"].as_array().unwrap().len(), 2);
    assert_eq!(payments["replication_factor"], 1);
    assert_eq!(dev.ready["pid"], dev.process.id());
    assert!(Path::new(dev.ready["data"].as_str().unwrap()).starts_with(directory.path()));

    let (code, error) =
        failed_start(directory.path(), &["--kafka", dev.ready["kafka"].as_str().unwrap()]);
    assert!(code == 5 && error.contains("kafka cannot listen"), "{code}: {error}");

    kill_process(Pid::from_child(&dev.process), Signal::TERM).unwrap();
    dev.expect_exit();
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_data_directory_keeps_records_across_restarts() {
    let directory = tempfile::tempdir().unwrap();
    for offset in [0, 1] {
        let mut dev = Dev::start(directory.path(), &["--data", "kept", "--topic", "t:1"]);
        let records = json!({"records": [{"value": "v"}]});
        let produced = dev.request("/v1/topics/t/records", Some(records)).await;
        assert_eq!(produced["offsets"][0]["offset"], offset);
        drop(dev.process.stdin.take());
        dev.expect_exit();
    }
    let (code, error) = failed_start(directory.path(), &["--data", "kept", "--topic", "t:4"]);
    assert!(code == 5 && error.contains("count of 1, not 4"), "{code}: {error}");
}

#[tokio::test]
async fn dev_and_demo_allow_the_listed_origins() {
    let flag = "--cors-origin=http://localhost:3000,http://localhost:5173";
    let directory = tempfile::tempdir().unwrap();
    let dev = Dev::start(directory.path(), &[flag]);
    let demo = Demo::start_with(tempfile::tempdir().unwrap(), &["--nodes=1", flag]);
    for address in [dev.ready["http"].as_str().unwrap(), &demo.servers] {
        let request = client_builder().build().unwrap().get(format!("http://{address}/v1/topics"));
        let response = request.header("origin", "http://localhost:5173").send().await.unwrap();
        assert_eq!(header(&response, "access-control-allow-origin"), "http://localhost:5173");
    }
}

#[test]
fn an_invalid_topic_is_a_usage_error() {
    let directory = tempfile::tempdir().unwrap();
    for topic in ["t:0", "t:", "t:many", "t:4001", ":3", "a/b"] {
        let (code, error) = failed_start(directory.path(), &["--topic", topic]);
        assert!(code == 2 && error.contains(topic), "{code}: {error}");
    }
}
