//! Writes the fixtures of a release. `tests/releases/capture` runs this.

use super::contents::{self, append};
use super::deployment::{Binary, Deployment, Layout, TIER_DIR, release_dir};
use super::{interface, level_eight, level_five, level_seven, level_six};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The value of the last record, which exists only in the journal after the simulated power cut.
const LAST_VALUE: &str = "written just before the power cut";
/// The bytes at the start of the journal that change when it is reused.
const JOURNAL_HEADER_BYTES: usize = 36;
/// A high level finds the repetitions between the replicas.
const ZSTD_LEVEL: i32 = 19;

/// Returns the name and the binary of the release to capture, and creates its directory.
pub fn capture_target() -> (String, Binary) {
    let env_var = |name| std::env::var(name).expect("run tests/releases/capture");
    let release = env_var("RELEASE_NAME");
    fs::create_dir_all(release_dir(&release)).unwrap();
    (release, Binary::at(Path::new(&env_var("RELEASE_BINARY"))))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes a fixture: tests/releases/capture runs it"]
async fn write_release_interface() {
    let (release, binary) = capture_target();
    let text = interface::capture(&binary).await;
    fs::write(release_dir(&release).join("interface.txt"), text).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes fixtures: tests/releases/capture runs it"]
async fn write_release_data() {
    let (release, binary) = capture_target();
    for layout in Layout::ALL {
        write_data(&release, binary.clone(), layout, None).await;
    }
}

/// Writes clusters that run the release, and are still at the feature level before its own.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes fixtures: tests/releases/capture runs it"]
async fn write_release_unfinalized() {
    let (release, binary) = capture_target();
    let output = binary.command().args(["version", "--format", "json"]).output().unwrap();
    let version: Value = serde_json::from_slice(&output.stdout).unwrap();
    let level = version["feature_level"].as_u64().unwrap() - 1;
    let folder = format!("{release}/unfinalized");
    fs::create_dir_all(release_dir(&folder)).unwrap();
    for layout in Layout::ALL.into_iter().filter(|layout| layout.engine == "segment") {
        write_data(&folder, binary.clone(), layout, Some(level)).await;
    }
}

/// Bootstraps an empty cluster at a feature level, and stops it. It keeps that level when its nodes
/// return without the limit, as after an upgrade.
async fn bootstrap_at(deployment: &mut Deployment, level: u64) {
    let options = deployment.cluster.options.clone();
    deployment.cluster.options = options.clone().with_flag("--feature-level", level);
    deployment.start().await;
    deployment.stop().await;
    deployment.cluster.options = options;
}

async fn write_data(release: &str, binary: Binary, layout: Layout, level: Option<u64>) {
    let mut deployment = Deployment::prepare(binary, layout);
    if deployment.binary.has_flag("--secure") {
        deployment.secure(None);
    }
    if let Some(level) = level {
        bootstrap_at(&mut deployment, level).await;
    }
    deployment.start().await;
    let mut client_state = contents::fill(&deployment).await;
    let has_level_five = deployment.binary.has_flag("--tier-location");
    if has_level_five {
        client_state["due_ms"] = level_five::schedule_jobs(&deployment).await.into();
        client_state["schema"] = level_five::register_schemas(&deployment).await;
    }
    let level = deployment.get("/v1/cluster").await["feature_level"].as_u64();
    let has_level_six = level >= Some(6);
    if has_level_six {
        level_six::control_jobs(&deployment).await;
        level_six::fill_tier(&deployment).await;
    }
    if level >= Some(7) {
        client_state["level_seven"] = level_seven::fill(&deployment).await;
    }
    if level >= Some(8) {
        client_state["level_eight"] = level_eight::fill(&deployment).await;
    }
    if layout.nodes == 1 {
        contents::force_checkpoints(&deployment).await;
    }
    if has_level_five {
        // Restart to reset the timer: a node prunes the aborts of repacked records once a minute,
        // counted from its start.
        deployment.stop().await;
        deployment.start().await;
        level_five::repack_transactions(&deployment).await;
    }
    if has_level_six {
        client_state["deleted_topic_id"] = level_six::delete_tiered_topic(&deployment).await;
    }
    let contents = if layout.nodes == 1 {
        let contents = contents::read_contents(&deployment).await;
        deployment.stop().await;
        contents
    } else {
        let before = snapshot_journaled_files(&deployment);
        append(&deployment, "orders/partitions/0/records", json!([{ "value": LAST_VALUE }])).await;
        let contents = contents::read_contents(&deployment).await;
        for node in 0..layout.nodes {
            deployment.cluster.kill(node);
        }
        revert_last_write(&before);
        contents
    };
    let expected = json!({ "kept": client_state, "contents": contents });
    fs::write(layout.file(release, "json"), format!("{expected}\n")).unwrap();
    let archive = archive(&deployment, has_level_five.then_some(TIER_DIR));
    fs::write(layout.file(release, "tar.zst"), archive).unwrap();
}

/// Returns a compressed archive of the data directories, and of another directory beside them.
pub fn archive(deployment: &Deployment, other_dir: Option<&str>) -> Vec<u8> {
    let tar = Command::new("tar")
        .args(["--create", "--sparse", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"])
        .args((1..=deployment.cluster.nodes.len()).map(|id| format!("node-{id}")))
        .args(other_dir)
        .current_dir(deployment.data())
        .output()
        .unwrap();
    assert!(tar.status.success(), "{}", String::from_utf8_lossy(&tar.stderr));
    zstd::encode_all(tar.stdout.as_slice(), ZSTD_LEVEL).unwrap()
}

/// Returns the journals and segment files of the nodes that have a journal, with their current
/// bytes.
fn snapshot_journaled_files(deployment: &Deployment) -> Vec<(PathBuf, Vec<u8>)> {
    let list = |dir: PathBuf| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let dirs = deployment.cluster.nodes.iter().map(|node| &node.data);
    let files = dirs
        .filter(|dir| dir.join("journal").exists())
        .flat_map(|dir| list(dir.join("segments")).flat_map(list).chain([dir.join("journal")]));
    files.filter_map(|path| Some((path.clone(), fs::read(&path).ok()?))).collect()
}

/// Removes the last write from the segment files, as a power cut would by losing their unsynced
/// pages.
fn revert_last_write(before: &[(PathBuf, Vec<u8>)]) {
    let mut reverted = 0;
    for (path, old) in before {
        let Ok(current) = fs::read(path) else { continue };
        if path.ends_with("journal") {
            let header = ..JOURNAL_HEADER_BYTES;
            assert!(current[header] == old[header], "the journal was reused; capture again");
        } else if current.windows(LAST_VALUE.len()).any(|bytes| bytes == LAST_VALUE.as_bytes()) {
            let used = old.iter().rposition(|byte| *byte != 0).unwrap() + 1;
            fs::write(path, &old[..used]).unwrap();
            fs::File::options().write(true).open(path).unwrap().set_len(old.len() as u64).unwrap();
            reverted += 1;
        }
    }
    assert!(before.is_empty() || reverted >= 2, "a majority must have had the last record");
}
