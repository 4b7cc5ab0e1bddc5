//! Crashes the manual's first HTTP consumer in the middle of a batch.

use super::read;
use crate::harness::demo::Demo;
use std::process::Command;

/// Runs the example with another body for its `process` function, and returns the values that it
/// processed.
fn run_worker(demo: &Demo, before_processing: &str) -> Vec<u32> {
    let page = read("docs/develop/http-consumers.md");
    let example = page.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    assert!(example.contains("process() { "), "{example}");
    let script = example
        .replace("localhost:8080", &demo.servers)
        .replace("process() { ", &format!("process() {{ {before_processing}; "));
    let output = Command::new("bash").args(["-c", &script]).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let lines = stdout.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    lines.filter_map(|record| record["value"].as_str()?.parse().ok()).collect()
}

#[test]
fn the_first_consumer_example_loses_no_record_when_it_fails_within_a_batch() {
    let demo = Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1"]);
    demo.stdout_of(&["topic", "create", "orders", "-p", "1"]);
    assert!(demo.run_produce(&["orders"], "1\n2\n3\n4\n5\n6\n").status.success());
    let at =
        |value: u32, failure: &str| format!(r#"[[ $1 != *'"value":"{value}"'* ]] || {failure}"#);
    // On a slow machine, a run can end with an empty poll before the first record arrives.
    let run = |failure: &str| {
        let mut runs = (0..100).map(|_| run_worker(&demo, failure));
        runs.find(|values| !values.is_empty()).unwrap()
    };

    // A killed worker stays in the group, and one whose processing fails leaves it.
    assert_eq!(run(&at(3, "kill -9 $$")), [1, 2]);
    assert_eq!(run(&at(5, "return 1")), [1, 2, 3, 4]);
    assert_eq!(run("true"), [1, 2, 3, 4, 5, 6]);
    assert_eq!(run_worker(&demo, "true"), [0_u32; 0], "the completed batch was not committed");
}
