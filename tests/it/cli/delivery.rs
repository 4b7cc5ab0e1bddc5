//! How `ottla produce` batches and accounts for records, and how both it and `ottla consume` handle
//! failures.

use crate::harness::demo::Demo;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, Output, Stdio};

/// A linger period that is longer than any test.
const NEVER_MS: &str = "3600000";

/// Returns the `records`, `batches` and `unsent` counts of a JSON summary.
fn counts(output: &Output) -> Value {
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    json!([summary["records"], summary["batches"], summary["unsent"]])
}

fn error(output: &Output) -> Value {
    serde_json::from_slice::<Value>(&output.stderr).unwrap()["error"].take()
}

fn spawn(demo: &Demo, args: &[&str]) -> Child {
    let mut command = demo.command(args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
fn the_batching_flags_decide_the_batches_at_every_acks_level() {
    let demo = Demo::start();
    for acks in ["quorum", "leader", "none"] {
        demo.stdout_of(&["topic", "create", acks, "-p", "3"]);
        let args = [acks, "--acks", acks, "--batch-records", "2", "--linger-ms", "0"];
        let output =
            demo.run_produce(&[&args[..], &["--format", "json"]].concat(), "a\nb\nc\nd\ne\n");
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert_eq!(counts(&output), json!([5, 3, 0]), "{acks}");
        let read = demo.stdout_of(&["consume", acks, "-n", "5", "-f", "%o%v "]);
        let mut records: Vec<&str> = read.split_whitespace().collect();
        records.sort_unstable();
        assert_eq!(
            records,
            ["0a", "0c", "0e", "1b", "1d"],
            "each batch goes to the next partition"
        );
    }
}

#[test]
fn a_rejected_batch_names_its_lines_and_ends_its_partition() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "t", "-c", "max.message.bytes=2000"]);
    let lines = format!("a\nb\nc\n{}\ne\nf\ng\n", "x".repeat(3000));
    let output = demo.run_produce(&["t", "--batch-records", "2", "--format", "json"], &lines);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert_eq!(counts(&output), json!([2, 1, 3]));
    let error = error(&output);
    let expected = "2 records of lines 3 to 4 for partition 0 were not appended: ";
    assert!(error["message"].as_str().unwrap().starts_with(expected), "{error}");
    assert_eq!(error["outcome"], "not_appended");
    assert_eq!(demo.stdout_of(&["consume", "t", "--no-follow"]), "a\nb\n");
}

#[test]
fn ctrl_c_sends_the_lines_that_are_still_lingering() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "t"]);
    let args =
        ["produce", "t", "--batch-records", "2", "--linger-ms", NEVER_MS, "--format", "json"];
    let mut producer = spawn(&demo, &args);
    let mut input = producer.stdin.take().unwrap();
    input.write_all(b"a\nb\nc\n").unwrap();
    assert_eq!(demo.stdout_of(&["consume", "t", "-n", "2"]), "a\nb\n");
    kill_process(Pid::from_child(&producer), Signal::INT).unwrap();
    let output = producer.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    assert_eq!(counts(&output), json!([3, 2, 0]));
    assert_eq!(demo.stdout_of(&["consume", "t", "--no-follow"]), "a\nb\nc\n");
}

#[test]
fn both_commands_give_up_after_the_timeout_when_the_cluster_is_gone() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "t"]);
    let mut producer = spawn(&demo, &["produce", "t", "--timeout", "10s", "--format", "json"]);
    let mut input = producer.stdin.take().unwrap();
    input.write_all(b"a\n").unwrap();
    let mut consumer = spawn(&demo, &["consume", "t", "--timeout", "10s"]);
    let mut line = String::new();
    BufReader::new(consumer.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "a\n");
    drop(demo.stop());

    input.write_all(b"b\n").unwrap();
    let output = producer.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(6), "{output:?}");
    assert!(error(&output)["message"].as_str().unwrap().starts_with("1 records of lines "));
    let output = consumer.wait_with_output().unwrap();
    let notes = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(6), "{notes}");
    assert!(notes.starts_with("partition 0: ") && notes.contains("; retrying\n"), "{notes}");
}

#[test]
fn consume_reports_trimmed_records_and_continues_unless_their_offset_was_requested() {
    let demo = Demo::start();
    demo.stdout_of(&["topic", "create", "t"]);
    // The topic is much larger than what the command prefetches while its output is not read.
    let output = demo.run_produce(&["t"], &format!("{}\n", "x".repeat(100_000)).repeat(200));
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let mut consumer = spawn(&demo, &["consume", "t", "--no-follow", "-f", "%v %o\n"]);
    consumer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    demo.stdout_of(&["topic", "trim", "t", "-p", "0", "--before", "199", "--yes"]);
    let output = consumer.wait_with_output().unwrap();
    let notes = crate::harness::demo::notes(&output);
    assert_eq!(output.status.code(), Some(1), "{notes}");
    let printed = String::from_utf8(output.stdout).unwrap();
    let skipped_from = printed.lines().count() - 1;
    let expected = format!(
        "warning: partition 0: offsets {skipped_from}..199 were removed before they were read\n"
    );
    assert_eq!(notes, expected);
    assert!(printed.ends_with(" 199\n"));

    let output = demo.run(&["consume", "t", "-o", "5", "--format", "json"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert_eq!(error(&output)["message"], "t partition 0: offset 5 is not in 199..200");
}
