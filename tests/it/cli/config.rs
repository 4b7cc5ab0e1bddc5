//! Changing cluster-wide settings at runtime, and reloading a node's configuration file.

use crate::harness::demo::Demo;
use crate::harness::eventually;
use rustix::process::{Pid, Signal, kill_process};
use std::process::Stdio;
use tokio::process::Command;
use uuid::Uuid;

/// Returns the log of each node of a demo cluster.
fn logs(demo: &Demo) -> Vec<String> {
    let log = |node: &serde_json::Value| std::fs::read_to_string(node["log"].as_str().unwrap());
    demo.nodes.iter().map(|node| log(node).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_setting_takes_effect_on_every_broker_and_persists() {
    let demo = Demo::start();
    let own = demo.said(&["config", "get", "log-level"]);
    demo.said(&["config", "set", "log-level", "debug"]);
    assert_eq!(demo.said(&["config", "get", "log-level"]).trim(), "debug");
    eventually("every broker applies the setting", async || {
        logs(&demo).iter().all(|log| log.contains("the log level setting changed")).then_some(())
    })
    .await;
    let refused = demo.ottla(&["config", "set", "segment-bytes", "100000"]);
    let why = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && why.contains("restart"), "{why}");

    let wrong = demo.ottla(&["config", "set", "new-topic-settings", "retention.mss=1"]);
    let why = String::from_utf8(wrong.stderr).unwrap();
    assert!(!wrong.status.success() && why.contains("retention.ms"), "{why}");
    demo.said(&["config", "set", "new-topic-settings", "retention.ms=86400000"]);
    demo.said(&["config", "set", "new-topic-partitions", "5"]);
    eventually("new topics get the new defaults", async || {
        let name = format!("new-{}", Uuid::new_v4());
        demo.said(&["topic", "create", &name, "-c", "retention.bytes=1000000"]);
        let topic = demo.json(&["topic", "describe", &name]);
        let set = |name: &str| {
            let mut config = topic["config"].as_array().unwrap().iter();
            config.find(|it| it["name"] == name).unwrap()["value"].clone()
        };
        let is_so = set("retention.ms") == "86400000" && set("retention.bytes") == "1000000";
        (topic["partitions"].as_array().unwrap().len() == 5 && is_so).then_some(())
    })
    .await;

    // The setting is stored in the metadata, so it survives a restart.
    let demo = Demo::start_in(demo.stop());
    let listed = demo.json(&["config", "list"]);
    let level = listed.as_array().unwrap().iter().find(|it| it["name"] == "log-level").unwrap();
    assert_eq!((&level["value"], &level["is_default"]), (&"debug".into(), &false.into()));
    let explained = demo.said(&["config", "explain", "log-level"]);
    assert!(explained.contains("the cluster"), "{explained}");
    demo.said(&["config", "reset", "log-level"]);
    assert_eq!(demo.said(&["config", "get", "log-level"]), own);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reloads_its_config_file_on_sighup() {
    let dir = tempfile::tempdir().unwrap();
    let (file, log) = (dir.path().join("ottla.toml"), dir.path().join("log"));
    std::fs::write(&file, "log-level = \"info\"\n").unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(["server", "--http=127.0.0.1:0", "--peer=127.0.0.1:0", "--kafka=none"])
        .arg("--config")
        .arg(&file)
        .arg("--data")
        .arg(dir.path().join("data"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let pid = Pid::from_raw(node.id().unwrap().cast_signed()).unwrap();
    let logged = async |what: &str| {
        let log = || std::fs::read_to_string(&log).unwrap();
        eventually(what, async || log().contains(what).then_some(())).await;
    };
    logged("started").await;
    std::fs::write(&file, "log-level = \"debug\"\nnode-id = 1\n").unwrap();
    kill_process(pid, Signal::HUP).unwrap();
    logged("the log level setting changed").await;
    // An invalid file neither changes the settings nor stops the node.
    std::fs::write(&file, "log-level = 5 5\n").unwrap();
    kill_process(pid, Signal::HUP).unwrap();
    logged("reload failed, so the settings are unchanged").await;
    kill_process(pid, Signal::TERM).unwrap();
    assert!(node.wait().await.unwrap().success());
}
