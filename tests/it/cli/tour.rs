//! End-to-end tests of `ottla tour`, the first command that a new user runs.

use crate::harness::cli::ottla;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// Returns the tour command and the temporary directory that it uses for its data and as its home.
fn tour() -> (Command, TempDir) {
    let temp_dir = tempfile::tempdir().unwrap();
    let mut command = ottla();
    command.arg("tour").env("TMPDIR", temp_dir.path()).env_remove("OTTLA_FORMAT");
    command.env("HOME", temp_dir.path()).env_remove("OTTLA_CLUSTER_SECRET_FILE");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    (command, temp_dir)
}

fn assert_cleaned_up(temp_dir: &TempDir, nodes: &[String]) {
    let leftovers: Vec<_> = std::fs::read_dir(temp_dir.path()).unwrap().collect();
    assert!(leftovers.is_empty(), "{leftovers:?}");
    for node in nodes {
        assert!(TcpStream::connect(node).is_err(), "{node} is still running");
    }
}

/// Extracts the `host:port` of each node from the tour's output.
fn node_addresses<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let address = |line: &'a str| line.split_once("http://")?.1.split_once(',');
    lines.filter_map(address).map(|(address, _)| address.to_owned()).collect()
}

#[test]
fn the_tour_prints_its_steps_passes_verification_and_cleans_up() {
    let (mut command, temp_dir) = tour();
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
    let nodes = node_addresses(steps.lines());
    assert_eq!(nodes.len(), 3, "{steps}");
    assert_cleaned_up(&temp_dir, &nodes);
}

#[test]
fn ctrl_c_stops_the_tour_and_cleans_up() {
    let (mut command, temp_dir) = tour();
    let mut tour = command.spawn().unwrap();
    let mut steps = BufReader::new(tour.stderr.take().unwrap()).lines().map(Result::unwrap);
    let startup_lines: Vec<String> =
        steps.by_ref().take_while(|line| !line.starts_with("2. ")).collect();
    kill_process(Pid::from_child(&tour), Signal::INT).unwrap();
    let rest: Vec<String> = steps.collect();
    assert_eq!(tour.wait().unwrap().code(), Some(130), "{rest:?}");
    let nodes = node_addresses(startup_lines.iter().map(String::as_str));
    assert_eq!(nodes.len(), 3, "{startup_lines:?}");
    assert_cleaned_up(&temp_dir, &nodes);
}

#[test]
fn the_tour_reports_an_unwritable_directory() {
    let (mut command, temp_dir) = tour();
    let missing_dir = temp_dir.path().join("nowhere");
    let output = command.env("TMPDIR", &missing_dir).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("temporary directory") && stderr.contains("nowhere"), "{stderr}");
}
