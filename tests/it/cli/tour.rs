//! End-to-end tests of `ottla tour`, the first command that a new user runs.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// Returns the tour command and the temporary directory that it uses for its data.
fn tour() -> (Command, TempDir) {
    let temporary = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.arg("tour").env("TMPDIR", temporary.path()).env_remove("OTTLA_FORMAT");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    (command, temporary)
}

fn assert_nothing_is_left(temporary: &TempDir, nodes: &[String]) {
    let left: Vec<_> = std::fs::read_dir(temporary.path()).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
    for node in nodes {
        assert!(TcpStream::connect(node).is_err(), "{node} is still running");
    }
}

/// Extracts the `host:port` of each node from the tour's output.
fn nodes<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let address = |line: &'a str| line.split_once("http://")?.1.split_once(',');
    lines.filter_map(address).map(|(address, _)| address.to_owned()).collect()
}

#[test]
fn the_tour_prints_its_steps_passes_verification_and_cleans_up() {
    let (mut command, temporary) = tour();
    let output = command.args(["--format", "json"]).output().unwrap();
    let steps = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(0), "{steps}");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["holds"], true);
    assert_eq!((&result["records"], &result["keys"]), (&json!(26_446), &json!(12)));
    assert!(!result["killed"]["led"].as_array().unwrap().is_empty(), "{result}");
    for step in ["1. Start", "2. Create", "3. Write", "kill -9 to node", "4. Read", "ottla demo"] {
        assert!(steps.contains(step), "{step}: {steps}");
    }
    let nodes = nodes(steps.lines());
    assert_eq!(nodes.len(), 3, "{steps}");
    assert_nothing_is_left(&temporary, &nodes);
}

#[test]
fn ctrl_c_stops_the_tour_and_cleans_up() {
    let (mut command, temporary) = tour();
    let mut tour = command.spawn().unwrap();
    let mut steps = BufReader::new(tour.stderr.take().unwrap()).lines().map(Result::unwrap);
    let until_the_topic: Vec<String> =
        steps.by_ref().take_while(|line| !line.starts_with("2. ")).collect();
    kill_process(Pid::from_child(&tour), Signal::INT).unwrap();
    let rest: Vec<String> = steps.collect();
    assert_eq!(tour.wait().unwrap().code(), Some(130), "{rest:?}");
    let nodes = nodes(until_the_topic.iter().map(String::as_str));
    assert_eq!(nodes.len(), 3, "{until_the_topic:?}");
    assert_nothing_is_left(&temporary, &nodes);
}

#[test]
fn the_tour_reports_an_unwritable_directory() {
    let (mut command, temporary) = tour();
    let nowhere = temporary.path().join("nowhere");
    let output = command.env("TMPDIR", &nowhere).output().unwrap();
    let why = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{why}");
    assert!(why.contains("temporary directory") && why.contains("nowhere"), "{why}");
}
