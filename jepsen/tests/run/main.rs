//! Tests with real server processes: the environments, one run of each workload, and cleanup after
//! a killed run.
//!
//! This test binary doubles as the server, so the server is always present and up to date,
//! whichever tests are selected. That is why it has its own `main`. Tests that this machine cannot
//! run are listed as ignored, with the missing prerequisite.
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
    dropped_environment_releases_all_resources, power_cut_discards_only_unflushed_data,
    recovery_waits_for_mounts_in_other_namespaces, switch_cuts_delays_drops_and_duplicates_packets,
    syscall_fails_until_the_injector_detaches,
};
use jepsen::doctor::{Findings, Prerequisite};
use jepsen::environment::janitor::is_mounted;
use jepsen::timeouts::ScaledDeadline;
use libtest_mimic::{Arguments, Trial};
use serde_json::Value;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

/// The timeout of every wait, on an idle machine.
const TIMEOUT: Duration = Duration::from_mins(5);

/// Builds the test list from function names, each followed by its machine prerequisites.
macro_rules! tests {
    ($found:expr, $($name:ident [$($need:ident)*])*) => {
        vec![$({
            let needs: &[Prerequisite] = &[$(Prerequisite::$need),*];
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
    // Act as the server when the harness starts a node or dumps its disk. Match two arguments,
    // because a single one could be a test filter.
    let arguments: Vec<OsString> = std::env::args_os().skip(1).take(2).collect();
    if arguments == ["server", "--exit-with-parent"] || arguments == ["log", "dump"] {
        return ottla::main();
    }
    if !cfg!(target_os = "linux") {
        let skipped = Trial::test("fault_injection", || Err("fault injection needs Linux".into()));
        let skipped = skipped.with_kind("needs Linux").with_ignored_flag(true);
        return libtest_mimic::run(&Arguments::from_args(), vec![skipped]).exit_code();
    }
    let findings = probe_machine();
    let tests = tests![findings,
        switch_cuts_delays_drops_and_duplicates_packets [Packets Volumes]
        power_cut_discards_only_unflushed_data [Packets Volumes]
        recovery_waits_for_mounts_in_other_namespaces [Packets Volumes]
        dropped_environment_releases_all_resources [Packets Volumes]
        syscall_fails_until_the_injector_detaches [Tampering]
        kills_and_partitions_on_loopback_lose_no_records []
        the_command_of_the_readmes_kills_leaders_and_writes_a_report []
        retrying_idempotent_producers_append_exactly_once []
        group_members_poll_and_commit_despite_coordinator_kills []
        compaction_keeps_the_latest_records_despite_leader_kills []
        topics_are_created_deleted_and_trimmed_despite_leader_kills []
        killed_run_leaves_no_processes_or_data []
        server_exit_at_startup_fails_the_run_with_its_log []
    ];
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}

/// Probes the capabilities of this machine.
fn probe_machine() -> Findings {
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

/// Returns the command lines of the server processes that contain `pattern`.
fn server_processes(pattern: &str) -> Vec<String> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let lines = entries.filter_map(|entry| {
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        Some(String::from_utf8_lossy(&line).replace('\0', " "))
    });
    lines.filter(|line| line.contains(pattern) && line.contains("server")).collect()
}

fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut deadline = ScaledDeadline::after(TIMEOUT);
        let wait =
            deadline.until(async || if condition() { Ok(()) } else { Err(description.to_owned()) });
        wait.await.unwrap_or_else(|description| panic!("timed out waiting until: {description}"));
    });
}

/// Executes a minimal run, which ends once its fault and workload goals are met. Asserts that it is
/// valid and returns its summary.
fn run_workload(dir: &Path, workload: &str, faults: &str, partitions: &str) -> Value {
    let arguments = [
        ["run", "--seed=5", "--time=1", "--environment=loopback", "--clients=8", "--rate=150"]
            .as_slice(),
        &["--workload", workload, "--faults", faults, "--partitions", partitions],
    ];
    let output = command(dir, &arguments.concat()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let progress = String::from_utf8_lossy(&output.stderr).into_owned();
    let valid = stdout.lines().any(|line| line.starts_with("valid: "));
    assert!(output.status.success() && valid, "{stdout}\n{progress}");
    let summary = fs::read_to_string(dir.join("summary.json")).unwrap();
    serde_json::from_str(&summary).unwrap()
}

fn kills_and_partitions_on_loopback_lose_no_records() {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_workload(dir.path(), "log", "kill-leader,isolate-leader", "4");
    assert!(summary["acknowledged"].as_u64().unwrap() > 100, "{summary}");
    assert!(summary["faults"]["kill-leader"]["effect"]["processes_killed"].as_u64() > Some(0));
    assert!(summary["faults"]["isolate-leader"]["effect"]["packets_dropped"].as_u64() > Some(0));
    assert!(!dir.path().join("nodes").exists(), "the node data must be removed");
    assert_eq!(server_processes(dir.path().to_str().unwrap()), Vec::<String>::new());
}

/// The command runs as printed, except that the binaries are already built.
fn the_command_of_the_readmes_kills_leaders_and_writes_a_report() {
    let readmes = [include_str!("../../../README.md"), include_str!("../../README.md")];
    let [arguments, repeated] = readmes.map(|page| {
        let (_, rest) = page.split_once("\ncargo jepsen ").unwrap();
        rest.split(['#', '\n']).next().unwrap().split_whitespace().collect::<Vec<_>>()
    });
    assert_eq!(arguments, repeated);
    let dir = tempfile::tempdir().unwrap();
    let output = command(dir.path(), &arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let summary = fs::read_to_string(dir.path().join("summary.json")).unwrap();
    let summary: Value = serde_json::from_str(&summary).unwrap();
    assert!(summary["faults"]["kill-leader"]["effect"]["processes_killed"].as_u64() > Some(0));
    assert!(dir.path().join("report.html").exists());
}

fn retrying_idempotent_producers_append_exactly_once() {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_workload(dir.path(), "idempotent", "kill-leader", "4");
    assert_eq!(summary["workload"], "idempotent");
    assert!(summary["operations"]["send"]["ok"].as_u64() > Some(100), "{summary}");
    assert!(summary["fenced"].as_u64() > Some(0), "no stale epoch was fenced: {summary}");
}

fn group_members_poll_and_commit_despite_coordinator_kills() {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_workload(dir.path(), "group", "kill-coordinator", "4");
    assert!(summary["operations"]["group"]["ok"].as_u64() > Some(100), "{summary}");
    assert!(summary["operations"]["poll"]["ok"].as_u64() > Some(100), "{summary}");
    let history = fs::read_to_string(dir.path().join("history.ndjson")).unwrap();
    let events = history.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let commits = events.filter(|event| event["f"] == "commit" && event["type"] == "ok");
    let groups: Vec<Value> = commits.map(|commit| commit["v"]["group"].clone()).collect();
    for group in ["jepsen", "jepsen-kafka"] {
        let count = groups.iter().filter(|name| *name == group).count();
        assert!(count >= 10, "{count} commits of {group}");
    }
}

fn compaction_keeps_the_latest_records_despite_leader_kills() {
    let dir = tempfile::tempdir().unwrap();
    // Use a single partition, so that there is something to compact sooner.
    let summary = run_workload(dir.path(), "compacted", "kill-leader", "1");
    assert!(summary["compacted_away"].as_u64() > Some(0), "{summary}");
}

fn topics_are_created_deleted_and_trimmed_despite_leader_kills() {
    let dir = tempfile::tempdir().unwrap();
    let summary = run_workload(dir.path(), "topics", "kill-leader", "2");
    assert!(summary["operations"]["metadata"]["ok"].as_u64() > Some(3), "{summary}");
}

fn server_exit_at_startup_fails_the_run_with_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let server = dir.path().join("server");
    fs::write(&server, "#!/bin/sh\necho 'the port is taken' >&2\nexit 3\n").unwrap();
    fs::set_permissions(&server, fs::Permissions::from_mode(0o755)).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_jepsen"))
        .args(["run", "--seed=5", "--time=1", "--environment=loopback", "--faults=none", "--dir"])
        .args([&dir.path().join("run"), Path::new("--binary"), &server])
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success());
    assert!(stderr.contains("exit status: 3") && stderr.contains("the port is taken"), "{stderr}");
}

fn killed_run_leaves_no_processes_or_data() {
    let dir = tempfile::tempdir().unwrap();
    let mut run = command(dir.path(), &["run", "--seed=5", "--time=3600", "--faults=none"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    wait_until("the load begins", || {
        assert_eq!(run.try_wait().unwrap(), None, "the run exited early");
        fs::metadata(dir.path().join("history.ndjson"))
            .is_ok_and(|metadata| metadata.len() > 10_000)
    });
    let pattern = dir.path().to_str().unwrap();
    assert_eq!(server_processes(pattern).len(), 3);
    run.kill().unwrap();
    run.wait().unwrap();
    wait_until("the node data is removed", || !dir.path().join("nodes").exists());
    assert_eq!(server_processes(pattern), Vec::<String>::new());
    assert!(!is_mounted(&dir.path().join("nodes/n1")));
}
