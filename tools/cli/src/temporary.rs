//! Temporary directories for records and secrets.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use tempfile::TempDir;

/// Creates a temporary directory that only this user can enter. By default, `tempfile` leaves the
/// mode of a directory to the umask.
pub fn private_dir(prefix: &str) -> io::Result<TempDir> {
    let mode = Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(prefix).permissions(mode).tempdir()
}
