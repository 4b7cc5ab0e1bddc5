//! Evidence that no release before 0.6 has opened a sled database.
//!
//! Such a release changes rows, and leaves their stamp and their second copy stale. A damaged
//! database cannot reveal that, so the evidence is a file that such a release deletes: whenever
//! sled opens, it removes the blobs that are numbered beyond the end of its log. This release moves
//! the file aside meanwhile.
//!
//! The state store's seal also holds the number of a durable write, in case the copy is lost.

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
pub(crate) enum Seal {
    Intact,
    /// A start was interrupted while the seal was aside.
    Lifted,
    /// The store is new, or an earlier release has opened it.
    Broken,
}

/// Returns the state of the seal and its number, which is 0 if it is unreadable.
pub(crate) fn read(dir: &Path) -> io::Result<(Seal, u64)> {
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
pub(crate) fn open_database(dir: &Path, seal: Seal, cache_bytes: usize) -> io::Result<Database> {
    if seal != Seal::Intact {
        return Database::open(dir, cache_bytes);
    }
    fs::rename(dir.join(FILE), dir.join(LIFTED_FILE))?;
    let opened = Database::open(dir, cache_bytes);
    attach(dir)?;
    opened
}

/// Seals a database whose stamp and copy are not stale.
pub(crate) fn attach(dir: &Path) -> io::Result<()> {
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
pub(crate) fn advance(file: &File, writes: u64) {
    drop(file.write_all_at(&numbers::encode([writes]), 0));
}

/// Opens an intact seal for [`advance`].
pub(crate) fn open(dir: &Path) -> io::Result<File> {
    File::options().write(true).open(dir.join(FILE))
}

/// The reason why a database cannot be trusted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Damage {
    #[error("it went back from write {durable} to write {writes}")]
    WentBack { durable: u64, writes: u64 },
    #[error("its rows do not match their checksum")]
    ChecksumMismatch,
    #[error(transparent)]
    Unreadable(io::Error),
}

/// Checks a readable database that ends at write number `writes`.
pub(crate) fn judge(
    seal: Seal,
    writes: u64,
    matches_stamp: bool,
    durable: u64,
) -> Result<(), Damage> {
    if writes < durable {
        return Err(Damage::WentBack { durable, writes });
    }
    // A mismatch is not damage if the seal is broken, because an earlier release changes rows
    // without stamping them.
    if seal != Seal::Broken && !matches_stamp {
        return Err(Damage::ChecksumMismatch);
    }
    Ok(())
}

/// Fails if it is unknown whether an earlier release has opened a database that seems damaged.
pub(crate) fn require_known(dir: &Path, seal: Seal, reason: &Damage) -> io::Result<()> {
    if seal != Seal::Lifted {
        return Ok(());
    }
    let dir = dir.display();
    Err(crate::finding::damaged(format!(
        "the database in {dir} seems damaged ({reason}), and an earlier start was interrupted. If \
         a release before 0.6 has run here since, delete the file {dir}/{LIFTED_FILE}. Otherwise, \
         rename it to {dir}/{FILE}. Then start the node again"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_may_be_ahead_of_the_copy_but_never_behind() {
        for (seal, writes, matches_stamp, is_intact) in [
            (Seal::Intact, 5, true, true),
            (Seal::Intact, 6, true, true),
            (Seal::Intact, 4, true, false),
            (Seal::Intact, 6, false, false),
            (Seal::Lifted, 5, true, true),
            (Seal::Lifted, 5, false, false),
            (Seal::Broken, 5, false, true),
            (Seal::Broken, 4, true, false),
        ] {
            let verdict = judge(seal, writes, matches_stamp, 5);
            assert_eq!(verdict.is_ok(), is_intact, "{seal:?} {writes} {matches_stamp}");
        }
    }
}
