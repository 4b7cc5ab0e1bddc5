//! Keeps other users out of a location that is a directory.
//!
//! Access is decided at the root and at its top-level directories, when they are created.
//! Everything below them follows the umask. A location that several users already share therefore
//! keeps working, and no mode is ever changed, which many network file systems would refuse.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

const SET_GROUP_ID: u32 = 0o2000;
const GROUP_WRITE: u32 = 0o020;
const GROUP_SEARCH: u32 = 0o010;
const OTHERS_WRITE: u32 = 0o002;
const OTHERS_SEARCH: u32 = 0o001;

/// Creates the root of a location durably, unless it exists. Its parent must exist.
pub fn create_root(path: &Path) -> io::Result<()> {
    create(&std::path::absolute(path)?, root_mode)
}

/// Creates the root of a location and its missing parents, which other users can enter.
pub(crate) fn create_root_and_parents(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o775).create(parent)?;
    }
    create_root(path)
}

/// Creates a directory directly in the root durably, unless it exists.
pub(crate) fn create_top_level(path: &Path) -> io::Result<()> {
    create(path, top_level_mode)
}

fn create(path: &Path, mode_below: fn(u32) -> u32) -> io::Result<()> {
    let Some(parent) = path.parent() else { return Ok(()) };
    match DirBuilder::new().mode(mode_below(fs::metadata(parent)?.mode())).create(path) {
        Ok(()) => match File::open(parent) {
            // Skip the sync if the parent is write-only: users may create entries in it, but not
            // open it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            parent => parent?.sync_all(),
        },
        Err(_) if path.is_dir() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns the mode of a new root, before the umask. The set-group-ID bit is the convention for a
/// directory whose contents belong to a group.
fn root_mode(parent: u32) -> u32 {
    if parent & SET_GROUP_ID != 0 && parent & GROUP_SEARCH != 0 { 0o770 } else { 0o700 }
}

/// Returns the mode of a new top-level directory, before the umask.
fn top_level_mode(root: u32) -> u32 {
    let has = |bit| root & bit != 0;
    if has(GROUP_SEARCH) && !has(OTHERS_SEARCH) {
        // The root already keeps others out. Allow everyone below it, because the new directory may
        // not inherit the root's group.
        0o777
    } else if has(GROUP_WRITE) && !has(OTHERS_WRITE) {
        0o770
    } else {
        root_mode(root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_directory_is_private_unless_its_parent_is_shared_with_a_group() {
        for (parent, root, top_level) in [
            (0o700, 0o700, 0o700),
            (0o755, 0o700, 0o700),
            (0o777, 0o700, 0o700),
            (0o1777, 0o700, 0o700),
            (0o2700, 0o700, 0o700),
            (0o750, 0o700, 0o777),
            (0o770, 0o700, 0o777),
            (0o775, 0o700, 0o770),
            (0o2770, 0o770, 0o777),
            (0o2755, 0o770, 0o770),
            (0o2777, 0o770, 0o770),
        ] {
            assert_eq!(
                (root_mode(parent), top_level_mode(parent)),
                (root, top_level),
                "{parent:o}"
            );
        }
    }
}
