//! Tests the tracing messages that a log emits. This test has its own binary, because other tests
//! would disable the events that it captures.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::wildcard_enum_match_arm,
    dead_code,
    missing_docs,
    unreachable_pub,
    reason = "a test fails by panicking"
)]

#[path = "it/logs/mod.rs"]
mod logs;

use logs::{append, batch, data, done, options};
use std::io::{Read as _, Seek as _};
use std::sync::Arc;
use std::time::Duration;
use storage::disk::FaultyDisk;
use storage::{EngineKind, GroupId, Index, Store};

const TIMEOUT: Duration = Duration::from_mins(5);

#[test]
fn log_messages_name_the_affected_log() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(6);
    let mut log_file = tempfile::tempfile().unwrap();
    let writer = Arc::new(log_file.try_clone().unwrap());
    let handle = tracing_subscriber::fmt().with_writer(writer).with_ansi(false).finish();
    let _guard = tracing::subscriber::set_default(handle);
    let open = |store: &Store| store.named_log(GroupId::new(7), "orders-3").unwrap();
    let start = || Store::open(options(dir.path(), EngineKind::Segment, Arc::new(disk.clone())));
    let store = start().unwrap();
    let log = open(&store);
    append(&log, vec![data(1, 0, batch(1, 100, 0))]);
    disk.shorten_next_write(100);
    let (done, handle) = done();
    log.append(vec![data(1, 1, batch(1, 100, 1))], done).unwrap();
    let error = handle.recv_timeout(TIMEOUT).unwrap().unwrap_err().to_string();
    assert!(error.contains("log of orders-3 is broken"), "{error}");
    drop((log, store));
    let store = start().unwrap();
    let log = open(&store);
    disk.fail_reads(1);
    log.entries(Index::ZERO..Index::new(1), 1000).unwrap_err();
    let mut text = String::new();
    log_file.rewind().unwrap();
    log_file.read_to_string(&mut text).unwrap();
    for message in ["truncating a torn tail", "cannot read"] {
        let names_log = |line: &str| line.contains(message) && line.contains("orders-3");
        assert!(text.lines().any(names_log), "{message}: {text}");
    }
    assert!(text.lines().all(|line| line.contains("orders-3")), "{text}");
}
