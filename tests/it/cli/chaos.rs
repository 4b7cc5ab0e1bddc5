//! End-to-end tests of `ottla chaos`. `tests/clients/run chaos` tests it with real clients.
//!
//! The programs are shell scripts. Most end the run themselves, and rely only on the first stored
//! write losing its response, so their results do not depend on the speed of the machine.

use crate::harness::cli::ottla;
use crate::harness::eventually;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use tempfile::TempDir;

/// The flags of a run that lasts until its program exits.
const UNTIL_EXIT: &str =
    "--topic orders:1 --faults lose-write-response --for 10m --start-within 10m --stall-after 10m";

/// Shell functions for the programs.
const FUNCTIONS: &str = r#"
# send JSON [CURL_OPTION...] retries a record until it is acknowledged.
send() {
    value=$1; shift
    until curl -fsS "$OTTLA_URL/v1/topics/orders/records" -H 'content-type: application/json' \
        -d "{\"records\": [{\"value\": $value}]}" "$@"; do sleep 0.1; done
}
send_with_key() { send "$1" -H "Idempotency-Key: order-$1"; }
# Starts a child, a child that ignores SIGTERM, and an orphan in a session of its own.
start_children() {
    sleep 900 &
    (trap '' TERM; touch stubborn; exec sleep 900) &
    (setsid sh -c 'trap "" TERM; touch daemon; exec sleep 900' <&- >&- 2>&- &)
    until [ -e stubborn ] && [ -e daemon ]; do sleep 0.1; done
}
"#;

/// A check that saves the topic in `stored.json`.
const SAVE_TOPIC: &str = "curl -fsS --retry 20 -o stored.json \
    \"$OTTLA_URL/v1/topics/orders/partitions/0/records?offset=earliest\"";

/// A run of `ottla chaos` in a working directory of its own.
struct Run {
    chaos: Child,
    dir: TempDir,
}

impl Run {
    /// Starts a run with the words of `flags`, followed by `args`.
    fn start(flags: &str, args: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        fs::create_dir(path("tmp")).unwrap();
        fs::write(path("functions.sh"), FUNCTIONS).unwrap();
        let mut command = ottla();
        command.arg("chaos").args(flags.split_whitespace()).args(args).current_dir(&dir);
        command.env("TMPDIR", path("tmp")).env("HOME", path("tmp"));
        command.env_remove("OTTLA_FORMAT").env_remove("OTTLA_CLUSTER_SECRET_FILE");
        command.stdout(File::create(path("stdout")).unwrap());
        command.stderr(File::create(path("stderr")).unwrap());
        Self { chaos: command.stdin(Stdio::null()).process_group(0).spawn().unwrap(), dir }
    }

    fn script(flags: &str, args: &[&str], script: &str) -> Self {
        let script = format!(". ./functions.sh; {script}");
        Self::start(flags, &[args, &["--", "sh", "-c", &script]].concat())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.text(name)).unwrap()
    }

    fn terminal(&self) -> String {
        self.text("stderr") + &self.text("stdout")
    }

    /// Returns the live processes of the run, which all inherit its working directory.
    fn processes(&self) -> Vec<(Pid, String)> {
        let dir = self.dir.path().canonicalize().unwrap();
        let process = |entry: fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            fs::read_link(entry.path().join("cwd")).ok().filter(|cwd| cwd.starts_with(&dir))?;
            Some((pid, fs::read_to_string(entry.path().join("cmdline")).ok()?.replace('\0', " ")))
        };
        fs::read_dir("/proc").unwrap().flatten().filter_map(process).collect()
    }

    /// Waits for a condition, during which the run must not end.
    async fn until(&mut self, description: &str, condition: impl Fn(&Self) -> bool) {
        eventually(description, async || {
            assert_eq!(self.chaos.try_wait().unwrap(), None, "{}", self.terminal());
            condition(self).then_some(())
        })
        .await;
    }

    /// Waits for the nodes and for the processes of `start_children`.
    async fn until_children_run(&mut self) {
        self.until("three nodes and three children run", |run| {
            let processes = run.processes();
            let count = |text| processes.iter().filter(|process| process.1.contains(text)).count();
            run.path("daemon").exists() && count(" server ") == 3 && count("sleep 900") >= 3
        })
        .await;
    }

    /// Sends SIGINT to the process group, as a terminal does.
    fn press_ctrl_c(&self) {
        kill_process_group(Pid::from_child(&self.chaos), Signal::INT).unwrap();
    }

    /// Asserts that the run exits with `code`, and leaves no process and no temporary data.
    async fn expect_exit(&mut self, code: i32) {
        let status = eventually("chaos exits", async || self.chaos.try_wait().unwrap()).await;
        assert_eq!(status.code(), Some(code), "{}", self.terminal());
        assert_eq!(self.processes(), []);
        let leftovers: Vec<_> = fs::read_dir(self.path("tmp")).unwrap().collect();
        assert!(leftovers.is_empty(), "{leftovers:?}");
    }

    fn assert_results_are_private(&self) {
        use std::os::unix::fs::MetadataExt as _;
        let directory = self.path("ottla-chaos");
        assert_eq!(fs::metadata(&directory).unwrap().mode() & 0o777, 0o700);
        for entry in fs::read_dir(&directory).unwrap().map(Result::unwrap) {
            assert_eq!(entry.metadata().unwrap().mode() & 0o777, 0o600, "{entry:?}");
        }
    }

    /// Also asserts the outcome and the kinds of the findings, and returns the report.
    async fn expect_report(&mut self, code: i32, outcome: &str, kinds: &[&str]) -> Value {
        self.expect_exit(code).await;
        self.assert_results_are_private();
        let report = self.json("ottla-chaos/report.json");
        let findings = report["findings"].as_array().unwrap();
        let mut found: Vec<_> = findings.iter().map(|it| it["kind"].as_str().unwrap()).collect();
        found.sort_unstable();
        assert_eq!(found, kinds, "{report:#}");
        assert_eq!(report["outcome"], outcome, "{report:#}");
        assert_eq!(report["violations"], json!([]));
        report
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        for (pid, _) in self.processes() {
            kill_process(pid, Signal::KILL).ok();
        }
        self.chaos.wait().ok();
    }
}

fn has_fault(report: &Value, kind: &str) -> bool {
    report["faults"].as_array().unwrap().iter().any(|fault| fault["kind"] == kind)
}

#[tokio::test]
#[ignore = "run by .ci/nightly"]
async fn the_built_in_workload_passes() {
    let mut run = Run::start("--for 30s --seed 7 --stall-after 5m", &[]);
    let report = run.expect_report(0, "passed", &[]).await;
    assert!(report["acknowledged"].as_u64() > Some(0), "{report:#}");
    assert!(report["delivered"].as_u64() > Some(0), "{report:#}");
    assert!(has_fault(&report, "lose-write-response"), "{report:#}");
}

#[tokio::test]
async fn a_retry_without_a_key_is_reported_with_its_offsets_fault_and_remedy() {
    let mut run = Run::script(UNTIL_EXIT, &["--check", SAVE_TOPIC], "send 4711");
    let report = run.expect_report(1, "program-failed", &["duplicates"]).await;
    assert_eq!(run.json("stored.json")["records"][1]["value"], "4711");

    let (finding, fault) = (&report["findings"][0], &report["faults"][0]);
    assert_eq!(finding["count"], 1);
    assert_eq!(fault["kind"], "lose-write-response");
    assert_eq!(finding["examples"][0]["fault"], fault["number"]);
    for output in [report.to_string(), run.terminal(), run.text("ottla-chaos/report.html")] {
        let cause = fault["description"].as_str().unwrap();
        for text in ["orders-0 offset 0", "orders-0 offset 1", cause, "Idempotency-Key"] {
            assert!(output.contains(text), "{text}: {output}");
        }
    }
}

#[tokio::test]
async fn a_retry_with_a_key_passes_and_no_child_outlives_the_run() {
    let args = ["--check", SAVE_TOPIC, "--stop-within", "1s", "--seed", "7", "--format", "json"];
    let mut run = Run::script(UNTIL_EXIT, &args, "start_children; send_with_key 1");
    let report = run.expect_report(0, "passed", &[]).await;
    assert_eq!(run.json("stdout"), report);
    assert_eq!((&report["seed"], &report["acknowledged"]), (&json!(7), &json!(1)));
    assert!(has_fault(&report, "lose-write-response"), "{report:#}");
    assert_eq!(run.json("stored.json")["records"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn a_program_that_hangs_without_traffic_is_inconclusive_and_is_killed() {
    let script = "trap '' TERM; start_children; wait";
    let mut run = Run::script("--start-within 1s --stop-within 1s", &[], script);
    run.expect_report(6, "inconclusive", &[]).await;
}

#[tokio::test]
#[ignore = "run by .ci/nightly"]
async fn a_program_that_only_prints_its_addresses_is_inconclusive() {
    let script = r#"echo "$@" >arguments
        echo "$OTTLA_URL $OTTLA_URLS $KAFKA_BOOTSTRAP_SERVERS" >environment"#;
    let mut run =
        Run::start(UNTIL_EXIT, &["--", "sh", "-c", script, "sh", "{url}", "{urls}", "{kafka}"]);
    run.expect_report(6, "inconclusive", &[]).await;
    assert_eq!(run.text("arguments"), run.text("environment"));
    assert_eq!(run.text("arguments").split([' ', ',']).count(), 7);
}

#[tokio::test]
#[ignore = "run by .ci/nightly"]
async fn a_program_that_hangs_after_a_fault_is_reported_and_killed() {
    let flags = "--topic orders:1 --faults lose-write-response --for 10s --stall-after 2s";
    let script = r#"trap '' TERM; start_children
        curl "$OTTLA_URL/v1/topics/orders/records" -H 'content-type: application/json' \
            -d '{"records": [{"value": 1}]}' || wait"#;
    let mut run = Run::script(flags, &["--stop-within", "1s"], script);
    run.expect_report(1, "program-failed", &["stalled"]).await;
}

#[tokio::test]
async fn bad_commands_and_flags_get_errors_that_name_them() {
    for (flags, code, texts) in [
        ("-- no-such-program", 3, &["no-such-program"][..]),
        ("-- ./missing.sh", 3, &["./missing.sh"]),
        ("-- ./functions.sh", 2, &["./functions.sh", "executable"]),
        ("-- ./tmp", 2, &["./tmp", "directory"]),
        ("--for soon", 2, &["--for", "soon"]),
        ("--for 0s", 2, &["--for"]),
        ("--seed x", 2, &["--seed"]),
        ("--faults flood", 2, &["flood", "lose-write-response"]),
        ("--allow everything", 2, &["everything", "duplicates"]),
        ("--topic orders:0 -- true", 2, &["orders:0"]),
        ("--topic orders:many -- true", 2, &["orders:many"]),
        ("--topic a/b -- true", 2, &["a/b"]),
        ("--kill-program", 2, &["PROGRAM"]),
    ] {
        let mut run = Run::start(flags, &[]);
        run.expect_exit(code).await;
        let error = run.text("stderr");
        assert!(texts.iter().all(|text| error.contains(text)), "{flags}: {error}");
        assert!(!run.path("ottla-chaos/report.json").exists(), "{flags}");
    }
}

#[tokio::test]
async fn ctrl_c_leaves_nothing_behind() {
    let script = "send_with_key 1; start_children; wait";
    let mut run = Run::script(UNTIL_EXIT, &["--stop-within", "1s"], script);
    run.until_children_run().await;
    run.press_ctrl_c();
    run.expect_exit(130).await;
}

#[tokio::test]
#[ignore = "run by .ci/nightly"]
async fn ctrl_c_ends_a_check_that_hangs() {
    let args = ["--stop-within", "1s", "--check", ". ./functions.sh; start_children; wait"];
    let mut run = Run::script(UNTIL_EXIT, &args, "send_with_key 1");
    run.until_children_run().await;
    run.press_ctrl_c();
    run.expect_exit(130).await;
}

#[tokio::test]
async fn no_process_survives_a_sigkill_of_chaos() {
    let mut run = Run::script(UNTIL_EXIT, &[], "trap '' TERM; start_children; wait");
    run.until_children_run().await;
    run.chaos.kill().unwrap();
    eventually("all processes end", async || run.processes().is_empty().then_some(())).await;
}

/// A stopped process cannot notice that its parent is gone.
#[tokio::test]
#[ignore = "run by .ci/nightly"]
async fn a_paused_node_does_not_survive_a_sigkill_of_chaos() {
    let mut run = Run::start("--faults pause --outage 30s --for 10m", &[]);
    let is_stopped = |(pid, _): &(Pid, String)| {
        let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero()));
        status.is_ok_and(|status| status.contains("(stopped)"))
    };
    run.until("a node is paused", |run| run.processes().iter().any(is_stopped)).await;
    run.chaos.kill().unwrap();
    eventually("all processes end", async || run.processes().is_empty().then_some(())).await;
}

#[tokio::test]
async fn markup_and_terminal_escapes_stay_text() {
    // The `''` splits each payload, so that the report's copy of the command line cannot satisfy
    // the checks for the other sources.
    let script = concat!(
        r#"printf '</pre><script>out''put()</script>\033]0;title\007\302\233\377\n'; "#,
        r#"send '"\"><script>rec''ord()</script>\u001b[2J\u009b"'; "#,
        "exit 9 # </title><script>argument()</script>\x1b[2J",
    );
    let check = r"printf '<script>che''ck()</script>\033[2J\n'; exit 1";
    let mut run = Run::script(UNTIL_EXIT, &["--check", check], script);
    run.expect_report(1, "program-failed", &["check-failed", "duplicates", "exited"]).await;
    let html = run.text("ottla-chaos/report.html");
    for source in ["output", "record", "argument", "check"] {
        assert!(html.contains(&format!("&lt;script&gt;{source}()")), "{source}: {html}");
    }
    assert!(!html.contains("<script"), "{html}");
    assert!(run.terminal().contains("<script>record()"), "{}", run.terminal());
    for output in [html, run.terminal()] {
        assert!(!output.contains(['\x1b', '\x07', '\u{9b}']), "{output:?}");
    }
}

#[tokio::test]
#[ignore = "run by .ci/nightly"]
async fn allow_excuses_only_the_listed_kinds() {
    for (check, code) in [("true", 0), ("false", 1)] {
        let mut run =
            Run::script(UNTIL_EXIT, &["--allow", "duplicates", "--check", check], "send 1");
        run.expect_exit(code).await;
        assert!(run.terminal().contains("Allowed: "), "{}", run.terminal());
    }
}

#[tokio::test]
#[ignore = "run by .ci/nightly"]
async fn kill_program_restarts_the_program_without_blaming_it() {
    let script = "if [ -e started ]; then send_with_key 0; touch restarted; exit; fi
        touch started; n=1
        while true; do send_with_key $n; n=$((n + 1)); sleep 0.2; done";
    let mut run = Run::script(UNTIL_EXIT, &["--kill-program"], script);
    let report = run.expect_report(0, "passed", &[]).await;
    assert!(has_fault(&report, "kill-program"), "{report:#}");
    assert!(run.path("restarted").exists());
}
