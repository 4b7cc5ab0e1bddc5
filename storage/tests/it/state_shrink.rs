//! Tests the rewrite of a state store that is mostly empty.

use crate::logs::{append, batch, data, open, options, position};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use storage::disk::RealDisk;
use storage::{EngineKind, GroupId, SpaceOptions, Store, Table};

const GROUP: GroupId = GroupId::new(5);
const CHECKPOINTS: u64 = 120;

fn checkpoint(index: u64) -> Vec<u8> {
    vec![index as u8; 200_000]
}

/// Stores a large checkpoint for every entry, as release 0.4.0 does for every segment. Returns the
/// size of the state store.
fn bloat(dir: &Path) -> u64 {
    let store = open(dir, EngineKind::Segment);
    let log = store.log(GROUP).unwrap();
    for index in 0..CHECKPOINTS {
        append(&log, vec![data(1, index, batch(1, 10, index))]);
        log.put_checkpoint(position(1, index), &checkpoint(index)).unwrap();
    }
    log.save_committed(log.state().last).unwrap();
    store.state().put(Table::Node, b"a row", b"its value").unwrap();
    store.state().durable_flush().unwrap();
    store.state().file_bytes()
}

/// Opens the store as a node does, checks its content, and returns the size of the state store.
fn start(dir: &Path) -> u64 {
    let options = options(dir, EngineKind::Segment, Arc::new(RealDisk));
    let space = SpaceOptions { reserve: Some(0), ..SpaceOptions::default() };
    let store = Store::open_with(options, space).unwrap();
    let log = store.log(GROUP).unwrap();
    let last = position(1, CHECKPOINTS - 1);
    assert_eq!(log.state().last, Some(last));
    assert!(log.last_checkpoint().unwrap() == Some((last, checkpoint(CHECKPOINTS - 1))));
    assert_eq!(store.state().get(Table::Node, b"a row").unwrap().unwrap(), b"its value");
    assert!(!dir.join("state.new").exists());
    store.state().file_bytes()
}

#[test]
fn a_bloated_state_store_is_rewritten_once() {
    use std::os::unix::fs::MetadataExt;
    let dir = tempfile::tempdir().unwrap();
    let before = bloat(dir.path());
    let after = start(dir.path());
    assert!(after < before / 5, "{before} bytes have become {after}");
    let inode = || fs::metadata(dir.path().join("state")).unwrap().ino();
    let rewritten = inode();
    start(dir.path());
    assert_eq!(inode(), rewritten);
}

/// A power cut leaves an unfinished copy before the exchange, and parts of the old store after it.
#[test]
fn what_a_power_cut_leaves_of_a_rewrite_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    let before = bloat(dir.path());
    for _side_of_the_exchange in 0..2 {
        let copy = dir.path().join("state.new");
        fs::create_dir(&copy).unwrap();
        fs::write(copy.join("db"), [7; 5000]).unwrap();
        assert!(start(dir.path()) < before / 5);
    }
}
