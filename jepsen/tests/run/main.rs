//! Tests with real server processes: the environments, one run of each workload, and cleanup after a killed run.
//!
//! This test binary doubles as the server, so the server is always present and up to date, whichever tests are
//! selected. That is why it has its own `main`. Tests that this machine cannot run are listed as ignored, with the
//! missing prerequisite.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    missing_docs,
    reason = "a test fails by panicking"
)]

mod environment;

use environment::{
    a_power_cut_takes_what_was_not_flushed_and_nothing_else,
    a_tampered_call_fails_until_it_is_let_go, nothing_is_left_behind_however_a_run_ends,
    packets_are_cut_one_way_delayed_lost_and_doubled_as_the_table_says,
};
use jepsen::doctor::{Findings, Need};
use jepsen::environment::janitor::is_mounted;
use jepsen::patience::Patience;
use libtest_mimic::{Arguments, Trial};
use serde_json::Value;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

/// The timeout of every wait, on an idle machine.
const PATIENCE: Duration = Duration::from_mins(5);

/// Builds the test list from function names, each followed by its machine prerequisites.
macro_rules! tests {
    ($found:expr, $($name:ident [$($need:ident)*])*) => {
        vec![$({
            let needs: &[Need] = &[$(Need::$need),*];
            let missing = needs.iter().find(|need| $found.missing(**need).is_some());
            let test = Trial::test(stringify!($name), || {
                $name();
                Ok(())
            });
            match missing {
                Some(need) => test.with_kind(format!("no {}", need.name())).with_ignored_flag(true),
                None => test,
            }
        },)*]
    };
}

fn main() -> ExitCode {
    // Act as the server when the harness starts a node or dumps its disk. Match two arguments, because a single one
    // could be a test filter.
    let arguments: Vec<OsString> = std::env::args_os().skip(1).take(2).collect();
    if arguments == ["server", "--exit-with-parent"] || arguments == ["log", "dump"] {
        return ottla::main();
    }
    let found = found();
    let tests = tests![found,
        packets_are_cut_one_way_delayed_lost_and_doubled_as_the_table_says [Packets Volumes]
        a_power_cut_takes_what_was_not_flushed_and_nothing_else [Packets Volumes]
        nothing_is_left_behind_however_a_run_ends [Packets Volumes]
        a_tampered_call_fails_until_it_is_let_go [Tampering]
        kills_and_cuts_on_loopback_lose_nothing_and_the_run_proves_it []
        producers_that_insist_append_exactly_once []
        members_of_a_group_own_and_commit_while_its_coordinator_is_killed []
        of_each_key_the_last_record_stays_while_leaders_are_killed []
        topics_come_and_go_and_are_trimmed_while_leaders_are_killed []
        a_run_that_is_killed_leaves_nothing []
        a_server_that_ends_at_its_start_ends_the_run_with_its_last_words []
    ];
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}

/// Probes the capabilities of this machine.
fn found() -> Findings {
    let dir = tempfile::tempdir().unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_jepsen"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(Findings::gather(program, dir.path())).unwrap()
}

fn command(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen"));
    let server = std::env::current_exe().unwrap();
    command.args(arguments).arg("--dir").arg(dir).arg("--binary").arg(server);
    command
}

/// Returns the command lines of the server processes that contain `words`.
fn processes_of(words: &str) -> Vec<String> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let lines = entries.filter_map(|entry| {
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        Some(String::from_utf8_lossy(&line).replace('\0', " "))
    });
    lines.filter(|line| line.contains(words) && line.contains("server")).collect()
}

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut patience = Patience::of(PATIENCE);
        let holds =
            patience.until(async || if condition() { Ok(()) } else { Err(what.to_owned()) });
        holds.await.unwrap_or_else(|what| panic!("timed out waiting until: {what}"));
    });
}

/// Executes a minimal run, which ends once its fault and workload goals are met. Asserts that it is valid and returns
/// its summary.
fn run_of(dir: &Path, workload: &str, faults: &str, partitions: &str) -> Value {
    let arguments = [
        ["run", "--seed=5", "--time=1", "--environment=loopback", "--clients=8", "--rate=150"]
            .as_slice(),
        &["--workload", workload, "--faults", faults, "--partitions", partitions],
    ];
    let output = command(dir, &arguments.concat()).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let progress = String::from_utf8_lossy(&output.stderr).into_owned();
    let valid = said.lines().any(|line| line.starts_with("valid: "));
    assert!(output.status.success() && valid, "{said}\n{progress}");
    let summary = fs::read_to_string(dir.join("summary.json")).unwrap();
    serde_json::from_str(&summary).unwrap()
}

fn kills_and_cuts_on_loopback_lose_nothing_and_the_run_proves_it() {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_of(dir.path(), "log", "kill-leader,isolate-leader", "4");
    assert!(summary["acknowledged"].as_u64().unwrap() > 100, "{summary}");
    assert!(summary["faults"]["kill-leader"]["effect"]["processes_killed"].as_u64() > Some(0));
    assert!(summary["faults"]["isolate-leader"]["effect"]["packets_dropped"].as_u64() > Some(0));
    assert!(!dir.path().join("nodes").exists(), "the node data must be removed");
    assert_eq!(processes_of(dir.path().to_str().unwrap()), Vec::<String>::new());
}

fn producers_that_insist_append_exactly_once() {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_of(dir.path(), "idempotent", "kill-leader", "4");
    assert_eq!(summary["workload"], "idempotent");
    assert!(summary["operations"]["send"]["ok"].as_u64() > Some(100), "{summary}");
    assert!(summary["fenced"].as_u64() > Some(0), "no stale epoch was fenced: {summary}");
}

fn members_of_a_group_own_and_commit_while_its_coordinator_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_of(dir.path(), "group", "kill-coordinator", "4");
    assert!(summary["operations"]["group"]["ok"].as_u64() > Some(100), "{summary}");
    assert!(summary["operations"]["poll"]["ok"].as_u64() > Some(100), "{summary}");
    let history = fs::read_to_string(dir.path().join("history.ndjson")).unwrap();
    let events = history.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let commits = events.filter(|event| event["f"] == "commit" && event["type"] == "ok");
    let groups: Vec<Value> = commits.map(|commit| commit["v"]["group"].clone()).collect();
    for group in ["jepsen", "jepsen-kafka"] {
        let of_group = groups.iter().filter(|of| *of == group).count();
        assert!(of_group >= 10, "{of_group} commits of {group}");
    }
}

fn of_each_key_the_last_record_stays_while_leaders_are_killed() {
    let dir = tempfile::tempdir().unwrap();
    // Use a single partition, so that there is something to compact sooner.
    let summary = run_of(dir.path(), "compacted", "kill-leader", "1");
    assert!(summary["compacted_away"].as_u64() > Some(0), "{summary}");
}

fn topics_come_and_go_and_are_trimmed_while_leaders_are_killed() {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_of(dir.path(), "topics", "kill-leader", "2");
    assert!(summary["operations"]["metadata"]["ok"].as_u64() > Some(3), "{summary}");
}

fn a_server_that_ends_at_its_start_ends_the_run_with_its_last_words() {
    let dir = tempfile::tempdir().unwrap();
    let server = dir.path().join("server");
    fs::write(&server, "#!/bin/sh\necho 'the port is taken' >&2\nexit 3\n").unwrap();
    fs::set_permissions(&server, fs::Permissions::from_mode(0o755)).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_jepsen"))
        .args(["run", "--seed=5", "--time=1", "--environment=loopback", "--faults=none", "--dir"])
        .args([&dir.path().join("run"), Path::new("--binary"), &server])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success());
    assert!(said.contains("exit status: 3") && said.contains("the port is taken"), "{said}");
}

fn a_run_that_is_killed_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut run = command(dir.path(), &["run", "--seed=5", "--time=3600", "--faults=none"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    until("the load begins", || {
        assert_eq!(run.try_wait().unwrap(), None, "the run exited early");
        fs::metadata(dir.path().join("history.ndjson")).is_ok_and(|found| found.len() > 10_000)
    });
    let words = dir.path().to_str().unwrap();
    assert_eq!(processes_of(words).len(), 3);
    run.kill().unwrap();
    run.wait().unwrap();
    until("the node data is removed", || !dir.path().join("nodes").exists());
    assert_eq!(processes_of(words), Vec::<String>::new());
    assert!(!is_mounted(&dir.path().join("nodes/n1")));
}
