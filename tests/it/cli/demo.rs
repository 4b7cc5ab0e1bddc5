//! The subcommands of `ottla demo`, its stable address and its ports.

use crate::harness::cli::{code_and_stderr, expect_success, ottla};
use crate::harness::demo::Demo;
use crate::harness::eventually;
use serde_json::Value;
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Starts a demo whose commands know only its stable address.
fn start(flags: &[&str]) -> Demo {
    let mut demo = Demo::start_with(tempfile::tempdir().unwrap(), flags);
    demo.servers.clone_from(&demo.stable);
    demo
}

/// Runs a subcommand, and returns the first node of its output.
fn control(demo: &Demo, line: &str) -> Value {
    demo.json(&words(&format!("demo {line} --timeout 5m")))["nodes"][0].take()
}

fn produce(demo: &Demo, value: &str) {
    expect_success(&[value], demo.run_produce(&["t", "--timeout", "5m"], value));
}

fn is_refused(address: &str) -> bool {
    TcpStream::connect(address).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[tokio::test]
async fn the_stable_address_leaves_a_paused_node() {
    let demo = start(&[]);
    demo.stdout_of(&words("topic create t -p 1"));
    let mut open = TcpStream::connect(&demo.stable).unwrap();
    open.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    open.read_exact(&mut [0]).unwrap();
    assert_eq!(control(&demo, "pause 1")["state"], "paused");
    open.set_read_timeout(Some(crate::harness::DEADLINE)).unwrap();
    open.read_to_end(&mut Vec::new()).unwrap();
    produce(&demo, "a");
    assert_eq!(control(&demo, "resume 1")["pid"], demo.nodes[0]["pid"]);

    // The dead node's proxy must refuse connections, or its peers would not fail over at once.
    let killed = control(&demo, "kill --leader t-0");
    let peer = killed["peer"].as_str().unwrap();
    eventually("the peer port is closed", async || is_refused(peer).then_some(())).await;
    assert_eq!(demo.stdout_of(&words("consume t --no-follow --timeout 5m")), "a\n");
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "isolation needs Linux")]
async fn an_isolated_node_of_a_secured_demo_hears_only_clients() {
    let demo = start(&["--secure"]);
    let security = demo.data.path().join("security");
    let alive_at = |server: &str| -> Option<Vec<bool>> {
        let mut command = demo.command(&["cluster", "info", "--format=json", "--server", server]);
        command.env("OTTLA_CA", security.join("ca.crt"));
        command.env("OTTLA_CREDENTIALS", security.join("admin.password"));
        let view: Value = serde_json::from_slice(&command.output().unwrap().stdout).ok()?;
        view["brokers"].as_array()?.iter().map(|broker| broker["alive"].as_bool()).collect()
    };
    let node = control(&demo, "isolate 1");
    assert_eq!(node["isolated"], true);
    let own = node["http"].as_str().unwrap();
    for (server, expected) in [(own, [true, false, false]), (&demo.stable, [false, true, true])] {
        let is_split = async || alive_at(server).filter(|alive| *alive == expected);
        eventually("each side has lost the other", is_split).await;
    }
    assert_eq!(control(&demo, "heal")["pid"], node["pid"]);
}

#[tokio::test]
async fn a_demo_outlives_its_nodes_and_no_node_outlives_it() {
    let mut demo = start(&["-n", "1"]);
    demo.stdout_of(&words("topic create t -p 1"));
    produce(&demo, "kept");
    let http = demo.nodes[0]["http"].as_str().unwrap().to_owned();
    demo.kill_node(1);
    eventually("no node serves", async || is_refused(&demo.stable).then_some(())).await;
    assert_eq!(control(&demo, "status")["state"], "exited");
    for (line, code, text) in [
        ("topic list", 6, "ottla demo heal"),
        ("demo pause 1", 5, "node 1 is down"),
        ("demo start 1 9", 3, "did not start a node 9"),
        ("demo kill --leader t-0", 6, "t-0 has no leader"),
        ("demo kill t-0", 2, "--leader"),
        ("demo stop", 2, "Ctrl-C"),
    ] {
        let (actual, stderr) = demo.code_and_stderr(&words(line));
        assert!(actual == code && stderr.contains(text), "{line}: {actual} {stderr}");
    }
    assert_eq!(control(&demo, "restart 1")["state"], "running");
    assert_eq!(demo.stdout_of(&words("consume t --no-follow")), "kept\n");
    assert_eq!(demo.code_and_stderr(&words("demo kill --leader t-1")).0, 3);

    assert_eq!(control(&demo, "stop 1")["pid"], Value::Null);
    #[cfg(target_os = "linux")]
    assert_eq!(TcpListener::bind(&http).unwrap_err().kind(), ErrorKind::AddrInUse);
    control(&demo, "start");
    control(&demo, "pause 1");
    demo.process.kill().unwrap();
    demo.process.wait().unwrap();
    eventually("the paused node exits", async || is_refused(&http).then_some(())).await;
    let status = ["demo", "status", "--data", demo.data.path().to_str().unwrap()];
    assert_eq!(demo.code_and_stderr(&status).0, 3, "the socket is stale");
}

#[test]
fn a_subcommand_never_guesses_between_demos() {
    let sockets = tempfile::tempdir_in("/tmp").unwrap();
    let private = || {
        let mut command = ottla();
        command.env("TMPDIR", sockets.path()).env_remove("OTTLA_SERVER").current_dir(&sockets);
        command
    };
    let start = || {
        // The path is too long for a socket address.
        let data = tempfile::Builder::new().prefix(&"d".repeat(120)).tempdir().unwrap();
        Demo::start_from(private(), data, &["-n", "1"])
    };
    let status = |flags: &[&str]| private().args(["demo", "status"]).args(flags).output().unwrap();
    let shows =
        |flags: &[&str], it: &Demo| expect_success(flags, status(flags)).contains(&it.stable);
    assert_eq!(code_and_stderr(status(&[])).0, 3);
    let first = start();
    assert!(shows(&[], &first));
    let second = start();
    let (code, stderr) = code_and_stderr(status(&[]));
    assert!(code == 2 && stderr.contains("several demos"), "{stderr}");
    assert!(shows(&["--server", &second.servers], &second));
    assert!(shows(&["--data", first.data.path().to_str().unwrap()], &first));
    let kafka = first.nodes[0]["kafka"].as_str().unwrap();
    assert_eq!(code_and_stderr(status(&["--server", kafka])).0, 3);
    fs::copy(first.data.path().join("demo.lock"), sockets.path().join("demo.lock")).unwrap();
    assert_eq!(code_and_stderr(status(&["--data", "."])).0, 3, "a copy is not the original");
}

#[test]
fn a_restart_replaces_the_ports_that_were_taken() {
    let demo = start(&[]);
    demo.stdout_of(&words("topic create t -p 1"));
    produce(&demo, "kept");
    let (nodes, servers) = (demo.nodes.clone(), demo.stable.clone());
    let data = demo.stop();
    let addresses = ["http", "peer", "kafka"].map(|name| nodes[0][name].as_str().unwrap());
    // If binding fails, another test has taken the port.
    let _taken = (addresses.map(TcpListener::bind), TcpListener::bind(servers));
    let demo = Demo::start_in(data);
    assert_eq!(demo.stdout_of(&words("consume t --no-follow")), "kept\n");
}

/// The default ports are free only in a network namespace.
#[test]
#[ignore = "needs user namespaces; run by .ci/nightly"]
fn commands_without_a_server_survive_the_first_node() {
    let script = r#"
        ip link set lo up
        exec 3< <(exec "$0" demo --format json)
        trap "kill $!; wait $!" EXIT
        read -r _ <&3
        cd /
        "$0" -q topic create t -p 1
        for fault in kill pause isolate; do
            "$0" -q demo $fault 1
            echo $fault | "$0" -q produce t
            "$0" consume t -o -1 --no-follow
            "$0" -q demo heal
        done"#;
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "bash", "-euc", script]).arg(ottla().get_program());
    command.current_dir(&home).env("XDG_CONFIG_HOME", home.path()).env("TMPDIR", home.path());
    let output = command.env_remove("OTTLA_SERVER").output().unwrap();
    assert_eq!(expect_success(&[script], output), "kill\npause\nisolate\n");
}
