//! Creates files and directories that only their owner can use, whatever the umask.
//!
//! Modes are set at creation and never changed. A data directory that already exists may be open
//! to everyone and belong to root, as a Kubernetes volume does, so each entry directly in it must
//! be private by itself. That also covers the files that sled creates further down.

use std::fs::{DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Returns options with which a new file is private.
pub fn file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

/// Creates a private directory unless it exists. Missing parents become private too.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates a private directory that the user has named, unless it exists. Other users can enter
/// its missing parents, which may later hold their files too.
pub fn create_root(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o755).create(parent)?;
    }
    create_dir_all(path)
}
