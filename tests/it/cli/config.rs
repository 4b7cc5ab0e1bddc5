//! Changing cluster-wide settings at runtime, and reloading a node's configuration file.

use crate::harness::cli::ottla;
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
    let initial_level = demo.stdout_of(&["config", "get", "log-level"]);
    demo.stdout_of(&["config", "set", "log-level", "debug"]);
    assert_eq!(demo.stdout_of(&["config", "get", "log-level"]).trim(), "debug");
    eventually("every broker applies the setting", async || {
        logs(&demo).iter().all(|log| log.contains("the log level setting changed")).then_some(())
    })
    .await;
    let rejected = demo.run(&["config", "set", "segment-bytes", "100000"]);
    let stderr = String::from_utf8(rejected.stderr).unwrap();
    assert!(!rejected.status.success() && stderr.contains("restart"), "{stderr}");

    let misspelled = demo.run(&["config", "set", "new-topic-settings", "retention.mss=1"]);
    let stderr = String::from_utf8(misspelled.stderr).unwrap();
    assert!(!misspelled.status.success() && stderr.contains("retention.ms"), "{stderr}");
    demo.stdout_of(&["config", "set", "new-topic-settings", "retention.ms=86400000"]);
    demo.stdout_of(&["config", "set", "new-topic-partitions", "5"]);
    eventually("new topics get the new defaults", async || {
        let name = format!("new-{}", Uuid::new_v4());
        demo.stdout_of(&["topic", "create", &name, "-c", "retention.bytes=1000000"]);
        let topic = demo.json(&["topic", "describe", &name]);
        let setting = |name: &str| {
            let mut config = topic["config"].as_array().unwrap().iter();
            config.find(|it| it["name"] == name).unwrap()["value"].clone()
        };
        let has_settings =
            setting("retention.ms") == "86400000" && setting("retention.bytes") == "1000000";
        (topic["partitions"].as_array().unwrap().len() == 5 && has_settings).then_some(())
    })
    .await;

    // The setting is stored in the metadata, so it survives a restart.
    let demo = Demo::start_in(demo.stop());
    let settings = demo.json(&["config", "list"]);
    let level =
        settings.as_array().unwrap().iter().find(|setting| setting["name"] == "log-level").unwrap();
    assert_eq!((&level["value"], &level["is_default"]), (&"debug".into(), &false.into()));
    let explanation = demo.stdout_of(&["config", "explain", "log-level"]);
    assert!(explanation.contains("the cluster"), "{explanation}");
    demo.stdout_of(&["config", "reset", "log-level"]);
    assert_eq!(demo.stdout_of(&["config", "get", "log-level"]), initial_level);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reloads_its_config_file_on_sighup() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ottla.toml");
    let log = dir.path().join("log");
    std::fs::write(&file, "log-level = \"info\"\n").unwrap();
    let mut node = Command::from(ottla())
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
    let wait_for_log = async |message: &str| {
        let log = || std::fs::read_to_string(&log).unwrap();
        eventually(message, async || log().contains(message).then_some(())).await;
    };
    wait_for_log("started").await;
    std::fs::write(&file, "log-level = \"debug\"\nnode-id = 1\n").unwrap();
    kill_process(pid, Signal::HUP).unwrap();
    wait_for_log("the log level setting changed").await;
    // An invalid file neither changes the settings nor stops the node.
    std::fs::write(&file, "log-level = 5 5\n").unwrap();
    kill_process(pid, Signal::HUP).unwrap();
    wait_for_log("reload failed, so the settings are unchanged").await;
    kill_process(pid, Signal::TERM).unwrap();
    assert!(node.wait().await.unwrap().success());
}
