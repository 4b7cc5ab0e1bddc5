//! Evidence that no release without a second copy has opened the state store.
//!
//! Such a release changes the database and leaves the copy stale. A damaged database cannot reveal
//! that, so the evidence is a file that such a release deletes: whenever sled opens, it removes the
//! blobs that are numbered beyond the end of its log. This release moves the file aside meanwhile.
//!
//! The seal also holds the number of a durable write, for the case that the copy is lost.

use crate::database::Database;
use crate::disk::platform::sync_all;
use crate::numbers;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

const FILE: &str = "blobs/9223372036854775807";
const LIFTED_FILE: &str = "seal";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Seal {
    Intact,
    /// A start was interrupted while the seal was aside.
    Lifted,
    /// The store is new, or an earlier release has opened it.
    Broken,
}

/// Returns the state of the seal and its number, which is 0 if it is unreadable.
pub(super) fn read(dir: &Path) -> io::Result<(Seal, u64)> {
    for (seal, name) in [(Seal::Intact, FILE), (Seal::Lifted, LIFTED_FILE)] {
        match fs::read(dir.join(name)) {
            Ok(bytes) => return Ok((seal, numbers::decode(&bytes).map_or(0, |[writes]| writes))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok((Seal::Broken, 0))
}

/// Opens the database, and leaves the seal as it was.
pub(super) fn open_database(dir: &Path, seal: Seal, cache_bytes: usize) -> io::Result<Database> {
    if seal != Seal::Intact {
        return Database::open(dir, cache_bytes);
    }
    fs::rename(dir.join(FILE), dir.join(LIFTED_FILE))?;
    let opened = Database::open(dir, cache_bytes);
    attach(dir)?;
    opened
}

/// Seals a store whose copy is not stale.
pub(super) fn attach(dir: &Path) -> io::Result<()> {
    match fs::rename(dir.join(LIFTED_FILE), dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::write(dir.join(FILE), numbers::encode([0]))?;
        }
        renamed => renamed?,
    }
    sync_all(&File::open(dir.join("blobs"))?)
}

/// Records that both copies have this write. Any earlier number is true as well, so this needs no
/// sync and may fail.
pub(super) fn advance(file: &File, writes: u64) {
    drop(file.write_all_at(&numbers::encode([writes]), 0));
}

/// Opens an intact seal for [`advance`].
pub(super) fn open(dir: &Path) -> io::Result<File> {
    File::options().write(true).open(dir.join(FILE))
}
