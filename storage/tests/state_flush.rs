//! Checks that a durable flush of the state store reaches the device, unlike sled's own flush.
//! These tests have their own binary, because the flushes of other tests would be counted too.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    missing_docs,
    reason = "a test fails by panicking"
)]

use std::path::Path;
use storage::{State, Table};

/// Returns the number of flush requests that the device under `dir` has completed
/// (`Documentation/block/stat.rst`).
fn device_flushes(dir: &Path) -> Option<u64> {
    let device = rustix::fs::stat(dir).unwrap().st_dev;
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    let stat = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    stat.split_whitespace().nth(15)?.parse().ok()
}

#[test]
fn every_durable_flush_reaches_the_device() {
    const FLUSHES: u64 = 50;
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let state = State::open(dir.path()).unwrap();
    let device_before = device_flushes(dir.path());
    let before = state.flushes();
    for number in 0..FLUSHES {
        state.put(Table::Votes, b"group", &number.to_be_bytes()).unwrap();
        state.durable_flush().unwrap();
    }
    assert_eq!(state.flushes() - before, FLUSHES, "one fdatasync each");
    match (device_before, device_flushes(dir.path())) {
        (Some(before), Some(after)) => {
            let flushed = after - before;
            assert!(
                flushed >= FLUSHES,
                "{FLUSHES} durable flushes caused {flushed} device flushes"
            );
        }
        // The file system has no block device statistics (tmpfs, overlay, macOS). The calls were
        // counted above.
        _ => println!(
            "{}: no device statistics; only fdatasync calls were counted",
            dir.path().display()
        ),
    }
}

#[test]
fn concurrent_flushes_are_shared() {
    let dir = tempfile::tempdir().unwrap();
    let state = State::open(dir.path()).unwrap();
    let before = state.flushes();
    std::thread::scope(|scope| {
        for writer in 0_u64..16 {
            let state = &state;
            scope.spawn(move || {
                for round in 0_u64..10 {
                    state.put(Table::Node, &writer.to_be_bytes(), &round.to_be_bytes()).unwrap();
                    state.durable_flush().unwrap();
                }
            });
        }
    });
    let flushes = state.flushes() - before;
    assert!((10..=160).contains(&flushes), "{flushes}");
}

#[test]
fn rows_never_become_blobs() {
    let dir = tempfile::tempdir().unwrap();
    let state = State::open(dir.path()).unwrap();
    let key_bytes = 8;
    for number in 0_u64..2000 {
        let value = vec![7; State::ROW_BYTES_MAX - key_bytes];
        state.put(Table::Checkpoints, &number.to_be_bytes(), &value).unwrap();
    }
    state.durable_flush().unwrap();
    let blobs = std::fs::read_dir(dir.path().join("blobs")).map_or(0, Iterator::count);
    // The only file there is the seal of the second copy.
    assert_eq!(blobs, 1, "sled writes blobs without ever syncing them");
}

#[test]
#[should_panic(expected = "at most 4096")]
fn an_oversized_row_panics() {
    let dir = tempfile::tempdir().unwrap();
    let state = State::open(dir.path()).unwrap();
    let _unreached = state.put(Table::Node, b"k", &[0; State::ROW_BYTES_MAX]);
}

#[test]
fn tables_are_isolated_and_scans_are_sorted() {
    let dir = tempfile::tempdir().unwrap();
    let state = State::open(dir.path()).unwrap();
    state.put(Table::Votes, b"a2", b"two").unwrap();
    state.put(Table::Votes, b"a1", b"one").unwrap();
    state.put(Table::Votes, b"b1", b"other").unwrap();
    let rows = vec![(b"a1".to_vec(), b"one".to_vec()), (b"a2".to_vec(), b"two".to_vec())];
    assert_eq!(state.scan(Table::Votes, b"a").unwrap(), rows);
    assert_eq!(state.scan(Table::Node, b"a").unwrap(), Vec::new());
    state
        .change(Table::Votes, vec![(b"a1".to_vec(), None), (b"a3".to_vec(), Some(vec![3]))])
        .unwrap();
    assert_eq!(state.get(Table::Votes, b"a1").unwrap(), None);
    assert_eq!(state.get(Table::Votes, b"a3").unwrap(), Some(vec![3]));
    state.delete(Table::Votes, b"a3").unwrap();
    assert_eq!(state.get(Table::Votes, b"a3").unwrap(), None);
}

#[test]
fn flushed_state_survives_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let state = State::open(dir.path()).unwrap();
    state.put(Table::Committed, b"k", b"v").unwrap();
    state.durable_flush().unwrap();
    drop(state);
    let state = State::open(dir.path()).unwrap();
    assert_eq!(state.get(Table::Committed, b"k").unwrap(), Some(b"v".to_vec()));
}

#[test]
fn a_state_that_cannot_be_opened_names_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    drop(State::open(&path).unwrap());
    std::fs::write(path.join("conf"), b"not what sled wrote").unwrap();
    std::fs::remove_file(path.join("rows")).unwrap();
    let message = State::open(&path).err().map(|error| error.to_string()).unwrap();
    assert!(message.contains(&path.display().to_string()), "{message}");
}

#[test]
fn a_state_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let _first = State::open(dir.path()).unwrap();
    let message = State::open(dir.path()).err().map(|error| error.to_string()).unwrap();
    assert!(message.contains(&dir.path().display().to_string()), "{message}");
}
