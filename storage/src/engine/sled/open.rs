//! Opens the database of the sled engine, and replaces a damaged one with its readable rows.
//!
//! sled cannot overwrite a page that it cannot read, so entries can be repaired only in a new
//! database. The damaged one is kept, because it may hold the last copy of some records.

use super::counted::{CountedDatabase, Counts, ENTRIES, SEGMENTS, TREES};
use crate::Fault;
use crate::database::{DATA_FILE, Database, catching, from_sled, remove_dir_if_present};
use crate::finding::{Finding, LastStop, Restart};
use crate::seal::{self, Seal};
use crate::sled_file::{self, Checked, Write};
use crate::tables::Tables;
use std::fs;
use std::io;
use std::path::Path;

/// A copy of the data file from before sled erased the messages after a gap.
const ORIGINAL_FILE: &str = "db.original";

/// The readable part of a damaged database.
#[derive(Debug, Clone, Copy, Default)]
struct Salvaged {
    /// The write after which the database had exactly these rows, or 0 if there is none.
    writes: u64,
    has_rows: bool,
}

impl Salvaged {
    /// Returns whether the logs will notice all that these rows lack.
    fn is_safe(self, counts: Option<Counts>, last_stop: LastStop) -> bool {
        let is_complete = counts.is_some_and(|it| self.writes >= it.durable);
        // A log detects a missing entry, but not a removed or replaced entry that reappears, so the
        // rows must include the last rewrite.
        let revives = self.has_rows && counts.is_none_or(|it| self.writes < it.last_rewrite);
        is_complete || (last_stop == LastStop::Clean && !revives)
    }
}

pub(super) fn open(
    dir: &Path,
    cache_bytes: usize,
    restart: Restart,
) -> io::Result<(CountedDatabase, Option<Finding>)> {
    let new = dir.with_extension("new");
    if new.exists() && !dir.exists() {
        // A crash came between the two renames below.
        fs::rename(&new, dir)?;
    }
    let counts = Counts::read(dir)?;
    let durable = counts.map_or(u64::from(restart.last_stop != LastStop::Unknown), |it| it.durable);
    let Checked { is_corrected, has_gap } = sled_file::correct_bits(dir)?;
    let original = dir.join(ORIGINAL_FILE);
    // An existing copy stays, because an earlier start may have let sled erase messages.
    if has_gap && !original.exists() {
        // The copy gets its name only when it is complete, because a salvage prefers it.
        let partial = original.with_extension("partial");
        let copied = fs::copy(dir.join(DATA_FILE), &partial)
            .and_then(|_| fs::File::open(&partial)?.sync_all());
        // Only warn if the copy fails. An ordinary power cut leaves gaps too, so a lack of space
        // must not prevent the start.
        if let Err(error) = copied.and_then(|()| fs::rename(&partial, &original)) {
            tracing::warn!(%error, "cannot copy entries/db before its recovery");
            drop(fs::remove_file(partial));
        }
    }
    let (seal, _) = seal::read(dir)?;
    // Without the seal, the counts are only lower bounds.
    let counts = counts.filter(|_| seal == Seal::Intact);
    let opened = seal::open_database(dir, seal, cache_bytes)
        .and_then(|database| Tables::new(database, &TREES));
    let (source, reason) = match opened.map(|tables| (tables.verify(), tables)) {
        Ok((Ok((summary, matches)), tables)) => {
            let Err(reason) = seal::judge(seal, summary.writes, matches, durable) else {
                if original.exists() {
                    fs::remove_file(original)?;
                }
                let unknown = if summary.bytes == 0 { 0 } else { summary.writes + 1 };
                let last_rewrite = counts.map_or(unknown, |it| it.last_rewrite);
                let database = CountedDatabase::new(dir, tables, summary, last_rewrite)?;
                if seal != Seal::Intact {
                    seal::attach(dir)?;
                }
                let message = "entries/db has a flipped bit; it is corrected at startup";
                return Ok((database, is_corrected.then(|| Finding::repaired(message.to_owned()))));
            };
            (Some(tables), reason)
        }
        Ok((Err(error), tables)) if is_damage(&error) => {
            (Some(tables), seal::Damage::Unreadable(error))
        }
        Err(error) if is_damage(&error) => (None, seal::Damage::Unreadable(error)),
        Ok((Err(error), _)) | Err(error) => return Err(error),
    };

    if !restart.accepts_loss {
        seal::require_known(dir, seal, &reason)?;
    }
    let damage = format!("the database in entries/ is damaged ({reason})");
    // An interrupted salvage may have left rows, which must not mix with those of this one.
    remove_dir_if_present(&new)?;
    let finding = salvage(source, dir, &new, cache_bytes).and_then(|salvaged| {
        if salvaged.is_safe(counts, restart.last_stop) {
            Ok(Finding::repaired(format!("{damage}; its readable entries are kept at startup")))
        } else {
            restart.accept(&damage)
        }
    });
    let finding = finding.inspect_err(|_| drop(fs::remove_dir_all(&new)))?;
    let mut names = (1..u32::MAX).map(|number| dir.with_extension(format!("damaged-{number}")));
    fs::rename(dir, names.find(|name| !name.exists()).ok_or(io::ErrorKind::AlreadyExists)?)?;
    fs::rename(&new, dir)?;
    let tables = Tables::new(seal::open_database(dir, Seal::Intact, cache_bytes)?, &TREES)?;
    let (summary, _) = tables.verify()?;
    Ok((CountedDatabase::new(dir, tables, summary, 0)?, Some(finding)))
}

fn is_damage(error: &io::Error) -> bool {
    Fault::of(error) == Fault::Damaged
}

fn unless_damaged<T>(read: impl FnOnce() -> io::Result<T>) -> io::Result<Option<T>> {
    match catching(read) {
        Err(error) if is_damage(&error) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Copies the readable rows of the database in `dir` to a new one. `source` is that database, if it
/// has opened.
fn salvage(
    mut source: Option<Tables>,
    dir: &Path,
    new: &Path,
    cache_bytes: usize,
) -> io::Result<Salvaged> {
    let open = |dir| Tables::new(Database::open(dir, cache_bytes)?, &TREES);
    let target = open(new)?;
    let scratch = new.join("source");
    let original = Some(dir.join(ORIGINAL_FILE)).filter(|path| path.exists());
    if source.is_none() {
        // Open a copy, because sled erases all that follows damage. The data file suffices, because
        // sled derives its other files from it.
        fs::create_dir(&scratch)?;
        fs::copy(dir.join(DATA_FILE), scratch.join(DATA_FILE))?;
        source = unless_damaged(|| open(&scratch))?;
    }
    let mut writes = 0;
    // A database that sled has cut at a gap can match its stamp and still lack durable writes.
    if let Some(source) = source
        && let Some((summary, true)) = unless_damaged(|| source.verify())?
        && (original.is_none()
            || Counts::read(dir)?.is_some_and(|counts| summary.writes >= counts.durable))
    {
        writes = summary.writes;
        for tree in [ENTRIES, SEGMENTS] {
            for row in source.tree(tree) {
                let (key, value) = row.map_err(from_sled)?;
                target.set(tree, &key, Some(&value))?;
            }
        }
    } else {
        let path = original.unwrap_or_else(|| dir.join(DATA_FILE));
        sled_file::replay(&path, |write| apply(&target, write))?;
    }
    remove_dir_if_present(&scratch)?;
    let (summary, _) = target.verify()?;
    // This call stamps and flushes the rows, which must be durable before the caller's renames.
    CountedDatabase::new(new, target, summary, 0)?;
    seal::attach(new)?;
    Ok(Salvaged { writes, has_rows: summary.bytes > 0 })
}

/// Recognizes the tree of a row by its shape.
fn tree_of(key: &[u8], value: Option<&[u8]>) -> Option<u8> {
    match (key.len(), value.map(<[u8]>::len)) {
        (20, _) => Some(ENTRIES),
        (16, None | Some(8)) => Some(SEGMENTS),
        _ => None,
    }
}

fn apply(target: &Tables, write: Write<'_>) -> io::Result<()> {
    match write {
        Write::Row(key, value) => {
            tree_of(&key, value).map_or(Ok(()), |tree| target.set(tree, &key, value))
        }
        Write::Leaf { low, high, rows } => {
            let tree = rows.first().and_then(|(key, value)| tree_of(key, Some(value)));
            let Some(tree) = tree else { return Ok(()) };
            // A leaf lists every row of its range, so any other row there has been deleted.
            for key in target.tree(tree).range(low..).keys() {
                let key = key.map_err(from_sled)?;
                if !high.is_empty() && *key >= *high {
                    break;
                }
                if rows.iter().all(|(kept, _)| **kept != *key) {
                    target.set(tree, &key, None)?;
                }
            }
            rows.iter().try_for_each(|(key, value)| target.set(tree, key, Some(value)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_database_is_safe_only_after_a_clean_stop() {
        let counts = Some(Counts { durable: 9, last_rewrite: 5 });
        for (writes, has_rows, after_clean_stop, after_crash) in [
            (9, true, true, true),
            (5, true, true, false),
            (4, true, false, false),
            (0, false, true, false),
        ] {
            let left = Salvaged { writes, has_rows };
            assert_eq!(left.is_safe(counts, LastStop::Clean), after_clean_stop, "{left:?}");
            assert_eq!(left.is_safe(counts, LastStop::Crash), after_crash, "{left:?}");
        }
    }

    #[test]
    fn damage_costs_only_the_rows_that_it_has_hit() {
        let restart = Restart { last_stop: LastStop::Clean, accepts_loss: false };
        let key = |row: u128| [&row.to_be_bytes()[..], &[0; 4]].concat();
        for eighth in 0..8 {
            let root = tempfile::tempdir().unwrap();
            let dir = root.path().join("entries");
            for rows in [0..100, 100..200] {
                let (database, _) = open(&dir, 1 << 20, Restart::default()).unwrap();
                for row in rows {
                    database.set(ENTRIES, &key(row), Some(&key(row).repeat(100))).unwrap();
                }
                database.durable_flush().unwrap();
            }
            let mut bytes = fs::read(dir.join(DATA_FILE)).unwrap();
            let at = bytes.iter().rposition(|byte| *byte != 0).unwrap() / 8 * eighth;
            bytes[at..][..4096].fill(0);
            fs::write(dir.join(DATA_FILE), bytes).unwrap();

            let (database, _) = open(&dir, 1 << 20, restart).unwrap();
            let rows = database.tables.tree(ENTRIES);
            assert!(rows.iter().map(Result::unwrap).all(|(key, value)| value == key.repeat(100)));
            // The damage can touch two leaves of sixteen rows.
            assert!(rows.len() >= 200 - 32, "{} rows after damage at byte {at}", rows.len());
        }
    }
}
