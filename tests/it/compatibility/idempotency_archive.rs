//! A node whose partition and coordinator have more idempotency keys than their tables hold, so
//! that the oldest are only in the archives.
//!
//! An archive expires after a week at most. The capture therefore runs the node with a clock that
//! is far ahead.

use super::capture::{archive, capture_target};
use super::data::unpack;
use super::deployment::{Binary, Deployment, Layout, release_dir};
use crate::http::key_window::{KEYS, RECORDS, TRANSACTIONS, store, store_all};
use serde_json::json;
use std::fs;
use std::process::Command;

const RELEASE: &str = "23a17fc2";
const ARCHIVE: &str = "idempotency-archive.tar.zst";

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_recognized_by_the_archive_of_an_earlier_release() {
    let mut deployment = Deployment::prepare(Binary::current(), Layout::ALL[0]);
    unpack(&deployment, &fs::read(release_dir(RELEASE).join(ARCHIVE)).unwrap());
    deployment.start().await;
    let client = deployment.cluster.http(0);
    for is_finalized in [false, true] {
        if is_finalized {
            deployment.run_json("cluster finalize").await;
        }
        let retried = store(&client, RECORDS, 0).await["offsets"][0].take();
        assert_eq!((&retried["offset"], &retried["duplicate"]), (&json!(0), &json!(true)));
        assert_eq!(store(&client, TRANSACTIONS, 0).await["duplicate"], true);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes a fixture: tests/releases/capture runs it"]
async fn write_release_idempotency_archive() {
    let (release, binary) = capture_target();
    let mut deployment = Deployment::prepare(binary, Layout::ALL[0]);
    // One coordinator gets all keys, so that its table overflows.
    deployment.cluster.options.flags = ["--coordinators", "1"].map(String::from).into();
    // `faketime` does not forward signals, so the node gets its library directly.
    let mut library = Command::new("faketime");
    let library = library.args(["-f", "+0", "printenv", "LD_PRELOAD"]).output().unwrap().stdout;
    let mut command = deployment.server_command(0);
    command.env("LD_PRELOAD", String::from_utf8(library).unwrap().trim());
    command.env("FAKETIME", "+100y").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    deployment.cluster.start_node_with(0, command);
    deployment.cluster.wait_until_healthy().await;

    let client = deployment.cluster.http(0);
    client.create_topic("t", json!({ "partitions": 1 })).await;
    for line in [RECORDS, TRANSACTIONS] {
        store(&client, line, 0).await;
        store_all(&client, line, 1..KEYS).await;
    }
    deployment.stop().await;
    fs::write(release_dir(&release).join(ARCHIVE), archive(&deployment, None)).unwrap();
}
