//! Opens the state store, and repairs either of its copies from the other.
//!
//! A flush reaches the database first, so no crash leaves the database behind the second copy.
//!
//! | database | second copy | result |
//! |---|---|---|
//! | intact | equal | both are used |
//! | intact | behind, stale, damaged or missing | the copy is written again |
//! | unreadable, behind, or unlike its stamp | intact and sealed | the database is rebuilt |
//! | unreadable, behind, or unlike its stamp | anything else | the state is lost |

use super::row_file::RowFile;
use super::second_copy::{self, SecondCopy};
use crate::database::remove_dir_if_present;
use crate::disk::platform::sync_all;
use crate::disk::{Disk, RealDisk};
use crate::finding::{Finding, lost_state};
use crate::seal::{self, Seal};
use crate::tables::{Summary, Tables};
use crate::{Fault, sled_file};
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// The trees, in the order of their table numbers.
const TREES: [&str; 7] =
    ["votes", "committed", "purged", "checkpoints", "catalogue", "node", "aborts"];
/// The directory that keeps the files of the last damaged database.
const DAMAGED_DIR: &str = "damaged";
/// A rebuilt database takes at most about this many times the size of the copy.
const REBUILT_RATIO: u64 = 4;

pub(super) struct Opened {
    pub(super) tables: Tables,
    pub(super) summary: Summary,
    pub(super) copy: SecondCopy,
    pub(super) was_sealed: bool,
    pub(super) finding: Option<Finding>,
}

pub(super) fn open(dir: &Path, cache_bytes: usize) -> io::Result<Opened> {
    let (seal, sealed_writes) = seal::read(dir)?;
    let path = dir.join(second_copy::FILE);
    let file = RowFile::open(&path)?;
    // The seal also stores the number of a durable write, so a database that lost writes is
    // detected even without the copy.
    let durable = sealed_writes.max(file.as_ref().map_or(0, |file| file.header.writes));
    let is_copy_intact = match &file {
        // The copy is stale if the seal is broken, because an earlier release changes rows without
        // updating it.
        Some(file) => seal != Seal::Broken && file.header.writes == durable && file.is_intact()?,
        None => false,
    };
    let open_tables = || Tables::new(seal::open_database(dir, seal, cache_bytes)?, &TREES);

    let source = file.as_ref().filter(|file| is_copy_intact && file.header.has_rows);
    let mut finding = None;
    // Correct a flipped bit before opening the database, because sled erases all that follows one.
    if source.is_none() && sled_file::correct_bits(dir)?.is_corrected {
        finding = Some("state/db has a flipped bit; it is corrected at startup".to_owned());
    }
    let verified = match open_tables().and_then(|tables| Ok((tables.verify()?, tables))) {
        Ok(((summary, matches), tables)) => {
            seal::judge(seal, summary.writes, matches, durable).map(|()| (tables, summary))
        }
        Err(error) if Fault::of(&error) == Fault::Damaged => Err(seal::Damage::Unreadable(error)),
        Err(error) => return Err(error),
    };
    let (tables, mut summary) = match verified {
        Ok(verified) => verified,
        Err(reason) => {
            // A rebuild from a stale copy would undo the writes of an earlier release.
            seal::require_known(dir, seal, &reason)?;
            let damage = format!("the database in state/ is damaged ({reason})");
            let source = source.ok_or_else(|| {
                lost_state(&format!("{damage}, and state/rows is damaged, missing or outdated"))
            })?;
            set_aside(dir, source.header.body_bytes * REBUILT_RATIO)?;
            finding = Some(format!("{damage}; it is rebuilt from its second copy at startup"));
            rebuild(open_tables()?, source)?
        }
    };
    // A power cut during a flush can persist the header without the end of the body.
    let may_be_torn = durable > sealed_writes;
    if seal != Seal::Broken && !is_copy_intact && !may_be_torn {
        let damage = "state/rows is damaged or missing";
        finding = Some(format!("{damage}; it is rebuilt from the database at startup"));
    }
    if seal != Seal::Intact {
        // Stamp the rows again, because an earlier release may have changed them without a stamp.
        summary.writes += 1;
        tables.stamp(summary, summary)?;
        tables.database.durable_flush()?;
    }

    let is_new = file.is_none();
    let mut file = file.map_or_else(|| RowFile::create(&path), Ok)?;
    let is_equal = (file.header.writes, file.header.digest) == (summary.writes, summary.digest);
    if is_copy_intact && is_equal {
        // Commit again, because a killed process may have left its last commit only in the page
        // cache.
        file.commit(summary)?;
    } else {
        // Later flushes copy the rows in slices, because a file without rows is due for a rewrite.
        file.clear(summary)?;
    }
    if is_new {
        sync_all(&File::open(dir)?)?;
    }
    // The seal vouches for the stamp and the copy, so both must be durable first.
    if seal != Seal::Intact {
        seal::attach(dir)?;
    }
    let copy = SecondCopy::new(dir, file);
    let finding = finding.map(Finding::repaired);
    Ok(Opened { tables, summary, copy, was_sealed: seal == Seal::Intact, finding })
}

/// Moves sled's files away. Deletes them if the disk has less than `needed_bytes` free.
fn set_aside(dir: &Path, needed_bytes: u64) -> io::Result<()> {
    let aside = dir.join(DAMAGED_DIR);
    remove_dir_if_present(&aside)?;
    fs::create_dir(&aside)?;
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if name == "db" || name == "conf" || name.to_string_lossy().starts_with("snap.") {
            fs::rename(dir.join(&name), aside.join(&name))?;
        }
    }
    if RealDisk.room(dir)?.free < needed_bytes {
        fs::remove_dir_all(aside)?;
    }
    Ok(())
}

/// Fills an empty database. The stamp comes last, so an interrupted rebuild counts as damage.
fn rebuild(tables: Tables, source: &RowFile) -> io::Result<(Tables, Summary)> {
    source.replay(|table, key, value| tables.set(table, key, value))?;
    let summary = Summary { writes: source.header.writes, ..tables.verify()?.0 };
    if summary.digest != source.header.digest {
        return Err(lost_state("neither copy in state/ matches its checksum"));
    }
    tables.stamp(summary, summary)?;
    tables.database.durable_flush()?;
    Ok((tables, summary))
}
