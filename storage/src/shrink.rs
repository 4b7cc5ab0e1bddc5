//! Shrinks the state store when a node starts. sled reuses the space that it frees, but rarely
//! returns it to the file system, and reads much of its file at each start.
//!
//! The live rows are copied to a new directory, which is made durable and then exchanged with the
//! old one in a single rename. So `state/` is complete at every moment, also for an earlier
//! release, and whatever is found under the other name can be deleted.

use crate::disk::platform::sync_all;
use crate::log::{checkpoint_keys, checkpoint_sizes, surplus_checkpoints};
use crate::memory::StoreMemory;
use crate::state::group_key;
use crate::{GroupId, Marker, State, Table, codec};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;

/// The file size below which a rewrite is not worth its time.
const FILE_BYTES_MIN: u64 = 8 << 20;
/// A file is mostly empty if it is this many times larger than its rows. sled needs about half of
/// that for a new copy of them.
const EMPTY_RATIO: u64 = 6;
/// The estimated space that a row takes besides its key and value.
const ROW_OVERHEAD_BYTES: usize = 32;
/// A key that follows every stored one.
const KEYS_END: [u8; 32] = [u8::MAX; 32];

/// Rewrites the state store in `dir` if it is mostly empty and the copy fits into `free_bytes`.
pub(crate) fn shrink(
    state: State,
    dir: &Path,
    free_bytes: u64,
    memory: StoreMemory,
) -> io::Result<State> {
    let copy = dir.with_extension("new");
    remove_copy(&copy)?;
    let before = state.file_bytes();
    // An exchange would replace a link instead of the directory that it leads to.
    if before < FILE_BYTES_MIN || dir.is_symlink() {
        return Ok(state);
    }
    let live = live_keys(&state)?;
    if !is_smaller(&state, &live, before.min(free_bytes) / EMPTY_RATIO)? {
        return Ok(state);
    }

    let copied = write_copy(&state, &live, &copy, memory);
    drop(state);
    let exchanged = copied.and_then(|()| {
        fs::set_permissions(&copy, fs::metadata(dir)?.permissions())?;
        Ok(renameat_with(CWD, &copy, CWD, dir, RenameFlags::EXCHANGE)?)
    });
    remove_copy(&copy)?;
    let (state, _) = State::open_within(dir, memory)?;
    match exchanged {
        Ok(()) => tracing::info!(before, after = state.file_bytes(), "rewrote the state store"),
        Err(error) => tracing::warn!(%error, "cannot shrink the state store; it is unchanged"),
    }
    Ok(state)
}

/// Removes an unfinished copy, or the directory that a copy has replaced.
fn remove_copy(copy: &Path) -> io::Result<()> {
    if !copy.exists() {
        return Ok(());
    }
    // The exchange must be durable before the old rows are gone.
    sync_all(&File::open(copy.join(".."))?)?;
    fs::remove_dir_all(copy)
}

type Keys = Vec<(Table, Range<Vec<u8>>)>;

/// Returns the keys of all rows, except those of surplus checkpoints. Earlier releases kept a
/// checkpoint for every segment, and skipping these rows is much cheaper than deleting them.
fn live_keys(state: &State) -> io::Result<Keys> {
    let whole_tables = Table::ALL.into_iter().filter(|table| *table != Table::Checkpoints);
    let mut keys: Keys = whole_tables.map(|table| (table, Vec::new()..KEYS_END.to_vec())).collect();
    let mut from = GroupId::new(0);
    while let Some(group) = next_group_with_checkpoints(state, from)? {
        let purged = state.get(Table::Purged, &group_key(group))?;
        let purged: Option<Marker> = purged.map(|row| codec::decode(&row)).transpose()?;
        let sizes = checkpoint_sizes(state, group)?.into_iter();
        let mut sizes: BTreeMap<_, _> = sizes.map(|(at, bytes)| (at.index, bytes)).collect();
        for index in surplus_checkpoints(&sizes, purged.map(|purged| purged.position.index)) {
            sizes.remove(&index);
        }
        let kept = sizes.into_keys().map(|index| checkpoint_keys(group, index..index.next()));
        keys.extend(kept.map(|range| (Table::Checkpoints, range)));
        from = group.next();
    }
    Ok(keys)
}

fn next_group_with_checkpoints(state: &State, from: GroupId) -> io::Result<Option<GroupId>> {
    let mut found = None;
    state.visit(Table::Checkpoints, &group_key(from)[..]..&KEYS_END[..], |key, _| {
        found = key.first_chunk().map(|group| GroupId::new(u64::from_be_bytes(*group)));
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// Returns whether the rows take at most `bytes_max`. It reads no more than that.
fn is_smaller(state: &State, keys: &Keys, bytes_max: u64) -> io::Result<bool> {
    let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
    let mut bytes = 0;
    for (table, range) in keys {
        state.visit(*table, &range.start[..]..&range.end[..], |key, value| {
            bytes += key.len() + value.len() + ROW_OVERHEAD_BYTES;
            Ok(if bytes > bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if bytes > bytes_max {
            return Ok(false);
        }
    }
    Ok(true)
}

fn write_copy(state: &State, keys: &Keys, dir: &Path, memory: StoreMemory) -> io::Result<()> {
    let (copy, _) = State::open_within(dir, memory)?;
    for (table, range) in keys {
        state.visit(*table, &range.start[..]..&range.end[..], |key, value| {
            copy.put(*table, key, value).map(ControlFlow::Continue)
        })?;
    }
    copy.durable_flush()
}
