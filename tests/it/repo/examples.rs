//! Runs each example unmodified, with its own cluster, and compares its output with the expected
//! result.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

const BOOK: &str = include_str!("../../../examples/data/alice.txt");
const LOG: &str = include_str!("../../../examples/data/nasa-1995.log");

/// Builds the examples and returns their directory. `cargo test` builds them only when it runs all
/// targets.
fn examples_dir() -> &'static PathBuf {
    static EXAMPLES: OnceLock<PathBuf> = OnceLock::new();
    EXAMPLES.get_or_init(|| {
        let cargo = option_env!("CARGO").unwrap_or("cargo");
        let mut build = Command::new(cargo);
        build.current_dir(env!("CARGO_MANIFEST_DIR")).args(["build", "--workspace", "--examples"]);
        // Other features would build the server a second time.
        build.args(cfg!(feature = "sabotage").then_some("--features=sabotage"));
        // Remove the package variables that Cargo sets for tests. Build scripts that read them
        // would rerun, both in this build and in the next regular one.
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
                build.env_remove(&name);
            }
        }
        let status = build.arg("--quiet").stdin(Stdio::null()).status().unwrap();
        assert!(status.success(), "cargo build --examples: {status}");
        PathBuf::from(env!("CARGO_BIN_EXE_ottla")).with_file_name("examples")
    })
}

/// Runs an example to completion, and returns its output lines.
fn run(name: &str) -> Vec<String> {
    let output = Command::new(examples_dir().join(name)).stdin(Stdio::null()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {}\n{stdout}\n{stderr}", output.status);
    stdout.lines().map(str::to_owned).collect()
}

fn last(lines: &[String]) -> &str {
    lines.last().unwrap()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_alphabetic() && letter != '’');
    words.filter(|word| !word.is_empty())
}

fn sentences() -> impl Iterator<Item = &'static str> {
    BOOK.split_inclusive(['.', '!', '?'])
}

#[test]
fn notification_fetches_the_record_of_each_notice() {
    let lines = run("notification");
    for (number, text) in BOOK.lines().enumerate() {
        let expected = format!("paragraph {} was updated: {} bytes", number + 1, text.len());
        assert!(lines[number].starts_with(&expected), "{}", lines[number]);
    }
    assert_eq!(last(&lines), format!("{} notices, each with its record", BOOK.lines().count()));
}

#[test]
fn work_queue_retries_failed_jobs_and_dead_letters_the_invalid_one() {
    let lines = run("work_queue");
    let jobs = sentences().count();
    let word_count: usize = sentences().map(|sentence| sentence.split_whitespace().count()).sum();
    assert_eq!(last(&lines), format!("{jobs} jobs done: {word_count} words"));
    for expected in ["will be retried", "job blank is in the dead-letter topic"] {
        assert!(lines.iter().any(|line| line.ends_with(expected)), "{lines:?}");
    }
}

#[test]
fn broadcast_delivers_every_record_to_both_groups() {
    let lines = run("broadcast");
    let total = BOOK.lines().count();
    let count_with = |word| BOOK.lines().filter(|line| line.contains(word)).count();
    let expected = [
        format!("readers: {total} paragraphs, the Rabbit in {}", count_with("Rabbit")),
        format!("counters: {total} paragraphs, Dinah in {}", count_with("Dinah")),
    ];
    assert_eq!(lines, expected);
}

#[test]
fn etl_reads_one_day_and_stops() {
    let lines = run("etl");
    let day_lines = LOG.lines().filter(|line| line.contains("[01/Jul/1995:"));
    let gifs = day_lines.clone().filter(|line| line.contains(".gif "));
    let bytes = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    let expected = format!("gif,{},{}", gifs.clone().count(), gifs.map(bytes).sum::<u64>());
    assert!(lines.contains(&expected), "{expected} in {lines:?}");
    let day = day_lines.count();
    let total = LOG.lines().count();
    assert_eq!(last(&lines), format!("{day} requests of {total} on that day"));
}

#[test]
fn word_count_counts_every_word() {
    let lines = run("word_count");
    let all: Vec<String> = words(BOOK).map(str::to_lowercase).collect();
    let mut distinct = all.clone();
    distinct.sort_unstable();
    distinct.dedup();
    let expected = format!("{} words, {} distinct", all.len(), distinct.len());
    assert_eq!(last(&lines), expected);
    let the = all.iter().filter(|word| *word == "the").count();
    assert!(lines.contains(&format!("{the:>4}  the")), "{lines:?}");
}

#[test]
fn pipeline_survives_two_kills_without_loss_or_duplicates() {
    let lines = run("pipeline");
    let killed = lines.iter().filter(|line| line.contains("signal: 6"));
    assert_eq!(killed.count(), 2, "{lines:?}");
    assert_eq!(last(&lines), format!("{} words, none lost or duplicated", words(BOOK).count()));
}

#[test]
fn exactly_once_writes_each_word_once_although_a_worker_stops() {
    let words = BOOK.split_whitespace().count();
    let lines = BOOK.lines().count();
    assert_eq!(last(&run("exactly_once")), format!("{words} words from {lines} lines"));
}

#[test]
fn activity_counts_visitors_paths_and_responses() {
    let lines = run("activity");
    let mut hosts: Vec<&str> = LOG.lines().filter_map(|line| line.split(' ').next()).collect();
    hosts.sort_unstable();
    hosts.dedup();
    let bytes = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    let requests = LOG.lines().count();
    let bytes = LOG.lines().map(bytes).sum::<u64>();
    let expected = format!("{requests} requests by {} visitors, {bytes} bytes", hosts.len());
    assert_eq!(lines[0], expected);
    let ok = LOG.lines().filter(|line| line.contains("\" 200 ")).count();
    assert!(lines.contains(&format!("{ok:>4}  with status 200")), "{lines:?}");
}
