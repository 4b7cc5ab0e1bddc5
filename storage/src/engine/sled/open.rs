//! Opens the database of the sled engine, and replaces a damaged one with its readable rows.
//!
//! sled cannot overwrite a page that it cannot read, so entries can be repaired only in a new
//! database. The damaged one is kept, because it may hold the last copy of some records.

use super::counted::{CountedDatabase, Counts, ENTRIES, SEGMENTS, TREES};
use crate::database::{DATA_FILE, Database, catching, from_sled, remove_dir_if_present};
use crate::finding::{Finding, LastStop, Restart};
use crate::seal::{self, Seal};
use crate::tables::Tables;
use crate::{Fault, sled_file};
use std::fs;
use std::io;
use std::path::Path;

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
    let is_corrected = sled_file::correct_bits(dir)?;
    let (seal, _) = seal::read(dir)?;
    // Without the seal, the counts are only lower bounds.
    let counts = counts.filter(|_| seal == Seal::Intact);
    let opened = seal::open_database(dir, seal, cache_bytes).and_then(|it| Tables::new(it, &TREES));
    let (source, reason) = match opened.map(|tables| (tables.verify(), tables)) {
        Ok((Ok((summary, matches)), tables)) => {
            let Err(reason) = seal::judge(seal, summary.writes, matches, durable) else {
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
        Ok((Err(error), tables)) if is_damage(&error) => (Some(tables), error.to_string()),
        Err(error) if is_damage(&error) => (None, error.to_string()),
        Ok((Err(error), _)) | Err(error) => return Err(error),
    };

    let damage = format!("the database in entries/ is damaged ({reason})");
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
    if source.is_none() {
        // sled derives its other files from the data file, but erases all that follows damage.
        fs::create_dir(&scratch)?;
        fs::copy(dir.join(DATA_FILE), scratch.join(DATA_FILE))?;
        source = unless_damaged(|| open(&scratch))?;
    }
    let mut writes = 0;
    if let Some(source) = source {
        if let Some((summary, true)) = unless_damaged(|| source.verify())? {
            writes = summary.writes;
        }
        for tree in [ENTRIES, SEGMENTS] {
            copy_tree(source.tree(tree), target.tree(tree))?;
        }
    }
    remove_dir_if_present(&scratch)?;
    let (summary, _) = target.verify()?;
    CountedDatabase::new(new, target, summary, 0)?;
    seal::attach(new)?;
    Ok(Salvaged { writes, has_rows: summary.bytes > 0 })
}

fn copy_tree(from: &sled::Tree, to: &sled::Tree) -> io::Result<()> {
    let read =
        |rows: &mut sled::Iter| unless_damaged(|| rows.next().transpose().map_err(from_sled));
    let rows_from = |entry: u128| from.range(entry.to_be_bytes()..);
    let mut entry = 0;
    let mut rows = rows_from(entry);
    loop {
        match read(&mut rows)? {
            Some(Some((key, value))) => {
                entry = key.first_chunk().map_or(entry, |prefix| u128::from_be_bytes(*prefix));
                to.insert(key, value).map_err(from_sled)?;
            }
            Some(None) => return Ok(()),
            None => {
                let is_readable = |entry| Ok(read(&mut rows_from(entry))?.is_some());
                let Some(next) = first_after(entry, is_readable)? else { return Ok(()) };
                entry = next;
                rows = rows_from(entry);
            }
        }
    }
}

/// Finds the end of the unreadable range that follows `low`, by doubling and then halving a step.
fn first_after(
    mut low: u128,
    is_readable: impl Fn(u128) -> io::Result<bool>,
) -> io::Result<Option<u128>> {
    let mut high = low.saturating_add(1);
    while low < high && !is_readable(high)? {
        (low, high) = (high, high.saturating_add((high - low).saturating_mul(2)));
    }
    while high - low > 1 {
        let middle = low.midpoint(high);
        if is_readable(middle)? {
            high = middle;
        } else {
            low = middle;
        }
    }
    Ok((low < high).then_some(high))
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
    fn the_search_finds_the_first_readable_key() {
        for first in [8, 9, 1000, 3 << 64, u128::MAX] {
            assert_eq!(first_after(7, |key| Ok(key >= first)).unwrap(), Some(first));
        }
        assert_eq!(first_after(7, |_| Ok(false)).unwrap(), None);
    }
}
