//! The CLI without a cluster: help, usage errors, and errors for unreachable brokers.

use crate::harness::cli::ottla;
use serde_json::Value;
use std::process::Output;

/// An address on which nothing listens.
const UNREACHABLE: &str = "127.0.0.1:1";

fn run_without_cluster(args: &[&str]) -> Output {
    let mut command = ottla();
    command.args(args).env_remove("OTTLA_SERVER").env_remove("OTTLA_FORMAT").output().unwrap()
}

fn utf8(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn help_lists_every_subcommand_and_exit_code() {
    let output = run_without_cluster(&["--help"]);
    assert_eq!(output.status.code(), Some(0));
    let help = utf8(&output.stdout);
    for subcommand in
        ["tour", "demo", "server", "topic", "produce", "consume", "cluster", "completions"]
    {
        assert!(help.contains(subcommand), "{subcommand}: {help}");
    }
    for line in ["0  done", "3  no such topic", "6  no broker", "7  the cluster", "130  Ctrl-C"] {
        assert!(help.contains(line), "{line}: {help}");
    }
}

#[test]
fn a_usage_error_exits_with_code_2() {
    for args in [
        &["nonsense"][..],
        &["topic", "create", "a/b"],
        &["topic", "alter", "t"],
        &["consume", "t", "-o", "newest"],
        &["consume", "t", "-f", "%q"],
        &["produce", "t", "-z", "brotli"],
        &["produce", "t", "-k", "a", "--key-separator", ":"],
        &["produce", "t", "-H", "no-colon"],
        &["topic", "list", "--server", "nowhere"],
        &["topic", "list", "--server", "kafka://localhost:8080"],
        &["topic", "trim", "t", "-p", "-1", "--before", "1"],
        &["produce", "t", "--key-separator", ""],
        &["produce", "t", "--key-separator", r"\q"],
        &["produce", "t", "--input", "json", "-k", "a"],
        &["consume", "t", "--format", "json", "-f", "%v"],
        &["consume", "t", "-o", "@01/02/2024"],
        &["cluster", "health", "--watch", "--exit-when-healthy"],
    ] {
        let output = run_without_cluster(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(output.stdout.is_empty(), "{args:?}");
        assert!(utf8(&output.stderr).contains("error"), "{args:?}");
    }
}

#[test]
fn an_unreachable_server_causes_exit_code_6_with_a_hint() {
    for args in [
        &["topic", "list"][..],
        &["topic", "create", "t"],
        &["topic", "delete", "t", "--yes"],
        &["cluster", "health"],
        &["cluster", "info"],
        &["consume", "t"],
        &["consume", "t", "-g", "g", "--at-most-once"],
        &["produce", "t", "/dev/null"],
        &["key", "put", "t", "k", "v"],
        &["key", "follow", "t", "k"],
    ] {
        let output = run_without_cluster(&[args, &["--server", UNREACHABLE]].concat());
        assert_eq!(output.status.code(), Some(6), "{args:?}");
        let stderr = utf8(&output.stderr);
        assert!(
            stderr.starts_with("error: no broker is reachable at 127.0.0.1:1 "),
            "{args:?}: {stderr}"
        );
        assert!(
            stderr.contains("hint: start a cluster with `") && stderr.contains("ottla demo`"),
            "{args:?}: {stderr}"
        );
    }
}

#[test]
fn a_password_is_not_sent_over_plain_http_by_mistake() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "alice:secret\n").unwrap();
    let credentials = file.path().to_str().unwrap();
    let output = run_without_cluster(&[
        "topic",
        "list",
        "--server",
        "a.invalid:8080",
        "--credentials",
        credentials,
    ]);
    let stderr = utf8(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("the password would be sent to a.invalid:8080"), "{stderr}");
    assert!(stderr.contains("hint: prefix the broker address with https://"), "{stderr}");
}

#[test]
fn errors_are_json_when_requested() {
    let output =
        run_without_cluster(&["topic", "list", "--server", UNREACHABLE, "--format", "json"]);
    assert_eq!(output.status.code(), Some(6));
    let error: Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!(error["exit_code"], 6);
    assert!(error["error"]["message"].as_str().unwrap().contains(UNREACHABLE));
}

#[test]
fn usage_errors_are_json_when_requested() {
    for (args, message, hint) in [
        (&["topic", "crate", "t"][..], "unrecognized subcommand 'crate'", "'create'"),
        (&["topic", "create"], "the following required arguments", "ottla topic create"),
        (&["topic", "list", "--server", "kafka://a:1"], "brokers use http", "Usage: "),
        (&["consume", "t", "-f", "%v"], "-f formats text output", "OTTLA_FORMAT"),
        (&["server", "--election-min-ms", "9", "--election-max-ms", "1"], "election", ""),
        (&[], "a command is missing", "Usage: ottla"),
    ] {
        let output = run_without_cluster(&[args, &["--format", "json"]].concat());
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(output.stdout.is_empty(), "{args:?}");
        let stderr = utf8(&output.stderr);
        let error: Value =
            serde_json::from_str(&stderr).unwrap_or_else(|error| panic!("{stderr}: {error}"));
        assert_eq!(error["exit_code"], 2, "{args:?}");
        assert!(
            error["error"]["message"].as_str().unwrap().contains(message),
            "{args:?}: {stderr}"
        );
        let actual_hint = error["error"]["hint"].as_str().unwrap_or_default();
        assert!(actual_hint.contains(hint), "{args:?}: {stderr}");
    }
}

#[test]
fn the_usage_line_names_only_required_arguments() {
    let mut command = ottla();
    let command = command.args(["topic", "create"]).env("OTTLA_SERVER", UNREACHABLE);
    let stderr = utf8(&command.output().unwrap().stderr);
    assert!(stderr.contains("Usage: ottla topic create [OPTIONS] <NAME>\n"), "{stderr}");
    assert!(!stderr.contains("--server"), "{stderr}");
}

#[test]
fn a_missing_file_causes_exit_code_3() {
    let output =
        run_without_cluster(&["produce", "t", "/nonexistent/lines", "--server", UNREACHABLE]);
    assert_eq!(output.status.code(), Some(3));
    assert!(utf8(&output.stderr).contains("/nonexistent/lines"));
}

#[test]
fn every_shell_gets_completions() {
    for (shell, marker) in
        [("bash", "_ottla()"), ("zsh", "#compdef ottla"), ("fish", "complete -c")]
    {
        let output = run_without_cluster(&["completions", shell]);
        assert_eq!(output.status.code(), Some(0), "{shell}");
        assert!(utf8(&output.stdout).contains(marker), "{shell}");
        let output = run_without_cluster(&["completions", shell, "--format", "json"]);
        let json: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(json["script"].as_str().unwrap().contains(marker), "{shell}");
    }
}

#[test]
fn the_version_is_printed_as_text_and_as_json() {
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(utf8(&run_without_cluster(&["version"]).stdout), format!("ottla {version}\n"));
    let json: Value =
        serde_json::from_slice(&run_without_cluster(&["version", "--format", "json"]).stdout)
            .unwrap();
    assert_eq!(json["version"], version);
    assert_eq!(json["feature_level"], server_core::config::FEATURE_LEVEL);
}
